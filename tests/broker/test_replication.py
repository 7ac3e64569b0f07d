"""Replication between running brokers loses no acknowledged record and does no work for idle partitions."""

import tracemalloc
from collections import Counter
from unittest.mock import Mock

import pytest

from pykraft.broker.replication.isr import alter_partition_request
from pykraft.broker.replication.partition import Presence, SimulatedPartition
from pykraft.broker.replication.partition_read import PartitionRead
from pykraft.broker.storage.replica_log import Storage
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration, TopicPartition
from pykraft.protocol.frame import decode_request
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.produce_request import PartitionProduceData
from tests.client_libraries.raw_records import batch, fetch, produce, produce_request, values
from tests.client_libraries.targets import SETTINGS, pykraft_target
from tests.support.waiting import until

DEADLINE_S = 60
pytestmark = pytest.mark.integration


@pytest.fixture
def target():
    with pykraft_target(SETTINGS | {"replica.lag.time.max.ms": 600_000}) as target:
        yield target


def test_a_divergent_tail_is_truncated_even_after_a_leader_that_wrote_nothing(target):
    c, topic = target.handle, target.create_topic(assignment=[[1, 2, 3]], configs={"min.insync.replicas": 2})

    def write(via, value):
        assert produce(target, topic, batch(value), via=via).error_code == 0

    def lead(*order):
        c.reassign(topic, 0, order)
        assert c.elect_leader(topic, 0) == order[0]

    def followers(action):
        for each in (2, 3):
            getattr(c.broker(each), action)()

    write(1, b"first")
    followers("pause_replication")
    produce(target, topic, batch(b"never-1", b"never-2"), acks=1)
    c.broker(1).pause_replication()  # Or it would truncate these records while it shuts down.
    c.broker(1).shut_down(DEADLINE_S)
    c.broker(2).wait(lambda broker: broker.leaders[topic, 0] == 2, DEADLINE_S)
    followers("resume_replication")
    for value in (b"acked-1", b"acked-2", b"acked-3"):
        write(2, value)
    followers("pause_replication")
    produce(target, topic, batch(b"late"), via=2, acks=1)
    lead(3, 2, 1)
    lead(2, 3, 1)
    followers("resume_replication")
    write(2, b"acked-4")
    lead(3, 2, 1)
    c.broker(1).resume_replication()
    c.broker(1).start()
    target.wait_partition(topic, lambda each: len(each.isr_nodes) == 3)
    lead(1, 2, 3)
    write(1, b"last")
    assert values(fetch(target, topic)) == [b"first", b"acked-1", b"acked-2", b"acked-3", b"late", b"acked-4", b"last"]


def test_writes_and_new_topics_do_not_touch_idle_partitions(target, monkeypatch):
    c, touched = target.handle, Counter()
    c.create_topic("idle", assignments=[[1, 2, 3]] * 300)
    busy = target.create_topic(assignment=[[1, 2, 3]])
    to_all = produce_request("idle", b"")
    to_all.topic_data[0].partition_data = [PartitionProduceData(n, batch(b"a")) for n in range(300)]
    assert not any(each.error_code for each in target.send(1, to_all, 9).responses[0].partition_responses)
    for _ in range(3):  # The responses also bring the followers the high watermarks of the idle partitions.
        produce(target, busy, batch(b"a"))
    result = PartitionRead.result
    monkeypatch.setattr(
        PartitionRead, "result", lambda read, *a, **k: touched.update([read.name]) or result(read, *a, **k)
    )
    mark = c.mark()
    new = target.create_topic(assignment=[[1, 2, 3]])
    for topic in (busy, new) * 5:
        assert produce(target, topic, batch(b"a")).error_code == 0
    assert (touched["idle"], touched[busy] >= 10) == (0, True)
    sent = [decode_request(each.sent.frame).body for each in c.requests("Fetch", since=mark)]
    assert max(sum(len(topic.partitions) for topic in each.topics) for each in sent) <= 2


def test_each_partition_is_read_a_bounded_number_of_times_while_a_restarted_broker_catches_up(target, monkeypatch):
    c, partitions, examined = target.handle, 600, Counter()
    c.create_topic("t", partitions=partitions, replication_factor=3)
    c.broker(3).shut_down(DEADLINE_S)
    for name in "available_bytes", "result":
        method = getattr(PartitionRead, name)
        monkeypatch.setattr(PartitionRead, name, lambda *a, m=method, **k: examined.update([m]) or m(*a, **k))
    c.broker(3).start()
    c.wait(lambda image: all(len(each.isr) == 3 for each in image.topics_by_name["t"].partitions.values()), DEADLINE_S)
    assert partitions <= examined.total() <= 40 * partitions


def test_replicas_share_their_batches_and_a_deleted_topic_frees_them(target):
    def used_mb():
        target.handle.journal.clear()
        return tracemalloc.get_traced_memory()[0] / 1e6

    topic, sent = target.create_topic(assignment=[[1, 2, 3]]), batch(bytes(1_000_000))
    tracemalloc.start()
    try:
        for _ in range(10):
            produce(target, topic, sent)
        assert 10 <= used_mb() < 15
        target.handle.delete_topic(topic)
        until(lambda: used_mb() < 5, "the memory is free", deadline_s=DEADLINE_S)
    finally:
        tracemalloc.stop()


def test_an_isr_proposal_keeps_the_broker_epoch_in_which_the_leader_saw_the_follower():
    """A retry must not use the epoch of a restarted follower, whose disk may be empty (KIP-903)."""
    host = Mock(broker_id=1, lag_time_max_s=30, storage=Storage())
    host.now_s.return_value, host.is_stale.return_value = 0, False
    state = PartitionRegistration((1, 2), (1,), 1, 0, 0)
    leader = SimulatedPartition(host, "t", 0, state)
    leader.update(state)
    leader.on_follower_fetch(2, 20, FetchPartition(), Presence(0))
    leader.on_follower_fetch(2, 21, FetchPartition(), Presence(0))
    request = alter_partition_request(
        1, 10, {TopicPartition(bytes(16), 0): (state, leader.proposed)}, 3, MetadataImage()
    )
    members = request.topics[0].partitions[0].new_isr_with_epochs
    assert [(each.broker_id, each.broker_epoch) for each in members] == [(1, 10), (2, 20)]


def test_a_follower_that_was_down_during_retention_resumes_at_the_leaders_log_start_offset(target):
    c, topic = target.handle, target.create_topic(assignment=[[1, 2]], configs={"retention.bytes": 0})
    c.broker(2).shut_down(DEADLINE_S)
    c.produce(topic, b"deleted")
    c.apply_retention(topic)
    c.produce(topic, b"kept")
    c.broker(2).start()
    target.wait_partition(topic, lambda each: len(each.isr_nodes) == 2)
    c.broker(1).shut_down(DEADLINE_S)
    assert [(each.offset, each.value) for each in c.wait_records(topic, count=1, timeout_s=DEADLINE_S)] == [
        (1, b"kept")
    ]


def test_a_new_partition_does_not_wait_for_the_end_of_an_idle_fetch():
    patient = {"replica.fetch.wait.max.ms": 500_000, "replica.lag.time.max.ms": 600_000}
    with pykraft_target(SETTINGS | patient) as target:
        for _ in range(3):
            assert produce(target, target.create_topic(assignment=[[1, 2]]), batch(b"v")).error_code == 0
