"""The znode that remembers which metadata logs were refused as older than ZooKeeper. Pure.

A restored log writes epochs and offsets of its own, and may come to have those that `/migration` names. So the first
leader that refuses it stores the first record of its own epoch. That record is committed: every later leader of this
log has it, and no other log does. Its timestamp tells it from another log's record with the same offset and epoch.

In the znode's JSON, `format` is 1, and `logs` has the `epoch`, `offset` and `timestamp_ms` of that record for each
refused log. `migration` has the four numbers of `/migration` at the refusal, which ends when they change. It is null
once a newer log has claimed ZooKeeper.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, TypeAlias, TypeVar

import msgspec

from pykraft.common.documents import DocumentError, decode_json
from pykraft.common.formats import FormatVersionError, check_format_version
from pykraft.migration.states import ZkMigrationLeadershipState

PATH: Final = "/pykraft-refused-logs"
FORMAT_VERSION: Final = 1
LOGS_MAX: Final = 100
"""The maximum number of metadata logs listed in `/pykraft-refused-logs`. A further one replaces the oldest."""

T = TypeVar("T")


class EpochStart(msgspec.Struct, frozen=True):
    """The first record that a log has of a leader epoch."""

    epoch: int
    offset: int
    timestamp_ms: int


def epoch_starts(epochs: Sequence[tuple[int, int]], timestamps_ms: Mapping[int, int]) -> list[EpochStart]:
    """Combine each epoch and its first offset with the timestamp of that record, where that is known."""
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
    """Marks a `/pykraft-refused-logs` or `/pykraft-claiming-log` znode that exists but cannot be decoded."""

    reason: str


Stored: TypeAlias = RefusedLogs | Unreadable | None


class _Versioned(msgspec.Struct):
    format: object = None


def decode(data: bytes | None) -> RefusedLogs | Unreadable:
    """Decode `/pykraft-refused-logs`. Return `Unreadable` for invalid JSON or a newer format."""
    return decode_versioned(data, RefusedLogs, FORMAT_VERSION)


def decode_versioned(data: bytes | None, content: type[T], newest_version: int) -> T | Unreadable:
    """Decode a znode's JSON. Return `Unreadable` if it is invalid or its `format` exceeds `newest_version`."""

    def decode_known_version(text: bytes) -> T:
        check_format_version(msgspec.json.decode(text, type=_Versioned).format, newest_version, "it")
        return msgspec.json.decode(text, type=content)

    try:
        return decode_json(data or b"", decode_known_version)
    except (DocumentError, FormatVersionError) as error:
        return Unreadable(str(error))


def is_refused(log: Sequence[EpochStart], stored: RefusedLogs, migration: ZkMigrationLeadershipState) -> bool:
    """Return whether `/pykraft-refused-logs` (`stored`) still bars this metadata log, given the
    current `/migration`.
    """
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
    """Return whether the log starts after `record` in offset, epoch and time, and so may once have contained it.

    `record` identifies a rejected log. The up-to-date log can also start at a later offset and epoch, but is told apart
    by a first record that predates the rejection.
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
