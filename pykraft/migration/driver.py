"""The migration driver: decides when to claim `/controller`, copy metadata, and update ZooKeeper and brokers. Pure.

Source: KRaftMigrationDriver.java (Kafka 3.9), states and transitions as there. `step` takes an event and the
committed image, and returns effects. ZooKeeper work runs elsewhere, one job at a time, and its result comes back as an
event. Deliberate differences from Kafka, most of which `like_kafka` undoes (see `Difference`):

* Only a change that adds a replica waits for ZooKeeper before it is sent to the brokers, and later changes wait behind
  it (see `held_changes`). While no such change waits, partitions get new leaders even if ZooKeeper is unreachable.
* Changes that are committed during a write are merged into one delta, and any failed write is followed by a full
  reconciliation. So no change is lost, and memory use is bounded.
* If another controller takes over ZooKeeper, the driver stays INACTIVE until the next KRaft leader change.
* If the copy was committed but `/migration` lacks its offset, the driver takes the offset from the log and continues.
* A `/migration` left by another migration attempt is rejected, because continuing would empty ZooKeeper.

Pending writes are kept in `MergedChanges` or, to imitate Kafka, in `WriteQueue`. The queue is empty
outside DUAL_WRITE, and always without `like_kafka`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from random import Random
from typing import Any, Final

from pykraft.controller.migration_differences import OWN_WAY, Difference, DifferencePolicy
from pykraft.image.delta import MetadataDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import ZkMigrationState
from pykraft.migration import effects, events, preconditions
from pykraft.migration.entity_znodes import Spellings
from pykraft.migration.held_changes import HeldChanges
from pykraft.migration.log_guard import LogGuard
from pykraft.migration.merged_changes import MergedChanges, MergedWrite
from pykraft.migration.operations import ZkOperationType
from pykraft.migration.states import EMPTY, MigrationDriverState, Trigger, next_state
from pykraft.migration.write_queue import WriteQueue
from pykraft.migration.zk_contents import PasswordEncoder, PlainPasswords
from pykraft.migration.zk_planner import ZkPlanner
from pykraft.security.settings import SecurityProtocol
from pykraft.zookeeper.port import UNKNOWN_VERSION

POLL_BACKOFF_INITIAL_MS: Final = 100
POLL_BACKOFF_MAX_MS: Final = 60_000
POLL_BACKOFF_JITTER: Final = 0.02

S = MigrationDriverState
REJECTIONS: Final = (events.ZkFailure.AUTH, events.ZkFailure.REFUSED, events.ZkFailure.REPRODUCED)
"""The ZooKeeper write failures after which Kafka's controller drops a change instead of retrying."""
_AFTER_THE_COPY: Final = (S.SYNC_KRAFT_TO_ZK, S.KRAFT_CONTROLLER_TO_BROKER_COMM, S.DUAL_WRITE)


class MigrationDriver:
    """The state machine that drives one controller's ZooKeeper migration, like Kafka's KRaftMigrationDriver.

    `voter_ids` are the controllers of the quorum, and `rng` adds jitter to polls. `listener` is the brokers'
    inter-broker listener, and `protocol` the security protocol that this node uses for it.
    """

    def __init__(
        self,
        node_id: int,
        voter_ids: Iterable[int],
        rng: Random,
        passwords: PasswordEncoder | None = None,
        listener: str = "PLAINTEXT",
        protocol: SecurityProtocol = SecurityProtocol.PLAINTEXT,
        differences: DifferencePolicy = OWN_WAY,
    ) -> None:
        self._differences = differences
        self.state = S.UNINITIALIZED
        self.leadership = EMPTY
        self._stored = EMPTY
        self._node_id = node_id
        self._voter_ids = frozenset(voter_ids)
        self._rng = rng
        self._passwords = passwords or PlainPasswords()
        self._listener = listener
        self._protocol = protocol
        self._leader_id: int | None = None
        self._leader_epoch = -1
        self._log_guard = LogGuard()
        self._may_lead = False
        self._polls = 0
        self._poll_now = False
        self._registered_at_check: set[int] = set()
        """The ids of the brokers that were registered with this controller at the last successful check of
        /brokers/ids.
        """
        self._read_again = False
        self._job: int | None = None
        self._jobs = 0
        self._job_started_ms = 0
        self._job_is_snapshot = False
        self._waiting: str | None = None
        self._held_before: frozenset[MigrationDriverState] = frozenset()
        self._merged = MergedChanges()
        self._queue = WriteQueue()
        self.held_changes = HeldChanges()
        self._paused_from_offset: int | None = None
        self._job_offset = -1
        """The metadata offset that ZooKeeper reflects once the latest Reconcile or WriteZk job succeeds."""
        self._spellings: Spellings = {}
        """The user and client znodes with non-standard escaping that the last reconciliation found.

        Every leader reconciles before its first dual write.
        """
        self._effects: list[effects.Effect] = []
        self._now_ms = 0

    def step(self, event: events.Event, image: MetadataImage, now_ms: int) -> list[effects.Effect]:
        """Handle one event and return its effects. `image` is the committed metadata, and `now_ms` is monotonic.

        Raises IllegalTransitionError, which would be a bug in the driver, without changing the state.
        """
        self._effects, self._now_ms = [], now_ms
        job = getattr(event, "job", None)
        if job is None:
            _HANDLERS[type(event)](self, event, image)
        elif job == self._job:
            self._job = None
            _HANDLERS[type(event)](self, event, image)
        may_poll = not isinstance(event, events.MetadataChanged) or event.is_latest
        while may_poll and self._poll_now:
            self._poll_now = False
            self._poll(image)
        if self.held_changes.first_offset != self._paused_from_offset:
            self._paused_from_offset = self.held_changes.first_offset
            self._effects.insert(0, effects.PauseRpcs(self._paused_from_offset))
        return self._effects

    @property
    def is_writing(self) -> bool:
        """Whether the driver is in DUAL_WRITE and a ZooKeeper job is running or pending."""
        is_behind = self._merged.needs_reconcile or self._merged.has_changes or self._queue.has_changes
        return self.state is S.DUAL_WRITE and (self._job is not None or is_behind)

    def lag(self, image: MetadataImage) -> int:
        """Return ZkWriteBehindLag: how many records the offset in `/migration` is behind `image`.

        The result is 0 outside DUAL_WRITE, and when no ZooKeeper job is running or pending.
        """
        if not self.is_writing:
            return 0
        return max(0, image.offset - self.leadership.kraft_metadata_offset)

    # -- events --------------------------------------------------------------------------------------------------

    def _on_poll(self, event: events.Poll, image: MetadataImage) -> None:
        self._poll_now = True

    def _on_leader(self, event: events.LeaderChanged, image: MetadataImage) -> None:
        """Handle a KRaft leader change: drop the running job, the ZooKeeper claim and all pending changes."""
        self._leader_id, self._leader_epoch = event.leader_id, event.epoch
        self._log_guard.on_leader_changed(event)
        self._may_lead = event.leader_id == self._node_id
        self.leadership = self.leadership.with_leader(-1 if event.leader_id is None else event.leader_id, event.epoch)
        if self.state is S.UNINITIALIZED:
            self._poll_now = True
            return
        self._stop()
        self._poll_now = True

    def _on_metadata(self, event: events.MetadataChanged, image: MetadataImage) -> None:
        delta = event.delta
        if self.state in _AFTER_THE_COPY and not self._differences.as_kafka(Difference.ZOOKEEPER_FIRST):
            awaits_write = self.held_changes.on_change(image, delta)
            self._poll_now |= awaits_write  # The brokers must not wait for the backoff after an earlier failure.
        if self.state is not S.DUAL_WRITE:
            self._note_change_before_dual_write(delta)
        elif delta is None or self._queue.is_full:
            self._send_and_compare_everything()
        elif self._differences.as_kafka(Difference.ZOOKEEPER_FIRST):
            self._enqueue(image, delta)
        else:
            self._send_and_merge(delta)

    def _on_response(self, event: events.ZooKeeperResponded, image: MetadataImage) -> None:
        self.held_changes.on_response(event.offset)

    def _on_held(self, event: events.HeldBefore, image: MetadataImage) -> None:
        self._held_before = event.states
        self._poll_now = True

    def _on_state_read(self, event: events.MigrationStateRead, image: MetadataImage) -> None:
        self._stored = event.state
        self._log_guard.on_read(event)
        self.leadership = event.state.with_leader(
            -1 if self._leader_id is None else self._leader_id, self._leader_epoch
        )
        if self.state in self._held_before:
            return  # It was read for a poll before the hold.
        if self.state is S.UNINITIALIZED:
            self._follow(Trigger.MIGRATION_STATE_READ)
        if self.state is S.INACTIVE:
            if self._may_lead and self.state not in self._held_before:
                self._follow(Trigger.QUORUM_LED)
            return
        self._poll_now = True

    def _on_refusal_stored(self, event: events.RefusalStored, image: MetadataImage) -> None:
        self._log_guard.on_refusals_stored(event.refused_logs)
        self._poll_now = True

    def _on_broker_ids(self, event: events.BrokerIdsRead, image: MetadataImage) -> None:
        reason = preconditions.brokers_not_registered(image, event.brokers) or self._guard(
            Difference.UNREACHABLE_BROKER,
            f"the listener {self._listener}",
            preconditions.brokers_out_of_reach(image, self._listener, self._protocol),
        )
        if reason is not None:
            self._wait(reason)
        else:
            self._registered_at_check = set(image.brokers)
            # The leader that holds the claim has checked the copy, and the cluster has no controller meanwhile.
            self._start(effects.ReadAssignedBrokers(self._next_job(), checks_copy=not self._log_guard.holds_claim))

    def _on_assigned_brokers(self, event: events.AssignedBrokersRead, image: MetadataImage) -> None:
        reason = (
            preconditions.replicas_not_registered(image, event.replicas)
            or preconditions.topics_without_id(event.topics_without_id)
            or self._guard(
                Difference.UNSUPPORTED_RECORD,
                f"metadata.version {image.metadata_version.text}",
                preconditions.contents_without_record(image.metadata_version, event.scram_users, event.tokens),
            )
        )
        if reason is not None:
            self._wait(reason)
        elif (image.brokers.keys() - self._registered_at_check) & event.replicas.keys():
            self._poll_now = True  # A broker has returned during the read, so /brokers/ids may have further ones.
        elif not event.is_copy_checked and not self._log_guard.holds_claim:
            self._poll_now = True  # The reason for which the job skipped the check is gone.
        else:
            self._follow(Trigger.BROKERS_READY)

    def _on_claimed(self, event: events.Claimed, image: MetadataImage) -> None:
        self._follow(Trigger.CLAIMED_AGAIN if event.state.initial_migration_complete else Trigger.CLAIMED)
        self.leadership = event.state

    def _on_claim_refused(self, event: events.ClaimRefused, image: MetadataImage) -> None:
        self._wait(event.reason)

    def _on_copied(self, event: events.Copied, image: MetadataImage) -> None:
        self._follow(Trigger.COPIED)
        self.leadership = self.leadership.with_offset(event.offset, event.epoch)

    def _on_written(self, event: events.Written, image: MetadataImage) -> None:
        self.leadership = event.state
        self._polls = 0
        self._waiting = None
        self._release_changes_of_job()
        if event.spellings is not None:
            self._spellings = event.spellings
        if self._queue.has_started(event.job):
            self._effects.append(self._queue.on_written())
        self._effects.append(
            effects.ReportWrites(
                event.operations,
                event.state.kraft_metadata_offset,
                self.lag(image),
                self._now_ms - self._job_started_ms,
                self._job_is_snapshot,
            )
        )
        if self.state is S.SYNC_KRAFT_TO_ZK:
            made_own_changes = ZkOperationType.DELETE_PENDING_TOPIC_DELETION in event.operations
            if self._merged.concerns_zookeeper and not made_own_changes:
                self._differences.on_avoided(Difference.CHANGES_DURING_SYNC, f"a change up to offset {image.offset}")
            self._follow(Trigger.RECONCILED)
        else:
            self._poll_now = True

    def _on_failed(self, event: events.JobFailed, image: MetadataImage) -> None:
        """Handle a failed ZooKeeper job.

        Its writes may or may not have been applied, so znode versions are read again, and normally a full
        reconciliation follows.
        """
        self.leadership = self.leadership.with_migration_version(UNKNOWN_VERSION)
        is_fenced = event.failure is events.ZkFailure.FENCED
        is_dropped = False
        if not self._queue.has_started(event.job):
            self._merged.on_job_failed(in_dual_write=self.state is S.DUAL_WRITE)
        elif is_fenced or event.failure in REJECTIONS:
            is_dropped = self._differences.as_kafka(Difference.LOST_WRITE)
        if is_fenced and not self._differences.as_kafka(Difference.LOST_CLAIM):
            self._give_up(event.reason)
            return
        self._wait(event.reason)
        if is_dropped and (release := self._queue.on_rejected()) is not None:
            self._effects.append(release)
            self._poll_now = True
        if self.state is S.DUAL_WRITE and event.failure is not events.ZkFailure.CONNECTION:
            self._release_unwritten_changes(event.reason)

    def _release_changes_of_job(self) -> None:
        self.held_changes.on_written(self._job_offset)
        self.held_changes.on_response(self._job_offset)

    def _release_unwritten_changes(self, reason: str) -> None:
        """Release the changes of a failed ZooKeeper write to the brokers, so that one bad znode cannot block them."""
        held_from_offset = self.held_changes.first_offset
        self._release_changes_of_job()
        if self.held_changes.first_offset != held_from_offset:
            self._effects.append(effects.ReportUnwrittenRelease(self._job_offset, reason))
        self._poll_now |= self.held_changes.awaits_write  # The changes since then get their own attempt.

    # -- where a change of the metadata goes ---------------------------------------------------------------------

    def _note_change_before_dual_write(self, delta: MetadataDelta | None) -> None:
        if delta is None or delta.brokers or delta.controllers or delta.features:
            self._poll_now = True
        if delta is None:
            self._merged.needs_reconcile = True  # A running one may have passed the znodes of these changes.
        else:
            self._merged.add(delta)

    def _send_and_compare_everything(self) -> None:
        self._effects.append(effects.SendFullRpcs(self.leadership.zk_controller_epoch))
        self._queue = WriteQueue()
        self._merged.needs_reconcile = True
        self._poll_now = True

    def _enqueue(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Queue a change's ZooKeeper write and broker requests, planning both now while `image` matches the change."""
        self._queue.add(self._planner().delta(image, delta), image.offset, image.epoch)
        self._effects.append(effects.HoldDeltaRpcs(delta, self.leadership.zk_controller_epoch))
        self._poll_now = True

    def _send_and_merge(self, delta: MetadataDelta) -> None:
        if delta.topics or delta.brokers:
            self._effects.append(effects.SendDeltaRpcs(delta, self.leadership.zk_controller_epoch))
        self._poll_now |= not self._merged.needs_reconcile  # After a failure, the backoff decides when to write.
        self._merged.add(delta)

    # -- what a state does when polled ---------------------------------------------------------------------------

    def _poll(self, image: MetadataImage) -> None:
        if self._job is not None or self.state in self._held_before:
            return
        if self.state in (S.UNINITIALIZED, S.INACTIVE):
            if self.state is S.UNINITIALIZED or self._may_lead:
                has_offset = self.leadership.initial_migration_complete
                restores = has_offset and self._differences.as_kafka(Difference.DELETED_MIGRATION)
                self._start(effects.ReadMigrationState(self._next_job(), self.leadership if restores else EMPTY))
        elif not preconditions.has_metadata(image):
            self._wait("the metadata log is still empty")
        else:
            _POLLS[self.state](self, image)

    def _poll_quorum(self, image: MetadataImage) -> None:
        other_attempt = preconditions.left_from_another_attempt(image, self._stored)
        if reason := preconditions.no_migration_possible(image):
            self._give_up(reason)
        elif image.zk_migration_state is ZkMigrationState.MIGRATION:
            self._resume(image, other_attempt)
        elif reason := self._guard(
            Difference.LEFTOVER_MIGRATION, "the /migration of an earlier attempt", other_attempt
        ):
            self._wait_for_another_migration_znode(reason)
        elif (reason := preconditions.quorum_not_ready(image, self._voter_ids)) is not None:
            self._wait(reason)
        else:
            self._follow(Trigger.CONTROLLERS_READY)

    def _resume(self, image: MetadataImage, other_attempt: str | None) -> None:
        """Resume a migration whose initial copy is already in the log, unless the log does not match ZooKeeper.

        `other_attempt` is the error message if `/migration` does not belong to this migration attempt, or else None.
        """
        behind = self._log_guard.objection() or preconditions.log_behind_zookeeper(image, self.leadership)
        if other_attempt and self._differences.as_kafka(Difference.DELETED_MIGRATION):
            self._give_up(other_attempt)
        elif self._guards_the_log and (refusal := self._log_guard.take_refusal_to_store()):
            self._start(effects.StoreRefusal(self._next_job(), refusal))
        elif reason := other_attempt or self._guard(Difference.OLDER_LOG, "an outdated metadata log", behind):
            self._wait_for_another_migration_znode(reason)
        else:
            if not self.leadership.initial_migration_complete:
                self._differences.on_avoided(Difference.INTERRUPTED_WRITE, "a failover at the end of the copy")
            self._adopt_offset_of_the_log(image)
            self._follow(Trigger.COPY_FOUND)

    def _wait_for_another_migration_znode(self, reason: str) -> None:
        """Alternate between waiting and reading `/migration` again, since the operator may fix that znode."""
        self._read_again = not self._read_again
        if self._read_again:
            self._wait(reason)
        else:
            self._start(effects.ReadMigrationState(self._next_job()))

    def _poll_brokers(self, image: MetadataImage) -> None:
        self._start(effects.ReadBrokerIds(self._next_job()))

    def _poll_claim(self, image: MetadataImage) -> None:
        first_record = self._log_guard.first_record if self._guards_the_log else None
        lacks_check = self._log_guard.holds_claim and image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
        self._start(effects.Claim(self._next_job(), self.leadership, first_record, lacks_check))

    def _poll_copy(self, image: MetadataImage) -> None:
        """Start copying ZooKeeper into the log, or skip that if the log already has a committed copy."""
        if image.zk_migration_state is ZkMigrationState.MIGRATION:
            self._adopt_offset_of_the_log(image)
            self._follow(Trigger.COPIED)
        else:
            self._start(effects.CopyMetadata(self._next_job()))

    def _poll_sync(self, image: MetadataImage) -> None:
        """Start syncing ZooKeeper to the image, unless the log is behind ZooKeeper.

        `/pykraft-refused-logs` is updated first, because the sync overwrites the operator's acceptance of data loss in
        `/migration`.
        """
        reason = preconditions.log_behind_zookeeper(image, self.leadership)
        if reason is not None:
            self._wait(reason)
        elif self._log_guard.must_revise_refusals:
            self._start(effects.ReviseRefusal(self._next_job(), self._log_guard.refusals_after_claim))
        else:
            self._start_reconcile(image)

    def _poll_full_rpcs(self, image: MetadataImage) -> None:
        self._effects.append(effects.SendFullRpcs(self.leadership.zk_controller_epoch))
        self._follow(Trigger.BROKERS_INFORMED)

    def _poll_dual_write(self, image: MetadataImage) -> None:
        """Start the next ZooKeeper write in DUAL_WRITE.

        A pending full reconciliation goes first, then the merged delta, then the newer changes in the `like_kafka`
        queue.
        """
        if self._merged.needs_reconcile:
            self._start_reconcile(image)
        elif (write := self._merged.take()) is not None:
            self._write_merged(image, write)
        is_merged_written = self._job is None and not self._merged.needs_reconcile
        if is_merged_written:
            self.held_changes.on_written(image.offset)  # Changes that undo each other need no write.
            if self._queue.has_changes:
                self._start(self._queue.start(self._next_job(), self.leadership))

    def _write_merged(self, image: MetadataImage, write: MergedWrite) -> None:
        if write.may_leave_an_acl(image):
            self._start_reconcile(image)
            return
        try:
            operations = self._planner(reconciled=write.follows_reconcile).delta(image, write.delta)
        except Exception as error:  # Whatever it is, no change may be lost, and brokers are still sent it.
            self._merged.needs_reconcile = True
            self._wait(
                f"a change cannot be written to ZooKeeper ({type(error).__name__}: {error}): a full reconciliation"
                " follows; please report this bug",
                defect=error,
            )
            return
        if operations:
            state = self.leadership.with_offset(image.offset, image.epoch)
            self._job_offset = image.offset
            self._start(effects.WriteZk(self._next_job(), state, operations))

    def _adopt_offset_of_the_log(self, image: MetadataImage) -> None:
        """Take the migration offset from the image, if the initial copy is committed but
        `/migration` lacks its offset.
        """
        if not self.leadership.initial_migration_complete:
            self.leadership = self.leadership.with_offset(image.offset, image.epoch)

    # -- helpers -------------------------------------------------------------------------------------------------

    @property
    def _guards_the_log(self) -> bool:
        return not self._differences.as_kafka(Difference.OLDER_LOG)

    def _guard(self, difference: Difference, subject: str, reason: str | None) -> str | None:
        """Return the failure `reason` of a check that only pykraft makes, or None if `like_kafka`
        disables the check.
        """
        return None if reason is None or self._differences.as_kafka(difference, subject) else reason

    def _give_up(self, reason: str) -> None:
        """Stay INACTIVE until the next leader change."""
        self._stop()
        self._may_lead = False
        self._wait(reason)

    def _planner(self, *, reconciled: bool = False) -> ZkPlanner:
        epoch = self.leadership.kraft_controller_epoch
        return ZkPlanner(epoch, self._passwords, reconciled, differences=self._differences, spellings=self._spellings)

    def _start_reconcile(self, image: MetadataImage) -> None:
        self._merged.on_reconcile_started()
        self._job_offset = image.offset
        self._start(effects.Reconcile(self._next_job(), self.leadership, image.offset, image.epoch), snapshot=True)

    def _next_job(self) -> int:
        self._jobs += 1
        return self._jobs

    def _start(self, job: effects.Job, *, snapshot: bool = False) -> None:
        self._job, self._job_started_ms, self._job_is_snapshot = job.job, self._now_ms, snapshot
        self._effects.append(job)

    def _stop(self) -> None:
        """Stop acting as ZooKeeper's controller: cancel the job, drop the pending changes, and become INACTIVE."""
        if self._job is not None:
            self._job = None
            self._effects.append(effects.CancelJob())
        self._merged, self._queue = MergedChanges(), WriteQueue()
        self.held_changes, self._paused_from_offset = HeldChanges(), None
        self._read_again = False
        if self.state is not S.INACTIVE:
            self._follow(Trigger.TERM_ENDED)
            self._effects.append(effects.StopRpcs())

    def _follow(self, trigger: Trigger) -> None:
        """Make the transition that `states.TRANSITIONS` has for a trigger. No other method changes the state."""
        state = next_state(self.state, trigger)
        self._effects.append(effects.StateChanged(self.state, state))
        self.state, self._polls, self._waiting, self._poll_now = state, 0, None, True

    def _wait(self, reason: str, *, defect: Exception | None = None) -> None:
        """Report the reason for waiting once, and poll again after a backoff.

        An INACTIVE driver that is a standby or has given up sets no timer, and waits for the next leader change.
        """
        if reason != self._waiting:
            self._waiting = reason
            self._effects.append(effects.ReportWaiting(reason, defect))
        self._poll_now = False
        if self.state is S.INACTIVE and not self._may_lead:
            return
        backoff = min(POLL_BACKOFF_INITIAL_MS * 2 ** min(self._polls, 20), POLL_BACKOFF_MAX_MS)
        self._polls += 1
        jitter = 1 + self._rng.uniform(-POLL_BACKOFF_JITTER, POLL_BACKOFF_JITTER)
        self._effects.append(effects.SetTimer(self._now_ms + round(backoff * jitter)))


_HANDLERS: Final[dict[type, Callable[[MigrationDriver, Any, MetadataImage], None]]] = {
    events.Poll: MigrationDriver._on_poll,
    events.LeaderChanged: MigrationDriver._on_leader,
    events.MetadataChanged: MigrationDriver._on_metadata,
    events.ZooKeeperResponded: MigrationDriver._on_response,
    events.HeldBefore: MigrationDriver._on_held,
    events.MigrationStateRead: MigrationDriver._on_state_read,
    events.RefusalStored: MigrationDriver._on_refusal_stored,
    events.BrokerIdsRead: MigrationDriver._on_broker_ids,
    events.AssignedBrokersRead: MigrationDriver._on_assigned_brokers,
    events.Claimed: MigrationDriver._on_claimed,
    events.ClaimRefused: MigrationDriver._on_claim_refused,
    events.Copied: MigrationDriver._on_copied,
    events.Written: MigrationDriver._on_written,
    events.JobFailed: MigrationDriver._on_failed,
}

_POLLS: Final[dict[MigrationDriverState, Callable[[MigrationDriver, MetadataImage], None]]] = {
    S.WAIT_FOR_CONTROLLER_QUORUM: MigrationDriver._poll_quorum,
    S.WAIT_FOR_BROKERS: MigrationDriver._poll_brokers,
    S.BECOME_CONTROLLER: MigrationDriver._poll_claim,
    S.ZK_MIGRATION: MigrationDriver._poll_copy,
    S.SYNC_KRAFT_TO_ZK: MigrationDriver._poll_sync,
    S.KRAFT_CONTROLLER_TO_BROKER_COMM: MigrationDriver._poll_full_rpcs,
    S.DUAL_WRITE: MigrationDriver._poll_dual_write,
}
