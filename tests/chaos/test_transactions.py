"""Tests chaos faults and verdicts for transactions, with confluent-kafka calls standing in for the application."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from pykraft.chaos import faults as f
from pykraft.chaos.schedule import Schedule, Step
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.testing import ChaosError, FaultError, cluster
from tests.chaos.wire import TIMEOUT_S, commit, coordinator, fetch, produce, send
from tests.support.waiting import until

pytestmark = pytest.mark.integration
ENDLESS = Schedule("endless", "", 600.0, ())


@pytest.fixture
def c(monkeypatch, tmp_path):
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    with cluster(broker_session_timeout_ms=600_000, replica_lag_time_max_ms=600_000) as c:
        c.create_topic("t", assignments=[[1, 2, 3]])
        yield c


def started(c, transactional_id):
    settings = {"client.id": "shop", "transactional.id": transactional_id, "transaction.timeout.ms": 600_000}
    producer = Producer({"bootstrap.servers": c.bootstrap_servers, "log_level": 0, "retry.backoff.ms": 10, **settings})
    producer.list_topics("t", TIMEOUT_S)
    producer.init_transactions(TIMEOUT_S)
    return producer


def begin(producer, value, topic="t"):
    producer.begin_transaction()
    producer.produce(topic, value)
    assert producer.flush(TIMEOUT_S) == 0
    return producer


def coordinator_of(c, transactional_id):
    return send(c.broker(1), FindCoordinatorRequestData(transactional_id, 1), 3).node_id


def test_the_new_coordinator_writes_the_transaction_markers_if_the_old_one_is_killed_mid_commit(c):
    producer = started(c, "shop")
    victim = c.broker(coordinator_of(c, "shop"))
    others = [each for each in c.brokers if each != victim.broker_id]
    c.create_topic("far", assignments=[others])
    with c.inject("kill_in_commit", transactional_id="another") as fault:
        begin(producer, b"first", "far").commit_transaction(TIMEOUT_S)
        until(lambda: len(fetch(c.broker(others[0]), topic="far")) == 2)
    assert (fault.note, victim.running) == ("no transaction committed", True)

    begin(producer, b"second", "far")
    with ThreadPoolExecutor() as threads, c.inject("kill_in_commit") as fault:
        committed = threads.submit(producer.commit_transaction, TIMEOUT_S)
        until(lambda: not victim.running)
        assert fetch(c.broker(others[0]), 2, topic="far") == [b"second"]
        c.fence(victim.broker_id)
        committed.result()
        until(lambda: len(fetch(c.broker(others[0]), 2, topic="far")) == 2)
    assert (fault.note, victim.running) == (f"broker {victim.broker_id} was killed in a commit of 'shop'", True)


def test_a_fault_can_target_the_transaction_coordinator_only_after_a_transactional_producer_starts(c):
    slow = f.Slow(broker="transaction_coordinator", delay_s=0)
    schedule = Schedule("", "", 0, (Step(0, f.HoldFetches(broker=1), slow),))
    assert [each.name for each in c.run_schedule(schedule)] == ["hold_fetches"]
    with pytest.raises(FaultError, match="transactional producer"):
        c.inject("slow", broker="transaction_coordinator")
    started(c, "a")
    ids = {coordinator_of(c, each): each for each in "bcdefa"}
    assert len(ids) == 3
    assert [(each.name, ids[each.brokers[0]]) for each in c.run_schedule(schedule)] == [("slow", "a")]
    for broker_id, each in ids.items():
        assert c.inject("slow", broker="transaction_coordinator", transactional_id=each).brokers == (broker_id,)


def test_an_unfinished_transaction_is_reported_as_left_open_and_not_as_a_stall(c, monkeypatch):
    monkeypatch.setattr("pykraft.chaos.catch_up.RESUME_S", 0)
    producer, ready = started(c, "{shop}"), Event()
    monkeypatch.setattr(
        "pykraft.testing.clusters.chaos.schedule_runner.ScheduleRunner.run", lambda _: ready.wait(TIMEOUT_S)
    )
    with pytest.raises(ChaosError) as raised, c.chaos(schedule=ENDLESS, catch_up_s=0) as run:  # noqa: PT012 - one run
        begin(producer, b"a").commit_transaction(TIMEOUT_S)
        begin(producer, b"b")
        until(lambda: fetch(c.broker(1), isolation_level=1)[:1] == [b"a"])
        ready.set()
        run.wait()
    [found] = raised.value.report.findings
    assert (found.kind, found.client, found.topic, found.partition) == ("left_open", "shop", "t", 0)
    assert all(each in found.message for each in ("'{shop}'", "offset 2"))


@pytest.mark.filterwarnings("ignore:the block ended")
@pytest.mark.parametrize(("end", "skipped"), [("abort_transaction", []), ("commit_transaction", [[(0, 0), (3, 3)]])])
def test_transactional_offsets_count_as_committed_only_if_the_transaction_commits(c, end, skipped):
    producer, group = started(c, "shop"), c.broker(coordinator(c.broker(1)))
    consumer = Consumer({"bootstrap.servers": c.bootstrap_servers, "group.id": "g", "log_level": 0})
    with c.chaos(schedule=ENDLESS, allow=["skipped"]) as run:
        assert [commit(group, 0), produce(c.broker(1), b"a")] == ["NONE", "NONE"]
        begin(producer, b"aborted").abort_transaction(TIMEOUT_S)
        until(lambda: fetch(c.broker(1), 3) == [])  # The marker is at offset 2.
        assert produce(c.broker(1), b"b") == "NONE"
        producer.begin_transaction()
        producer.send_offsets_to_transaction([TopicPartition("t", 0, 4)], consumer.consumer_group_metadata(), TIMEOUT_S)
        getattr(producer, end)(TIMEOUT_S)
        assert fetch(c.broker(1), 1)[0] == b"aborted"
    consumer.close()
    assert [each.offsets for each in run.report.allowed] == skipped
    assert sum("1 record(s) of aborted" in each for each in run.report.notes) == 1
