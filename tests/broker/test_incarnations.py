"""A simulated broker reports its failures, has its own incarnation id, and follows the active controller."""

import socket

import pytest

from pykraft.broker.broker import SimulatedBroker, running
from pykraft.broker.state import SimulatedBrokerError
from pykraft.common.address import HostPort
from pykraft.faults.errors import FaultError
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.testing import controller, quorum, simulated_brokers
from tests.broker.serving import DEADLINE_S
from tests.support.waiting import until

pytestmark = pytest.mark.integration


def broker_of(c, **fields):
    return SimulatedBroker(2, c.cluster_id, HostPort.parse(c.address), **fields)


def test_a_timeout_error_includes_the_state_of_the_broker():
    with controller() as c, simulated_brokers(c) as [broker]:
        broker.cut_off()
        with pytest.raises(SimulatedBrokerError, match=r"broker \d+ \(running and \w+; cut off from the controller\)$"):
            broker.shut_down(timeout_s=0)
        broker.kill()
        with pytest.raises(SimulatedBrokerError, match=r"waiting for broker \d+ \(stopped; "):
            broker.wait(lambda each: each.running, timeout_s=0)


def test_wait_rejects_a_condition_that_returns_an_iterator():
    with pytest.raises(FaultError, match="returns an iterator"):
        SimulatedBroker(2, "cluster", ("127.0.0.1", 0)).wait(lambda broker: (each == 9 for each in broker.live_brokers))


def test_a_second_broker_with_the_same_id_is_rejected():
    with controller() as c:
        first, second = broker_of(c), broker_of(c)
        with running([first]):
            first.wait_unfenced(DEADLINE_S)
            with running([second]):
                second.wait(lambda each: each.refusals["DUPLICATE_BROKER_REGISTRATION"] > 0, DEADLINE_S)
    assert second.epoch == -1


def test_an_unknown_error_code_is_retried():
    with controller() as c:
        c.on("BrokerRegistration", respond=lambda _: BrokerRegistrationResponseData(error_code=999), times=1)
        with simulated_brokers(c) as [broker]:
            assert broker.refusals == {"999": 1}


def test_a_shutdown_that_the_broker_has_not_requested_is_ignored():
    with controller() as c, simulated_brokers(c) as [broker]:
        rule = c.on("BrokerHeartbeat", change=lambda _, response: setattr(response, "should_shut_down", True), times=2)
        until(lambda: rule.applied == 2, "a second heartbeat", deadline_s=DEADLINE_S, poll_s=0.01)
        assert broker.running


def test_a_corrupt_metadata_batch_is_fetched_again():
    with controller() as c:
        c.on("Fetch", corrupt="crc", times=1)
        with simulated_brokers(c) as [broker]:
            assert broker.live_brokers == {broker.broker_id}


def test_a_simulated_brokers_registration_error_is_still_raised_after_a_successful_restart(caplog):
    def fail_and_restart(broker):
        with running([broker]):
            until(
                lambda: bool(caplog.messages) and not broker.running, "the failure", deadline_s=DEADLINE_S, poll_s=0.01
            )
            broker.start()
            broker.wait_unfenced(DEADLINE_S)

    with controller() as c, caplog.at_level("ERROR"):
        c.on("BrokerRegistration", error="INVALID_REGISTRATION", times=1)
        broker = broker_of(c)
        with pytest.raises(SimulatedBrokerError, match="INVALID_REGISTRATION"):
            fail_and_restart(broker)
    assert not broker.fenced


def test_starting_a_broker_twice_or_on_a_busy_port_raises_an_error_with_the_reason():
    with controller() as c, socket.create_server(("127.0.0.1", 0)) as taken:
        with pytest.raises(SimulatedBrokerError, match="in use"), running([broker_of(c, port=taken.getsockname()[1])]):
            pass
        with simulated_brokers(c) as [broker], pytest.raises(SimulatedBrokerError, match="is running"):
            broker.start()


def test_metadata_fetches_after_a_reconnect_do_not_get_invalid_request():
    with controller() as c, simulated_brokers(c) as [broker]:
        broker.cut_off()
        broker.reconnect()
        broker.create_topic("t")
        broker.wait(lambda each: each.leaders["t", 0] == broker.broker_id, DEADLINE_S)
        fetches = c.requests("Fetch")
    assert len({each.sent.peer for each in fetches}) > 1
    assert [each for each in fetches if "INVALID_REQUEST" in each.errors] == []


@pytest.mark.expiry
def test_create_topic_reaches_the_new_controller_after_a_failover():
    with quorum() as q, simulated_brokers(q, [7, 8]) as [broker, _]:
        q.leader.kill()
        broker.create_topic("t", assignments=[[8, 7], [7, 8]], configs={"retention.ms": 5})
        broker.wait(lambda each: each.partitions["t", 0].replicas == (8, 7) and ("t", 1) in each.partitions, DEADLINE_S)
        assert broker.read(lambda image: image.topic_configs("t")) == {"retention.ms": "5"}


def test_a_simulated_broker_raises_for_a_misspelled_api_name_or_a_key_error_in_a_wait_condition():
    with controller() as c, simulated_brokers(c) as [broker]:
        with pytest.raises(FaultError, match="did you mean 'LeaderAndIsr'"):
            broker.answers["LeaderAndIsrr"] = print
        with pytest.raises(SimulatedBrokerError, match=r"raised KeyError\(\('t', 0\)\)"):
            broker.wait(lambda each: each.leaders["t", 0], 0.01)
        before = broker.read(lambda image: image)
        broker.create_topic("t")
        broker.wait(lambda each: each.leaders["t", 0], DEADLINE_S)
    assert "t" not in before.topics_by_name
