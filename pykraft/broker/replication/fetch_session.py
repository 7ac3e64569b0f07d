"""The server side of a fetch session (KIP-227); no IO. Source: FetchSession.scala.

A request costs time only for the partitions that it lists or that have changed. A sessionless Fetch gets a temporary
session that ends with its response.
"""

from collections.abc import Callable, Iterable
from copy import copy
from itertools import count
from operator import attrgetter
from typing import Final, NamedTuple

from pykraft.broker.replication.partition import Presence
from pykraft.broker.replication.partition_read import Fetcher, PartitionRead
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import fetch_response as m
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.protocol.uuids import Uuid

type _Key = tuple[str, Uuid, int]
type Result = tuple[PartitionRead, m.PartitionData]

_LISTINGS_KEPT_MIN: Final = 100
_EMPTY_RESPONSE_BYTES: Final = 16
"""The bytes that Kafka counts against the leader's replication quota for each Fetch response, even an empty one.

A quota of 1 byte per second therefore stays exceeded, which stops reassignments.
"""
_POSITION: Final = attrgetter("position")


class SessionContent(NamedTuple):
    """A snapshot of a fetch session's partitions, computed on demand by replaying `requests[:length]`."""

    requests: list[FetchRequestData]
    length: int

    def complete(self, request: FetchRequestData) -> None:
        """Expand an incremental Fetch request in place, so that its `topics` list all partitions of the session."""
        wanted: dict[_Key, FetchPartition] = {}
        for fetch in (*self.requests[: self.length], request):
            for topic in fetch.topics:
                wanted.update(((topic.topic, topic.topic_id, one.partition), one) for one in topic.partitions)
            for forgotten in fetch.forgotten_topics_data:
                for index in forgotten.partitions:
                    wanted.pop((forgotten.topic, forgotten.topic_id, index), None)
        request.topics = fetch_topics((name, topic_id, copy(each)) for (name, topic_id, _), each in wanted.items())


def fetch_topics(partitions: Iterable[tuple[str, Uuid, FetchPartition]]) -> list[FetchTopic]:
    """Group partitions by their topic's name and id."""
    topics: dict[tuple[str, Uuid], FetchTopic] = {}
    for name, topic_id, wanted in partitions:
        if (topic := topics.get((name, topic_id))) is None:
            topic = topics[name, topic_id] = FetchTopic(name, topic_id)
        topic.partitions.append(wanted)
    return list(topics.values())


def fetch_response(session_id: int, results: Iterable[Result]) -> m.FetchResponseData:
    """Build a response. As in Kafka, a topic appears again if another one comes between its partitions."""
    topics: list[m.FetchableTopicResponse] = []
    for read, result in results:
        if not topics or topics[-1].topic_id != read.topic_id or topics[-1].topic != read.topic:
            topics.append(m.FetchableTopicResponse(read.topic, read.topic_id))
        topics[-1].partitions.append(_without_zstd(result) if read.is_refused else result)
    return m.FetchResponseData(session_id=session_id, responses=topics)


def _without_zstd(result: m.PartitionData) -> m.PartitionData:
    code = ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
    return m.PartitionData(result.partition_index, code, high_watermark=-1, records=None)


class FetchSession:
    """A fetch session (KIP-227): the partitions that one consumer or follower fetches.

    For each request, call `begin`, then `wait` unless `is_ready` is set, then `finish`. `id` is 0 for a session that is
    not cached, and `epoch` is the session epoch that the next request must have.
    """

    def __init__(self, replicas: ReplicaManager, fetcher: Fetcher) -> None:
        self.id = self.epoch = 0
        self.fetcher, self.is_ready = fetcher, False
        self.created_s = replicas.now_s()
        self.presence = Presence(self.created_s)
        self._replicas = replicas
        self._reads: dict[_Key, PartitionRead] = {}
        self._unsettled: dict[PartitionRead, int] = {}
        """The partitions that may have changed, each with the bytes that it contributes to the request's MinBytes."""
        self._missing_bytes = 0
        self._on_ready: Callable[[], object] | None = None
        self._positions = count()
        self._requests: list[FetchRequestData] = []
        self._listings = 0

    def __len__(self) -> int:
        return len(self._reads)

    @property
    def content(self) -> SessionContent:
        """A snapshot of the session's current partitions, which is computed only when it is used."""
        return SessionContent(self._requests, len(self._requests))

    def update(self, request: FetchRequestData) -> None:
        """Add, change and forget the partitions that a request lists."""
        reads, is_follower = self._reads, self.fetcher.follower_id >= 0
        for topic in request.topics:
            name, topic_id = topic.topic, topic.topic_id
            self._listings += len(topic.partitions)
            for wanted in topic.partitions:
                if (read := reads.get(key := (name, topic_id, wanted.partition))) is None:
                    read = reads[key] = PartitionRead(name, topic_id, wanted, self.presence, self._on_change)
                    read.position = next(self._positions)
                elif is_follower and wanted.current_leader_epoch != read.wanted.current_leader_epoch:
                    read.forget_sent()  # A follower discards the responses to its earlier epoch.
                read.wanted, self._unsettled[read] = wanted, 0
        if self.id:
            for forgotten in request.forgotten_topics_data:
                self._listings += len(forgotten.partitions)
                for index in forgotten.partitions:
                    if (read := reads.pop((forgotten.topic, forgotten.topic_id, index), None)) is not None:
                        read.end(self.fetcher)
                        self._unsettled.pop(read, None)
        if not self.id:
            self._requests.append(FetchRequestData(topics=request.topics))
        elif self._listings > _LISTINGS_KEPT_MIN + 2 * len(reads):
            topics = fetch_topics((each.topic, each.topic_id, each.wanted) for each in reads.values())
            self._requests, self._listings = [FetchRequestData(topics=topics)], len(reads)
        elif request.topics or request.forgotten_topics_data:
            self._listings += 1
            self._requests.append(request)

    def begin(
        self, fetcher: Fetcher, min_bytes: int, check: Callable[[str | None, int], None], *, is_complete: bool = False
    ) -> None:
        """Start serving a Fetch request. `check(topic, partition)` raises ApiError to reject a partition.

        With `is_complete`, all partitions are checked and returned, not only those that may have changed.
        """
        self.stop_waiting()
        if is_complete or fetcher != self.fetcher:
            for read in self._reads.values():
                if fetcher.follower_id != self.fetcher.follower_id:
                    read.end(self.fetcher)
                if is_complete:
                    read.forget_sent()
                self._unsettled[read] = 0
            self.fetcher = fetcher
        replicas, unsettled = self._replicas, self._unsettled
        self.presence.seen_s = replicas.now_s()
        self.is_ready, self._missing_bytes, unread = False, min_bytes, 0
        for read in list(unsettled):
            read.begin(replicas, fetcher, check)
            unsettled[read] = 0
            unread += read.replica is None
            if not self.is_ready:
                self._count(read)
        self.is_ready |= unread == len(self._reads) or min_bytes <= 0

    def wait(self, on_ready: Callable[[], object]) -> None:
        """Park the current Fetch, and call `on_ready` once it can be completed.

        A follower counts as fetching for as long as its request is parked.
        """
        self._on_ready, self.presence.is_waiting = on_ready, True

    def stop_waiting(self) -> None:
        """End the wait of the current request, if it waits."""
        if (on_ready := self._on_ready) is not None:
            self._on_ready, self.presence.is_waiting, self.presence.seen_s = None, False, self._replicas.now_s()
            on_ready()

    def finish(self, bytes_max: int) -> list[Result]:
        """Read the partitions for the Fetch response, in session order. Call `note_sent` if the response is sent."""
        self.stop_waiting()
        fetcher, room = self.fetcher, max(0, bytes_max)
        results, unread, is_first = list[Result](), list[Result](), True
        for read in sorted(self._unsettled, key=_POSITION):
            result = read.result(fetcher, room, is_first=is_first)
            if result.records:
                room, is_first = max(0, room - len(result.records)), False
            (unread if result.error_code and read.is_unread else results).append((read, result))
        return results + unread

    def note_sent(self, results: list[Result]) -> list[Result]:
        """Mark results as sent, and return those that an incremental response must include.

        Partitions that returned records move to the end of the session, so that no partition starves.
        """
        fetcher, news = self.fetcher, []
        if fetcher.follower_id >= 0:
            self._replicas.leader_throttle.record(_EMPTY_RESPONSE_BYTES, self.presence.seen_s)
        for entry in results:
            read, result = entry
            if read.has_news(result):
                read.note_sent(result)
                news.append(entry)
                if fetcher.follower_id >= 0 and result.diverging_epoch.end_offset >= 0:
                    read.forget_sent()  # A follower that has to truncate ignores the high watermark.
                if result.records:
                    if self.epoch != 1:
                        read.position = next(self._positions)
                    if fetcher.follower_id >= 0 and read.replica is not None and read.replica.is_leader_throttled:
                        self._replicas.leader_throttle.record(len(result.records), self._replicas.now_s())
            if read.is_at_rest(fetcher, result):
                del self._unsettled[read]
                read.watch()
        return news

    def close(self) -> None:
        """End the session: wake a waiting Fetch request, and stop watching the replicas."""
        self.id = 0
        self.stop_waiting()
        for read in self._reads.values():
            read.end(self.fetcher)

    def _on_change(self, read: PartitionRead) -> None:
        self._unsettled.setdefault(read, 0)
        if self._on_ready is None:
            read.unwatch()  # A session that nobody uses any more must not slow down the writes.
        else:
            self._count(read)
            if self.is_ready:
                self.stop_waiting()

    def _count(self, read: PartitionRead) -> None:
        if (size := read.available_bytes(self.fetcher)) is not None:
            self._missing_bytes -= size - self._unsettled[read]
            self._unsettled[read] = size
        if size is None or self._missing_bytes <= 0:
            self.is_ready = True
