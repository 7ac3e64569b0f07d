"""End-to-end chaos runs give the correct verdict despite misleading timestamps, client ids and fetch positions."""

from contextlib import suppress
from threading import Event

import pytest

from pykraft.chaos.schedule import Schedule
from pykraft.protocol.messages.end_txn_request import EndTxnRequestData
from pykraft.testing import ChaosError, cluster
from tests.chaos.wire import commit, coordinator, fetch, produce, produce_request_of, send
from tests.client_libraries.raw_records import batch, produce_request
from tests.support.waiting import until

pytestmark = pytest.mark.integration


def idempotent_retry(c, broker):
    c.on("Produce", error="NOT_ENOUGH_REPLICAS_AFTER_APPEND")
    for each in (1, 2):
        send(broker, produce_request("t", batch(b"a", producer=(7, 0, 0), timestamps_ms=[each])), 9)


def plain_retry(c, broker):
    c.on("Produce", error="NOT_ENOUGH_REPLICAS_AFTER_APPEND")
    for each in (1, 2):
        produce(broker, b"a", timestamp_ms=each)


def dead_consumer(c, broker):
    produce(broker, *(b"%d" % each for each in range(20)))
    fetch(broker)
    until(lambda: coordinator(broker) == 1 and commit(broker, 1) == "NONE")
    assert commit(broker, 2) == "NONE"


def two_groups(c, broker):
    dead_consumer(c, broker)
    until(lambda: commit(broker, 20, group="another") == "NONE")


def stuck_commit(c, broker):
    produce(broker, b"a")
    assert send(broker, EndTxnRequestData("shop", committed=True), 3).error_code


def replaced_producer(c, broker):
    c.on("Produce", error="NOT_ENOUGH_REPLICAS")
    for each in ("old", "new"):
        send(broker, produce_request_of([b"a"]), 9, each)


def one_look(c, broker):
    produce(broker, b"a")
    fetch(broker)
    produce(broker, b"b")


@pytest.mark.parametrize(
    ("application", "found"),
    [
        (idempotent_retry, []),
        (plain_retry, ["duplicated"]),
        (dead_consumer, ["stalled"]),
        (two_groups, ["stalled"]),
        (stuck_commit, ["stalled"]),
        (replaced_producer, []),
        (one_look, []),
    ],
)
def test_chaos_reports_real_duplicates_and_stalls_but_not_correct_clients_with_similar_traffic(
    application, found, monkeypatch, tmp_path
):
    done = Event()
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setattr("pykraft.chaos.catch_up.RESUME_S", 0)
    monkeypatch.setattr("pykraft.testing.clusters.chaos.schedule_runner.ScheduleRunner.run", lambda _: done.wait(120))
    with cluster(1, broker_session_timeout_ms=600_000) as c:
        c.create_topic("t")
        with suppress(ChaosError), c.chaos(schedule=Schedule("calm", "", 0, ()), catch_up_s=0) as run:
            application(c, c.broker(1))
            done.set()
            run.wait()
    assert [each.kind for each in run.report.findings] == found
