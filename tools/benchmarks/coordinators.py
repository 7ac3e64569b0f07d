"""Times small transactions and a large consumer group's rebalance, for `tools/bench cluster`."""

import time
from collections.abc import Mapping
from contextlib import ExitStack, closing
from typing import Any, Final

from confluent_kafka import Consumer, Producer

from pykraft.lab.errors import LabError

TRANSACTIONS: Final = 1_000
MEMBERS: Final = 50
PARTITIONS_PER_MEMBER: Final = 2
SETTINGS: Final = {
    "group.consumer.heartbeat.interval.ms": "500",
    "group.consumer.min.heartbeat.interval.ms": "500",
    "offsets.topic.replication.factor": "3",
    "transaction.state.log.replication.factor": "3",
    "transaction.state.log.min.isr": "2",
}
"""The broker settings for both pykraft and Kafka.

The consumer heartbeat interval is lowered, because a rebalance takes several intervals and the default is 5 s. A much
lower value can keep consumers reconnecting, since librdkafka also uses it as the heartbeat's timeout.
"""
TIMEOUT_S: Final = 120.0
POLL_S: Final = 0.01


def transactions_s(client: Mapping[str, Any], topic: str) -> float:
    """Return the seconds for TRANSACTIONS transactions of one message each, after one untimed warm-up transaction."""
    producer = Producer({**client, "transactional.id": "bench", "linger.ms": 0})
    producer.init_transactions(TIMEOUT_S)
    begun_s = 0.0
    for _ in range(1 + TRANSACTIONS):
        producer.begin_transaction()
        producer.produce(topic, bytes(100), partition=0)
        producer.commit_transaction(TIMEOUT_S)
        begun_s = begun_s or time.monotonic()
    return time.monotonic() - begun_s


def stable_group_s(client: Mapping[str, Any], topic: str, group_id: str, members: int) -> float:
    """Return the time from the subscriptions of consumers (KIP-848) until each has its equal share of the topic."""
    settings = {**client, "group.id": group_id, "group.protocol": "consumer", "enable.auto.commit": False}
    share = MEMBERS * PARTITIONS_PER_MEMBER // members
    with ExitStack() as stack:
        consumers = [stack.enter_context(closing(Consumer(settings))) for _ in range(members)]
        begun_s = time.monotonic()
        for consumer in consumers:
            consumer.subscribe([topic])
        while time.monotonic() < begun_s + TIMEOUT_S:
            for consumer in consumers:
                consumer.poll(0)
            if all(len(consumer.assignment()) == share for consumer in consumers):
                return time.monotonic() - begun_s
            time.sleep(POLL_S)
    raise LabError(f"the group of {members} members has not become stable in {TIMEOUT_S:g} s")
