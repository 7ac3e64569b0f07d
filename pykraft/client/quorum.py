"""Connects to controllers and brokers, and finds the leader of a controller quorum.

Works with Apache Kafka's controllers and with pykraft: each request has the newest version that both sides support.
A SASL_PLAINTEXT listener responds to ApiVersions without authentication, too.
"""

import math
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, contextmanager, nullcontext
from functools import partial
from typing import Final, NamedTuple

import trio

from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.client.slow_nodes import first_success, naming_the_wait
from pykraft.common.address import AddressError, HostPort
from pykraft.core.raft.requests import describe_quorum, end_quorum_epoch
from pykraft.core.raft.voter_set import ReplicaKey
from pykraft.errors import PykraftError
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode, ProtocolError, error_name
from pykraft.protocol.message import Message
from pykraft.protocol.messages import describe_cluster_request, describe_cluster_response, describe_quorum_response
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.end_quorum_epoch_response import EndQuorumEpochResponseData
from pykraft.security.settings import HandshakeError
from pykraft.transport import Connection, FrameError, open_stream
lazy from pykraft.security.client import ClientSecurity

CLIENT_ID: Final = "pykraft"
API_VERSIONS_VERSION: Final = 3
"""The version of ApiVersions to send. Kafka supports it since 2.4, so no fallback request is needed."""
CONTROLLERS: Final = 2
"""The EndpointType with which a DescribeCluster request lists controllers instead of brokers."""
CONTROLLERS_SINCE_VERSION: Final = 1
SEARCH_TIMEOUT_S_MAX: Final = 60.0
"""The longest wait for one controller during a leader search, even if the timeout for reading the log is longer."""
CLOSE_TIMEOUT_S: Final = 1.0
"""The timeout for closing a connection, which includes sending TLS's close_notify."""
RECHECK_TIMEOUT_S: Final = 0.5
"""The short timeout for a controller that timed out in the last search, and cannot have been elected since."""


class NodeRequestError(PykraftError):
    """A node cannot be reached or its response cannot be used; the text says which node, why, and what to do."""


class RejectedError(NodeRequestError):
    """A node is reachable, but has rejected pykraft's login or denied authorization for a request."""


class _SilentError(NodeRequestError):
    """A node has not responded in time, for example because its process is frozen or its host drops packets."""


class _UnreachableError(NodeRequestError):
    """The connection to a node was refused or has broken."""


class QuorumFacts(NamedTuple):
    """The quorum as its leader sees it; `voters` and `observers` map node ids to log end offsets.

    `last_fetch_ms` has the time of each voter's last Fetch, -1 before its first. `now_ms` is from the same clock.
    """

    leader_id: int
    leader_epoch: int
    high_watermark: int
    voters: dict[int, int]
    observers: dict[int, int]
    last_fetch_ms: Mapping[int, int] = frozendict()
    now_ms: int = -1


def is_majority(live: Collection[int], voters: Collection[int]) -> bool:
    """Return whether the `live` controllers are enough of these voters to elect a leader and to commit."""
    return 2 * sum(voter in live for voter in voters) > len(voters)


class Controllers(NamedTuple):
    """A controller's DescribeCluster result: the cluster id, and the addresses of all controllers that it knows."""

    error_code: int
    cluster_id: str
    addresses: list[str]


class NodeClient:
    """A connection to one node, with the API versions that the node supports."""

    def __init__(self, connection: Connection, address: str) -> None:
        self.address = address
        self.timeout_s = math.inf
        """The current timeout, as last set by `limited_to` or `extend_deadline`."""
        self._scope: trio.CancelScope | None = None
        self.zk_migration_ready = False
        self.feature_levels_max: dict[str, int] = {}
        self._connection = connection
        self._versions = NodeApiVersions()

    async def ask[T: Message](self, request: Message, response: type[T]) -> T:
        """Send a request and return the response.

        Raises NodeRequestError when the two sides have no version in common.
        """
        with nullcontext() if self._scope is None else naming_the_wait(self.address):
            return await self._connection.ask(request, self.version(request.API_KEY), response)

    @contextmanager
    def limited_to(self, timeout_s: float) -> Iterator[None]:
        """Limit the time of a block, and raise NodeRequestError for a timeout or a failure of the connection."""
        self.timeout_s = timeout_s
        with _as_request_errors(self.address, lambda: self.timeout_s), trio.fail_after(timeout_s) as self._scope:
            yield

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
    """Yield a connection to the node at `host:port`. Raises NodeRequestError.

    `timeout_s` applies to connecting, and then again to the whole `with` block.
    """
    async with AsyncExitStack() as stack:
        node = await _open(stack, address, timeout_s, security)
        with node.limited_to(timeout_s):
            yield node


async def _open(stack: AsyncExitStack, address: str, timeout_s: float, security: ClientSecurity | None) -> NodeClient:
    """Open a connection that `stack` closes, and read the node's API versions. Raises NodeRequestError."""
    with _as_request_errors(address, lambda: timeout_s), trio.fail_after(timeout_s), naming_the_wait(address):
        stream = await open_stream(*HostPort.parse(address), security)
        stack.push_async_callback(_close, stream)
        node = NodeClient(Connection(stream, address, CLIENT_ID), address)
        await node.read_versions()
        return node


async def _close(stream: trio.abc.Stream) -> None:
    with trio.move_on_after(CLOSE_TIMEOUT_S):
        await stream.aclose()


@contextmanager
def _as_request_errors(address: str, timeout_s: Callable[[], float]) -> Iterator[None]:
    try:
        yield
    except AddressError as error:
        raise NodeRequestError(str(error)) from None
    except trio.TooSlowError:
        raise _SilentError(f"{address} did not respond within {timeout_s():g} s") from None
    except HandshakeError as error:
        raise RejectedError(f"{address} cannot be reached: {error}") from error
    except (OSError, trio.BrokenResourceError) as error:
        kind = _SilentError if isinstance(error, TimeoutError) else _UnreachableError
        # A TLS error has its reason only in the cause.
        raise kind(f"{address} cannot be reached: {str(error) or error.__cause__}") from error
    except (FrameError, ProtocolError) as error:
        raise NodeRequestError(
            f"{address} sent a response that cannot be decoded ({error}): is it a Kafka listener, and does it use TLS?"
        ) from error


@asynccontextmanager
async def connected_to_first[Found](
    addresses: Sequence[str],
    timeout_s: Callable[[str], float],
    security: ClientSecurity | None,
    examine: Callable[[NodeClient], Awaitable[Found]],
    failures: dict[str, NodeRequestError],
) -> AsyncIterator[tuple[NodeClient, Found] | None]:
    """Connect to the first node that `examine` accepts, and yield the connection and the result of `examine`.

    Yields None once every address has failed. `examine` rejects a node by raising NodeRequestError, and may append to
    `addresses`. `failures` gets the last error of each address. While a response is outstanding, failed addresses are
    retried in case a leader has been elected, unless they timed out or denied access. `timeout_s(address)` returns an
    address's timeout, which does not apply to the `with` block.
    """

    async def attempt(address: str) -> tuple[NodeClient, Found] | None:
        try:
            async with AsyncExitStack() as opened:
                node = await _open(opened, address, limit_s := timeout_s(address), security)
                with node.limited_to(limit_s):
                    found = await examine(node)
                accepted.push_async_exit(opened.pop_all())
        except NodeRequestError as error:
            failures[address] = error
            return None
        return node, found

    def is_repeated(address: str) -> bool:
        return not isinstance(failures[address], RejectedError | _SilentError)

    async with AsyncExitStack() as accepted:
        yield await first_success(addresses, attempt, is_repeated)


class LeaderSearch:
    """Finds the quorum leader among the controllers at `addresses` and any other controllers that they report.

    The last known leader is tried first. A search concludes that there is no leader only after each address has failed
    or used up its timeout, because a migration rollback relies on that conclusion. An address that timed out gets a
    shorter timeout in the next search, provided that too few controllers are running to elect a leader.
    """

    def __init__(self, addresses: Sequence[str], security: ClientSecurity | None = None) -> None:
        self._given, self._security = list(dict.fromkeys(addresses)), security
        self.last_leader: str | None = None
        self.are_all_stopped = False
        """Set by a caller that knows that all controllers are stopped. Ignored if a controller responds."""
        self.voter_count: int | None = None
        """The size of the quorum, if the caller knows it. The addresses may be those of only some voters."""
        self._silent: set[str] = set()
        """The addresses that were silent in the last search, if it found no leader."""

    @property
    def addresses(self) -> list[str]:
        """The controller addresses in the order to try them: the last known leader first, unresponsive ones last."""
        known = self._given if self.last_leader is None else dict.fromkeys([self.last_leader, *self._given])
        return sorted(known, key=lambda address: address in self._silent)

    @asynccontextmanager
    async def connected(self, timeout_s: float) -> AsyncIterator[tuple[NodeClient, QuorumFacts]]:
        """Find the leader, and yield a connection to it and the quorum's state. Raises NodeRequestError.

        `timeout_s` applies to each address, and then again to the whole `with` block.
        """
        addresses = self.addresses
        failures: dict[str, NodeRequestError] = {}

        def limit_s(address: str) -> float:
            cannot_lead = address in self._silent and self._lacks_majority(failures)
            return min(timeout_s, RECHECK_TIMEOUT_S if cannot_lead else SEARCH_TIMEOUT_S_MAX)

        async def require_leader(node: NodeClient) -> QuorumFacts:
            if (facts := await described_quorum(node)) is not None:
                return facts
            if (named := await describe_controllers(node)) is not None:
                addresses.extend(address for address in named.addresses if address not in addresses)
            raise NodeRequestError(f"{node.address} is not the leader")

        async with connected_to_first(addresses, limit_s, self._security, require_leader, failures) as found:
            if found is None:
                self._silent = {address for address, error in failures.items() if isinstance(error, _SilentError)}
                raise _no_leader([failures[address] for address in dict.fromkeys([*self._given, *addresses])])
            leader, _ = found
            self.last_leader, self._silent = leader.address, set()
            with leader.limited_to(timeout_s):
                yield found

    def _lacks_majority(self, failures: Mapping[str, NodeRequestError]) -> bool:
        """Return whether too many controllers are stopped to elect a leader, given the failures of this search."""
        has_response = any(not isinstance(error, _UnreachableError | _SilentError) for error in failures.values())
        if self.are_all_stopped and not has_response:
            return True
        stopped = [address for address in self._given if isinstance(failures.get(address), _UnreachableError)]
        return self.voter_count is not None and 2 * len(stopped) >= max(self.voter_count, len(self._given))


def connected_to_leader(
    addresses: Sequence[str], timeout_s: float, security: ClientSecurity | None = None
) -> AbstractAsyncContextManager[tuple[NodeClient, QuorumFacts]]:
    """Connect to the quorum leader with a new `LeaderSearch`. Raises NodeRequestError."""
    return LeaderSearch(addresses, security).connected(timeout_s)


def _no_leader(failures: Sequence[NodeRequestError]) -> NodeRequestError:
    reasons = "; ".join(map(str, failures))
    if any(isinstance(failure, RejectedError) for failure in failures):
        return RejectedError(
            f"the controllers reject pykraft ({reasons}): check the login in --command-config or the plan's"
            " `command_config`, and name its principal in the controllers' super.users (User:ANONYMOUS without a login)"
        )
    return NodeRequestError(
        f"no leader of the quorum was found ({reasons}): check that the controllers run, and name them all"
    )


async def leaders_quorum(node: NodeClient) -> describe_quorum_response.PartitionData | None:
    """Send DescribeQuorum, and return None if the node is not the leader. Raises NodeRequestError."""
    response = await node.ask(describe_quorum(), describe_quorum_response.DescribeQuorumResponseData)
    partitions = [partition for topic in response.topics for partition in topic.partitions]
    if ErrorCode.CLUSTER_AUTHORIZATION_FAILED in (response.error_code, *(each.error_code for each in partitions)):
        raise RejectedError(f"{node.address} rejects DescribeQuorum with CLUSTER_AUTHORIZATION_FAILED")
    if response.error_code not in (ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER):
        raise NodeRequestError(f"{node.address} rejects DescribeQuorum with {error_name(response.error_code)}")
    if response.error_code or not partitions or partitions[0].error_code:
        return None
    return partitions[0]


async def described_quorum(node: NodeClient) -> QuorumFacts | None:
    """Return the state of the quorum that this node leads, or None if it does not lead. Raises NodeRequestError."""
    if (partition := await leaders_quorum(node)) is None:
        return None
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
    """Trigger a leader election among these controllers without stopping any of them. Raises NodeRequestError.

    The followers are sent EndQuorumEpoch, as if the leader had resigned. The leader learns of the election from their
    Vote requests.
    """
    async with connected_to_leader(addresses, timeout_s, security) as (_, facts):
        followers = [ReplicaKey(voter) for voter in facts.voters if voter != facts.leader_id]
    request = end_quorum_epoch(cluster_id, facts.leader_id, facts.leader_epoch, followers, {})
    for address in addresses:
        async with connected(address, timeout_s, security) as node:
            as_leader = await described_quorum(node)
            if as_leader is None and (error := (await node.ask(request, EndQuorumEpochResponseData)).error_code):
                raise NodeRequestError(f"{address} rejects EndQuorumEpoch with {error_name(error)}")
