"""Formats a simulation's trace with one line per event, leaving out routine events such as fetches."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from pykraft.core.raft import events
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.messages.fetch_snapshot_response import FetchSnapshotResponseData
from pykraft.simulator.simulation import Note

LINES_MAX: Final = 60
_FETCHES: Final = (FetchRequestData, FetchSnapshotRequestData)
_FETCHED: Final = (FetchResponseData, FetchSnapshotResponseData)


def lines(notes: Iterable[Note]) -> list[str]:
    """Format the trace entries, and return the last LINES_MAX lines. Each has the time, the node id and the event."""
    return list(_lines(notes))[-LINES_MAX:]


def _lines(notes: Iterable[Note]) -> Iterator[str]:
    for note in notes:
        what = note.what if isinstance(note.what, str) else _text(note.what)
        if what is not None:
            who = "" if note.node_id is None else str(note.node_id)
            yield f"{note.time_ms:>6} ms  {who:<4}  {what}"


def _text(what: object) -> str | None:
    match what:
        case events.PersistQuorumState(state) if state.leader_id >= 0:
            return f"stores epoch {state.leader_epoch}, led by {state.leader_id}"
        case events.PersistQuorumState(state):
            voted = f", votes for {state.voted_id}" if state.voted_id >= 0 else ""
            return f"stores epoch {state.leader_epoch}{voted}"
        case events.LeaderChanged(leader_id, epoch):
            return f"tells its controller that {'nobody' if leader_id is None else leader_id} leads epoch {epoch}"
        case events.HighWatermarkAdvanced(high_watermark):
            return f"commits to {high_watermark}"
        case events.TruncateLog(end_offset):
            return f"removes its records from {end_offset} on"
        case events.LogFlushed(end_offset):
            return f"has its log on disk to {end_offset}"
        case events.StoreSnapshot(end_offset, epoch, is_last=True):
            return f"has the snapshot of everything before {end_offset}, epoch {epoch}"
        case events.SendRequest(voter_id, _, request) if not isinstance(request, _FETCHES):
            return f"→ {voter_id}  {_request(request)}"
        case events.ResponseReceived(_, response) if not isinstance(response, _FETCHED):
            return f"is answered {_response(response)}"
    return None


def _request(request: Any) -> str:
    partition = request.topics[0].partitions[0]
    name = type(request).__name__.removesuffix("RequestData")
    if name == "Vote":
        name = "Pre-vote" if partition.pre_vote else name
        log = f"its log ends at {partition.last_offset}, epoch {partition.last_offset_epoch}"
        return f"{name} in epoch {partition.candidate_epoch}: {log}"
    return f"{name} {partition.leader_epoch}"


def _response(response: Any) -> str:
    partition = response.topics[0].partitions[0]
    name = type(response).__name__.removesuffix("ResponseData")
    granted = ": yes" if getattr(partition, "vote_granted", False) else ""
    error = f", error {partition.error_code}" if partition.error_code else ""
    return f"{name}{granted}, epoch {partition.leader_epoch}, leader {partition.leader_id}{error}"
