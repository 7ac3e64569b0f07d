"""A client that keeps writing to every partition during a migration, and remembers what was acknowledged."""

import threading
from contextlib import suppress

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ElectionType,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, ClusterMetadata, NewTopic

from pykraft.common.polling import poll
from tests.support.admin_calls import call_controller
from tests.support.waiting import until

from .identities import PASSWORD

TOPIC = "orders"
REPLICAS = [[1, 2], [2, 1]]
PAUSE_S = 0.2
DEADLINE_S = 60


def metadata(admin):
    """Return the cluster's metadata, which is empty if the broker has had no UpdateMetadata yet. librdkafka takes such
    a broker's empty response for an error.
    """
    try:
        return admin.list_topics(timeout=DEADLINE_S)
    except KafkaException as error:
        if error.args[0].code() != KafkaError._PARTIAL:
            raise
        return ClusterMetadata()


class Client:
    def __init__(self, bootstrap):
        self._settings = {
            "bootstrap.servers": bootstrap,
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.username": "client",
            "sasl.password": PASSWORD,
            "reconnect.backoff.max.ms": 500,
            "topic.metadata.refresh.interval.ms": 1000,
            "log_level": 0,
        }
        self.acknowledged = [[] for _ in REPLICAS]
        self._sent = 0
        self._is_over = threading.Event()
        self._thread = threading.Thread(target=self._write)

    def __enter__(self):
        self.create(TOPIC)
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._is_over.set()
        self._thread.join()

    def create(self, topic):
        """Create a topic, and wait until all replicas of all topics are in sync."""
        admin = AdminClient(self._settings)
        until(lambda: len(metadata(admin).brokers) == 2, "both brokers are in the cluster")
        call_controller(admin.create_topics, [NewTopic(topic, len(REPLICAS), replica_assignment=REPLICAS)])
        self.wait_in_sync(topic)

    def wait_in_sync(self, topic=TOPIC):
        admin = AdminClient(self._settings)

        def is_in_sync():
            topics = metadata(admin).topics
            isrs = [partition.isrs for found in topics.values() for partition in found.partitions.values()]
            return topic in topics and all(len(isr) == 2 for isr in isrs)

        until(is_in_sync, "all replicas are in sync")

    def elect_preferred_leaders(self):
        admin = AdminClient(self._settings)
        call_controller(admin.elect_leaders, ElectionType.PREFERRED)

    def writer_with_one_ack(self):
        """Return a function that produces to partition 0 with acks=1.

        Periodic metadata refresh is off, so the producer keeps using a leader until that broker rejects a write.
        """
        producer = Producer(self._settings | {"acks": 1, "topic.metadata.refresh.interval.ms": -1})

        def write(value):
            producer.produce(TOPIC, str(value), partition=0, on_delivery=self._on_delivery)
            producer.flush(DEADLINE_S)

        return write

    def _on_delivery(self, error, message):
        if error is None:
            self.acknowledged[message.partition()].append(int(message.value()))

    def _write(self):
        producer = Producer(self._settings | {"acks": "all", "request.timeout.ms": 2000, "message.timeout.ms": 5000})
        while not self._is_over.wait(PAUSE_S):
            self._sent += 1
            for number in range(len(REPLICAS)):
                with suppress(KafkaException):  # A broker without metadata denies that the topic exists.
                    producer.produce(TOPIC, str(self._sent), partition=number, on_delivery=self._on_delivery)
            producer.poll(0)

    def can_write(self, timeout_s=DEADLINE_S):
        """Whether every partition acknowledges a message that is sent from now on."""
        sent = self._sent
        return poll(lambda: all(max(values, default=0) > sent for values in self.acknowledged), timeout_s)

    def lost(self, timeout_s=DEADLINE_S):
        """Return the acknowledged messages that cannot be read."""
        unread = {(number, value) for number, values in enumerate(self.acknowledged) for value in values.copy()}
        consumer = Consumer(self._settings | {"group.id": "unused", "enable.auto.commit": False})
        consumer.assign([TopicPartition(TOPIC, number, OFFSET_BEGINNING) for number in range(len(REPLICAS))])

        def read():
            for message in consumer.consume(10_000, PAUSE_S):
                if message.error() is None:
                    unread.discard((message.partition(), int(message.value())))
            return not unread

        poll(read, timeout_s)
        consumer.close()
        return unread

    def cluster_id(self):
        return AdminClient(self._settings).list_topics(timeout=DEADLINE_S).cluster_id
