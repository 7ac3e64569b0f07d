"""The migration driver: when to claim, to copy, to reconcile, to write, to inform the brokers. Pure.

Source: KRaftMigrationDriver.java (Kafka 3.9), states and transitions as there. `step` takes an event and the
committed image, and returns effects. ZooKeeper work runs elsewhere, one job at a time, and its result comes back as an
event. Deliberate differences from Kafka, most of which `like_kafka` undoes (see `Difference`):

* In DUAL_WRITE brokers are sent changes at once, not after ZooKeeper was written: however long ZooKeeper is away,
  partitions get their leaders. A broker that reads a topic's config from ZooKeeper before it is there is corrected by
  the change notification that comes with it.
* What changes while a write runs is kept as one merged delta, and a write that failed, for whatever reason, is
  followed by a reconcile of everything: nothing is lost, and what has to be remembered does not grow.
* A claim that another controller took away ends the term: INACTIVE until the next KRaft leader change.
* A finished copy whose offset never reached `/migration` goes on from the log instead of stopping for ever; a
  `/migration` that some other attempt left is refused instead of emptying ZooKeeper.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Final

from pykraft.controller.migration_differences import OWN_WAY, Difference, Differences
from pykraft.image.delta import KEYED, MetadataDelta, TopicDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import ZkMigrationState
from pykraft.migration import effects, events, preconditions
from pykraft.migration.operations import ZkOperation, ZkOperationType
from pykraft.migration.states import EMPTY, MigrationDriverState, Trigger, next_state
from pykraft.migration.zk_contents import PasswordEncoder, PlainPasswords
from pykraft.migration.zk_planner import ZkPlanner
from pykraft.security.settings import SecurityProtocol
from pykraft.zookeeper.port import UNKNOWN_VERSION

POLL_BACKOFF_INITIAL_MS: Final = 100
POLL_BACKOFF_MAX_MS: Final = 60_000
POLL_BACKOFF_JITTER: Final = 0.02
PENDING_KEYS_MAX: Final = 100_000
"""Changed keys to remember while a write runs; with more than that, everything is compared instead."""
QUEUED_WRITES_MAX: Final = 10_000
"""Changes that wait to be written one by one, as under Kafka; with more than that, everything is compared instead."""

S = MigrationDriverState
REJECTIONS: Final = (events.ZkFailure.AUTH, events.ZkFailure.REFUSED, events.ZkFailure.REPRODUCED)
"""The failures after which Kafka drops a change."""


@dataclass(slots=True)
class _QueuedWrite:
    """A change whose requests to the brokers wait until `job` has written it."""

    operations: list[ZkOperation]
    offset: int
    epoch: int
    job: int | None = None
    is_lost: bool = False


class MigrationDriver:
    """One node's driver. `voter_ids` are the controllers of the quorum; `rng` jitters the polls; `listener` is the
    brokers' inter-broker listener, and `protocol` what this node speaks there."""

    def __init__(
        self,
        node_id: int,
        voter_ids: Iterable[int],
        rng: Random,
        passwords: PasswordEncoder | None = None,
        listener: str = "PLAINTEXT",
        protocol: SecurityProtocol = SecurityProtocol.PLAINTEXT,
        differences: Differences = OWN_WAY,
    ) -> None:
        self._differences = differences
        self._queued: deque[_QueuedWrite] = deque()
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
        self._log_epochs: Sequence[tuple[int, int]] = ()
        self._may_lead = False
        self._polls = 0
        self._poll_now = False
        self._read_again = False
        self._job: int | None = None
        self._jobs = 0
        self._job_started_ms = 0
        self._job_is_snapshot = False
        self._waiting: str | None = None
        self._held_before: frozenset[MigrationDriverState] = frozenset()
        self._pending: MetadataDelta | None = None
        self._pending_while_reconciling = False
        self._reconcile_needed = False
        self._effects: list[effects.Effect] = []
        self._now_ms = 0

    def step(self, event: events.Event, image: MetadataImage, now_ms: int) -> list[effects.Effect]:
        """Take one event, with the committed image at this moment; times are in ms of one clock that never goes back.

        Raises IllegalTransitionError, which would be a defect here, and leaves the state as it was.
        """
        self._effects, self._now_ms = [], now_ms
        job = getattr(event, "job", None)
        if job is None:
            _HANDLERS[type(event)](self, event, image)
        elif job == self._job:
            self._job = None
            _HANDLERS[type(event)](self, event, image)
        while self._poll_now:
            self._poll_now = False
            self._poll(image)
        return self._effects

    @property
    def is_writing(self) -> bool:
        """Whether in DUAL_WRITE something committed is not in ZooKeeper yet."""
        pending = bool(self._queued) or (self._pending is not None and not self._pending.is_empty)
        return self.state is S.DUAL_WRITE and (self._job is not None or pending or self._reconcile_needed)

    def lag(self, image: MetadataImage) -> int:
        """ZkWriteBehindLag: records committed but not in ZooKeeper; 0 unless this node writes it."""
        if not self.is_writing:
            return 0
        return max(0, image.offset - self.leadership.kraft_metadata_offset)

    # -- events --------------------------------------------------------------------------------------------------

    def _on_poll(self, event: events.Poll, image: MetadataImage) -> None:
        self._poll_now = True

    def _on_leader(self, event: events.LeaderChanged, image: MetadataImage) -> None:
        """The old term ends here whatever comes next: its job, its claim, its pending changes."""
        self._leader_id, self._leader_epoch = event.leader_id, event.epoch
        self._log_epochs = event.log_epochs
        self._may_lead = event.leader_id == self._node_id
        self.leadership = self.leadership.with_leader(-1 if event.leader_id is None else event.leader_id, event.epoch)
        if self.state is S.UNINITIALIZED:
            self._poll_now = True
            return
        self._stop()
        self._poll_now = True

    def _on_metadata(self, event: events.MetadataChanged, image: MetadataImage) -> None:
        delta = event.delta if len(self._queued) < QUEUED_WRITES_MAX else None
        if self.state is S.DUAL_WRITE:
            if delta is None:
                self._effects.append(effects.SendFullRpcs(self.leadership.zk_controller_epoch))
                self._queued.clear()
                self._reconcile_needed = True
            elif self._differences.as_kafka(Difference.ZOOKEEPER_FIRST):
                self._queue(image, delta)
                return
            elif delta.topics or delta.brokers:
                self._effects.append(effects.SendDeltaRpcs(delta, self.leadership.zk_controller_epoch))
            self._poll_now = delta is None or not self._reconcile_needed
        elif delta is None or delta.brokers or delta.controllers or delta.features:
            self._poll_now = True
        if delta is not None and self._pending is not None:
            self._remember(delta)

    def _on_held(self, event: events.HeldBefore, image: MetadataImage) -> None:
        self._held_before = event.states
        self._poll_now = True

    def _on_state_read(self, event: events.MigrationStateRead, image: MetadataImage) -> None:
        self._stored = event.state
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

    def _on_broker_ids(self, event: events.BrokerIdsRead, image: MetadataImage) -> None:
        reason = preconditions.brokers_not_registered(image, event.brokers) or self._guard(
            Difference.UNREACHABLE_BROKER,
            f"the listener {self._listener}",
            preconditions.brokers_out_of_reach(image, self._listener, self._protocol),
        )
        if reason is not None:
            self._wait(reason)
        else:
            self._start(effects.ReadAssignedBrokers(self._next_job()))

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
        if self._is_queued(event.job):
            self._effects.append(effects.ReleaseRpcs(self._queued.popleft().is_lost))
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
            if self._pending is not None and _concerns_zookeeper(self._pending) and not made_own_changes:
                self._differences.on_avoided(Difference.CHANGES_DURING_SYNC, f"a change up to offset {image.offset}")
            self._follow(Trigger.RECONCILED)
        else:
            self._poll_now = True

    def _on_failed(self, event: events.JobFailed, image: MetadataImage) -> None:
        """Nothing that the job may have done is relied upon: versions are read again, everything is compared."""
        self.leadership = self.leadership.with_migration_version(UNKNOWN_VERSION)
        is_fenced = event.failure is events.ZkFailure.FENCED
        is_dropped = False
        if not self._is_queued(event.job):
            self._pending = None
            self._reconcile_needed |= self.state is S.DUAL_WRITE
        elif is_fenced or event.failure in REJECTIONS:
            is_dropped = self._differences.as_kafka(Difference.LOST_WRITE)
        if is_fenced and not self._differences.as_kafka(Difference.LOST_CLAIM):
            self._give_up(event.reason)
            return
        self._wait(event.reason)
        if is_dropped:
            self._drop_rejected_write()

    def _drop_rejected_write(self) -> None:
        """Go on without the oldest queued change. Its offset is still stored, unless ZooKeeper rejects that too."""
        write = self._queued[0]
        if write.operations:
            write.operations = []
            write.is_lost = True
        else:
            self._queued.popleft()
            self._effects.append(effects.ReleaseRpcs(is_lost=True))
            self._poll_now = True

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
        """Continue from the copy in the log. `other_attempt` is the reason why `/migration` does not belong to it."""
        diverged = preconditions.log_diverged_from_zookeeper(self._log_epochs, self.leadership)
        behind = diverged or preconditions.log_behind_zookeeper(image, self.leadership)
        if other_attempt and self._differences.as_kafka(Difference.DELETED_MIGRATION):
            self._give_up(other_attempt)
        elif reason := other_attempt or self._guard(Difference.OLDER_LOG, "an outdated metadata log", behind):
            self._wait_for_another_migration_znode(reason)
        else:
            if not self.leadership.initial_migration_complete:
                self._differences.on_avoided(Difference.INTERRUPTED_WRITE, "a failover at the end of the copy")
            self._adopt_offset_of_the_log(image)
            self._follow(Trigger.COPY_FOUND)

    def _wait_for_another_migration_znode(self, reason: str) -> None:
        """Every other poll reads `/migration` again: the operator may have fixed it."""
        self._read_again = not self._read_again
        if self._read_again:
            self._wait(reason)
        else:
            self._start(effects.ReadMigrationState(self._next_job()))

    def _poll_brokers(self, image: MetadataImage) -> None:
        self._start(effects.ReadBrokerIds(self._next_job()))

    def _poll_claim(self, image: MetadataImage) -> None:
        self._start(effects.Claim(self._next_job(), self.leadership))

    def _poll_copy(self, image: MetadataImage) -> None:
        """Copy, unless that is committed and only its result was lost."""
        if image.zk_migration_state is ZkMigrationState.MIGRATION:
            self._adopt_offset_of_the_log(image)
            self._follow(Trigger.COPIED)
        else:
            self._start(effects.CopyMetadata(self._next_job()))

    def _poll_sync(self, image: MetadataImage) -> None:
        reason = preconditions.log_behind_zookeeper(image, self.leadership)
        if reason is not None:
            self._wait(reason)
        else:
            self._start_reconcile(image)

    def _poll_full_rpcs(self, image: MetadataImage) -> None:
        self._effects.append(effects.SendFullRpcs(self.leadership.zk_controller_epoch))
        self._follow(Trigger.BROKERS_INFORMED)

    def _poll_dual_write(self, image: MetadataImage) -> None:
        if self._reconcile_needed:
            self._start_reconcile(image)
        elif self._pending is not None and not self._pending.is_empty:
            delta, self._pending = self._pending, MetadataDelta()
            reconciled, self._pending_while_reconciling = self._pending_while_reconciling, False
            if reconciled and any(before is None and acl not in image.acls for acl, before in delta.acls.items()):
                # It may have written an ACL of which the image no longer knows the resource.
                self._start_reconcile(image)
                return
            try:
                operations = self._planner(reconciled=reconciled).delta(image, delta)
            except Exception as error:  # Whatever it is, no change may be lost, and brokers are still sent it.
                self._reconcile_needed = True
                self._wait(
                    f"a change cannot be written to ZooKeeper ({type(error).__name__}: {error}): a full reconciliation"
                    " follows; please report this bug"
                )
                return
            if operations:
                state = self.leadership.with_offset(image.offset, image.epoch)
                self._start(effects.WriteZk(self._next_job(), state, operations))
        if self._queued and self._job is None:
            write = self._queued[0]
            write.job, state = self._next_job(), self.leadership.with_offset(write.offset, write.epoch)
            self._start(effects.WriteZk(write.job, state, write.operations))

    def _adopt_offset_of_the_log(self, image: MetadataImage) -> None:
        """The log has the whole copy, even if nobody came to write its offset to `/migration`."""
        if not self.leadership.initial_migration_complete:
            self.leadership = self.leadership.with_offset(image.offset, image.epoch)

    # -- helpers -------------------------------------------------------------------------------------------------

    def _guard(self, difference: Difference, subject: str, reason: str | None) -> str | None:
        """Return the `reason` of a precondition that Kafka lacks, unless this controller takes Kafka's way."""
        return None if reason is None or self._differences.as_kafka(difference, subject) else reason

    def _give_up(self, reason: str) -> None:
        """Stay INACTIVE until the next leader change."""
        self._stop()
        self._may_lead = False
        self._wait(reason)

    def _planner(self, *, reconciled: bool = False) -> ZkPlanner:
        epoch = self.leadership.kraft_controller_epoch
        return ZkPlanner(epoch, self._passwords, reconciled, differences=self._differences)

    def _queue(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Plan the write and the requests of a change now, while the image is that of the change."""
        self._queued.append(_QueuedWrite(self._planner().delta(image, delta), image.offset, image.epoch))
        self._effects.append(effects.HoldDeltaRpcs(delta, self.leadership.zk_controller_epoch))
        self._poll_now = True

    def _is_queued(self, job: int) -> bool:
        return bool(self._queued) and self._queued[0].job == job

    def _start_reconcile(self, image: MetadataImage) -> None:
        """What changes from now on is remembered, because the reconcile may be past it already."""
        self._pending, self._reconcile_needed, self._pending_while_reconciling = MetadataDelta(), False, True
        self._start(effects.Reconcile(self._next_job(), self.leadership, image.offset, image.epoch), snapshot=True)

    def _next_job(self) -> int:
        self._jobs += 1
        return self._jobs

    def _start(self, job: effects.Job, *, snapshot: bool = False) -> None:
        self._job, self._job_started_ms, self._job_is_snapshot = job.job, self._now_ms, snapshot
        self._effects.append(job)

    def _stop(self) -> None:
        """Give up what was claimed: no job, no pending changes, INACTIVE."""
        if self._job is not None:
            self._job = None
            self._effects.append(effects.CancelJob())
        self._pending, self._reconcile_needed, self._read_again = None, False, False
        self._queued.clear()
        if self.state is not S.INACTIVE:
            self._follow(Trigger.TERM_ENDED)
            self._effects.append(effects.StopRpcs())

    def _follow(self, trigger: Trigger) -> None:
        """Every move is made here, and where it leads stands in the table of `states`."""
        state = next_state(self.state, trigger)
        self._effects.append(effects.StateChanged(self.state, state))
        self.state, self._polls, self._waiting, self._poll_now = state, 0, None, True

    def _wait(self, reason: str) -> None:
        """Report the reason for waiting once, and poll again later. An INACTIVE driver waits for a new leader."""
        if reason != self._waiting:
            self._waiting = reason
            self._effects.append(effects.ReportWaiting(reason))
        self._poll_now = False
        if self.state is S.INACTIVE and not self._may_lead:
            return
        backoff = min(POLL_BACKOFF_INITIAL_MS * 2 ** min(self._polls, 20), POLL_BACKOFF_MAX_MS)
        self._polls += 1
        jitter = 1 + self._rng.uniform(-POLL_BACKOFF_JITTER, POLL_BACKOFF_JITTER)
        self._effects.append(effects.SetTimer(self._now_ms + round(backoff * jitter)))

    def _remember(self, delta: MetadataDelta) -> None:
        """Add a change to those of the next write; the delta itself belongs to others too."""
        pending = self._pending
        assert pending is not None
        for topic_id, change in delta.topics.items():
            if topic_id not in pending.topics:
                pending.topics[topic_id] = TopicDelta(change.name, change.existed)
        pending.merge(delta)
        if self._pending_while_reconciling:
            self._remember_removed(pending, delta)
        if _size(pending) > PENDING_KEYS_MAX:
            self._pending, self._reconcile_needed = MetadataDelta(), True

    def _remember_removed(self, pending: MetadataDelta, delta: MetadataDelta) -> None:
        """A topic that came and went meanwhile is nothing to a delta, but the reconcile may have created it."""
        for topic_id, change in delta.topics.items():
            if change.removed is not None and topic_id not in pending.topics:
                pending.topics[topic_id] = TopicDelta(change.name, existed=True, removed=change.removed)


def _concerns_zookeeper(delta: MetadataDelta) -> bool:
    changes = delta.topics, delta.configs, delta.client_quotas, delta.scram, delta.acls, delta.delegation_tokens
    return any(changes) or delta.producer_ids is not None


def _size(delta: MetadataDelta) -> int:
    partitions = sum(len(topic.partitions) for topic in delta.topics.values())
    return partitions + sum(len(getattr(delta, name)) for name in KEYED)


_HANDLERS: Final[dict[type, Callable[[MigrationDriver, Any, MetadataImage], None]]] = {
    events.Poll: MigrationDriver._on_poll,
    events.LeaderChanged: MigrationDriver._on_leader,
    events.MetadataChanged: MigrationDriver._on_metadata,
    events.HeldBefore: MigrationDriver._on_held,
    events.MigrationStateRead: MigrationDriver._on_state_read,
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
