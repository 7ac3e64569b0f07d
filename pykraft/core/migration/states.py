"""States of the migration driver, the moves between them, and what is remembered about leadership in ZooKeeper.

Source: metadata/src/main/java/org/apache/kafka/metadata/migration/{MigrationDriverState,KRaftMigrationDriver,
ZkMigrationLeadershipState}.java (Kafka 3.9).
"""

from enum import Enum
from typing import Final

import msgspec

from pykraft.zookeeper import znodes
from pykraft.zookeeper.port import UNKNOWN_VERSION


class MigrationDriverState(Enum):
    """The state of the migration driver. The values appear in `migration_state` events."""

    UNINITIALIZED = "UNINITIALIZED"
    """The node has started, and has not read `/migration` yet."""
    INACTIVE = "INACTIVE"
    """The node writes nothing: it is a standby, has lost `/controller`, or has a log that cannot be migrated."""
    WAIT_FOR_CONTROLLER_QUORUM = "WAIT_FOR_CONTROLLER_QUORUM"
    """The leader waits until its log matches `/migration` and, before the initial copy, until all voters are ready."""
    WAIT_FOR_BROKERS = "WAIT_FOR_BROKERS"
    """The leader waits until all brokers that ZooKeeper knows have registered, and the znodes can be copied."""
    BECOME_CONTROLLER = "BECOME_CONTROLLER"
    """The leader claims `/controller` and raises `/controller_epoch`, which deposes the previous controller."""
    ZK_MIGRATION = "ZK_MIGRATION"
    """The leader copies the metadata from ZooKeeper into the log. Leaders after a committed copy skip this state."""
    SYNC_KRAFT_TO_ZK = "SYNC_KRAFT_TO_ZK"
    """The leader makes ZooKeeper equal to the image, since the last changes may not have been written there."""
    KRAFT_CONTROLLER_TO_BROKER_COMM = "KRAFT_CONTROLLER_TO_BROKER_COMM"
    """The leader sends all metadata to the ZooKeeper-mode brokers, in UpdateMetadata and LeaderAndIsr requests."""
    DUAL_WRITE = "DUAL_WRITE"
    """Each committed change is written to ZooKeeper and sent to the ZooKeeper-mode brokers."""


class Trigger(Enum):
    """The cause of a transition. The values label the arrows of the state diagram."""

    MIGRATION_STATE_READ = "/migration was read"
    QUORUM_LED = "this node leads the quorum"
    CONTROLLERS_READY = "every controller is ready to migrate"
    BROKERS_READY = "every broker has registered"
    COPY_FOUND = "the log holds a copy already"
    CLAIMED = "ZooKeeper is claimed for the first time"
    CLAIMED_AGAIN = "ZooKeeper is claimed, the copy was made before"
    COPIED = "the copy is committed"
    RECONCILED = "ZooKeeper equals the log"
    BROKERS_INFORMED = "the brokers were sent everything"
    TERM_ENDED = "this node's term is over"
    """The KRaft leader or epoch changed, another controller took over ZooKeeper, or the log cannot be migrated."""


_S, _T = MigrationDriverState, Trigger

TRANSITIONS: Final[dict[MigrationDriverState, dict[Trigger, MigrationDriverState]]] = {
    _S.UNINITIALIZED: {
        _T.MIGRATION_STATE_READ: _S.INACTIVE,
    },
    _S.INACTIVE: {
        _T.QUORUM_LED: _S.WAIT_FOR_CONTROLLER_QUORUM,
    },
    _S.WAIT_FOR_CONTROLLER_QUORUM: {
        _T.CONTROLLERS_READY: _S.WAIT_FOR_BROKERS,
        _T.COPY_FOUND: _S.BECOME_CONTROLLER,
        _T.TERM_ENDED: _S.INACTIVE,
    },
    _S.WAIT_FOR_BROKERS: {
        _T.BROKERS_READY: _S.BECOME_CONTROLLER,
        _T.TERM_ENDED: _S.INACTIVE,
    },
    _S.BECOME_CONTROLLER: {
        _T.CLAIMED: _S.ZK_MIGRATION,
        _T.CLAIMED_AGAIN: _S.SYNC_KRAFT_TO_ZK,
        _T.TERM_ENDED: _S.INACTIVE,
    },
    _S.ZK_MIGRATION: {
        _T.COPIED: _S.SYNC_KRAFT_TO_ZK,
        _T.TERM_ENDED: _S.INACTIVE,
    },
    _S.SYNC_KRAFT_TO_ZK: {
        _T.RECONCILED: _S.KRAFT_CONTROLLER_TO_BROKER_COMM,
        _T.TERM_ENDED: _S.INACTIVE,
    },
    _S.KRAFT_CONTROLLER_TO_BROKER_COMM: {
        _T.BROKERS_INFORMED: _S.DUAL_WRITE,
        _T.TERM_ENDED: _S.INACTIVE,
    },
    _S.DUAL_WRITE: {
        _T.TERM_ENDED: _S.INACTIVE,
    },
}
"""The migration driver's transition table: the next state for each state and trigger."""


class IllegalTransitionError(Exception):
    """The migration driver has no transition for this state and trigger. Its state is unchanged."""

    def __init__(self, current: MigrationDriverState, trigger: Trigger) -> None:
        super().__init__(f"Invalid transition in migration driver from {current.name} on {trigger.name}")
        self.current = current
        self.trigger = trigger


def next_state(current: MigrationDriverState, trigger: Trigger) -> MigrationDriverState:
    """Return the state that follows `current` on `trigger`. Raises IllegalTransitionError."""
    if trigger not in TRANSITIONS[current]:
        raise IllegalTransitionError(current, trigger)
    return TRANSITIONS[current][trigger]


class ZkMigrationLeadershipState(msgspec.Struct, frozen=True, kw_only=True):
    """The migration's leadership and progress. The `kraft_*` fields are stored in `/migration`, the rest in memory.

    `migration_zk_version` and `controller_epoch_zk_version` are znode versions. They are −2 while unknown, so that a
    conditional write fails instead of matching any version.
    """

    kraft_controller_id: int = -1
    kraft_controller_epoch: int = -1
    kraft_metadata_offset: int = -1
    kraft_metadata_epoch: int = -1
    last_updated_time_ms: int = -1
    migration_zk_version: int = UNKNOWN_VERSION
    zk_controller_epoch: int = -1
    controller_epoch_zk_version: int = UNKNOWN_VERSION

    @property
    def initial_migration_complete(self) -> bool:
        return self.kraft_metadata_offset > 0

    @property
    def is_loss_accepted(self) -> bool:
        """Whether the operator has set `kraft_metadata_epoch` to 0 to let an older log overwrite ZooKeeper.

        No real record has epoch 0.
        """
        return self.kraft_metadata_epoch == 0

    @property
    def guards_against_older_logs(self) -> bool:
        return self.initial_migration_complete and not self.is_loss_accepted

    def with_leader(self, node_id: int, epoch: int) -> ZkMigrationLeadershipState:
        """Return a copy with a new KRaft leader, whose ZooKeeper controller epoch is not known yet."""
        return msgspec.structs.replace(
            self,
            kraft_controller_id=node_id,
            kraft_controller_epoch=epoch,
            zk_controller_epoch=-1,
            controller_epoch_zk_version=UNKNOWN_VERSION,
        )

    def with_offset(self, offset: int, epoch: int) -> ZkMigrationLeadershipState:
        return msgspec.structs.replace(self, kraft_metadata_offset=offset, kraft_metadata_epoch=epoch)

    def with_migration_version(self, version: int) -> ZkMigrationLeadershipState:
        return msgspec.structs.replace(self, migration_zk_version=version)

    def with_zk_controller(self, epoch: int, epoch_zk_version: int) -> ZkMigrationLeadershipState:
        return msgspec.structs.replace(self, zk_controller_epoch=epoch, controller_epoch_zk_version=epoch_zk_version)

    def encode(self) -> bytes:
        """The JSON of `/migration`."""
        return znodes.encode_migration(
            kraft_controller_id=self.kraft_controller_id,
            kraft_controller_epoch=self.kraft_controller_epoch,
            kraft_metadata_offset=self.kraft_metadata_offset,
            kraft_metadata_epoch=self.kraft_metadata_epoch,
        )


EMPTY: Final = ZkMigrationLeadershipState()
