"""The queue of ZooKeeper writes of `dual_write.kafkas_way`, with one write for each change."""

from collections import deque
from dataclasses import dataclass
from typing import Final

from pykraft.core.migration.effects import ReleaseRpcs, WriteZk
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.states import ZkMigrationLeadershipState

QUEUED_WRITES_MAX: Final = 10_000
"""The maximum number of changes queued for ZooKeeper. Beyond it, a full reconciliation runs instead."""


@dataclass(slots=True)
class _QueuedWrite:
    operations: list[ZkOperation]
    offset: int
    epoch: int
    job: int | None = None
    is_lost: bool = False


class WriteQueue:
    """A queue of ZooKeeper writes that run one at a time. Each change's broker requests wait for its write."""

    def __init__(self) -> None:
        self._writes: deque[_QueuedWrite] = deque()

    @property
    def has_changes(self) -> bool:
        return bool(self._writes)

    @property
    def is_full(self) -> bool:
        return len(self._writes) >= QUEUED_WRITES_MAX

    def add(self, operations: list[ZkOperation], offset: int, epoch: int) -> None:
        """Append the write of the change that ends at `offset` of the metadata log."""
        self._writes.append(_QueuedWrite(operations, offset, epoch))

    def start(self, job: int, leadership: ZkMigrationLeadershipState) -> WriteZk:
        """Return the job that writes the oldest change. The change stays in the queue, for a retry."""
        write = self._writes[0]
        write.job = job
        return WriteZk(job, leadership.with_offset(write.offset, write.epoch), write.operations)

    def has_started(self, job: int) -> bool:
        """Whether `job` is the number of the job that was started to write the oldest queued change."""
        return self.has_changes and self._writes[0].job == job

    def on_written(self) -> ReleaseRpcs:
        """Remove the change that was just written, and return the effect that releases its requests to the brokers."""
        return ReleaseRpcs(self._writes.popleft().is_lost)

    def on_rejected(self) -> ReleaseRpcs | None:
        """Give up the oldest queued change after ZooKeeper has rejected its write.

        If the change has operations, they are discarded and None is returned, so that one more attempt stores only its
        offset in `/migration`. Otherwise the change is removed, and the result is the effect that drops its broker
        requests.
        """
        write = self._writes[0]
        write.is_lost = True
        if not write.operations:
            return self.on_written()
        write.operations = []
        return None
