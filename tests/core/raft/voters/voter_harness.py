"""Runs one voter of a three-voter quorum, for scenario files.

It supports the commands of `tests/core/raft/quorum_harness.py` and the following. NUMBER identifies a request that the
node has sent.

    start [log=1,1,4] [epoch=5] [leader=3001] [voted=3000] [pre_votes=true]
                                    start node 3000 with this epoch, leader and vote in its quorum-state file
    answer NUMBER [epoch=5] [leader=3001] [error=6] [yes=true]
                                    deliver a Vote, BeginQuorumEpoch or EndQuorumEpoch response
    fetched NUMBER [records=5,5] [committed=7] [diverges=3,1]
                                    deliver a Fetch response with records of these epochs, or with the diverging
                                    epoch 1 and its end offset 3
    lost NUMBER                     fail the request without a response
    sleep MS                        advance the clock without running the node, as if its process were paused
"""

from typing import Any

from pykraft.core.raft import responses
from pykraft.core.raft.divergence import Diverging
from pykraft.core.raft.events import (
    AppendFetched,
    Effect,
    Event,
    LogFlushed,
    RequestFailed,
    ResponseReceived,
    SendRequest,
    Started,
    TruncateLog,
)
from pykraft.core.raft.responses import Leader
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.begin_quorum_epoch_request import BeginQuorumEpochRequestData
from pykraft.protocol.messages.vote_request import VoteRequestData
from tests.core.raft import quorum_samples as samples
from tests.core.raft.quorum_harness import QuorumHarness
from tests.core.raft.quorum_samples import NODE, FactLog

VOTERS = (NODE, NODE + 1, NODE + 2)


class VoterHarness(QuorumHarness):
    """A voter, its log, its clock, and the requests that it has sent."""

    hidden = (
        QuorumHarness.hidden
        | {"cluster_id", "current_voters", "max_wait_ms", "max_bytes", "directory_id"}
        | {"candidate_directory_id", "replica_directory_id", "preferred_candidates"}
    )

    def __init__(self) -> None:
        super().__init__()
        self._sent: dict[int, Any] = {}

    def start(
        self,
        log: tuple[int, ...] = (),
        epoch: int | None = None,
        leader: int = -1,
        voted: int = -1,
        pre_votes: bool = False,
    ) -> list[Effect]:
        self._log = FactLog(list(log))
        stored = None
        if epoch is not None:
            stored = samples.stored(epoch, leader_id=leader, voted_id=voted, voters=VOTERS)
        self._node = samples.node(self._log, stored, voters=VOTERS, endpoints={}, pre_votes=pre_votes)
        return self._step(Started())

    def answer(
        self, number: int, epoch: int | None = None, leader: int = -1, error: int = 0, yes: bool = False
    ) -> list[Effect]:
        named, code = Leader(leader, self._node.epoch if epoch is None else epoch), ErrorCode(error)
        match self._sent[number]:
            case VoteRequestData():
                return self._step(ResponseReceived(number, responses.vote(named, code, granted=yes)))
            case BeginQuorumEpochRequestData():
                return self._step(ResponseReceived(number, responses.begin_quorum_epoch(named, code)))
        return self._step(ResponseReceived(number, responses.end_quorum_epoch(named, code)))

    def fetched(
        self,
        number: int,
        records: tuple[int, ...] = (),
        committed: int | None = None,
        diverges: tuple[int, int] | None = None,
    ) -> list[Effect]:
        leader = Leader(-1 if self._node.leader_id is None else self._node.leader_id, self._node.epoch)
        verdict = None if diverges is None else Diverging(*diverges)
        response = responses.fetch(
            leader, ErrorCode.NONE, log_start_offset=0, high_watermark=committed, verdict=verdict
        )
        response.responses[0].partitions[0].records = bytes(records)
        return self._step(ResponseReceived(number, response))

    def lost(self, number: int) -> list[Effect]:
        return self._step(RequestFailed(number))

    def sleep(self, ms: int) -> None:
        self._now_ms += ms

    def _step(self, event: Event) -> list[Effect]:
        effects = super()._step(event)
        for effect in list(effects):
            match effect:
                case SendRequest(_, request_id, request):
                    self._sent[request_id] = request
                case AppendFetched(records):
                    self._log.epochs += records
                    effects += self._step(LogFlushed(self._log.end_offset))
                case TruncateLog(end_offset):
                    self._log.truncate(end_offset)
                    effects += self._step(LogFlushed(end_offset))
        return effects
