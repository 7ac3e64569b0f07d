"""A partition's replica on a fake broker, as the leader or as a follower; no IO.

Sources: Partition.scala, ReplicaManager.scala.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from dataclasses import dataclass, field

from msgspec.structs import replace

from pykraft.fakes.broker.replica_log import SimulatedLog
from pykraft.image.model import PartitionRegistration
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_response
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import EpochEndOffset, LeaderIdAndEpoch, PartitionData


@dataclass
class Follower:
    """A follower as its leader sees it: its fetch offset, and when it last reached the end of the log."""

    end_offset: int = -1
    caught_up_s: float = -math.inf


@dataclass
class SimulatedPartition:
    """A replica on broker `own_id`. `state` is from the metadata, or from a later AlterPartition response.

    `proposed` is the ISR of an AlterPartition request that is in flight.
    """

    own_id: int
    state: PartitionRegistration
    log: SimulatedLog = field(default_factory=SimulatedLog)
    followers: dict[int, Follower] = field(default_factory=dict)
    proposed: frozenset[int] = frozenset()
    is_deposed: bool = False
    """The controller has elected another leader, which is not in the metadata yet."""

    @property
    def is_leader(self) -> bool:
        """Whether this replica is the leader."""
        return self.state.leader == self.own_id

    def update(self, state: PartitionRegistration, now_s: float) -> None:
        """Apply the partition's latest state."""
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
        """Advance the high watermark to the lowest log end offset in the ISR and in the proposed ISR."""
        if self.is_leader:
            counted = [self.followers[each].end_offset for each in {*self.state.isr, *self.proposed} - {self.own_id}]
            self.log.high_watermark = max(self.log.high_watermark, min([*counted, self.log.end_offset]))

    def wanted_isr(self, now_s: float, lag_s: float, live: Collection[int]) -> frozenset[int]:
        """Return the replicas that are in sync, as the leader sees it; only `live` brokers can join."""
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

    def leader_error(self, leader_epoch: int) -> ErrorCode:
        """Return the error for a request that expects this replica to lead in `leader_epoch` (-1 for any)."""
        if 0 <= leader_epoch < self.state.leader_epoch:
            return ErrorCode.FENCED_LEADER_EPOCH
        if leader_epoch > self.state.leader_epoch:
            return ErrorCode.UNKNOWN_LEADER_EPOCH
        return ErrorCode.NONE if self.is_leader else ErrorCode.NOT_LEADER_OR_FOLLOWER

    def fetch(self, wanted: FetchPartition, replica: int, now_s: float) -> PartitionData:
        """Handle the Fetch of a follower, or of a consumer as `replica` -1."""
        log, response = self.log, PartitionData(wanted.partition, self.leader_error(wanted.current_leader_epoch))
        response.current_leader = LeaderIdAndEpoch(self.state.leader, self.state.leader_epoch)
        if response.error_code:
            return response
        if wanted.last_fetched_epoch >= 0:
            epoch, end_offset = log.end_of_epoch(wanted.last_fetched_epoch)
            if epoch != wanted.last_fetched_epoch or end_offset < wanted.fetch_offset:
                response.diverging_epoch = EpochEndOffset(epoch, end_offset)
                return response
        if not 0 <= wanted.fetch_offset <= log.end_offset:
            response.error_code = ErrorCode.OFFSET_OUT_OF_RANGE
            return response
        if replica in self.followers:
            follower = self.followers[replica]
            follower.end_offset = wanted.fetch_offset
            if wanted.fetch_offset == log.end_offset:
                follower.caught_up_s = now_s
            self.advance()
        response.high_watermark = response.last_stable_offset = log.high_watermark
        response.log_start_offset = 0
        response.records = log.read(wanted.fetch_offset, log.end_offset if replica >= 0 else log.high_watermark)
        return response

    def complete_isr_change(self, result: alter_partition_response.PartitionData, now_s: float) -> None:
        """Apply the controller's response to the proposed ISR; after an error the ISR stays as it was."""
        self.is_deposed = result.error_code == ErrorCode.NEW_LEADER_ELECTED
        self.proposed = frozenset()
        if not result.error_code:
            self.update(replace(self.state, isr=tuple(result.isr), partition_epoch=result.partition_epoch), now_s)

    def next_fetch(self, partition: int, max_bytes: int) -> FetchPartition:
        """Build this follower's part of the next Fetch."""
        return FetchPartition(
            partition, self.state.leader_epoch, self.log.end_offset, self.log.last_epoch,
            log_start_offset=0, partition_max_bytes=max_bytes,
        )  # fmt: skip

    def append_fetched(self, response: PartitionData) -> None:
        """Apply the leader's Fetch response. Raises CorruptBatchError."""
        if response.error_code:
            return
        if response.diverging_epoch.epoch >= 0 or response.diverging_epoch.end_offset >= 0:
            self.log.truncate(response.diverging_epoch.end_offset)
            return
        self.log.copy(response.records or b"")
        self.log.high_watermark = min(response.high_watermark, self.log.end_offset)
