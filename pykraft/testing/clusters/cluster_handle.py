"""A whole cluster in this process: controllers, and brokers that serve Kafka's clients from memory."""

from __future__ import annotations  # noqa: TID251 - reading the annotations would run the lazy imports

import errno
import inspect
import logging
import os
import sys
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from pykraft.broker import broker as in_memory_broker
from pykraft.broker.broker import SimulatedBroker, server_of
from pykraft.broker.endpoints import NODE_LISTENER
from pykraft.broker.network.bootstrap import BootstrapAddress
from pykraft.broker.settings import STORED_BYTES_MAX
from pykraft.broker.state import SimulatedBrokerError
from pykraft.chaos.schedule import Schedule, load_schedule
from pykraft.common import real_time
from pykraft.common.address import PORT_MAX, HostPort
from pykraft.common.descriptors import allow_descriptors
from pykraft.common.ports import check_port
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.authorizer import NODE_PRINCIPAL
from pykraft.core.controller.configs.broker_definitions import REPLICATION_QUOTAS
from pykraft.core.controller.known_keys import check_keys
from pykraft.errors import PykraftError
from pykraft.faults.errors import FaultError
from pykraft.faults.mistakes import NodesById
from pykraft.faults.requests import RequestRule
from pykraft.faults.rule import Frequency
from pykraft.journal.journal import Journal
from pykraft.protocol.api import ApiKey, release_apis
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.security.settings import ANONYMOUS
from pykraft.server.events import Emit
from pykraft.server.node import Node
from pykraft.server.running_clock import Stalls
from pykraft.testing.blocks import explained_block
from pykraft.testing.clusters import cluster_groups
from pykraft.testing.clusters import cluster_layout as layout
from pykraft.testing.clusters.chaos.cluster_faults import ClusterFaults
from pykraft.testing.clusters.chaos.effects import FaultEffects
from pykraft.testing.clusters.chaos.injector import InjectedFault
from pykraft.testing.clusters.chaos.schedule_runner import ScheduleRunner
from pykraft.testing.clusters.client_calls import ClientCalls, WithClients
from pykraft.testing.clusters.client_settings import ClientCredentials, client_settings
from pykraft.testing.clusters.cluster_acls import initial_acls
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.clusters.cluster_listeners import ClusterListeners
from pykraft.testing.clusters.cluster_security import USER, secured_settings
from pykraft.testing.clusters.cluster_topics import StartTopic, check_topics, recorded_topics, replace_topics
from pykraft.testing.clusters.controller_choice import draw_controller
from pykraft.testing.controllers.admin import set_scram_passwords
from pykraft.testing.controllers.controller_thread import START_TIMEOUT_S
from pykraft.testing.controllers.quorum_handle import HOST, Quorum, quorum_nodes
from pykraft.testing.controllers.start import directory_or_temporary, running
from pykraft.testing.errors import ControllerError, RejectedError
lazy from pykraft.core.image.metadata_image import MetadataImage
lazy from pykraft.testing.clusters.from_log.load import load_shape
lazy from pykraft.testing.clusters.from_log.shape import Shape
lazy from pykraft.testing.clusters.from_log.source import LogSource, recorded_state
lazy from pykraft.toolkit.log.files.reader import Point
lazy from pykraft.toolkit.ui.clients_view import ClientsView

BROKERS: Final = 3
RELEASE: Final = "3.9-IV0"
METADATA_TIMEOUT_S: Final = 30.0
HOLD_CHECK_INTERVAL_S: Final = 0.05
ALWAYS: Final = Frequency(times=None)

log = logging.getLogger(__name__)


class Cluster(Quorum, ClientCalls):
    """An in-process cluster of controllers and brokers. Real Kafka clients connect to `bootstrap_servers`.

    For APIs that brokers serve, such as Produce, Fetch or CreateTopics, fault rules and waits match requests at the
    brokers, and `broker=` selects the receiving broker. To match them at the controller, use `leader`. Set-up methods
    return once the brokers have seen the change. `kill` and `restart` act on the controllers. Use `broker(id)` to
    control a broker.
    """

    def __init__(
        self,
        directory: Path,
        settings: Mapping[str, str],
        *,
        brokers: int | Iterable[int] | None = None,
        controllers: int = 1,
        release: str | None = None,
        cluster_id: str | None = None,
        host: str = HOST,
        advertised_host: str | None = None,
        port: int | Sequence[int] = 0,
        advertised_port: int | Sequence[int] | None = None,
        racks: Sequence[str] = (),
        authorizer: bool = False,
        stored_bytes_max: int = STORED_BYTES_MAX,
        seed: int | None = None,
        journal: Journal | None = None,
        emit: Emit | None = None,
        on_start: Callable[[Node], None] | None = None,
        shape: Shape | None = None,
        log_dirs: int = 1,
        bootstrap_port: int | None = None,
        security: str | None = None,
        kafka_defaults: bool = False,
        topics: Iterable[StartTopic] = (),
    ) -> None:
        """Assemble a cluster without starting it. Raises ConfigError.

        This is for the CLI and is not a stable API: tests use `cluster`. `on_start` is called with a
        controller's node each time that it starts. `shape` describes a recorded cluster, and replaces `brokers`,
        `racks` and `release`.
        """
        if kafka_defaults:
            settings = layout.kafkas_timing({} if shape is None else shape.settings_with({})) | dict(settings)
        if shape is None:
            places = layout.broker_places(BROKERS if brokers is None else brokers, port, racks, advertised_port)
            release = RELEASE if release is None else release
        else:
            places = shape.places(port, advertised_port)
            release, settings = shape.release, shape.settings_with(settings)
        kafka = layout.release_named(release)
        layout.check_number("the number of controllers", controllers, 1, layout.CONTROLLERS_MAX)
        layout.check_number("the number of log directories", log_dirs, 1, layout.LOG_DIRS_MAX)
        layout.check_hosts(host, advertised_host)
        layout.check_number("the limit of stored bytes", stored_bytes_max, 1, sys.maxsize)
        self._credentials: ClientCredentials | None = None
        if security is not None:
            hosts = host, advertised_host
            settings, self._credentials = secured_settings(security, settings, directory / "security", hosts)
        properties = layout.cluster_properties(settings, places, kafka, authorizer=authorizer)
        listeners = None
        if "listeners" in settings:
            listeners = ClusterListeners(settings, places, host, advertised_host)
            properties |= listeners.shared
        layout.check_needed_protocols(settings, None if listeners is None else listeners.protocols.values())
        self._listeners = listeners
        of_controllers = {key: value for key, value in properties.items() if layout.is_of_controllers(key)}
        first_id = layout.first_controller_id(each.broker_id for each in places)
        named = {} if cluster_id is None else {"cluster_id": cluster_id}
        nodes = quorum_nodes(
            directory, controllers, node_id=first_id, seed=seed, release=release, **named, **of_controllers
        )
        if listeners is not None and listeners.is_secured:
            nodes = [(replace(each, plaintext_principal=NODE_PRINCIPAL), config) for each, config in nodes]
        self._acls_to_create: list[AclCreation] = []
        if authorizer and not nodes[0][1].allow_everyone_if_no_acl_found:
            is_open = listeners is None or not listeners.is_secured
            user = f"User:{USER}" if security is not None else ANONYMOUS if is_open else None
            are_anonymous = listeners is None or listeners.are_brokers_anonymous
            self._acls_to_create = initial_acls(user, nodes[0][1].super_users, are_brokers_anonymous=are_anonymous)

        quorum = Quorum.of(nodes, journal=journal, emit=emit, on_start=on_start)
        super().__init__(quorum.controllers, quorum.voters)
        addresses = [HostPort(each.host, each.port) for each, _ in nodes]

        rules, rng = [self.rules, *(controller.rules for controller in self.controllers.values())], Random(seed)

        def build(place: layout.BrokerSpec, release: str) -> SimulatedBroker:
            broker = SimulatedBroker(
                place.broker_id,
                nodes[0][0].cluster_id or "",
                addresses[0],
                controllers=addresses,
                release=release,
                rack=place.rack,
                port=place.port,
                host=host,
                advertised_host=advertised_host,
                seed=seed or 0,
                peer_host=listeners.peer_host if listeners else layout.local_host(host),
                advertised_port=place.advertised_port,
            )
            apis = [key for key, api in release_apis(broker.release).items() if "broker" in api.listeners]
            broker_settings = properties if broker.rack is None else {**properties, "broker.rack": broker.rack}
            broker_settings = broker_settings if listeners is None else broker_settings | listeners.settings_of(place)
            gate = self.broker_gate(place.broker_id, apis)
            clients = broker.serve_clients(broker_settings, gate=gate, stored_bytes_max=stored_bytes_max)
            clients.voters = self.voters
            server_of(broker).state.draw_controller = lambda alive: draw_controller(
                place.broker_id, alive, self._brokers, rules, rng
            )
            server_of(broker).state.read_controller = self._group.read_if_serving
            server_of(broker).state.free_id = self._group.free_broker_id
            if log_dirs > 1:
                clients.lifecycle.format_directories(log_dirs)
            self._state.history.external_broker_ids.add(place.broker_id)
            return broker

        self._brokers = ClusterBrokers(build, places, str(kafka))
        self._bootstrap: BootstrapAddress | None = None
        first = next(iter(self._brokers))
        if bootstrap_port is not None:
            layout.check_number("the bootstrap port", bootstrap_port, 0, PORT_MAX)
            self._bootstrap = BootstrapAddress(first.host, bootstrap_port, self._brokers.serving)
        self._advertised_host = first.advertised_host or first.host
        effects = partial(FaultEffects, self, self._brokers, self._after_change)
        self._faults = ClusterFaults(self, self._brokers, effects, has_bootstrap=bootstrap_port is not None)
        self._broker_thread: ExitStack | None = None
        self._broker_stalls = Stalls()
        for thread in self._threads:
            thread.broker_stalls = self._broker_stalls
        self._shape = shape
        self._topics_to_create = list(topics)
        self._start_topics = [*(recorded_topics(shape.image, shape.configs) if shape else ()), *self._topics_to_create]
        self._creates_topics = KafkaConfig.of(properties).boolean("auto.create.topics.enable", default=True)
        self._keyless_records = Counter[str]()
        self.left_out: Sequence[str] = () if shape is None else shape.left_out
        """With `from_log`, a description of each difference between this cluster and the recorded cluster."""

    def __repr__(self) -> str:
        return f"<cluster at {self.bootstrap_servers}>"

    @property
    def brokers(self) -> Mapping[int, SimulatedBroker]:
        """The brokers by id."""
        return NodesById(self._brokers.by_id)

    @property
    def bootstrap_servers(self) -> str:
        """The value of `bootstrap.servers` for clients: the addresses of all brokers, including those that are down.

        If the cluster has a `bootstrap_port`, this is the single address with that port.
        """
        if self._bootstrap is not None:
            return str(HostPort(self._advertised_host, self._bootstrap.port))
        return ",".join(each.address for each in self.brokers.values())

    @property
    def listeners(self) -> Mapping[str, str]:
        """The `bootstrap.servers` of each of the brokers' listeners, by name. The first is `bootstrap_servers`."""
        addresses: dict[str, list[str]] = {}
        for each in (each for broker in self.brokers.values() for each in server_of(broker).state.endpoints()):
            if each.name != NODE_LISTENER:
                addresses.setdefault(each.name, []).append(str(HostPort(each.host, each.port)))
        return {name: ",".join(each) for name, each in addresses.items()} | {
            next(iter(addresses)): self.bootstrap_servers
        }

    def client_settings(self, client: str) -> dict[str, Any]:
        """Return a client library's connection settings, including the credentials made by the `security` option.

        `client` is `java`, `librdkafka` (also `confluent-kafka`), `kafka-python` or `aiokafka`. Raises FaultError for
        any other name, or if the test has configured TLS or SASL for `bootstrap_servers` with its own settings.

        >>> producer = confluent_kafka.Producer(c.client_settings("confluent-kafka"))
        """
        protocol = next(iter(self._listeners.protocols.values())) if self._listeners else SecurityProtocol.PLAINTEXT
        if self._credentials is None and protocol is not SecurityProtocol.PLAINTEXT:
            raise FaultError(
                f"the cluster has made no credentials for its {protocol.name} listener: use your own, or start it with"
                f" security={protocol.name.lower()!r}"
            )
        return client_settings(client, self.bootstrap_servers, self._credentials or ClientCredentials(protocol))

    def broker(self, broker_id: int) -> SimulatedBroker:
        """Return a broker, to `kill`, `stop`, `restart`, `pause_replication` or `cut_off` it. Raises FaultError."""
        return self._brokers[broker_id]

    def _with_clients(self) -> WithClients:
        return WithClients(self._brokers, self._faults, self._keyless_records)

    def _create_if_missing(self, topic: str) -> None:
        if self._creates_topics:
            try:
                self.create_topic(topic)
            except RejectedError as error:
                if error.code is not ErrorCode.TOPIC_ALREADY_EXISTS:
                    raise
                self._after_change()

    def _wait_for_metadata(self) -> None:
        self._after_change()

    def run_schedule(self, schedule: str | os.PathLike[str] | Schedule, *, heal: bool = True) -> list[InjectedFault]:
        """Run a fault schedule, given as a file or the name of a built-in schedule, and return the injected faults.

        With `heal`, then end all faults, and wait until all brokers run and all replicas are in sync. Raises FaultError
        for an invalid schedule, and WaitTimeoutError if the cluster does not recover.
        """
        runner = ScheduleRunner(
            self._faults.injector(), schedule if isinstance(schedule, Schedule) else load_schedule(schedule)
        )
        runner.run()
        if heal:
            runner.heal()
        else:
            runner.join()
        return runner.faults

    def _node_addresses(self) -> dict[int, str]:
        listeners = {key: server_of(each).state.endpoints()[0] for key, each in self.brokers.items()}
        plain = (key for key, each in listeners.items() if each.security_protocol == SecurityProtocol.PLAINTEXT)
        return super()._node_addresses() | {key: self.brokers[key].address for key in plain if key in self.brokers}

    def _page_of_clients(self) -> Callable[[], ClientsView | None]:
        return self._faults.clients_view

    def start(self, timeout_s: float | None = START_TIMEOUT_S) -> None:
        """Start the controllers that do not run. The first time, and after `stop`, also start the brokers, and wait
        until they are unfenced and know each other."""
        if self._broker_thread is None:
            for each in self.brokers.values():
                for listener in server_of(each).state.listener_addresses():
                    check_address(f"broker {each.broker_id}", listener.host, listener.port)
            if self._bootstrap is not None:
                check_address("the bootstrap address", self._bootstrap.host, self._bootstrap.port)
        super().start(timeout_s)
        if self._broker_thread is None:
            if acls := self._acls_to_create:
                self._acls_to_create = []
                self._group.set_up("the first ACLs", CreateAclsRequestData(acls))
            shape, self._shape = self._shape, None
            if shape is not None:
                shape.prepare(self.brokers)
            allow_descriptors(layout.descriptors_for(len(self.brokers)))
            self._broker_thread = ExitStack()
            self._faults.open()
            self._broker_thread.enter_context(in_memory_broker.running(self.brokers.values(), self._broker_stalls))
            if self._bootstrap is not None:
                self._brokers.start(self._bootstrap.serve)
            self._wait_for_brokers(START_TIMEOUT_S if timeout_s is None else timeout_s)
            if shape is not None:
                self._load(shape)
            self._create_users()
            while self._topics_to_create:
                self.create_topic(*self._topics_to_create.pop(0)[:3])
            self._faults.started_s = real_time.time()

    def stop(self) -> None:
        """End the brokers and the controllers, and remove all rules. Raises the error of a node that failed."""
        thread, self._broker_thread = self._broker_thread, None
        with ExitStack() as stack:
            stack.callback(super().stop)
            if thread is not None:
                stack.callback(thread.close)
            self._faults.close()

    def reset(self, *, data: bool = False, records: bool = False) -> None:
        """Prepare for the next test: remove all rules, end all faults, and start the nodes that are down.

        By default, topics, groups and transactions are kept. `records=True` empties the topics, and clients can keep
        running. `data=True` removes topics, groups and transactions, and recreates the initial topics (from `topics`,
        `from_log` or `--topic`) without records. ACLs, quotas, users, broker configs and group configs are always kept.
        """
        super().reset()
        for broker in self.brokers.values():
            broker.reconnect()
        self.end_faults()
        for broker in self.brokers.values():
            broker.resume_replication()
            if not broker.running:
                broker.start()
        timeout_s = START_TIMEOUT_S + self.broker_session_timeout_ms / 1000
        # A broker that was cut off does not know yet that it is fenced.
        self.wait(lambda image: not any(image.brokers[broker].fenced for broker in self.brokers), timeout_s)
        self._after_change()
        self._wait_for_brokers(timeout_s)
        if data:
            self._brokers.removed_groups = self._brokers.call(cluster_groups.describe_removal, self._brokers)
            for sentence in self._brokers.removed_groups:
                log.warning("%s", sentence)
            replace_topics(self._group, (broker.on(self.brokers) for broker in self._start_topics))
            self._keyless_records.clear()
            self._after_change()
        elif records:
            start_offsets = self._brokers.wait("empty topics", self._brokers.empty_topics, timeout_s)
            self._brokers.wait("empty replicas", partial(self._brokers.require_deleted, start_offsets), timeout_s)
            self._keyless_records.clear()
        super().reset()  # The next test must not see the events of these starts.

    def check(self) -> None:
        """Raise ControllerError if a controller or a broker has failed."""
        super().check()
        for each in self.brokers.values():
            if each.failure is not None:
                raise ControllerError(each.failure)

    def _load(self, shape: Shape) -> None:
        """Load a recorded cluster's metadata. The brokers must already be up, since a registration changes ISRs."""
        for each in shape.fenced:
            self.brokers[each].shut_down(START_TIMEOUT_S)
        self._group.call(lambda node: node.writer.write(lambda ctx: load_shape(ctx, shape), name="load"))
        self._after_change(METADATA_TIMEOUT_S + shape.load_timeout_s)

    def _create_users(self) -> None:
        """Create SCRAM credentials for the test user and the inter-broker user, as `--add-scram` would."""
        users = {} if self._listeners is None else dict(self._listeners.scram_users)
        if self._credentials is not None and self._credentials.user:
            users[self._credentials.user] = self._credentials.password
        if users and self.read(lambda image: image.metadata_version).is_scram_supported:
            for request in set_scram_passwords(users):
                self._set_up("the SCRAM users", request)

    def _wait_for_brokers(self, timeout_s: float) -> None:
        wanted = self.brokers.keys()
        for each in self.brokers.values():
            each.wait(lambda broker: not broker.fenced and broker.live_brokers >= wanted, timeout_s)

    def _after_change(self, timeout_s: float = METADATA_TIMEOUT_S) -> None:
        offset = self.read(lambda image: image.offset)

        def is_done(broker: SimulatedBroker) -> bool:
            is_kept_out = not broker.running or broker.is_cut_off or broker.is_metadata_stale
            return broker.fetched_offset > offset or is_kept_out or self._is_held(broker.broker_id)

        for broker in self.brokers.values():
            deadline_s = real_time.monotonic() + timeout_s
            with broker.changed:  # A rule that begins to hold a request does not notify the broker's waiters.
                while not is_done(broker) and broker.failure is None and real_time.monotonic() < deadline_s:
                    broker.changed.wait(HOLD_CHECK_INTERVAL_S)
            if broker.failure is not None:
                broker.wait(is_done, 0)
            elif not is_done(broker):
                raise SimulatedBrokerError(
                    f"timed out after {timeout_s} s waiting for {server_of(broker).state.described()}"
                )

    def _is_held(self, broker_id: int) -> bool:
        """Return whether a fault rule blocks a broker's metadata fetches until the test releases or
        removes the rule.
        """
        for rule in (rule for each in self.controllers.values() for rule in each.rules):
            if isinstance(rule, RequestRule) and rule.match.api is ApiKey.FETCH and rule.met:
                action, latest = rule.action, rule.requests[-2 * len(self.brokers) :]
                is_lasting = rule.frequency == ALWAYS and (action.drop or action.close or action.error)
                if any(each.broker == broker_id and (is_lasting or (rule.held and not each.answer)) for each in latest):
                    return True
        return False


def described_groups(handle: Cluster) -> list[str]:
    """Describe each consumer group for a failed test's report. A stopped cluster gives its last saved descriptions."""
    brokers = handle._brokers  # noqa: SLF001 - hidden from users, not from this module
    with suppress(PykraftError):
        brokers.last_groups = brokers.wait("the groups", partial(cluster_groups.describe_groups, brokers), 0)
    return [*brokers.removed_groups, *brokers.last_groups]


def check_address(name: str, host: str, port: int) -> None:
    """Raise SimulatedBrokerError if nothing can listen at an address: usually another Kafka has the port."""
    try:
        check_port(host, port)
    except (OSError, UnicodeError) as error:
        is_taken = getattr(error, "errno", None) == errno.EADDRINUSE
        reason = "the port is in use: choose another, or 0 for free ports" if is_taken else error
        raise SimulatedBrokerError(f"{name} cannot listen on {HostPort(host, port)}: {reason}") from None


@explained_block
@contextmanager
def cluster(
    brokers: int | Iterable[int] | None = None,
    *,
    controllers: int = 1,
    release: str | None = None,
    cluster_id: str | None = None,
    host: str = HOST,
    advertised_host: str | None = None,
    port: int | Sequence[int] = 0,
    advertised_port: int | Sequence[int] | None = None,
    racks: Sequence[str] = (),
    authorizer: bool = False,
    stored_bytes_max: int = STORED_BYTES_MAX,
    seed: int | None = None,
    from_log: LogSource | MetadataImage | None = None,
    until: Point | None = None,
    log_dirs: int = 1,
    bootstrap_port: int | None = None,
    security: str | None = None,
    kafka_defaults: bool = False,
    topics: Mapping[str, int] | None = None,
    **overrides: object,
) -> Iterator[Cluster]:
    """Run a cluster for real Kafka clients during a `with` block. The block is entered once all brokers are ready.

    Args:
        brokers: The number of brokers (ids count from 1), or their ids. By default 3, or the brokers of `from_log`.
        controllers: The number of controllers. Their ids count from 3000.
        release: The Kafka release to behave like; by default `3.9-IV0`, or that of `from_log`.
        cluster_id: By default a random one.
        host: The address at which the brokers listen.
        advertised_host: The host that clients get; by default `host`.
        port: The first of consecutive ports, or one for each broker. 0 takes free ones.
        advertised_port: The ports that clients get, given as for `port`: those of a proxy, or a container's mapped
            ports.
        racks: The brokers' racks, assigned round-robin.
        authorizer: Whether clients may do only what an ACL allows. The test's user may manage the ACLs.
        stored_bytes_max: The maximum size of the records that each broker stores.
        seed: Makes random values repeatable.
        from_log: A recorded cluster from which to copy the release, brokers, topics, leaders, ISRs, configs, ACLs and
            quotas. The partitions start empty. Give a path as for `pykraft.open_log`, the `HOST:PORT` of a running
            controller, a raw ZooKeeper dump or an image. Fenced brokers are down until you call their `start`, and
            replicas outside the ISR lag until you call their broker's `resume_replication`. The handle's `left_out`
            lists the differences from the recorded cluster.
        until: An offset or a time in `from_log`; by default its end.
        log_dirs: The number of each broker's log directories.
        bootstrap_port: With a port, or 0 for a free one, `bootstrap_servers` is one address that leads to any running
            broker, and stays when brokers move to other ports.
        security: `sasl_ssl`, `ssl` or `sasl_plaintext`. The cluster makes certificates and the user `test`, and
            `client_settings` has what a client needs. Kafka's own `listeners`, `ssl.*` and `sasl.*` work as overrides.
        kafka_defaults: Whether the cluster has Kafka's own timeouts, delays and log cleaning instead of those for
            tests.
        topics: The number of partitions of each topic to begin with. Every broker has a replica, unless
            `default_replication_factor` is given.
        **overrides: Kafka's settings with `_` for `.`, such as `min_insync_replicas=2`.

    Raises ConfigError for an invalid option or a setting that the cluster would not obey, SimulatedBrokerError for a
    port that is taken, and UnmetRuleError at the end of the block for a rule that never applied.

    >>> with pykraft.testing.cluster(brokers=3) as c:
    ...     producer = confluent_kafka.Producer({"bootstrap.servers": c.bootstrap_servers})
    ...     c.broker(1).kill()
    """
    checked_by_brokers = ("listener.name.", *REPLICATION_QUOTAS)
    general = [name for name in overrides if not name.replace("_", ".").startswith(checked_by_brokers)]
    check_keys(general, others=inspect.signature(cluster).parameters, separator="_")
    settings = layout.dotted_settings(overrides, security and str(security))
    check_topics(topics := topics or {})
    if topics and from_log is not None:
        raise ConfigError("the log has the topics: leave out `topics`, and add more with create_topic()")
    if isinstance(brokers, Iterator):
        brokers = list(brokers)
    replicas = None
    if topics and "default.replication.factor" not in settings:
        replicas = len(layout.broker_places(BROKERS if brokers is None else brokers, 0, ()))
    start_topics = [StartTopic(name, partitions, replicas) for name, partitions in topics.items()]
    shape = None
    if from_log is not None:
        if brokers is not None or racks:
            raise ConfigError("the log has the brokers and their racks: leave out `brokers` and `racks`")
        image, assumed = recorded_state(from_log, until)
        shape = Shape(image, release, authorizer=authorizer, assumed=assumed)
        for each in shape.left_out:
            log.warning("%s", each)
    elif until is not None:
        raise ConfigError("`until` is a point in a log: give `from_log`, too")
    with directory_or_temporary(None) as directory:
        handle = Cluster(
            Path(directory),
            settings,
            brokers=brokers,
            controllers=controllers,
            release=release,
            cluster_id=cluster_id,
            host=host,
            advertised_host=advertised_host,
            port=port,
            racks=racks,
            authorizer=authorizer,
            stored_bytes_max=stored_bytes_max,
            seed=seed,
            shape=shape,
            log_dirs=log_dirs,
            bootstrap_port=bootstrap_port,
            advertised_port=advertised_port,
            security=security,
            kafka_defaults=kafka_defaults,
            topics=start_topics,
        )
        with running(handle, *handle.controllers.values()):
            try:
                yield handle
            except BaseException:
                described_groups(handle)  # A test's report comes after the cluster has stopped.
                raise
