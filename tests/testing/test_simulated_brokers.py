"""Tests simulated brokers: their view of the metadata, and their registration, fencing and shutdown."""

import time

import pytest

from pykraft.broker.broker import SimulatedBroker, running, server_of
from pykraft.broker.state import SimulatedBrokerError
from pykraft.common.address import HostPort
from pykraft.server import snapshots
from pykraft.testing import controller, simulated_brokers
from tests.support.snapshots import served_snapshot
from tests.support.waiting import until


@pytest.mark.integration
@pytest.mark.parametrize("release", ["3.4", "3.9.1", "4.4"])
def test_brokers_learn_of_each_other_and_of_new_partitions(release: str) -> None:
    with controller(release=release.removesuffix(".1")) as c, simulated_brokers(c, 3, release=release) as brokers:
        assert [each.broker_id for each in brokers] == [2, 3, 4]
        assert all(each.live_brokers == {2, 3, 4} for each in brokers)
        brokers[0].create_topic("orders", 3, 2)
        for broker in brokers:
            broker.wait(lambda each: len(each.leaders) == 3)
            assert len(broker.partitions) == 2
            for (topic, _), partition in broker.partitions.items():
                assert topic == "orders"
                assert broker.broker_id in partition.replicas


@pytest.mark.integration
def test_a_controlled_shutdown_moves_partition_leadership_to_the_other_brokers() -> None:
    with controller() as c, simulated_brokers(c, 3) as brokers:
        brokers[0].create_topic("orders", 6, 2)
        leaving, *others = brokers
        epoch = leaving.epoch
        leaving.shut_down()
        assert not leaving.running
        assert c.read(lambda image: image.brokers[leaving.broker_id].fenced)
        others[0].wait(lambda each: leaving.broker_id not in each.live_brokers)
        assert {each.broker_id for each in others} == set(others[0].leaders.values())
        leaving.start()
        leaving.wait_unfenced()
        requests = c.requests("BrokerRegistration", broker=leaving.broker_id)
        assert [each.message.previous_broker_epoch for each in requests] == [-1, epoch]
        assert requests[0].message.incarnation_id != requests[1].message.incarnation_id
        assert requests[0].message.listeners == requests[1].message.listeners


@pytest.mark.integration
def test_a_killed_broker_is_fenced_when_its_session_ends() -> None:
    with controller() as c, simulated_brokers(c, 2) as brokers:
        brokers[0].create_topic("orders", 2, 2)
        brokers[0].kill()
        assert not c.read(lambda image: image.brokers[2].fenced)
        c.fence(2)
        brokers[1].wait(lambda each: set(each.leaders.values()) == {3})
        brokers[0].start()
        brokers[0].wait_unfenced()
        assert c.requests("BrokerRegistration", broker=2)[-1].message.previous_broker_epoch == -1


@pytest.mark.integration
def test_a_new_broker_begins_by_fetching_the_snapshot(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshots, "CHECK_INTERVAL_MS", 1)
    with controller(metadata_log_max_record_bytes_between_snapshots=1) as c, simulated_brokers(c) as [first]:
        first.create_topic("orders", 3, 1)
        until(lambda: served_snapshot(c), "the controller serves a snapshot")
        with simulated_brokers(c, [7]) as [late]:
            assert c.requests("FetchSnapshot", broker=7)
            assert set(late.leaders.values()) == {2}
            first.create_topic("payments", 1, 1)
            late.wait(lambda each: ("payments", 0) in each.leaders)


@pytest.mark.integration
def test_a_killed_broker_can_register_again_only_after_its_session_ends() -> None:
    with controller() as c, simulated_brokers(c) as [broker]:
        broker.kill()
        broker.start()
        broker.wait(lambda each: each.refusals["DUPLICATE_BROKER_REGISTRATION"] > 0)
        c.fence(2)
        broker.wait_unfenced()


@pytest.mark.integration
def test_simulated_brokers_get_distinct_ids_that_are_reused_after_they_stop() -> None:
    with controller() as c:
        for _ in range(2):
            with simulated_brokers(c, 2) as first, simulated_brokers(c, 1) as second:
                assert [each.broker_id for each in (*first, *second)] == [2, 3, 4]


def test_a_rejected_registration_raises_with_the_error_code() -> None:
    with (
        controller(release="4.0") as c,
        pytest.raises(SimulatedBrokerError, match=r"broker 2: .* rejected the registration: UNSUPPORTED_VERSION"),
        simulated_brokers(c, release="3.9"),
    ):
        pass


def test_there_are_no_zookeeper_brokers_from_4_0_on() -> None:
    with (
        controller() as c,
        pytest.raises(ValueError, match=r"use one of 3\.4 to 3\.9"),
        simulated_brokers(c, 1, release="4.0", mode="zookeeper"),
    ):
        pass


def test_a_broker_retries_after_malformed_responses() -> None:
    with controller() as c:
        c.on("Fetch", broker=2, corrupt="length")
        c.on("BrokerRegistration", broker=2, truncate=7)
        c.on("BrokerHeartbeat", broker=2, close=True)
        with simulated_brokers(c):
            assert len(c.requests("BrokerRegistration", broker=2)) == 2


@pytest.mark.integration
@pytest.mark.expiry
@pytest.mark.parametrize("is_cut_off", [False, True], ids=["silent", "cut-off"])
def test_wait_unfenced_and_catch_up_ignore_state_from_before_an_outage(is_cut_off: bool) -> None:
    with controller(broker_session_timeout_ms=2000) as c, simulated_brokers(c, [2, 3]) as (first, second):
        first.create_topic("orders", assignments=[[2, 3]])
        second.wait(lambda each: each.partitions)
        if is_cut_off:
            second.cut_off()
        else:
            second.silent = True
        c.wait(lambda image: image.brokers[3].fenced, timeout_s=60)
        c.on("Fetch", broker=3, delay_s=0.5)
        c.on("BrokerHeartbeat", broker=3, delay_s=0.1)
        second.silent = False
        second.reconnect()
        second.wait_unfenced(60)
        assert not c.read(lambda image: image.brokers[3].fenced)
        second.catch_up(60)
        assert 3 in c.read(lambda image: image.topics_by_name["orders"].partitions[0].isr)


@pytest.mark.integration
def test_wait_unfenced_waits_even_if_the_broker_does_not_yet_know_that_it_is_fenced() -> None:
    with controller() as c, simulated_brokers(c, [2, 3], heartbeat_interval_s=0.3) as (_, second):
        c.create_topic("orders", assignments=[[2, 3]])
        second.wait(lambda each: each.partitions)
        c.on("Fetch", broker=3, delay_s=0.5, times=None)
        c.create_topic("ends-the-waiting-fetch")
        c.wait_request("BrokerHeartbeat", broker=3, since=c.mark())
        c.fence(3)
        second.wait_unfenced(60)
        assert not c.read(lambda image: image.brokers[3].fenced)
        second.catch_up(60)
        assert 3 in c.read(lambda image: image.topics_by_name["orders"].partitions[0].isr)
        assert c.requests("DescribeQuorum") == []


@pytest.mark.integration
def test_catch_up_returns_for_a_silent_broker_that_is_still_unfenced() -> None:
    with controller(broker_session_timeout_ms=600_000) as c, simulated_brokers(c, [2, 3]) as (_, second):
        second.silent = True
        c.wait_request("BrokerHeartbeat", broker=2, since=c.mark(), count=4)
        second.catch_up()
        assert not second.fenced


@pytest.mark.integration
@pytest.mark.expiry
def test_waiting_for_a_reconnected_broker_to_catch_up_times_out_if_it_stays_outside_the_isr() -> None:
    with controller(broker_session_timeout_ms=1000) as c:
        address = HostPort.parse(c.address)
        first, second = (SimulatedBroker(each, c.cluster_id, address, heartbeat_interval_s=0.05) for each in (2, 3))
        with running([first]), running([second]):
            c.wait(lambda image: not image.brokers[2].fenced and not image.brokers[3].fenced, timeout_s=60)
            c.create_topic("orders", assignments=[[2, 3]])
            second.wait(lambda each: each.partitions, 60)
            second.cut_off()
            c.wait(lambda image: image.brokers[3].fenced, timeout_s=60)
            c.on("Fetch", broker=3, delay_s=0.5)
            second.reconnect()
            second.wait_unfenced(60)
            with pytest.raises(SimulatedBrokerError, match="timed out"):  # No leader adds the broker to the ISR.
                second.catch_up(1)


@pytest.mark.integration
def test_wait_unfenced_and_catch_up_return_for_an_unfenced_broker_while_the_controller_is_down():
    with controller() as c, simulated_brokers(c, 1, heartbeat_interval_s=0.05) as (broker,):
        lifecycle = server_of(broker).lifecycle
        assert c.wait(lambda _: broker.wait_unfenced(5) is None)
        c.kill()
        until(lambda: time.monotonic() - lifecycle.fenced_as_of_s > 0.2, "heartbeats are missing")
        broker.wait_unfenced(5)
        broker.catch_up(5)


@pytest.mark.integration
@pytest.mark.expiry
def test_wait_unfenced_times_out_if_the_broker_was_fenced_before_the_controller_went_down():
    with (
        controller(broker_session_timeout_ms=1000) as c,
        simulated_brokers(c, [2], heartbeat_interval_s=0.1) as (broker,),
    ):
        broker.silent = True
        c.wait(lambda image: image.brokers[2].fenced, timeout_s=60)
        c.kill()
        broker.silent = False
        with pytest.raises(SimulatedBrokerError, match="timed out"):
            broker.wait_unfenced(0.2)


@pytest.mark.integration
def test_a_rule_selects_a_broker_with_the_largest_id() -> None:
    with controller() as c:
        rule = c.on("BrokerHeartbeat", broker=2**31 - 1, delay_s=0.01)
        with simulated_brokers(c, [2, 2**31 - 1]):
            rule.wait(timeout_s=60)
        assert [request.message.broker_id for request in rule.requests] == [2**31 - 1]


@pytest.mark.integration
def test_a_broker_with_thousands_of_partitions_can_be_fenced() -> None:
    with controller() as c, simulated_brokers(c, [2]):
        c.create_topic("wide", partitions=2600)
        c.fence(2, hold=True)
        assert c.read(lambda image: {each.leader for each in image.topics_by_name["wide"].partitions.values()}) == {-1}
