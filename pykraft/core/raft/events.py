"""The events that a Raft node takes and the effects that it returns.

The caller carries out the effects in order, one after the other, so state is on disk before anything that
depends on it happens. Times are ms since 1970 from a clock that never goes back.
"""

from collections.abc import Iterable
from itertools import takewhile

import msgspec

from pykraft.core.raft.voter_set import Endpoint, RecordedVoters
from pykraft.protocol.messages.begin_quorum_epoch_request import BeginQuorumEpochRequestData
from pykraft.protocol.messages.begin_quorum_epoch_response import BeginQuorumEpochResponseData
from pykraft.protocol.messages.describe_quorum_request import DescribeQuorumRequestData
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData
from pykraft.protocol.messages.end_quorum_epoch_request import EndQuorumEpochRequestData
from pykraft.protocol.messages.end_quorum_epoch_response import EndQuorumEpochResponseData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.messages.fetch_snapshot_response import FetchSnapshotResponseData
from pykraft.protocol.messages.quorum_state_data import QuorumStateData
from pykraft.protocol.messages.vote_request import VoteRequestData
from pykraft.protocol.messages.vote_response import VoteResponseData

type Token = int
"""The caller's id for an incoming request. The Raft node returns it with the response."""

type RaftRequest = (
    FetchRequestData
    | FetchSnapshotRequestData
    | VoteRequestData
    | BeginQuorumEpochRequestData
    | EndQuorumEpochRequestData
    | DescribeQuorumRequestData
)
type RaftResponse = (
    FetchResponseData
    | FetchSnapshotResponseData
    | VoteResponseData
    | BeginQuorumEpochResponseData
    | EndQuorumEpochResponseData
    | DescribeQuorumResponseData
)


class Started(msgspec.Struct, frozen=True):
    """The first event of a Raft node, sent once after its log has been opened and read."""


class Tick(msgspec.Struct, frozen=True):
    """A timer event, which the caller must deliver by `RaftNode.deadline_ms`."""


class LogFlushed(msgspec.Struct, frozen=True):
    """Everything before `end_offset` is on disk; `voters` are the voter sets in the new records."""

    end_offset: int
    voters: tuple[RecordedVoters, ...] = ()


class RequestReceived(msgspec.Struct, frozen=True):
    """A request came in on `listener`; the response gives the leader's endpoint for that listener."""

    token: Token
    request: RaftRequest
    api_version: int
    listener: str = ""


class RequestDropped(msgspec.Struct, frozen=True):
    """An event: the client that sent the request `token` no longer waits for its response."""

    token: Token


class ResponseReceived(msgspec.Struct, frozen=True):
    """The response to a request that this node sent with `SendRequest`."""

    request_id: int
    response: RaftResponse


class RequestFailed(msgspec.Struct, frozen=True):
    """A request that this node sent with `SendRequest` got no response.

    Either the connection was lost, or `is_unsupported` is set because the peer's Kafka release lacks the request.
    """

    request_id: int
    is_unsupported: bool = False


class ResignRequested(msgspec.Struct, frozen=True):
    """An event that asks the Raft node to resign as leader of `epoch`."""

    epoch: int


class ShutdownBegun(msgspec.Struct, frozen=True):
    """The node is about to stop: waiting fetches are rejected, and after `ResignRequested` it never leads again."""


type Event = (
    Started
    | Tick
    | LogFlushed
    | RequestReceived
    | RequestDropped
    | ResponseReceived
    | RequestFailed
    | ResignRequested
    | ShutdownBegun
)


class PersistQuorumState(msgspec.Struct, frozen=True):
    """Write the quorum-state file, with fsync."""

    state: QuorumStateData


class AppendControlRecords(msgspec.Struct, frozen=True):
    """Append one control batch of (type, value) records in `epoch`, then report `LogFlushed`."""

    epoch: int
    records: list[tuple[int, bytes]]


class LeaderChanged(msgspec.Struct, frozen=True):
    """Inform the controller of the leader; `leader_id` is None while there is none.

    This node is announced as leader only once the first record of its epoch is committed.
    """

    leader_id: int | None
    epoch: int


class HighWatermarkAdvanced(msgspec.Struct, frozen=True):
    """Every record before `high_watermark` is committed."""

    high_watermark: int


class Reply(msgspec.Struct, frozen=True):
    """Respond to a request. The caller adds the chunk of a FetchSnapshot (see `snapshot_requests`)."""

    token: Token
    response: RaftResponse


class ReplyFetch(msgspec.Struct, frozen=True):
    """An effect: respond to a Fetch with whole batches from `offset`, up to `max_bytes` but at least one batch.

    The caller reads the batches while the node handles further events, and sends the result of `with_records`.
    """

    token: Token
    response: FetchResponseData
    offset: int
    max_bytes: int

    def with_records(self, records: bytes, epoch: int) -> FetchResponseData:
        """Return the Fetch response with the records that were read. `epoch` is the node's epoch after the read.

        If the epoch changed during the read, the records are omitted, because they may be another leader's
        (KAFKA-18723).
        """
        partition = self.response.responses[0].partitions[0]
        if partition.current_leader.leader_epoch == epoch:
            partition.records = records
        else:
            partition.high_watermark = -1
        return self.response


class SendRequest(msgspec.Struct, frozen=True):
    """Send a request to another node at `endpoint`, then report `ResponseReceived` or `RequestFailed`."""

    voter_id: int
    request_id: int
    request: RaftRequest
    endpoint: Endpoint | None = None


class AppendFetched(msgspec.Struct, frozen=True):
    """An effect: append the first `accepted_count` batches of a Fetch response to the log.

    The caller then reports `LogFlushed`, even if no batch was accepted.
    """

    records: bytes
    epoch: int

    def accepted_count(self, base_offset: int, epochs: Iterable[int], log_end_offset: int) -> int:
        """Return how many fetched batches to append, given their first offset and each batch's leader epoch.

        The result is 0 unless they start at the log end offset. Batches with a later epoch than the follower's are left
        out (KAFKA-18723).
        """
        if base_offset != log_end_offset:
            return 0
        return sum(1 for _ in takewhile(lambda epoch: epoch <= self.epoch, epochs))


class StoreSnapshot(msgspec.Struct, frozen=True):
    """Store a chunk of the leader's snapshot of everything before `end_offset`, whose last record is of `epoch`.

    After the last chunk, the log restarts at the end of the snapshot. Each chunk is reported with `LogFlushed`.
    """

    end_offset: int
    epoch: int
    position: int
    data: bytes
    is_last: bool


class TruncateLog(msgspec.Struct, frozen=True):
    """Remove the records from `end_offset` on, then report `LogFlushed`."""

    end_offset: int


class Ignored(msgspec.Struct, frozen=True):
    """An effect: log a warning that the node has ignored an invalid message from another node."""

    reason: str


type Effect = (
    PersistQuorumState
    | AppendControlRecords
    | LeaderChanged
    | HighWatermarkAdvanced
    | Reply
    | ReplyFetch
    | SendRequest
    | AppendFetched
    | StoreSnapshot
    | TruncateLog
    | Ignored
)
