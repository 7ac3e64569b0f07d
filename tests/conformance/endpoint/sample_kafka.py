"""Starts Apache Kafka with the settings of its sample server.properties instead of the usual test settings."""

from contextlib import closing, contextmanager

from pykraft.conformance.endpoint.messages import message
from pykraft.lab.cluster import Lab
from pykraft.lab.configs import properties_text
from pykraft.lab.readiness import wait_started, wait_usable
from pykraft.protocol.api import ApiKey
from tests.wire.sides import CLUSTER_ID, CONTROLLER_ID, DEADLINE_S, SETTINGS, Side, kafka_cluster

SAMPLE = dict.fromkeys(SETTINGS) | {
    "num.network.threads": 3,
    "num.io.threads": 8,
    "num.partitions": 1,
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "log.retention.hours": 168,
}
"""Kafka's sample settings. None keeps Kafka's default, such as no authorizer and a 3 s initial rebalance delay."""


def _wait_ready(brokers):
    """Wait until the brokers list each other. `wait_usable` alone leaves out a broker that is still starting."""
    assert wait_started(brokers, DEADLINE_S)
    wait_usable(dict(enumerate(brokers, 1)), DEADLINE_S)


@contextmanager
def sample_kafka(directory, brokers, release):
    """Start a Kafka cluster with the sample settings, and yield the first broker's address."""
    with kafka_cluster(directory, brokers, release, SAMPLE) as (nodes, _):
        _wait_ready(nodes)
        yield nodes[0].address


@contextmanager
def with_zookeeper(directory, release):
    """Yield the addresses of two brokers in ZooKeeper mode."""
    with Lab(directory, release) as lab:
        zookeeper = lab.zookeeper().address
        brokers = [lab.zk_broker(node_id, zookeeper) for node_id in (1, 2)]
        _wait_ready(brokers)
        yield ",".join(broker.address for broker in brokers)


@contextmanager
def with_sasl_and_acls(directory, release):
    """Start three Kafka brokers with SASL and ACLs, and yield their addresses.

    The user in the generated `client.properties` has only the ACLs that the endpoint suite's documentation requires.
    """
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required"
    client = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN"}
    client["sasl.jaas.config"] = f'{module} username="tester" password="secret";'
    (directory / "client.properties").write_text(properties_text(client))
    common = {"allow.everyone.if.no.acl.found": "false", "broker.session.timeout.ms": 600_000}
    of_brokers = common | {
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{module} user_tester="secret";',
        "connections.max.reauth.ms": 3_600_000,
    }
    allow = {"principal": "User:tester", "host": "*", "permission_type": 3}
    own_names = allow | {"resource_name": "pykraft-", "resource_pattern_type": 4, "operation": 2}
    settings = allow | {
        "resource_type": 4,
        "resource_name": "kafka-cluster",
        "resource_pattern_type": 3,
        "operation": 10,
    }
    acls = [settings, *(own_names | {"resource_type": kind} for kind in (2, 3, 5))]
    with Lab(directory, release, sasl=True) as lab:
        voters = f"{CONTROLLER_ID}@{lab.kraft_controller(CONTROLLER_ID, CLUSTER_ID, extra=common).address}"
        brokers = [lab.kraft_broker(1, CLUSTER_ID, voters, extra=of_brokers)]
        with closing(Side(brokers[0].address, is_kafka=True)) as side:
            side.exchange(message(ApiKey.CREATE_ACLS, creations=acls), 3)
        brokers += [lab.kraft_broker(node_id, CLUSTER_ID, voters, extra=of_brokers) for node_id in (2, 3)]
        _wait_ready(brokers)
        yield ",".join(f"127.0.0.1:{broker.sasl_port}" for broker in brokers)
