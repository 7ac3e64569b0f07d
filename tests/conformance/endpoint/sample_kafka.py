"""Apache Kafka with the settings of its sample server.properties, instead of the lab's."""

from contextlib import contextmanager

from tests.wire.sides import SETTINGS, kafka_cluster

SAMPLE = dict.fromkeys(SETTINGS) | {
    "num.network.threads": 3,
    "num.io.threads": 8,
    "num.partitions": 1,
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "log.retention.hours": 168,
}
"""None leaves a setting at Kafka's default: there is no authorizer, and a new group waits for three seconds."""


@contextmanager
def sample_kafka(directory, brokers, release):
    """Yield the address of a broker."""
    with kafka_cluster(directory, brokers, release, SAMPLE) as (nodes, _):
        yield nodes[0].address
