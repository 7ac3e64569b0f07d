"""Fetch (1), from v4, of consumers and followers.

- Waits up to MaxWaitMs for MinBytes, and returns at once for an error. The first batch is whole, however large it is.
- No fetch session is created, which Kafka may also decide: clients then list all partitions in each request.
- From v11 on a consumer may read from a follower, but no preferred read replica is suggested.
Sources: KafkaApis.handleFetchRequest, ReplicaManager.fetchMessages, DelayedFetch.scala.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.leader_hints import LeaderHints
from pykraft.broker.registry import handles
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.replication.replica_manager import wait_for
from pykraft.broker.settings import number
from pykraft.client.metadata_log import REPLICA_STATE_SINCE
from pykraft.controller.authorizer import AclOperation
from pykraft.controller.errors import ApiError, default_error
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import fetch_response as m
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.server.services import RequestError

_SESSIONS_SINCE: Final = 7
_FOLLOWER_READS_SINCE: Final = 11
_TOPIC_IDS_SINCE: Final = 13
_LEADER_HINTS_SINCE: Final = 16
_FULL_FETCH_EPOCHS: Final = (0, -1)
_READ_COMMITTED: Final = 1
_OF_THE_SESSION: Final = (
    ErrorCode.FETCH_SESSION_ID_NOT_FOUND, ErrorCode.INVALID_FETCH_SESSION_EPOCH, ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR,
)  # fmt: skip


def _rejected(index: int, code: ErrorCode) -> m.PartitionData:
    return m.PartitionData(index, code, high_watermark=-1, records=b"")


def _place_error(context: ClientContext, request: FetchRequestData, error: RequestError) -> m.FetchResponseData:
    """Place an error at each partition, where clients act on it; only an error of the session is at the top."""
    if error.code in _OF_THE_SESSION and context.api_version >= _SESSIONS_SINCE:
        return m.FetchResponseData(error_code=error.code)
    return m.FetchResponseData(
        responses=[
            m.FetchableTopicResponse(
                topic.topic, topic.topic_id, [_rejected(each.partition, error.code) for each in topic.partitions]
            )
            for topic in request.topics
        ]
    )


@dataclass(slots=True)
class _Read:
    """One partition of a request. `follower_id` is negative for a consumer. Without a `replica` it has an `error`."""

    wanted: FetchPartition
    follower_id: int
    needs_leader: bool
    topic: str
    replica: SimulatedPartition | None = None
    error: ErrorCode = ErrorCode.NONE

    def check(self, replica: SimulatedPartition) -> m.EpochEndOffset | None:
        """Return the divergence of the fetcher's log, if any. Raises ApiError."""
        epoch = self.wanted.current_leader_epoch
        if self.needs_leader or replica.state.leader_epoch < 0:
            replica.check_leader(epoch)
        replica.check_epoch(epoch)
        if self.follower_id >= 0 and self.follower_id not in replica.followers:
            code = ErrorCode.UNKNOWN_LEADER_EPOCH if epoch >= 0 else ErrorCode.NOT_LEADER_OR_FOLLOWER
            raise ApiError(code, f"Replica {self.follower_id} is not recognized as a valid replica of {replica}.")
        return replica.divergence(self.wanted)

    def _readable(self, replica: SimulatedPartition) -> Iterator[bytes]:
        log = replica.log
        return log.batches(self.wanted.fetch_offset, log.high_watermark if self.follower_id < 0 else log.end_offset)

    def batches(self, replica: SimulatedPartition, bytes_max: int, *, is_first: bool) -> list[bytes]:
        """Return the batches that fit; the first one of a response need not."""
        found, room = list[bytes](), min(bytes_max, self.wanted.partition_max_bytes)
        for batch in self._readable(replica):
            room -= len(batch)
            if room < 0 and (found or not is_first):
                break
            found.append(batch)
        return found

    def available_bytes(self, min_bytes: int) -> int:
        """Return how much the partition adds to `min_bytes`: all of it, if the fetcher should not wait any longer."""
        replica = self.replica
        try:
            if replica is None or self.check(replica) is not None:
                return min_bytes
        except ApiError:
            return min_bytes
        if self.follower_id >= 0 and 0 <= self.wanted.log_start_offset < replica.log.start_offset:
            return min_bytes
        size = 0
        for batch in self._readable(replica):
            size = min(size + len(batch), max(size or len(batch), self.wanted.partition_max_bytes))
            if size >= min(min_bytes, self.wanted.partition_max_bytes):
                break
        return size

    def result(self, bytes_max: int, *, is_first: bool) -> m.PartitionData:
        """Read the partition."""
        replica, index = self.replica, self.wanted.partition
        if replica is None:
            return _rejected(index, self.error)
        try:
            divergence = self.check(replica)
        except ApiError as error:
            return _rejected(index, error.code)
        log = replica.log
        result = m.PartitionData(index, 0, log.high_watermark, log.high_watermark, log.start_offset, records=b"")
        if divergence is None:
            result.records = b"".join(self.batches(replica, bytes_max, is_first=is_first))
        else:
            result.diverging_epoch = divergence
        return result


@handles(ApiKey.FETCH, place_error=_place_error, min_version=4)
async def handle(context: ClientContext, request: FetchRequestData) -> m.FetchResponseData:
    if request.session_epoch not in _FULL_FETCH_EPOCHS:
        raise ApiError(ErrorCode.FETCH_SESSION_ID_NOT_FOUND, f"There is no fetch session {request.session_id}.")
    topics = [[_begin(context, request, topic, each) for each in topic.partitions] for topic in request.topics]
    await _wait(context, request, [read for reads in topics for read in reads])
    response, hints = m.FetchResponseData(), LeaderHints(context.services)
    room = bytes_max = min(request.max_bytes, number(context.services.config, "fetch.max.bytes"))
    for topic, reads in zip(request.topics, topics, strict=True):
        response.responses.append(m.FetchableTopicResponse(topic.topic, topic.topic_id))
        for read in reads:
            result = read.result(room, is_first=room == bytes_max)
            room -= len(result.records or b"")
            if request.isolation_level != _READ_COMMITTED and not result.error_code:
                result.aborted_transactions = None
            if result.error_code and context.api_version >= _LEADER_HINTS_SINCE:
                leader = hints.leader(read.topic, result.partition_index, result.error_code)
                result.current_leader = m.LeaderIdAndEpoch(*leader)
            response.responses[-1].partitions.append(result)
    response.node_endpoints = [m.NodeEndpoint(*each) for each in hints.endpoints]
    return response


def _begin(context: ClientContext, request: FetchRequestData, topic: FetchTopic, wanted: FetchPartition) -> _Read:
    """Find and authorize a partition, and tell its leader the position of a follower."""
    replicas, version = context.services.replicas, context.api_version
    follower_id = request.replica_state.replica_id if version >= REPLICA_STATE_SINCE else request.replica_id
    read = _Read(wanted, follower_id, follower_id >= 0 or version < _FOLLOWER_READS_SINCE, topic.topic)
    try:
        if follower_id >= 0 and not context.may_on_cluster(AclOperation.CLUSTER_ACTION):
            raise default_error(ErrorCode.TOPIC_AUTHORIZATION_FAILED)
        if version >= _TOPIC_IDS_SINCE:
            read.topic = replicas.topic_name(topic.topic_id)
        if follower_id < 0:
            context.check_topic_operation(AclOperation.READ, read.topic)
        replica = replicas.find(read.topic, wanted.partition)
        if read.check(replica) is None and follower_id >= 0:
            broker_epoch, known = request.replica_state.replica_epoch, context.image.brokers.get(follower_id)
            if known is not None and 0 <= broker_epoch < known.epoch:
                raise ApiError(ErrorCode.NOT_LEADER_OR_FOLLOWER, f"Broker epoch {broker_epoch} is stale.")
            replica.on_follower_fetch(follower_id, broker_epoch, wanted)
        read.replica = replica
    except ApiError as error:
        read.error = error.code
    return read


async def _wait(context: ClientContext, request: FetchRequestData, reads: list[_Read]) -> None:
    """Wait for enough records. A follower counts as caught up while it waits at the end of a log."""

    def is_ready() -> bool:
        missing = request.min_bytes
        return any((missing := missing - each.available_bytes(request.min_bytes)) <= 0 for each in reads)

    if not reads or is_ready():
        return
    replicas = [(each.replica, each.follower_id) for each in reads if each.replica is not None]
    followers = [(replica, replica.followers[each]) for replica, each in replicas if each >= 0]
    for _, follower in followers:
        follower.waiting += 1
    try:
        timeout_s = request.max_wait_ms / 1000
        await wait_for([replica for replica, _ in replicas], is_ready, timeout_s, context.wait_disconnected)
    finally:
        for replica, follower in followers:
            follower.waiting -= 1
            replica.note_caught_up(follower)
