"""A replica of a partition on a simulated broker: what it answers, as a leader or a follower.

Sources: Partition.scala, ReplicaManager.scala.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import dataclass, field

from pykraft.fakes.broker.replica_log import SimulatedLog
from pykraft.image.model import PartitionRegistration
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import EpochEndOffset, LeaderIdAndEpoch, PartitionData


@dataclass
class Follower:
    """What a leader knows of another replica: the offset that it fetches, and when that was the end of the log."""

    end_offset: int = -1
    caught_up_s: float = -math.inf


@dataclass
class SimulatedPartition:
    """A replica on broker `own_id`. `state` is what the metadata says of it, or the controller's later answer.

    `proposed` is the ISR that the controller was asked for and has not agreed to yet.
    """

    own_id: int
    state: PartitionRegistration
    log: SimulatedLog = field(default_factory=SimulatedLog)
    followers: dict[int, Follower] = field(default_factory=dict)
    proposed: frozenset[int] = frozenset()
    is_deposed: bool = False
    """The controller has elected another leader, of whom the metadata says nothing yet."""

    @property
    def leads(self) -> bool:
        """Whether this replica is the leader."""
        return self.state.leader == self.own_id

    def update(self, state: PartitionRegistration, now_s: float) -> None:
        """Take over what the metadata says now."""
        if state.leader_epoch > self.log.leader_epoch:
            self.log.leader_epoch = state.leader_epoch
            self.proposed, self.followers, self.is_deposed = frozenset(), {}, False
        for each in state.replicas:
            if each != self.own_id and each not in self.followers:
                self.followers[each] = Follower(caught_up_s=now_s if each in state.isr else -math.inf)
        if state.partition_epoch >= self.state.partition_epoch:
            self.state = state
        self.advance()

    def advance(self) -> None:
        """Let the high watermark follow: every replica counts that is in sync, or will be if the controller agrees."""
        if self.leads:
            counted = [self.followers[each].end_offset for each in {*self.state.isr, *self.proposed} - {self.own_id}]
            self.log.high_watermark = max(self.log.high_watermark, min([*counted, self.log.end_offset]))

    def wanted_isr(self, now_s: float, lag_s: float, live: Collection[int]) -> frozenset[int]:
        """The replicas that are in sync, as the leader sees it; only `live` brokers can join."""
        return frozenset(
            each
            for each in self.state.replicas
            if each == self.own_id
            or (each in self.state.isr and self._is_near(self.followers[each], now_s, lag_s))
            or (each not in self.state.isr and each in live and self._has_caught_up(self.followers[each]))
        )

    def _is_near(self, follower: Follower, now_s: float, lag_s: float) -> bool:
        return follower.end_offset == self.log.end_offset or now_s - follower.caught_up_s <= lag_s

    def _has_caught_up(self, follower: Follower) -> bool:
        return follower.end_offset >= self.log.high_watermark

    def refusal(self, leader_epoch: int) -> ErrorCode:
        """Why the leader of that epoch (-1 for any) is not asked here."""
        if 0 <= leader_epoch < self.state.leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if leader_epoch > self.state.leader_epoch:
            return ErrorCode.UNKNOWN_LEADER_EPOCH
        return ErrorCode.NONE if self.leads else ErrorCode.NOT_LEADER_OR_FOLLOWER

    def fetch(self, wanted: FetchPartition, replica: int, now_s: float) -> PartitionData:
        """What a follower gets, or a consumer as `replica` -1."""
        log, answer = self.log, PartitionData(wanted.partition, self.refusal(wanted.current_leader_epoch))
        answer.current_leader = LeaderIdAndEpoch(self.state.leader, self.state.leader_epoch)
        if answer.error_code:
            return answer
        if wanted.last_fetched_epoch >= 0:
            epoch, end_offset = log.end_of_epoch(wanted.last_fetched_epoch)
            if epoch != wanted.last_fetched_epoch or end_offset < wanted.fetch_offset:
                answer.diverging_epoch = EpochEndOffset(epoch, end_offset)
                return answer
        if not 0 <= wanted.fetch_offset <= log.end_offset:
            answer.error_code = ErrorCode.OFFSET_OUT_OF_RANGE
            return answer
        if replica in self.followers:
            follower = self.followers[replica]
            follower.end_offset = wanted.fetch_offset
            if wanted.fetch_offset == log.end_offset:
                follower.caught_up_s = now_s
            self.advance()
        answer.high_watermark = answer.last_stable_offset = log.high_watermark
        answer.log_start_offset = 0
        answer.records = log.read(wanted.fetch_offset, log.end_offset if replica >= 0 else log.high_watermark)
        return answer

    def take(self, answer: PartitionData) -> None:
        """Add what the leader has sent. Raises CorruptBatchError."""
        if answer.error_code:
            return
        if answer.diverging_epoch.epoch >= 0 or answer.diverging_epoch.end_offset >= 0:
            self.log.truncate(answer.diverging_epoch.end_offset)
            return
        self.log.copy(answer.records or b"")
        self.log.high_watermark = min(answer.high_watermark, self.log.end_offset)
