"""A producer and a consumer in one process, correct or with one flaw: `application.py CLIENT[+CONSUMER] [FLAW]`.

It knows nothing of pykraft, and runs with old releases of the clients, too. `PRODUCER` and `CONSUMER` in the
environment are JSON objects with further settings.
"""

import json
import os
import signal
import sys
import threading
import time
from contextlib import nullcontext
from itertools import count
from pathlib import Path

SERVERS, TOPIC = os.environ["KAFKA_BOOTSTRAP_SERVERS"], "orders"
INTERVAL_S = float(os.environ.get("INTERVAL_S", "0.05"))
PRODUCER, CONSUMER = (json.loads(os.environ.get(each, "{}")) for each in ("PRODUCER", "CONSUMER"))
if path := os.environ.get("KAFKA_LIBRDKAFKA_PROPERTIES"):
    SECURITY = dict(line.split("=", 1) for line in Path(path).read_text().splitlines())
    AIOKAFKA_SECURITY = {
        "security_protocol": "SASL_PLAINTEXT",
        "sasl_mechanism": "PLAIN",
        "sasl_plain_username": SECURITY["sasl.username"],
        "sasl_plain_password": SECURITY["sasl.password"],
    }
else:
    SECURITY = AIOKAFKA_SECURITY = {}
stopping = threading.Event()


def orders():
    for number in count():
        if stopping.wait(INTERVAL_S):
            return
        yield f"customer-{number % 7}".encode(), json.dumps({"order": number}).encode()


def confluent_produce(flaw):
    from confluent_kafka import Producer

    flawed = {
        "acks-1": {"acks": 1, "enable.idempotence": False},
        "no-idempotence": {"enable.idempotence": False},
    }
    settings = {"bootstrap.servers": SERVERS, "client.id": "shop", "enable.idempotence": True, "log_level": 0}
    producer = Producer(settings | SECURITY | flawed.get(flaw, {}) | PRODUCER)
    for key, value in orders():
        producer.produce(TOPIC, value, key)
        producer.poll(0)
    producer.flush(5)


def confluent_consumer(settings):
    from confluent_kafka import Consumer

    common = {"bootstrap.servers": SERVERS, "client.id": "billing", "group.id": "billing", "log_level": 0}
    session = {} if CONSUMER.get("group.protocol") == "consumer" else {"session.timeout.ms": 10_000}
    consumer = Consumer(common | SECURITY | session | settings | CONSUMER)
    consumer.subscribe([TOPIC])
    return consumer


def confluent_consume(flaw):
    from confluent_kafka import OFFSET_END, KafkaException, TopicPartition

    errors = []
    consumer = confluent_consumer(
        {
            "auto.offset.reset": "latest" if flaw == "reset-to-latest" else "earliest",
            "auto.commit.interval.ms": 500,
            "enable.auto.commit": flaw != "commit-ahead",
            "error_cb": errors.append,
        }
    )
    while not stopping.is_set():
        message = consumer.poll(0.2)
        if flaw == "gives-up" and (errors or (message and message.error())):
            break
        if flaw == "jumps" and message and message.offset() == 20:
            consumer.seek(TopicPartition(TOPIC, message.partition(), OFFSET_END))
        if flaw == "commit-ahead" and message and not message.error():
            try:
                consumer.commit(offsets=[TopicPartition(TOPIC, message.partition(), message.offset() + 5)])
            except KafkaException:
                continue
    consumer.close()


def retried(call, *arguments):
    from confluent_kafka import KafkaException

    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def transactional_producer(client_id, transactional_id):
    from confluent_kafka import Producer

    settings = {"bootstrap.servers": SERVERS, "client.id": client_id, "transactional.id": transactional_id}
    # librdkafka 2.16 may wait forever to send TxnOffsetCommit to a broker that it has retired (its bug 5511). Without
    # new bootstraps that is rarer, but it still happens when the group's coordinator shuts down.
    settings["metadata.recovery.strategy"] = "none"
    producer = Producer(settings | {"log_level": 0} | SECURITY | PRODUCER)
    retried(producer.init_transactions)
    return producer


def commit_or_abort(producer, *offsets):
    """Commit the transaction with any consumer `offsets`, or abort it if required. Return whether it committed."""
    from confluent_kafka import KafkaException

    try:
        if offsets:
            retried(producer.send_offsets_to_transaction, *offsets)
        retried(producer.commit_transaction)
    except KafkaException as error:
        if not error.args[0].txn_requires_abort():
            raise
        retried(producer.abort_transaction)
        return False
    return True


def transactional_produce(flaw):
    """Send each order in its own transaction. Abort every fourth once, and resend it with the same timestamp."""
    producer = transactional_producer("shop", "shop")
    for number, (key, value) in enumerate(orders()):
        timestamp_ms = time.time_ns() // 1_000_000
        for attempt in count():
            producer.begin_transaction()
            producer.produce(TOPIC, value, key, timestamp=timestamp_ms)
            producer.flush()
            if flaw == "abandons" and (number, attempt) == (20, 0):
                producer = transactional_producer("shop", "another")
            elif (number % 4, attempt) == (3, 0):
                retried(producer.abort_transaction)
            elif commit_or_abort(producer):
                break


def transactional_consume(flaw):
    """Writes an invoice for each order, and commits the offset in the same transaction."""
    from confluent_kafka import TopicPartition

    consumer = confluent_consumer({"auto.offset.reset": "earliest", "enable.auto.commit": False})
    producer = transactional_producer("invoicing", "invoicing")
    while not stopping.is_set():
        if not (messages := [each for each in consumer.consume(100, 0.2) if not each.error()]):
            continue
        producer.begin_transaction()
        for each in messages:
            producer.produce("invoices", each.value(), each.key())
        ends = {each.partition(): each.offset() + (9 if flaw == "commit-ahead" else 1) for each in messages}
        offsets = [TopicPartition(TOPIC, *each) for each in ends.items()]
        if not commit_or_abort(producer, offsets, consumer.consumer_group_metadata()):
            starts = {each.partition(): each.offset() for each in reversed(messages)}
            for each in consumer.assignment():
                if each.partition in starts:
                    consumer.seek(TopicPartition(TOPIC, each.partition, starts[each.partition]))
    consumer.close()


def aiokafka_produce(flaw):
    import asyncio

    from aiokafka import AIOKafkaProducer

    async def produce():
        settings = {"bootstrap_servers": SERVERS, "client_id": "shop", **AIOKAFKA_SECURITY, **PRODUCER}
        async with AIOKafkaProducer(**settings) as producer:
            while order := await asyncio.to_thread(next, pending, None):
                async with producer.transaction() if "transactional_id" in PRODUCER else nullcontext():
                    await producer.send_and_wait(TOPIC, order[1], order[0])

    pending = orders()
    asyncio.run(produce())


def kafka_python_produce(flaw):
    from kafka import KafkaProducer

    producer = KafkaProducer(
        bootstrap_servers=SERVERS, client_id="shop", acks="all", enable_idempotence=True, **PRODUCER
    )
    for key, value in orders():
        producer.send(TOPIC, value, key)
    producer.close(5)


def kafka_python_consume(flaw):
    from kafka import KafkaConsumer

    consumer = KafkaConsumer(
        TOPIC,
        bootstrap_servers=SERVERS,
        client_id="billing",
        group_id="billing",
        auto_offset_reset="earliest",
        auto_commit_interval_ms=500,
        session_timeout_ms=10_000,
        **CONSUMER,
    )
    # kafka-python 3.0.13 hangs, on Kafka too, if new metadata makes it rejoin and poll() times out during SyncGroup.
    # A consumer that knows the partitions before it joins has no such rejoin.
    consumer.partitions_for_topic(TOPIC)
    while not stopping.is_set():
        consumer.poll(200)
    consumer.close()


def aiokafka_consume(flaw):
    import asyncio

    from aiokafka import AIOKafkaConsumer

    async def consume():
        settings = {"client_id": "billing", "group_id": "billing", "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer(TOPIC, bootstrap_servers=SERVERS, **settings, **AIOKAFKA_SECURITY) as consumer:
            while not stopping.is_set():
                await consumer.getmany(timeout_ms=200)

    asyncio.run(consume())


def main(client, flaw=None):
    def end_with_error(arguments):
        threading.__excepthook__(arguments)
        os._exit(1)

    threading.excepthook = end_with_error
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    names = client.replace("-", "_").split("+")
    produce, consume = globals()[f"{names[0]}_produce"], globals()[f"{names[-1]}_consume"]
    consumer = threading.Thread(target=consume, args=(flaw,), daemon=True)
    consumer.start()
    produce(flaw)
    consumer.join(5)


if __name__ == "__main__":
    main(*sys.argv[1:])
