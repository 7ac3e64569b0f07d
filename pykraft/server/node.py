"""A controller node: `Node` assembles its parts, and `run_node` runs it on real files and sockets."""

import logging
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, closing, suppress
from functools import partial
from random import Random
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from pykraft.common.address import HostPort
from pykraft.common.written_files import naming
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.authorizer import Authorizer
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.controller_registration import missing_registration
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.log_lines import LogLine
from pykraft.core.controller.migration_differences import ReproducedError
from pykraft.core.controller.mutation_quotas import ControllerMutationQuotas
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ControllerRegistration, Endpoint
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.log.quorum_state import read_quorum_state
from pykraft.core.raft.config import QuorumConfig
from pykraft.core.raft.events import LeaderChanged
from pykraft.core.raft.node import RaftNode
from pykraft.core.raft.voter_set import ReplicaKey, VoterNode
from pykraft.errors import require_extra
from pykraft.gate import Gate
from pykraft.protocol.uuids import Uuid, random_uuid
from pykraft.security.client import ClientSecurity
from pykraft.security.settings import SecurityError
from pykraft.security.support import check_listener
from pykraft.server.announcer import Announcer
from pykraft.server.clock import wall_clock
from pykraft.server.diagnostics import diagnostic, run_diagnostic
from pykraft.server.events import Emit, with_ready
from pykraft.server.gated_disk import gated_disk
from pykraft.server.gauges import Gauges
from pykraft.server.image_loader import ImageListener, ImageLoader
from pykraft.server.join_failures import JoinFailureReporter
from pykraft.server.maintenance import run_maintenance
from pykraft.server.network.connection_limits import ConnectionLimits, ListenError
from pykraft.server.network.listener import BoundListener, bind
from pykraft.server.network.listener_security import ListenerSecurity
from pykraft.server.network.own_connections import OwnConnections
from pykraft.server.problem_reports import reporting_differences
from pykraft.server.quorum.driver import QuorumDriver
from pykraft.server.quorum.formation import Membership, Origin, open_membership
from pykraft.server.quorum.leader_watch import watch_leader
from pykraft.server.quorum.leadership import LeadershipTask
from pykraft.server.quorum.standby import Standby
from pykraft.server.quorum.statistics import QuorumStatistics
from pykraft.server.quorum.voter_connections import VoterConnections
from pykraft.server.registry import handler
from pykraft.server.responder import controller_listener
from pykraft.server.services import Services
from pykraft.server.settings import WILDCARD_HOSTS, AdditionalListener, NodeSettings
from pykraft.server.snapshots import Snapshots
from pykraft.server.storage import Storage
from pykraft.server.unsent import UnsentResponses
from pykraft.server.writer import Writer
lazy from pykraft.server.metrics import Metrics
lazy from pykraft.server.migration.session import Migration, ZooKeeperClient, ZooKeeperSession, open_session

log = logging.getLogger(__name__)

SHUTDOWN_MS_MAX: Final = 5_000
LAST_WRITES_MS_MAX: Final = 4_000
"""The part of SHUTDOWN_MS_MAX in which a stopping controller finishes its dual writes. The rest is for resigning."""
LEADER_CHANGES_MAX: Final = 1_000


class FeatureLevels(NamedTuple):
    """The finalized feature levels, and the image's offset when they were last changed or loaded (-1: none yet)."""

    levels: Mapping[str, int]
    offset: int


class Node:
    """A controller, assembled around a log, a quorum, a clock and the migration's connections.

    The node itself opens no file and no socket, so the server (`run_node`) and the simulator run the same wiring.
    `endpoints` are the advertised listeners, the one for brokers first. `now_ms` is the wall clock, in ms since 1970.
    """

    def __init__(
        self,
        config: ControllerConfig,
        *,
        cluster_id: str,
        log: MetadataLog,
        quorum: QuorumDriver,
        now_ms: Callable[[], int],
        endpoints: Sequence[Endpoint],
        migration: Callable[[Services, Random, Emit], Migration] | None,
        rng: Random,
        emit: Emit,
        gate: Gate,
        unsent: UnsentResponses,
        directory_id: Uuid | None = None,
    ) -> None:
        self.log = log
        self.bound_settings: NodeSettings | None = None
        """The settings given to `run_node`, with each port 0 replaced by the port that was bound."""
        self._quorum = quorum
        self._endpoints = endpoints
        self._emit = emit = diagnostic("reporting an event", emit)
        self._followers: list[ImageListener] = []
        self._loader = ImageLoader(log, config.release, self._followers)
        self.writer = Writer(
            config=config, cluster_id=cluster_id, rng=rng, log=quorum, reload=self._loader.reload, now_ms=now_ms
        )
        endpoint = endpoints[0]
        self.refusals = JoinFailureReporter(
            config.node_id, cluster_id, f"{endpoint.host}:{endpoint.port}", emit, directory_id, lambda: quorum.voter_ids
        )
        self.services = services = Services(
            config=config,
            cluster_id=cluster_id,
            endpoint=endpoint,
            apis=config.release.apis,
            handler=handler,
            writer=self.writer,
            quorum=quorum,
            log=log,
            authorizer=Authorizer(config, is_loading=True),
            mutation_quotas=ControllerMutationQuotas(
                config.controller_quota_window_num, config.controller_quota_window_size_seconds * 1000
            ),
            now_ms=now_ms,
            refusals=self.refusals,
            unsent=unsent,
            gate=gate,
        )
        self.add_followers(services.features, services.authorizer)
        if config.release.has_mutation_quotas:
            self.add_followers(services.mutation_quotas)
        self.writer.subscribe(Announcer(emit))
        self.migration = None if migration is None else migration(services, rng, emit)
        if self.migration is not None:
            self.migration.note_start(log)
            self.writer.subscribe(self.migration.runner.publish)
        self._incarnation_id = random_uuid(rng)
        self._has_logged_start = False

    @property
    def cluster_id(self) -> str:
        return self.services.cluster_id

    @property
    def address(self) -> str:
        """Where brokers reach the node, `host:port`."""
        return f"{self.services.endpoint.host}:{self.services.endpoint.port}"

    @property
    def leader_id(self) -> int:
        """The node id of the quorum leader, or -1 while there is no leader."""
        leader_id = self.services.quorum.leader_id
        return -1 if leader_id is None else leader_id

    @property
    def finalized_features(self) -> FeatureLevels:
        """The finalized features at this moment."""
        return FeatureLevels(self.services.features.levels, self.services.features.offset)

    def add_followers(self, *followers: ImageListener) -> None:
        """Register objects to be updated whenever the metadata image changes. Call this before `run`."""
        self._followers += followers
        for follower in followers:
            self.writer.subscribe(follower.update)

    def log_start(self) -> None:
        """Log Kafka's message that the server has started. Later calls do nothing."""
        if not self._has_logged_start:
            self._has_logged_start = True
            node_id = self.services.config.node_id
            started = LogLine.STARTED.text(node_id=node_id)
            log.info("%s: node %d of cluster %s at %s", started, node_id, self.cluster_id, self.address)

    async def load_snapshot(self) -> None:
        """Load the latest snapshot into the image, so that its credentials apply from the first request on.

        This needs no leader, because a snapshot has only committed records.
        """
        await self.writer.follow(partial(self._loader.catch_up, end_offset=0))

    async def run(
        self,
        nursery: trio.Nursery,
        leader_changes: trio.MemoryReceiveChannel[LeaderChanged],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Run the node until cancelled. `task_status` is notified once it is the active controller or knows the leader.

        The node's tasks run in `nursery`, so that a listener in the same nursery stops responding if a task fails.
        """
        config, is_alone = self.services.config, not self._quorum.has_others
        differences = reporting_differences(config, self._emit)

        def on_ready() -> None:
            self.log_start()
            self._emit("ready", node_id=config.node_id, cluster_id=self.cluster_id, listener=self.address)
            if is_alone:  # The only voter leads at once: a NoOp record must not overtake the records of its activation.
                nursery.start_soon(run_maintenance, self.writer, config, differences)

        leadership = LeadershipTask(
            node_id=config.node_id,
            incarnation_id=self._incarnation_id,
            endpoints=self._endpoints,
            data_directory=self.log.directory.parent,
            opened=self.log,
            loader=self._loader,
            writer=self.writer,
            report_ready=on_ready,
            on_change=self._on_leader_change,
            emit=self._emit,
            differences=differences,
        )
        await nursery.start(self.writer.run)
        if self.migration is not None:
            await nursery.start(self.migration.channels.run)
            nursery.start_soon(self.migration.run)
        nursery.start_soon(self._run_standby)
        if not is_alone:
            nursery.start_soon(run_maintenance, self.writer, config, differences)
        await leadership.run(leader_changes, task_status=task_status)

    async def _run_standby(self) -> None:
        if not self._quorum.has_others:
            await self._quorum.has_grown.wait()
        await Standby(
            quorum=self._quorum,
            writer=self.writer,
            loader=self._loader,
            missing_registration=self._missing_registration,
            on_caught_up=self.services.authorizer.complete_initial_load,
        ).run()

    def _missing_registration(self, image: MetadataImage) -> ControllerRegistration | None:
        config = self.services.config
        is_voter = self._quorum.is_voter or config.joins_quorum
        return missing_registration(image, config, self._incarnation_id, self._endpoints, is_voter=is_voter)

    def _on_leader_change(self, leader_id: int | None, epoch: int) -> None:
        if leader_id == self.services.config.node_id:
            self.services.authorizer.complete_initial_load()
        if self.migration is not None:
            timestamps_ms = self.log.epoch_timestamps_ms() if leader_id == self.services.config.node_id else {}
            self.migration.runner.leader_changed(leader_id, epoch, self.log.epochs, timestamps_ms)


async def run_node(
    config: ControllerConfig,
    settings: NodeSettings,
    emit: Emit,
    gate: Gate | None = None,
    *,
    task_status: trio.TaskStatus[Node] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Open the storage and the listeners, run a node until cancelled, and shut it down.

    `task_status` receives the started node. All its messages pass the fault injection `gate`. Raises SecurityError,
    LogError, StorageError, ListenError, ReplayError, ActivationError or OSError if the node cannot start, and
    WriterStoppedError, LogError or OSError if the disk fails later. The errors may be inside an ExceptionGroup.
    """
    gate, rng = gate or Gate(), Random(settings.seed)
    # Settings that cannot be used are reported before anything is opened.
    securities = {name: _security(config, name) for name in config.controller_listener_names}
    async with _zookeeper(config, settings.zookeeper, emit) as zookeeper:
        cluster_id = settings.cluster_id
        if zookeeper is not None:
            zookeeper.on_wait = settings.on_wait or zookeeper.on_wait
            cluster_id = await zookeeper.cluster_id(settings.data_directory, cluster_id)
            zookeeper.on_wait(None)
        with naming(settings.data_directory, also_reads=True):
            membership = await open_membership(config, settings, cluster_id, rng)
        storage = membership.storage
        if settings.seed is not None and storage.log.last_epoch > 0:
            # Ids that an earlier start has drawn are in the log. A start that wrote any has also raised the epoch.
            rng.seed(f"{settings.seed}/{storage.log.last_epoch}")
        storage.log.disk = gated_disk(gate)
        with closing(storage.log), ExitStack() as sockets:
            own = AdditionalListener(
                config.controller_listener_names[0], settings.host, settings.port, settings.advertised
            )
            bound = [
                await _listen(config, each, securities[each.name], sockets)
                for each in (own, *settings.additional_listeners)
            ]
            metrics_sockets = await _bind_metrics(settings, sockets)
            if metrics_sockets and settings.metrics is not None:
                settings = replace(settings, metrics=HostPort(settings.metrics[0], _port(metrics_sockets)))
                emit = with_ready(emit, metrics=str(settings.metrics))
            bound[0] = bound[0]._replace(
                principal=settings.plaintext_principal, own_connections=settings.own_connections
            )
            endpoints = [each.endpoint for each in bound]
            config = replace(config, properties=_own_properties(config, settings, endpoints))
            now_ms, unsent = wall_clock(), UnsentResponses()
            send, leader_changes = trio.open_memory_channel[LeaderChanged](LEADER_CHANGES_MAX)
            raft = _raft_config(config, membership, endpoints)
            quorum = _quorum(
                config, raft, storage, gate, rng, now_ms, send.send_nowait, unsent, settings.own_connections
            )
            node = Node(
                config,
                cluster_id=storage.cluster_id,
                log=storage.log,
                quorum=quorum,
                now_ms=now_ms,
                endpoints=endpoints,
                migration=None if zookeeper is None else zookeeper.migration,
                rng=rng,
                emit=emit,
                gate=gate,
                unsent=unsent,
                directory_id=storage.directory_id,
            )
            ports = [_port(each.sockets) for each in bound]
            additional = tuple(
                replace(each, port=port) for each, port in zip(settings.additional_listeners, ports[1:], strict=True)
            )
            node.bound_settings = replace(settings, port=ports[0], additional_listeners=additional)
            watch = partial(_watch_leader, quorum, raft, emit)
            await _serve(node, quorum, watch, leader_changes, bound, metrics_sockets, settings, task_status)


async def _serve(
    node: Node,
    quorum: QuorumDriver,
    watch_leader: Callable[[], Awaitable[None]],
    leader_changes: trio.MemoryReceiveChannel[LeaderChanged],
    bound: Sequence[BoundListener],
    metrics_sockets: list[trio.SocketListener],
    settings: NodeSettings,
    task_status: trio.TaskStatus[Node],
) -> None:
    """Run a node together with the parts that use files and sockets: quorum, listener, snapshots and diagnostics."""
    config = node.services.config
    snapshots = Snapshots(node.writer, node.log, config, node.services.now_ms, quorum.control_records)
    limits = ConnectionLimits(config)
    node.add_followers(limits, *(each.security for each in bound if each.security is not None))
    gauges = Gauges(quorum, node.migration, node.services.now_ms)
    node.add_followers(gauges)
    metrics = _metrics(gauges, quorum) if metrics_sockets else None
    on_response = None if metrics is None else diagnostic("the metrics", metrics.record_request)
    listener = controller_listener(node.services, limits, on_response)
    if quorum.has_others:  # The only voter loads its whole log at once, and listens afterwards.
        await node.load_snapshot()
    hands_over, last_writes_s = True, 0.0

    async def finish_writes_when_cancelled(serving: trio.CancelScope) -> None:
        nonlocal last_writes_s
        try:
            await trio.sleep_forever()
        finally:
            begun_s = trio.current_time()
            try:
                await _finish_writes(node)
            finally:
                last_writes_s = trio.current_time() - begun_s
                serving.cancel()

    async with trio.open_nursery() as base:
        try:
            await base.start(quorum.run)
            async with trio.open_nursery() as nursery:
                if node.migration is not None and not config.like_kafka:
                    nursery.cancel_scope.shield = True
                    base.start_soon(finish_writes_when_cancelled, nursery.cancel_scope)
                if metrics is not None:
                    nursery.start_soon(run_diagnostic, "the metrics server", metrics.serve, metrics_sockets)
                if settings.watch_gauges is not None:
                    nursery.start_soon(run_diagnostic, "the report of gauges", settings.watch_gauges, gauges.by_type)
                nursery.start_soon(run_diagnostic, "the report of a missing leader", watch_leader)
                is_alone = not quorum.has_others
                if not is_alone:
                    nursery.start_soon(listener.serve, bound)  # An election needs the listener.
                    if settings.logs_start_without_leader:
                        node.log_start()
                await nursery.start(node.run, nursery, leader_changes)
                if is_alone:
                    nursery.start_soon(listener.serve, bound)
                nursery.start_soon(
                    run_diagnostic,
                    "the report of rejected brokers",
                    node.refusals.run,
                    partial(_unregistered, node.writer, quorum),
                )
                nursery.start_soon(snapshots.run)
                task_status.started(node)
        except ExceptionGroup as errors:
            hands_over = errors.subgroup(ReproducedError) is None  # Kafka's controller halts without resigning.
            raise
        finally:
            if hands_over:
                with trio.move_on_after(
                    SHUTDOWN_MS_MAX / 1000 - min(last_writes_s, LAST_WRITES_MS_MAX / 1000), shield=True
                ):
                    await quorum.shut_down()
            quorum.stop()
            log.info("Shut down completed")
            base.cancel_scope.cancel()


async def _finish_writes(node: Node) -> None:
    """Take no more changes, and let ZooKeeper get those that were acknowledged, even though the node is cancelled.

    The listener stays open meanwhile, since the other voters have to fetch the last records to commit them.
    """
    assert node.migration is not None
    if node.services.gate.is_killed or node.writer.has_stopped:
        return
    node.writer.refuse_operations()
    with trio.move_on_after(LAST_WRITES_MS_MAX / 1000, shield=True), suppress(ApiError):
        await node.migration.runner.finish_writes()
    if node.migration.runner.is_writing:
        log.warning(
            "The controller stops although ZooKeeper may lack its last changes. The next active controller writes them,"
            " so do not delete /controller before `pykraft zk diff` shows no difference"
        )


async def _watch_leader(quorum: QuorumDriver, raft: QuorumConfig, emit: Emit) -> None:
    if quorum.is_voter and not quorum.has_others:
        await quorum.has_grown.wait()
    await watch_leader(quorum, raft, emit)


def _security(config: ControllerConfig, listener: str) -> ListenerSecurity | None:
    """Return the TLS and SASL of a listener; None for PLAINTEXT. Raises SecurityError."""
    check_listener(config.properties, listener)
    if config.protocol_of(listener) is SecurityProtocol.PLAINTEXT:
        return None
    return ListenerSecurity(config, listener)


@asynccontextmanager
async def _zookeeper(
    config: ControllerConfig, client: Callable[[], ZooKeeperClient] | None, emit: Emit
) -> AsyncIterator[ZooKeeperSession | None]:
    if not config.zookeeper_metadata_migration_enable:
        yield None
        return
    async with open_session(config, client, reporting_differences(config, emit)) as session:
        yield session


def _metrics(gauges: Gauges, quorum: QuorumDriver) -> Metrics:
    """Create the Prometheus metrics. Raises MissingExtraError without prometheus-client."""
    require_extra("prometheus_client", "metrics", "--metrics")
    return Metrics(gauges, quorum)


def _own_security(config: ControllerConfig, listener: str) -> ClientSecurity | None:
    """Return the TLS and SASL for connections to the other controllers. Raises SecurityError."""
    mechanism_key = "sasl.mechanism.controller.protocol"
    security = ClientSecurity.of_node(config.properties, listener, config.controller_protocol, mechanism_key)
    if security is not None and security.mechanism.startswith("SCRAM"):
        raise SecurityError(
            f"{mechanism_key}={security.mechanism}: the controllers of a quorum cannot use SCRAM among them, as its"
            " credentials are in the log that they first have to elect a leader for; use PLAIN"
        )
    return security


async def _unregistered(writer: Writer, quorum: QuorumDriver, nodes: frozenset[int]) -> frozenset[int]:
    """Return those of `nodes` that have not registered, or none if this controller's image may be out of date."""
    epoch, registered = await writer.read(lambda image: (image.epoch, [*image.brokers, *image.controllers]))
    if quorum.leader_id is None or epoch != quorum.epoch:
        return frozenset()
    return nodes.difference(registered, quorum.voter_ids)  # Before metadata.version 3.7, controllers do not register.


async def _bind(host: str, port: int, stack: ExitStack) -> list[trio.SocketListener]:
    """Listen on an address until `stack` closes. Raises ListenError."""
    listeners = await bind(host, port)
    for each in listeners:
        stack.callback(each.socket.close)
    return listeners


def _port(sockets: Sequence[trio.SocketListener]) -> int:
    return int(sockets[0].socket.getsockname()[1])


async def _bind_metrics(settings: NodeSettings, stack: ExitStack) -> list[trio.SocketListener]:
    """Bind the metrics address, if there is one. A failure raises ListenError, unless the metrics are optional."""
    try:
        return [] if settings.metrics is None else await _bind(*settings.metrics, stack)
    except ListenError as error:
        if not settings.metrics_are_optional:
            raise
        log.warning("Running without metrics and probes; --metrics gives them another address: %s", error)
        return []


async def _listen(
    config: ControllerConfig, wanted: AdditionalListener, security: ListenerSecurity | None, stack: ExitStack
) -> BoundListener:
    """Bind a listener until `stack` closes, and work out its advertised endpoint. Raises ListenError."""
    sockets = await _bind(wanted.host, wanted.port, stack)
    host, port = wanted.advertised or (wanted.host, wanted.port)
    port = port or _port(sockets)
    if host in WILDCARD_HOSTS:
        host = socket.getfqdn()
    return BoundListener(sockets, Endpoint(wanted.name, host, port, config.protocol_of(wanted.name)), security)


def _own_properties(config: ControllerConfig, settings: NodeSettings, endpoints: Sequence[Endpoint]) -> KafkaConfig:
    """Return the configured properties, with defaults for those that Kafka requires, such as `process.roles`."""
    addresses = {each.name: f"{each.host}:{each.port}" for each in endpoints}
    defaults = {
        "process.roles": "controller",
        "node.id": str(config.node_id),
        "controller.listener.names": ",".join(addresses),
        "listeners": ",".join(f"{name}://{each}" for name, each in addresses.items()),
        config.properties.first_key("log.dir", "log.dirs"): str(settings.data_directory),
    }
    if not config.has_dynamic_quorum:
        defaults["controller.quorum.voters"] = f"{config.node_id}@{addresses[endpoints[0].name]}"
    return defaults | config.properties


def _raft_config(config: ControllerConfig, membership: Membership, endpoints: Sequence[Endpoint]) -> QuorumConfig:
    storage, name = membership.storage, endpoints[0].name
    addresses = {endpoint.name: (endpoint.host, endpoint.port) for endpoint in endpoints}
    own = VoterNode(ReplicaKey(config.node_id, storage.directory_id), addresses)
    configured = [(each.host, each.port) for each in config.controller_quorum_voters if each.id != config.node_id]
    return QuorumConfig(
        node_id=config.node_id,
        cluster_id=storage.cluster_id,
        voters=() if config.has_dynamic_quorum else config.voter_ids,
        endpoints=dict(own.endpoints),
        other_endpoints={voter.id: {name: (voter.host, voter.port)} for voter in config.controller_quorum_voters},
        directory_id=storage.directory_id,
        election_timeout_ms=config.controller_quorum_election_timeout_ms,
        fetch_timeout_ms=config.controller_quorum_fetch_timeout_ms,
        election_backoff_max_ms=config.controller_quorum_election_backoff_max_ms,
        request_timeout_ms=config.controller_quorum_request_timeout_ms,
        retry_backoff_ms=config.controller_quorum_retry_backoff_ms,
        fetch_max_bytes=config.controller_quorum_fetch_max_bytes,
        fetch_snapshot_max_bytes=config.controller_quorum_fetch_snapshot_max_bytes,
        limits_fetch_sizes=config.release.limits_fetch_sizes,
        rejects_non_voters=config.release.rejects_non_voters,
        pre_votes=config.release.has_pre_votes,
        recorded=membership.voter_sets(own),
        bootstrap=() if membership.origin is Origin.CONFIGURED else (*config.bootstrap_addresses, *configured),
    )


def _quorum(
    config: ControllerConfig,
    raft: QuorumConfig,
    storage: Storage,
    gate: Gate,
    rng: Random,
    now_ms: Callable[[], int],
    on_leader_change: Callable[[LeaderChanged], None],
    unsent: UnsentResponses,
    own_connections: OwnConnections | None,
) -> QuorumDriver:
    own = VoterNode(ReplicaKey(raft.node_id, raft.directory_id), raft.endpoints)
    statistics = QuorumStatistics()

    def connect() -> VoterConnections:
        own = _own_security(config, config.controller_listener_names[0])
        return VoterConnections(
            config.node_id, config.controller_quorum_request_timeout_ms, gate, own, statistics.traffic, own_connections
        )

    return QuorumDriver(
        RaftNode(raft, storage.log, read_quorum_state(storage.log.directory), rng),
        storage.log,
        now_ms=now_ms,
        on_leader_change=on_leader_change,
        unsent=unsent,
        own=own,
        connect=connect,
        cluster_id=storage.cluster_id,
        joins=config.controller_quorum_auto_join_enable,
        upgrades_live=config.release.upgrades_running_quorums,
        statistics=statistics,
        gate=gate,
    )
