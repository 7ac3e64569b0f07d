"""Connects to controllers and brokers, and finds the leader of a controller quorum.

Works with Apache Kafka's controllers and with pykraft: each request has the newest version that both sides support.
A SASL_PLAINTEXT listener responds to ApiVersions without authentication, too.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from functools import partial
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

import trio

from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.common.address import AddressError, HostPort
from pykraft.errors import PykraftError
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode, ProtocolError, error_name
from pykraft.protocol.message import Message
from pykraft.protocol.messages import describe_cluster_request, describe_cluster_response, describe_quorum_response
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.end_quorum_epoch_response import EndQuorumEpochResponseData
from pykraft.raft.requests import describe_quorum, end_quorum_epoch
from pykraft.raft.voter_set import ReplicaKey
from pykraft.security.settings import HandshakeError
from pykraft.transport import Connection, FrameError, connect

if TYPE_CHECKING:
    from pykraft.security.client import ClientSecurity

CLIENT_ID: Final = "pykraft"
API_VERSIONS_VERSION: Final = 3
"""Supported since Kafka 2.4, so that one request is enough."""
CONTROLLERS: Final = 2
"""The endpoint type of DescribeCluster that names controllers."""
CONTROLLERS_SINCE_VERSION: Final = 1

T = TypeVar("T", bound=Message)


class NodeRequestError(PykraftError):
    """A node cannot be reached or its response cannot be used; the text says which node, why, and what to do."""


class RejectedError(NodeRequestError):
    """A node runs, and rejects pykraft's login or does not authorize its request."""


class QuorumFacts(NamedTuple):
    """The quorum as its leader sees it; `voters` and `observers` map node ids to log end offsets.

    `last_fetch_ms` has the time of each voter's last Fetch, -1 before its first. `now_ms` is from the same clock.
    """

    leader_id: int
    leader_epoch: int
    high_watermark: int
    voters: dict[int, int]
    observers: dict[int, int]
    last_fetch_ms: Mapping[int, int] = MappingProxyType({})
    now_ms: int = -1


class Controllers(NamedTuple):
    """The cluster of a controller, and the addresses of all controllers that it knows of."""

    error_code: int
    cluster_id: str
    addresses: list[str]


class NodeClient:
    """A connection to one node, with the API versions that the node supports."""

    def __init__(self, connection: Connection, address: str, scope: trio.CancelScope | None = None) -> None:
        self.address = address
        self.timeout_s: float | None = None
        """The time that `extend_deadline` last gave."""
        self._scope = scope
        self.zk_migration_ready = False
        self.feature_levels_max: dict[str, int] = {}
        self._connection = connection
        self._versions = NodeApiVersions()

    async def ask(self, request: Message, response: type[T]) -> T:
        """Send a request and return the response.

        Raises NodeRequestError when the two sides have no version in common.
        """
        return await self._connection.ask(request, self.version(request.API_KEY), response)

    def extend_deadline(self, timeout_s: float) -> None:
        """Replace the time limit of the `connected` block by `timeout_s` from now."""
        if self._scope is not None:
            self.timeout_s, self._scope.deadline = timeout_s, trio.current_time() + timeout_s

    def version(self, key: int) -> int:
        """Return the highest version of an API that both sides support. Raises NodeRequestError when there is none."""
        version = self._versions.latest_usable(key)
        if version is None:
            raise NodeRequestError(f"{self.address} supports no known version of {api_name(key)}: is it a controller?")
        return version

    def supports(self, key: int, version: int) -> bool:
        """Tell whether the node supports this version of an API."""
        return self._versions.supports(key, version)

    async def read_versions(self) -> None:
        """Read which API versions and features the node supports, and its ZkMigrationReady flag."""
        send = partial(self._connection.ask, response=ApiVersionsResponseData)
        response = await request_api_versions(send, API_VERSIONS_VERSION)
        if response.error_code:
            raise NodeRequestError(f"{self.address} rejects ApiVersions with {error_name(response.error_code)}")
        self._versions = NodeApiVersions.of(response)
        self.zk_migration_ready = response.zk_migration_ready
        self.feature_levels_max = {feature.name: feature.max_version for feature in response.supported_features}


@asynccontextmanager
async def connected(
    address: str, timeout_s: float, security: ClientSecurity | None = None
) -> AsyncIterator[NodeClient]:
    """Connect to the node at `host:port`; `timeout_s` limits the connection and the whole block.

    Raises NodeRequestError.
    """
    node = None
    try:
        with trio.fail_after(timeout_s) as scope:
            async with connect(*HostPort.parse(address), CLIENT_ID, security=security) as connection:
                node = NodeClient(connection, address, scope)
                await node.read_versions()
                yield node
    except AddressError as error:
        raise NodeRequestError(str(error)) from None
    except trio.TooSlowError:
        waited_s = (node and node.timeout_s) or timeout_s
        raise NodeRequestError(f"{address} did not respond within {waited_s:g} s") from None
    except HandshakeError as error:
        raise RejectedError(f"{address} cannot be reached: {error}") from error
    except (OSError, trio.BrokenResourceError) as error:
        # A TLS error has its reason only in the cause.
        raise NodeRequestError(f"{address} cannot be reached: {str(error) or error.__cause__}") from error
    except (FrameError, ProtocolError) as error:
        raise NodeRequestError(
            f"{address} sent a response that cannot be decoded ({error}): is it a Kafka listener, and does it use TLS?"
        ) from error


@asynccontextmanager
async def connected_to_leader(
    addresses: Sequence[str], timeout_s: float, security: ClientSecurity | None = None
) -> AsyncIterator[tuple[NodeClient, QuorumFacts]]:
    """Connect to the quorum leader, found among these controllers or named by one of them. Raises NodeRequestError."""
    open_addresses, tried, reasons = list(addresses), set[str](), []
    is_rejected = False
    while open_addresses:
        address = open_addresses.pop(0)
        if address in tried:
            continue
        tried.add(address)
        facts: QuorumFacts | None = None
        try:
            async with connected(address, timeout_s, security) as node:
                facts, named = await _describe_quorum(node)
                if facts is not None:
                    yield node, facts
                    return
                open_addresses += named
                reasons.append(f"{address} is not the leader")
        except NodeRequestError as error:
            if facts is not None:
                raise
            reasons.append(str(error))
            is_rejected |= isinstance(error, RejectedError)
    if is_rejected:
        raise RejectedError(
            f"the controllers reject pykraft ({'; '.join(reasons)}): check the login in --command-config or the plan's"
            " `command_config`, and name its principal in the controllers' super.users (User:ANONYMOUS without a login)"
        )
    raise NodeRequestError(
        f"no leader of the quorum was found ({'; '.join(reasons)}): check that the controllers run, and name them all"
    )


async def _describe_quorum(node: NodeClient) -> tuple[QuorumFacts | None, list[str]]:
    """Return the leader's facts, or else None and the addresses of the other controllers."""
    if (facts := await described_quorum(node)) is not None:
        return facts, []
    others = await describe_controllers(node)
    return None, [] if others is None else others.addresses


async def described_quorum(node: NodeClient) -> QuorumFacts | None:
    """Send DescribeQuorum, and return None if the node is not the leader. Raises NodeRequestError."""
    response = await node.ask(describe_quorum(), describe_quorum_response.DescribeQuorumResponseData)
    found = [partition for topic in response.topics for partition in topic.partitions]
    if ErrorCode.CLUSTER_AUTHORIZATION_FAILED in (response.error_code, *(each.error_code for each in found)):
        raise RejectedError(f"{node.address} rejects DescribeQuorum with CLUSTER_AUTHORIZATION_FAILED")
    if response.error_code not in (ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER):
        raise NodeRequestError(f"{node.address} rejects DescribeQuorum with {error_name(response.error_code)}")
    if response.error_code or not found or found[0].error_code:
        return None
    partition = found[0]
    return QuorumFacts(
        partition.leader_id,
        partition.leader_epoch,
        partition.high_watermark,
        {voter.replica_id: voter.log_end_offset for voter in partition.current_voters},
        {observer.replica_id: observer.log_end_offset for observer in partition.observers},
        {voter.replica_id: voter.last_fetch_timestamp for voter in partition.current_voters},
        max((voter.last_caught_up_timestamp for voter in partition.current_voters), default=-1),
    )


async def describe_controllers(node: NodeClient) -> Controllers | None:
    """Send DescribeCluster for the controllers; return None for a node before release 3.7."""
    if not node.supports(ApiKey.DESCRIBE_CLUSTER, CONTROLLERS_SINCE_VERSION):
        return None
    request = describe_cluster_request.DescribeClusterRequestData(endpoint_type=CONTROLLERS)
    response = await node.ask(request, describe_cluster_response.DescribeClusterResponseData)
    addresses = [str(HostPort(each.host, each.port)) for each in response.brokers]
    return Controllers(response.error_code, response.cluster_id, addresses)


async def call_election(
    addresses: Sequence[str], cluster_id: str, timeout_s: float, security: ClientSecurity | None = None
) -> None:
    """Have the controllers at these addresses elect a leader while all of them run. Raises NodeRequestError.

    The followers get an EndQuorumEpoch, as from a leader that resigns. The leader finds out from their Vote requests.
    """
    async with connected_to_leader(addresses, timeout_s, security) as (_, facts):
        followers = [ReplicaKey(voter) for voter in facts.voters if voter != facts.leader_id]
    request = end_quorum_epoch(cluster_id, facts.leader_id, facts.leader_epoch, followers, {})
    for address in addresses:
        async with connected(address, timeout_s, security) as node:
            as_leader, _named = await _describe_quorum(node)
            if as_leader is None and (error := (await node.ask(request, EndQuorumEpochResponseData)).error_code):
                raise NodeRequestError(f"{address} rejects EndQuorumEpoch with {error_name(error)}")
