"""Runs a single `RaftNode` with a fake log, for scenario files.

The scenario files are `scenarios/*.txt`, and `tests/support/trace_files/runner.py` explains their format. The node has
id 3000 and is the only voter. Its clock starts at 0 ms and advances only with `wait`. Requests get the tokens 1, 2, and
so on. Optional arguments are in brackets. By default, a request comes from a peer with the same epoch and log as the
node.

    start [log=1,1,4] [snapshot=2]      start a node whose records have these leader epochs, with a snapshot of the
                                        first two records
    lead [log=1,1,4] [snapshot=2]       start, then commit the first record of the new epoch, without printing effects
    append COUNT                        append records, as the controller would
    flushed [END]                       report that the log is on disk up to this offset
    wait MS                             advance the clock
    fetch [OFFSET] [last_epoch=4] [epoch=5] [replica=1] [wait_ms=500] [directory=a]
                                        deliver a Fetch with this fetch offset and last fetched epoch
    drop NUMBER                         close the connection of the request with this token
    vote EPOCH [candidate=7] [last=9,4] [pre_vote=true] [directory=a] [voter=3000] [voter_directory=b]
                                        deliver a Vote from a candidate whose log ends at offset 9 in epoch 4
    begin_quorum_epoch EPOCH [leader=7] [voter=3000]
                                        deliver a BeginQuorumEpoch from `leader`, addressed to `voter`
    describe_quorum                     deliver a DescribeQuorum
    resign [EPOCH]                      make the node resign as the leader of this epoch
    shut_down                           begin the node's shutdown
"""

from collections.abc import Mapping
from typing import Any, Final

from pykraft.core.raft.events import (
    AppendControlRecords,
    Effect,
    Event,
    LogFlushed,
    RequestDropped,
    ResignRequested,
    ShutdownBegun,
    Started,
    Tick,
)
from pykraft.protocol.uuids import ZERO_UUID, Uuid
from tests.core.raft import quorum_samples as samples
from tests.core.raft.quorum_samples import FactLog

FACTS: Final = ("role", "epoch", "leader_id", "epoch_start_offset", "high_watermark", "deadline_ms")


class QuorumHarness:
    """A quorum node, its log and its clock."""

    hidden = frozenset({"topic", "topic_id", "topic_name"})  # These always identify the metadata topic.

    def __init__(self) -> None:
        self._log = FactLog()
        self._node = samples.node(self._log)
        self._now_ms = 0
        self._token = 0

    def facts(self) -> Mapping[str, object]:
        return {name: getattr(self._node, name) for name in FACTS}

    def start(self, log: tuple[int, ...] = (), snapshot: int = 0) -> list[Effect]:
        self._log = FactLog(list(log))
        if snapshot:
            self._log.snapshots = [(snapshot, log[snapshot - 1])]
        self._node = samples.node(self._log, endpoints={})
        return self._step(Started())

    def lead(self, log: tuple[int, ...] = (), snapshot: int = 0) -> None:
        self.start(log, snapshot)
        self.flushed()

    def append(self, count: int) -> None:
        self._log.append(self._node.epoch, count)

    def flushed(self, end: int | None = None) -> list[Effect]:
        return self._step(LogFlushed(self._log.end_offset if end is None else end))

    def wait(self, ms: int) -> list[Effect]:
        self._now_ms += ms
        return self._step(Tick())

    def fetch(
        self,
        offset: int | None = None,
        last_epoch: int | None = None,
        epoch: int | None = None,
        replica: int = 1,
        wait_ms: int = 500,
        directory: str = "",
    ) -> list[Effect]:
        offset = self._log.end_offset if offset is None else offset
        request = samples.fetch(
            offset,
            [0, *self._log.epochs][offset] if last_epoch is None else last_epoch,
            epoch=self._node.epoch if epoch is None else epoch,
            replica_id=replica,
            wait_ms=wait_ms,
            directory_id=_directory_id(directory),
        )
        return self._deliver_request(request)

    def drop(self, token: int) -> list[Effect]:
        return self._step(RequestDropped(token))

    def vote(
        self,
        epoch: int,
        candidate: int = 7,
        last: tuple[int, int] | None = None,
        pre_vote: bool = False,
        directory: str = "",
        voter: int = -1,
        voter_directory: str = "",
    ) -> list[Effect]:
        request = samples.vote(
            epoch,
            candidate,
            last=last or (self._log.end_offset, self._log.last_epoch),
            pre_vote=pre_vote,
            candidate_directory_id=_directory_id(directory),
            voter_id=voter,
            voter_directory_id=_directory_id(voter_directory),
        )
        return self._deliver_request(request)

    def begin_quorum_epoch(self, epoch: int, leader: int = 7, voter: int = -1) -> list[Effect]:
        return self._deliver_request(samples.begin(epoch, leader, voter_id=voter))

    def describe_quorum(self) -> list[Effect]:
        return self._deliver_request(samples.describe(0))

    def resign(self, epoch: int | None = None) -> list[Effect]:
        return self._step(ResignRequested(self._node.epoch if epoch is None else epoch))

    def shut_down(self) -> list[Effect]:
        return self._step(ShutdownBegun())

    def _deliver_request(self, request: Any) -> list[Effect]:
        self._token += 1
        return self._step(samples.received(request, self._token))

    def _step(self, event: Event) -> list[Effect]:
        effects = self._node.step(event, self._now_ms)
        for effect in effects:
            if isinstance(effect, AppendControlRecords):
                self._log.append(effect.epoch, len(effect.records))
        return effects


def _directory_id(text: str) -> Uuid:
    return text.encode().ljust(len(ZERO_UUID), b"\0")
