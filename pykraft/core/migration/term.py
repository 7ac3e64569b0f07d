"""The part of the migration driver's state that ends with a KRaft leader's term."""

from pykraft.core.controller.migration_differences import Difference, DifferencePolicy
from pykraft.core.migration.dual_write.kafkas_way import KafkasWay
from pykraft.core.migration.dual_write.merged_writes import MergedWrites
from pykraft.core.migration.dual_write.own_way import OwnWay
from pykraft.core.migration.dual_write.way import DualWriteWay
from pykraft.core.migration.held_changes import HeldChanges
from pykraft.core.migration.zk_contents import PasswordEncoder


class Term:
    """The driver's state from one leader change to the next. The driver replaces it whole, and resets no field."""

    def __init__(self, passwords: PasswordEncoder, differences: DifferencePolicy, *, may_lead: bool) -> None:
        self.may_lead = may_lead
        """Whether this node leads the quorum, and has not given up the migration."""
        self.registered_at_check: set[int] = set()
        """The brokers that were registered with this controller at the last successful check of /brokers/ids."""
        self.reads_migration_next = False
        """Whether the next poll reads a `/migration` again that the driver has objected to."""
        self.writes = MergedWrites(passwords, differences)
        self.held_changes = HeldChanges()
        self.paused_from_offset: int | None = None
        """The offset in the last PauseRpcs effect."""
        as_kafka = differences.as_kafka(Difference.ZOOKEEPER_FIRST)
        self.way: DualWriteWay = KafkasWay(self.writes) if as_kafka else OwnWay(self.writes, self.held_changes)
