"""Starts and stops the simulated brokers of a migration, which are those of a test cluster in any of three modes."""

import random
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import Final

from pykraft.broker.broker import SimulatedBroker, clients_of, running, server_of
from pykraft.broker.controller_client.channel import REQUEST_TIMEOUT_S
from pykraft.broker.metadata.followed_log import FollowedLog
from pykraft.broker.state import SimulatedBrokerError
from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.common.descriptors import allow_descriptors
from pykraft.common.polling import poll, wait_cancellably
from pykraft.config.kafka_config import PROTOCOL_MAP, KafkaConfig
from pykraft.core.controller.authorizer import EVERYONE
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER, ControllerConfig
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.faults.rule import Rules
from pykraft.faults.scope import Scope
from pykraft.protocol.api import release_apis
from pykraft.server.running_clock import Stalls
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers
from pykraft.testing.clusters.cluster_layout import BrokerSpec, descriptors_for
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.handle import read_in_thread
from pykraft.testing.controllers.history import History
from pykraft.testing.controllers.state import HandleState
from pykraft.testing.errors import ControllerError
from pykraft.testing.migration.local_copy import protocol_version
from pykraft.testing.migration.nodes import read_config
from pykraft.testing.migration.replication import Leader, count_behind
from pykraft.testing.migration.zookeeper_mode import ZooKeeperModes
from pykraft.testing.migration.zookeeper_sessions import RACK, ZooKeeperSessions
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode, controller_addresses, mode_of
from pykraft.toolkit.migration.settings.setting_readers import AUTHORIZER, INTER_BROKER_LISTENER, SUPER_USERS
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.server import FakeZooKeeper

_LISTENER_KEYS: Final = ("listeners", "advertised.listeners", PROTOCOL_MAP, INTER_BROKER_LISTENER)
METADATA_TIMEOUT_S: Final = 2.0
CATCH_UP_S_MAX: Final = 2.0
"""How long to wait without progress while a starting broker rejoins its ISRs. A fault may keep it out forever."""
SHUTDOWN_TIMEOUT_S: Final = 120.0
"""The timeout of a controlled shutdown. In a large cluster, the controller has many leader changes to write."""


class SimulatedBrokers:
    """A `NodeGroup` of brokers that serve clients, and start out running in ZooKeeper mode. Call `close` at the end.

    `files` has their server.properties files, and `versions` their Kafka versions. `leader` returns the active
    controller, if there is one. Pauses of the brokers' thread are added to `stalls`. `requests` is a quorum's state,
    if the brokers are to share its journal and its rules. Raises ConfigError.
    """

    def __init__(
        self,
        files: Mapping[int, Path],
        zookeeper: FakeZooKeeper,
        leader: Leader,
        versions: Mapping[int, str],
        stalls: Stalls,
        *,
        requests: HandleState | None = None,
        stored_bytes_max: int | None = None,
    ) -> None:
        self._paths, self._zookeeper, self._leader, self._versions = dict(files), zookeeper, leader, dict(versions)
        self.sessions = ZooKeeperSessions(zookeeper)
        self._modes = ZooKeeperModes(self.sessions)
        self._stored_bytes_max = stored_bytes_max
        self.requests = requests or HandleState(History((), None), Rules())
        """The journal and the fault rules of the requests that the brokers receive."""
        self.requests.rules.scope = self.requests.rules.scope or Scope(frozenset())
        self.all = ClusterBrokers(self._build, [*map(self._place, files)], self._versions[min(files)])
        allow_descriptors(descriptors_for(len(files)))
        with ExitStack() as self._stack:
            self._stack.enter_context(running(self.all, stalls))
            self.sessions.begin()
            self._stack.callback(self.sessions.close)
            self.wait_usable()
            self._wait_in_sync(list(files))
            self._stack = self._stack.pop_all()

    def __iter__(self) -> Iterator[int]:
        return iter(self._paths)

    def close(self) -> None:
        """Stop all brokers. Raises SimulatedBrokerError if one has failed unnoticed."""
        self._stack.close()

    def add(self, node_id: int, path: Path) -> None:
        """Add a stopped broker with the Kafka version of the first one."""
        self._versions[node_id] = self._versions[min(self._paths)]
        self._paths = {**self._paths, node_id: path}

    def install(self, node_id: int, version: str) -> None:
        """Give a stopped broker another Kafka version."""
        self._versions[node_id] = version

    def wait_session_end(self, node_id: int) -> None:
        """Fence a killed broker, which would otherwise have to wait for the session timeout at its next start."""
        if mode_of(read_config(self._paths[node_id])) is not Mode.ZOOKEEPER:
            fence_if_unfenced(self._leader(), node_id)

    def start(self, node_id: int) -> None:
        try:
            if (broker := self.all.by_id.get(node_id)) is None:
                self.all.add(self._place(node_id), None)
            else:
                self._configure(broker)
                broker.start()
        except SimulatedBrokerError:
            self.check(node_id)  # A failure that the caller has been told does not fail `close` too.
            raise

    def address(self, node_id: int) -> str:
        """Return the `host:port` that a broker gives to clients."""
        config = read_config(self._paths[node_id])
        return str(next(iter((config.listeners | config.advertised_listeners).values())))

    def wait_usable(self) -> None:
        """Wait a moment until each running broker lists all running brokers. A test's fault may prevent that."""

        def is_usable(broker: SimulatedBroker) -> bool:
            return not broker.running or broker.live_brokers >= {each.broker_id for each in self.all if each.running}

        deadline_s = real_time.monotonic() + METADATA_TIMEOUT_S
        for broker in [*self.all]:
            wait_cancellably(broker.changed, partial(is_usable, broker), deadline_s - real_time.monotonic())

    def wait_started(self, node_id: int, timeout_s: float) -> None:
        broker = self.all[node_id]
        if server_of(broker).state.knows_quorum:
            broker.wait(lambda _: not broker.fenced or broker.failure is not None, timeout_s)
        self.check(node_id)
        self._wait_in_sync([node_id])

    def stop(self, node_id: int) -> None:
        if self.runs(node_id) and not (broker := self.all[node_id]).fenced and self._leader() is not None:
            broker.shut_down(SHUTDOWN_TIMEOUT_S)
        self.kill(node_id)

    def kill(self, node_id: int) -> None:
        """Kill a broker. Its ephemeral znodes go at once, without a ZooKeeper session timeout."""
        if self.runs(node_id):
            self.all[node_id].kill()

    def runs(self, node_id: int) -> bool:
        return node_id in self.all.by_id and self.all[node_id].running

    def check(self, node_id: int) -> None:
        if node_id in self.all.by_id and self.all[node_id].failure is not None:
            server_of(self.all[node_id]).raise_failure()

    def format(self, node_id: int) -> None:
        """Erase a stopped broker's records and its metadata log, and give it new directory ids."""
        if (broker := self.all.by_id.get(node_id)) is not None:
            self.all.call(clients_of(broker).log_dirs.replace)
            broker.metadata_log = FollowedLog()

    def _wait_in_sync(self, node_ids: list[int]) -> None:
        """Wait while brokers make progress in joining the ISRs whose leaders run."""

        def count(image: MetadataImage) -> int:
            leaders = [each.broker_id for each in self.all if each.running]
            return sum(count_behind(each, leaders, image) for each in node_ids)

        def behind() -> float:
            if self.sessions.has_controller:
                state = server_of(self.all[node_ids[0]]).state
                return count(state.image) if state.is_serving else float("inf")
            with suppress(ControllerError):
                if (controller := self._leader()) is not None:
                    return read_in_thread(controller, count)
            return 0

        before, left = None, behind()
        while left not in (0, before):
            before, left = left, poll(behind, CATCH_UP_S_MAX, until=float(left).__gt__)

    def _place(self, node_id: int) -> BrokerSpec:
        return BrokerSpec(node_id, next(iter(read_config(self._paths[node_id]).listeners.values())).port, None)

    def _build(self, place: BrokerSpec, _release: str) -> SimulatedBroker:
        cluster_id, version = cluster_id_in(self._zookeeper) or "", self._versions[place.broker_id]
        broker = SimulatedBroker(place.broker_id, cluster_id, ("", 0), port=place.port, release=version)
        apis = release_apis(broker.release).items()
        served = [key for key, api in apis if "broker" in api.listeners]
        file, gate = read_config(self._paths[place.broker_id]), self.requests.broker_gate(place.broker_id, served)
        listeners = {key: file[key] for key in _LISTENER_KEYS if key in file}
        clients = broker.serve_clients(listeners, gate=gate, stored_bytes_max=self._stored_bytes_max)
        # Rules that hold a request to the controller rely on Kafka's timeout, after which the broker would repeat it.
        clients.channel.request_timeout_s, clients.metadata_fetcher.voters = REQUEST_TIMEOUT_S, None
        if (log_dirs := len(file.log_directories)) > 1:
            clients.lifecycle.format_directories(log_dirs)
        # Under a KRaft controller, Kafka names a random broker. `migration run` recognises that controller by it.
        server_of(broker).state.draw_controller = lambda alive: random.choice([*alive]) if alive else None
        self._configure(broker)
        return broker

    def _configure(self, broker: SimulatedBroker) -> None:
        """Apply a stopped broker's file. As in Kafka, it keeps its metadata log only for a start in KRaft mode."""
        file, server = read_config(self._paths[broker.broker_id]), server_of(broker)
        mode, version = mode_of(file), self._versions[broker.broker_id]
        broker.release, broker.rack = version, file.get(RACK) or None
        broker.inter_broker_protocol_level = protocol_version([file])
        server.state.knows_quorum = mode is not Mode.ZOOKEEPER
        if mode is not Mode.ZOOKEEPER:
            broker.controllers = [*map(HostPort.parse, controller_addresses(file))]
            broker.controller = broker.controllers[0]
        if mode is not Mode.KRAFT:
            broker.metadata_log = FollowedLog()
        config = _config_of(file, broker.broker_id, version)
        clients_of(broker).switch(config, None if mode is Mode.KRAFT else self._modes.starter(server, config, version))


def _config_of(file: KafkaConfig, broker_id: int, version: str) -> ControllerConfig:
    # Every client is User:ANONYMOUS, which the local nodes have as a super user.
    access = {AUTHORIZER: STANDARD_AUTHORIZER if file.is_set(AUTHORIZER) else "", SUPER_USERS: EVERYONE}
    config = ControllerConfig(release=Release.from_text(version), properties=file)
    return config.with_changes({**file, **access, "node.id": str(broker_id)})


def cluster_id_in(zookeeper: FakeZooKeeper) -> str | None:
    """Return the cluster's id, or None if its znode is missing or damaged, which the migration reports."""
    with suppress(KeyError, znodes.ZnodeError):
        return znodes.decode_cluster_id(zookeeper.get(paths.CLUSTER_ID))
    return None


def fence_if_unfenced(leader: Controller | None, broker_id: int) -> None:
    """End a stopped broker's session at the active controller, if there is one."""
    if leader is not None and leader.read(
        lambda image: broker_id in image.brokers and not image.brokers[broker_id].fenced
    ):
        leader.fence(broker_id)
