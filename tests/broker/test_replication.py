"""Replication between running brokers: what it must not lose, and that its cost follows the work."""

import tracemalloc
from collections import Counter

import pytest

from pykraft.broker.replication.partition_read import PartitionRead
from pykraft.protocol.frame import decode_request
from tests.clients.raw_records import batch, fetch, produce, values
from tests.clients.targets import SETTINGS, pykraft_target
from tests.waiting import until

DEADLINE_S = 60
pytestmark = pytest.mark.integration


@pytest.fixture
def target():
    with pykraft_target(SETTINGS | {"replica.lag.time.max.ms": 600_000}) as target:
        yield target


def test_a_leader_that_wrote_nothing_does_not_make_a_divergent_tail_survive(target):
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
    c.broker(1).start()
    target.wait_partition(topic, lambda each: len(each.isr_nodes) == 3)
    lead(1, 2, 3)
    write(1, b"last")
    assert values(fetch(target, topic)) == [b"first", b"acked-1", b"acked-2", b"acked-3", b"late", b"acked-4", b"last"]


def test_writes_and_new_topics_do_not_touch_idle_partitions(target, monkeypatch):
    c, touched = target.handle, Counter()
    c.create_topic("idle", assignments=[[1, 2, 3]] * 300)
    busy = target.create_topic(assignment=[[1, 2, 3]])
    for _ in range(3):
        produce(target, busy, batch(b"settles the sessions"))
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
