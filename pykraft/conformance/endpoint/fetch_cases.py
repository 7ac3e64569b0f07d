"""Scripted tests of a consumer's Fetch: long polling, byte limits, and fetch sessions (KIP-227).

A target may decline a session, and may return fewer records than it has. Even so, a consumer must get each record once
and under the right partition, and must not wait while there is something to read.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from random import Random
from typing import Final

from pykraft.common import real_time
from pykraft.conformance.case import Level
from pykraft.conformance.endpoint.apis import TRANSACTIONS_V2_SINCE
from pykraft.conformance.endpoint.generator.batches import batch_of, record
from pykraft.conformance.endpoint.generator.defaults import KAFKA_GO, KAFKA_GO_WAIT_MS
from pykraft.conformance.endpoint.messages import ApiMessage, FieldValue
from pykraft.conformance.endpoint.trial import FETCH_TOPIC_IDS_SINCE, FailedError, SkippedError, Trial, require
from pykraft.core.log.batch import TRANSACTIONAL_ATTRIBUTE
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode

K = ApiKey
_SESSIONS_SINCE: Final = 7
_EARLY_S: Final = 0.2
_HALF_WAIT_S: Final = KAFKA_GO_WAIT_MS / 2000
_BRIEF_WAIT_MS: Final = 50
_MANY_PARTITIONS: Final = 8
"""A partition count at which two partitions share a leader in any cluster of up to seven brokers."""


class _Consumer:
    """Reads some partitions of one leader. In a session it sends only the changes, as Java's consumer does."""

    def __init__(self, t: Trial, indexes: Sequence[int], **fields: FieldValue) -> None:
        self.positions = dict.fromkeys(indexes, 0)
        self.session_id = 0
        self._t = t
        self._fields: dict[str, FieldValue] = {"max_wait_ms": _BRIEF_WAIT_MS} | fields
        self._session_epoch = 0
        self._sent: dict[int, int] = {}
        self._values: dict[int, list[bytes]] = {}

    def send(self, **fields: FieldValue) -> None:
        known = self._sent if self.session_id else {}
        changed = [{"partition": at, "fetch_offset": to} for at, to in self.positions.items() if known.get(at) != to]
        request: dict[str, FieldValue] = {"partitions": changed} if changed else {"topics": []}
        if forgotten := sorted(known.keys() - self.positions.keys()):
            request["forgotten_topics_data"] = [{"partitions": forgotten}]
        request |= {"session_id": self.session_id, "session_epoch": self._session_epoch}
        self._t.send(K.FETCH, **request | self._fields | fields)
        self._sent = dict(self.positions)

    def take(self, response: ApiMessage) -> ApiMessage:
        """Consume the records of a response, and return it."""
        self.session_id = response.session_id
        self._session_epoch = self._session_epoch + 1 if self.session_id else 0
        for index, records in self._t.fetched(response, self.positions).items():
            for offset, value in records:
                if offset >= self.positions[index]:
                    self.positions[index] = offset + 1
                    if value is not None:
                        self._values.setdefault(index, []).append(value)
        return response

    def fetch(self, *allowed: ErrorCode, **fields: FieldValue) -> ApiMessage:
        self.send(**fields)
        return self.take(self._t.response(K.FETCH, *allowed))

    def require_values(self, expected: Mapping[int, list[bytes]], **fields: FieldValue) -> None:
        """Fetch until enough records have arrived, and check that their values equal `expected` for each partition.

        Only the records consumed since the previous call count.
        """

        def has_enough() -> bool:
            self.fetch(**fields)
            return sum(map(len, self._values.values())) >= sum(map(len, expected.values()))

        self._t.repeat_until(has_enough)
        require("the fetched values by partition", expected, self._values)
        self._values = {}


def _require_wait(t: Trial, subject: str) -> None:
    if t.response_within(K.FETCH, _EARLY_S):
        raise FailedError(subject, "a wait", "a response at once", Level.SHOULD)


def _prompt_response(t: Trial, subject: str, *allowed: ErrorCode) -> ApiMessage:
    """Return the response to a pending Fetch with a long MaxWaitMs.

    Raises FailedError if the response takes more than half of MaxWaitMs.
    """
    if (response := t.response_within(K.FETCH, _HALF_WAIT_S, *allowed)) is None:
        t.response(K.FETCH, *allowed, extra_s=_HALF_WAIT_S)
        raise FailedError(subject, "a response at once", "a wait to the end", Level.SHOULD)
    return response


def _two_partitions_of_one_leader(t: Trial) -> list[int]:
    """Create the topic, connect to a broker that leads two of its partitions, and return their indexes."""
    partitions = t.create_topic(partitions=_MANY_PARTITIONS).partitions
    [(leader, count)] = Counter(partition.leader_id for partition in partitions).most_common(1)
    if count < 2:
        raise SkippedError("no broker leads two partitions of its topic")
    t.connection = t.client.connection_to(leader)
    return sorted(partition.partition_index for partition in partitions if partition.leader_id == leader)[:2]


def _require_sessions(t: Trial) -> None:
    if t.client.versions[K.FETCH][-1] < _SESSIONS_SINCE:
        raise SkippedError("the target's Fetch has no sessions")


def a_fetch_waits_until_a_write(t: Trial) -> None:
    t.create_topic()
    version = KAFKA_GO.version(K.FETCH, t.client.versions[K.FETCH])
    t.send(K.FETCH, version, max_wait_ms=KAFKA_GO_WAIT_MS)
    _require_wait(t, "a Fetch without records")
    t.write_elsewhere(b"news")
    _prompt_response(t, "a Fetch after a write")
    require("the fetched values", [b"news"], t.fetch_until_records(version))


def a_fetch_waits_for_its_minimum_but_not_with_an_error(t: Trial) -> None:
    first, second = _two_partitions_of_one_leader(t)
    consumer, value = _Consumer(t, [first, second]), Random(0).randbytes(600)
    consumer.fetch()
    t.write_elsewhere(value, first)
    consumer.send(max_wait_ms=KAFKA_GO_WAIT_MS, min_bytes=1000)
    _require_wait(t, "a Fetch with fewer bytes than minBytes")
    t.write_elsewhere(value, second)
    consumer.take(_prompt_response(t, "a Fetch whose partitions have minBytes together"))
    consumer.require_values({first: [value], second: [value]})
    t.write_elsewhere(b"little", first)
    consumer.require_values({first: [b"little"]}, min_bytes=1000)
    consumer.positions[second] = 100
    consumer.send(max_wait_ms=KAFKA_GO_WAIT_MS)
    _prompt_response(t, "a Fetch at an offset out of range", ErrorCode.OFFSET_OUT_OF_RANGE)


def the_byte_limit_starves_no_partition(t: Trial) -> None:
    first, second = _two_partitions_of_one_leader(t)
    consumer = _Consumer(t, [first, second], max_bytes=1)
    consumer.fetch()
    for value, index in (b"a", first), (b"b", second), (b"c", first), (b"d", second):
        t.write_elsewhere(value, index)
    with_records = [index for index, records in t.fetched(consumer.fetch(), [first, second]).items() if records]
    consumer.require_values({first: [b"a", b"c"], second: [b"b", b"d"]})
    if len(with_records) > 1:
        raise FailedError("the partitions with records beyond maxBytes", "one", with_records, Level.SHOULD)


def a_fetch_session_is_kept(t: Trial) -> None:
    _require_sessions(t)
    t.create_topic()
    consumer = _Consumer(t, [0])
    if not consumer.fetch().session_id:
        return  # A target may decline to open a session.
    for value in b"first", b"second":
        t.write_elsewhere(value)
        consumer.require_values({0: [value]})


def a_fetch_session_follows_the_assignment(t: Trial) -> None:
    _require_sessions(t)
    first, second = _two_partitions_of_one_leader(t)
    for version in dict.fromkeys([t.version(K.FETCH), t.version(K.FETCH, before=FETCH_TOPIC_IDS_SINCE)]):
        consumer = _Consumer(t, [first], version=version)
        if version == t.version(K.FETCH):
            t.write_elsewhere(b"a", first)
            t.write_elsewhere(b"b", second)
        consumer.require_values({first: [b"a"]})
        consumer.positions[first] = 0  # It seeks back, so that the forgotten partition has something to read.
        consumer.require_values({first: [b"a"]})
        consumer.positions = {second: 0}
        consumer.require_values({second: [b"b"]})
        consumer.fetch()
        consumer.positions[first] = 0
        consumer.require_values({first: [b"a"]})
        consumer.fetch()
        consumer.positions[second] = 0
        consumer.require_values({second: [b"b"]})
        consumer.fetch()
        idle = consumer.fetch()
    if consumer.session_id and (repeated := list(t.fetched(idle, [first, second]))):
        raise FailedError("the unchanged partitions in an incremental response", "none", repeated, Level.SHOULD)


def a_fetch_session_rejects_stale_requests(t: Trial) -> None:
    def require_error(subject: str, error: ErrorCode, session_id: int, session_epoch: int) -> None:
        key = t.send(K.FETCH, session_id=session_id, session_epoch=session_epoch, max_wait_ms=0, topics=[])
        if (errors := error_names(t.response(key, *ErrorCode))) != [error.name]:
            raise FailedError(subject, error.name, ", ".join(errors) or "NONE", Level.SHOULD if errors else Level.MUST)

    _require_sessions(t)
    t.create_topic()
    consumer = _Consumer(t, [0])
    consumer.fetch()
    if not (session_id := consumer.fetch().session_id):
        return  # A target may decline to open a session.
    require_error("a Fetch with an old session epoch", ErrorCode.INVALID_FETCH_SESSION_EPOCH, session_id, 1)
    renewed = t.response(t.send(K.FETCH, session_id=session_id, session_epoch=0, max_wait_ms=0))
    require("the partitions of a full Fetch", [0], list(t.fetched(renewed, [0])))
    if renewed.session_id:
        t.response(t.send(K.FETCH, session_id=renewed.session_id, session_epoch=-1, max_wait_ms=0))
        require_error("a Fetch in a closed session", ErrorCode.FETCH_SESSION_ID_NOT_FOUND, renewed.session_id, 1)


def a_fetch_session_notices_a_new_topic(t: Trial) -> None:
    def require_error(consumer: _Consumer, subject: str) -> None:
        def has_error() -> bool:
            consumer.send()
            response = t.response(K.FETCH, *ErrorCode)
            return bool(error_names(response) or error_names(consumer.take(response)))

        if not t.repeat_until(has_error):
            raise FailedError(subject, "an error", "NONE")

    _require_sessions(t)
    t.create_topic()
    t.write_elsewhere(b"old")
    prompt, late = _Consumer(t, [0]), _Consumer(t, [0])
    for consumer in prompt, late:
        consumer.require_values({0: [b"old"]})
        consumer.fetch()
    t.delete_topic()
    require_error(prompt, "a Fetch of a deleted topic")
    to_old_leader = t.connection
    t.create_topic()
    t.write_elsewhere(b"first")
    t.write_elsewhere(b"second")
    _Consumer(t, [0]).require_values({0: [b"first", b"second"]})
    if late.session_id and t.version(K.FETCH) >= FETCH_TOPIC_IDS_SINCE:
        t.connection = to_old_leader
        require_error(late, "a Fetch in a session that has the old topic's id")


def a_commit_wakes_a_fetch(t: Trial) -> None:
    t.create_topic()
    consumer, producer = _Consumer(t, [0], isolation_level=1), t.init_transactions()
    consumer.fetch()
    added = producer | {"topics": [{"partitions": [0]}]}
    t.prepare(K.ADD_PARTITIONS_TO_TXN, **{f"v3_and_below_{name}": value for name, value in added.items()})
    header = producer["producer_id"], producer["producer_epoch"], 0
    batch = batch_of(
        record(0, b"news", b"k"), 1, real_time.time_ms(), attributes=TRANSACTIONAL_ATTRIBUTE, producer=header
    )
    t.prepare(K.PRODUCE, before=TRANSACTIONS_V2_SINCE[K.PRODUCE], records=batch, **producer)
    consumer.require_values({})
    consumer.send(max_wait_ms=KAFKA_GO_WAIT_MS)
    _require_wait(t, "a Fetch with read_committed during a transaction")
    t.prepare(K.END_TXN, before=TRANSACTIONS_V2_SINCE[K.END_TXN], committed=True, **producer)
    consumer.take(_prompt_response(t, "a Fetch with read_committed after the commit"))
    consumer.require_values({0: [b"news"]})
