"""One interface for producing, consuming and deleting records with each of the three Python clients."""

import time
from typing import NamedTuple

DEADLINE_S = 60
DEADLINE_MS = DEADLINE_S * 1000


class Read(NamedTuple):
    offset: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes]]
    timestamp_ms: int
    has_append_time: bool


class RejectedError(Exception):
    """A client has reported an error of Kafka's, with this `code`."""

    def __init__(self, code):
        super().__init__(code)
        self.code = code


def collect(poll, count):
    """Call `poll` until it has returned `count` items in all."""
    found, deadline_s = [], time.monotonic() + DEADLINE_S
    while len(found) < count:
        assert time.monotonic() < deadline_s, f"only {len(found)} of {count} records: {found[-3:]}"
        found += poll()
    return found


class Confluent:
    """The adapter for confluent-kafka. A record to `produce` is a dictionary of key, value, headers, timestamp_ms."""

    def __init__(self, clients):
        from confluent_kafka import TopicPartition

        self._clients, self._partition = clients, TopicPartition

    def produce(self, topic, records, *, acks=-1, compression=None, idempotent=False):
        conf = {"acks": acks, "compression.type": compression or "none", "enable.idempotence": idempotent}
        producer, results = self._clients.confluent_producer(conf | {"linger.ms": 50, "retries": int(idempotent)}), []
        producer.list_topics(topic, DEADLINE_S)
        for record in records:
            fields = {"timestamp" if key == "timestamp_ms" else key: value for key, value in record.items()}
            producer.produce(topic, partition=0, on_delivery=lambda *result: results.append(result), **fields)
        assert producer.flush(DEADLINE_S) == 0
        for error, _ in results:
            if error:
                raise RejectedError(error.code())
        return [message.offset() for _, message in results]

    def consume(self, topic, count, offset=0):
        consumer = self._clients.confluent_consumer(
            {"auto.offset.reset": "error", "enable.auto.commit": False, "check.crcs": True}
        )
        consumer.assign([self._partition(topic, 0, offset)])
        return [self._read(each) for each in collect(lambda: consumer.consume(count, 0.02), count)]

    @staticmethod
    def _read(message):
        assert not message.error(), message.error()
        kind, timestamp_ms = message.timestamp()
        return Read(message.offset(), message.key(), message.value(), message.headers() or [], timestamp_ms, kind == 2)

    def offsets(self, topic):
        return self._clients.confluent_consumer().get_watermark_offsets(self._partition(topic, 0), DEADLINE_S)

    def offsets_at(self, topic, timestamps_ms):
        consumer = self._clients.confluent_consumer()
        found = [consumer.offsets_for_times([self._partition(topic, 0, each)], DEADLINE_S)[0] for each in timestamps_ms]
        return [each.offset if each.offset >= 0 else None for each in found]

    def delete_records(self, topic, offset):
        from confluent_kafka import KafkaException

        admin = self._clients.confluent_admin()
        [future] = admin.delete_records([self._partition(topic, 0, offset)]).values()
        try:
            return future.result(DEADLINE_S).low_watermark
        except KafkaException as error:
            raise RejectedError(error.args[0].code()) from error


class KafkaPython:
    """The adapter for kafka-python."""

    def __init__(self, clients):
        from kafka import TopicPartition
        from kafka.errors import BrokerResponseError

        self._clients, self._partition, self._error = clients, TopicPartition, BrokerResponseError

    def produce(self, topic, records, *, acks=-1, compression=None, idempotent=False):
        producer = self._clients.kafka_python_producer(
            acks=acks,
            compression_type=compression,
            enable_idempotence=idempotent,
            linger_ms=50,
            retries=int(idempotent),
        )
        futures = [producer.send(topic, partition=0, **record) for record in records]
        return self._checked(lambda: [each.get(DEADLINE_S).offset for each in futures])

    def _checked(self, call):
        try:
            return call()
        except self._error as error:
            raise RejectedError(error.errno) from error

    def _consumer(self):
        return self._clients.kafka_python_consumer(auto_offset_reset="none")

    def _poll(self, consumer):
        return consumer.poll(timeout_ms=100)

    def consume(self, topic, count, offset=0):
        consumer, partition = self._consumer(), self._partition(topic, 0)
        consumer.assign([partition])
        consumer.seek(partition, offset)
        return [
            Read(each.offset, each.key, each.value, list(each.headers), each.timestamp, each.timestamp_type == 1)
            for each in collect(lambda: self._poll(consumer).get(partition, []), count)
        ]

    def offsets(self, topic):
        consumer, partition = self._consumer(), self._partition(topic, 0)
        return consumer.beginning_offsets([partition])[partition], consumer.end_offsets([partition])[partition]

    def offsets_at(self, topic, timestamps_ms):
        consumer, partition = self._consumer(), self._partition(topic, 0)
        found = [consumer.offsets_for_times({partition: each})[partition] for each in timestamps_ms]
        return [each and each.offset for each in found]

    def delete_records(self, topic, offset):
        admin, partition = self._clients.kafka_python_admin(), self._partition(topic, 0)
        return self._checked(lambda: admin.delete_records({partition: offset})[partition]["low_watermark"])


class AioKafka(KafkaPython):
    """The adapter for aiokafka, whose consumer has the same methods as kafka-python's."""

    def __init__(self, clients):
        from aiokafka import TopicPartition
        from aiokafka.errors import BrokerResponseError

        self._clients, self._partition, self._error = clients, TopicPartition, BrokerResponseError

    def produce(self, topic, records, *, acks=-1, compression=None, idempotent=False):
        producer = self._clients.aiokafka_producer(
            acks=acks, compression_type=compression, enable_idempotence=idempotent, linger_ms=50
        )
        futures = [producer.send(topic, partition=0, **record) for record in records]
        results = self._checked(lambda: [self._clients.wait(each) for each in futures])
        return [each and each.offset for each in results]

    def _consumer(self):
        return self._clients.aiokafka_consumer(auto_offset_reset="none")

    def _poll(self, consumer):
        return consumer.getmany(timeout_ms=100)

    def delete_records(self, topic, offset):
        from aiokafka.admin import RecordsToDelete

        admin, partition = self._clients.aiokafka_admin(), self._partition(topic, 0)
        return self._checked(lambda: admin.delete_records({partition: RecordsToDelete(offset)})[partition])


RECORD_CLIENTS = {"confluent": Confluent, "kafka_python": KafkaPython, "aiokafka": AioKafka}
