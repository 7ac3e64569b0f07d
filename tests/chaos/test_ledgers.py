"""The chaos run's tracking of writes and reads detects each kind of problem, and ignores harmless look-alikes."""

from random import Random

import pytest

from pykraft.broker.storage.record_batch import Marker, decode_records, encode_batch, encode_marker, stamped, with_crc
from pykraft.chaos.consumers import Bounds, Consumers, Fetched
from pykraft.chaos.evidence import Evidence
from pykraft.chaos.markers import contents_of
from pykraft.chaos.producers import Producers
from pykraft.chaos.ranges import Ranges
from pykraft.chaos.topic_writes import TopicWrites
from pykraft.chaos.transactions import Transactions
from pykraft.chaos.writes import Attempt, Fingerprints, PartitionWrites
from pykraft.core.image.model import TopicPartition
from pykraft.core.log.batch import (
    HEADER_SIZE,
    LOG_APPEND_TIME_ATTRIBUTE,
    TRANSACTIONAL_ATTRIBUTE,
    ControlRecordType,
    read_header,
)
from pykraft.protocol.errors import ErrorCode

NAME, ID = ("t", 0), b"id"
ABORT, COMMIT = ControlRecordType.ABORT, ControlRecordType.COMMIT


def test_the_ranges_class_behaves_like_a_set_of_integers():
    random = Random(0)
    for _ in range(200):
        ranges, model = Ranges(), set()
        for _ in range(6):
            start, end = random.randrange(20), random.randrange(20)
            assert [n for a, b in ranges.missing(start, end) for n in range(a, b)] == sorted(
                {*range(start, end)} - model
            )
            assert all(a < b for a, b in ranges.missing(start, end))
            assert [n for a, b in ranges.within(start, end) for n in range(a, b)] == sorted(
                {*range(start, end)} & model
            )
            ranges.add(start, end)
            model.update(range(start, end))
            assert {n for n in range(20) if n in ranges} == model
            assert len([*ranges]) == len({n for n in model if n - 1 not in model})


class History:
    """A fake partition log that tracks produce attempts. Each record is a letter, which also sets its timestamp."""

    def __init__(self, append_time=False):
        self.writes, self.producers = PartitionWrites("t", 0), Producers()
        self.start_offset = self.epoch = self.now_s = 0
        self.stored, self.append_time = [], append_time
        self.producer_id = None
        """If set, later batches are transactional and have this producer id."""

    @property
    def end_offset(self):
        return read_header(self.stored[-1]).next_offset if self.stored else 0

    def batches(self, offset, end_offset):
        return [each for each in self.stored if offset < read_header(each).next_offset <= end_offset]

    def send(self, letters, error=None, *, stores=None, acks=-1, peer="a", at=None, idempotent=False, abandoned=False):
        """Record a produce attempt with one record per letter, which succeeds unless `error` is given.

        With `at`, the response reports that offset, as for a deduplicated retry.
        """
        batch = encode_batch([(None, each.encode()) for each in letters], ord(letters[0]))
        offset = self.end_offset if at is None else at
        self.now_s += 1
        if (error is None and at is None) if stores is None else stores:
            header = read_header(batch)
            if self.producer_id is not None:
                header = header._replace(attributes=TRANSACTIONAL_ATTRIBUTE, producer_id=self.producer_id)
            if self.append_time:
                attributes = header.attributes | LOG_APPEND_TIME_ATTRIBUTE
                header = header._replace(attributes=attributes, max_timestamp_ms=self.now_s)
            self.stored.append(stamped(with_crc(header, batch[HEADER_SIZE:]), offset, self.epoch))
        offset = -1 if error or acks == 0 else offset
        attempt = Attempt(
            "p", peer, 1, self.now_s, self.now_s, acks, idempotent, Fingerprints.of(batch), error, offset, abandoned
        )
        attempt.producer_id = self.producer_id
        self.writes.attempts.append(attempt)
        self.producers.add("t", 0, attempt)

    def end(self, kind):
        self.now_s += 1
        batch = encode_marker(Marker(self.producer_id, 0, kind is COMMIT, 0), self.now_s * 1000)
        self.stored.append(stamped(batch, self.end_offset, self.epoch))

    def keep_first_record(self, index):
        """Simulate compaction by dropping all but the first record of the stored batch at `index`."""
        header = read_header(self.stored[index])
        body = encode_batch([(None, decode_records(self.stored[index])[0].value)], 0)[HEADER_SIZE:]
        self.stored[index] = with_crc(header._replace(record_count=1), body)

    def follow(self):
        self.now_s += 1
        self.writes.follow(self, self.now_s)

    def truncate(self, batches):
        del self.stored[-batches:]
        self.epoch += 1

    def found(self):
        self.follow()
        return sorted(
            (each.kind, each.start) for each in TopicWrites([self.writes]).evidence() if isinstance(each, Evidence)
        )


@pytest.fixture(params=[False, True], ids=["create time", "append time"])
def h(request):
    return History(request.param)


@pytest.mark.parametrize("was_followed", [False, True])
def test_acknowledged_records_that_are_truncated_are_reported_as_lost(h, was_followed):
    h.send("a", acks=1)
    h.send("bc", acks=1)
    if was_followed:
        h.follow()
    h.truncate(1)
    h.send("de", acks=1)
    assert h.found() == [("lost", 1), ("lost", 2)]


def test_an_acks_0_record_that_is_not_stored_is_reported_as_lost(h):
    h.send("a", acks=0)
    h.send("b", acks=0, stores=False)
    assert h.found() == [("lost", -1)]


def test_truncating_one_of_two_equal_records_is_reported_as_one_lost_record(h):
    h.send("a")
    h.send("a")
    assert h.found() == []
    h.truncate(1)
    assert h.found() == [("lost", 1)]


@pytest.mark.parametrize("acks", [0, -1])
@pytest.mark.parametrize("was_followed", [False, True])
def test_records_below_the_log_start_offset_are_not_reported_as_lost(h, was_followed, acks):
    h.send("a", acks=acks)
    if was_followed:
        h.follow()
    h.start_offset = 1
    h.send("b")
    assert h.found() == []


def test_a_lost_record_is_still_reported_after_the_log_start_offset_moves_past_it(h):
    h.send("a")
    h.truncate(1)
    h.send("b")
    h.follow()
    h.start_offset = 1
    assert h.found() == [("lost", 0)]


@pytest.mark.parametrize("acks", [0, -1])
@pytest.mark.parametrize("was_followed", [False, True])
def test_records_removed_by_compaction_are_not_reported_as_lost(h, was_followed, acks):
    for each in ("a", "bc", "d", "ef"):
        h.send(each, acks=acks)
    if was_followed:
        h.follow()
    h.keep_first_record(3)
    del h.stored[1]
    assert h.found() == []
    h.send("g")
    h.truncate(1)
    h.send("h")
    assert h.found() == [("lost", 6)]


@pytest.mark.parametrize(("end", "found"), [(COMMIT, [("lost", 1)]), (ABORT, []), (None, [])])
def test_a_truncated_transactional_record_is_reported_as_lost_only_if_the_transaction_commits(h, end, found):
    h.producer_id = 7
    h.send("a")
    h.send("b")
    h.truncate(1)
    if end is not None:
        h.end(end)
    assert h.found() == found


@pytest.mark.parametrize(("end", "found"), [(COMMIT, [("duplicated", 2)]), (ABORT, [])])
def test_a_record_resent_after_an_aborted_transaction_is_not_reported_as_duplicated(h, end, found):
    h.producer_id = 7
    h.send("a", "no response", stores=True)
    h.end(COMMIT if end is ABORT else ABORT)
    h.follow()
    h.truncate(1)  # The marker that counts is the one in the last leader's log.
    h.end(end)
    h.send("a")
    h.end(COMMIT)
    assert h.found() == found


def test_offsets_that_consumers_must_read_exclude_compacted_aborted_and_uncommitted_records():
    h = History()
    h.send("abc")
    h.keep_first_record(0)
    for h.producer_id, letters in [(7, "de"), (8, "f"), (9, "g")]:
        h.send(letters)
    for h.producer_id, end in [(8, COMMIT), (7, ABORT)]:
        h.end(end)
    assert [[*each] for each in contents_of(h.stored)] == [[(0, 1), (5, 6)], [(3, 5)]]


def test_a_transaction_is_reported_as_left_open_until_it_is_committed_or_aborted():
    transactions, key = Transactions(), TopicPartition(ID, 0)

    def left_open(since_s=10, stable=0):
        return [(each.client, each.partition) for each in transactions.left_open(since_s, lambda _: stable)]

    transactions.on_records("x", "p", 1, "t", key, 4)
    transactions.on_offset("x", "p", 2, ("g", "t", key), 9)
    assert [left_open(), left_open(stable=6), left_open(since_s=1)] == [[("p", 0)], [("p", 0)], []]
    transactions.on_end_failed("x")
    assert [left_open(stable=4), left_open(stable=6)] == [[("p", 0)], []]
    assert transactions.on_end("x", 4) == {("g", "t", key): 9}
    transactions.on_records("x", "p", 3, "t", key, 5)  # The abort has overtaken this response.
    assert left_open() == []


def test_a_retry_split_into_other_batches_is_reported_as_duplicated(h):
    h.send("aa", "no response", stores=True)
    h.send("a", peer="b")
    h.send("a", peer="b")
    assert h.found() == [("duplicated", 2), ("duplicated", 3)]


def test_an_abandoned_produce_request_that_is_stored_after_its_retry_is_reported_as_duplicated(h):
    h.send("a", peer="b")
    h.send("a", "no response", stores=True, abandoned=True)
    assert h.found() == [("duplicated", 1)]
    assert [*h.producers.stalled(0, ["t"])] == []


def test_deduplicated_retries_and_new_records_with_equal_values_are_not_reported_as_duplicates(h):
    h.send("a", "no response", stores=True, idempotent=True)
    h.send("a", at=0, idempotent=True)
    h.send("a", idempotent=True)
    h.send("a", "no response", stores=True, idempotent=True)
    assert h.found() == []


@pytest.mark.parametrize(("peer", "found"), [("a", [("reordered", 1)]), ("another producer's", [])])
def test_a_retry_stored_after_a_later_record_of_its_producer_is_reported_as_reordered(h, peer, found):
    h.send("a", "NOT_ENOUGH_REPLICAS")
    h.send("b", peer=peer)
    h.send("a")
    assert h.found() == found


def test_retries_in_their_original_order_are_not_reported_as_reordered(h):
    h.send("b", "OUT_OF_ORDER_SEQUENCE_NUMBER", idempotent=True)  # A broker that died had "a", unread.
    h.send("c", "OUT_OF_ORDER_SEQUENCE_NUMBER", idempotent=True)
    for each in "abc":
        h.send(each, idempotent=True)
    assert h.found() == []


def test_a_producer_counts_as_stalled_from_a_retriable_error_until_its_next_successful_write():
    h = History()
    h.send("a", "MESSAGE_TOO_LARGE")
    assert [*h.producers.stalled(0, ["t"])] == []
    h.send("a", "NOT_LEADER_OR_FOLLOWER")
    assert [len([*h.producers.stalled(0, topics)]) for topics in (["t"], [])] == [1, 0]
    h.send("a")
    assert [*h.producers.stalled(0, ["t"])] == []


def fetch(consumers, offset, end=None, *, client="c", bounds=(0, 100), **options):
    sent = [] if end is None else [read_header(stamped(encode_batch([(None, b"")] * (end - offset), 0), offset, 0))]
    consumers.on_fetch(NAME, Bounds(ID, *bounds, bounds[1]), Fetched(client, 1, 10.0, offset, sent, **options))


def commit(consumers, offset, start=0):
    consumers.on_commit(NAME, Bounds(ID, start, 100, 100), "c", "g", offset, 10.0)


def skipped(consumers, end=100):
    return [(each.start, each.records, each.advice.split()[0]) for _, each in consumers.skipped({(ID, 0): end})]


def test_records_are_reported_as_skipped_if_a_consumer_commits_past_them_without_fetching_them():
    consumers = Consumers()
    commit(consumers, 10)
    fetch(consumers, 10, 20)
    fetch(consumers, 15, 30, client="other")
    commit(consumers, 30)
    assert (skipped(consumers), consumers.records_redelivered) == ([], 5)
    commit(consumers, 50, start=40)
    assert [skipped(consumers, end) for end in (100, 45, 40)] == [[(40, 10, "commit")], [(40, 5, "commit")], []]


@pytest.mark.parametrize(("reset_to", "found"), [(60, []), (100, [(60, 40, "use")])])
def test_records_skipped_by_an_offset_reset_are_reported_once(reset_to, found):
    consumers = Consumers()
    commit(consumers, 5)
    fetch(consumers, 5, bounds=(60, 100), error=ErrorCode.OFFSET_OUT_OF_RANGE)
    fetch(consumers, reset_to, bounds=(60, 100))
    commit(consumers, reset_to, start=60)
    assert skipped(consumers) == found


def test_a_caught_up_consumer_is_not_reported_as_lagging_because_of_earlier_failed_fetches():
    consumers, wanted = Consumers(), {NAME: Bounds(ID, 0, 100, 100)}
    fetch(consumers, 10, error=ErrorCode.OFFSET_OUT_OF_RANGE, arrived_s=2)
    assert [each.offset for each in consumers.behind(wanted, 0)] == [-1]
    fetch(consumers, 10, 100, error=ErrorCode.NONE, arrived_s=3)
    fetch(consumers, 5, error=ErrorCode.NOT_LEADER_OR_FOLLOWER, arrived_s=1)
    assert [*consumers.behind(wanted, 0)] == []


def test_a_read_committed_consumer_at_the_last_stable_offset_is_not_reported_as_lagging():
    consumers, wanted = Consumers(), {NAME: Bounds(ID, 0, 100, 40)}
    fetch(consumers, 0, 40, is_read_committed=True)
    assert [*consumers.behind(wanted, 0)] == []
    fetch(consumers, 40)
    assert [each.wanted for each in consumers.behind(wanted, 0)] == [100]


def test_a_consumer_group_is_reported_as_lagging_unless_a_member_has_fetched_to_the_log_end():
    consumers, wanted = Consumers(), {NAME: Bounds(ID, 0, 100, 100)}
    for client, group in [("old", "g"), ("new", "g"), ("idle", "h")]:
        consumers.on_join(client, group, ["t"], 1, 0.0)
    assert [[each.group for each in consumers.never_fetched(filled)] for filled in (["t"], [])] == [["g", "h"], []]
    fetch(consumers, 0, 10, client="old")
    fetch(consumers, 0, 20, client="idle")
    fetch(consumers, 10, 100, client="new")
    assert [(each.group, each.offset) for each in consumers.behind(wanted, 0)] == [("h", 20)]
    assert [*consumers.never_fetched(["t"])] == []
