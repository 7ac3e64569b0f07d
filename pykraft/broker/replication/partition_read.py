"""One partition of a Fetch: whether it has enough to return, and its part of the response; no IO.

Sources: ReplicaManager.readFromLog, DelayedFetch.scala, RackAwareReplicaSelector.java.
"""

from collections.abc import Callable
from typing import Final, NamedTuple

from pykraft.broker.replication.partition import Presence, SimulatedPartition
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.storage.compression import Compression
from pykraft.broker.storage.replica_log import SimulatedLog
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import fetch_response as m
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.uuids import Uuid

FOLLOWER_READS_SINCE: Final = 11
TOPIC_IDS_SINCE: Final = 13
"""The first Fetch version that identifies topics by id. Source: FetchRequest.json."""
_STORAGE_ERROR_SINCE: Final = 6
_ZSTD_SINCE: Final = 10
_BEFORE_READING: Final = (
    ErrorCode.UNKNOWN_TOPIC_ID,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
)
"""The partition errors that Kafka detects in a Fetch before it reads the log.

They make a consumer's Fetch return early only if none of its partitions can be read. The affected partitions come last
in the response.
"""
_NO_ERROR: Final = ErrorCode.NONE


class Fetcher(NamedTuple):
    """The properties of a Fetch's sender that affect the results. `follower_id` is negative for a consumer.

    `access` is an opaque value that changes whenever the sender's permissions may have changed.
    """

    version: int
    follower_id: int = -1
    broker_epoch: int = -1
    rack: str = ""
    is_read_committed: bool = False
    access: object = None

    def end_offset(self, log: SimulatedLog) -> int:
        """Return the offset up to which the sender may read."""
        if self.follower_id >= 0:
            return log.end_offset
        return log.last_stable_offset if self.is_read_committed else log.high_watermark


def rejected(index: int, code: int) -> m.PartitionData:
    """Return the response for a partition with an error."""
    return m.PartitionData(index, code, high_watermark=-1, records=b"")


class PartitionRead:
    """The state of one partition in a fetch session. The request supplies either `topic` or `topic_id`.

    `begin` sets `replica`, or `error` if it fails. `position` orders the partitions within the session.
    """

    __slots__ = (
        "_on_change",
        "_preferred",
        "_presence",
        "_sent",
        "error",
        "is_refused",
        "name",
        "position",
        "replica",
        "topic",
        "topic_id",
        "wanted",
    )

    def __init__(
        self,
        topic: str,
        topic_id: Uuid,
        wanted: FetchPartition,
        presence: Presence,
        on_change: Callable[[PartitionRead], None],
    ) -> None:
        self.topic = self.name = topic
        self.topic_id, self.wanted = topic_id, wanted
        self.replica: SimulatedPartition | None = None
        self.error, self.position = _NO_ERROR, 0
        self.is_refused = False
        """Whether the partition gets UNSUPPORTED_COMPRESSION_TYPE, because the Fetch version is too old for zstd."""
        self._presence, self._on_change = presence, on_change
        self._preferred = -1
        self._sent: tuple[int, int] | None = None
        """The high watermark and the log start offset that the fetcher knows."""

    def __call__(self) -> None:
        """Notify the fetch session that the watched replica has changed."""
        self._on_change(self)

    @property
    def is_unread(self) -> bool:
        """Whether the partition has an error that Kafka detects before it reads the log."""
        return self.error in _BEFORE_READING

    def begin(self, replicas: ReplicaManager, fetcher: Fetcher, check: Callable[[str | None, int], None]) -> None:
        """Look up the replica for a new Fetch and, if a follower is fetching, record its fetch offset.

        `check` may reject the partition by raising ApiError.
        """
        wanted, follower_id = self.wanted, fetcher.follower_id
        try:
            if fetcher.version >= TOPIC_IDS_SINCE:
                try:
                    self.name = replicas.topic_name(self.topic_id)
                except ApiError:
                    self._check_deleted(replicas, check)
                    raise
            self.is_refused = fetcher.version < _ZSTD_SINCE and self._is_refused_zstd(replicas)
            check(self.name, wanted.partition)
            replica = replicas.find(self.name, wanted.partition)
            if self.replica is not replica:
                self.end(fetcher)
            self._preferred = replicas.preferred_read_replica(replica, fetcher.rack, wanted) if follower_id < 0 else -1
            if self._divergence(replica, fetcher) is None and follower_id >= 0:
                self.unwatch()
                replica.on_follower_fetch(follower_id, fetcher.broker_epoch, wanted, self._presence)
        except ApiError as error:
            self.end(fetcher)
            self.error = error.code
        else:
            self.replica, self.error = replica, _NO_ERROR
            self.watch()

    def _check_deleted(self, replicas: ReplicaManager, check: Callable[[str | None, int], None]) -> None:
        """For an unknown topic id, raise a more specific ApiError than UNKNOWN_TOPIC_ID if one applies.

        Errors from `check` come first. Then, as in Kafka, the topic name that the fetch session remembers, if any, is
        looked up. That raises the lookup's error, or INCONSISTENT_TOPIC_ID if the topic has been recreated.
        """
        check(self.name or None, self.wanted.partition)  # An injected error also hits a topic whose id is unknown.
        if self.name:
            replicas.find(self.name, self.wanted.partition)
            raise ApiError(ErrorCode.INCONSISTENT_TOPIC_ID, f"The topic {self.name} has another id now.")

    def _is_refused_zstd(self, replicas: ReplicaManager) -> bool:
        try:
            compression = replicas.find(self.name, self.wanted.partition).config.compression
        except ApiError:
            return False
        return compression is Compression.ZSTD and replicas.release.refuses_zstd_to_old_consumers

    def watch(self) -> None:
        """Subscribe to the replica's changes."""
        if self.replica is not None:
            self.replica.watchers[self] = None

    def unwatch(self) -> None:
        """Ignore the replica's changes until the next `begin` or `watch`."""
        if self.replica is not None:
            self.replica.watchers.pop(self, None)

    def end(self, fetcher: Fetcher) -> None:
        """Detach from the replica, because the fetcher no longer fetches it."""
        if self.replica is not None:
            self.unwatch()
            self.replica.on_follower_left(fetcher.follower_id, self._presence)
            self.replica = None

    def _divergence(self, replica: SimulatedPartition, fetcher: Fetcher) -> m.EpochEndOffset | None:
        """Validate the leader epoch and the replica id of a Fetch, and return the diverging epoch, if any.

        Raises ApiError.
        """
        epoch, follower_id = max(-1, self.wanted.current_leader_epoch), fetcher.follower_id
        if follower_id >= 0 or fetcher.version < FOLLOWER_READS_SINCE or replica.state.leader_epoch < 0:
            replica.check_leader(epoch)
        else:
            replica.check_epoch(epoch)
        if follower_id >= 0 and follower_id not in replica.followers:
            code = ErrorCode.UNKNOWN_LEADER_EPOCH if epoch >= 0 else ErrorCode.NOT_LEADER_OR_FOLLOWER
            raise ApiError(code, f"Replica {follower_id} is not recognized as a valid replica of {replica}.")
        return None if self._preferred >= 0 else replica.divergence(self.wanted)

    def available_bytes(self, fetcher: Fetcher) -> int | None:
        """Return how much the partition adds to the request's MinBytes; None if the fetcher should wait no longer."""
        replica, wanted, follower_id = self.replica, self.wanted, fetcher.follower_id
        if replica is None:
            return 0 if follower_id < 0 and self.is_unread else None
        try:
            if self._preferred >= 0 or self._divergence(replica, fetcher) is not None:
                return None
        except ApiError:
            return None
        log = replica.log
        if follower_id >= 0 and 0 <= wanted.log_start_offset < log.start_offset:
            return None
        end_offset = fetcher.end_offset(log)
        if wanted.fetch_offset >= end_offset or replica.throttles(follower_id):
            return 0
        return log.readable_bytes(wanted.fetch_offset, end_offset, wanted.partition_max_bytes)

    def result(self, fetcher: Fetcher, bytes_max: int, *, is_first: bool) -> m.PartitionData:
        """Build this partition's part of the Fetch response, with at most `bytes_max` of records.

        With `is_first`, the first batch is returned whole even if it exceeds the limit.
        """
        replica, wanted, follower_id = self.replica, self.wanted, fetcher.follower_id
        if replica is None:
            return self._rejected(self.error, fetcher)
        try:
            divergence = self._divergence(replica, fetcher)
        except ApiError as error:
            return self._rejected(error.code, fetcher)
        log = replica.log
        result = m.PartitionData(
            wanted.partition,
            0,
            log.high_watermark,
            log.last_stable_offset,
            log.start_offset,
            aborted_transactions=None,
            preferred_read_replica=self._preferred,
            records=b"",
        )
        if divergence is not None:
            result.diverging_epoch = divergence
        elif self._preferred < 0:
            if fetcher.is_read_committed:
                result.aborted_transactions = []
            end_offset = fetcher.end_offset(log)
            if wanted.fetch_offset < end_offset and not replica.throttles(follower_id):
                if wanted.partition_max_bytes < 0:
                    return self._rejected(ErrorCode.UNKNOWN_SERVER_ERROR, fetcher)
                bytes_max = min(bytes_max, wanted.partition_max_bytes)
                result.records = log.read(wanted.fetch_offset, end_offset, bytes_max, has_one_batch=is_first)
                if fetcher.is_read_committed and follower_id < 0:
                    aborted = log.aborted_transactions(wanted.fetch_offset, len(result.records))
                    listed = [m.AbortedTransaction(each.producer_id, each.first_offset) for each in aborted]
                    # Kafka drops the list together with a first batch that it would have to cut off.
                    result.aborted_transactions = listed if result.records or not bytes_max else None
        return result

    def _rejected(self, code: ErrorCode, fetcher: Fetcher) -> m.PartitionData:
        is_unknown = code is ErrorCode.KAFKA_STORAGE_ERROR and fetcher.version < _STORAGE_ERROR_SINCE
        result = rejected(self.wanted.partition, ErrorCode.NOT_LEADER_OR_FOLLOWER if is_unknown else code)
        if code not in _BEFORE_READING:
            result.aborted_transactions = None
        return result

    def has_news(self, result: m.PartitionData) -> bool:
        """Return whether an incremental response has to include a result."""
        return bool(
            result.records
            or result.error_code
            or self._sent != (result.high_watermark, result.log_start_offset)
            or result.diverging_epoch.end_offset >= 0
            or result.preferred_read_replica >= 0
        )

    def note_sent(self, result: m.PartitionData) -> None:
        """Remember the high watermark and the log start offset that were sent to the fetcher."""
        self._sent = None if result.error_code else (result.high_watermark, result.log_start_offset)

    def forget_sent(self) -> None:
        """Force the partition into the next response, even if it has not changed."""
        self._sent = None

    def is_at_rest(self, fetcher: Fetcher, result: m.PartitionData) -> bool:
        """Return whether the session can skip this partition until the request or the replica changes."""
        replica, follower_id = self.replica, fetcher.follower_id
        if replica is None or result.error_code or result.diverging_epoch.end_offset >= 0:
            return False
        if follower_id >= 0:
            return self.wanted.fetch_offset >= replica.log.end_offset and follower_id in replica.state.isr
        return self.wanted.fetch_offset >= fetcher.end_offset(replica.log) and not (fetcher.rack and replica.is_leader)
