"""Tests of how a real broker reacts to each kind of fault that a rule can inject at the controller."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

import pykraft.testing
from pykraft.journal.request import Request
from pykraft.lab import jars
from pykraft.lab.jvm import jvm_command
from pykraft.lab.process import Process
from pykraft.testing import Controller
from tests.support.profile import chosen

pytestmark = pytest.mark.kafka

DEADLINE_S: Final = 120.0
BROKER: Final = 2
HEARTBEAT_INTERVAL_MS: Final = 2000
"""The default of `broker.heartbeat.interval.ms`."""
DELAY_S: Final = 3


def move_to_another_rack(request: Request) -> None:
    request.message.rack = "elsewhere"


@pytest.fixture(
    scope="module", params=chosen(("3.9.1", "3.9-IV0"), nightly=[("4.4.0", "4.4")]), ids=lambda param: param[0]
)
def c(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Controller]:
    """Yield a pykraft controller once a real Kafka broker has registered with it and is unfenced.

    Fault rules reject the broker's first registration request, and change the rack in its second.
    """
    version, release = request.param
    directory: Path = tmp_path_factory.mktemp("broker")
    with pykraft.testing.controller(release=release) as handle:
        refused = handle.on("BrokerRegistration", error="DUPLICATE_BROKER_REGISTRATION")
        moved = handle.on("BrokerRegistration", change_request=move_to_another_rack)
        path = directory / "server.properties"
        # A broker waits half of this time for an answer to its heartbeat, and then connects anew.
        path.write_text(str(handle.broker_properties(BROKER, broker_session_timeout_ms=120_000)))
        command = jvm_command(version, directory, "kafka.Kafka", [str(path)], class_path=jars.class_path(version))
        broker = Process("broker", command, directory)
        broker.start()
        try:
            refused.wait(DEADLINE_S)
            moved.wait(DEADLINE_S)
            handle.wait(lambda image: BROKER in image.brokers and not image.brokers[BROKER].fenced, DEADLINE_S)
            yield handle
        finally:
            broker.kill()


def the_next(c: Controller, api: str, after: Request) -> Request:
    """Wait for and return the broker's first `api` request that follows the request `after`."""

    def comes_later(request: Request) -> bool:
        sent = [each.sent for each in c.requests(api, broker=BROKER)]
        return any(each is after.sent for each in sent[: sent.index(request.sent)])

    return c.wait_request(api, broker=BROKER, when=comes_later, timeout_s=DEADLINE_S)


def test_a_rejected_broker_registers_again_and_a_rule_can_change_its_rack(c: Controller) -> None:
    refused, accepted = c.requests("BrokerRegistration", broker=BROKER)
    assert refused.errors == ["DUPLICATE_BROKER_REGISTRATION"]
    assert accepted.errors == []
    assert c.read(lambda image: image.brokers[BROKER].rack) == "elsewhere"


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("api", ["BrokerHeartbeat", "Fetch"])
@pytest.mark.parametrize("options", [{"close": True}, {"truncate": 6}, {"drop": True}], ids=str)
def test_a_broker_reconnects_and_retries_after_a_broken_connection(
    c: Controller, api: str, options: dict[str, Any]
) -> None:
    rule = c.on(api, broker=BROKER, **options)
    rule.wait(DEADLINE_S)
    lost = rule.requests[0]
    again = the_next(c, api, lost)
    assert again.sent.peer != lost.sent.peer
    assert again.errors == []


def test_a_broker_sends_no_heartbeat_while_the_previous_one_has_no_response(c: Controller) -> None:
    rule = c.on("BrokerHeartbeat", broker=BROKER, hold=True)
    rule.wait(DEADLINE_S)
    late = rule.requests[0]
    overdue_ms = late.time_ms + HEARTBEAT_INTERVAL_MS + 500
    c.wait_request("Fetch", broker=BROKER, when=lambda each: each.time_ms > overdue_ms, timeout_s=DEADLINE_S)
    assert c.requests("BrokerHeartbeat", broker=BROKER)[-1].sent is late.sent
    rule.release()
    assert the_next(c, "BrokerHeartbeat", late).errors == []


def test_a_broker_waits_for_a_delayed_heartbeat_response(c: Controller) -> None:
    rule = c.on("BrokerHeartbeat", broker=BROKER, delay_s=DELAY_S)
    rule.wait(DEADLINE_S)
    late = rule.requests[0]
    assert the_next(c, "BrokerHeartbeat", late).time_ms >= late.time_ms + 1000 * DELAY_S


def test_a_broker_reconnects_after_a_not_controller_error(c: Controller) -> None:
    rule = c.on("BrokerHeartbeat", broker=BROKER, error="NOT_CONTROLLER")
    rule.wait(DEADLINE_S)
    assert the_next(c, "BrokerHeartbeat", rule.requests[0]).sent.peer != rule.requests[0].sent.peer


def test_a_broker_that_is_told_it_is_fenced_does_not_request_fencing(c: Controller) -> None:
    def fenced(request: Request, response: Any) -> None:
        response.is_fenced = True

    rule = c.on("BrokerHeartbeat", broker=BROKER, change=fenced)
    rule.wait(DEADLINE_S)
    assert not the_next(c, "BrokerHeartbeat", rule.requests[0]).message.want_fence


def test_a_broker_fetches_corrupt_records_again(c: Controller) -> None:
    rule = c.on("Fetch", broker=BROKER, corrupt="crc")
    rule.wait(DEADLINE_S)
    corrupted = rule.requests[0].message.topics[0].partitions[0].fetch_offset
    assert the_next(c, "Fetch", rule.requests[0]).message.topics[0].partitions[0].fetch_offset == corrupted


def test_a_broker_resumes_fetching_after_fenced_leader_epoch(c: Controller) -> None:
    rule = c.on("Fetch", broker=BROKER, error="FENCED_LEADER_EPOCH")
    rule.wait(DEADLINE_S)
    assert the_next(c, "Fetch", rule.requests[0]).errors == []


def test_a_broker_ignores_the_should_shut_down_flag_if_it_did_not_request_a_shutdown(c: Controller) -> None:
    from pykraft.protocol.messages.broker_heartbeat_response import BrokerHeartbeatResponseData

    def shut_down(request: Request) -> BrokerHeartbeatResponseData:
        return BrokerHeartbeatResponseData(is_caught_up=True, is_fenced=False, should_shut_down=True)

    rule = c.on("BrokerHeartbeat", broker=BROKER, respond=shut_down)
    rule.wait(DEADLINE_S)
    assert the_next(c, "BrokerHeartbeat", rule.requests[0]).message.want_shut_down is False


def test_a_fenced_broker_is_unfenced_after_a_controller_restart(c: Controller) -> None:
    c.fence(BROKER)
    c.restart()
    c.wait(lambda image: not image.brokers[BROKER].fenced, DEADLINE_S)
