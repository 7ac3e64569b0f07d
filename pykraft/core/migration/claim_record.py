"""`/pykraft-claiming-log`, the znode that identifies the log whose leader took over (claimed) `/controller`. Pure.

Offsets and epochs do not identify a log: every attempt to migrate begins with epoch 1, and a restored log writes epochs
of its own. So a claim stores the first record of its leader's epoch. That record is committed: every later leader of
this log has it, and no other log has one with the same offset, epoch and timestamp.

The claim's transaction creates the znode, and `pykraft migration rollback` deletes it. Its JSON has these keys:

- `format` is 1.
- `claimant` has `controller_id`, and `first_record` with that record's `epoch`, `offset` and `timestamp_ms`.
- `timestamp_ms` and `zk_controller_epoch` are what the same transaction wrote to `/controller` and `/controller_epoch`.
- `previous` is null, or the claimant that `/migration` named at the claim, because a leader can stop before it has
  written `/migration`.
- `written` is optional. It has the `epoch` and `offset` of the last record that a write to ZooKeeper may reflect, if
  that write did not move `/migration` there: a part of a sync or of a large change, or a change after a rejected write.
  The leader stores it before such a write. A new claim keeps it, unless the operator has accepted a loss.

A manual rollback can leave the znode in place, because it is valid only while both of these hold:

- No other claim has followed. `/controller` has the stored controller id, epoch and timestamp or, if `/controller` is
  missing, `/controller_epoch` equals `zk_controller_epoch`. A claim that does not write the znode, such as Kafka's,
  therefore invalidates it.
- `/migration` names `claimant` or `previous`.

If a log starts after the stored record's offset, retention may have deleted that record. Such a log is accepted unless
its first record is older than the stored record. If the first record has a later epoch, its timestamp may come from
another host's clock, so up to a day of clock skew is tolerated.
"""

from collections.abc import Sequence
from typing import Final

import msgspec

from pykraft.core.migration.refused_logs import EpochStart, Unreadable, decode_versioned
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.zookeeper import znodes

PATH: Final = "/pykraft-claiming-log"
FORMAT_VERSION: Final = 1
CLOCK_DIFFERENCE_MS_MAX: Final = 24 * 3_600_000
"""The tolerated clock skew between the KRaft leader that took over `/controller` and a later leader."""


class Claimant(msgspec.Struct, frozen=True):
    """A KRaft leader that has taken over `/controller` in ZooKeeper, and the first log record of its epoch."""

    controller_id: int
    first_record: EpochStart

    def is_named_by(self, migration: ZkMigrationLeadershipState) -> bool:
        """Return whether `/migration` has this leader's controller id and epoch."""
        named = migration.kraft_controller_id, migration.kraft_controller_epoch
        return named == (self.controller_id, self.first_record.epoch)


class LogPosition(msgspec.Struct, frozen=True, order=True):
    """The leader epoch and the offset of a committed record."""

    epoch: int
    offset: int

    @classmethod
    def of(cls, migration: ZkMigrationLeadershipState) -> LogPosition:
        """Return the position that `/migration` names."""
        return cls(migration.kraft_metadata_epoch, migration.kraft_metadata_offset)


class ClaimRecord(msgspec.Struct, frozen=True):
    """The content of `/pykraft-claiming-log`, which identifies the metadata log whose leader took over `/controller`.

    `claimant` is that leader. It wrote `timestamp_ms` to `/controller` and `zk_controller_epoch` to
    `/controller_epoch`; if those znodes hold other values, another takeover has happened since. `previous` is the
    leader that `/migration` named at the takeover, because the new leader updates that znode only afterwards. `written`
    says how far ZooKeeper may be ahead of the offset in `/migration`.
    """

    claimant: Claimant
    timestamp_ms: int
    zk_controller_epoch: int
    previous: Claimant | None = None
    format: int = FORMAT_VERSION
    written: LogPosition | None = None

    def encode(self) -> bytes:
        return msgspec.json.encode(self)

    def is_of_last_claim(self, holder: znodes.Controller | None, zk_controller_epoch: int | None) -> bool:
        """Return whether this record describes the latest claim of `/controller`, whose content is `holder`.

        If that znode is missing, `zk_controller_epoch` is compared instead.
        """
        if holder is None:
            return zk_controller_epoch == self.zk_controller_epoch
        own = self.claimant.controller_id, self.claimant.first_record.epoch, self.timestamp_ms
        return own == (holder.broker_id, holder.kraft_controller_epoch, holder.timestamp_ms)

    def claimant_of(self, migration: ZkMigrationLeadershipState) -> Claimant | None:
        """Return `claimant` or `previous`, whichever `/migration` names, or None if it names neither."""
        known = filter(None, (self.claimant, self.previous))
        return next((claimant for claimant in known if claimant.is_named_by(migration)), None)


type Stored = ClaimRecord | Unreadable | None


def decode(data: bytes | None) -> ClaimRecord | Unreadable:
    """Decode `/pykraft-claiming-log`. Return `Unreadable` for invalid JSON or a newer format."""
    return decode_versioned(data, ClaimRecord, FORMAT_VERSION)


def written_beyond(migration: ZkMigrationLeadershipState, record: Stored) -> LogPosition | None:
    """Return the position after that of `/migration` which ZooKeeper may reflect, if `record` has one that counts.

    It does not count if `/migration` names another leader, or once the operator has accepted a loss.
    """
    if not isinstance(record, ClaimRecord) or record.written is None or record.claimant_of(migration) is None:
        return None
    return record.written if not migration.is_loss_accepted and record.written > LogPosition.of(migration) else None


def with_written(migration: ZkMigrationLeadershipState, record: Stored) -> ZkMigrationLeadershipState:
    """Return the content of `/migration` with the furthest position that ZooKeeper may reflect."""
    written = written_beyond(migration, record)
    return migration if written is None else migration.with_offset(written.offset, written.epoch)


def may_have_had(log: Sequence[EpochStart], record: EpochStart) -> bool:
    """Return whether the metadata log contains `record`, or may have lost it to retention.

    In the second case, the log's first record must not be older than `record`. Within an epoch timestamps never
    decrease; between epochs, CLOCK_DIFFERENCE_MS_MAX of clock skew is allowed.
    """
    if not log or record in log:
        return True
    first = log[0]
    if first.offset <= record.offset or first.epoch < record.epoch:
        return False
    allowance_ms = 0 if first.epoch == record.epoch else CLOCK_DIFFERENCE_MS_MAX
    return first.timestamp_ms + allowance_ms >= record.timestamp_ms
