"""A controller node: storage, quorum, writer, listener and timers, joined and run together."""

from __future__ import annotations

import logging
import socket
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager, closing
from functools import partial
from pathlib import Path
from random import Random
from types import MappingProxyType
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec
import trio
from msgspec.structs import replace

from pykraft.controller.authorizer import Authorizer
from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.controller.configs.unsupported import drop_unsupported_configs
from pykraft.controller.controller_registration import missing_registration
from pykraft.controller.mutation_quotas import ControllerMutationQuotas
from pykraft.errors import require_extra
from pykraft.gate import Gate
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import Endpoint
from pykraft.log.metadata_log import MetadataLog
from pykraft.log.quorum_state import read_quorum_state
from pykraft.protocol.uuids import random_uuid
from pykraft.raft.config import QuorumConfig
from pykraft.raft.events import LeaderChanged
from pykraft.raft.voter import Voter
from pykraft.raft.voter_set import ReplicaKey, VoterNode
from pykraft.security.settings import SecurityError, SecurityProtocol
from pykraft.server.announcer import Announcer
from pykraft.server.clock import wall_clock
from pykraft.server.events import Emit, with_ready
from pykraft.server.gated_disk import gated_disk
from pykraft.server.maintenance import run_maintenance
from pykraft.server.network.connection_limits import ConnectionLimits
from pykraft.server.network.listener import Door, Listener, bind
from pykraft.server.quorum.driver import QuorumDriver
from pykraft.server.quorum.leadership import FollowsImage, LeadershipTask
from pykraft.server.quorum.recorded_quorum import recorded_voters
from pykraft.server.refusals import Refusals
from pykraft.server.registry import handler
from pykraft.server.services import FinalizedFeatures, Services
from pykraft.server.snapshots import Snapshots
from pykraft.server.storage import GrownImage, Storage, open_storage, replay
from pykraft.server.unsent import UnsentAnswers
from pykraft.server.writer import Writer

if TYPE_CHECKING:
    from pykraft.security.client import ClientSecurity
    from pykraft.server.metrics import Metrics
    from pykraft.server.migration.session import Migration, ZooKeeperClient, ZooKeeperSession
    from pykraft.server.network.listener_security import ListenerSecurity
    from pykraft.server.quorum.standby import Standby
    from pykraft.server.quorum.voter_connections import VoterConnections

log = logging.getLogger(__name__)

SHUTDOWN_MS_MAX: Final = 5_000
LEADER_CHANGES_MAX: Final = 1_000


class FurtherListener(msgspec.Struct, frozen=True):
    """One of `controller.listener.names` after the first. `advertised` is where others reach it, as in NodeSettings."""

    name: str
    host: str
    port: int
    advertised: tuple[str, int] | None = None


class NodeSettings(msgspec.Struct, frozen=True):
    """The settings of a node besides Kafka's configuration.

    With `cluster_id` None it is that of the data directory, or a random one. `port` 0 is any free port. `advertised` is
    where brokers reach the node; None is the address listened on, with this machine's name for all addresses. With
    `truncate_damaged`, a damaged log ends before the damage. `zookeeper` makes the client of a migrating node; None is
    one for `zookeeper.connect`. `metrics` is where Prometheus may ask; port 0 is any free port. `further` are listeners
    besides the one that brokers and other controllers use.
    """

    data_directory: Path
    host: str = "127.0.0.1"
    port: int = 9093
    advertised: tuple[str, int] | None = None
    cluster_id: str | None = None
    seed: int | None = None
    truncate_damaged: bool = False
    zookeeper: Callable[[], ZooKeeperClient] | None = None
    metrics: tuple[str, int] | None = None
    further: tuple[FurtherListener, ...] = ()


class FeatureLevels(NamedTuple):
    """The finalized feature levels, and the offset at which they last changed (-1: none yet)."""

    levels: Mapping[str, int]
    offset: int


class Node(msgspec.Struct, frozen=True):
    """A running controller."""

    services: Services
    writer: Writer
    log: MetadataLog
    migration: Migration | None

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


async def run_node(
    config: ControllerConfig,
    settings: NodeSettings,
    emit: Emit,
    gate: Gate | None = None,
    *,
    task_status: trio.TaskStatus[Node] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Start a node, report ready, serve until cancelled, then stop cleanly; reports started with the running node.

    All its messages pass `gate`.

    Raises SecurityError, LogError, StorageError, ListenError, ReplayError, ActivationError or OSError when it cannot
    start; WriterStoppedError, LogError or OSError when the disk fails it later (inside an ExceptionGroup, as a nursery
    gives it).
    """
    gate, rng = gate or Gate(), Random(settings.seed)
    # Settings that cannot be used are reported before anything is opened.
    securities = {name: _security(config, name) for name in config.controller_listener_names}
    async with _zookeeper(config, gate, settings.zookeeper) as zookeeper:
        cluster_id = settings.cluster_id
        if zookeeper is not None:
            cluster_id = await zookeeper.cluster_id(settings.data_directory, cluster_id)
        storage = open_storage(
            settings.data_directory, config, cluster_id, rng, truncate_damaged=settings.truncate_damaged
        )
        storage.log.disk = gated_disk(gate)
        with closing(storage.log), ExitStack() as bound:
            own = FurtherListener(
                config.controller_listener_names[0], settings.host, settings.port, settings.advertised
            )
            doors = [await _open_door(config, each, securities[each.name], bound) for each in (own, *settings.further)]
            measured = [] if settings.metrics is None else await _bind(*settings.metrics, bound)
            if settings.metrics is not None:
                port = measured[0].socket.getsockname()[1]
                emit = with_ready(emit, metrics=f"{settings.metrics[0]}:{port}")
            config = replace(config, properties=_own_properties(config, settings, doors))
            parts = _assemble(config, storage, doors, gate, rng, emit, zookeeper, bool(measured))
            await _serve(parts, measured, task_status)


def _security(config: ControllerConfig, listener: str) -> ListenerSecurity | None:
    """What the peers of a listener must prove; None for PLAINTEXT. Raises SecurityError."""
    if config.protocol_of(listener) is SecurityProtocol.PLAINTEXT:
        return None
    from pykraft.server.network.listener_security import ListenerSecurity  # most controllers of tests need none

    return ListenerSecurity(config, listener)


@asynccontextmanager
async def _zookeeper(
    config: ControllerConfig, gate: Gate, client: Callable[[], ZooKeeperClient] | None
) -> AsyncIterator[ZooKeeperSession | None]:
    if not config.zookeeper_metadata_migration_enable:
        yield None
        return
    from pykraft.server.migration.session import open_session  # only a migrating node needs kazoo

    async with open_session(config, gate, client) as session:
        yield session


class _Parts(msgspec.Struct, frozen=True):
    """The parts of a node, before they run."""

    node: Node
    quorum: QuorumDriver
    snapshots: Snapshots
    leadership: LeadershipTask
    leader_changes: trio.MemoryReceiveChannel[LeaderChanged]
    migration: Migration | None
    standby: Callable[[], Standby]
    limits: ConnectionLimits
    doors: Sequence[Door]
    metrics: Metrics | None


def _assemble(
    config: ControllerConfig,
    storage: Storage,
    doors: Sequence[Door],
    gate: Gate,
    rng: Random,
    emit: Emit,
    zookeeper: ZooKeeperSession | None,
    is_measured: bool,
) -> _Parts:
    endpoints = [door.endpoint for door in doors]
    endpoint = endpoints[0]
    now_ms = wall_clock()
    send, receive = trio.open_memory_channel[LeaderChanged](LEADER_CHANGES_MAX)
    unsent = UnsentAnswers()

    def load(delta_from: int | None = None, end_offset: int | None = None) -> MetadataImage:
        image = replay(storage.log, delta_from, end_offset=end_offset)
        drop_unsupported_configs(image, config.release)
        return image

    quorum = _quorum(config, storage, endpoint, gate, rng, now_ms, send.send_nowait, unsent)
    writer = Writer(
        config=config,
        cluster_id=storage.cluster_id,
        rng=rng,
        log=quorum,
        reload=load,
        now_ms=now_ms,
    )
    snapshots = Snapshots(writer, storage.log, config, now_ms, quorum.control_records)
    services = Services(
        config=config,
        cluster_id=storage.cluster_id,
        endpoint=endpoint,
        apis=config.release.apis,
        handler=handler,
        writer=writer,
        quorum=quorum,
        log=storage.log,
        features=FinalizedFeatures(),
        authorizer=Authorizer(config),
        mutation_quotas=ControllerMutationQuotas(
            config.controller_quota_window_num, config.controller_quota_window_size_seconds * 1000
        ),
        now_ms=now_ms,
        refusals=Refusals(config.node_id, storage.cluster_id, f"{endpoint.host}:{endpoint.port}", emit),
        unsent=unsent,
        gate=gate,
    )
    limits = ConnectionLimits(config)
    followers: list[FollowsImage] = [services.features, services.authorizer, limits]
    followers += [door.security for door in doors if door.security is not None]
    if config.release.has_mutation_quotas:
        followers.append(services.mutation_quotas)
    for follower in followers:
        writer.subscribe(follower.update)
    writer.subscribe(Announcer(emit))
    writer.subscribe(GrownImage())
    migration = None if zookeeper is None else zookeeper.migration(services, rng, emit)
    if migration is not None:
        writer.subscribe(migration.publish)
    metrics = _metrics(quorum, migration) if is_measured else None
    if metrics is not None:
        followers.append(metrics)
        writer.subscribe(metrics.update)
    node = Node(services, writer, storage.log, migration)
    incarnation_id = random_uuid(rng)
    leadership = LeadershipTask(
        node_id=config.node_id,
        incarnation_id=incarnation_id,
        endpoints=endpoints,
        data_directory=storage.log.directory.parent,
        opened=storage.log,
        load=load,
        writer=writer,
        followers=followers,
        report_ready=lambda: _report_ready(node, emit),
        on_change=_ignore if migration is None else migration.leader_changed,
        emit=emit,
    )

    def standby() -> Standby:
        from pykraft.server.quorum.standby import Standby  # only where there are several

        return Standby(
            opened=storage.log,
            quorum=quorum,
            writer=writer,
            load=load,
            followers=followers,
            missing_registration=lambda image: missing_registration(
                image, config, incarnation_id, endpoints, is_voter=quorum.is_voter or config.joins_quorum
            ),
        )

    return _Parts(node, quorum, snapshots, leadership, receive, migration, standby, limits, doors, metrics)


def _metrics(quorum: QuorumDriver, migration: Migration | None) -> Metrics:
    """Raises SecurityError without prometheus-client."""
    require_extra("prometheus_client", "metrics", "--metrics")
    from pykraft.server.metrics import Metrics  # most controllers of tests need none

    return Metrics(quorum, migration)


def _own_security(config: ControllerConfig, listener: str) -> ClientSecurity | None:
    """How this node reaches the other controllers of the quorum. Raises SecurityError."""
    from pykraft.security.client import ClientSecurity  # only where there are several

    mechanism_key = "sasl.mechanism.controller.protocol"
    security = ClientSecurity.of_node(config.properties, listener, config.controller_protocol, mechanism_key)
    if security is not None and security.mechanism.startswith("SCRAM"):
        raise SecurityError(
            f"{mechanism_key}={security.mechanism}: the controllers of a quorum cannot use SCRAM among them, as its"
            " credentials are in the log that they first have to elect a leader for; use PLAIN"
        )
    return security


async def _serve(
    parts: _Parts,
    measured: list[trio.SocketListener],
    task_status: trio.TaskStatus[Node],
) -> None:
    node, services, metrics = parts.node, parts.node.services, parts.metrics
    on_answer = None if metrics is None else metrics.answered
    listener = Listener(services, parts.doors, parts.limits, on_answer)
    async with trio.open_nursery() as base:
        try:
            await base.start(parts.quorum.run)
            await base.start(node.writer.run)
            async with trio.open_nursery() as nursery:
                if metrics is not None:
                    nursery.start_soon(metrics.serve, measured)
                if parts.migration is not None:
                    nursery.start_soon(parts.migration.run)
                is_alone = not parts.quorum.has_others
                if not is_alone:
                    # The other voters have to reach this one before there can be a leader.
                    nursery.start_soon(listener.serve)
                    nursery.start_soon(parts.standby().run)
                await nursery.start(parts.leadership.run, parts.leader_changes)
                if is_alone:
                    nursery.start_soon(listener.serve)
                    nursery.start_soon(_stand_by_later, parts)
                nursery.start_soon(run_maintenance, node.writer, services.config)
                if services.refusals is not None:
                    nursery.start_soon(services.refusals.run, partial(_unregistered, node.writer))
                nursery.start_soon(parts.snapshots.run)
                task_status.started(node)
        finally:
            with trio.move_on_after(SHUTDOWN_MS_MAX / 1000, shield=True):
                await parts.quorum.shut_down()
            parts.quorum.stop()
            log.info("Shut down completed")
            base.cancel_scope.cancel()


async def _stand_by_later(parts: _Parts) -> None:
    """What the only voter does once it has got others."""
    await parts.quorum.has_grown.wait()
    await parts.standby().run()


async def _unregistered(writer: Writer, nodes: frozenset[int]) -> frozenset[int]:
    def absent(image: MetadataImage) -> frozenset[int]:
        return nodes - image.brokers.keys() - image.controllers.keys()

    return await writer.read(absent)


def _report_ready(node: Node, emit: Emit) -> None:
    node_id = node.services.config.node_id
    log.info("Kafka Server started: node %d of cluster %s at %s", node_id, node.cluster_id, node.address)
    emit("ready", node_id=node_id, cluster_id=node.cluster_id, listener=node.address)


def _ignore(leader_id: int | None, epoch: int) -> None:
    """For a node without migration, where nothing else depends on the leader."""


async def _bind(host: str, port: int, bound: ExitStack) -> list[trio.SocketListener]:
    """Listen on an address until the end of `bound`. Raises ListenError."""
    listeners = await bind(host, port)
    for each in listeners:
        bound.callback(each.socket.close)
    return listeners


async def _open_door(
    config: ControllerConfig, wanted: FurtherListener, security: ListenerSecurity | None, bound: ExitStack
) -> Door:
    """Raises ListenError."""
    sockets = await _bind(wanted.host, wanted.port, bound)
    host, port = wanted.advertised or (wanted.host, sockets[0].socket.getsockname()[1])
    if host in ("", "0.0.0.0", "::"):
        host = socket.getfqdn()
    return Door(sockets, Endpoint(wanted.name, host, port, config.protocol_of(wanted.name)), security)


def _own_properties(config: ControllerConfig, settings: NodeSettings, doors: Sequence[Door]) -> Mapping[str, str]:
    """The configured properties, and those that the file of a Kafka controller would have for this node."""
    addresses = {door.endpoint.name: f"{door.endpoint.host}:{door.endpoint.port}" for door in doors}
    address = addresses[config.controller_listener_names[0]]
    own = {
        "process.roles": "controller",
        "node.id": str(config.node_id),
        "controller.listener.names": ",".join(addresses),
        "listeners": ",".join(f"{name}://{each}" for name, each in addresses.items()),
        "log.dirs": str(settings.data_directory),
    }
    if not config.has_dynamic_quorum:
        own["controller.quorum.voters"] = f"{config.node_id}@{address}"
    return MappingProxyType(own | dict(config.properties))


def _quorum(
    config: ControllerConfig,
    storage: Storage,
    endpoint: Endpoint,
    gate: Gate,
    rng: Random,
    now_ms: Callable[[], int],
    on_leader_change: Callable[[LeaderChanged], None],
    unsent: UnsentAnswers,
) -> QuorumDriver:
    name = endpoint.name
    own = VoterNode(ReplicaKey(config.node_id, storage.directory_id), {name: (endpoint.host, endpoint.port)})

    def connect() -> VoterConnections:
        from pykraft.server.quorum.voter_connections import VoterConnections  # only where there are several

        own = _own_security(config, endpoint.name)
        return VoterConnections(config.node_id, config.controller_quorum_request_timeout_ms, gate, own)

    quorum_config = QuorumConfig(
        node_id=config.node_id,
        cluster_id=storage.cluster_id,
        voters=() if config.joins_quorum else config.voter_ids,
        endpoints=dict(own.endpoints),
        other_endpoints={voter.id: {name: (voter.host, voter.port)} for voter in config.controller_quorum_voters},
        directory_id=storage.directory_id,
        election_timeout_ms=config.controller_quorum_election_timeout_ms,
        fetch_timeout_ms=config.controller_quorum_fetch_timeout_ms,
        election_backoff_max_ms=config.controller_quorum_election_backoff_max_ms,
        request_timeout_ms=config.controller_quorum_request_timeout_ms,
        retry_backoff_ms=config.controller_quorum_retry_backoff_ms,
        refuses_non_voters=config.release.refuses_non_voters,
        pre_votes=config.release.has_pre_votes,
        recorded=recorded_voters(storage.log, config, own),
        bootstrap=config.bootstrap_addresses if config.joins_quorum else (),
    )
    return QuorumDriver(
        Voter(quorum_config, storage.log, read_quorum_state(storage.log.directory), rng),
        storage.log,
        now_ms=now_ms,
        on_leader_change=on_leader_change,
        unsent=unsent,
        own=own,
        connect=connect,
        cluster_id=storage.cluster_id,
        joins=config.controller_quorum_auto_join_enable,
        upgrades_live=config.release.upgrades_running_quorums,
        gate=gate,
    )
