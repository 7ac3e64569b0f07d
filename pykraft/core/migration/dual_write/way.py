"""The interface between the migration driver and the two ways of dual writing."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.effects import Effect, Reconcile, WriteZk
from pykraft.core.migration.events import JobFailed, Written
from pykraft.core.migration.states import ZkMigrationLeadershipState


class Reaction(NamedTuple):
    """The effects of an event. With `polls`, the driver looks for its next job at once, even during a backoff."""

    effects: Sequence[Effect] = ()
    polls: bool = False
    retry_reason: str | None = None
    """If set, the driver reports this reason for waiting, and sets its timer for a retry."""


class DualWriteWay(Protocol):
    """Orders the ZooKeeper writes and the broker requests of one leader. A `delta` of None means any change."""

    @property
    def is_behind(self) -> bool:
        """Whether ZooKeeper lacks a change that no running job is writing."""

    @property
    def awaits_repair(self) -> bool:
        """Whether ZooKeeper has rejected an entity that is still to be written. The driver's backoff then goes on."""

    def on_retry_due(self) -> None:
        """Note that the driver's timer has fired, or that ZooKeeper has reconnected."""

    def on_change_during_sync(self, image: MetadataImage, delta: MetadataDelta | None) -> Reaction:
        """Note a change that was committed after the copy and before DUAL_WRITE."""

    def on_change(
        self, image: MetadataImage, delta: MetadataDelta | None, leadership: ZkMigrationLeadershipState
    ) -> Reaction:
        """Take a change that was committed in DUAL_WRITE."""

    def next_job(
        self, job: int, image: MetadataImage, leadership: ZkMigrationLeadershipState
    ) -> Reconcile | WriteZk | None:
        """Return the job that is due in DUAL_WRITE, if any, with the number `job`. Raises PlanningError."""

    def on_written(self, event: Written, *, is_reconcile: bool) -> Reaction:
        """Handle the end of the sync, or of a job from `next_job`."""

    def on_failed(self, event: JobFailed) -> Reaction:
        """Handle the failure of a job from `next_job`."""
