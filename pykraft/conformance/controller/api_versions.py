"""C-AV: ApiVersions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from pykraft.client.api_versions import NodeApiVersions
from pykraft.conformance.case import Group, Level, SkippedError, expect, on, require
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.wire import NO_TAGS, WireConnection, framed, raw_request
from pykraft.image.metadata_version import FEATURE_NAME
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode, UnsupportedVersionError
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersion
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
"""The additional requirements from metadata.version 3.7-IV2 on."""
FORWARDED: Final = (
    ApiKey.CREATE_TOPICS, ApiKey.DELETE_TOPICS, ApiKey.CREATE_ACLS, ApiKey.DELETE_ACLS, ApiKey.ALTER_CONFIGS,
    ApiKey.CREATE_PARTITIONS, ApiKey.ELECT_LEADERS, ApiKey.INCREMENTAL_ALTER_CONFIGS,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS, ApiKey.LIST_PARTITION_REASSIGNMENTS, ApiKey.ALTER_CLIENT_QUOTAS,
    ApiKey.DESCRIBE_QUORUM, ApiKey.UPDATE_FEATURES, ApiKey.UNREGISTER_BROKER,
)  # fmt: skip
"""The APIs that brokers forward, and advertise to clients only if the controller supports them."""
LISTS_NOTHING: Final = on("ApiVersions", change={"api_keys": []})
SUPPORTED_SINCE_VERSION: Final = 3
IDENTITY_SINCE_VERSION: Final = 5
"""The first version of ApiVersions with ClusterId and NodeId (KIP-1242)."""


def _request(**fields: object) -> ApiVersionsRequestData:
    names = {"client_software_name": "pykraft", "client_software_version": "1"}
    return ApiVersionsRequestData(**(names | fields))  # type: ignore[arg-type]  # cases give each field its type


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
    "C-AV-01", Level.MUST, "ApiVersions v0 to v2 list each API once, sorted by API key",
    source="ApiVersionsRequestTest.testApiVersionsRequestValidationV0ThroughControllerListener", mutant=LISTS_NOTHING,
)  # fmt: skip
async def first_versions(controller: Controller) -> None:
    for version in range(3):
        response = await controller.send(ApiVersionsRequestData(), version)
        expect(response, error_code=ErrorCode.NONE)
        keys = [each.api_key for each in response.api_keys]
        require(keys == sorted(set(keys)), "unique API keys in ascending order", keys)
        require(ApiKey.API_VERSIONS in keys, "API key 18 (ApiVersions) in the list", keys)
        reversed_ranges = {key: each for key, each in NodeApiVersions.of(response).items() if each[0] > each[1]}
        require(not reversed_ranges, "MinVersion <= MaxVersion for every API", reversed_ranges)


async def _send_unknown_version(connection: WireConnection, version: int) -> None:
    await connection.send_bytes(framed(raw_request(ApiKey.API_VERSIONS, version, b"\x7f" * 9, tags=NO_TAGS)))


@GROUP.case(
    "C-AV-02", Level.MUST, "a too new ApiVersions gets UNSUPPORTED_VERSION in v0, with the supported range",
    source="ApiVersionsRequest.getErrorResponse; KIP-511", mutant=on("ApiVersions", change={"error_code": "NONE"}),
)  # fmt: skip
async def unknown_version(controller: Controller) -> None:
    connection = await controller.connect()
    lowest, highest = controller.versions[ApiKey.API_VERSIONS]
    for version in (highest + 1, 99, 32_767):
        await _send_unknown_version(connection, version)
        response = await connection.response(ApiKey.API_VERSIONS, 0)
        own = [ApiVersion(ApiKey.API_VERSIONS, lowest, highest)]
        expect(response, error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=own)


@GROUP.case(
    "C-AV-03", Level.KAFKA, "ApiVersions with version -1 gets UNSUPPORTED_VERSION",
    source="ApiKeys.isVersionEnabled", mutant=on("ApiVersions", change={"error_code": "NONE"}),
)  # fmt: skip
async def negative_version(controller: Controller) -> None:
    connection = await controller.connect()
    await _send_unknown_version(connection, -1)
    expect(await connection.response(ApiKey.API_VERSIONS, 0), error_code=ErrorCode.UNSUPPORTED_VERSION)


@GROUP.case(
    "C-AV-04", Level.KAFKA, "an invalid ClientSoftwareName or ClientSoftwareVersion gets INVALID_REQUEST",
    source="ApiVersionsRequest.isValid; KIP-511", mutant=on("ApiVersions", change={"error_code": "NONE"}),
)  # fmt: skip
async def software_name(controller: Controller) -> None:
    wrong = {"client_software_name": ("", "a b", "-a"), "client_software_version": ("",)}
    for field, values in wrong.items():
        for value in values:
            response = await controller.send(_request(**{field: value}), SUPPORTED_SINCE_VERSION)
            expect(response, error_code=ErrorCode.INVALID_REQUEST, api_keys=[])


@GROUP.case(
    "C-AV-05", Level.MUST, "repeated ApiVersions requests on a connection get the same version ranges",
    source="ControllerApis.handleApiVersionsRequest", mutant=on("ApiVersions", nth=2, change={"api_keys": []}),
)  # fmt: skip
async def repeated(controller: Controller) -> None:
    first, *others = [NodeApiVersions.of(await controller.send(_request(), SUPPORTED_SINCE_VERSION)) for _ in range(3)]
    for other in others:
        require(other == first, _names(first), _names(other))


@GROUP.case(
    "C-AV-06", Level.MUST, "ApiVersions lists the APIs that brokers require",
    source="listeners of the messages in clients/src/main/resources/common/message", mutant=LISTS_NOTHING,
)  # fmt: skip
async def needed_by_brokers(controller: Controller) -> None:
    ranges = NodeApiVersions.of(await controller.send(_request(), SUPPORTED_SINCE_VERSION))
    has_directories = (await controller.image()).metadata_version.is_directory_assignment_supported
    needed = NEEDED | (NEEDED_WITH_DIRECTORIES if has_directories else {})
    missing = {key: version for key, version in needed.items() if ranges.get(key, (0, -1))[1] < version}
    require(not missing, {name: f"v{version} or above" for name, version in _names(missing).items()}, "no such version")


@GROUP.case(
    "C-AV-07", Level.SHOULD, "ApiVersions lists the APIs that brokers forward",
    source="ApiVersionsResponse.intersectForwardableApis", mutant=LISTS_NOTHING,
)  # fmt: skip
async def forwarded_by_brokers(controller: Controller) -> None:
    listed = NodeApiVersions.of(await controller.send(_request(), SUPPORTED_SINCE_VERSION))
    missing = [api_name(key) for key in FORWARDED if key not in listed]
    require(not missing, missing, "a response without these APIs")


@GROUP.case(
    "C-AV-08", Level.KAFKA, "ApiVersions lists exactly the APIs and versions of the Kafka release",
    source="clients/src/main/resources/common/message", mutant=LISTS_NOTHING,
)  # fmt: skip
async def like_the_release(controller: Controller) -> None:
    found = NodeApiVersions.of(await controller.send(_request(), SUPPORTED_SINCE_VERSION))
    wanted = {int(key): versions for key, versions in controller.release.apis.items()}
    different = sorted(key for key in found.keys() | wanted if found.get(key) != wanted.get(key))
    require(not different, *(_names({key: ranges.get(key) for key in different}) for ranges in (wanted, found)))


@GROUP.case(
    "C-AV-09", Level.MUST, "ApiVersions v3 has no supported feature with MinVersion 0, which breaks older clients",
    source="KAFKA-17011; BaseVersionRange", mutant=on("ApiVersions", change={"supported_features": {"min_version": 0}}),
)  # fmt: skip
async def features_from_level_0(controller: Controller) -> None:
    response = await controller.send(_request(), SUPPORTED_SINCE_VERSION)
    require(response.supported_features, "SupportedFeatures", "none")
    from_0 = [each.name for each in response.supported_features if each.min_version < 1]
    require(not from_0, "no feature with MinVersion 0", from_0)


@GROUP.case(
    "C-AV-10", Level.SHOULD, "FinalizedFeatures matches the metadata log",
    source="ApiVersionsResponse.createFinalizedFeatureKeys", since="3.6",
    mutant=on("ApiVersions", change={"finalized_features": {"max_version_level": 1}}),
)  # fmt: skip
async def finalized_features(controller: Controller) -> None:
    response = await controller.send(_request())
    await controller.log.read()
    found = {each.name: (each.min_version_level, each.max_version_level) for each in response.finalized_features}
    level = controller.log.image.metadata_version.value
    require(found.get(FEATURE_NAME) == (level, level), {FEATURE_NAME: (level, level)}, found)
    require(all(lowest > 0 for lowest, _ in found.values()), "no finalized feature at level 0", found)
    epoch = response.finalized_features_epoch
    require(0 <= epoch < controller.log.end_offset, f"FinalizedFeaturesEpoch < {controller.log.end_offset}", epoch)


@GROUP.case(
    "C-AV-11", Level.KAFKA, "ZkMigrationReady matches the controller's registration",
    source="ApiVersionManager", since="3.7", until="3.9", mutant=on("ApiVersions", change={"zk_migration_ready": True}),
)  # fmt: skip
async def migration_flag(controller: Controller) -> None:
    registered = (await controller.image()).controllers.get(controller.quorum.leader_id)
    if registered is None:
        raise SkippedError("the controller has not registered: metadata.version is below 3.7")
    expect(await controller.send(_request()), zk_migration_ready=registered.zk_migration_ready)


@GROUP.case(
    "C-AV-12", Level.KAFKA, "ClusterId and NodeId must be set together, but their values are not checked",
    source="KIP-1242; KAFKA-20246", since="4.4", mutant=on("ApiVersions", change={"error_code": "NONE"}),
)  # fmt: skip
async def identity(controller: Controller) -> None:
    other = uuid_to_text(random_uuid(controller.random))
    for half in ({"cluster_id": other}, {"node_id": 1}):
        response = await controller.send(_request(**half), IDENTITY_SINCE_VERSION)
        expect(response, error_code=ErrorCode.INVALID_REQUEST)
    response = await controller.send(_request(cluster_id=other, node_id=1), IDENTITY_SINCE_VERSION)
    expect(response, error_code=ErrorCode.NONE)


@GROUP.case(
    "C-AV-13", Level.MUST, "every controller of the quorum lists the same API versions, followers included",
    source="ControllerApis.handleApiVersionsRequest", mutant=LISTS_NOTHING,
)  # fmt: skip
async def every_controller(controller: Controller) -> None:
    for address in controller.settings.addresses:
        connection = await controller.connect(address)
        found = NodeApiVersions.of(await connection.send(_request(), SUPPORTED_SINCE_VERSION))
        require(found == controller.versions, _names(controller.versions), _names(found))


@GROUP.case(
    "C-AV-14", Level.MUST, "the level of every finalized feature is within SupportedFeatures",
    source="QuorumFeatures.reasonNotSupported", since="3.6",
    mutant=on("ApiVersions", change={"supported_features": {"max_version": 1}}),
)  # fmt: skip
async def supports_finalized_levels(controller: Controller) -> None:
    response = await controller.send(_request())
    supported = {each.name: range(each.min_version, each.max_version + 1) for each in response.supported_features}
    for feature in response.finalized_features:
        levels = supported.get(feature.name, range(0))
        require(feature.max_version_level in levels, f"{feature.name} at a level in {levels}", feature)
