"""The Kafka client for one request sequence: it finds leaders and coordinators, and waits for asynchronous effects."""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from itertools import count
from threading import Event
from typing import Final

from msgspec.structs import replace

from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.conformance.endpoint import routing
from pykraft.conformance.endpoint.allow_list import AllowList, RefusedError
from pykraft.conformance.endpoint.apis import APIS, Route
from pykraft.conformance.endpoint.connection import Connection, UnreachableError
from pykraft.conformance.endpoint.messages import (
    GROUP,
    GROUP_RESOURCE,
    TRANSACTIONAL_ID,
    ApiMessage,
    ApiStruct,
    message_in,
    named,
    values,
)
from pykraft.conformance.endpoint.outcomes import CLOSED, NO_RESPONSE, WAITS, Outcome, is_response, response_of
from pykraft.conformance.endpoint.own_values import ClusterMetadata
from pykraft.conformance.waits import waiting_for
from pykraft.conformance.wire import CLIENT_ID, Sent
from pykraft.errors import PykraftError
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode
from pykraft.security.client import ClientSecurity

K = ApiKey
TRANSIENT: Final = frozenset(
    {
        "COORDINATOR_LOAD_IN_PROGRESS",
        "COORDINATOR_NOT_AVAILABLE",
        "NOT_COORDINATOR",
        "CONCURRENT_TRANSACTIONS",
        "NOT_LEADER_OR_FOLLOWER",
        "LEADER_NOT_AVAILABLE",
        "OFFSET_NOT_AVAILABLE",
        "NOT_ENOUGH_REPLICAS",
        "NOT_CONTROLLER",
        "THROTTLING_QUOTA_EXCEEDED",
    }
)
"""The errors after which a client sends the same request again."""
SHORT_WAIT_S: Final = 0.3
"""The shortened timeout for a condition that has already timed out once."""
_BRIEF_WAIT_S_MIN: Final = 1.0
_BRIEF_WAIT_FACTOR: Final = 3
_POLL_S_MAX: Final = 0.2
_PROBES_MAX: Final = 3
_WHILE_MARKED: Final[Mapping[int, tuple[str, ErrorCode]]] = {
    K.CREATE_TOPICS: ("topics", ErrorCode.TOPIC_ALREADY_EXISTS),
    K.CREATE_PARTITIONS: ("results", ErrorCode.INVALID_TOPIC_EXCEPTION),
}
"""Maps an API to its response's results field, and to the error that it returns for a topic being deleted.

Such a topic is already absent from Metadata responses.
"""


class StoppedError(PykraftError):
    """The run is ending, so only the clean-up may send requests."""


@dataclass
class Endpoint:
    """A cluster's brokers, API versions and connection settings. All clients of a run share this object."""

    brokers: Mapping[int, HostPort]
    versions: Mapping[ApiKey, Sequence[int]]
    timeout_s: float
    security: ClientSecurity | None = None
    controller_id: int = -1
    cluster_id: str | None = None
    config_names: Collection[str] = ()
    """The names of some common topic configs that this cluster returns in DescribeConfigs."""
    stop: Event = field(default_factory=Event)
    timed_out: set[str] = field(default_factory=set)
    """The labels of the waits that have timed out. Later waits with the same label are short."""
    unanswered: dict[HostPort, list[str]] = field(default_factory=dict)
    """For each broker, the requests that got no response. Any response from the broker clears its list."""
    slowest_s: dict[int, float] = field(default_factory=dict)
    """The longest time that a response of each API has taken."""

    def brief_wait_s(self, key: int) -> float:
        """Return a shortened response timeout for an API, based on its slowest response so far."""
        return min(self.timeout_s, _BRIEF_WAIT_S_MIN + _BRIEF_WAIT_FACTOR * self.slowest_s.get(key, 0))


class Client:
    """A Kafka client that may only use topics, groups and transactional ids that begin with `prefix`.

    Its methods raise RefusedError and UnreachableError.
    """

    def __init__(self, endpoint: Endpoint, prefix: str) -> None:
        self.endpoint = endpoint
        self.allowed = AllowList(prefix)
        self.topics: dict[str, ApiStruct] = {}
        """The metadata of the topics that the client has created."""
        self.members: set[tuple[ApiKey, str, str]] = set()
        """The group members that this client has created, as (API used to join, group id, member id)."""
        self.traffic: list[Sent] = []
        self.trailing_bytes: dict[tuple[int, int], int] = {}
        """The number of extra bytes after the last response, by API key and version."""
        self.is_stoppable = True
        """Whether a request raises StoppedError once the run is ending."""
        self.group_wait_s = 2 * endpoint.timeout_s
        """The response timeout of JoinGroup and SyncGroup. As in real clients, it is longer than that of other APIs."""
        self.opened: list[Connection] = []
        self._brief_api: int | None = None
        self._client_id = CLIENT_ID
        self._created_ids: dict[str, bytes] = {}
        self._deleted: set[str] = set()
        self._first = next(iter(endpoint.brokers))
        self._connections: dict[int, Connection] = {}
        self._coordinators: dict[tuple[str, str], int] = {}
        self._joins: dict[str, Connection] = {}
        self._numbers, self._begun_s = count(1), real_time.monotonic()

    @property
    def versions(self) -> Mapping[ApiKey, Sequence[int]]:
        return self.endpoint.versions

    @property
    def cluster_metadata(self) -> ClusterMetadata:
        endpoint = self.endpoint
        return ClusterMetadata(
            endpoint.brokers, endpoint.cluster_id, self.topics, self._created_ids, endpoint.config_names
        )

    def close(self) -> None:
        for connection in self.opened:
            connection.close()

    @contextmanager
    def waiting_briefly_for(self, key: int | None) -> Iterator[None]:
        """Use a short response timeout for one API in the block. JoinGroup and SyncGroup keep their timeout."""
        self._brief_api = key
        try:
            yield
        finally:
            self._brief_api = None

    @contextmanager
    def sending_as(self, client_id: str) -> Iterator[None]:
        """Use `client_id` in the headers of the requests that are sent in the block."""
        self._client_id = client_id
        try:
            yield
        finally:
            self._client_id = CLIENT_ID

    def query(self, key: ApiKey, /, at_most: int = 99, node: int | None = None, **fields: object) -> ApiMessage | None:
        """Send an auxiliary request in its latest version, and return the response or None.

        The response is not compared with that of the reference cluster.
        """
        if (version := max((each for each in self.versions.get(key, ()) if each <= at_most), default=None)) is None:
            return None
        request = message_in(key, version, **fields)
        response = self._retried(request, version) if node is None else self._send(node, request, version)
        return response if is_response(response) else None

    def exchange(self, request: ApiMessage, version: int) -> Outcome:
        """Send a request with retries, wait until its effect is visible, and return the response or other outcome."""
        response = self._retried(request, version)
        if request.API_KEY in _WHILE_MARKED and is_response(response):
            self._outwait_deletions(request, version, response)
        if is_response(response) and not getattr(request, "validate_only", False):
            self._settle(request, response)
        may_create = request.API_KEY == K.METADATA and request.topics and request.allow_auto_topic_creation
        if may_create and K.CREATE_TOPICS not in self.versions:
            self._wait_for_topics(K.METADATA, {each.name: 1 for each in request.topics})
            return self._retried(request, version)
        return response

    def wait(self, subject: str, is_done: Callable[[], object]) -> bool:
        """Wait until a condition holds or the timeout ends, and return whether it holds."""
        endpoint = self.endpoint
        with waiting_for(f"the expected result of {subject}"):
            holds = poll(is_done, lambda: SHORT_WAIT_S if subject in endpoint.timed_out else endpoint.timeout_s)
        if not holds:
            endpoint.timed_out.add(subject)
        return holds

    # -- classic groups ------------------------------------------------------------------------------------------

    def describe(self, group_id: str) -> ApiStruct | None:
        """Send DescribeGroups, and return the group's entry, or None if there is no response."""
        return next(iter(getattr(self.query(K.DESCRIBE_GROUPS, 5, groups=[group_id]), "groups", ())), None)

    def begin_join(self, request: ApiMessage, version: int) -> Outcome:
        """Send a JoinGroup, and return its response, or WAITS once the group shows that it waits for other members."""
        group_id = request.group_id
        response: Outcome | None = None

        def state() -> tuple[str, set[str]] | None:
            group = self.describe(group_id)
            return None if group is None else (group.group_state, {each.member_id for each in group.members})

        def is_taken() -> bool:
            nonlocal response
            response = connection.poll(0.002 if before else SHORT_WAIT_S)
            if response is not None or not before:
                return True
            return bool((now := state()) and now != before and now[0] == "PreparingRebalance")

        if group_id in self._joins:
            raise RefusedError(f"another JoinGroup waits in {group_id}")
        before = state()
        connection = self._joins[group_id] = self.connection_to(self._coordinator(GROUP, group_id))
        connection.send(request, version)
        self.is_stoppable = False  # The clean-up finds the new member only after the group has taken the join.
        self.wait("a join", is_taken)
        self.is_stoppable = True
        if response is not None:
            self._joins.pop(group_id).close()
            self._note_member(K.JOIN_GROUP, group_id, response)
        return response or WAITS

    def end_join(self, group_id: str) -> Outcome:
        """Wait for the response to the group's pending JoinGroup, which `begin_join` has sent."""
        if group_id not in self._joins:
            raise RefusedError(f"no JoinGroup waits in {group_id}")
        response = self._group_response(self._joins[group_id])
        self._joins.pop(group_id).close()
        self._note_member(K.JOIN_GROUP, group_id, response)
        return response

    def _group_response(self, connection: Connection) -> Outcome:
        if (response := connection.poll(self.group_wait_s)) is None:
            connection.close()
        return response or NO_RESPONSE

    def _note_member(self, key: ApiKey, group_id: str, response: Outcome) -> None:
        if member_id := getattr(response, "member_id", None):
            self.members.add((key, group_id, member_id))

    # -- routes --------------------------------------------------------------------------------------------------

    def connection_to(self, node: int) -> Connection:
        """Return a new connection, which is opened by its first request."""
        endpoint, number = self.endpoint, next(self._numbers)

        def record(frame: bytes, is_request: bool) -> None:
            self.traffic.append(Sent(real_time.monotonic() - self._begun_s, number, is_request, frame))

        self.opened.append(Connection(self._address(node), self.allowed, endpoint.timeout_s, endpoint.security, record))
        return self.opened[-1]

    def _address(self, node: int) -> HostPort:
        return self.endpoint.brokers.get(node, self.endpoint.brokers[self._first])

    def _send(self, node: int, request: ApiMessage, version: int) -> Outcome:
        if self.endpoint.stop.is_set() and self.is_stoppable:
            raise StoppedError
        if node not in self._connections:
            self._connections[node] = self.connection_to(node)
        key, connection = ApiKey(request.API_KEY), self._connections[node]
        connection.client_id = self._client_id
        if key in (K.JOIN_GROUP, K.SYNC_GROUP):
            connection.send(request, version)
            response = self._group_response(connection)
        else:
            response = self._timed_exchange(connection, request, version)
        if key in (K.JOIN_GROUP, K.CONSUMER_GROUP_HEARTBEAT):
            self._note_member(key, request.group_id, response)
        self.trailing_bytes[key, version] = connection.trailing_bytes
        if response is CLOSED or response is NO_RESPONSE:
            self.endpoint.unanswered.setdefault(self._address(node), []).append(f"{api_name(key)} v{version}")
            if key != K.API_VERSIONS:
                self._require_alive(node)
        else:
            self.endpoint.unanswered.pop(self._address(node), None)
        return response

    def _timed_exchange(self, connection: Connection, request: ApiMessage, version: int) -> Outcome:
        endpoint, key, begun_s = self.endpoint, request.API_KEY, real_time.monotonic()
        response = connection.exchange(request, version, endpoint.brief_wait_s(key) if key == self._brief_api else None)
        if response is not NO_RESPONSE:
            endpoint.slowest_s[key] = max(endpoint.slowest_s.get(key, 0), real_time.monotonic() - begun_s)
        return response

    def _require_alive(self, node: int) -> None:
        """Check that a broker responds to ApiVersions on a new connection.

        Raises UnreachableError on a timeout, or if the connection is closed, as a port forwarder does once the broker
        has exited.
        """
        endpoint, address = self.endpoint, self._address(node)
        with closing(Connection(address, self.allowed, endpoint.timeout_s, endpoint.security)) as connection:
            outcomes = (connection.exchange(message_in(K.API_VERSIONS, 0), 0) for _ in range(_PROBES_MAX))
            outcome = next((each for each in outcomes if each is not CLOSED), CLOSED)
        if outcome is CLOSED or outcome is NO_RESPONSE:
            raise UnreachableError(f"even ApiVersions on a new connection to {address} gets {outcome}")

    def _retried(self, request: ApiMessage, version: int) -> Outcome:
        response: Outcome | None = None

        def is_final() -> bool:
            nonlocal response
            if response is not None:
                self._coordinators.clear()
                if APIS[ApiKey(request.API_KEY)].route is Route.LEADER:
                    self.topics |= self.metadata(self._first, self.topics)
            parts = self._routes(request, version).items()
            response = routing.joined([self._send(node, part, version) for node, part in parts], version)
            if TRANSIENT.isdisjoint(error_names(response)):
                return True
            return request.API_KEY == K.PRODUCE and ErrorCode.NONE in values(
                response_of(response), version, ["error_code"]
            )

        self.wait(api_name(request.API_KEY), is_final)
        assert response is not None
        return response

    def _routes(self, request: ApiMessage, version: int) -> dict[int, ApiMessage]:
        route = APIS[ApiKey(request.API_KEY)].route if request.API_KEY in APIS else Route.ANY
        if route is Route.LEADER:
            return routing.by_leader(request, version, self._leader)
        if route is Route.EACH:
            return dict.fromkeys(self.endpoint.brokers, request)
        if route in (Route.GROUP, Route.TRANSACTION):
            kind = GROUP if route is Route.GROUP else TRANSACTIONAL_ID
            names = [name for each, name in named(request, version) if each == kind]
            if len(names) > 1:
                return routing.by_coordinator(request, version, lambda name: self._coordinator(kind, name))
            if names:
                return {self._coordinator(kind, names[0]): request}
        return {self.endpoint.controller_id if route is Route.CONTROLLER else self._first: request}

    def group_coordinator(self, group_id: str) -> int:
        """Return the node id of a group's coordinator."""
        return self._coordinator(GROUP, group_id)

    def _leader(self, topic: str | bytes, index: int) -> int:
        known = self.topics.get(topic if isinstance(topic, str) else self.allowed.topic_names.get(topic, ""))
        partitions = known.partitions if known else ()
        return next((each.leader_id for each in partitions if each.partition_index == index), self._first)

    def _coordinator(self, kind: str, name: str) -> int:
        if (kind, name) not in self._coordinators:
            found = self.query(K.FIND_COORDINATOR, key=name, coordinator_keys=[name], key_type=int(kind != GROUP))
            self._coordinators[kind, name] = (found.coordinators or [found])[0].node_id if found else self._first
        return self._coordinators[kind, name]

    # -- effects -------------------------------------------------------------------------------------------------

    def metadata(self, node: int, names: Collection[str]) -> dict[str, ApiStruct]:
        """Return the metadata of the named topics that a broker knows, without creating any."""
        if not names:
            return {}
        topics = [{"name": each} for each in names] if self.versions[K.METADATA][-1] >= 4 else None
        response = self.query(K.METADATA, node=node, topics=topics, allow_auto_topic_creation=False)
        listed = response.topics if response else ()
        return {each.name: each for each in listed if each.name in names and each.partitions and not each.error_code}

    def _outwait_deletions(self, request: ApiMessage, version: int, response: ApiMessage) -> None:
        """Resend a request for topics that were still being deleted, as happens in ZooKeeper mode.

        Updates `response`.
        """
        entries, error = _WHILE_MARKED[request.API_KEY]

        def is_over() -> bool:
            rejected = {topic.name for topic in getattr(response, entries) if topic.error_code == error}
            marked = [topic for topic in request.topics if topic.name in rejected & self._deleted]
            if marked and is_response(again := self._retried(replace(request, topics=marked), version)):
                results = {topic.name: topic for topic in getattr(again, entries)}
                setattr(response, entries, [results.get(topic.name, topic) for topic in getattr(response, entries)])
            return not marked

        self.wait("the end of a deletion", is_over)

    def _settle(self, request: ApiMessage, response: ApiMessage) -> None:
        key = request.API_KEY
        if key == K.CREATE_TOPICS:
            created = {topic.name: topic.topic_id for topic in response.topics if not topic.error_code}
            self._created_ids |= created
            self._deleted -= created.keys()
            self._wait_for_topics(key, dict.fromkeys(created, 1))
        elif key == K.CREATE_PARTITIONS:
            grown = {each.name for each in response.results if not each.error_code}
            self._wait_for_topics(key, {each.name: each.count for each in request.topics if each.name in grown})
        elif key == K.DELETE_TOPICS:
            deleted = {
                topic.name or self.allowed.topic_names.get(topic.topic_id, "")
                for topic in response.responses
                if not topic.error_code
            }
            self._deleted |= deleted
            self._wait_for_topics(key, dict.fromkeys(deleted, 0))
        elif key in (K.END_TXN, K.INIT_PRODUCER_ID) and request.transactional_id:
            self.wait("the markers", lambda: not self.transaction_state(request.transactional_id).startswith("Prepare"))
        elif key == K.INCREMENTAL_ALTER_CONFIGS and not error_names(response):
            groups = [each for each in request.resources if each.resource_type == GROUP_RESOURCE]
            self.wait("a group's configs", lambda: all(map(self._has_configs, groups)))

    def transaction_state(self, transactional_id: str) -> str:
        """Return a transaction's state from DescribeTransactions, or an empty string if it is unavailable."""
        response = self.query(K.DESCRIBE_TRANSACTIONS, transactional_ids=[transactional_id])
        return "".join(each.transaction_state for each in getattr(response, "transaction_states", ()))

    def _has_configs(self, group: ApiStruct) -> bool:
        wanted = {(each.name, each.value) for each in group.configs}
        resource = {"resource_type": GROUP_RESOURCE, "resource_name": group.resource_name, "configuration_keys": None}
        found = self.query(K.DESCRIBE_CONFIGS, node=self._coordinator(GROUP, group.resource_name), resources=[resource])
        return not found or wanted <= {(each.name, each.value) for result in found.results for each in result.configs}

    def _wait_for_topics(self, key: int, wanted: Mapping[str, int]) -> None:
        """Wait until all brokers show at least the `wanted` partition count of each topic, and the leaders respond.

        A count of 0 waits until the topic is gone.
        """
        sizes = {name: size for name, size in wanted.items() if name and name.startswith(self.allowed.prefix)}

        def knows(node: int) -> bool:
            found = self.metadata(node, sizes)
            self.topics = {name: each for name, each in self.topics.items() if name not in sizes} | found
            led = {name: sum(each.leader_id >= 0 for each in topic.partitions) for name, topic in found.items()}
            return all(led.get(name, 0) >= size if size else name not in found for name, size in sizes.items())

        self.wait(f"the effect of {api_name(key)}", lambda: all(map(knows, self.endpoint.brokers)))
        topics = [
            {"name": name, "partitions": [{"partition_index": at, "timestamp": -1} for at in range(min(size, 8))]}
            for name in sizes
            if name in self.topics and (size := len(self.topics[name].partitions))
        ]
        if topics:
            self.wait("leaders", lambda: not error_names(self.query(K.LIST_OFFSETS, replica_id=-1, topics=topics)))


def poll(is_done: Callable[[], object], timeout_s: Callable[[], float]) -> bool:
    """Test a condition at growing intervals, the last time after the timeout. Return whether it holds."""
    begun_s, pause_s, is_last = real_time.monotonic(), 0.005, not timeout_s()
    while not is_done():
        if is_last:
            return False
        real_time.sleep(pause_s := min(2 * pause_s, _POLL_S_MAX))
        is_last = real_time.monotonic() - begun_s > timeout_s()
    return True
