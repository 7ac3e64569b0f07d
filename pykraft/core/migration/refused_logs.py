"""`/pykraft-refused-logs`, the znode that lists the metadata logs rejected as older than ZooKeeper. Pure.

A log restored from a backup keeps growing, and may eventually reach the epoch and offset in `/migration`. To keep it
rejected, the first leader that finds its log outdated stores the first record of its own epoch in this znode. That
record is committed, so every later leader of this log has it. Its timestamp distinguishes it from another log's record
with the same offset and epoch.

In the znode's JSON, `format` is 1, and `logs` has the `epoch`, `offset` and `timestamp_ms` of that record for each
rejected log. `migration` has the four `kraft_*` values of `/migration` at the time; the rejection ends when they
change. `migration` is null once the leader of a newer log has taken over ZooKeeper.
"""

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from pykraft.common.documents import DocumentError, decode_json
from pykraft.common.formats import FormatVersionError, check_format_version
from pykraft.core.migration.states import ZkMigrationLeadershipState

PATH: Final = "/pykraft-refused-logs"
FORMAT_VERSION: Final = 1
LOGS_MAX: Final = 100
"""The maximum number of metadata logs listed in `/pykraft-refused-logs`. A further one replaces the oldest."""


class EpochStart(msgspec.Struct, frozen=True):
    """A leader epoch, with the offset and timestamp of its first record in a metadata log."""

    epoch: int
    offset: int
    timestamp_ms: int


def epoch_starts(epochs: Sequence[tuple[int, int]], timestamps_ms: Mapping[int, int]) -> list[EpochStart]:
    """Build an EpochStart from each (epoch, first offset) pair, skipping epochs that have no known timestamp."""
    return [EpochStart(epoch, offset, timestamps_ms[epoch]) for epoch, offset in epochs if epoch in timestamps_ms]


class RefusedLogs(msgspec.Struct, frozen=True):
    """The content of `/pykraft-refused-logs`: the outdated metadata logs that must not overwrite ZooKeeper.

    `logs` identifies each log by one of its records. `migration` is the content of `/migration` when they were
    rejected. The ban ends if the operator, or a controller unaware of this znode, changes that content. `migration` is
    None once the leader of a newer log has taken over ZooKeeper. The ban then holds regardless of `/migration`, because
    a rejected voter may still return.
    """

    logs: tuple[EpochStart, ...]
    migration: tuple[int, int, int, int] | None
    format: int = FORMAT_VERSION

    def encode(self) -> bytes:
        return msgspec.json.encode(self)


class Unreadable(NamedTuple):
    """Marks a `/pykraft-refused-logs` or `/pykraft-claiming-log` znode that cannot be read or decoded."""

    reason: str


type Stored = RefusedLogs | Unreadable | None


class _Versioned(msgspec.Struct):
    format: object = None


def decode(data: bytes | None) -> RefusedLogs | Unreadable:
    """Decode `/pykraft-refused-logs`. Return `Unreadable` for invalid JSON or a newer format."""
    return decode_versioned(data, RefusedLogs, FORMAT_VERSION)


def decode_versioned[T](data: bytes | None, content: type[T], newest_version: int) -> T | Unreadable:
    """Decode a znode's JSON. Return `Unreadable` if it is invalid or its `format` exceeds `newest_version`."""

    def decode_known_version(text: bytes) -> T:
        check_format_version(msgspec.json.decode(text, type=_Versioned).format, newest_version, "it")
        return msgspec.json.decode(text, type=content)

    try:
        return decode_json(data or b"", decode_known_version)
    except (DocumentError, FormatVersionError) as error:
        return Unreadable(str(error))


def is_refused(log: Sequence[EpochStart], stored: RefusedLogs, migration: ZkMigrationLeadershipState) -> bool:
    """Return whether `/pykraft-refused-logs` (`stored`) still bars this log, given the current `/migration`."""
    is_unchanged = stored.migration == _numbers(migration)
    return any(
        record in log or (is_unchanged and _begins_after(log, record)) for record in _in_force(stored, migration)
    )


def with_refusal(record: EpochStart, stored: Stored, migration: ZkMigrationLeadershipState) -> RefusedLogs:
    """Return the content of `/pykraft-refused-logs` after adding the log that `record` identifies."""
    return RefusedLogs((*_in_force(stored, migration), record)[-LOGS_MAX:], _numbers(migration))


def after_claim(log: Sequence[EpochStart], stored: Stored, migration: ZkMigrationLeadershipState) -> RefusedLogs | None:
    """Return the content of `/pykraft-refused-logs` after this log's leader claims ZooKeeper, or None to delete it.

    `migration` is the content of `/migration` before the claim.
    """
    if not isinstance(stored, RefusedLogs) or is_refused(log, stored, migration):
        return None
    records = _in_force(stored, migration)
    return RefusedLogs(records, None) if records else None


def _in_force(stored: Stored, migration: ZkMigrationLeadershipState) -> tuple[EpochStart, ...]:
    if not isinstance(stored, RefusedLogs) or not migration.guards_against_older_logs:
        return ()
    return stored.logs if stored.migration in (None, _numbers(migration)) else ()


def _begins_after(log: Sequence[EpochStart], record: EpochStart) -> bool:
    """Return whether the log starts after `record`, and so may have contained it before retention deleted it.

    `record` identifies a rejected log. Timestamps are compared as well as offsets and epochs, because the up-to-date
    log may also start at a later offset and epoch, but with a record from before the rejection.
    """
    if not log:
        return False
    first = log[0]
    return first.offset > record.offset and first.epoch >= record.epoch and first.timestamp_ms >= record.timestamp_ms


def _numbers(state: ZkMigrationLeadershipState) -> tuple[int, int, int, int]:
    return (
        state.kraft_controller_id,
        state.kraft_controller_epoch,
        state.kraft_metadata_offset,
        state.kraft_metadata_epoch,
    )
