"""B-CON: controller discovery and API version negotiation."""

from functools import partial
from typing import Any, Final

import trio
from msgspec import structs

from pykraft.client.api_versions import NodeApiVersions
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.replicas import catch_up, out_of_sync
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.case import Group, Level, defect, on, own_check, require
from pykraft.core.controller.releases import Release
from pykraft.journal.request import Request
from pykraft.lab.ports import free_port
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.api_versions_response import ApiVersion, ApiVersionsResponseData

GROUP: Final = Group[Broker]("B-CON", "controller discovery and ApiVersions")

CLOSED_CONNECTIONS: Final = 10
FUTURE_VERSION: Final = 99
UNKNOWN: Final = 999
"""An API key and a field tag that no release has."""
UNKNOWN_TAG: Final = 50
"""An unknown field tag that, unlike UNKNOWN, fits into one byte."""
OFFLINE_VOTERS: Final = (0, 2, 3)
"""The ids of configured voters that are never started. They lie on both sides of the real controller's id."""
KNOWN: Final = 2
"""The highest version of ApiVersions that the controller supports in B-CON-03."""
OLDER: Final = ApiKey.ALTER_PARTITION
"""The API whose highest version the controller lowers in B-CON-04, to test the broker's version negotiation.

Current brokers need the latest versions of the other APIs, which carry the leader endpoint, the supported kraft.version
and the cordoned log directories.
"""


def offer(key: ApiKey, more: int) -> Any:
    """Return a fault rule callback that adds `more` to an API's MaxVersion in ApiVersions responses.

    The version is left unchanged if it would fall below MinVersion.
    """

    def change(_: Request, response: Any) -> None:
        for each in response.api_keys:
            if each.api_key == key and each.max_version + more >= each.min_version:
                each.max_version += more

    return change


@GROUP.case(
    "B-CON-01",
    Level.MUST,
    "the broker retries a controller that is unavailable at startup",
    rule="When the controller closes a starting broker's connections, the broker must keep reconnecting until it can "
    "register.",
    source="NetworkClient.initiateConnect; NetworkClient.handleDisconnections",
    mutant=gives_up("ApiVersions", ""),
    symptom="expected BrokerRegistration",
)
async def late_controller(broker: Broker) -> None:
    rule = broker.on("ApiVersions", close=True, times=CLOSED_CONNECTIONS)
    with own_check():
        await broker.restart()
    await broker.fired(rule, CLOSED_CONNECTIONS)
    await broker.retried("BrokerRegistration", CLOSED_CONNECTIONS, close=True)
    await broker.registered_but_fenced()


async def connects_again(broker: Broker) -> list[Request]:
    """Close the broker's heartbeat and Fetch connections, and return the requests that it retries on reconnecting.

    Raises FailedError.
    """
    return [await broker.retried(api, close=True) for api in ("BrokerHeartbeat", "Fetch")]


def on_connection(broker: Broker, request: Request) -> list[Request]:
    """Return all requests on the connection of a request."""
    number = request.sent.connection_number
    return [other for other in broker.controller.journal if other.sent.connection_number == number]


def _assumed_versions(_: Request) -> ApiVersionsResponseData:
    """Return Kafka 3.9's API versions, to imitate a faulty broker that assumes them instead of negotiating."""
    return ApiVersionsResponseData(api_keys=[ApiVersion(key, *each) for key, each in Release(3, 9).apis.items()])


@GROUP.case(
    "B-CON-02",
    Level.SHOULD,
    "the first request on a connection is ApiVersions",
    rule="A broker should send ApiVersions as the first request on each connection to the controller.",
    source="NetworkClient.handleInitiateApiVersionRequests",
    mutant=on("ApiVersions", respond=_assumed_versions),
    symptom="got BrokerHeartbeat",
)
async def begins(broker: Broker) -> None:
    await broker.serving()
    first = on_connection(broker, await broker.retried("BrokerHeartbeat", close=True))[0].api
    require(first == "ApiVersions", "first request on a new connection", "ApiVersions", first)


@GROUP.case(
    "B-CON-03",
    Level.MUST,
    "the broker retries ApiVersions with a lower version after UNSUPPORTED_VERSION",
    rule="When ApiVersions gets UNSUPPORTED_VERSION in a version 0 response, a broker must send it again on the same "
    "connection, in a version that the response lists.",
    source="NetworkClient.handleApiVersionsResponse; KIP-511",
    mutant=on("ApiVersions", version=KNOWN, drop=True),
    symptom="expected BrokerHeartbeat",
)
async def unknown_api_versions(broker: Broker) -> None:
    def reject(_: Request) -> ApiVersionsResponseData:
        supported = ApiVersion(ApiKey.API_VERSIONS, listed[0], listed[-1])
        return ApiVersionsResponseData(error_code=ErrorCode.UNSUPPORTED_VERSION, api_keys=[supported])

    await broker.serving()
    for listed in (range(KNOWN + 1), range(1, 2), range(1)):
        rule = broker.on("ApiVersions", when=partial(_is_outside, listed), respond=reject, times=None)
        latest = broker.requests.latest
        for request in await connects_again(broker):
            sent = [other for other in on_connection(broker, request) if other.number > latest.number]
            versions = [other.version for other in sent if other.api == "ApiVersions"]
            expected = f"a second request on the same connection, in v{listed[0]} to v{listed[-1]}"
            require(any(version in listed for version in versions[:2]), "versions of ApiVersions", expected, versions)
        rule.remove()


def _is_outside(versions: range, request: Request) -> bool:
    return request.version not in versions


def _rejects_unknown_apis(_: Request, response: Any) -> None:
    if any(each.api_key == UNKNOWN for each in response.api_keys):
        response.api_keys = []


@GROUP.case(
    "B-CON-06",
    Level.MUST,
    "the broker ignores unknown API keys and tagged fields in the ApiVersions response",
    rule="A broker must ignore API keys and tagged fields that it does not know in the controller's ApiVersions "
    "response.",
    source="NetworkClient.handleApiVersionsResponse; KIP-482",
    mutant=on("ApiVersions", change=_rejects_unknown_apis),
    symptom="expected BrokerHeartbeat",
)
async def unknown_apis(broker: Broker) -> None:
    def change(_: Request, response: Any) -> None:
        tags = ((UNKNOWN_TAG, b""), (UNKNOWN, b"?" * 200))
        known = [structs.replace(api, unknown_tagged_fields=tags) for api in response.api_keys]
        # The low byte of the last key is that of a known API.
        first, middle, last = (ApiVersion(key, 90, FUTURE_VERSION) for key in (UNKNOWN, 2**15 - 1, 256 + ApiKey.FETCH))
        response.api_keys = [first, *known[:3], middle, *known[3:], last]
        response.unknown_tagged_fields = tags
        for name in "supported_features", "finalized_features":
            setattr(
                response,
                name,
                [structs.replace(entry, unknown_tagged_fields=tags) for entry in getattr(response, name)],
            )

    await broker.serving()
    usual = await connects_again(broker)
    rule = broker.on("ApiVersions", change=change, times=None)
    for before, request in zip(usual, await connects_again(broker), strict=True):
        expected, found = (
            [f"{sent.api} v{sent.version}" for sent in on_connection(broker, on_it)[:2]] for on_it in (before, request)
        )
        require(found == expected, "first requests on a connection", expected, found)
    require(rule.requests, "requests on a new connection", "ApiVersions", "none")


@GROUP.case(
    "B-CON-04",
    Level.MUST,
    "the broker uses no API version above the controller's MaxVersion",
    rule="A broker must send no request in a version above the MaxVersion that the controller lists on that "
    "connection.",
    apis="Produce v3-12",
    source="NodeApiVersions.latestUsableVersion",
    mutant=on("ApiVersions", change=offer(OLDER, 1)),
    symptom="version of AlterPartition",
)
async def older_controller(broker: Broker) -> None:
    await out_of_sync(broker)
    highest = broker.release.apis[OLDER][1] - 1
    rule = broker.on("ApiVersions", change=offer(OLDER, -1), times=None)
    closed = broker.on("AlterPartition", close=True)
    await catch_up(broker)
    version = (await broker.next("AlterPartition", await broker.fired(closed))).version
    require(version <= highest, "version of AlterPartition", f"{api_name(OLDER)} v{highest} at most", f"v{version}")
    rule.remove()
    rule = broker.on("ApiVersions", change=_all_older, times=None)
    for api in ("BrokerHeartbeat", "Fetch"):
        await broker.fired(broker.on(api, close=True))
    await trio.sleep(broker.settings.quiet_s / 2)
    rule.remove()
    at_start = broker.on("ApiVersions", change=offer(ApiKey.BROKER_REGISTRATION, -1), times=None)
    async with broker.if_possible():
        await broker.start()
        await broker.next("Fetch", within_s=broker.starts.limit_s)
        await broker.next("BrokerRegistration", within_s=2 * broker.settings.quiet_s)
    await broker.kill()  # The broker has cached these versions.
    for negotiation in *rule.requests, *at_start.requests:
        listed = NodeApiVersions()
        for request in on_connection(broker, negotiation):
            key = request.header.request_api_key
            if key == ApiKey.API_VERSIONS and request.answer is not None:
                listed = NodeApiVersions.of(request.response)
            elif key in listed and request.broker == broker.id:
                highest = listed[key][1]
                require(
                    request.version <= highest,
                    f"version of {request.api}",
                    f"v{highest} at most",
                    f"v{request.version}",
                )


def _all_older(request: Request, response: Any) -> None:
    for key in (ApiKey.BROKER_HEARTBEAT, ApiKey.FETCH):
        offer(key, -1)(request, response)


def _versions(key: ApiKey, lowest: int, highest: int) -> Any:
    def change(_: Request, response: Any) -> None:
        for each in response.api_keys:
            if each.api_key == key:
                each.min_version, each.max_version = lowest, highest

    return change


@GROUP.case(
    "B-CON-05",
    Level.SHOULD,
    "without a common BrokerRegistration version the broker neither registers nor exits",
    rule="When the controller lists no version of BrokerRegistration that the broker supports, the broker should send "
    "no registration and keep running.",
    source="BrokerLifecycleManager.BrokerRegistrationResponseEvent",
    mutant=on("ApiVersions", change=_versions(ApiKey.BROKER_REGISTRATION, 0, FUTURE_VERSION)),
    symptom="no BrokerRegistration",
)
async def later_controller(broker: Broker) -> None:
    broker.on("ApiVersions", change=_versions(ApiKey.BROKER_REGISTRATION, FUTURE_VERSION, FUTURE_VERSION), times=None)
    await broker.start()
    await broker.next("Fetch", within_s=broker.starts.limit_s)
    await trio.sleep(2 * broker.settings.quiet_s)
    sent = [each.version for each in broker.requests.sent("BrokerRegistration")]
    require(
        not sent,
        "BrokerRegistration requests",
        f"no BrokerRegistration, as the controller supports only v{FUTURE_VERSION}",
        f"v{sent}",
    )
    require(broker.settings.process.ended is None, "broker process", "a running broker", broker.settings.process.ended)
    await broker.kill()  # The broker has cached these versions.


@GROUP.case(
    "B-CON-07",
    Level.MUST,
    "the broker finds the leader while another voter is down",
    rule="A broker must find the quorum leader and start when another voter in controller.quorum.voters refuses "
    "connections.",
    source="KafkaRaftClient.pollUnattachedAsObserver",
    mutant=defect("needs_all_voters"),
    symptom="an exit after a voter refused",
)
async def voter_down(broker: Broker) -> None:
    *before, behind = (f"{node_id}@127.0.0.1:{free_port()}" for node_id in OFFLINE_VOTERS)
    voters = ",".join([*before, f"{broker.controller.node_id}@{broker.controller.address}", behind])
    with own_check():
        await broker.restart(controller_quorum_voters=voters, log_dirs=broker.new_directory())
        await broker.serving()
    await broker.kill()  # The broker's quorum state names these voters.
