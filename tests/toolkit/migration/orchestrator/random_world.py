"""Generates model clusters from a seed, each at a random point of a migration and with up to two faulty nodes."""

import random
from dataclasses import dataclass

from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.protocol.records.register_controller_record import RegisterControllerRecord
from pykraft.toolkit.migration.findings import Acceptances
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK, warnings
from pykraft.toolkit.migration.orchestrator.observation.partitions import (
    Partition,
    under_replicated,
    without_spare_replica,
)
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.status import StatusFacts, ZooKeeperFacts
from pykraft.zookeeper.znodes import Controller
from tests.toolkit.migration.images import broker, image_of

LAG = 5_000


@dataclass
class Node:
    """A model node. `file` is the mode in its server.properties, and `process` the mode it runs in, or None if down."""

    id: int
    kind: Kind
    file: Mode
    process: Mode | None
    is_due: bool = False
    is_starting: bool = False
    is_reachable: bool = True
    lag: int = 0

    def state(self):
        runs = self.process is not None and self.is_reachable
        return NodeState(self.id, self.kind, self.file, self.is_due, runs, self.is_starting)


class World:
    """A cluster at a random point of a migration or rollback, with up to two faulty nodes.

    The last restart may be unfinished.
    """

    def __init__(self, seed):
        self.random = rng = random.Random(seed)
        self.brokers = [Node(each, Kind.BROKER, Mode.ZOOKEEPER, Mode.ZOOKEEPER) for each in range(rng.randint(2, 4))]
        count = rng.choice([1, 2, 3, 3, 3, 4, 5])
        self.controllers = [Node(3000 + each, Kind.CONTROLLER, Mode.ZOOKEEPER, None) for each in range(count)]
        self.nodes = self.brokers + self.controllers
        changes = [(node, phase.mode) for phase in FORWARD for node in self.nodes if node.kind is phase.kind]
        self.is_copied = False
        changes = changes[: rng.randint(1, len(changes))]
        if rng.random() < 0.3:  # A rollback has begun.
            back = [(node, Mode.MIGRATION) for node, mode in reversed(changes) if mode is Mode.KRAFT]
            changes += back[: rng.randint(0, len(back))]
        for node, mode in changes:
            before, node.file, node.process = node.process, mode, mode
            self.is_copied |= all(each.file is Mode.MIGRATION for each in self.nodes)
        if rng.random() < 0.6:  # The last change is unfinished.
            node.is_due = rng.random() < 0.6
            node.is_starting, node.process = not node.is_due, rng.choice([before, before, mode, None])
        for node in rng.sample(self.nodes, rng.choice([0, 0, 1, 1, 2])):
            fault = rng.choice(["down", "unreachable", "lag"])
            node.process = None if fault == "down" else node.process
            node.is_reachable, node.lag = fault != "unreachable", LAG * (fault == "lag")
        self.partitions = [self._partition(f"topic{number}") for number in range(3)]
        self.accepted = {each.topic for each in self.partitions if rng.random() < 0.5}
        self.phases = rng.choice([FORWARD, FORWARD, FORWARD[:2], ROLLBACK, ROLLBACK])

    def _partition(self, topic):
        rng = self.random
        replicas = rng.sample(self.brokers, rng.choice([1, *[len(self.brokers)] * 4]))
        # The ISR may not show yet that a broker is down.
        isr = [each.id for each in replicas if (each.process is not None and not each.lag) or rng.random() < 0.3]
        return Partition(
            topic, 0, isr[0] if isr else -1, [each.id for each in replicas], isr, rng.choice([1, 1, 2, 2, 3])
        )

    def state(self):
        running = [node for node in self.controllers if node.process is not None]
        in_zookeeper = [node for node in self.brokers if node.process in (Mode.ZOOKEEPER, Mode.MIGRATION)]
        holder = Controller(broker_id=in_zookeeper[0].id, kraft_controller_epoch=-1) if in_zookeeper else None
        zookeeper = ZooKeeperFacts(
            brokers={node.id: "" for node in in_zookeeper},
            not_ready=[node.id for node in in_zookeeper if node.process is Mode.ZOOKEEPER],
            controller=Controller(broker_id=3000, kraft_controller_epoch=1) if self.is_copied else holder,
            migration=ZkMigrationLeadershipState(kraft_metadata_offset=9) if self.is_copied else None,
        )
        status, current = None, [node for node in running if not node.lag]
        if len(running) > len(self.controllers) // 2 and current:
            registered = [broker(each.id, zk=each.process is Mode.MIGRATION) for each in self.brokers if each.process]
            image = image_of(
                ZkMigrationState.MIGRATION if self.is_copied else ZkMigrationState.PRE_MIGRATION, *registered
            )
            for node in running:
                record = RegisterControllerRecord(
                    controller_id=node.id, zk_migration_ready=node.process is Mode.MIGRATION
                )
                image.apply(record, 99, 1)
            voters = {node.id: node.lag for node in self.controllers}
            status = StatusFacts(
                image=image, leader_id=self.random.choice(current).id, voters=voters, zookeeper=zookeeper
            )
        acceptances = Acceptances(f"no-spare-replica:{topic}" for topic in self.accepted)
        return ClusterState(
            nodes=[each.state() for each in self.nodes],
            status=status,
            no_leader="no leader",
            zookeeper=zookeeper,
            under_replicated=under_replicated(self.partitions),
            without_spare=without_spare_replica(self.partitions, acceptances),
        )

    def harm(self, node, mode, state):
        """Return the problems that stopping `node` would cause, such as too small an ISR or a lost quorum majority."""
        if node.kind is Kind.BROKER:
            alive = {each.id for each in self.brokers if each.process is not None} - {node.id}
            return [
                f"{each} falls below its minimum ISR"
                for each in self.partitions
                if node.id in each.isr
                and len(alive.intersection(each.isr)) < each.min_isr
                and each.topic not in self.accepted
            ]
        if not self.is_copied or state.status is None:  # Nothing uses the quorum, or it has no majority to lose.
            return []
        if mode is Mode.ZOOKEEPER:  # A rollback has to stop the quorum.
            return [f"broker {each.id} needs the quorum" for each in self.brokers if each.process is Mode.KRAFT]
        left = [each for each in self.controllers if each is not node and each.process is not None and not each.lag]
        if len(self.controllers) <= 2:
            is_warned = any("has no majority" in text for text in warnings(state, self.phases))
            return [] if is_warned and len(left) == len(self.controllers) - 1 else ["no warning, or another is down"]
        return [] if len(left) > len(self.controllers) // 2 else ["the quorum loses its majority"]
