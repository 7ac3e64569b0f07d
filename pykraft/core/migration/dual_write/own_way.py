"""pykraft's way of dual writing.

* A change waits for ZooKeeper only if a broker needs ZooKeeper to apply it, and later changes wait behind it (see
  `held_changes`). While no such change waits, partitions get new leaders even if ZooKeeper is unreachable.
* Changes that are committed during a write are merged into one delta, and a failed write is followed by a full
  reconciliation. So no change is lost, and memory use is bounded.
* An entity that ZooKeeper rejects holds back no other (see `rejected_entities`). Later writes leave it out, because
  they would build on its missing change, and they keep the offset in `/migration`. Reconciliations retry it, with the
  driver's backoff. The first one without a rejection moves `/migration` again.
"""

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration import effects, events
from pykraft.core.migration.claim_record import LogPosition
from pykraft.core.migration.dual_write.merged_writes import MergedWrites
from pykraft.core.migration.dual_write.way import Reaction
from pykraft.core.migration.held_changes import HeldChanges
from pykraft.core.migration.rejected_entities import entity_of
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.zookeeper import paths


class OwnWay:
    """The `DualWriteWay` that merges ZooKeeper writes, and sends most changes to the brokers at once."""

    def __init__(self, writes: MergedWrites, held: HeldChanges) -> None:
        self._writes = writes
        self._held = held
        self._rejected: dict[str, str] = {}
        """The reason for each entity that ZooKeeper has rejected, in the last reconciliation or since."""

    @property
    def is_behind(self) -> bool:
        return self._writes.is_due or self.awaits_repair

    @property
    def awaits_repair(self) -> bool:
        return bool(self._rejected)

    def on_retry_due(self) -> None:
        self._writes.changes.needs_reconcile |= self.awaits_repair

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
        if isinstance(due, effects.WriteZk) and self._rejected:
            if self._held.awaits_write and any(map(self._has_untried_config, self._rejected)):
                return self._writes.reconcile(job, image, leadership)  # The znode may have been repaired.
            others = [each for each in due.operations if entity_of(each) not in self._rejected]
            due = effects.WriteZk(job, leadership, others, LogPosition.of(due.state)) if others else None
        if due is None:
            self._held.on_written(image.offset)  # Changes that undo each other need no write.
        return due

    def on_written(self, event: events.Written, *, is_reconcile: bool) -> Reaction:
        """Release the job's changes to the brokers, even those of rejected entities, and schedule the retry."""
        unwritten_topic_reasons = [
            reason
            for entity, reason in event.rejected.items()
            if paths.topic_of(entity) and (entity not in self._rejected or self._has_untried_config(entity))
        ]
        reports: list[effects.Effect] = []
        if self._release_changes_of_job() and unwritten_topic_reasons:
            reports.append(effects.ReportUnwrittenRelease(self._writes.job_offset, unwritten_topic_reasons[0]))
        reason = next(iter(event.rejected.values()), None)
        if is_reconcile or not self._rejected:
            self._rejected = dict(event.rejected)
            return Reaction(reports, retry_reason=reason)
        self._rejected |= event.rejected
        if reason is not None:  # The timer is already set, and setting it again would postpone the retry.
            reports.append(effects.ReportWaiting(reason))
        return Reaction(reports)

    def on_failed(self, event: events.JobFailed) -> Reaction:
        """Request a reconciliation. If ZooKeeper has responded, the brokers get the job's changes all the same."""
        self._writes.changes.on_job_failed(in_dual_write=True)
        if event.failure is events.ZkFailure.CONNECTION:
            return Reaction()
        has_released = self._release_changes_of_job()
        reports = [effects.ReportUnwrittenRelease(self._writes.job_offset, event.reason)] if has_released else []
        return Reaction(reports, polls=self._held.awaits_write)  # The changes since then get their own attempt.

    def _has_untried_config(self, entity: str) -> bool:
        """Return whether an entity is a topic with a config change or a deletion that no finished job has covered."""
        topic = paths.topic_of(entity)
        return topic is not None and self._held.lacks_config(topic)

    def _release_changes_of_job(self) -> bool:
        """Let the brokers have the changes that the latest job covered. Return whether any of them was held."""
        held_from_offset = self._held.first_offset
        self._held.on_written(self._writes.job_offset)
        self._held.on_response(self._writes.job_offset)
        return self._held.first_offset != held_from_offset
