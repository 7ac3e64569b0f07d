"""`pykraft.testing.cluster`: its options, its lifecycle, and rules and the journal for clients' requests."""

import logging
import socket
import sys
import threading
from contextlib import closing
from pathlib import Path

import pytest

from pykraft.broker.state import SimulatedBrokerError
from pykraft.config.errors import ConfigError
from pykraft.faults.errors import FaultError, UnmetRuleError
from pykraft.lab.ports import free_port
from pykraft.protocol.api import response_class
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.testing import async_cluster, cluster, simulated_brokers
from pykraft.testing.clusters.cluster_layout import BROKERS_MAX, CONTROLLERS_MAX, broker_places
from pykraft.transport import BlockingConnection
from tests.client_libraries.factories import Clients
from tests.support.waiting import until

WAIT_S = 60
slow = pytest.mark.integration


def send(broker, request, version):
    with BlockingConnection("127.0.0.1", broker.port, "test", WAIT_S) as connection:
        return connection.ask(request, version, response_class(request.API_KEY))


def metadata(broker):
    return send(broker, MetadataRequestData(topics=None), 12)


def deliver(c, topic, **settings):
    """Produce one message with confluent-kafka, and return its offset or the name of its error."""
    results = []
    with closing(Clients(c.bootstrap_servers, "group")) as clients:
        producer = clients.confluent_producer({key.replace("_", "."): value for key, value in settings.items()})
        producer.produce(
            topic, b"x", on_delivery=lambda e, message: results.append(e.name() if e else message.offset())
        )
        assert producer.flush(WAIT_S) == 0
    return results[0]


def test_broker_ids_ports_and_racks_are_derived_from_the_cluster_options():
    assert [each[:3] for each in broker_places(3, 9092, ["a", "b"])] == [(1, 9092, "a"), (2, 9093, "b"), (3, 9094, "a")]
    assert [each[:3] for each in broker_places([7, 0], [0, 1234], ())] == [(7, 0, None), (0, 1234, None)]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"brokers": 0}, "brokers cannot be 0: give a number from 1 to"),
        ({"brokers": BROKERS_MAX + 1}, f"1 to {BROKERS_MAX}"),
        ({"brokers": "3"}, "number of brokers cannot be '3'"),
        ({"brokers": []}, "brokers cannot be 0"),
        ({"brokers": [1, 1]}, "broker id 1 is listed twice"),
        ({"brokers": [-1]}, "broker id cannot be -1"),
        ({"controllers": CONTROLLERS_MAX + 1}, f"1 to {CONTROLLERS_MAX}"),
        ({"port": 65_535}, "port cannot be 65536: give a number from 0 to 65535"),
        ({"port": [1, 2]}, "2 ports for 3 brokers"),
        ({"port": [1, 2, 1]}, "port 1 is listed twice"),
        ({"racks": "ab"}, "give a list of names"),
        ({"racks": ["a", "b", "c", "d"]}, "at most one for each"),
        ({"racks": ["a"], "broker_rack": "b"}, "contradicts the racks"),
        ({"host": "0.0.0.0"}, "give as the advertised host"),
        ({"advertised_host": "kafka:9092"}, "without a port"),
        ({"advertised_port": 0}, "advertised port cannot be 0"),
        ({"advertised_port": [19092, 29092]}, "2 advertised ports for 3 brokers"),
        ({"release": "2.8"}, "release 2.8"),
        ({"stored_bytes_max": 0}, "stored bytes cannot be 0"),
        ({"authorizer": True, "authorizer_class_name": ""}, "contradicts the authorizer"),
        ({"broker": 3}, "did you mean brokers?"),
        ({"min_insync_replica": 2}, "did you mean min_insync_replicas?"),
        ({"min_insync_replicas": "two"}, "min.insync.replicas"),
        ({"node_id": 5}, "choose the broker ids"),
        ({"ssl_keystore_location": "keys"}, "needs a listener with TLS"),
        ({"zookeeper_connect": "in-memory"}, "no ZooKeeper"),
        ({"replica_selector_class": "Near"}, "RackAwareReplicaSelector"),
        ({"broker_session_timeout_ms": 500, "broker_heartbeat_interval_ms": 500}, "would be fenced"),
    ],
)
def test_an_invalid_cluster_option_raises_config_error(options, message):
    with pytest.raises(ConfigError) as raised, cluster(**options):
        pass
    assert message in str(raised.value)


@slow
def test_a_setting_that_has_no_effect_logs_one_warning(caplog):
    with caplog.at_level(logging.WARNING), cluster(log_retention_ms=1000):
        pass
    assert [each.partition(":")[0] for each in caplog.messages] == ["log.retention.ms has no effect on the brokers"]


@slow
def test_metadata_reflects_the_clusters_ids_ports_racks_and_settings():
    ports, cluster_id = [free_port(), free_port()], "MkU3OEVBNTcwNTJENDM2Qg"
    options = {"port": ports, "racks": ["a", "b"], "cluster_id": cluster_id, "advertised_host": "localhost"}
    with cluster([0, 3000], num_partitions=4, **options) as c:
        assert c.bootstrap_servers == f"localhost:{ports[0]},localhost:{ports[1]}"
        assert list(c.controllers) == [3001]
        c.create_topic("orders")
        for broker in c.brokers.values():
            seen = metadata(broker)
            brokers = sorted((each.node_id, each.host, each.port, each.rack) for each in seen.brokers)
            assert brokers == [(0, "localhost", ports[0], "a"), (3000, "localhost", ports[1], "b")]
            assert (seen.cluster_id, len(seen.topics[0].partitions)) == (cluster_id, 4)


@slow
def test_clients_get_the_advertised_port_and_replication_does_not_use_it():
    with socket.socket() as deaf:
        deaf.bind(("127.0.0.1", 0))  # It does not listen, so it refuses connections.
        ports = [deaf.getsockname()[1], free_port()]
        with cluster(2, advertised_port=ports) as c:
            assert c.bootstrap_servers == f"127.0.0.1:{ports[0]},127.0.0.1:{ports[1]}"
            assert [each.port for each in metadata(c.broker(1)).brokers] == ports
            c.create_topic("orders", assignments=[[1]])
            c.reassign("orders", 0, [2])
            c.wait(lambda image: list(image.topics_by_name["orders"].partitions[0].replicas) == [2], WAIT_S)


@slow
@pytest.mark.skipif(sys.platform == "darwin", reason="macOS has no loopback address 127.0.0.2")
def test_replication_works_even_if_the_advertised_host_is_unreachable():
    with socket.socket() as deaf, cluster(2, advertised_host="127.0.0.2") as c:
        deaf.bind(("127.0.0.2", c.broker(1).port))  # It does not listen, so it refuses connections.
        c.create_topic("orders", assignments=[[1]])
        c.reassign("orders", 0, [2])
        c.wait(lambda image: list(image.topics_by_name["orders"].partitions[0].replicas) == [2], WAIT_S)


@slow
@pytest.mark.parametrize(("release", "level"), [("3.4", 8), ("3.6-IV1", 13), ("4.1", 27)])
def test_a_single_broker_cluster_has_its_releases_metadata_version_and_accepts_writes(release, level):
    with cluster(1, release=release) as c:
        features = send(c.broker(1), ApiVersionsRequestData("test", "1"), 3).finalized_features
        assert {each.name: each.max_version_level for each in features}["metadata.version"] == level
        assert deliver(c, "created-automatically", enable_idempotence=True) == 0


@slow
def test_producing_beyond_stored_bytes_max_fails_with_policy_violation():
    with cluster(1, stored_bytes_max=100) as c:
        c.create_topic("orders")
        assert [deliver(c, "orders") for _ in range(2)] == [0, "POLICY_VIOLATION"]


@slow
def test_a_port_in_use_raises_an_error_with_its_address_and_leaves_no_threads_running():
    before = set(threading.enumerate())
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        with pytest.raises(SimulatedBrokerError, match=f"127.0.0.1:{port}"), cluster(port=[0, port, 0]):
            pass
    assert [each.name for each in set(threading.enumerate()) - before if "Trio" not in each.name] == []


@slow
def test_produce_requests_rejected_by_a_fault_rule_are_recorded_with_their_errors():
    with cluster() as c:
        c.create_topic("orders", assignments=[[2, 3]])
        rule = c.on("Produce", error="NOT_ENOUGH_REPLICAS", times=2)
        assert deliver(c, "orders") == 0
        assert rule.applied == 2
        requests = c.wait_requests("Produce", count=3, timeout_s=WAIT_S)
        assert [(each.broker, each.errors) for each in requests] == [(2, ["NOT_ENOUGH_REPLICAS"])] * 2 + [(2, [])]
        assert requests[0].message.topic_data[0].name == "orders"


@slow
def test_a_rule_that_matches_no_client_request_raises_unmet_rule_error():
    with pytest.raises(UnmetRuleError, match="Produce"), cluster() as c:  # noqa: PT012 - the end of the block raises
        c.create_topic("orders", assignments=[[2, 3]])
        c.on("Produce", broker=1, error="NOT_ENOUGH_REPLICAS")
        assert deliver(c, "orders") == 0


@slow
@pytest.mark.expiry
def test_the_cluster_outlives_its_active_controller():
    with cluster(controllers=3, broker_session_timeout_ms=5000) as c:
        c.wait_leader(other_than=c.kill_leader())
        c.create_topic("orders", 1, 3)
        assert deliver(c, "orders", enable_idempotence=True) == 0


@slow
def test_resetting_a_cluster_restores_failed_brokers_and_keeps_the_produced_records():
    with cluster() as c:
        c.create_topic("orders", assignments=[[1]])
        assert deliver(c, "orders") == 0
        c.broker(1).shut_down(WAIT_S)
        c.broker(2).cut_off()
        c.broker(3).pause_replication()
        c.create_topic("set-up-does-not-wait-for-those", assignments=[[3]])
        c.restart()
        assert not c.broker(1).running
        c.reset()
        assert [(b.running, b.is_cut_off, b.is_replication_paused) for b in c.brokers.values()] == [
            (True, False, False)
        ] * 3
        assert deliver(c, "orders") == 1


@slow
def test_reset_waits_for_a_broker_that_does_not_know_that_it_is_fenced():
    with cluster(1) as c:
        c.broker(1).cut_off()
        c.broker(1).silent = True
        c.wait_event("broker_fenced", WAIT_S, broker=1)
        threading.Timer(0.2, setattr, (c.broker(1), "silent", False)).start()
        c.reset()
        assert not c.read(lambda image: image.brokers[1].fenced)


@slow
def test_an_unknown_broker_id_raises_and_added_simulated_brokers_get_unused_ids():
    with cluster() as c:
        with pytest.raises(FaultError, match=r"4 is not a broker of this cluster: it has \[1, 2, 3\]"):
            c.broker(4)
        with simulated_brokers(c) as (extra,):
            assert extra.broker_id == 3001


@slow
@pytest.mark.kraft_cluster(brokers=2)
def test_the_kraft_cluster_fixture_takes_options_from_its_pytest_mark(kraft_cluster):
    brokers = metadata(kraft_cluster.broker(1)).brokers
    assert len(brokers) == 2
    assert {f"{each.host}:{each.port}" for each in brokers} == set(kraft_cluster.bootstrap_servers.split(","))


@slow
async def test_the_asynchronous_handle_stops_a_broker():
    async with async_cluster() as c:
        assert {name for name in dir(c.sync) if not name.startswith("_")} - {"of"} <= set(dir(c))
        await c.broker(2).shut_down(WAIT_S)
        assert not c.broker(2).running
        await c.wait_event("broker_fenced", WAIT_S, broker=2)


def test_the_readme_contains_the_broker_failure_example():
    root = Path(__file__).parents[2]
    assert (root / "docs/examples/test_broker_failure.py").read_text() in (root / "README.md").read_text()


@slow
def test_a_delayed_heartbeat_does_not_unfence_a_killed_broker():
    with cluster(2, broker_heartbeat_interval_ms=100, broker_session_timeout_ms=600_000) as c:
        rule = c.on("BrokerHeartbeat", broker=2, hold=True)
        until(lambda: rule.held, "a heartbeat", deadline_s=WAIT_S)
        c.broker(2).kill()
        c.fence(2)
        rule.release()
        c.wait_request("BrokerHeartbeat", when=lambda request: bool(request.faults), timeout_s=WAIT_S)
        assert c.read(lambda image: image.brokers[2].fenced)
