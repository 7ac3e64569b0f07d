"""Kafka's way of dual writing, for `like_kafka`.

Each change is written to ZooKeeper by itself, and is sent to the brokers only afterwards. A change that ZooKeeper
rejects is dropped. Only the changes that precede DUAL_WRITE, or that overflow the queue, are merged.

Source: MetadataChangeEvent in KRaftMigrationDriver.java (Kafka 3.9).
"""

from typing import Final

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration import effects, events
from pykraft.core.migration.dual_write.merged_writes import MergedWrites
from pykraft.core.migration.dual_write.way import Reaction
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.core.migration.write_queue import WriteQueue

REJECTIONS: Final = (events.ZkFailure.AUTH, events.ZkFailure.REFUSED, events.ZkFailure.REPRODUCED)
"""The ZooKeeper write failures after which Kafka's controller drops a change instead of retrying."""


class KafkasWay:
    """The `DualWriteWay` that queues one ZooKeeper write for each change, and holds its requests until then."""

    def __init__(self, writes: MergedWrites) -> None:
        self._writes = writes
        self._queue = WriteQueue()

    @property
    def is_behind(self) -> bool:
        return self._writes.is_due or self._queue.has_changes

    @property
    def awaits_repair(self) -> bool:
        return False

    def on_retry_due(self) -> None:
        """Do nothing: a failed write is either dropped or still queued."""

    def on_change_during_sync(self, image: MetadataImage, delta: MetadataDelta | None) -> Reaction:
        return Reaction()

    def on_change(
        self, image: MetadataImage, delta: MetadataDelta | None, leadership: ZkMigrationLeadershipState
    ) -> Reaction:
        """Queue a change's ZooKeeper write and broker requests, planning both now while `image` matches the change."""
        if delta is None or self._queue.is_full:
            self._queue = WriteQueue()
            self._writes.changes.needs_reconcile = True
            return Reaction([effects.SendFullRpcs(leadership.zk_controller_epoch)], polls=True)
        self._queue.add(self._writes.planner(leadership).delta(image, delta), image.offset, image.epoch)
        return Reaction([effects.HoldDeltaRpcs(delta, leadership.zk_controller_epoch)], polls=True)

    def next_job(
        self, job: int, image: MetadataImage, leadership: ZkMigrationLeadershipState
    ) -> effects.Reconcile | effects.WriteZk | None:
        if (of_older_changes := self._writes.next_job(job, image, leadership)) is not None:
            return of_older_changes
        return self._queue.start(job, leadership) if self._queue.has_changes else None

    def on_written(self, event: events.Written, *, is_reconcile: bool) -> Reaction:
        return Reaction([self._queue.on_written()] if self._queue.has_started(event.job) else [])

    def on_failed(self, event: events.JobFailed) -> Reaction:
        if not self._queue.has_started(event.job):
            self._writes.changes.on_job_failed(in_dual_write=True)
            return Reaction()
        is_dropped = event.failure is events.ZkFailure.FENCED or event.failure in REJECTIONS
        if is_dropped and (release := self._queue.on_rejected()) is not None:
            return Reaction([release], polls=True)
        return Reaction()
