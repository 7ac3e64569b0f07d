"""A librdkafka client with default settings: `librdkafka.py SERVERS NAME`, where NAME is the topic and group.

It lists topics, produces, consumes and commits, and prints each completed step. Finally it writes a record with each
compression type.
"""

import sys

from confluent_kafka import Consumer, Producer, TopicPartition

servers, name = sys.argv[1:]
common = {"bootstrap.servers": servers, "log_level": 0}
values = [b"first", bytes(100_000), b"last"]


def done(step):
    sys.stdout.write(f"{step}\n")
    sys.stdout.flush()


producer = Producer(common)
assert len(producer.list_topics().topics[name].partitions) == 2
done("list")

errors = []
for number, value in enumerate(values):
    producer.produce(name, value, partition=number % 2, on_delivery=lambda error, _: errors.append(error))
    producer.flush()
assert not any(errors)
done("produce")

consumer = Consumer(common | {"group.id": name, "auto.offset.reset": "earliest"})
consumer.subscribe([name])
received = []
while len(received) < len(values):
    if not (record := consumer.poll()).error():
        received.append(record.value())
assert sorted(received) == sorted(values)
done("consume")

consumer.commit(offsets=consumer.position(consumer.assignment()), asynchronous=False)
assert [place.offset for place in consumer.committed([TopicPartition(name, 0), TopicPartition(name, 1)])] == [2, 1]
done("commit")
consumer.poll(3.5)  # Until a heartbeat.
consumer.close()

for compression in "gzip", "snappy", "lz4", "zstd":
    producer = Producer(common | {"compression.type": compression})
    producer.produce(name, bytes(100_000))
    producer.flush()
