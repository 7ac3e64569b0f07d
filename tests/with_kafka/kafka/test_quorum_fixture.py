"""After a failover in `kraft_quorum`, a real broker, the fault rules and the wait methods all use the new leader."""

import pytest

from pykraft.lab import jars
from pykraft.lab.jvm import jvm_command
from pykraft.lab.process import Process
from tests.support.profile import chosen

pytestmark = pytest.mark.kafka

DEADLINE_S = 120.0
BROKER = 7
STEADY = {"controller_quorum_fetch_timeout_ms": 3000, "broker_session_timeout_ms": 120_000}
"""Timeouts so long that a starting JVM causes no election, and the search for a new leader causes no fencing."""


@pytest.mark.parametrize(
    "version",
    [
        pytest.param(each, marks=pytest.mark.kraft_quorum(release=jars.release(each), **STEADY))
        for each in chosen("3.9.1", nightly=["4.4.0"])
    ],
)
def test_a_fault_rule_added_before_a_failover_applies_on_the_new_leader(kraft_quorum, version, tmp_path):
    q = kraft_quorum
    path = tmp_path / "server.properties"
    path.write_text(str(q.broker_properties(BROKER, broker_heartbeat_interval_ms=500)))
    command = jvm_command(version, tmp_path, "kafka.Kafka", [str(path)], class_path=jars.ensure(version))
    broker = Process("broker", command, tmp_path).start()
    try:
        q.wait_event("broker_unfenced", DEADLINE_S, broker=BROKER)
        old = q.leader
        rule = q.on(
            "BrokerHeartbeat", broker=BROKER, error="REQUEST_TIMED_OUT", when=lambda each: each.node_id != old.node_id
        )
        m = q.mark()
        old.kill()
        rule.wait(DEADLINE_S)
        [rejected] = rule.requests
        assert rejected.errors == ["REQUEST_TIMED_OUT"]
        assert q.wait_event("leader", DEADLINE_S, since=m, node_id=rejected.node_id)

        q.fence(BROKER)
        q.wait_event("broker_unfenced", DEADLINE_S, broker=BROKER, since=m)
        q.create_topic("orders")
        offset = q.read(lambda image: image.offset)
        q.wait_request(
            "BrokerHeartbeat",
            since=m,
            when=lambda each: each.message.current_metadata_offset >= offset,
            timeout_s=DEADLINE_S,
        )
        assert q.requests("BrokerRegistration", since=m) == []
    finally:
        broker.kill()


@pytest.mark.nightly  # one more broker
@pytest.mark.kraft_quorum(**STEADY)
def test_real_and_simulated_broker_fixtures_register_with_the_kraft_quorum_fixture(
    kafka_broker, simulated_brokers, kraft_quorum
):
    [simulated] = simulated_brokers(1)
    ports = kraft_quorum.read(lambda image: {key: each.listeners[0].port for key, each in image.brokers.items()})
    assert ports == {4: kafka_broker.port, 5: simulated.port}
