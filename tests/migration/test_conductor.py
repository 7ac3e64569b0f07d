"""What comes next in a conducted migration: the whole way and back, from every point, and what each gate waits for."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
import pytest

from pykraft.image.model import ZkMigrationState
from pykraft.migration.states import ZkMigrationLeadershipState
from pykraft.ops.orchestrator.node_properties import Kind, Mode
from pykraft.ops.orchestrator.steps import BACK, FORWARD, Do, Facts, Leg, Node, Step, next_step
from pykraft.ops.status import StatusFacts, ZooKeeperFacts
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_controller_record import ControllerEndpoint, RegisterControllerRecord
from pykraft.zookeeper.znodes import Controller
from tests.migration.test_status import broker, image_of

BROKERS: Final = (0, 1, 2)
CONTROLLERS: Final = (3000, 3001, 3002)
STEPS_MAX: Final = 50
TO_KRAFT: Final = [
    *(f"quorum {node_id} MIGRATION" for node_id in CONTROLLERS),
    "dual-write 0 MIGRATION", "dual-write 2 MIGRATION", "dual-write 1 MIGRATION",
    "kraft-brokers 0 KRAFT", "kraft-brokers 1 KRAFT", "kraft-brokers 2 KRAFT",
    "finalized 3001 KRAFT", "finalized 3002 KRAFT", "finalized 3000 KRAFT",
]  # fmt: skip
"""ZooKeeper's controller is broker 1, and 3000 leads the quorum: they come last."""


@dataclass
class Cluster:
    """Nodes that do at once what a migration's step has them do."""

    modes: dict[int, Mode] = field(default_factory=lambda: dict.fromkeys((*BROKERS, *CONTROLLERS), Mode.ZOOKEEPER))
    state: ZkMigrationState = ZkMigrationState.PRE_MIGRATION
    holder: Controller | None = field(default_factory=lambda: Controller(broker_id=1, kraft_controller_epoch=-1))
    due: int | None = None
    down: int | None = None
    """A node that did not start with its new settings, until it gets others."""
    done: list[str] = field(default_factory=list)

    @property
    def has_quorum(self) -> bool:
        running = [node_id for node_id in CONTROLLERS if self.modes[node_id] > 0 and node_id != self.down]
        return len(running) > len(CONTROLLERS) // 2

    def facts(self, **other: Any) -> Facts:
        kinds = dict.fromkeys(BROKERS, Kind.BROKER) | dict.fromkeys(CONTROLLERS, Kind.CONTROLLER)
        nodes = [
            Node(
                node_id,
                kind,
                self.modes[node_id],
                node_id == self.due,
                runs=(self.modes[node_id] > 0 or node_id < 3000) and node_id != self.down,
            )
            for node_id, kind in kinds.items()
        ]
        running = [node_id for node_id in BROKERS if node_id != self.down]
        in_zookeeper = {node_id: "" for node_id in running if self.modes[node_id] is not Mode.KRAFT}
        zookeeper = ZooKeeperFacts(
            brokers=in_zookeeper,
            not_ready=[node_id for node_id in BROKERS if self.modes[node_id] is Mode.ZOOKEEPER],
            controller=self.holder,
            migration=self.migration,
        )
        facts = Facts(nodes=nodes, status=self.status(zookeeper), no_leader="nobody leads", zookeeper=zookeeper)
        if self.down in BROKERS:
            facts = msgspec.structs.replace(facts, out_of_sync={"orders-0": [self.down]})
        return msgspec.structs.replace(facts, **other)

    @property
    def migration(self) -> ZkMigrationLeadershipState | None:
        if self.holder is None or not self.holder.is_kraft:
            return None
        return ZkMigrationLeadershipState(kraft_controller_id=3000, kraft_controller_epoch=1, kraft_metadata_offset=9)

    def status(self, zookeeper: ZooKeeperFacts) -> StatusFacts | None:
        if not self.has_quorum:
            return None
        registered = [broker(node_id, zk=self.modes[node_id] is Mode.MIGRATION) for node_id in BROKERS
                      if self.modes[node_id] is not Mode.ZOOKEEPER and node_id != self.down]  # fmt: skip
        image = image_of(self.state, *registered)
        for node_id in CONTROLLERS:
            end = ControllerEndpoint("CONTROLLER", "c", node_id)
            is_ready = self.modes[node_id] is Mode.MIGRATION
            image.apply(
                RegisterControllerRecord(controller_id=node_id, zk_migration_ready=is_ready, end_points=[end]), 99, 1
            )
        return StatusFacts(
            image=image, leader_id=3000, voters=dict.fromkeys(CONTROLLERS, 0), zookeeper=zookeeper,
            expected=frozenset(BROKERS),
        )  # fmt: skip

    def carry_out(self, step: Step) -> None:
        if step.do is Do.RELEASE:
            assert not any(self.modes[node_id] for node_id in CONTROLLERS), "a controller could claim it again"
            self.holder = Controller(broker_id=1, kraft_controller_epoch=-1)
            self.done.append("release")
            return
        assert step.node is not None
        node_id, self.due = step.node.node_id, None
        self.modes[node_id] = step.mode
        self.done.append(f"{step.leg} {node_id} {step.mode.name}")
        modes = {self.modes[each] for each in BROKERS}
        is_whole = self.has_quorum and self.down is None
        if self.state is ZkMigrationState.PRE_MIGRATION and is_whole and modes == {Mode.MIGRATION}:
            self.state = ZkMigrationState.MIGRATION
            self.holder = Controller(broker_id=3000, kraft_controller_epoch=1)
        if all(self.modes[each] is Mode.KRAFT for each in CONTROLLERS):
            self.state = ZkMigrationState.POST_MIGRATION

    def go(self, legs: Sequence[Leg], steps: int = STEPS_MAX) -> Step:
        """The step after `steps`, or that at which it ends before."""
        for _ in range(steps):
            step = next_step(self.facts(), legs)
            if step.do in (Do.WAIT, Do.DONE):
                return step
            self.carry_out(step)
        return next_step(self.facts(), legs)


def test_the_whole_way() -> None:
    cluster = Cluster()
    step = cluster.go(FORWARD)
    assert step.do is Do.DONE, step.reasons
    assert cluster.done == TO_KRAFT
    assert cluster.state is ZkMigrationState.POST_MIGRATION


@pytest.mark.parametrize("legs", range(1, len(FORWARD) + 1))
def test_it_ends_at_the_stage_that_is_wanted(legs: int) -> None:
    cluster = Cluster()
    assert cluster.go(FORWARD[:legs]).do is Do.DONE
    assert cluster.done[-1].startswith(FORWARD[legs - 1].name)
    assert len(cluster.done) == 3 * legs


@pytest.mark.parametrize("steps", range(len(TO_KRAFT)))
def test_back_from_every_point(steps: int) -> None:
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    was_claimed = cluster.migration is not None
    cluster.done.clear()
    step = cluster.go(BACK)
    assert step.do is Do.DONE, step.reasons
    assert set(cluster.modes.values()) == {Mode.ZOOKEEPER}
    assert cluster.done.count("release") == was_claimed
    assert len(cluster.done) == len(set(cluster.done))


@pytest.mark.parametrize("steps", range(len(TO_KRAFT) - 1))
def test_back_when_a_node_does_not_start_with_its_new_settings(steps: int) -> None:
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    failing = next_step(cluster.facts(), FORWARD)
    assert failing.node is not None
    cluster.down = failing.node.node_id
    cluster.carry_out(failing)
    assert next_step(cluster.facts(), FORWARD).do is Do.WAIT
    while (step := next_step(cluster.facts(), BACK)).do in (Do.CHANGE, Do.RELEASE):
        if step.node is not None and step.node.node_id == cluster.down:
            cluster.down = None
        cluster.carry_out(step)
    assert step.do is Do.DONE, step.reasons
    assert set(cluster.modes.values()) == {Mode.ZOOKEEPER}


@pytest.mark.parametrize(("steps", "mode"), [(0, Mode.ZOOKEEPER), (3, Mode.ZOOKEEPER), (6, Mode.MIGRATION)])
def test_back_when_the_restart_of_a_node_fails(steps: int, mode: Mode) -> None:
    """In migration mode it may fail each time, and that is needed after the copy only."""
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    failing = next_step(cluster.facts(), FORWARD)
    assert failing.node is not None
    cluster.down = cluster.due = failing.node.node_id
    cluster.modes[cluster.due] = failing.mode
    step = next_step(cluster.facts(), BACK)
    assert step.node is not None
    assert (step.do, step.node.node_id, step.mode) == (Do.CHANGE, cluster.due, mode)


def test_a_broker_that_is_registered_is_not_down() -> None:
    """`check` may fail for another reason."""
    cluster = Cluster()
    cluster.go(FORWARD, 7)
    nodes = [msgspec.structs.replace(node, runs=node.node_id != 0) for node in cluster.facts().nodes]
    assert next_step(cluster.facts(nodes=nodes), BACK).do is Do.WAIT


def test_there_is_no_way_back_from_the_end() -> None:
    cluster = Cluster()
    cluster.go(FORWARD)
    step = next_step(cluster.facts(), BACK)
    assert (step.do, step.reasons) == (Do.REFUSE, ("the migration is finalized: there is no way back",))


@pytest.mark.parametrize("legs", [FORWARD, BACK])
@pytest.mark.parametrize("steps", range(len(TO_KRAFT)))
def test_a_change_that_was_interrupted_comes_first(steps: int, legs: Sequence[Leg]) -> None:
    """Its node may be down, and be what its partitions lack."""
    cluster = Cluster()
    step = cluster.go(FORWARD, steps)
    assert step.node is not None
    cluster.due = step.node.node_id
    cluster.modes[cluster.due] = step.mode
    again = next_step(cluster.facts(out_of_sync={"orders-0": [cluster.due]}), legs)
    assert again.node is not None
    assert (again.do, again.node.node_id, again.is_urgent) == (Do.CHANGE, cluster.due, True)
    # On the way back a node does not go to KRaft mode any more: a controller could finalize the migration.
    assert again.mode is (min(step.mode, Mode.MIGRATION) if legs is BACK else step.mode)


@pytest.mark.parametrize(("runs", "expected"), [(True, Do.WAIT), (False, Do.CHANGE)])
def test_an_interrupted_change_waits_for_the_others_unless_its_node_is_down(runs: bool, expected: Do) -> None:
    """What was healthy when the change was begun need not be so when it is made again."""
    cluster = Cluster()
    cluster.go(FORWARD, 7)
    cluster.due = 0
    facts = cluster.facts(out_of_sync={"orders-0": [0, 2]})
    nodes = [msgspec.structs.replace(node, runs=runs or node.node_id != 0) for node in facts.nodes]
    assert next_step(msgspec.structs.replace(facts, nodes=nodes), FORWARD).do is expected


def test_only_one_process_conducts() -> None:
    step = next_step(Cluster().facts(conductor="host b, process 7"), FORWARD)
    assert (step.do, step.reasons) == (Do.WAIT, ("this migration is conducted already: host b, process 7",))


def stopped(facts: Facts) -> Facts:
    nodes = [msgspec.structs.replace(node, runs=node.node_id != 2) for node in facts.nodes]
    return msgspec.structs.replace(facts, nodes=nodes)


def without_node(facts: Facts) -> Facts:
    return msgspec.structs.replace(facts, nodes=[node for node in facts.nodes if node.node_id != 2])


def with_status(**changes: Any) -> Callable[[Facts], Facts]:
    def change(facts: Facts) -> Facts:
        assert facts.status is not None
        return msgspec.structs.replace(facts, status=msgspec.structs.replace(facts.status, **changes))

    return change


def with_zookeeper(**changes: Any) -> Callable[[Facts], Facts]:
    def change(facts: Facts) -> Facts:
        assert facts.zookeeper is not None
        return msgspec.structs.replace(facts, zookeeper=msgspec.structs.replace(facts.zookeeper, **changes))

    return change


def with_facts(**changes: Any) -> Callable[[Facts], Facts]:
    return lambda facts: msgspec.structs.replace(facts, **changes)


def as_after(steps: int) -> Callable[[Facts], Facts]:
    """What the controllers know is as it was after so many steps."""

    def change(facts: Facts) -> Facts:
        cluster = Cluster()
        cluster.go(FORWARD, steps)
        return msgspec.structs.replace(facts, status=cluster.facts().status)

    return change


@pytest.mark.parametrize(("steps", "change", "reason"), [
    (0, with_facts(blockers=["b.properties has no zookeeper.connect"]), "has no zookeeper.connect"),
    (0, with_facts(out_of_sync={"orders-0": [2]}), "orders-0 without a leader, or with a replica that is not in sync"),
    (0, stopped, "broker 2 does not run: its `check` fails"),
    (0, without_node, "broker 2 is registered and not in the plan: add or stop it"),
    (0, with_zookeeper(controller=None), "ZooKeeper has no controller"),
    (0, with_zookeeper(not_ready=[0, 2]), "broker 1 still runs in migration mode"),
    (3, with_facts(status=None), "nobody leads"),
    (3, with_status(voters={3000: 0, 3001: 0, 3002: 500}), "3002 is 500 records behind"),
    (4, with_zookeeper(brokers={1: "", 2: ""}), "broker 0 is not registered in ZooKeeper"),
    (4, as_after(3), "broker 0 is not registered with the controllers in migration mode"),
    (6, with_facts(missing=3), "ZooKeeper lacks 3 writes of the metadata log: `pykraft zk diff` names them"),
    (6, with_status(unwritten=2000), "ZooKeeper is 2000 records behind"),
    (7, with_facts(out_of_sync={"orders-0": [2]}), "orders-0 without a leader"),
    (8, as_after(7), "broker 1 is not registered with the controllers in KRaft mode"),
    (9, as_after(8), "kraft-brokers waiting: broker 2 is in ZooKeeper mode"),
    (9, with_facts(missing=3), "ZooKeeper lacks 3 writes"),
    (9, with_facts(reversible_until="Friday"), "you can go back until Friday"),
    (10, as_after(9), "controller 3001 has not registered since its restart: look in its log"),
    (10, stopped, "broker 2 does not run"),
])  # fmt: skip
def test_it_waits_until_the_cluster_can_bear_the_next_step(
    steps: int, change: Callable[[Facts], Facts], reason: str
) -> None:
    cluster = Cluster()
    assert cluster.go(FORWARD, steps).do is Do.CHANGE
    step = next_step(change(cluster.facts()), FORWARD)
    assert step.do is Do.WAIT
    assert reason in " ".join(step.reasons)


def test_zookeeper_is_not_taken_from_a_controller_that_leads() -> None:
    """`check` may fail for another reason than that the node does not run."""
    cluster = Cluster()
    cluster.go(FORWARD, 6)
    status = cluster.facts().status
    cluster.modes |= dict.fromkeys(CONTROLLERS, Mode.ZOOKEEPER)
    assert next_step(cluster.facts(status=status), BACK).reasons == (
        "a controller leads although `check` says that none runs",
    )
    assert next_step(cluster.facts(), BACK).do is Do.RELEASE


def test_nothing_delays_the_way_back_while_no_controller_leads() -> None:
    """The controllers held ZooKeeper, and too few of them are left to elect leaders of partitions."""
    cluster = Cluster()
    cluster.go(FORWARD, 6)
    for left in (2, 1):
        step = next_step(cluster.facts(status=None), BACK)  # None: it may only be this machine that reaches no leader
        assert not step.is_urgent
        cluster.carry_out(step)
        assert sum(cluster.modes[node_id] > 0 for node_id in CONTROLLERS) == left
    for _ in range(2):
        step = next_step(cluster.facts(out_of_sync={"orders-0": [2]}), BACK)
        assert step.is_urgent, step
        cluster.carry_out(step)
    assert cluster.done[-1] == "release"
    step = next_step(cluster.facts(out_of_sync={"orders-0": [2]}), BACK)
    assert step.do is Do.WAIT
    assert "restart those that have it" in step.reasons[-1], (
        "a broker may have lost the thread that reports who is in sync"
    )


def test_a_migration_that_is_being_finalized_is_not_held_up() -> None:
    """Its last change is always a moment ago."""
    cluster = Cluster()
    cluster.go(FORWARD, 10)
    assert next_step(cluster.facts(reversible_until="Friday"), FORWARD).do is Do.CHANGE


def ready_for_the_copy(level: int = 14, **changes: Any) -> Facts:
    """All nodes are in migration mode, at this level of metadata.version: 3.6-IV2."""
    facts = Cluster(dict.fromkeys((*BROKERS, *CONTROLLERS), Mode.MIGRATION), **changes).facts()
    assert facts.status is not None
    facts.status.image.apply(FeatureLevelRecord(name="metadata.version", feature_level=level), 100, 1)
    return facts


def test_an_election_is_the_remedy_for_old_controllers_that_do_not_copy() -> None:
    step = next_step(ready_for_the_copy(), FORWARD)
    assert (step.do, step.remedy) == (Do.WAIT, Do.ELECT)
    assert "Missing apiVersion from nodes" in step.reasons[0]


@pytest.mark.parametrize("changes", [
    pytest.param({"level": 15}, id="controllers register"),
    pytest.param({"down": 3002}, id="a controller is down"),
    pytest.param({"down": 2}, id="a broker is down"),
    pytest.param({"holder": Controller(broker_id=3000, kraft_controller_epoch=1)}, id="the copy has begun"),
])  # fmt: skip
def test_no_election_is_called_that_cannot_help(changes: dict[str, Any]) -> None:
    step = next_step(ready_for_the_copy(**changes), FORWARD)
    assert (step.do, step.remedy) == (Do.WAIT, None)
