"""C-AV: ApiVersions."""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from pykraft.client.api_versions import NodeApiVersions
from pykraft.conformance.case import (
    FailedError,
    Group,
    Level,
    SkippedError,
    expect,
    expect_equal,
    on,
    recommended,
    require,
)
from pykraft.conformance.controller.quorum_requests import every_controller
from pykraft.conformance.controller.samples import answered_samples
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.needs import Need, unmet
from pykraft.conformance.rows import Comparison
from pykraft.conformance.wire import NO_TAGS, WireConnection, framed, raw_request
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode, UnsupportedVersionError
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData
from pykraft.protocol.uuids import random_uuid, uuid_to_text

GROUP: Final = Group[Controller]("C-AV", "ApiVersions")

NEEDED: Final = {
    ApiKey.FETCH: 13,
    ApiKey.API_VERSIONS: 0,
    ApiKey.ALTER_PARTITION: 0,
    ApiKey.ENVELOPE: 0,
    ApiKey.FETCH_SNAPSHOT: 0,
    ApiKey.BROKER_REGISTRATION: 0,
    ApiKey.BROKER_HEARTBEAT: 0,
    ApiKey.ALLOCATE_PRODUCER_IDS: 0,
}
"""The APIs that brokers require, each with the lowest usable version."""
NEEDED_WITH_DIRECTORIES: Final = {ApiKey.BROKER_REGISTRATION: 2, ApiKey.ASSIGN_REPLICAS_TO_DIRS: 0}
"""The further APIs that brokers require from metadata.version 3.7-IV2 on, each with its lowest usable version."""
FORWARDED: Final = (
    ApiKey.CREATE_TOPICS,
    ApiKey.DELETE_TOPICS,
    ApiKey.CREATE_ACLS,
    ApiKey.DELETE_ACLS,
    ApiKey.ALTER_CONFIGS,
    ApiKey.CREATE_PARTITIONS,
    ApiKey.ELECT_LEADERS,
    ApiKey.INCREMENTAL_ALTER_CONFIGS,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS,
    ApiKey.LIST_PARTITION_REASSIGNMENTS,
    ApiKey.ALTER_CLIENT_QUOTAS,
    ApiKey.DESCRIBE_QUORUM,
    ApiKey.UPDATE_FEATURES,
    ApiKey.UNREGISTER_BROKER,
)
"""The APIs that brokers forward, and advertise to clients only if the controller supports them."""
LISTS_NOTHING: Final = on("ApiVersions", change={"api_keys": []})
SUPPORTED_SINCE_VERSION: Final = 3
IDENTITY_SINCE_VERSION: Final = 5
"""The first version of ApiVersions with ClusterId and NodeId (KIP-1242)."""
REPEATED: Final = 12


def _request(**fields: object) -> ApiVersionsRequestData:
    names = {"client_software_name": "pykraft", "client_software_version": "1"}
    return ApiVersionsRequestData(**(names | fields))  # type: ignore[arg-type]  # cases give each field its type


async def _listed(controller: Controller, connection: WireConnection | None = None) -> NodeApiVersions:
    """Send ApiVersions v3, or the highest version below it, and return the version ranges."""
    version = controller.versions.latest_usable(ApiKey.API_VERSIONS, SUPPORTED_SINCE_VERSION) or 0
    return NodeApiVersions.of(await (connection or await controller.connect()).send(_request(), version))


def _require_listed(listed: NodeApiVersions, needs: Iterable[Need]) -> None:
    """Raise FailedError unless ApiVersions lists each needed API in a usable version."""
    rows = []
    for need in (needs := list(needs)):
        actual = "v{} to v{}".format(*listed[need.key]) if need.key in listed else "not listed"
        rows.append(Comparison(api_name(need.key), f"v{need.lowest} or above", actual, need.version(listed) is None))
    if missing := unmet(needs, listed):
        wanted, found = (
            {row.field: getattr(row, side) for row in rows if row.differs} for side in ("expected", "actual")
        )
        raise FailedError(wanted, found, rows=rows, missing=missing)


def _names(ranges: Mapping[Any, object]) -> dict[str, object]:
    """Return the version ranges keyed by API name."""
    found = {}
    for key, versions in ranges.items():
        try:
            found[api_name(key)] = versions
        except UnsupportedVersionError:
            found[str(key)] = versions
    return found


@GROUP.case(
    "C-AV-01",
    Level.MUST,
    "ApiVersions v0 to v2 list each API once, sorted by API key",
    rule="The response to ApiVersions v0 to v2 must list ApiVersions itself, and each API once, with a MinVersion no "
    "higher than its MaxVersion. The APIs should be in ascending order of their keys.",
    source="ApiVersionsRequestTest.testApiVersionsRequestValidationV0ThroughControllerListener",
    mutant=LISTS_NOTHING,
)
async def first_versions(controller: Controller) -> None:
    connection = await controller.connect()
    lowest, highest = controller.versions.get(ApiKey.API_VERSIONS, (0, 0))
    for version in range(lowest, min(highest + 1, SUPPORTED_SINCE_VERSION)):
        response = await connection.send(ApiVersionsRequestData(), version)
        expect(response, error_code=ErrorCode.NONE)
        keys = [each.api_key for each in response.api_keys]
        with recommended(is_harmless=len(keys) == len(set(keys))):
            require(
                keys == sorted(set(keys)), "ApiVersionsResponse.apiKeys", "unique API keys in ascending order", keys
            )
        require(
            ApiKey.API_VERSIONS in keys, "ApiVersionsResponse.apiKeys", "API key 18 (ApiVersions) in the list", keys
        )
        reversed_ranges = {key: each for key, each in NodeApiVersions.of(response).items() if each[0] > each[1]}
        require(
            not reversed_ranges,
            "ApiVersionsResponse.apiKeys",
            "MinVersion <= MaxVersion for every API",
            reversed_ranges,
        )


async def _send_unknown_version(connection: WireConnection, version: int) -> None:
    request = raw_request(ApiKey.API_VERSIONS, version, b"\x7f" * 9, correlation_id=version, tags=NO_TAGS)
    await connection.send_bytes(framed(request))


@GROUP.case(
    "C-AV-02",
    Level.MUST,
    "a too new ApiVersions gets UNSUPPORTED_VERSION in v0, with the supported range",
    rule="To an ApiVersions request of a version that it does not support, a controller must respond in version 0 "
    "with UNSUPPORTED_VERSION, and keep the connection open for a retry. The response should have the range of "
    "ApiVersions alone.",
    apis="ApiVersions",
    source="ApiVersionsRequest.getErrorResponse; KIP-511",
    mutant=on("ApiVersions", change={"error_code": "NONE"}),
)
async def unknown_version(controller: Controller) -> None:
    connection = await controller.connect()
    controller.version(ApiKey.API_VERSIONS)
    lowest, highest = controller.versions[ApiKey.API_VERSIONS]
    for version in (highest + 1, 99, 32_767):
        await _send_unknown_version(connection, version)
        response = await connection.response(ApiKey.API_VERSIONS, 0, correlation_id=version, sent_version=version)
        own = [ApiVersion(ApiKey.API_VERSIONS, lowest, highest)]
        expect(response, error_code=ErrorCode.UNSUPPORTED_VERSION)
        # A client retries with the MaxVersion of ApiVersions, or with 0 if the response does not list it.
        retried = NodeApiVersions.of(response).get(ApiKey.API_VERSIONS, (0, 0))[1]
        with recommended(is_harmless=lowest <= retried <= highest):
            expect(response, api_keys=own)
        expect(await connection.send(_request(), controller.version(ApiKey.API_VERSIONS)), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-AV-03",
    Level.KAFKA,
    "ApiVersions with version -1 gets UNSUPPORTED_VERSION",
    rule="Kafka's controller treats ApiVersions with version -1 like a version that is too new, and responds in "
    "version 0 with UNSUPPORTED_VERSION.",
    source="RequestContext.isUnsupportedApiVersionsRequest",
    mutant=on("ApiVersions", change={"error_code": "NONE"}),
)
async def negative_version(controller: Controller) -> None:
    connection = await controller.connect()
    await _send_unknown_version(connection, -1)
    expect(await connection.response(ApiKey.API_VERSIONS, 0), error_code=ErrorCode.UNSUPPORTED_VERSION)


@GROUP.case(
    "C-AV-04",
    Level.KAFKA,
    "an invalid ClientSoftwareName or ClientSoftwareVersion gets INVALID_REQUEST",
    rule="Kafka's controller responds with INVALID_REQUEST and no APIs when ClientSoftwareName or "
    "ClientSoftwareVersion is empty, has a space or begins with a hyphen.",
    apis="ApiVersions v3",
    source="ApiVersionsRequest.isValid; KIP-511",
    mutant=on("ApiVersions", change={"error_code": "NONE"}),
)
async def software_name(controller: Controller) -> None:
    wrong = {"client_software_name": ("", "a b", "-a"), "client_software_version": ("",)}
    for field, values in wrong.items():
        for value in values:
            response = await controller.send(_request(**{field: value}), SUPPORTED_SINCE_VERSION)
            expect(response, error_code=ErrorCode.INVALID_REQUEST, api_keys=[])


async def _lists(controller: Controller, connection: WireConnection) -> list[NodeApiVersions]:
    """Return the version ranges that each version of ApiVersions lists."""
    versions = controller.each_version(ApiKey.API_VERSIONS) if ApiKey.API_VERSIONS in controller.versions else [0]
    return [NodeApiVersions.of(await connection.send(_request(), version)) for version in versions]


@GROUP.case(
    "C-AV-05",
    Level.MUST,
    "repeated ApiVersions requests on a connection get the same version ranges",
    rule="A controller must respond to ApiVersions any number of times on one connection, each time with the same "
    "version ranges.",
    source="ControllerApis.handleApiVersionsRequest",
    mutant=on("ApiVersions", nth=2, change={"api_keys": []}),
)
async def repeated(controller: Controller) -> None:
    connection = await controller.connect()
    first = await _listed(controller, connection)
    keys = controller.versions.keys() & {ApiKey.BROKER_HEARTBEAT, ApiKey.DESCRIBE_QUORUM}
    others = await answered_samples(controller, map(ApiKey, keys))
    for _ in range(REPEATED):
        for found in await _lists(controller, connection):
            expect_equal("versions of", _names(first), _names(found))
        if others:
            request, version, _ = others.pop()
            await connection.send(request, version)


@GROUP.case(
    "C-AV-06",
    Level.MUST,
    "ApiVersions lists the APIs that brokers require",
    rule="A controller must list Fetch v13 or above, ApiVersions, AlterPartition, Envelope, FetchSnapshot, "
    "BrokerRegistration, BrokerHeartbeat and AllocateProducerIds. From metadata.version 3.7-IV2 on it must also "
    "list BrokerRegistration v2 or above and AssignReplicasToDirs.",
    source="ApiKeys.controllerApis",
    mutant=LISTS_NOTHING,
)
async def needed_by_brokers(controller: Controller) -> None:
    level = controller.finalized.get(FEATURE_NAME, 0)
    if not level:
        with suppress(FailedError, SkippedError):  # Other cases report a log that cannot be read.
            level = (await controller.image()).metadata_version
    has_directories = level >= MetadataVersion.IBP_3_7_IV2
    needed = NEEDED | (NEEDED_WITH_DIRECTORIES if has_directories else {})
    for listed in await _lists(controller, await controller.connect()):
        _require_listed(listed, (Need(key, version) for key, version in needed.items()))


@GROUP.case(
    "C-AV-07",
    Level.SHOULD,
    "ApiVersions lists the APIs that brokers forward",
    rule="A controller should list the admin APIs that brokers forward, such as CreateTopics and "
    "IncrementalAlterConfigs, because a broker hides from its clients those that the controller lacks.",
    source="ApiVersionsResponse.intersectForwardableApis",
    mutant=LISTS_NOTHING,
)
async def forwarded_by_brokers(controller: Controller) -> None:
    _require_listed(await _listed(controller), map(Need, FORWARDED))


@GROUP.case(
    "C-AV-08",
    Level.KAFKA,
    "ApiVersions lists exactly the APIs and versions of the Kafka release",
    rule="A replacement for a Kafka release lists exactly the APIs and version ranges of that release's controller "
    "listener.",
    source="ApiKeys.controllerApis; ApiKeys.toApiVersion",
    mutant=LISTS_NOTHING,
)
async def like_the_release(controller: Controller) -> None:
    found = await _listed(controller)
    wanted = {int(key): versions for key, versions in controller.release.apis.items()}
    different = sorted(key for key in found.keys() | wanted if found.get(key) != wanted.get(key))
    if different:
        missing = [api_name(key) for key in different if key not in found]
        values = (_names({key: ranges.get(key) for key in different}) for ranges in (wanted, found))
        raise FailedError(next(values), next(values), "versions of", missing=missing * (len(missing) == len(different)))


@GROUP.case(
    "C-AV-09",
    Level.MUST,
    "ApiVersions v3 has no supported feature with MinVersion 0, which breaks older clients",
    rule="An ApiVersions v3 response must have SupportedFeatures, and none with MinVersion 0, because clients before "
    "3.9 cannot parse such a range.",
    apis="ApiVersions v3",
    source="ApiVersionsResponse.maybeFilterSupportedFeatureKeys; KAFKA-17011",
    mutant=on("ApiVersions", change={"supported_features": {"min_version": 0}}),
)
async def features_from_level_0(controller: Controller) -> None:
    for send in await every_controller(controller):
        for _ in "before a request in the newest version", "after it":
            features = (await send(_request(), SUPPORTED_SINCE_VERSION)).supported_features
            require(features, "ApiVersionsResponse.supportedFeatures", "at least one feature", "none")
            from_0 = [each.name for each in features if each.min_version < 1]
            require(not from_0, "ApiVersionsResponse.supportedFeatures", "no feature with MinVersion 0", from_0)
            await send(_request())


@GROUP.case(
    "C-AV-10",
    Level.SHOULD,
    "FinalizedFeatures matches the metadata log",
    rule="FinalizedFeatures should have the metadata.version of the metadata log as both its minimum and maximum "
    "level, and no feature at level 0. FinalizedFeaturesEpoch should be an offset of the log.",
    apis="ApiVersions v3+, Fetch v13+",
    source="ApiVersionsResponse.createFinalizedFeatureKeys",
    since="3.6",
    mutant=on("ApiVersions", change={"finalized_features": {"max_version_level": 1}}),
)
async def finalized_features(controller: Controller) -> None:
    response = await controller.features_response()
    await controller.log.read()
    found = {each.name: (each.min_version_level, each.max_version_level) for each in response.finalized_features}
    level = controller.log.image.metadata_version.value
    require(
        found.get(FEATURE_NAME) == (level, level),
        "finalized level of",
        {FEATURE_NAME: (level, level)},
        {FEATURE_NAME: found.get(FEATURE_NAME)},
    )
    require(
        all(lowest > 0 for lowest, _ in found.values()),
        "ApiVersionsResponse.finalizedFeatures",
        "no finalized feature at level 0",
        found,
    )
    epoch = response.finalized_features_epoch
    require(
        0 <= epoch < controller.log.end_offset,
        "ApiVersionsResponse.finalizedFeaturesEpoch",
        f"0 to {controller.log.end_offset - 1}",
        epoch,
    )


@GROUP.case(
    "C-AV-11",
    Level.KAFKA,
    "ZkMigrationReady matches the controller's registration",
    rule="Kafka's controller reports the same ZkMigrationReady in ApiVersions as in its own RegisterControllerRecord.",
    apis="ApiVersions v3+, Fetch v13+",
    source="SimpleApiVersionManager.apiVersionResponse",
    since="3.7",
    until="3.9",
    mutant=on("ApiVersions", change={"zk_migration_ready": True}),
)
async def migration_flag(controller: Controller) -> None:
    registered = (await controller.image()).controllers.get(controller.quorum.leader_id)
    if registered is None:
        raise SkippedError("the controller has not registered: metadata.version is below 3.7")
    expect(await controller.features_response(), zk_migration_ready=registered.zk_migration_ready)


@GROUP.case(
    "C-AV-12",
    Level.KAFKA,
    "ClusterId and NodeId must be set together, but their values are not checked",
    rule="Kafka's controller rejects an ApiVersions v5 request that has only one of ClusterId and NodeId with "
    "INVALID_REQUEST, and accepts any values when it has both.",
    apis="ApiVersions v5",
    source="ApiVersionsRequest.isValid; KIP-1242",
    since="4.4",
    mutant=on("ApiVersions", change={"error_code": "NONE"}),
)
async def identity(controller: Controller) -> None:
    other = uuid_to_text(random_uuid(controller.random))
    for half in ({"cluster_id": other}, {"node_id": 1}):
        response = await controller.send(_request(**half), IDENTITY_SINCE_VERSION)
        expect(response, error_code=ErrorCode.INVALID_REQUEST)
    response = await controller.send(_request(cluster_id=other, node_id=1), IDENTITY_SINCE_VERSION)
    expect(response, error_code=ErrorCode.NONE)


@GROUP.case(
    "C-AV-13",
    Level.MUST,
    "every controller of the quorum lists the same API versions, followers included",
    rule="Every controller of a quorum must respond to ApiVersions, whether it leads or not, and list the same version "
    "ranges as the leader.",
    source="ControllerApis.handleApiVersionsRequest",
    mutant=LISTS_NOTHING,
)
async def same_everywhere(controller: Controller) -> None:
    for address in controller.settings.addresses:
        for found in await _lists(controller, await controller.connect(address)):
            expect_equal("versions of", _names(controller.versions), _names(found))


@GROUP.case(
    "C-AV-14",
    Level.MUST,
    "the level of every finalized feature is within SupportedFeatures",
    rule="The level of each feature in FinalizedFeatures must lie within that feature's range in SupportedFeatures.",
    apis="ApiVersions v3+",
    source="QuorumFeatures.reasonNotSupported",
    since="3.6",
    mutant=on("ApiVersions", change={"supported_features": {"max_version": 1}}),
)
async def supports_finalized_levels(controller: Controller) -> None:
    for version in controller.each_version(ApiKey.API_VERSIONS, SUPPORTED_SINCE_VERSION):
        _expect_supported(await controller.send(_request(), version), version)


def _expect_supported(response: ApiVersionsResponseData, version: int) -> None:
    supported = {each.name: range(each.min_version, each.max_version + 1) for each in response.supported_features}
    omits_level_0 = version == SUPPORTED_SINCE_VERSION  # See C-AV-09.
    for feature in response.finalized_features:
        if omits_level_0 and feature.name not in (*supported, FEATURE_NAME):
            continue
        levels = supported.get(feature.name, range(0))
        require(
            feature.max_version_level in levels,
            f"finalized level of {feature.name}",
            f"{levels.start} to {levels.stop - 1}" if levels else "a supported feature",
            feature.max_version_level,
        )
