"""A cluster model whose nodes execute each step of a migration at once."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec

from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_controller_record import ControllerEndpoint, RegisterControllerRecord
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState
from pykraft.toolkit.migration.orchestrator.decisions.steps import Action, Phase, Step, next_step
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.status import StatusFacts, ZooKeeperFacts
from pykraft.zookeeper.znodes import Controller
from tests.toolkit.migration.images import broker, image_of

BROKERS: Final = (0, 1, 2)
CONTROLLERS: Final = (3000, 3001, 3002)
STEPS_MAX: Final = 50
TO_KRAFT: Final = [
    *(f"quorum {node_id} MIGRATION" for node_id in CONTROLLERS),
    "dual-write 0 MIGRATION",
    "dual-write 2 MIGRATION",
    "dual-write 1 MIGRATION",
    "kraft-brokers 0 KRAFT",
    "kraft-brokers 1 KRAFT",
    "kraft-brokers 2 KRAFT",
    "finalized 3001 KRAFT",
    "finalized 3002 KRAFT",
    "finalized 3000 KRAFT",
]
"""The expected restarts of a migration.

The ZooKeeper controller (1) is the last to enter migration mode, and the quorum leader (3000) the last to leave it.
"""


@dataclass
class Cluster:
    """A cluster model in which each migration step takes effect immediately."""

    modes: dict[int, Mode] = field(default_factory=lambda: dict.fromkeys((*BROKERS, *CONTROLLERS), Mode.ZOOKEEPER))
    state: ZkMigrationState = ZkMigrationState.PRE_MIGRATION
    holder: Controller | None = field(default_factory=lambda: Controller(broker_id=1, kraft_controller_epoch=-1))
    due: int | None = None
    down: int | None = None
    """The id of a node that failed to start with its new settings. It stays down until they change again."""
    done: list[str] = field(default_factory=list)

    @property
    def has_quorum(self) -> bool:
        running = [node_id for node_id in CONTROLLERS if self.modes[node_id] > 0 and node_id != self.down]
        return len(running) > len(CONTROLLERS) // 2

    def facts(self, **other: Any) -> ClusterState:
        kinds = dict.fromkeys(BROKERS, Kind.BROKER) | dict.fromkeys(CONTROLLERS, Kind.CONTROLLER)
        nodes = [
            NodeState(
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
        facts = ClusterState(nodes=nodes, status=self.status(zookeeper), no_leader="nobody leads", zookeeper=zookeeper)
        if self.down in BROKERS:
            facts = msgspec.structs.replace(facts, under_replicated={"orders-0": [self.down]})
        return msgspec.structs.replace(facts, **other)

    @property
    def migration(self) -> ZkMigrationLeadershipState | None:
        if self.holder is None or not self.holder.is_kraft:
            return None
        return ZkMigrationLeadershipState(kraft_controller_id=3000, kraft_controller_epoch=1, kraft_metadata_offset=99)

    def status(self, zookeeper: ZooKeeperFacts) -> StatusFacts | None:
        if not self.has_quorum:
            return None
        registered = [
            broker(node_id, zk=self.modes[node_id] is Mode.MIGRATION)
            for node_id in BROKERS
            if self.modes[node_id] is not Mode.ZOOKEEPER and node_id != self.down
        ]
        image = image_of(self.state, *registered)
        for node_id in CONTROLLERS:
            end = ControllerEndpoint("CONTROLLER", "c", node_id)
            is_ready = self.modes[node_id] is Mode.MIGRATION
            image.apply(
                RegisterControllerRecord(controller_id=node_id, zk_migration_ready=is_ready, end_points=[end]), 99, 1
            )
        return StatusFacts(
            image=image,
            leader_id=3001 if self.down == 3000 else 3000,
            voters=dict.fromkeys(CONTROLLERS, 0),
            zookeeper=zookeeper,
            expected=frozenset(BROKERS),
        )

    def execute(self, step: Step) -> None:
        if step.action is Action.RELEASE:
            assert not any(self.modes[node_id] for node_id in CONTROLLERS), "a controller could claim it again"
            self.holder = Controller(broker_id=1, kraft_controller_epoch=-1)
            self.done.append("release")
            return
        assert step.node is not None
        node_id, self.due = step.node.node_id, None
        self.modes[node_id] = step.mode
        self.done.append(f"{step.phase} {node_id} {step.mode.name}")
        modes = {self.modes[each] for each in BROKERS}
        is_whole = self.has_quorum and self.down is None
        if self.state is ZkMigrationState.PRE_MIGRATION and is_whole and modes == {Mode.MIGRATION}:
            self.state = ZkMigrationState.MIGRATION
            self.holder = Controller(broker_id=3000, kraft_controller_epoch=1)
        if all(self.modes[each] is Mode.KRAFT for each in CONTROLLERS):
            self.state = ZkMigrationState.POST_MIGRATION

    def go(self, phases: Sequence[Phase], steps: int = STEPS_MAX) -> Step:
        """Execute up to `steps` steps, stopping early at WAIT or DONE, and return the next step."""
        for _ in range(steps):
            step = next_step(self.facts(), phases)
            if step.action in (Action.WAIT, Action.DONE):
                return step
            self.execute(step)
        return next_step(self.facts(), phases)


def ready_for_the_copy(level: int = 14, **changes: Any) -> ClusterState:
    """Return a state with all nodes in migration mode, at metadata.version `level` (by default 3.6-IV2)."""
    facts = Cluster(dict.fromkeys((*BROKERS, *CONTROLLERS), Mode.MIGRATION), **changes).facts()
    assert facts.status is not None
    facts.status.image.apply(FeatureLevelRecord(name="metadata.version", feature_level=level), 100, 1)
    return facts
