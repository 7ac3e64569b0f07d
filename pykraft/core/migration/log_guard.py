"""The safety check `older-log`: stops a leader with an outdated metadata log from overwriting ZooKeeper. Pure.

A new leader in dual write makes ZooKeeper equal to its log, which deletes topics if ZooKeeper was written from another
log. So before it takes over (claims) `/controller`, the leader reads that znode, `/migration`, `/pykraft-refused-logs`
and `/pykraft-claiming-log` in one round trip. Unless the operator has accepted data loss by setting
`kraft_metadata_epoch` to 0, the log is refused in these cases:

1. It lacks the offset and epoch in `/migration`, the later ones in `/pykraft-claiming-log`, or the epoch of the leader
   that `/migration` names.
2. It has a record that `/pykraft-refused-logs` lists.
3. `/pykraft-claiming-log` is valid, and the log lacks the record that this znode stores for that leader.
4. That znode is not valid, and the log began that leader's epoch after the last write to `/migration`.

Check 4 must compare two times on the same controller's clock. So it computes the time of the last write to `/migration`
as the timestamp in `/controller`, plus the interval between the last writes of the two znodes, as measured by
ZooKeeper. This lets a log pass if, after an accepted data loss, its controller continued dual write under the lost
log's claim.

Invariants:

* `LogGuard` knows the log as it was at the last leader change, and ZooKeeper as it was at the last read before the
  claim. Only the stored refusals are kept current after that.
* Offsets, epochs and stored refusals are checked after every claim. The identity of the log is checked against
  `/pykraft-claiming-log` if that znode has a record for the leader named in `/migration`, and otherwise against the
  timestamp in `/controller`.
* All checks pass once the operator has accepted data loss.
* A refusal is stored only on evidence that ZooKeeper was written from a different log, never because a znode cannot be
  read.
* Each read of ZooKeeper allows one attempt to store a refusal, so a refusal is reported even if it cannot be stored.

`pykraft migration status` repeats these checks on the log that it fetches, which begins at the newest snapshot. A
refused log can lead with the same controller id and epoch as the last claim, so the status also fetches the records at
the offsets that the two znodes name. The command cannot fetch a deleted record or the log's first record, because the
leader responds with a snapshot instead.

The check cannot detect a log that has deleted the offset by which it would be identified, unless that log was refused
before. Without a valid `/pykraft-claiming-log`, it can accept the log of an earlier attempt, or a backup from after the
last write of `/migration`. A backup whose restarts have raised its epoch to ZooKeeper's then passes too, if
`/controller` is gone or disagrees with `/migration`, if its host's clock is behind, or if `/migration` was rewritten.
"""

from collections.abc import Sequence

from pykraft.core.migration import claim_record, events, preconditions, refused_logs
from pykraft.core.migration.refused_logs import EpochStart, RefusedLogs
from pykraft.core.migration.states import EMPTY


class LogGuard:
    """Stops a leader with an outdated or foreign metadata log, such as a backup, from overwriting ZooKeeper."""

    def __init__(self) -> None:
        self._leader_epoch = -1
        self._log_epochs: Sequence[tuple[int, int]] = ()
        self._epoch_starts: Sequence[EpochStart] = ()
        self._read = events.MigrationStateRead(0, EMPTY)
        self._refusals: refused_logs.Stored = None
        self._may_store_refusal = False

    def on_leader_changed(self, event: events.LeaderChanged) -> None:
        self._leader_epoch, self._log_epochs = event.epoch, event.log_epochs
        self._epoch_starts = refused_logs.epoch_starts(event.log_epochs, event.epoch_timestamps_ms)

    def on_read(self, event: events.MigrationStateRead) -> None:
        self._read, self._refusals = event, event.refused_logs
        self._may_store_refusal = True

    def on_refusals_stored(self, refusals: refused_logs.Stored) -> None:
        self._refusals = refusals

    @property
    def first_record(self) -> EpochStart | None:
        """The first record of the current leader epoch, which identifies this metadata log in pykraft's znodes."""
        return next((start for start in self._epoch_starts if start.epoch == self._leader_epoch), None)

    @property
    def holds_claim(self) -> bool:
        """Whether `/controller` is held by an earlier KRaft leader that used the same metadata log as this node."""
        record, holder = self._read.claim_record, self._read.last_claim
        if holder is None or not isinstance(record, claim_record.ClaimRecord):
            return False
        return record.claimant.first_record in self._epoch_starts

    def objection(self) -> str | None:
        """Return why a controller with this metadata log must not write to ZooKeeper, with advice; None if it may."""
        return (
            self._evidence_of_another_log()
            or self._earlier_refusal()
            or preconditions.claim_record_unreadable(self._read.state, self._read.claim_record)
        )

    def take_refusal_to_store(self) -> RefusedLogs | None:
        """Return the new content of `/pykraft-refused-logs` if this log must be added to it, or else None.

        The content is returned only once per read of ZooKeeper.
        """
        own, migration = self.first_record, self._read.state
        can_store = self._may_store_refusal and migration.guards_against_older_logs
        if own is None or not can_store or not self._evidence_of_another_log() or self._earlier_refusal():
            return None
        self._may_store_refusal = False
        return refused_logs.with_refusal(own, self._refusals, migration)

    @property
    def refusals_after_claim(self) -> RefusedLogs | None:
        """The content to write to `/pykraft-refused-logs` after taking over `/controller`; None to delete the znode."""
        return refused_logs.after_claim(self._epoch_starts, self._refusals, self._read.state)

    @property
    def must_revise_refusals(self) -> bool:
        return self.refusals_after_claim != self._refusals

    def _earlier_refusal(self) -> str | None:
        return preconditions.log_refused_before(self._epoch_starts, self._read.state, self._refusals)

    def _evidence_of_another_log(self) -> str | None:
        migration = self._read.state
        return (
            preconditions.log_lacks_written(self._log_epochs, migration, self._read.claim_record, self._leader_epoch)
            or preconditions.log_lacks_last_claim(self._log_epochs, migration, self._leader_epoch)
            or self._other_identity()
        )

    def _other_identity(self) -> str | None:
        read = self._read
        return preconditions.log_has_other_identity(
            self._epoch_starts, read.state, read.claim_record, read.last_claim, read.written_after_claim_ms
        )
