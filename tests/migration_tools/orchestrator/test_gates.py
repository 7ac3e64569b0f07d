"""No step stops a node that the cluster cannot spare, in seeded random states of a cluster.

The harm of a stop is computed from the world that the state was made of, not from the orchestrator's own predicates.
"""

import random
from collections import Counter
from dataclasses import dataclass

import pytest

from pykraft.image.model import ZkMigrationState
from pykraft.migration.states import ZkMigrationLeadershipState
from pykraft.migration_tools.findings import Acceptances
from pykraft.migration_tools.orchestrator.node_properties import Kind, Mode
from pykraft.migration_tools.orchestrator.partitions import Partition, under_replicated, without_spare_replica
from pykraft.migration_tools.orchestrator.state import ClusterState, NodeState
from pykraft.migration_tools.orchestrator.steps import FORWARD, GOALS, ROLLBACK, Action, next_step, warnings
from pykraft.migration_tools.status import StatusFacts, ZooKeeperFacts
from pykraft.protocol.records.register_controller_record import RegisterControllerRecord
from pykraft.zookeeper.znodes import Controller
from tests.migration_tools.images import broker, image_of
from tests.migration_tools.orchestrator.model_cluster import Cluster

STATES = 6_000
LAG = 5_000


@dataclass
class Node:
    """`file` is the mode of the server.properties, `process` that of the running process, if there is one."""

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
    """A cluster at a random point of a migration or a rollback, with up to three faults."""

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
        """Return what the cluster loses when a running node stops."""
        if node.kind is Kind.BROKER:
            alive = {each.id for each in self.brokers if each.process is not None} - {node.id}
            return [
                f"{each} falls below its minimum ISR" for each in self.partitions
                if node.id in each.isr and len(alive.intersection(each.isr)) < each.min_isr
                and each.topic not in self.accepted
            ]  # fmt: skip
        if not self.is_copied or state.status is None:  # Nothing uses the quorum, or it has no majority to lose.
            return []
        if mode is Mode.ZOOKEEPER:  # A rollback has to stop the quorum.
            return [f"broker {each.id} needs the quorum" for each in self.brokers if each.process is Mode.KRAFT]
        left = [each for each in self.controllers if each is not node and each.process is not None and not each.lag]
        if len(self.controllers) <= 2:
            is_warned = any("has no majority" in text for text in warnings(state, self.phases))
            return [] if is_warned and len(left) == len(self.controllers) - 1 else ["no warning, or another is down"]
        return [] if len(left) > len(self.controllers) // 2 else ["the quorum loses its majority"]


@pytest.mark.integration
def test_no_step_stops_a_node_that_the_cluster_cannot_spare():
    stops = Counter()
    for seed in range(STATES):
        world = World(seed)
        step = next_step(state := world.state(), world.phases)
        if step.action is not Action.CHANGE:
            continue
        [node] = [each for each in world.nodes if each.id == step.node.node_id]
        if node.process is not None:
            assert not world.harm(node, step.mode, state), (seed, step)
            attempt = "resumed" if node.is_due else "repeated" if step.no_effect else "first"
            stops[node.kind, attempt, world.phases is ROLLBACK] += 1
    assert len(stops) == 2 * 3 * 2, f"a kind of stop was never tried: {stops}"


@pytest.mark.parametrize("goal", ["finalized", "back"])
@pytest.mark.parametrize("check_works", [True, False])
def test_a_retry_waits_while_another_controller_is_down(goal, check_works):
    """An ssh that has failed for `restart` may fail for `check` too, although the controller runs."""
    cluster = Cluster()
    cluster.go(FORWARD, 9)
    cluster.modes[3002], cluster.due, cluster.down = Mode.KRAFT, 3002, 3001
    nodes = [
        NodeState(3002, Kind.CONTROLLER, Mode.KRAFT, True, check_works) if node.node_id == 3002 else node
        for node in cluster.facts().nodes
    ]
    step = next_step(cluster.facts(nodes=nodes), GOALS[goal])
    assert step.action is Action.WAIT
    assert "the quorum would have no majority without controller 3002: controller 3001 is down" in step.reasons[-1]


@pytest.mark.parametrize(("accept", "action"), [
    ([], Action.WAIT), (["no-spare-replica:order"], Action.WAIT), (["no-spare-replica:orders:1"], Action.WAIT),
    (["no-spare-replica:orders"], Action.CHANGE), (["no-spare-replica:orders:0"], Action.CHANGE),
    (["no-spare-replica"], Action.CHANGE),
])  # fmt: skip
def test_nothing_begins_until_a_partition_without_a_spare_replica_is_accepted(accept, action):
    tight = without_spare_replica([Partition("orders", 0, 1, [1, 2], [1, 2], 2)], Acceptances(accept))
    step = next_step(Cluster().facts(without_spare=tight), FORWARD)
    assert step.action is action
    assert action is Action.CHANGE or 'accept = ["no-spare-replica:orders"]' in step.reasons[0]


def test_zookeeper_is_not_taken_from_controllers_that_reject_pykraft():
    cluster = Cluster()
    cluster.go(FORWARD, 6)
    cluster.modes |= dict.fromkeys((3000, 3001, 3002), Mode.ZOOKEEPER)
    assert next_step(cluster.facts(is_rejected=True), ROLLBACK).action is Action.WAIT
