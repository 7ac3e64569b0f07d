"""The voters in the log, at kraft.version 1: control records KRaftVersion and KRaftVoters (KIP-853).

Source: raft/src/main/java/org/apache/kafka/raft/internals/KRaftControlRecordStateMachine.java (3.9).
"""

from collections.abc import Iterable

from pykraft.core.controller.releases import Release
from pykraft.core.log.batch import Batch, decode_batch, read_header
from pykraft.core.log.checkpoint import checkpoint_name, iter_checkpoint
from pykraft.core.log.metadata_log import MetadataLog
from pykraft.core.raft.voter_set import KRAFT_VOTERS, RecordedVoters, VoterSet
from pykraft.server.storage import StorageError


def recorded_voters(opened: MetadataLog, release: Release) -> tuple[RecordedVoters, ...]:
    """Return the voter sets in a log and in its latest or bootstrap snapshot. There are none at kraft.version 0.

    Raises StorageError if there are any but `release` has no dynamic quorums. Also raises CorruptLogError,
    ProtocolError.
    """
    found = voters_in_snapshot(opened) + voters_in(opened.read(offset, 1) for offset in opened.control_offsets)
    if found and not release.has_dynamic_quorums:
        raise StorageError(
            f"the log in {opened.directory} is at kraft.version 1, of which release {release} knows nothing:"
            " give --release 3.9 or later"
        )
    return found


def voters_in(batches: Iterable[bytes]) -> tuple[RecordedVoters, ...]:
    """Return the voter sets in these batches' control records, with their offsets. Raises ProtocolError."""
    return tuple(
        recorded
        for data in batches
        if read_header(data).is_control
        for batch in [decode_batch(data)]
        for recorded in _recorded(batch, batch.header.base_offset)
    )


def voters_in_snapshot(opened: MetadataLog) -> tuple[RecordedVoters, ...]:
    """Return the voter sets in the latest snapshot, if any, each with the snapshot's last offset as its offset.

    Raises CorruptLogError, ProtocolError.
    """
    snapshot = opened.latest_snapshot
    if snapshot is None:
        return ()
    head = next(iter_checkpoint(opened.directory / checkpoint_name(snapshot)))
    return tuple(found._replace(offset=snapshot.offset - 1) for found in _recorded(head, 0))


def _recorded(batch: Batch, offset: int) -> Iterable[RecordedVoters]:
    records = zip(batch.control_types, batch.values, strict=True)
    return [
        RecordedVoters(at, VoterSet.decode(value))
        for at, (kind, value) in enumerate(records, offset)
        if kind == KRAFT_VOTERS
    ]
