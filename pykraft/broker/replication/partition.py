"""A partition's replica on an in-memory broker, as the leader or as a follower; no IO.

Sources: Partition.scala, Replica.scala, AbstractFetcherThread.scala.
"""

import math
from collections.abc import Callable, Collection
from dataclasses import dataclass
from typing import Final, NamedTuple, Protocol

import msgspec
from msgspec.structs import replace

from pykraft.broker.replication.throttle import ReplicationThrottle
from pykraft.broker.storage.log_validator import LogConfig, validate
from pykraft.broker.storage.record_batch import Marker, encode_marker, split_batches, stamped
from pykraft.broker.storage.replica_log import SimulatedLog, Storage
from pykraft.common.topic_names import INTERNAL_TOPICS
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.image.model import NO_LEADER, PartitionRegistration
from pykraft.core.log.batch import check_crc, read_header
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_response
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import EpochEndOffset, PartitionData

INTERNAL_SEGMENT_BYTES_MAX: Final = 256 * 1024
"""The segment size limit of internal topics.

The active segment is never compacted, and Kafka's 100 MiB for each partition would fill a broker's memory.
"""
_DEFAULT_CONFIG: Final = LogConfig()
_NOT_ATTEMPTED: Final = (ErrorCode.OPERATION_NOT_ATTEMPTED, ErrorCode.INELIGIBLE_REPLICA)
"""AlterPartition errors after which the ISR is known to be unchanged."""
_OUTDATED: Final = (
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.FENCED_LEADER_EPOCH,
    ErrorCode.INVALID_UPDATE_VERSION,
    ErrorCode.INVALID_REQUEST,
    ErrorCode.NEW_LEADER_ELECTED,
)
"""AlterPartition errors after which the leader waits for new metadata. Every other error is retried."""


class ReplicaHost(Protocol):
    """The interface through which a replica uses its broker."""

    broker_id: int
    release: Release
    lag_time_max_s: float
    storage: Storage
    leader_throttle: ReplicationThrottle
    follower_throttle: ReplicationThrottle
    now_s: Callable[[], float]
    """Returns the monotonic time."""

    def wall_time_ms(self) -> int:
        """Return the Unix time in ms."""

    def check_room(self, topic: str, size: int) -> None:
        """Raise ApiError if the broker has no room for that many bytes of a topic."""

    def is_isr_eligible(self, broker_id: int, broker_epoch: int) -> bool:
        """Return whether a broker that fetches with this broker epoch may join ISRs."""

    def is_stale(self, broker_id: int, broker_epoch: int) -> bool:
        """Return whether a broker has registered again since it had this broker epoch."""

    def check_isr_by(self, replica: SimulatedPartition, deadline_s: float) -> None:
        """Schedule a leader's `check_isr`, and the sending of its proposed ISR, for `deadline_s` at the latest."""


@dataclass(slots=True, eq=False)
class Presence:
    """A fetch session's activity, shared by its partitions: when it was last used, and whether a request is waiting."""

    seen_s: float
    is_waiting: bool = False


class Follower(msgspec.Struct, gc=False):
    """A follower's state on its leader. `presence` is the activity of its fetch session in this leader epoch."""

    caught_up_s: float
    end_offset: int = -1
    start_offset: int = -1
    broker_epoch: int = -1
    fetched_s: float = -math.inf
    leader_end_offset: int = -1
    """The leader's log end offset at the time of this follower's last Fetch."""
    presence: Presence | None = None


class Appended(NamedTuple):
    """The offsets of a producer's batch, and its log append time or -1."""

    base_offset: int
    end_offset: int
    append_time_ms: int


class SimulatedPartition:
    """A partition's replica on an in-memory broker, acting as leader or follower.

    `state` is the latest partition state from the metadata or an AlterPartition response. `proposed` is the ISR that
    the leader is requesting from the controller, as a map from broker id to broker epoch. `watchers` are called after
    each change of the log or the state.
    """

    def __init__(self, host: ReplicaHost, topic: str, index: int, state: PartitionRegistration) -> None:
        self.topic, self.index, self.state = topic, index, state
        self.log = SimulatedLog(host.storage)
        self.configure(_DEFAULT_CONFIG)
        self.followers: dict[int, Follower] = {}
        self.proposed: dict[int, int] | None = None
        self.awaits_metadata = False
        """Whether the leader waits for new metadata, because the AlterPartition response did not settle its proposal.

        Even a proposal that the controller has rejected as outdated may have taken effect.
        """
        self.watchers: dict[Callable[[], None], None] = {}
        self.is_leader_throttled = self.is_follower_throttled = False
        self.is_leader = False
        self._is_lagging = True
        """Whether this follower's log ended below the leader's high watermark at its last fetch.

        It is True until the first fetch in each leader epoch.
        """
        self._host = host
        self._epoch_start_offset = 0
        self.stop()

    def __str__(self) -> str:
        return f"{self.topic}-{self.index}"

    @property
    def is_committing(self) -> bool:
        """Whether a new leader's high watermark is still below its epoch's start offset, and so may be outdated."""
        return self.log.high_watermark < self._epoch_start_offset

    def configure(self, config: LogConfig) -> None:
        """Apply the topic's configs."""
        self.config, segments = config, self.log.segments
        segments.bytes_max, segments.span_ms = config.segment_bytes, config.segment_ms
        if self.topic in INTERNAL_TOPICS:
            segments.bytes_max = min(segments.bytes_max, INTERNAL_SEGMENT_BYTES_MAX)

    def update(self, state: PartitionRegistration) -> None:
        """Apply the partition's state from the metadata, unless a later one is known."""
        is_new_epoch, was_leader = state.leader_epoch > self.state.leader_epoch, self.is_leader
        if not is_new_epoch and state.partition_epoch <= self.state.partition_epoch:
            return
        self.state, self.proposed, self.awaits_metadata = state, None, False
        self.is_leader, self._is_lagging = state.leader == self._host.broker_id, self._is_lagging or is_new_epoch
        known = self.followers if was_leader else {}
        others = [each for each in state.replicas if each != self._host.broker_id] if self.is_leader else []
        self.followers = {each: known.get(each) or Follower(-math.inf) for each in others}
        if self.is_leader and is_new_epoch:
            self._epoch_start_offset = self.log.end_offset
            self.log.begin_epoch(state.leader_epoch, self.log.end_offset)
            for broker_id, follower in self.followers.items():
                follower.caught_up_s = self._host.now_s() if broker_id in state.isr else -math.inf
                follower.presence = None
        if self.followers:
            self._host.check_isr_by(self, -math.inf)
            self.expand_isr()
        self.advance()
        self._notify()

    def stop(self) -> None:
        """Stop acting as leader or follower until the next `update`. The log is kept."""
        self.state = replace(self.state, leader=NO_LEADER, leader_epoch=-1, partition_epoch=-1)
        self.followers, self.proposed, self.is_leader = {}, None, False
        self._notify()

    def check_epoch(self, leader_epoch: int) -> None:
        """Raise ApiError unless a request's current leader epoch is this replica's, or -1."""
        if leader_epoch != -1 and leader_epoch < self.state.leader_epoch:
            raise ApiError(ErrorCode.FENCED_LEADER_EPOCH, f"{self} has a later leader epoch than {leader_epoch}.")
        if leader_epoch > self.state.leader_epoch:
            raise ApiError(ErrorCode.UNKNOWN_LEADER_EPOCH, f"{self} has not reached leader epoch {leader_epoch}.")

    def check_leader(self, leader_epoch: int = -1) -> None:
        """Raise ApiError unless this replica is the leader and `leader_epoch` is its current epoch or -1."""
        self.check_epoch(leader_epoch)
        if not self.is_leader:
            raise ApiError(
                ErrorCode.NOT_LEADER_OR_FOLLOWER,
                f"Leader not local for partition {self} on broker {self._host.broker_id}",
            )

    def _notify(self) -> None:
        for watcher in tuple(self.watchers):
            watcher()

    # -- the leader's log ----------------------------------------------------------------------------------------

    def append(self, batch: bytes, *, needs_min_isr: bool, is_from_client: bool = True) -> Appended:
        """Validate and append a batch as the leader.

        A client's duplicate gets its original offsets. Raises ApiError.
        """
        self._check_writable(needs_min_isr=needs_min_isr)
        now_ms = self._host.wall_time_ms()
        log, append_time_ms, name = self.log, now_ms if self.config.has_log_append_time else -1, str(self)
        batch = validate(batch, self.config, name, now_ms)
        header = read_header(batch)
        if not is_from_client:
            log.producers.check_epoch(header.producer_id, header.producer_epoch, name)
        elif (stored := log.producers.check(header, name)) is not None:
            return Appended(stored.base_offset, stored.next_offset, stored.max_timestamp_ms)
        self._host.check_room(self.topic, len(batch))
        return Appended(log.end_offset, self._store(batch), append_time_ms)

    def append_marker(self, marker: Marker, *, bumps_epoch: bool = False) -> int:
        """Append a transaction marker, ignoring the broker's storage limit, and return its end offset. Raises ApiError.

        Set `bumps_epoch` for transaction version 2, in which ending a transaction bumps the producer epoch (KIP-890).
        """
        self._check_writable(needs_min_isr=True)
        self.log.producers.check_marker(marker, str(self), bumps_epoch=bumps_epoch)
        now_ms = self._host.wall_time_ms()
        return self._store(encode_marker(marker, now_ms, is_append_time=self.config.has_log_append_time))

    def _check_writable(self, *, needs_min_isr: bool) -> None:
        self.check_leader()
        if needs_min_isr and len(self.state.isr) < self._min_isr:
            raise ApiError(
                ErrorCode.NOT_ENOUGH_REPLICAS,
                f"The size of the current ISR {list(self.state.isr)} is insufficient to satisfy the min.isr requirement"
                f" of {self._min_isr} for partition {self}",
            )

    def _store(self, batch: bytes) -> int:
        """Append a valid batch, and return its end offset."""
        log, now_s = self.log, self._host.now_s()
        for follower in self.followers.values():
            self._note_caught_up(follower, now_s)
        log.append(stamped(batch, log.end_offset, self.state.leader_epoch))
        end_offset = log.end_offset  # A watcher may append more.
        if self.followers:
            self._host.check_isr_by(self, now_s + self._host.lag_time_max_s / 2)
        self.advance()
        self._notify()
        return end_offset

    def commit_result(self, end_offset: int) -> ErrorCode | None:
        """Return the error code for an acks=all write that ends at `end_offset`, or None while it is unreplicated."""
        if not self.is_leader:
            return ErrorCode.NOT_LEADER_OR_FOLLOWER
        if self.log.high_watermark < end_offset:
            return None
        return ErrorCode.NONE if len(self._maximal_isr) >= self._min_isr else ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND

    def delete_records(self, offset: int) -> int:
        """Delete the records before `offset` (-1 means the high watermark), and return that offset. Raises ApiError."""
        self.check_leader()
        if not self.config.allows_deletion:
            raise ApiError(ErrorCode.POLICY_VIOLATION, f"Records of partition {self} can not be deleted.")
        offset = self.log.high_watermark if offset == -1 else offset
        if not 0 <= offset <= self.log.high_watermark:
            raise ApiError(ErrorCode.OFFSET_OUT_OF_RANGE, f"The offset {offset} for partition {self} is not valid")
        self.delete_before(offset)
        return offset

    def delete_before(self, offset: int) -> None:
        """Advance the leader's log start offset, which its followers then take over."""
        self.log.delete_before(offset)
        self._notify()

    def divergence(self, wanted: FetchPartition) -> EpochEndOffset | None:
        """Return the epoch and end offset at which a fetcher's log diverges from this one, or None if it does not.

        Raises ApiError OFFSET_OUT_OF_RANGE.
        """
        log = self.log
        if wanted.last_fetched_epoch >= 0 and wanted.fetch_offset >= log.start_offset:
            epoch, end_offset = log.end_of_epoch(wanted.last_fetched_epoch)
            if epoch < 0:
                raise ApiError(ErrorCode.OFFSET_OUT_OF_RANGE, f"{self} has no epoch {wanted.last_fetched_epoch}.")
            if epoch < wanted.last_fetched_epoch or end_offset < wanted.fetch_offset:
                return EpochEndOffset(epoch, end_offset)
        if not log.start_offset <= wanted.fetch_offset <= log.end_offset:
            raise ApiError(ErrorCode.OFFSET_OUT_OF_RANGE, f"{self} has no offset {wanted.fetch_offset}.")
        return None

    # -- the leader's followers ----------------------------------------------------------------------------------

    @property
    def _min_isr(self) -> int:
        configured = self.config.min_insync_replicas
        return self._host.release.effective_min_isr(configured, len(self.state.replicas))

    @property
    def _maximal_isr(self) -> Collection[int]:
        return self.state.isr if self.proposed is None else {*self.state.isr, *self.proposed}

    def throttles(self, broker_id: int) -> bool:
        """Return whether this leader withholds records from a follower because its replication quota is exceeded."""
        host = self._host
        is_subject = self.is_leader_throttled and broker_id >= 0 and broker_id not in self.state.isr
        return is_subject and host.leader_throttle.is_exceeded(host.now_s())

    def on_follower_fetch(self, broker_id: int, broker_epoch: int, wanted: FetchPartition, presence: Presence) -> None:
        """Record a follower's fetch offset, and propose adding the follower to the ISR if it has caught up.

        The follower's log must not have diverged. Raises ApiError for a stale broker epoch.
        """
        if self._host.is_stale(broker_id, broker_epoch):
            raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"Broker epoch {broker_epoch} is stale.")
        follower, now_s = self.followers[broker_id], presence.seen_s
        if wanted.fetch_offset >= follower.leader_end_offset:
            follower.caught_up_s = max(follower.caught_up_s, follower.fetched_s)
        has_deleted = wanted.log_start_offset > follower.start_offset
        follower.end_offset, follower.start_offset = wanted.fetch_offset, wanted.log_start_offset
        follower.broker_epoch, follower.fetched_s, follower.leader_end_offset = broker_epoch, now_s, self.log.end_offset
        follower.presence = presence
        self._note_caught_up(follower, now_s)
        if broker_id not in self.state.isr:
            self._expand_isr(broker_id)
        if follower.end_offset != self.log.end_offset:
            self._host.check_isr_by(self, now_s + self._host.lag_time_max_s / 2)
        if self.advance() or has_deleted:
            self._notify()

    def on_follower_left(self, broker_id: int, presence: Presence) -> None:
        """Record that this partition was removed from a follower's fetch session."""
        follower = self.followers.get(broker_id)
        if follower is not None and follower.presence is presence:
            self._note_caught_up(follower, self._host.now_s())
            follower.presence = None

    def _note_caught_up(self, follower: Follower, now_s: float) -> None:
        """If a follower is at the log end, advance its last caught-up time to the last use of its fetch session."""
        if follower.end_offset == self.log.end_offset and (presence := follower.presence) is not None:
            seen_s = now_s if presence.is_waiting else presence.seen_s
            follower.caught_up_s = max(follower.caught_up_s, seen_s)

    def _expand_isr(self, broker_id: int) -> None:
        follower = self.followers[broker_id]
        if (
            self.proposed is None
            and follower.end_offset >= max(self.log.high_watermark, self._epoch_start_offset)
            and self._host.is_isr_eligible(broker_id, follower.broker_epoch)
        ):
            self._propose((*self.state.isr, broker_id))
            self._host.check_isr_by(self, -math.inf)

    def _propose(self, isr: tuple[int, ...]) -> None:
        """Propose a new ISR, recording each member's broker epoch as of now.

        By the time of a retry, a member may have restarted with an empty disk (KIP-903).
        """
        self.proposed = {each: self.followers[each].broker_epoch if each in self.followers else -1 for each in isr}

    def check_isr(self) -> float:
        """Propose an ISR without the lagging followers. Returns the time when another follower could be lagging."""
        now_s, lag_s = self._host.now_s(), self._host.lag_time_max_s
        deadlines = {
            broker_id: follower.caught_up_s + lag_s
            for broker_id, follower in self.followers.items()
            if follower.end_offset != self.log.end_offset
        }
        in_sync = tuple(each for each in self.state.isr if deadlines.get(each, math.inf) > now_s)
        if self.proposed is None and len(in_sync) < len(self.state.isr):
            self._propose(in_sync)
        if self.advance():
            self._notify()
        return min((each for each in deadlines.values() if each > now_s), default=math.inf)

    def expand_isr(self) -> None:
        """Propose adding a follower to the ISR if it is waiting in a Fetch, has caught up and is now eligible."""
        for broker_id, follower in self.followers.items():
            if broker_id not in self.state.isr and follower.presence is not None and follower.presence.is_waiting:
                self._expand_isr(broker_id)

    def complete_isr_change(self, sent: PartitionRegistration, result: alter_partition_response.PartitionData) -> None:
        """Apply an AlterPartition result. It is ignored if the partition's state is no longer `sent`."""
        if sent is not self.state:
            return
        if result.error_code in _NOT_ATTEMPTED:
            self.proposed = None
        elif result.error_code in _OUTDATED:
            self.awaits_metadata = True
        elif not result.error_code:
            self.awaits_metadata = True  # Stays so only if the response has no later state.
            if result.leader_epoch == sent.leader_epoch:
                self.update(replace(sent, isr=tuple(result.isr), partition_epoch=result.partition_epoch))

    def advance(self) -> bool:
        """Advance the leader's high watermark, and return whether it has moved.

        The high watermark also waits for followers that are about to join the ISR, or they might never reach it.
        """
        host, log = self._host, self.log
        if not self.is_leader or log.high_watermark >= log.end_offset:
            return False
        isr, offset = self._maximal_isr, log.end_offset
        for broker_id, follower in self.followers.items():
            if broker_id in isr or (
                follower.caught_up_s > host.now_s() - host.lag_time_max_s
                and host.is_isr_eligible(broker_id, follower.broker_epoch)
            ):
                offset = min(offset, follower.end_offset)
        if offset <= log.high_watermark:
            return False
        if len(self.state.isr) < self._min_isr and host.release.commits_only_with_min_isr:
            return False
        log.high_watermark = offset
        return True

    # -- as a follower -------------------------------------------------------------------------------------------

    def next_fetch(self, max_bytes: int) -> FetchPartition:
        """Build this follower's part of the next Fetch."""
        log = self.log
        return FetchPartition(
            self.index, self.state.leader_epoch, log.end_offset, log.last_epoch, log.start_offset, max_bytes
        )

    def holds_back(self, now_s: float) -> bool:
        """Return whether this follower must pause fetching because its replication quota is exceeded."""
        return self.is_follower_throttled and self._is_lagging and self._host.follower_throttle.is_exceeded(now_s)

    def append_fetched(self, response: PartitionData, leaders_log: SimulatedLog | None = None) -> bool:
        """Append the batches of a successful Fetch response, or truncate the log if the response reports a divergence.

        Returns whether the offsets or epoch in this follower's next Fetch need updating. To save memory, identical
        batches in `leaders_log` are reused. Raises CorruptBatchError.
        """
        log, diverging = self.log, response.diverging_epoch
        before = log.start_offset, log.end_offset
        if diverging.end_offset >= 0:
            own_end_offset = log.end_of_epoch(diverging.epoch)[1]
            log.truncate(diverging.end_offset if own_end_offset < 0 else min(diverging.end_offset, own_end_offset))
        else:
            for batch in split_batches(response.records or b""):
                header = read_header(batch)
                if (shared := leaders_log and leaders_log.find_copy(batch, header.next_offset)) is None:
                    check_crc(batch, header, 0)
                if header.next_offset > log.end_offset:
                    log.append(shared or batch, header)
            log.high_watermark = max(log.start_offset, min(response.high_watermark, log.end_offset))
            log.delete_before(response.log_start_offset)
            self._is_lagging = log.end_offset < response.high_watermark
            if self.is_follower_throttled and response.records:
                self._host.follower_throttle.record(len(response.records), self._host.now_s())
        self._notify()
        return diverging.end_offset >= 0 or before != (log.start_offset, log.end_offset)

    def restart_at(self, start_offset: int) -> None:
        """Empty this follower's log and restart it at the leader's start offset, after OFFSET_OUT_OF_RANGE.

        A log that overlaps the leader's log cannot have caused the error, and is kept.
        """
        log = self.log
        if log.end_offset < start_offset or (log.last_epoch < 0 and log.end_offset != start_offset):
            log.restart_at(start_offset)
            self._notify()
