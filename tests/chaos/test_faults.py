"""Tests how chaos faults such as broker kills, freezes and network partitions affect clients and metadata."""

import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from pykraft.chaos.faults import FAULTS
from pykraft.chaos.schedule import Schedule
from pykraft.common.ports import open_listeners
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.testing import FaultError, SimulatedBroker, async_cluster, cluster
from pykraft.testing.clusters.chaos.effects import FaultEffects
from tests.chaos.wire import PATIENT, commit, connect, coordinator, directories, fetch, metadata, produce, send, state
from tests.support.waiting import until

pytestmark = pytest.mark.integration


@pytest.fixture
def options():
    return {}


@pytest.fixture
def c(options):
    with cluster(**{**PATIENT, **options}) as c:
        c.create_topic("t", assignments=[[1, 2, 3]])
        yield c


def highest_versions(broker):
    return {each.api_key: each.max_version for each in send(broker, ApiVersionsRequestData(), 0).api_keys}


def test_every_fault_has_an_implementation():
    """Lasting broker faults share one implementation, so test_conditions.py checks the effect of each."""
    dispatch = FaultEffects.__dict__["plan"].dispatcher.dispatch
    assert [name for name, kind in FAULTS.items() if dispatch(kind) is dispatch(object)] == []


@pytest.mark.parametrize("heartbeats", [False, True])
def test_a_frozen_broker_handles_waiting_requests_when_it_thaws(c, heartbeats):
    with ThreadPoolExecutor() as threads:
        with c.inject("freeze", broker="leader", heartbeats=heartbeats) as fault:
            assert (fault.brokers, fault.description) == ((1,), "broker 1 freezes")
            assert c.broker(1).is_cut_off != heartbeats
            waiting = threads.submit(produce, c.broker(1), b"a")
            until(lambda: c.broker(1).serve_clients().listener.faults.changed._waiting.statistics().tasks_waiting > 1)
            assert c.requests("Produce") == []
        assert waiting.result() == "NONE"
    assert fault.ended_ms >= fault.began_ms


def test_the_end_of_one_fault_leaves_another_in_force(c):
    frozen, cut = c.inject("freeze", broker=2), c.inject("cut_off", broker=2)
    frozen.end()
    assert (c.broker(2).is_cut_off, c.broker(2).is_replication_paused) == (True, False)
    c.end_faults()
    assert not c.broker(2).is_cut_off
    assert cut.ended_ms is not None


def test_a_fault_with_a_duration_ends_by_itself(c):
    fault = c.inject("slow", broker=1, delay_s=0.01, for_s=0.05)
    until(lambda: fault.ended_ms)
    assert fault.ended_ms - fault.began_ms >= 49


def test_stale_and_empty_metadata_faults_change_the_brokers_metadata_response(c):
    with c.inject("stale_metadata", broker=3):
        c.inject("move_leader", topic="t", to=2)
        assert [metadata(c.broker(n)).topics[0].partitions[0].leader_id for n in (1, 2, 3)] == [2, 2, 1]
    assert metadata(c.broker(3)).topics[0].partitions[0].leader_id == 2
    with c.inject("empty_metadata", broker=3):
        response = metadata(c.broker(3))
        assert (response.brokers, response.topics[0].error_code) == ([], ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


def test_create_topic_does_not_wait_for_a_broker_whose_metadata_fetches_are_blocked(c):
    c.leader.on("Fetch", broker=3, hold=True, times=None)
    c.create_topic("u", assignments=[[1]])
    c.create_topic("v", assignments=[[1]])
    assert [metadata(c.broker(n), "v").topics[0].error_code for n in (1, 3)] == [0, 3]


def test_the_close_idle_connections_fault_resets_an_idle_connection(c):
    c.inject("close_idle_connections", broker="all", idle_s=0.05)
    with connect(c.broker(1)) as connection, pytest.raises(ConnectionResetError):
        connection.receive()


def test_connections_max_idle_ms_sets_the_listeners_idle_timeout():
    broker = SimulatedBroker(1, "cluster", ("127.0.0.1", 0))
    assert broker.serve_clients({"connections.max.idle.ms": "200"}).listener.idle_s_max == 0.2


def test_a_network_partition_between_brokers_stops_replication_but_not_client_requests(c):
    with c.inject("separate_brokers", broker=1, other=3):
        assert produce(c.broker(1), b"a", timeout_ms=200) == "REQUEST_TIMED_OUT"
        assert metadata(c.broker(3)).brokers
    until(lambda: fetch(c.broker(1)) == [b"a"])


def test_a_moved_coordinator_reports_load_in_progress_until_the_fault_ends(c):
    old = coordinator(c.broker(1))
    new = old % 3 + 1
    assert commit(c.broker(old), 0) == "NONE"
    c.inject("move_coordinator", group="g", to=new, load_s=600)
    assert coordinator(c.broker(1)) == new
    assert [commit(c.broker(n), 0) for n in (old, new)] == ["NOT_COORDINATOR", "COORDINATOR_LOAD_IN_PROGRESS"]
    c.end_faults()
    assert commit(c.broker(new), 0) == "NONE"


def test_the_delete_records_and_recreate_topic_faults_remove_existing_records(c):
    produce(c.broker(1), b"a")
    produce(c.broker(1), b"b")
    c.inject("delete_records", before=1)
    assert [fetch(c.broker(1), n) for n in (0, 1)] == ["OFFSET_OUT_OF_RANGE", [b"b"]]
    with c.inject("recreate_topic"):
        assert fetch(c.broker(1)) == "UNKNOWN_TOPIC_OR_PARTITION"
    assert (state(c).replicas, fetch(c.broker(1))) == ((1, 2, 3), [])


def test_faults_can_add_a_broker_make_it_leader_and_remove_it_again(c):
    produce(c.broker(1), b"a")
    with pytest.raises(FaultError, match="add a broker first"):
        c.inject("remove_broker", broker=1)
    assert c.inject("add_broker", rack="east").brokers == (4,)
    c.inject("move_leader", to=4)
    until(lambda: fetch(c.broker(4)) == [b"a"])
    c.inject("remove_broker", broker=4)
    assert list(c.brokers) == c.read(lambda image: sorted(image.brokers)) == sorted(state(c).replicas) == [1, 2, 3]


@pytest.mark.parametrize("options", [{"bootstrap_port": 0}])
def test_the_bootstrap_address_keeps_working_after_all_brokers_restart_on_new_ports(c):
    address, ports = c.bootstrap_servers, {each.port for each in metadata(c.bootstrap_servers).brokers}
    c.inject("restart", broker="all", port=0)
    moved = {each.port for each in metadata(address).brokers}
    assert (c.bootstrap_servers, len(moved), moved & ports) == (address, 3, set())


@pytest.mark.parametrize("options", [{"release": "3.7"}])
def test_a_rolling_upgrade_keeps_the_records(c):
    produce(c.broker(1), b"a")
    c.inject("restart", broker=3, api_versions={"Metadata": 6})
    assert [highest_versions(c.broker(n))[ApiKey.METADATA] for n in (1, 3)] == [12, 6]
    with pytest.raises(FaultError, match=r"metadata\.version 3\.7"):
        c.inject("restart", broker=1, release="3.6")
    c.inject("rolling_restart", release="4.1")
    assert [highest_versions(each)[ApiKey.METADATA] for each in c.brokers.values()] == [13, 13, 13]
    until(lambda: fetch(c.broker(state(c).leader)) == [b"a"])


@pytest.mark.parametrize(
    ("fault", "given", "left"),
    [
        pytest.param("kill", {}, [b"flushed", b"a", b"b"], marks=pytest.mark.nightly),
        pytest.param("power_off", {}, [b"flushed"], marks=pytest.mark.nightly),
        ("power_off", {"unflushed_records": 1}, [b"flushed", b"a"]),
        ("power_off", {"only_if_replicated": True}, [b"flushed", b"a", b"b"]),
    ],
)
def test_power_off_loses_unflushed_records_but_kill_does_not(c, fault, given, left):
    c.create_topic("one", assignments=[[2]])
    produce(c.broker(2), b"flushed", topic="one")
    c.inject("restart", broker=2)
    for value in (b"a", b"b"):
        until(lambda: produce(c.broker(2), value, topic="one") == "NONE")  # noqa: B023 - called at once
    with c.inject(fault, broker=2, **given):
        c.fence(2)
    until(lambda: fetch(c.broker(2), topic="one") == left)


def test_a_broker_with_an_empty_disk_copies_its_replicas_again(c):
    produce(c.broker(1), b"a")
    c.create_topic("one", assignments=[[1]])
    before = state(c).directory(1)
    c.inject("restart", broker=1, empty_disk=True)
    assert state(c, "one").leader == -1  # As in Kafka, until an election.
    c.run_schedule(Schedule("heal", "", 0, ()))
    assert state(c, "one").leader == 1
    until(lambda: 1 in state(c).isr and state(c).directory(1) != before)
    c.inject("move_leader", to=1)
    until(lambda: fetch(c.broker(1)) == [b"a"])


@pytest.mark.parametrize("options", [{"log_dirs": 2}])
def test_a_failed_directory_takes_only_its_replicas_offline(c):
    c.create_topic("u", assignments=[[1, 2, 3]])
    registered = c.read(lambda image: set(image.brokers[1].directories))
    until(lambda: {state(c, topic).directory(1) for topic in "tu"} == registered)
    produce(c.broker(1), b"a")
    assert sorted(directories(c.broker(1))) == [(0, ["t"]), (0, ["u"])]
    with c.inject("fail_log_dir", broker=1):
        assert sorted(directories(c.broker(1))) == [(0, ["u"]), (ErrorCode.KAFKA_STORAGE_ERROR, [])]
        assert produce(c.broker(1), b"b") == "KAFKA_STORAGE_ERROR"
        until(lambda: state(c).leader == 2)
        assert (state(c, "u").leader, produce(c.broker(1), b"b", topic="u")) == (1, "NONE")
    until(lambda: 1 in state(c).isr)


def test_a_fault_with_invalid_options_is_refused_and_changes_nothing(c):
    for name, given, message in [
        ("freez", {}, "did you mean 'freeze'"),
        ("freeze", {}, "needs broker"),
        ("freeze", {"broker": 9}, "not a broker"),
        ("freeze", {"broker": 1, "for": 1}, "did you mean 'for_s'"),
        ("freeze", {"broker": 1, "topic": "t"}, 'broker="leader"'),
        ("freeze", {"broker": "coordinator"}, "no coordinator"),
        ("restart", {"broker": 1, "release": 4.1}, "in quotes"),
        ("start", {"broker": 1}, "running already"),
        ("move_leader", {"topic": "tt"}, "did you mean 't'"),
        ("fail_log_dir", {"broker": 1, "directory": 1}, "more log directories"),
        ("add_broker", {"broker": 3000}, "another id"),
    ]:
        with pytest.raises(FaultError, match=message):
            c.inject(name, **given)
    assert c.faults == []


async def test_faults_are_awaitable():
    async with async_cluster(brokers=1, **PATIENT) as c:
        async with await c.inject("cut_off", broker=1):
            assert c.broker(1).is_cut_off
        await c.inject("add_broker")
        assert (list(c.brokers), c.broker(1).is_cut_off) == ([1, 2], False)


@pytest.mark.skipif(sys.platform == "darwin", reason="macOS holds no port")
def test_no_other_socket_can_take_a_brokers_port_during_its_restart(monkeypatch):
    async def bind_after_a_stranger(host, port):
        with socket.socket() as other_socket, suppress(OSError):
            other_socket.bind((host, port))
            taken.append(port)
        return await open_listeners(host, port)

    taken = []
    with cluster(brokers=1) as c:
        monkeypatch.setattr("pykraft.broker.network.listener.open_listeners", bind_after_a_stranger)
        c.inject("restart", broker=1)
        assert (c.broker(1).running, taken) == (True, [])
