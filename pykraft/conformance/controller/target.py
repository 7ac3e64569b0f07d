"""The controller under test, which the cases reach only over the wire."""

import random
import string
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any, Final

import trio

from pykraft.client.api_versions import NodeApiVersions
from pykraft.client.quorum import NodeRequestError, QuorumFacts
from pykraft.common.polling import async_poll
from pykraft.conformance import report
from pykraft.conformance.case import (
    Case,
    FailedError,
    MissingApiError,
    SkippedError,
    concurrently,
    expect,
    expect_equal,
    if_possible,
    setting_up,
    witnessed_by,
)
from pykraft.conformance.controller.broken_instruments import BrokenInstruments
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.discovery import UNKNOWN_QUORUM, AdminBroker, Discovery
from pykraft.conformance.controller.effects import Effects
from pykraft.conformance.controller.metadata_log import LOG, MetadataLog
from pykraft.conformance.controller.renewals import Renewals
from pykraft.conformance.controller.silence import Silence
from pykraft.conformance.controller.suspects import Trail
from pykraft.conformance.needs import Need
from pykraft.conformance.waits import waiting_for
from pykraft.conformance.wire import CONNECT_TIMEOUT_S, Traffic, WireConnection, connected, unanswered
from pykraft.core.controller.describe_cluster import EndpointType
from pykraft.core.controller.releases import RELEASES, Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, KRAFT_VERSION, MetadataVersion
from pykraft.core.image.model import BrokerRegistration
from pykraft.protocol.api import ApiKey, api_name, request_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
from pykraft.protocol.messages.create_topics_response import CreatableTopicResult
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.protocol.uuids import Uuid
from pykraft.security.client import ClientSecurity
from pykraft.zookeeper.port import ZooKeeperPort

type Send = Callable[..., Awaitable[Any]]
"""A function that sends a request, by default in the version under test. It raises FailedError and SkippedError."""

RESPONSE_TIMEOUT_S: Final = 5.0
QUIET_PERIOD_S: Final = 0.3
SESSION_S: Final = 9.0
"""Kafka's default of broker.session.timeout.ms."""
HISTORY_SEED: Final = 0
RETRY_S: Final = 0.05
ELECTIONS_MAX: Final = 3
"""How many elections in a row may interrupt one action of the generated histories."""
BROKER_IDS: Final = range(1_000_000, 2_000_000_000)
"""The range of the broker ids of a run, far above the ids of real brokers."""
_UNREGISTERED: Final = (ErrorCode.NONE, ErrorCode.BROKER_ID_NOT_REGISTERED)
CLUSTER_ID: Final = Need(ApiKey.DESCRIBE_CLUSTER, 1)
DELETES_BY_ID_SINCE_VERSION: Final = 6
FEATURES_SINCE_VERSION: Final = 3
LOG_DIRS_SINCE_VERSION: Final = 2
UNCLEAN_KEY: Final = "unclean.leader.election.enable"
NEEDED_TOPIC_CONFIGS: Final = {"min.insync.replicas": "1", UNCLEAN_KEY: "false"}
"""Kafka's defaults of the topic configs that decide elections. The handwritten cases depend on these values."""
ADMIN_APIS: Final = frozenset(
    {
        ApiKey.CREATE_TOPICS,
        ApiKey.DELETE_TOPICS,
        ApiKey.CREATE_PARTITIONS,
        ApiKey.ELECT_LEADERS,
        ApiKey.ALTER_PARTITION_REASSIGNMENTS,
        ApiKey.LIST_PARTITION_REASSIGNMENTS,
        ApiKey.ALTER_CONFIGS,
        ApiKey.INCREMENTAL_ALTER_CONFIGS,
        ApiKey.ALTER_CLIENT_QUOTAS,
        ApiKey.ALTER_USER_SCRAM_CREDENTIALS,
        ApiKey.UPDATE_FEATURES,
        ApiKey.UNREGISTER_BROKER,
    }
)
"""The APIs that go to the broker of --bootstrap-server when the controller does not list them."""


@dataclass(frozen=True, slots=True)
class Settings:
    """How to test a controller. `addresses` are controllers of one quorum, and `release` is the release to match.

    `timeout_s` is the response timeout. `quiet_s` is how long a case waits to see that something does not happen.
    """

    addresses: Sequence[str]
    cluster_id: str | None = None
    release: Release | None = None
    timeout_s: float = RESPONSE_TIMEOUT_S
    quiet_s: float = QUIET_PERIOD_S
    seed: int | None = None
    session_s: float = SESSION_S
    """broker.session.timeout.ms, for a controller that does not report it."""
    restart: Callable[[], Awaitable[object]] | None = None
    """Kills the leader and starts it again."""
    zookeeper: Callable[[], AbstractAsyncContextManager[ZooKeeperPort]] | None = None
    """Connects to the empty ZooKeeper from which the controller is to migrate."""
    security: ClientSecurity | None = None
    brokers: Sequence[str] = ()
    """Brokers of the cluster, through one of which topics are created."""
    allows_brokers: bool = False
    """Whether the suite may run although the cluster has unfenced brokers of others. `brokers` implies that."""
    is_selected: Callable[[Case[Any]], bool] = lambda _: True
    """A predicate for whether the user has selected a case and given the flags that it needs.

    A migration step that forces a controller failover runs only if this is true for its case.
    """
    history_seed: int = HISTORY_SEED
    """Decides the steps of the generated histories, whereas `seed` decides the names and ids that a run uses."""
    histories_fail_over: bool = False
    """Whether the leader is deposed in the middle of the generated histories."""
    show_progress: Callable[[str], None] = lambda _: None
    """Receives the progress of the generated histories, which all run within one case."""


class Controller:
    """The quorum leader. The brokers and topics that a case creates are removed when the case ends."""

    def __init__(
        self,
        settings: Settings,
        discovery: Discovery,
        address: str,
        quorum: QuorumFacts,
        versions: ApiVersionsResponseData,
        admin_broker: AdminBroker | None = None,
    ) -> None:
        self.settings = settings
        self.session_s = settings.session_s
        self.address = address
        self.quorum = quorum
        self.versions = NodeApiVersions.of(versions)
        self.looks_like = _release_with(self.versions)
        self.release = settings.release or self.looks_like or RELEASES[-1]
        """The Kafka release that decides which cases apply: the user's choice, else the detected one, else the
        latest.
        """
        self._generation = settings.release or _generation(versions)
        self.is_migrating = versions.zk_migration_ready
        self.features = _broker_features(versions)
        self.random = random.Random(settings.seed)
        self.prefix = "pykraft-" + "".join(self.random.choices(string.ascii_lowercase, k=8)) + "-"
        """The prefix of the topic names of this run."""
        self.observer_id = self.random.choice(BROKER_IDS)
        """The ReplicaId for metadata fetches when a case is repeated with the richer set-up (`is_varied`)."""
        self.traffic = Traffic()
        self.instruments = BrokenInstruments()
        self._trail = Trail()
        self.log = self.new_log()
        self.finalized = {each.name: each.max_version_level for each in versions.finalized_features}
        self._cluster_id: str | None = None
        self._exits = AsyncExitStack()
        self._discovery = discovery
        self._admin_broker = admin_broker
        self._silence = Silence()
        self._effects = Effects()
        self._renewals = Renewals(self._send_renewal)
        self._unfences = True
        """False once the controller has failed to unfence a broker in time, so that later cases do not wait for it."""
        self._connections: dict[str, list[WireConnection]] = {}
        """The idle connections of `send` to each address."""
        self.is_varied = False
        """Whether the case is being repeated with a richer set-up, such as restarted brokers; see
        the module `rounds`.
        """
        self._round_versions: Mapping[int, int] = {}
        self._brokers: list[Broker] = []
        self.topic_ids: dict[str, Uuid] = {}
        """The ids of the topics that `topic` has created, by name."""
        self.topic_overrides: Mapping[str, str] = {}
        """The NEEDED_TOPIC_CONFIGS for which the controller has shown another default, and which `topics` sets."""
        self._numbers = count()
        self._topics: list[str] = []
        self._last_requests: list[Message] = []

    @classmethod
    async def find(cls, settings: Settings) -> Controller:
        """Find the leader among the addresses, and the broker if there is one. Raises NodeRequestError."""
        discovery = Discovery(settings.addresses, max(settings.timeout_s, CONNECT_TIMEOUT_S), settings.security)
        await discovery.require_controllers()
        with waiting_for("a quorum leader"):
            address, quorum = await discovery.leader()
        broker = await discovery.broker(settings.brokers) if settings.brokers else None
        versions = await async_poll(partial(discovery.api_versions, address), settings.timeout_s, until=_has_loaded)
        controller = cls(settings, discovery, address, quorum, versions, broker)
        await controller._find_cluster_id()
        return controller

    async def _find_cluster_id(self) -> None:
        """Take the cluster id from the controller, else from the settings, else from the broker.

        Raises NodeRequestError if the broker belongs to another cluster.
        """
        async with self.case():
            with suppress(FailedError, SkippedError):
                request = DescribeClusterRequestData(endpoint_type=EndpointType.CONTROLLER)
                response = await self.send(request, self.version(CLUSTER_ID.key, CLUSTER_ID.lowest))
                self._cluster_id = None if response.error_code else response.cluster_id
        broker = self._admin_broker
        self._cluster_id = self._cluster_id or self.settings.cluster_id or (broker.cluster_id if broker else None)
        if broker and broker.cluster_id not in (None, self._cluster_id):
            raise NodeRequestError(
                f"the broker {broker.address} is of cluster {broker.cluster_id}, and the controller of cluster"
                f" {self._cluster_id}: give --bootstrap-server a broker of the controller's cluster"
            )

    def new_log(self) -> MetadataLog:
        """Return a reader of the metadata log that has not read anything yet."""
        return MetadataLog(self.send, self.leader_epoch, on_read=lambda: self._trail.note_log())

    @property
    def leader_epoch(self) -> int:
        """The last known leader epoch. It is refreshed after each failure."""
        return self.quorum.leader_epoch

    @asynccontextmanager
    async def case(self) -> AsyncIterator[Traffic]:
        """Run a case in the block. Yields the traffic, and afterwards removes what the case has created."""
        self.traffic, self._effects, self._renewals = Traffic(), Effects(), Renewals(self._send_renewal)
        self._trail = Trail()
        async with AsyncExitStack() as self._exits:
            try:
                async with self._renewals.running():
                    # A migration's cases judge ZooKeeper and the brokers, for which no request is at fault.
                    with witnessed_by((lambda _: ()) if self.settings.zookeeper else self._trail.suspects):
                        yield self.traffic
            except FailedError as failure:
                self._silence.causes.add(failure.cause)
                self.instruments.explain(failure, self._trail.sent, self.traffic)
                if not await self._has_same_leader():  # The case may have failed because the leader changed.
                    await self._follow_leader_or_connect()
                elif failure.cause is None and not failure.missing:
                    failure.cause = await self._missing_effect()
                raise
            finally:
                with trio.CancelScope(shield=True, deadline=trio.current_time() + 2 * self.settings.timeout_s):
                    await self.remove_created()
                self._connections.clear()

    @contextmanager
    def varied(self, versions: Mapping[int, int]) -> Iterator[None]:
        """Set `is_varied` in the block, so that cases use a richer set-up, and send APIs in the given `versions`."""
        self.is_varied, self._round_versions = True, versions
        try:
            yield
        finally:
            self.is_varied, self._round_versions = False, {}

    async def _missing_effect(self) -> str | None:
        """Describe a change that the controller has acknowledged in this case, and that its log lacks."""
        if self.serves_log and self._effects.may_explain:
            with trio.move_on_after(self.settings.timeout_s), suppress(FailedError, SkippedError, OSError):
                has_read_log = self._effects.has_read_log
                await self.log.read()
                return self._effects.missing(self.log, has_read_log=has_read_log)
        return None

    @property
    def serves_log(self) -> bool:
        """Whether Fetch can read the metadata log, and its records of this case's requests can be trusted."""
        is_trusted = not self.instruments.avoids(api_name(LOG.key), *self._trail.sent)
        return LOG.version(self.versions) is not None and self.offers(LOG.key) and is_trusted

    def avoid(self, cause: str) -> None:
        """Treat the broken instrument with this cause as missing from now on."""
        self.instruments.avoid(cause)

    async def prepare(self, cases: Sequence[Case[Any]]) -> None:
        """Do nothing, because the controller is running already."""

    def take_exit(self) -> None:
        """Return None, because the suite cannot observe whether a controller's process has exited.

        An exit shows when the next case fails to connect.
        """

    @property
    def last_apis(self) -> list[str]:
        """The names of the last API that got a response and of the next one, since either can cause a crash."""
        keys = self._silence.last_answered, self._silence.first_lost
        return [api_name(key) for key in dict.fromkeys(keys) if key is not None]

    def require_apis(self, case: Case[Any]) -> None:
        """Raises SkippedError when the controller does not list an API of the case, or if that API is unusable."""
        missing = []
        for need in case.apis:
            offers = [self.versions]
            if self._admin_broker and need.key in ADMIN_APIS and not case.tests_listener:
                offers.append(self._admin_broker.versions)
            if all(need.version(each) is None for each in offers):
                if need.version(NodeApiVersions(self._generation.apis.items())) is None:
                    raise SkippedError(f"needs {need}, which Kafka {self._generation} does not have")
                missing.append(need.lacking(self.versions))
        if missing:
            raise MissingApiError(*missing)
        self.instruments.require(*(api_name(need.key) for need in case.apis))
        for need in case.apis:
            self._silence.require_response(need.key)

    def offers(self, key: int) -> bool:
        """Return whether the target advertises an API, and that API has not been found silent or broken."""
        return self._responds_to(key) and not self.instruments.avoids(api_name(key))

    def _responds_to(self, key: int) -> bool:
        return self._route(key)[1].latest_usable(key) is not None and not self._silence.is_silent(key)

    def _route(self, key: int, *, prefers_broker: bool = False) -> tuple[str, NodeApiVersions]:
        """Return the address of the node that handles an API, and the API versions that this node supports."""
        broker = self._admin_broker
        if broker and key in ADMIN_APIS and key in broker.versions and (prefers_broker or key not in self.versions):
            return broker.address, broker.versions
        return self.address, self.versions

    async def connect(self, address: str | None = None) -> WireConnection:
        """Open a connection to the leader, or to `address`, which lasts until the case ends. Raises OSError."""
        settings = self.settings
        connection = connected(address or self.address, self.traffic, settings.timeout_s, settings.security)
        return await self._exits.enter_async_context(connection)

    def version(self, key: int, at_least: int = 0, *, exactly: int | None = None) -> int:
        """Return the version of an API to send: `exactly` if given, else the one under test, but at least `at_least`.

        Raises MissingApiError if the target supports no such version.
        """
        if exactly is None and self._round_versions.get(key, -1) >= at_least:
            return self._round_versions[key]
        return _version(key, self._route(key)[1], exactly, at_least)

    def each_version(self, key: int, at_least: int = 0) -> range:
        """Return the common versions of an API from `at_least` on. Raises MissingApiError when there is none."""
        highest = _version(key, self._route(key)[1], at_least=at_least)
        return range(max(at_least, self._route(key)[1][key][0], request_class(key).MIN_VERSION), highest + 1)

    def usable_versions(self, key: int, at_least: int = 0) -> Sequence[int]:
        """Return the versions of an API that both the suite and the controller support.

        BrokerRegistration versions without LogDirs are left out if later ones exist, because the metadata.version may
        require LogDirs.
        """
        versions = self.each_version(key, at_least)
        if key == ApiKey.BROKER_REGISTRATION:
            return [version for version in versions if version >= LOG_DIRS_SINCE_VERSION] or versions
        return versions

    def tried_versions(self, key: int) -> Sequence[int]:
        """Return the versions in which to send a request that changes nothing: the one under test,
        and all newer ones.
        """
        return self.each_version(key, self.version(key))

    async def send(self, request: Message, version: int | None = None, *, prefers_broker: bool = False) -> Any:
        """Send a request, by default in the version under test. Raises FailedError, SkippedError.

        Several tasks may send at once. `prefers_broker` is for set-up requests: they use the highest common version,
        and admin requests go through the broker of --bootstrap-server if possible.
        """
        key = request.API_KEY
        if self.is_varied and self._silence.is_silent(key):
            raise SkippedError(unanswered(key))
        if self.is_varied:
            self.instruments.require(api_name(key))
        address, versions = self._route(key, prefers_broker=prefers_broker)
        version = _version(key, versions, version) if prefers_broker else self.version(key, exactly=version)
        async with self._idle_connection(address) as connection:
            return await self._send_on(connection, request, version)

    @asynccontextmanager
    async def _idle_connection(self, address: str) -> AsyncIterator[WireConnection]:
        """Yield a pooled connection to `address`, and return it to the pool unless the block raises."""
        idle = self._connections.setdefault(address, [])
        connection = idle.pop() if idle else await self._connect_to_route(address)
        yield connection
        idle.append(connection)

    async def disconnect(self) -> None:
        """Close the idle connections of `send`, so that its next request comes on a new one."""
        idle = self._connections.pop(self.address, [])
        for connection in idle:
            await connection.stream.aclose()

    async def _send_on(self, connection: WireConnection, request: Message, version: int) -> Any:
        self._trail.note_request(request.API_KEY)
        response = await self._renewals.watch(
            request, version, partial(self._silence.send, connection, request, version)
        )
        self._trail.note_request(request.API_KEY)  # Other tasks may have sent requests meanwhile.
        self._effects.note(request, response)
        return response

    async def _send_renewal(self, request: Message, version: int) -> None:
        async with self._idle_connection(self.address) as connection:
            await connection.send(request, version)

    def let_sessions_expire(self, *brokers: Broker) -> None:
        """Stop the background heartbeats of these brokers, so that their sessions can expire."""
        self._renewals.let_expire(broker.id for broker in brokers)

    async def _connect_to_route(self, address: str) -> WireConnection:
        """Connect to the controller or to the broker that takes admin requests.

        Raises OSError for the controller, which ends the run, and only FailedError for the broker.
        """
        try:
            return await self.connect(address)
        except OSError as error:
            if address == self.address:
                raise
            cause = "the broker of --bootstrap-server accepts no more connections"
            raise FailedError("a connection", str(error), address, cause=cause) from error

    async def new_sender(self, address: str | None = None) -> Send:
        """Return a function like `send` with its own connection, to the leader or to `address`. Raises OSError."""
        connection = await self.connect(address)

        async def send(request: Message, version: int | None = None) -> Any:
            if version is None:
                version = self._round_versions.get(request.API_KEY)
            return await self._send_on(connection, request, _version(request.API_KEY, self.versions, version))

        return send

    async def send_concurrently(self, *requests: Message) -> list[Any]:
        """Send the requests concurrently, each on its own connection, and return the responses. Raises FailedError."""
        tasks = []
        for request in requests:
            address, _ = self._route(request.API_KEY)
            version = self.version(request.API_KEY)
            tasks.append(partial(self._send_on, await self._connect_to_route(address), request, version))
        return await concurrently(*tasks)

    async def repeat[T](self, send: Callable[[], Awaitable[T]], until: Callable[[T], bool]) -> T:
        """Call `send` until `until` accepts the result or the response timeout passes; return the last result."""
        return await async_poll(send, self.settings.timeout_s, until=until, interval_s=RETRY_S)

    async def _has_same_leader(self) -> bool:
        with trio.move_on_after(self.settings.timeout_s), suppress(NodeRequestError):
            if self.quorum is UNKNOWN_QUORUM:
                return True
            address, quorum = await self._discovery.leader()
            return (address, quorum.leader_epoch) == (self.address, self.quorum.leader_epoch)
        return False

    async def _follow_leader_or_connect(self) -> None:
        """Find the current leader, or else check that the old one still accepts connections.

        Raises OSError if the controller is gone, which would go unnoticed after the last case.
        """
        try:
            await self.follow_leader()
        except FailedError:
            with suppress(FailedError):
                await self.connect()

    async def follow_election(self) -> bool:
        """Return whether the leader has changed, and if so wait for an active controller. Raises FailedError."""
        if await self._has_same_leader():
            return False
        await self.follow_leader()
        return True

    async def across_elections[T](self, action: Callable[[], Awaitable[T]]) -> T:
        """Run an action. If it fails, wait for an active controller and try again, and again after each election.

        Raises FailedError if no controller is active in time, and otherwise the action's last error.
        """
        for attempt in range(ELECTIONS_MAX):
            try:
                return await action()
            except FailedError, NodeRequestError, OSError:
                if attempt == 0:
                    await self.follow_leader()
                elif not await self.follow_election():
                    raise
        return await action()

    async def follow_leader(self) -> None:
        """Wait for an active controller, and test that one from now on. Raises FailedError."""
        got = "no leader"
        with trio.move_on_after(self.settings.timeout_s):
            while True:
                with suppress(NodeRequestError, FailedError, OSError):
                    self.address, self.quorum = await self._discovery.leader()
                    self.log.leader_epoch = self.quorum.leader_epoch
                    self._connections.clear()
                    if await self._is_active():
                        return
                    got = "NOT_CONTROLLER"
                await trio.sleep(RETRY_S)
        raise FailedError(f"an active controller within {self.settings.timeout_s:g} s", got, "quorum")

    async def _is_active(self) -> bool:
        """Return whether the quorum leader is active: it does not reject a heartbeat with NOT_CONTROLLER.

        A controller that does not support BrokerHeartbeat, or has never responded to it, counts as active.
        """
        key = ApiKey.BROKER_HEARTBEAT
        if not self.offers(key):
            return True
        try:
            response = await self.send(BrokerHeartbeatRequestData(self.random.choice(BROKER_IDS), broker_epoch=1))
        except FailedError:
            return key not in self._silence.answered
        return bool(response.error_code != ErrorCode.NOT_CONTROLLER)

    async def features_response(self) -> ApiVersionsResponseData:
        """Send ApiVersions in a version that has the features. Raises FailedError, MissingApiError."""
        request = ApiVersionsRequestData(client_software_name="pykraft", client_software_version="1")
        response: ApiVersionsResponseData = await self.send(
            request, self.version(request.API_KEY, FEATURES_SINCE_VERSION)
        )
        return response

    async def cluster_id(self) -> str:
        """Return the cluster id. Raises SkippedError when it is not known."""
        if self._cluster_id is None:
            cause = "the cluster id is unknown: give --cluster-id, or implement DescribeCluster v1"
            raise SkippedError("needs --cluster-id: this controller does not report it", cause=cause)
        return self._cluster_id

    async def facts(self) -> report.Target:
        """Describe the controller for the report."""
        return report.Target(
            kind="controller",
            node_id=self.quorum.leader_id if self.quorum.leader_id >= 0 else None,
            address=self.address,
            cluster_id=self._cluster_id,
            name="kafka" if self.looks_like else None,
            version=str(self.looks_like) if self.looks_like else None,
            metadata_version=self.finalized.get(FEATURE_NAME),
            api_versions=self.versions,
        )

    async def broker(self, send: Send | None = None) -> Broker:
        """Return a new, unregistered broker, which sends its requests with `send` if given."""
        broker_id = self.random.choice(BROKER_IDS)
        broker = Broker(broker_id, await self.cluster_id(), self.features, send or self.send, self.random)
        broker.unfencing_s = self.settings.timeout_s if self._unfences else 0
        if self.is_varied:
            broker.vary()
        self._brokers.append(broker)
        return broker

    @property
    def broker_ids(self) -> list[int]:
        """The ids of the brokers of this case."""
        return [broker.id for broker in self._brokers]

    @property
    def has_registered_brokers(self) -> bool:
        """Whether a broker of this case has registered."""
        return any(broker.epoch >= 0 for broker in self._brokers)

    async def fenced_broker(self) -> Broker:
        """Return a new broker that is registered and still fenced. Raises FailedError."""
        return (await self.fenced_brokers(1))[0]

    async def fenced_brokers(self, number: int) -> list[Broker]:
        """Return new brokers that are registered and still fenced. Raises FailedError."""
        return await self.brokers(live=0, fenced=number, has_restarted=True)

    async def _registered(self, number: int) -> list[Broker]:
        brokers = [await self.broker() for _ in range(number)]
        with setting_up("registering a broker"):  # Concurrently, because Kafka lingers for 25 ms before each commit.
            for response in await concurrently(*(broker.register for broker in brokers)):
                expect(response, error_code=ErrorCode.NONE)

        return brokers

    async def live_brokers(self, number: int) -> list[Broker]:
        """Return new brokers that are registered and unfenced. Raises FailedError."""
        return await self.brokers(live=number, fenced=0)

    async def brokers(self, *, live: int, fenced: int, has_restarted: bool = False) -> list[Broker]:
        """Register `live` unfenced brokers and `fenced` fenced ones, and return them in that order.

        If `has_restarted` and `is_varied` are both set, the first broker is also restarted once. Raises FailedError.
        """
        brokers = await self._registered(live + fenced)
        if has_restarted and self.is_varied:
            with if_possible("a restarted broker"):
                await brokers[0].reincarnate()
        try:
            with setting_up("unfencing a broker"):
                await concurrently(*(broker.unfence for broker in brokers[:live]))
        except FailedError:
            self._unfences = False
            raise
        return brokers

    async def image_if_served(self) -> MetadataImage | None:
        """Return the current metadata image, or None if the log cannot be read. This is for optional checks."""
        if self.serves_log:
            with if_possible("the metadata log"):
                return await self.image()
        return None

    async def image(self) -> MetadataImage:
        """Read the metadata log up to the high watermark, and return its image. Raises FailedError."""
        await self.log.read()
        return self.log.image

    async def registration(self, broker: Broker) -> BrokerRegistration:
        """Return the broker's registration in the metadata log. Raises FailedError."""
        found = (await self.image()).brokers.get(broker.id)
        if found is None:
            raise FailedError(f"broker {broker.id}", "no such broker", "metadata log")
        return found

    async def registration_offset(self, broker: Broker) -> int | None:
        """Return the offset of the broker's RegisterBrokerRecord, or None if it is unknown.

        Kafka uses this offset as the broker epoch, but other controllers need not. The offset is unknown if the log
        cannot be read or the record came from a snapshot, so start reading the log before the broker registers.
        """
        image = await self.image_if_served()
        if image is None or broker.id not in image.brokers:
            return None
        offset, snapshot = image.brokers[broker.id].registration_offset, self.log.snapshot
        return offset if snapshot is None or offset >= snapshot.end_offset else None

    def topic_name(self, end: str = "", length: int = 0) -> str:
        """Return an unused topic name, padded to `length`. A topic of that name is deleted when the case ends."""
        name = f"{self.prefix}{next(self._numbers)}{end}".ljust(length, "a")
        self.delete_at_end(name)
        return name

    def delete_at_end(self, *topics: str) -> None:
        """Delete these topics when the case ends, if they exist."""
        self._topics += topics

    async def topic(self, *replicas: Sequence[Broker], configs: Mapping[str, str] | None = None) -> str:
        """Create a topic with a partition for each of `replicas`, and return its name. Raises FailedError."""
        return (await self.topics(replicas, configs=configs))[0]

    async def topics(
        self, *assignments: Sequence[Sequence[Broker]], configs: Mapping[str, str] | None = None
    ) -> list[str]:
        """Create a topic for each assignment in one request, and return their names. Raises FailedError.

        With `configs`, the topics set exactly those. Otherwise they get NEEDED_TOPIC_CONFIGS: if the response shows
        another default, they are replaced by topics that override it, unless the controller rejects these.
        """
        created = await self._create_topics(assignments, self.topic_overrides if configs is None else configs)
        if configs is None and not self.topic_overrides and (overrides := _needed_overrides(created[0])):
            with if_possible(" and ".join(f"{key}={value}" for key, value in overrides.items())):
                replaced, created = created, await self._create_topics(assignments, overrides)
                self.topic_overrides = overrides
                await self._remove_topics([topic.name for topic in replaced])
        return [topic.name for topic in created]

    async def _create_topics(
        self, assignments: Sequence[Sequence[Sequence[Broker]]], configs: Mapping[str, str]
    ) -> list[CreatableTopicResult]:
        """Create a topic for each assignment, and return the results in the same order. Raises FailedError."""
        topics = [assigned_topic(self.topic_name(), *assignment) for assignment in assignments]
        for topic in topics:
            topic.configs = [CreatableTopicConfig(*config) for config in configs.items()]
        names = [topic.name for topic in topics]
        with setting_up("creating a topic"):
            results = (await self.send(CreateTopicsRequestData(topics), prefers_broker=True)).topics
            expect_equal("CreateTopicsResponse.topics[].name", sorted(names), sorted(topic.name for topic in results))
            for created in results:
                expect(created, error_code=ErrorCode.NONE)
                self.topic_ids[created.name] = created.topic_id
        return sorted(results, key=lambda created: names.index(created.name))

    def send_at_end(self, request: Message) -> None:
        """Send a clean-up request when the case ends."""
        self._last_requests.append(request)

    async def remove_created(self, *, follows_elections: bool = False) -> None:
        """Remove what the case has created. Leftovers are harmless, because their ids and names are not reused.

        With `follows_elections`, the next leader gets the same requests if the leader has changed meanwhile. That
        raises FailedError if there is no next leader.
        """
        requests, self._last_requests = self._last_requests, []
        topics, self._topics = self._topics, []
        brokers, self._brokers = self._brokers, []
        for _ in range(ELECTIONS_MAX):
            await self._remove(requests, topics, brokers)
            self._trail.note_clean_up()
            if not (follows_elections and await self.follow_election()):
                return

    async def _remove(self, requests: Sequence[Message], topics: Sequence[str], brokers: Sequence[Broker]) -> None:
        await concurrently(*(partial(self._clean_up, request) for request in requests))
        removals = [partial(self._remove_broker, broker) for broker in brokers if broker.epoch >= 0]
        if topics:
            removals.append(partial(self._remove_topics, topics))
        await concurrently(*removals)

    async def _remove_topics(self, names: Sequence[str]) -> None:
        if self._responds_to(ApiKey.DELETE_TOPICS):
            await self._clean_up(deletion_by_name(names, self.version(ApiKey.DELETE_TOPICS)))

    async def _remove_broker(self, broker: Broker) -> None:
        response = await self._clean_up(UnregisterBrokerRequestData(broker_id=broker.id))
        if response is None or response.error_code not in _UNREGISTERED:
            # An unfenced broker would get replicas, and delay shutdowns.
            await self._clean_up(broker.heartbeat_request(want_fence=True))

    async def _clean_up(self, request: Message) -> Any:
        """Send a clean-up request and return the response, or None if the API is unavailable or sending fails."""
        if self._responds_to(request.API_KEY):  # A request whose response is broken may still take effect.
            with suppress(FailedError, SkippedError, OSError):
                return await self.send(request)
        return None


def assigned_topic(name: str, *replicas: Sequence[Broker]) -> CreatableTopic:
    """Build an entry of a CreateTopics request, with a partition for each of `replicas`."""
    assignments = [
        CreatableReplicaAssignment(index, [broker.id for broker in brokers]) for index, brokers in enumerate(replicas)
    ]
    return CreatableTopic(name, num_partitions=-1, replication_factor=-1, assignments=assignments)


def _needed_overrides(created: CreatableTopicResult) -> dict[str, str]:
    """Return those NEEDED_TOPIC_CONFIGS for which a CreateTopics response shows another value."""
    shown = {config.name: config.value.lower() for config in created.configs or () if config.value}
    return {key: needed for key, needed in NEEDED_TOPIC_CONFIGS.items() if shown.get(key, needed) != needed}


def deletion_by_name(names: Sequence[str], version: int) -> DeleteTopicsRequestData:
    """Build a DeleteTopics request, with the names in the field that `version` has for them."""
    if version >= DELETES_BY_ID_SINCE_VERSION:
        return DeleteTopicsRequestData([DeleteTopicState(name=name) for name in names], timeout_ms=5000)
    return DeleteTopicsRequestData(topic_names=list(names), timeout_ms=5000)


def _version(key: int, versions: NodeApiVersions, exactly: int | None = None, at_least: int = 0) -> int:
    """Return the version in which to send an API. Raises MissingApiError when the node does not list it."""
    need = Need(key, max(at_least, LOG.lowest * (key == LOG.key))) if exactly is None else Need(key, exactly, exactly)
    if (version := need.version(versions)) is None:
        raise MissingApiError(need.lacking(versions))
    return version


def _release_with(versions: NodeApiVersions) -> Release | None:
    """Return the latest Kafka release whose controller offers exactly these API versions."""
    return next((each for each in reversed(RELEASES) if dict(each.apis) == versions), None)


def _has_loaded(response: ApiVersionsResponseData) -> bool:
    """Return False for a controller like Kafka's that has not loaded its metadata yet.

    Kafka leads the quorum a moment before that. Until then it reports a wrong metadata.version or none.
    """
    release = _release_with(NodeApiVersions.of(response))
    return release is None or not release.advertises_finalized_features or response.finalized_features_epoch >= 0


def _generation(response: ApiVersionsResponseData) -> Release:
    """Return the oldest Kafka release that supports the controller's highest metadata.version, or else the latest.

    An API that the controller lacks is reported as missing only if that release has it.
    """
    highest = next((each.max_version for each in response.supported_features if each.name == FEATURE_NAME), None)
    able = (each for each in RELEASES if highest is not None and each.metadata_versions[-1] >= highest)
    return next(able, RELEASES[-1])


def _broker_features(response: ApiVersionsResponseData) -> list[Feature]:
    """Return the features with which the suite's brokers register.

    They are copied from the controller's ApiVersions response, with defaults if that does not list metadata.version.
    """
    features = {each.name: (each.min_version, each.max_version) for each in response.supported_features}
    for each in response.finalized_features:
        features.setdefault(each.name, (each.max_version_level, each.max_version_level))
    if FEATURE_NAME not in features:
        features = {FEATURE_NAME: (1, int(max(MetadataVersion))), KRAFT_VERSION: (0, 1), **features}
    return [Feature(name, *levels) for name, levels in features.items()]
