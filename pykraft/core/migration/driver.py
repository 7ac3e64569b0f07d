"""The migration driver: decides when to claim `/controller`, copy metadata, and update ZooKeeper and brokers. Pure.

Source: KRaftMigrationDriver.java (Kafka 3.9), states and transitions as there. `step` takes an event and the
committed image, and returns effects. ZooKeeper work runs elsewhere, one job at a time, and its result comes back as an
event. In DUAL_WRITE, the driver passes changes and results to `dual_write.own_way` or, with `like_kafka`, to
`dual_write.kafkas_way`.

An election cancels the running job and replaces the `Term`, which has all unwritten and held changes. The next leader
needs none of them, because it reconciles ZooKeeper and sends the full metadata. Only this survives an election:

* The last known content of `/migration`, in `leadership` and `_stored`, and the znodes that `LogGuard` has seen. A new
  leader reads them again before it acts. `leadership` loses the claim, so no write can succeed before the next one.
* The count of jobs, so that the late result of a cancelled job is recognised. The first read of `/migration`, in
  UNINITIALIZED, is the only job that goes on.
* The backoff, if the state stays UNINITIALIZED or INACTIVE. Every transition starts a new one.
* The states at which a test holds the driver.

The driver itself differs from Kafka's on purpose in these points (see `Difference`):

* If another controller takes over ZooKeeper, the driver stays INACTIVE until the next KRaft leader change.
* If the copy was committed but `/migration` lacks its offset, the driver takes the offset from the log and continues.
* A `/migration` left by another migration attempt is rejected, because continuing would empty ZooKeeper.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from random import Random
from typing import Any, Final, NamedTuple

from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.migration_differences import OWN_WAY, Difference, DifferencePolicy
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration import effects, events, preconditions
from pykraft.core.migration.dual_write.merged_writes import PlanningError
from pykraft.core.migration.dual_write.way import Reaction
from pykraft.core.migration.held_changes import HeldChanges
from pykraft.core.migration.log_guard import LogGuard
from pykraft.core.migration.states import EMPTY, MigrationDriverState, Trigger, next_state
from pykraft.core.migration.term import Term
from pykraft.core.migration.zk_contents import PasswordEncoder, PlainPasswords
from pykraft.zookeeper.port import UNKNOWN_VERSION

POLL_BACKOFF_INITIAL_MS: Final = 100
POLL_BACKOFF_MAX_MS: Final = 60_000
POLL_BACKOFF_JITTER: Final = 0.02

S = MigrationDriverState
_WRITING_STATES: Final = (S.SYNC_KRAFT_TO_ZK, S.DUAL_WRITE)
_BETWEEN_COPY_AND_DUAL_WRITE: Final = (S.SYNC_KRAFT_TO_ZK, S.KRAFT_CONTROLLER_TO_BROKER_COMM)


class _RunningJob(NamedTuple):
    number: int
    started_ms: int
    is_reconcile: bool


@dataclass(slots=True)
class _Backoff:
    """The number of waits since the driver last made progress, and the reason that it has last reported.

    In the states that write changes to ZooKeeper, a wait counts only once it has run out. Every change can cut it short
    there, so a burst of changes would otherwise turn a short failure into the longest backoff.
    """

    waits: int = 0
    reason: str | None = None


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
        self._node_id = node_id
        self._voter_ids = frozenset(voter_ids)
        self._rng = rng
        self._passwords = passwords or PlainPasswords()
        self._listener = listener
        self._protocol = protocol

        self.state = S.UNINITIALIZED
        self._term = Term(self._passwords, differences, may_lead=False)
        self._job: _RunningJob | None = None

        # These fields survive an election.
        self.leadership = EMPTY
        self._stored = EMPTY
        self._log_guard = LogGuard()
        self._next_job = 1
        self._backoff = _Backoff()
        self._held_before: frozenset[MigrationDriverState] = frozenset()

        # These fields serve the current step. A poll is carried over only while further changes follow at once.
        self._effects: list[effects.Effect] = []
        self._now_ms = 0
        self._ended_job = _RunningJob(0, 0, is_reconcile=False)
        self._poll_now = False

    def step(self, event: events.Event, image: MetadataImage, now_ms: int) -> list[effects.Effect]:
        """Handle one event and return its effects. `image` is the committed metadata, and `now_ms` is monotonic.

        Raises IllegalTransitionError, which would be a bug in the driver, without changing the state.
        """
        self._effects, self._now_ms = [], now_ms
        job = getattr(event, "job", None)
        if job is None:
            _HANDLERS[type(event)](self, event, image)
        elif self._job is not None and job == self._job.number:
            self._ended_job, self._job = self._job, None
            _HANDLERS[type(event)](self, event, image)
        may_poll = not isinstance(event, events.MetadataChanged) or event.is_latest
        while may_poll and self._poll_now:
            self._poll_now = False
            self._poll(image)
        if self.held_changes.first_offset != self._term.paused_from_offset:
            self._term.paused_from_offset = self.held_changes.first_offset
            self._effects.insert(0, effects.PauseRpcs(self._term.paused_from_offset))
        return self._effects

    @property
    def held_changes(self) -> HeldChanges:
        """The changes that the brokers do not get yet, because they wait for ZooKeeper."""
        return self._term.held_changes

    @property
    def holds_claim(self) -> bool:
        """Whether an earlier leader with this metadata log has deposed the ZooKeeper-mode controller."""
        return self._log_guard.holds_claim

    @property
    def is_writing(self) -> bool:
        """Whether the driver is in DUAL_WRITE and a ZooKeeper job is running or pending."""
        return self.state is S.DUAL_WRITE and (self._job is not None or self._term.way.is_behind)

    @property
    def has_running_write(self) -> bool:
        """Whether a job is bringing ZooKeeper up to the image."""
        return self._job is not None and self.state in _WRITING_STATES

    def lag(self, image: MetadataImage) -> int:
        """Return ZkWriteBehindLag: how many records the offset in `/migration` is behind `image`.

        The result is 0 outside DUAL_WRITE, and when no ZooKeeper job is running or pending.
        """
        if not self.is_writing:
            return 0
        return max(0, image.offset - self.leadership.kraft_metadata_offset)

    # -- events --------------------------------------------------------------------------------------------------

    def _on_poll(self, event: events.Poll, image: MetadataImage) -> None:
        if self.state in _WRITING_STATES and self._backoff.reason is not None:
            self._backoff.waits += 1
        self._term.way.on_retry_due()
        self._poll_now = True

    def _on_leader(self, event: events.LeaderChanged, image: MetadataImage) -> None:
        """Handle a KRaft leader change: drop the running job, the ZooKeeper claim and all pending changes."""
        self._log_guard.on_leader_changed(event)
        self.leadership = self.leadership.with_leader(-1 if event.leader_id is None else event.leader_id, event.epoch)
        self._begin_term(may_lead=event.leader_id == self._node_id)
        self._poll_now = True

    def _on_metadata(self, event: events.MetadataChanged, image: MetadataImage) -> None:
        delta, term = event.delta, self._term
        if self.state is S.DUAL_WRITE:
            self._react(term.way.on_change(image, delta, self.leadership))
            return
        if self.state in _BETWEEN_COPY_AND_DUAL_WRITE:
            term.writes.changes.add(delta)
            self._react(term.way.on_change_during_sync(image, delta))
        if delta is None or delta.brokers or delta.controllers or delta.features:
            self._poll_now = True

    def _on_response(self, event: events.ZooKeeperResponded, image: MetadataImage) -> None:
        self.held_changes.on_response(event.offset)

    def _on_held(self, event: events.HeldBefore, image: MetadataImage) -> None:
        self._held_before = event.states
        self._poll_now = True

    def _on_state_read(self, event: events.MigrationStateRead, image: MetadataImage) -> None:
        self._stored = event.state
        self._log_guard.on_read(event)
        self.leadership = event.state.with_leader(
            self.leadership.kraft_controller_id, self.leadership.kraft_controller_epoch
        )
        if self.state in self._held_before:
            return  # It was read for a poll before the hold.
        if self.state is S.UNINITIALIZED:
            self._follow(Trigger.MIGRATION_STATE_READ)
        if self.state is S.INACTIVE:
            if self._term.may_lead and self.state not in self._held_before:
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
            self._term.registered_at_check = set(image.brokers)
            # The leader that holds the claim has checked the copy, and the cluster has no controller meanwhile.
            self._start(effects.ReadAssignedBrokers(self._next_job, checks_copy=not self._log_guard.holds_claim))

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
        if reasons := [each for each in (reason, event.znode_problem) if each is not None]:
            self._wait(". In addition, ".join(reasons))
        elif (image.brokers.keys() - self._term.registered_at_check) & event.replicas.keys():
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
        term, job = self._term, self._ended_job
        without_new_offset = self.leadership.with_migration_version(event.state.migration_zk_version)
        self.leadership = without_new_offset if event.rejected else event.state
        term.writes.on_written(event)
        self._react(term.way.on_written(event, is_reconcile=job.is_reconcile))
        if not term.way.awaits_repair:
            self._backoff = _Backoff()
        if event.operations or not event.rejected:
            offset, duration_ms = self.leadership.kraft_metadata_offset, self._now_ms - job.started_ms
            report = effects.ReportWrites(event.operations, offset, self.lag(image), duration_ms, job.is_reconcile)
            self._effects.append(report)
        if self.state is S.SYNC_KRAFT_TO_ZK:
            if term.writes.changes.concerns_zookeeper and not event.has_own_changes:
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
        if event.failure is events.ZkFailure.FENCED and not self._differences.as_kafka(Difference.LOST_CLAIM):
            self._give_up(event.reason)
            return
        self._wait(event.reason)
        if self.state is S.DUAL_WRITE:
            self._react(self._term.way.on_failed(event))
        else:
            self._term.writes.changes.on_job_failed(in_dual_write=False)

    # -- what a state does when polled ---------------------------------------------------------------------------

    def _poll(self, image: MetadataImage) -> None:
        if self._job is not None or self.state in self._held_before:
            return
        if self.state in (S.UNINITIALIZED, S.INACTIVE):
            if self.state is S.UNINITIALIZED or self._term.may_lead:
                has_offset = self.leadership.initial_migration_complete
                restores = has_offset and self._differences.as_kafka(Difference.DELETED_MIGRATION)
                self._start(effects.ReadMigrationState(self._next_job, self.leadership if restores else EMPTY))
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
            self._start(effects.StoreRefusal(self._next_job, refusal))
        elif reason := other_attempt or self._guard(Difference.OLDER_LOG, "an outdated metadata log", behind):
            self._wait_for_another_migration_znode(reason)
        else:
            if not self.leadership.initial_migration_complete:
                self._differences.on_avoided(Difference.INTERRUPTED_WRITE, "a failover at the end of the copy")
            self._adopt_offset_of_the_log(image)
            self._follow(Trigger.COPY_FOUND)

    def _wait_for_another_migration_znode(self, reason: str) -> None:
        """Alternate between waiting and reading `/migration` again, since the operator may fix that znode."""
        self._term.reads_migration_next = not self._term.reads_migration_next
        if self._term.reads_migration_next:
            self._wait(reason)
        else:
            self._start(effects.ReadMigrationState(self._next_job))

    def _poll_brokers(self, image: MetadataImage) -> None:
        self._start(effects.ReadBrokerIds(self._next_job))

    def _poll_claim(self, image: MetadataImage) -> None:
        first_record = self._log_guard.first_record if self._guards_the_log else None
        lacks_check = self._log_guard.holds_claim and image.zk_migration_state is ZkMigrationState.PRE_MIGRATION
        self._start(effects.Claim(self._next_job, self.leadership, first_record, lacks_check))

    def _poll_copy(self, image: MetadataImage) -> None:
        """Start copying ZooKeeper into the log, or skip that if the log already has a committed copy."""
        if image.zk_migration_state is ZkMigrationState.MIGRATION:
            self._adopt_offset_of_the_log(image)
            self._follow(Trigger.COPIED)
        else:
            self._start(effects.CopyMetadata(self._next_job))

    def _poll_sync(self, image: MetadataImage) -> None:
        """Start syncing ZooKeeper to the image, unless the log is behind ZooKeeper.

        `/pykraft-refused-logs` is updated first, because the sync overwrites the operator's acceptance of data loss in
        `/migration`.
        """
        reason = preconditions.log_behind_zookeeper(image, self.leadership)
        if reason is not None:
            self._wait(reason)
        elif self._log_guard.must_revise_refusals:
            self._start(effects.ReviseRefusal(self._next_job, self._log_guard.refusals_after_claim))
        else:
            self._start(self._term.writes.reconcile(self._next_job, image, self.leadership))

    def _poll_full_rpcs(self, image: MetadataImage) -> None:
        self._effects.append(effects.SendFullRpcs(self.leadership.zk_controller_epoch))
        self._follow(Trigger.BROKERS_INFORMED)

    def _poll_dual_write(self, image: MetadataImage) -> None:
        try:
            job = self._term.way.next_job(self._next_job, image, self.leadership)
        except PlanningError as error:
            self._wait(str(error), defect=error.defect)
            return
        if job is not None:
            self._start(job)

    def _adopt_offset_of_the_log(self, image: MetadataImage) -> None:
        """Take the offset from the image, if the initial copy is committed but `/migration` lacks its offset."""
        if not self.leadership.initial_migration_complete:
            self.leadership = self.leadership.with_offset(image.offset, image.epoch)

    # -- helpers -------------------------------------------------------------------------------------------------

    @property
    def _guards_the_log(self) -> bool:
        return not self._differences.as_kafka(Difference.OLDER_LOG)

    def _guard(self, difference: Difference, subject: str, reason: str | None) -> str | None:
        """Return the failure `reason` of a check that only pykraft makes, or None if `like_kafka` disables it."""
        return None if reason is None or self._differences.as_kafka(difference, subject) else reason

    def _give_up(self, reason: str) -> None:
        """Stay INACTIVE until the next leader change."""
        self._begin_term(may_lead=False)
        self._wait(reason)

    def _react(self, reaction: Reaction) -> None:
        if reaction.retry_reason is not None:
            self._wait(reaction.retry_reason)
        self._effects += reaction.effects
        self._poll_now |= reaction.polls

    def _start(self, job: effects.Job) -> None:
        self._job = _RunningJob(job.job, self._now_ms, isinstance(job, effects.Reconcile))
        self._next_job += 1
        self._effects.append(job)

    def _begin_term(self, *, may_lead: bool) -> None:
        """Replace the term. Unless the driver is still UNINITIALIZED, cancel its job and make it INACTIVE."""
        self._term = Term(self._passwords, self._differences, may_lead=may_lead)
        if self.state is S.UNINITIALIZED:
            return
        if self._job is not None:
            self._job = None
            self._effects.append(effects.CancelJob())
        if self.state is not S.INACTIVE:
            self._follow(Trigger.TERM_ENDED)
            self._effects.append(effects.StopRpcs())

    def _follow(self, trigger: Trigger) -> None:
        """Make the transition that `states.TRANSITIONS` has for a trigger. No other method changes the state."""
        state = next_state(self.state, trigger)
        self._effects.append(effects.StateChanged(self.state, state))
        self.state, self._backoff, self._poll_now = state, _Backoff(), True

    def _wait(self, reason: str, *, defect: Exception | None = None) -> None:
        """Report the reason for waiting once, and poll again after a backoff.

        An INACTIVE driver that is a standby or has given up sets no timer, and waits for the next leader change.
        """
        if reason != self._backoff.reason:
            self._backoff.reason = reason
            self._effects.append(effects.ReportWaiting(reason, defect))
        self._poll_now = False
        if self.state is S.INACTIVE and not self._term.may_lead:
            return
        backoff = min(POLL_BACKOFF_INITIAL_MS * 2 ** min(self._backoff.waits, 20), POLL_BACKOFF_MAX_MS)
        if self.state not in _WRITING_STATES:
            self._backoff.waits += 1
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
