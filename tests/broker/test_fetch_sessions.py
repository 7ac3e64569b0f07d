"""What a Fetch waits for and returns, and which sessions a broker keeps (KIP-227), without sockets."""

from random import Random

import pytest

from pykraft.broker.replication.fetch_session import FetchSession, fetch_response
from pykraft.broker.replication.partition_read import Fetcher
from pykraft.broker.replication.session_cache import FetchSessionCache, next_epoch
from pykraft.broker.storage.record_batch import Marker, encode_batch
from pykraft.core.image.model import ResourceType, TopicPartition
from pykraft.protocol.errors import error_name
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic, ForgottenTopic
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from tests.broker.replicas import TOPIC_ID, Broker, batch, error_of, write

CONSUMER, FOLLOWER = Fetcher(12), Fetcher(12, follower_id=0)
SIZE = len(batch())


class Client:
    """A client that keeps one fetch session. Its methods take `offsets`, the fetch offset of each listed partition."""

    def __init__(self, broker, fetcher=CONSUMER, cache=None):
        self.fetcher, self.cache = fetcher, cache or FetchSessionCache(broker.replicas, 9, Random(0))
        self.id = self.epoch = 0

    def begin(self, offsets, *, forget=(), min_bytes=1, **fields):
        fields = {"partition_max_bytes": 10_000} | fields
        wanted = [FetchPartition(index, fetch_offset=offset, **fields) for index, offset in offsets.items()]
        request = FetchRequestData(
            session_id=self.id,
            session_epoch=self.epoch,
            topics=[FetchTopic("t", partitions=wanted)] * bool(wanted),
            forgotten_topics_data=[ForgottenTopic("t", partitions=list(forget))] * bool(forget),
        )
        self.session = self.cache.open(request, self.fetcher)
        self.session.begin(self.fetcher, min_bytes, lambda topic, index: None)
        self.id, self.epoch = self.session.id, self.epoch + 1
        return self.session

    def fetch(self, offsets, bytes_max=10_000, **options):
        session = self.begin(offsets, **options)
        topics = fetch_response(session.id, session.note_sent(session.finish(bytes_max))).responses
        assert len(topics) <= 1
        return [each for topic in topics for each in topic.partitions]


def sizes(results):
    return [(each.partition_index, len(each.records)) for each in results]


@pytest.fixture
def alone():
    """A leader broker that is the only ISR member, so that each write commits at once."""
    return Broker(isr=[1])


def test_only_followers_read_beyond_the_high_watermark():
    broker = Broker()
    consumer, follower = Client(broker), Client(broker, FOLLOWER)
    write(broker[0])
    assert (sizes(consumer.fetch({0: 0})), sizes(follower.fetch({0: 0}))) == ([(0, 0)], [(0, SIZE)])
    assert [each.high_watermark for each in follower.fetch({0: 1})] == [1]
    assert (sizes(consumer.fetch({})), sizes(follower.fetch({}))) == ([(0, SIZE)], [])


def test_read_committed_stops_at_an_open_transaction_and_lists_an_aborted_one(alone):
    alone[0].append(encode_batch([(None, b"v")], 1, (4, 0)), needs_min_isr=True)
    consumer = Client(alone, Fetcher(12, is_read_committed=True))
    assert [(each.records, each.aborted_transactions) for each in consumer.fetch({0: 0})] == [(b"", [])]
    alone[0].append_marker(Marker(4, 0, False, 0))
    assert [(each.producer_id, each.first_offset) for each in consumer.fetch({})[0].aborted_transactions] == [(4, 0)]
    assert Client(alone).fetch({0: 0})[0].aborted_transactions is None


def test_an_incremental_response_has_only_partitions_with_changes_or_records(alone):
    consumer = Client(alone)
    assert (sizes(consumer.fetch({0: 0, 1: 0})), consumer.fetch({})) == ([(0, 0), (1, 0)], [])
    write(alone[1])
    assert sizes(consumer.fetch({})) == sizes(consumer.fetch({})) == [(1, SIZE)]
    assert consumer.fetch({1: 1}) == []
    alone[1].delete_records(1)
    assert [each.log_start_offset for each in consumer.fetch({})] == [1]
    write(alone[1])
    assert (consumer.fetch({}, forget=[1]), alone[1].watchers) == ([], {})
    consumer.fetch({}, forget=[0])
    assert consumer.cache.sessions == {}


def test_only_the_first_batch_may_exceed_max_bytes_and_a_session_rotates_its_partitions(alone):
    consumer = Client(alone)
    write(alone[0], 2), write(alone[1], 2)
    assert sizes(consumer.fetch({0: 0, 1: 0}, 3 * SIZE + 1)) == [(0, 2 * SIZE), (1, SIZE + 1)]
    assert [sizes(consumer.fetch({}, 0)) for _ in range(3)] == [[(0, SIZE)], [(1, SIZE)], [(0, SIZE)]]
    assert sizes(Client(alone).fetch({0: 0, 1: 0}, partition_max_bytes=0)) == [(0, SIZE), (1, 0)]


@pytest.mark.parametrize(("min_bytes", "writes"), [(0, 0), (1, 1), (3 * SIZE, 3), (3 * SIZE + 1, 4)])
def test_a_fetch_waits_for_min_bytes_of_all_its_partitions(alone, min_bytes, writes):
    session, woken = Client(alone).begin({0: 0, 1: 0}, min_bytes=min_bytes), []
    session.wait(lambda: woken.append(True))
    for index in range(writes):
        assert (session.is_ready, session.presence.is_waiting) == (False, True)
        write(alone[index % 2])
    assert (session.is_ready, bool(woken), session.presence.is_waiting) == (True, writes > 0, writes == 0)


def test_an_unknown_partition_ends_the_fetch_wait_for_a_follower_but_not_for_a_consumer(alone):
    assert [Client(alone, each).begin({9: 0, 0: 0}).is_ready for each in (CONSUMER, FOLLOWER)] == [False, True]
    assert Client(alone).begin({9: 0}).is_ready
    results = [(each.partition_index, each.high_watermark) for each in Client(alone).fetch({9: 0, 1: 5, 0: 0})]
    assert results == [(1, -1), (0, 0), (9, -1)]


@pytest.mark.parametrize(("known", "is_ready"), [(-1, False), (0, True), (1, False)])
def test_a_followers_fetch_returns_at_once_if_the_log_start_offset_has_advanced(alone, known, is_ready):
    alone[0].delete_records(write(alone[0]))
    assert Client(alone, FOLLOWER).begin({0: 1}, log_start_offset=known).is_ready is is_ready


def test_a_fetch_from_a_diverged_follower_does_not_advance_the_high_watermark():
    broker = Broker()
    follower = Client(broker, FOLLOWER)
    for _ in range(2):
        [result] = follower.fetch({0: write(broker[0])}, last_fetched_epoch=4)
        assert (result.diverging_epoch.end_offset, result.high_watermark, follower.session.is_ready) == (0, 0, True)


@pytest.mark.parametrize(
    ("broker_id", "fetcher", "epoch", "error"),
    [
        (2, Fetcher(11), 5, "NONE"),
        (2, Fetcher(11), 4, "FENCED_LEADER_EPOCH"),
        (2, Fetcher(10), 5, "NOT_LEADER_OR_FOLLOWER"),
        (2, FOLLOWER, 5, "NOT_LEADER_OR_FOLLOWER"),
        (1, Fetcher(12, 8), 5, "UNKNOWN_LEADER_EPOCH"),
        (2, Fetcher(12), 5, "NONE"),
        (1, Fetcher(12, 8), -1, "NOT_LEADER_OR_FOLLOWER"),
        (1, Fetcher(12, 0, 6), 5, "NOT_LEADER_OR_FOLLOWER"),
    ],
)
def test_the_fetch_error_depends_on_who_fetches_and_on_the_request_version_and_leader_epoch(
    broker_id, fetcher, epoch, error
):
    [result] = Client(Broker(broker_id), fetcher).fetch({0: 0}, current_leader_epoch=epoch)
    assert error_name(result.error_code) == error


def test_kafka_storage_error_is_returned_only_from_fetch_version_6(alone):
    alone.replicas.fail(TopicPartition(TOPIC_ID, 0))
    errors = [error_name(Client(alone, Fetcher(version)).fetch({0: 0})[0].error_code) for version in (5, 6, 7)]
    assert errors == ["NOT_LEADER_OR_FOLLOWER", "KAFKA_STORAGE_ERROR", "KAFKA_STORAGE_ERROR"]


@pytest.mark.parametrize(("rack", "offset", "preferred"), [("r0", 0, 0), ("r0", 1, 0), ("r0", 2, -1), ("r2", 1, -1)])
def test_a_consumer_is_sent_to_an_in_sync_follower_in_its_rack_that_has_its_offset(rack, offset, preferred):
    broker = Broker()
    write(broker[0], 2)
    for follower_id in (0, 2):
        Client(broker, Fetcher(12, follower_id)).fetch({0: 1}, log_start_offset=0)
    consumer = Client(broker, Fetcher(12, rack=rack))
    assert [(each.preferred_read_replica, each.records) for each in consumer.fetch({0: offset})] == [(preferred, b"")]
    assert consumer.session.is_ready == bool(consumer.fetch({})) == (preferred == 0)


def test_a_session_rejects_a_wrong_epoch_an_unknown_id_and_a_switch_to_topic_ids(alone):
    consumer = Client(alone)
    consumer.fetch({0: 0}), consumer.fetch({})

    def error(session_id, epoch, version=12):
        request = FetchRequestData(session_id=session_id, session_epoch=epoch)
        return error_of(consumer.cache.open, request, Fetcher(version))

    assert error(consumer.id, 1) == error(consumer.id, 3) == "INVALID_FETCH_SESSION_EPOCH"
    assert error(consumer.id, 2, 13) == "FETCH_SESSION_TOPIC_ID_ERROR"
    assert (error(consumer.id, -1), error(consumer.id, 2)) == (None, "FETCH_SESSION_ID_NOT_FOUND")
    assert (consumer.cache.sessions, alone[0].watchers) == ({}, {})
    assert [next_epoch(each) for each in (2**31 - 2, 2**31 - 1)] == [2**31 - 1, 1]


@pytest.mark.parametrize(
    ("old", "new", "partitions", "age_s", "is_used", "is_evicted"),
    [
        (CONSUMER, CONSUMER, 2, 120, False, False),
        (FOLLOWER, CONSUMER, 1, 121, False, True),
        (CONSUMER, CONSUMER, 1, 121, True, False),
        (CONSUMER, CONSUMER, 2, 121, True, True),
        (FOLLOWER, CONSUMER, 2, 121, True, False),
        (CONSUMER, FOLLOWER, 1, 0, True, True),
        (FOLLOWER, FOLLOWER, 1, 0, True, True),
    ],
)
def test_a_full_cache_evicts_a_session_depending_on_its_age_size_and_fetcher(
    alone, old, new, partitions, age_s, is_used, is_evicted
):
    cache = FetchSessionCache(alone.replicas, 1, Random(0))
    first, second = Client(alone, old, cache), Client(alone, new, cache)
    first.fetch({0: 0})
    alone.time_s += age_s
    if is_used:
        first.fetch({})
    second.fetch(dict.fromkeys(range(partitions), 0))
    assert (list(cache.sessions), second.id > 0) == ([second.id if is_evicted else first.id], is_evicted)


def test_a_snapshot_of_a_sessions_partitions_is_unaffected_by_later_requests_and_stays_small(alone):
    consumer = Client(alone)
    contents = [consumer.begin({0: 0, 1: 0}).content, *(consumer.begin({0: each}).content for each in range(1, 300))]
    contents.append(consumer.begin({}, forget=[0]).content)
    for offset, content in enumerate(contents):
        content.complete(request := FetchRequestData())
        assert [each.fetch_offset for each in request.topics[0].partitions] == ([offset, 0] if offset < 300 else [0])
        assert content.length < 150


@pytest.mark.parametrize(("fetcher", "counts"), [(FOLLOWER, True), (CONSUMER, False)])
def test_follower_fetches_count_against_the_leader_throttle_but_consumer_fetches_do_not(alone, fetcher, counts):
    alone.apply(
        ConfigRecord(ResourceType.BROKER, "1", "leader.replication.throttled.rate", "50"),
        ConfigRecord(ResourceType.TOPIC, "t", "leader.replication.throttled.replicas", "*"),
    )
    write(alone[0], 20)
    Client(alone, fetcher).fetch({0: 0})
    assert sizes(Client(alone, FOLLOWER).fetch({0: 0})) == [(0, 0 if counts else 20 * SIZE)]


def test_fetching_a_zstd_topic_below_version_10_gets_unsupported_compression_type(alone):
    alone.apply(ConfigRecord(ResourceType.TOPIC, "t", "compression.type", "zstd"))
    results = [Client(alone, Fetcher(version)).fetch({0: 0})[0] for version in (9, 10, 11)]
    expected = [("UNSUPPORTED_COMPRESSION_TYPE", -1), ("NONE", 0), ("NONE", 0)]
    assert [(error_name(each.error_code), each.high_watermark) for each in results] == expected


def test_idle_partitions_are_not_read_again_unless_their_follower_is_outside_the_isr():
    broker = Broker()
    for fetcher, reads in ((CONSUMER, 0), (FOLLOWER, 0), (Fetcher(12, follower_id=2), 2)):
        client = Client(broker, fetcher)
        client.fetch({0: 0, 1: 0})
        assert len(client.begin({}).finish(1000)) == reads


def session_of(broker, fetcher, *topics):
    """Return a fetch session that contains partition 0 of each of `topics`, given by name or by topic id."""
    session, wanted = FetchSession(broker.replicas, fetcher), [FetchPartition(0, partition_max_bytes=99)]
    for each in topics:
        topic = FetchTopic(each, partitions=wanted) if isinstance(each, str) else FetchTopic("", each, wanted)
        session.update(FetchRequestData(topics=[topic]))
    return session


def errors_of(session, **options):
    session.begin(session.fetcher, 1, lambda topic, index: None, **options)
    return [error_name(result.error_code) for _, result in session.note_sent(session.finish(999))]


@pytest.mark.parametrize("version", [13, 14])
def test_a_session_resolves_a_deleted_topic_id_by_its_cached_name(alone, version):
    session, other_id = session_of(alone, Fetcher(version), TOPIC_ID), bytes(15) + b"u"
    assert errors_of(session) == ["NONE"]
    alone.apply(RemoveTopicRecord(topic_id=TOPIC_ID))
    assert errors_of(session) == ["UNKNOWN_TOPIC_OR_PARTITION"]
    alone.apply(
        TopicRecord("t", other_id),
        PartitionRecord(topic_id=other_id, replicas=[1], isr=[1], leader=1, leader_epoch=0, partition_id=0),
    )
    assert errors_of(session) == ["INCONSISTENT_TOPIC_ID"]
    assert errors_of(session_of(alone, Fetcher(version), TOPIC_ID, other_id)) == ["NONE", "UNKNOWN_TOPIC_ID"]


@pytest.mark.parametrize(("version", "topics"), [(12, ["b", "c", "a"]), (13, [b"b" * 16, b"c" * 16, b"a" * 16])])
def test_a_fetch_response_has_one_entry_per_topic(alone, version, topics):
    session = session_of(alone, Fetcher(version), *topics)
    session.begin(session.fetcher, 1, lambda topic, index: None)
    assert [each.topic or each.topic_id for each in fetch_response(0, session.finish(0)).responses] == topics


def test_unchanged_partitions_appear_in_full_responses_and_are_reauthorized_when_access_changes(alone):
    session, checked = session_of(alone, CONSUMER, "t"), []
    assert [errors_of(session), errors_of(session), errors_of(session, is_complete=True)] == [["NONE"], [], ["NONE"]]
    for access in (None, "changed", "changed"):
        session.begin(Fetcher(12, access=access), 1, lambda *partition: checked.append(partition))
        assert session.note_sent(session.finish(999)) == []
    assert checked == [("t", 0)]


@pytest.mark.parametrize(("fetcher", "counts"), [(FOLLOWER, [1, 0, 1, 1]), (CONSUMER, [1, 0, 0, 0])])
def test_the_high_watermark_is_resent_when_a_followers_leader_epoch_changes(fetcher, counts):
    client = Client(Broker(), fetcher)
    assert [len(client.fetch({0: 0}, current_leader_epoch=each)) for each in (5, 5, -1, 5)] == counts


@pytest.mark.parametrize(("fetcher", "counted"), [(FOLLOWER, 16), (CONSUMER, 0)])
def test_an_empty_response_to_a_follower_counts_16_bytes_against_the_throttle(alone, fetcher, counted):
    Client(alone, fetcher).fetch({0: 0})
    assert alone.replicas.leader_throttle._rate.measure(alone.time_s)[0] == counted


def test_losing_leadership_completes_a_waiting_fetch_and_its_partition_watchers_are_dropped(alone):
    follower, woken = Client(alone, FOLLOWER), []
    follower.begin({0: 0, 1: 0}).wait(lambda: woken.append(True))
    alone.change(0, leader=2)
    assert (woken, [error_name(each.error_code) for _, each in follower.session.finish(9)]) == (
        [True],
        ["NOT_LEADER_OR_FOLLOWER", "NONE"],
    )
    write(alone[1])
    assert alone[1].watchers == {}


def test_aborted_transactions_is_null_or_empty_in_the_same_cases_as_in_kafka(alone):
    write(alone[0]), write(alone[1])

    def listed(offsets, *arguments, **fields):
        results = Client(alone, Fetcher(12, is_read_committed=True)).fetch(offsets, *arguments, **fields)
        return [(error_name(each.error_code), each.aborted_transactions) for each in results]

    assert [listed({0: 0, 1: 0}, SIZE + more)[1][1] for more in (-1, 0, 1, SIZE)] == [[], [], None, []]
    assert listed({0: 5, 9: 0}) == [("OFFSET_OUT_OF_RANGE", None), ("UNKNOWN_TOPIC_OR_PARTITION", [])]
    assert listed({0: 0, 1: 1}, partition_max_bytes=-1) == [("UNKNOWN_SERVER_ERROR", None), ("NONE", [])]


def test_a_restarted_follower_replaces_only_its_own_session(alone):
    cache = FetchSessionCache(alone.replicas, 9, Random(0))
    clients = [Client(alone, each, cache) for each in (FOLLOWER, Fetcher(12, 2), CONSUMER, CONSUMER, FOLLOWER)]
    for each in clients:
        each.fetch({0: 0})
    assert list(cache.sessions) == [each.id for each in clients[1:]]


def test_a_topic_with_compression_type_producer_can_be_fetched_with_version_9(alone):
    write(alone[0])
    assert sizes(Client(alone, Fetcher(9)).fetch({0: 0})) == [(0, SIZE)]


@pytest.mark.parametrize(
    ("broker_id", "fetcher", "error"), [(2, CONSUMER, "NONE"), (1, Fetcher(12, 8), "UNKNOWN_LEADER_EPOCH")]
)
def test_a_fetch_with_leader_epoch_0_is_validated_like_any_other_epoch(broker_id, fetcher, error):
    broker = Broker(broker_id)
    broker.apply(PartitionRecord(topic_id=TOPIC_ID, replicas=[1, 2], isr=[1], leader=1, leader_epoch=0, partition_id=2))
    [result] = Client(broker, fetcher).fetch({2: 0}, current_leader_epoch=0)
    assert error_name(result.error_code) == error


@pytest.mark.parametrize("follower_id", [-1, 0, 2])
@pytest.mark.parametrize("known", [1, 2, 3])
def test_a_higher_log_start_offset_completes_a_followers_fetch_but_not_a_consumers(alone, follower_id, known):
    alone[0].delete_records(write(alone[0], 3) - 1)
    session = Client(alone, Fetcher(12, follower_id)).begin({0: 3}, log_start_offset=known)
    assert session.is_ready is (follower_id >= 0 and known == 1)


@pytest.mark.parametrize("follower_id", [-1, 0, 2])
def test_the_leader_throttle_counts_response_overhead_and_throttled_records_sent_to_followers(alone, follower_id):
    write(alone[0]), write(alone[1])
    alone[0].is_leader_throttled = True
    Client(alone, Fetcher(12, follower_id)).fetch({0: 0, 1: 0})
    assert alone.replicas.leader_throttle._rate.measure(alone.time_s)[0] == (16 + SIZE) * (follower_id >= 0)


@pytest.mark.parametrize("follower_id", [-1, 0, 2])
@pytest.mark.parametrize("end_offset", [0, 1])
def test_the_diverging_epoch_is_returned_until_the_fetcher_has_truncated(follower_id, end_offset):
    broker = Broker(isr=[1, 0, 2])
    for _ in range(end_offset):
        write(broker[0])
    broker.change(0, leader=1)
    client = Client(broker, Fetcher(12, follower_id))
    results = client.fetch({0: 9}, last_fetched_epoch=5) + client.fetch({})
    assert [each.diverging_epoch.end_offset for each in results] == [end_offset] * 2
    assert len(client.fetch({0: end_offset}, last_fetched_epoch=5)) == (follower_id >= 0)


def test_a_partition_error_that_arises_while_a_fetch_waits_is_also_in_the_next_response(alone):
    consumer = Client(alone)
    session = consumer.begin({0: 0}, current_leader_epoch=5)
    alone.change(0, leader=1)
    session.note_sent(session.finish(99))
    assert [error_name(each.error_code) for each in consumer.fetch({})] == ["FENCED_LEADER_EPOCH"]


@pytest.mark.parametrize(("first", "second"), [(0, 2), (2, 0), (0, -1), (0, 0)])
def test_a_follower_stops_counting_as_fetching_when_another_fetcher_takes_over_its_session(first, second):
    broker = Broker()
    client = Client(broker, Fetcher(12, first))
    client.fetch({0: 0})
    client.fetcher = Fetcher(12, second, access="changed")
    client.fetch({})
    present = [each for each, follower in broker[0].followers.items() if follower.presence]
    assert present == [second] * (second >= 0)


def test_a_fetch_session_switches_to_the_new_partition_of_a_recreated_topic(alone):
    consumer, old, other_id = Client(alone), alone[0], bytes(15) + b"u"
    consumer.fetch({0: 0})
    created = PartitionRecord(topic_id=other_id, replicas=[1], isr=[1], leader=1, leader_epoch=0, partition_id=0)
    alone.apply(RemoveTopicRecord(topic_id=TOPIC_ID), TopicRecord("t", other_id), created)
    consumer.fetch({0: 0})
    assert (old.watchers, len(alone[0].watchers)) == ({}, 1)


@pytest.mark.parametrize("missing", [0, 1])
def test_new_records_in_an_idle_partition_count_towards_min_bytes(alone, missing):
    consumer = Client(alone)
    consumer.fetch({0: 0})
    session = consumer.begin({}, min_bytes=SIZE + missing)
    session.wait(lambda: None)
    write(alone[0])
    assert session.is_ready is (missing == 0)


def test_a_consumer_beyond_the_high_watermark_waits_and_gets_nothing():
    broker = Broker()
    write(broker[0], 2)
    consumer = Client(broker)
    assert (sizes(consumer.fetch({0: 1})), consumer.session.is_ready) == ([(0, 0)], False)


def test_a_version_5_fetch_beyond_the_log_end_gets_offset_out_of_range(alone):
    assert error_name(Client(alone, Fetcher(5)).fetch({0: 9})[0].error_code) == "OFFSET_OUT_OF_RANGE"


@pytest.mark.parametrize("partitions", [1, 2, 3, 27])
def test_a_fetch_session_merges_its_request_history_when_the_history_exceeds_its_size_limit(alone, partitions):
    consumer, everything = Client(alone), dict.fromkeys(range(partitions), 0)
    consumer.begin(everything)
    lengths = [consumer.begin({0: 0}).content.length for _ in range(200)]
    kept = (100 + partitions + 1) // 2  # A request counts as its partitions plus one.
    assert (lengths.index(1), lengths.index(1, kept + 1)) == (kept, 2 * kept + 1)


def test_a_session_survives_300_fetches_and_a_fetch_of_300_unknown_partitions_returns_at_once(alone):
    consumer = Client(alone)
    assert len({consumer.begin({0: 0}).id for _ in range(300)}) == 1
    assert Client(alone).begin(dict.fromkeys(range(2, 302), 0)).is_ready


@pytest.mark.parametrize("follower_id", [-1, 0, 2])
@pytest.mark.parametrize("offset", [299, 300, 301])
def test_a_partition_is_not_read_again_once_its_fetcher_has_caught_up(follower_id, offset):
    broker = Broker(isr=[1, 0, 2])
    broker[0].append(batch(count=300), needs_min_isr=True)
    for each in (0, 2):
        Client(broker, Fetcher(12, each)).fetch({0: 300})
    write(broker[0])
    client = Client(broker, Fetcher(12, follower_id))
    client.fetch({0: int(str(offset))})
    assert len(client.begin({}).finish(9999)) == (offset < (300 if follower_id < 0 else 301))


@pytest.mark.parametrize(("min_bytes", "is_ready"), [(-1, True), (0, True), (1, False)])
def test_a_fetch_without_min_bytes_does_not_wait_even_if_all_partitions_are_idle(alone, min_bytes, is_ready):
    consumer = Client(alone)
    consumer.fetch({0: 0})
    assert consumer.begin({}, min_bytes=min_bytes).is_ready is is_ready


def test_a_session_rotates_its_partitions_only_after_incremental_fetches(alone):
    consumer = Client(alone)
    write(alone[0]), write(alone[1])
    assert [sizes(consumer.fetch(each, 0))[0] for each in ({0: 0, 1: 0}, {}, {})] == [(0, SIZE), (0, SIZE), (1, SIZE)]


def test_an_evicted_fetch_session_has_id_0(alone):
    consumer = Client(alone)
    consumer.cache.remove(session := consumer.begin({0: 0}))
    assert session.id == 0


@pytest.mark.parametrize("follower_id", [0, 2])
def test_each_follower_has_one_session_and_reads_from_the_leader_whatever_its_rack(follower_id):
    broker = Broker(isr=[1, 0, 2])
    cache = FetchSessionCache(broker.replicas, 9, Random(0))
    for _ in range(2):
        [result] = Client(broker, Fetcher(12, follower_id, rack=f"r{follower_id}"), cache).fetch({0: 0})
    assert (len(cache.sessions), result.preferred_read_replica) == (1, -1)


def test_a_fetch_redirected_to_a_preferred_read_replica_skips_the_divergence_check():
    broker = Broker()
    Client(broker, FOLLOWER).fetch({0: 0})
    [result] = Client(broker, Fetcher(12, rack="r0")).fetch({0: 0}, last_fetched_epoch=9)
    assert (result.error_code, result.preferred_read_replica) == (0, 0)
