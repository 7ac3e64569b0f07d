"""Plans the jobs that bring ZooKeeper up to the image: a full reconciliation, or one write of the merged changes."""

from pykraft.core.controller.migration_differences import DifferencePolicy
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.effects import Reconcile, WriteZk
from pykraft.core.migration.entity_znodes import Spellings
from pykraft.core.migration.events import Written
from pykraft.core.migration.merged_changes import MergedChanges
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.core.migration.zk_contents import PasswordEncoder
from pykraft.core.migration.zk_planner import ZkPlanner


class PlanningError(Exception):
    """A bug has kept a change from being planned as ZooKeeper operations. A full reconciliation is due instead."""

    def __init__(self, defect: Exception) -> None:
        super().__init__(
            f"a change cannot be written to ZooKeeper ({type(defect).__name__}: {defect}): a full reconciliation"
            " follows; please report this bug"
        )
        self.defect = defect


class MergedWrites:
    """Turns the `changes` that one leader has not written yet into ZooKeeper jobs."""

    def __init__(self, passwords: PasswordEncoder, differences: DifferencePolicy) -> None:
        self.changes = MergedChanges()
        self.job_offset = -1
        """The metadata offset that ZooKeeper reflects once the latest job succeeds."""
        self._passwords = passwords
        self._differences = differences
        self._spellings: Spellings = {}
        """The user and client znodes with non-standard escaping that the last reconciliation found."""

    @property
    def is_due(self) -> bool:
        """Whether a reconciliation or a change waits for its job."""
        return self.changes.needs_reconcile or self.changes.has_changes

    def planner(self, leadership: ZkMigrationLeadershipState, *, reconciled: bool = False) -> ZkPlanner:
        epoch = leadership.kraft_controller_epoch
        return ZkPlanner(epoch, self._passwords, reconciled, differences=self._differences, spellings=self._spellings)

    def reconcile(self, job: int, image: MetadataImage, leadership: ZkMigrationLeadershipState) -> Reconcile:
        """Return a full reconciliation, which covers all changes so far."""
        self.changes.on_reconcile_started()
        self.job_offset = image.offset
        return Reconcile(job, leadership, image.offset, image.epoch)

    def next_job(
        self, job: int, image: MetadataImage, leadership: ZkMigrationLeadershipState
    ) -> Reconcile | WriteZk | None:
        """Return the job that covers all changes so far, or None if they need no write. Raises PlanningError."""
        if self.changes.needs_reconcile:
            return self.reconcile(job, image, leadership)
        if (write := self.changes.take()) is None:
            return None
        if write.may_leave_an_acl(image):
            return self.reconcile(job, image, leadership)
        try:
            operations = self.planner(leadership, reconciled=write.follows_reconcile).delta(image, write.delta)
        except Exception as error:  # Whatever it is, no change may be lost, and brokers are still sent it.
            self.changes.needs_reconcile = True
            raise PlanningError(error) from error
        if not operations:
            return None
        self.job_offset = image.offset
        return WriteZk(job, leadership.with_offset(image.offset, image.epoch), operations)

    def on_written(self, event: Written) -> None:
        if event.spellings is not None:
            self._spellings = event.spellings
