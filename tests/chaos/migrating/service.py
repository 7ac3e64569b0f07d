"""A service that copies `orders` to `invoices`, or a producer, for runs with a migration: `service.py KIND`.

It knows nothing of pykraft. The last three kinds do not survive a migration.
"""

import json
import os
import signal
import sys
import threading
import time
from itertools import count

from confluent_kafka import Consumer, KafkaException, Producer
from kazoo.client import KazooClient

SERVERS = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
TOPIC_WAIT_S = float(os.environ.get("TOPIC_WAIT_S", "3"))
stopping = threading.Event()


def fail(reason):
    sys.stderr.write(f"{reason}\n")
    os._exit(1)


def zookeeper():
    client = KazooClient(os.environ["KAFKA_ZOOKEEPER_CONNECT"])
    client.start()
    return client


def clients(servers, **of_producer):
    common = {"bootstrap.servers": servers, "client.id": "billing", "log_level": 0}
    group = {"group.id": "billing", "auto.offset.reset": "earliest", "enable.auto.commit": False}
    consumer = Consumer(common | group | {"session.timeout.ms": 6000, "heartbeat.interval.ms": 1000})
    consumer.subscribe(["orders"])
    return consumer, Producer(common | {"enable.idempotence": True} | of_producer)


def batches(consumer):
    while not stopping.is_set():
        if messages := [each for each in consumer.consume(100, 0.1) if not each.error()]:
            yield messages
    consumer.close()


def correct(servers=SERVERS):
    consumer, producer = clients(servers)
    for messages in batches(consumer):
        for each in messages:
            producer.produce("invoices", each.value(), on_delivery=lambda error, _: error and fail(error))
        producer.flush()
        consumer.commit()


def one_address():
    correct(SERVERS.split(",")[0])


def no_retries():
    def report(error, _):
        if error:
            sys.stderr.write(f"not sent: {error}\n")

    settings = {"bootstrap.servers": SERVERS, "client.id": "shop", "retries": 0, "linger.ms": 0, "log_level": 0}
    producer = Producer(settings)
    for number in count():
        if stopping.wait(0.005):
            break
        producer.produce("orders", str(number), str(number), on_delivery=report)
        producer.poll(0)
    producer.flush(5)


def brokers_from_zookeeper():
    client = zookeeper()
    brokers = [json.loads(client.get(f"/brokers/ids/{each}")[0]) for each in client.get_children("/brokers/ids")]
    if not brokers:
        fail("/brokers/ids has no brokers")
    sys.stderr.write(f"found {len(brokers)} brokers\n")
    correct(",".join(each["endpoints"][0].partition("://")[2] for each in brokers))


def topics_through_zookeeper():
    def create_topics():
        client = zookeeper()
        watcher = Producer({"bootstrap.servers": SERVERS, "client.id": "tenants", "log_level": 0})
        for number in count():
            name = f"tenant-{os.getpid()}-{number}"
            client.create(f"/config/topics/{name}", b'{"version":1,"config":{}}')
            client.create(f"/brokers/topics/{name}", b'{"version":1,"partitions":{"0":[1,2,3]}}')
            misses = 0
            while True:
                time.sleep(0.5)
                try:
                    if name in watcher.list_topics(timeout=2).topics:
                        break
                except KafkaException:  # Only a broker's response shows that the topic is absent.
                    continue
                if (misses := misses + 1) * 0.5 >= TOPIC_WAIT_S:
                    fail(f"topic {name} has not appeared")

    threading.Thread(target=create_topics, daemon=True).start()
    correct()


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    threading.excepthook = lambda failure: fail(repr(failure.exc_value))
    globals()[sys.argv[1].replace("-", "_")]()
