"""pykraft's way of dual writing.

* A change waits for ZooKeeper only if a broker needs ZooKeeper to apply it, and later changes wait behind it (see
  `held_changes`). While no such change waits, partitions get new leaders even if ZooKeeper is unreachable.
* Changes that are committed during a write are merged into one delta, and a failed write is followed by a full
  reconciliation. So no change is lost, and memory use is bounded.
"""

from __future__ import annotations

from pykraft.image.delta import MetadataDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.migration import effects, events
from pykraft.migration.dual_write.merged_writes import MergedWrites
from pykraft.migration.dual_write.way import Reaction
from pykraft.migration.held_changes import HeldChanges
from pykraft.migration.states import ZkMigrationLeadershipState


class OwnWay:
    """The `DualWriteWay` that merges ZooKeeper writes, and sends most changes to the brokers at once."""

    def __init__(self, writes: MergedWrites, held: HeldChanges) -> None:
        self._writes = writes
        self._held = held

    @property
    def is_behind(self) -> bool:
        return self._writes.is_due

    def on_change_during_sync(self, image: MetadataImage, delta: MetadataDelta | None) -> Reaction:
        brokers_await_write = self._held.on_change(image, delta)
        return Reaction(polls=brokers_await_write)

    def on_change(
        self, image: MetadataImage, delta: MetadataDelta | None, leadership: ZkMigrationLeadershipState
    ) -> Reaction:
        brokers_await_write = self._held.on_change(image, delta)
        is_backing_off = self._writes.changes.needs_reconcile
        self._writes.changes.add(delta)
        epoch = leadership.zk_controller_epoch
        if delta is None:
            return Reaction([effects.SendFullRpcs(epoch)], polls=True)
        requests = [effects.SendDeltaRpcs(delta, epoch)] if delta.topics or delta.brokers else []
        return Reaction(requests, polls=brokers_await_write or not is_backing_off)

    def next_job(
        self, job: int, image: MetadataImage, leadership: ZkMigrationLeadershipState
    ) -> effects.Reconcile | effects.WriteZk | None:
        due = self._writes.next_job(job, image, leadership)
        if due is None:
            self._held.on_written(image.offset)  # Changes that undo each other need no write.
        return due

    def on_written(self, event: events.Written) -> Reaction:
        self._release_changes_of_job()
        return Reaction()

    def on_failed(self, event: events.JobFailed) -> Reaction:
        """Request a reconciliation. If ZooKeeper has responded, the brokers get the job's changes all the same."""
        self._writes.changes.on_job_failed(in_dual_write=True)
        if event.failure is events.ZkFailure.CONNECTION:
            return Reaction()
        has_released = self._release_changes_of_job()
        reports = [effects.ReportUnwrittenRelease(self._writes.job_offset, event.reason)] if has_released else []
        return Reaction(reports, polls=self._held.awaits_write)  # The changes since then get their own attempt.

    def _release_changes_of_job(self) -> bool:
        """Let the brokers have the changes that the latest job covered. Return whether any of them was held."""
        held_from_offset = self._held.first_offset
        self._held.on_written(self._writes.job_offset)
        self._held.on_response(self._writes.job_offset)
        return self._held.first_offset != held_from_offset
