"""Tests how a chaos run reports duplicates from an idempotent producer.

The finding gives the producer epochs, and blames the client library, the application or the broker.
"""

import re

import pytest

from pykraft.broker.storage.producer_state import ProducerStates
from pykraft.chaos import remedies
from pykraft.chaos.schedule import Schedule
from pykraft.testing import cluster
from tests.chaos.wire import send
from tests.client_libraries.raw_records import batch, produce_request

pytestmark = pytest.mark.integration


@pytest.fixture(autouse=True)
def no_wait_for_clients(monkeypatch):
    monkeypatch.setattr("pykraft.chaos.catch_up.RESUME_S", 0)


def findings(retry):
    """Return the chaos findings for a record that is stored despite an error response and then sent again.

    `retry` is the (producer id, epoch, sequence) of the second attempt.
    """
    with cluster(1, broker_session_timeout_ms=600_000) as c:
        c.create_topic("t")
        with c.chaos(schedule=Schedule("calm", "", 0.0, ()), allow=["duplicated"]) as run:
            c.on("Produce", error="NOT_ENOUGH_REPLICAS_AFTER_APPEND")
            for producer in (7, 0, 0), retry:
                send(c.broker(1), produce_request("t", batch(b"a", producer=producer, timestamps_ms=[1])), 9)
            run.wait()
    return run.report.allowed


def epochs(finding):
    return {int(number) for number in re.findall(r"epoch (\d+)", finding.what)}


def test_a_duplicate_in_a_higher_producer_epoch_is_blamed_on_the_client():
    """librdkafka retries in a higher epoch after NOT_ENOUGH_REPLICAS_AFTER_APPEND and OUT_OF_ORDER_SEQUENCE_NUMBER."""
    [found] = findings((7, 1, 0))
    assert (found.kind, found.advice, epochs(found)) == ("duplicated", remedies.ACROSS_EPOCHS, {0, 1})


def test_a_duplicate_with_a_new_sequence_number_is_blamed_on_the_application():
    [found] = findings((7, 0, 1))
    assert (found.kind, found.advice, epochs(found)) == ("duplicated", remedies.LEAVE_RETRIES, {0})


def test_the_broker_is_blamed_only_if_it_fails_to_deduplicate_a_retry(monkeypatch):
    assert findings((7, 0, 0)) == []
    monkeypatch.setattr(ProducerStates, "check", lambda *_, **__: None)
    [found] = findings((7, 0, 0))
    assert (found.kind, found.advice) == ("duplicated", remedies.REPORT_BROKER)
