"""A producer and a consumer in one process, correct or with one flaw: `application.py CLIENT[+CONSUMER] [FLAW]`.

It knows nothing of pykraft, and runs with old releases of the clients, too. `PRODUCER` and `CONSUMER` in the
environment are JSON objects with further settings.
"""

import json
import os
import signal
import sys
import threading
from itertools import count

SERVERS, TOPIC = os.environ["KAFKA_BOOTSTRAP_SERVERS"], "orders"
INTERVAL_S = float(os.environ.get("INTERVAL_S", "0.05"))
PRODUCER, CONSUMER = (json.loads(os.environ.get(each, "{}")) for each in ("PRODUCER", "CONSUMER"))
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
    producer = Producer(settings | flawed.get(flaw, {}) | PRODUCER)
    for key, value in orders():
        producer.produce(TOPIC, value, key)
        producer.poll(0)
    producer.flush(5)


def confluent_consume(flaw):
    from confluent_kafka import OFFSET_END, Consumer, KafkaException, TopicPartition

    consumer = Consumer({
        "bootstrap.servers": SERVERS, "client.id": "billing", "group.id": "billing", "log_level": 0,
        "auto.offset.reset": "latest" if flaw == "reset-to-latest" else "earliest", "auto.commit.interval.ms": 500,
        "enable.auto.commit": flaw != "commit-ahead", "session.timeout.ms": 10_000,
        "error_cb": lambda error: errors.append(error), **CONSUMER,
    })  # fmt: skip
    errors = []
    consumer.subscribe([TOPIC])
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
        TOPIC, bootstrap_servers=SERVERS, client_id="billing", group_id="billing", auto_offset_reset="earliest",
        auto_commit_interval_ms=500, session_timeout_ms=10_000, **CONSUMER,
    )  # fmt: skip
    while not stopping.is_set():
        consumer.poll(200)
    consumer.close()


def aiokafka_consume(flaw):
    import asyncio

    from aiokafka import AIOKafkaConsumer

    async def consume():
        settings = {"client_id": "billing", "group_id": "billing", "auto_offset_reset": "earliest"}
        async with AIOKafkaConsumer(TOPIC, bootstrap_servers=SERVERS, **settings) as consumer:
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
