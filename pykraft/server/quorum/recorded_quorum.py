"""The voters in the log, at kraft.version 1: control records KRaftVersion and KRaftVoters (KIP-853).

Source: raft/src/main/java/org/apache/kafka/raft/internals/KRaftControlRecordStateMachine.java (3.9).
"""

from __future__ import annotations

from collections.abc import Iterable

from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.log.batch import Batch, decode_batch, read_header
from pykraft.log.checkpoint import BOOTSTRAP_NAME, checkpoint_name, iter_checkpoint
from pykraft.log.metadata_log import MetadataLog
from pykraft.raft.voter_set import KRAFT_VOTERS, RecordedVoters, VoterNode, VoterSet
from pykraft.server.storage import StorageError


def recorded_voters(opened: MetadataLog, config: ControllerConfig, own: VoterNode) -> tuple[RecordedVoters, ...]:
    """The voters as the log of this node, `own`, has them; none at kraft.version 0.

    An empty log is to begin with those that it was formatted with, or else with this node alone unless the
    configuration names the voters or this node joins others. A directory with a bootstrap.checkpoint, which Kafka
    formatted, is kraft.version 0 without bootstrap servers.

    Raises StorageError when the log and the configuration contradict each other, CorruptLogError, ProtocolError.
    """
    found = voters_in_snapshot(opened) + voters_in(opened.read(offset, 1) for offset in opened.control_offsets)
    if found and not config.release.has_dynamic_quorums:
        raise StorageError(
            f"the log in {opened.directory} is at kraft.version 1, of which release {config.release} knows nothing:"
            " give --release 3.9 or later"
        )
    if found or config.joins_quorum:
        return found
    if opened.end_offset == 0:
        is_formatted = (opened.directory.parent / BOOTSTRAP_NAME).exists()
        begins_dynamic = config.has_dynamic_quorum or (config.leaves_quorum_open and not is_formatted)
        return (RecordedVoters(-1, VoterSet([own])),) if begins_dynamic else ()
    if config.has_dynamic_quorum:
        raise StorageError(
            f"the log in {opened.directory} is at kraft.version 0, whose voters are configured: give"
            " controller.quorum.voters, here and at the brokers, instead of controller.quorum.bootstrap.servers"
        )
    return ()


def voters_in(batches: Iterable[bytes]) -> tuple[RecordedVoters, ...]:
    """The voters that these batches name. Raises ProtocolError."""
    return tuple(
        recorded
        for data in batches
        if read_header(data).is_control
        for batch in [decode_batch(data)]
        for recorded in _recorded(batch, batch.header.base_offset)
    )


def voters_in_snapshot(opened: MetadataLog) -> tuple[RecordedVoters, ...]:
    """The voters as of the latest snapshot, with its last offset. Raises CorruptLogError, ProtocolError."""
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
