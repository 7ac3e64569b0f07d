"""Simulates how the brokers of a local migration rejoin their ISRs.

With `ByRequests`, each partition leader acts on the metadata that the brokers have received. `FromImage`, for large
clusters, derives the ISR changes from the controller's image.
"""

from collections.abc import Callable, Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Final, Protocol

from pykraft.broker.broker import SimulatedBroker, server_of
from pykraft.broker.metadata.zk_replica_rules import PartitionName, ReplicaRules
from pykraft.broker.metadata.zk_replicas import SimulatedReplicas
from pykraft.broker.replication.isr import isr_expansions
from pykraft.common.polling import poll
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.lab import jars, releases
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataBroker
from pykraft.protocol.uuids import Uuid
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.handle import read_in_thread
from pykraft.testing.errors import ControllerError
from pykraft.testing.migration.simulated_leaders import CHECK_INTERVAL_S, SimulatedLeader, replicas_in_image
from pykraft.testing.migration.simulated_views import LIMITS, SimulatedViews
from pykraft.testing.migration.zookeeper_controller import Work, ZooKeeperController
from pykraft.toolkit.migration.orchestrator.following_check import FollowingCheck
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode, mode_of
from pykraft.zookeeper.fake.tree import Tree

CATCH_UP_S_MAX: Final = 2.0
"""How long to wait without progress while a starting broker rejoins its ISRs. A fault may keep it out forever."""
LAG_MS_MAX: Final = 30_000
"""Kafka's default of replica.lag.time.max.ms."""
FULL_REQUESTS_SINCE: Final = "3.6.1"

type Leader = Callable[[], Controller | None]
"""A function that returns the active controller, or None if there is none."""


class Replication(Protocol):
    """Changes the ISRs of simulated brokers."""

    def begin(self, node_id: int, broker: SimulatedBroker, config: KafkaConfig, release: str | None) -> None:
        """Prepare replication for a broker that is starting."""

    def format(self, node_id: int) -> None:
        """Erase the replicas of a stopped broker."""

    def control(self, tree: Tree, live: list[UpdateMetadataBroker], config: KafkaConfig, work: Work) -> None:
        """Update leaders and ISRs in ZooKeeper, as a ZooKeeper-mode controller with this `config` would."""

    def catch_up(self, node_id: int, brokers: Mapping[int, SimulatedBroker], *, wait: bool) -> None:
        """Let an unfenced broker rejoin its ISRs."""

    def following_check(self) -> FollowingCheck | None:
        """Return a health check that compares the brokers' metadata with the controller's; None if they keep none."""


class ByRequests:
    """Simulates replication as in Kafka: partition leaders update ISRs based on the metadata each broker received."""

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._replicas: dict[int, SimulatedReplicas] = {}
        self._leaders: dict[int, SimulatedLeader] = {}
        self._in_kraft_mode: dict[int, SimulatedBroker] = {}

    def begin(self, node_id: int, broker: SimulatedBroker, config: KafkaConfig, release: str | None) -> None:
        oldest = releases.oldest([release or jars.DEFAULT_VERSION, FULL_REQUESTS_SINCE])
        rules = ReplicaRules(node_id, knows_full_requests=oldest == FULL_REQUESTS_SINCE)
        replicas = self._replicas[node_id] = SimulatedReplicas(rules, self._logs(node_id))
        server, lag_ms = server_of(broker), config.integer("replica.lag.time.max.ms", LAG_MS_MAX)
        rules.broker_epoch, broker.zk_replicas = lambda: broker.epoch, replicas
        if mode_of(config) is not Mode.ZOOKEEPER:
            self._leaders[node_id] = SimulatedLeader(server, self._leaders, lag_ms / 1000)
            server.keep_isrs = self._leaders[node_id].run
        if not broker.is_zk_broker:
            self._in_kraft_mode[node_id] = broker

    def _logs(self, node_id: int) -> dict[PartitionName, Uuid]:
        """Map each partition left on a simulated broker's disk by its previous run to the partition's topic id."""

        def in_image(image: MetadataImage) -> dict[PartitionName, Uuid]:
            return {(image.topics_by_id[id_].name, number): id_ for id_, number in replicas_in_image(image, node_id)}

        if (broker := self._in_kraft_mode.pop(node_id, None)) is not None:
            return broker.metadata_log.read(in_image)
        return self._replicas[node_id].logs if node_id in self._replicas else {}

    def format(self, node_id: int) -> None:
        self._replicas.pop(node_id, None)
        self._in_kraft_mode.pop(node_id, None)

    def control(self, tree: Tree, live: list[UpdateMetadataBroker], config: KafkaConfig, work: Work) -> None:
        ZooKeeperController(tree, {each.id: self._replicas[each.id] for each in live}, config, work).update_topics(live)

    def catch_up(self, node_id: int, brokers: Mapping[int, SimulatedBroker], *, wait: bool) -> None:
        def behind() -> int:
            running = [each for each, broker in brokers.items() if broker.running]
            with suppress(ControllerError):
                if (controller := self._leader()) is not None:
                    return read_in_thread(controller, partial(_count_behind, node_id, running))
            return 0

        before, left = None, behind() if wait else 0
        while left not in (0, before):
            before, left = left, poll(behind, CATCH_UP_S_MAX, until=left.__gt__, interval_s=CHECK_INTERVAL_S)

    def following_check(self) -> FollowingCheck:
        return FollowingCheck(lambda _: SimulatedViews(self._replicas, self._in_kraft_mode), LIMITS)


class FromImage:
    """Simulates replication by adding a restarted broker to its partitions' ISRs, based on the controller's image.

    Partitions stay unchanged until the metadata has been copied to KRaft. This is for trial migrations of large
    clusters, whose simulated brokers decode neither the controller's requests nor the metadata log.
    """

    def __init__(self, leader: Leader) -> None:
        self._leader = leader
        self._catching_up: set[int] = set()

    def begin(self, node_id: int, broker: SimulatedBroker, config: KafkaConfig, release: str | None) -> None:
        self._catching_up.add(node_id)

    def format(self, node_id: int) -> None:
        """Do nothing, since these brokers store no replicas."""

    def control(self, tree: Tree, live: list[UpdateMetadataBroker], config: KafkaConfig, work: Work) -> None:
        """Do nothing: leaders and ISRs in ZooKeeper stay as they were copied from the real cluster."""

    def catch_up(self, node_id: int, brokers: Mapping[int, SimulatedBroker], *, wait: bool) -> None:
        if node_id not in self._catching_up or (controller := self._leader()) is None:
            return
        versions = {
            leader_id: version
            for leader_id, broker in brokers.items()
            if leader_id != node_id and broker.running
            # A broker that has just started has no version yet, so its partitions are left to a later call.
            if (version := server_of(broker).channel.usable_version(ApiKey.ALTER_PARTITION)) is not None
        }
        requests = read_in_thread(controller, partial(isr_expansions, broker_id=node_id, versions=versions))
        # The controller commits requests that arrive together as one change, of which it tells every broker once.
        with ThreadPoolExecutor(len(requests) or 1) as pool:
            list(pool.map(lambda leader_id: brokers[leader_id].ask(requests[leader_id]), requests))
        if not read_in_thread(controller, partial(_count_behind, node_id, None)):
            self._catching_up.discard(node_id)

    def following_check(self) -> None:
        """Return None: in this simulation, brokers keep no metadata to compare with the controller's."""


def _count_behind(node_id: int, leaders: Collection[int] | None, image: MetadataImage) -> int:
    """Count a broker's replicas outside the ISR. If `leaders` is given, count only the partitions that they lead."""
    partitions = (each for topic in image.topics_by_name.values() for each in topic.partitions.values())
    behind = (each for each in partitions if node_id in each.replicas and node_id not in each.isr)
    return sum(leaders is None or each.leader in leaders for each in behind)
