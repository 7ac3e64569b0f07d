"""Wraps several Kafka client libraries in one interface for the test application.

The clients keep their default settings, except for deliberate flaws and a short session timeout. `producer` creates a
new producer, either safe or flawed. `send` writes to the topic `invoices`, and `poll` returns (partition, offset,
value) tuples from `orders`. `send` and `commit` return whether they succeeded. The Python wrappers also implement
consumer flaws, and count partition `revocations`.
"""

import os
import subprocess
import threading
import time

SERVERS = os.environ["KAFKA_BOOTSTRAP_SERVERS"]
UNSAFE = ("acks-1", "no-idempotence", "gives-up", "pipelines")


def offset_reset(flaw):
    return "latest" if flaw == "begins-at-end" else "earliest"


class Confluent:
    def __init__(self, flaw):
        import confluent_kafka

        self.flaw = flaw
        self.revocations = 0
        self.kafka, self.writer, self.reader = confluent_kafka, None, None
        self.common = {"bootstrap.servers": SERVERS, "log_level": 0}

    def producer(self, name, flaw):
        flawed = {"acks-1": {"acks": 1}, "gives-up": {"retries": 0}, "pipelines": {"batch.num.messages": 1}}
        settings = {"client.id": name, "enable.idempotence": flaw not in UNSAFE}
        self.writer = self.kafka.Producer(self.common | settings | flawed.get(flaw, {}))

    def send_without_waiting(self, key, value):
        self.writer.produce("invoices", value, key)

    def send(self, key, value, timeout_ms):
        errors, deadline_s = [], time.monotonic() + timeout_ms / 1000
        self.writer.produce("invoices", value, key, on_delivery=lambda error, _: errors.append(error))
        while not errors and time.monotonic() < deadline_s:
            self.writer.poll(0.1)
        return bool(errors) and errors[0] is None

    def poll(self):
        if self.reader is None:
            group = {"group.id": "billing", "session.timeout.ms": 6000, "heartbeat.interval.ms": 1000}
            offsets = {
                "enable.auto.commit": self.flaw == "commits-by-timer",
                "auto.offset.reset": offset_reset(self.flaw),
            }
            self.reader = self.kafka.Consumer(self.common | group | offsets)
            self.reader.subscribe(["orders"], on_revoke=self.on_revoke)
        return [(m.partition(), m.offset(), m.value().decode()) for m in self.reader.consume(20, 0.2) if not m.error()]

    def on_revoke(self, _, partitions):
        self.revocations += bool(partitions)

    def commit(self, offsets):
        places = [self.kafka.TopicPartition("orders", *each) for each in offsets.items()]
        try:
            return not any(each.error for each in self.reader.commit(offsets=places, asynchronous=False))
        except self.kafka.KafkaException:
            return False

    def close(self):
        if self.reader is not None:
            self.reader.close()


class Aiokafka:
    def __init__(self, flaw):
        import asyncio

        import aiokafka

        outer = self

        class Listener(aiokafka.ConsumerRebalanceListener):
            def on_partitions_revoked(self, partitions):
                outer.revocations += bool(partitions)

            def on_partitions_assigned(self, _):
                pass

        self.flaw = flaw
        self.revocations = 0
        self.listener = Listener()
        self.kafka, self.writer, self.reader, loop = aiokafka, None, None, asyncio.new_event_loop()
        self.run = lambda task, timeout_s=None: asyncio.run_coroutine_threadsafe(task, loop).result(timeout_s)
        threading.Thread(target=loop.run_forever, daemon=True).start()

    async def started(self, kind, *topics, **settings):
        client = kind(bootstrap_servers=SERVERS, **settings)
        if topics:
            client.subscribe(topics, listener=self.listener)
        await client.start()
        return client

    def succeeds(self, task, timeout_s=None):
        try:
            self.run(task, timeout_s)
        except self.kafka.errors.KafkaError, TimeoutError:
            return False
        return True

    def producer(self, name, flaw):
        if self.writer is not None:
            self.run(self.writer.stop())
        settings = {"acks": 1 if flaw == "acks-1" else "all", "enable_idempotence": flaw not in UNSAFE}
        settings |= {"request_timeout_ms": 1500} if flaw == "gives-up" else {}
        self.writer = self.run(self.started(self.kafka.AIOKafkaProducer, client_id=name, **settings))

    def send(self, key, value, timeout_ms):
        return self.succeeds(self.writer.send_and_wait("invoices", value.encode(), key.encode()), timeout_ms / 1000)

    def poll(self):
        if self.reader is None:
            group = {"group_id": "billing", "session_timeout_ms": 6000, "heartbeat_interval_ms": 1000}
            offsets = {
                "enable_auto_commit": self.flaw == "commits-by-timer",
                "auto_offset_reset": offset_reset(self.flaw),
            }
            self.reader = self.run(self.started(self.kafka.AIOKafkaConsumer, "orders", **group, **offsets))
        batches = self.run(self.reader.getmany(timeout_ms=200, max_records=20))
        return [(m.partition, m.offset, m.value.decode()) for each in batches.values() for m in each]

    def commit(self, offsets):
        """Commit only the assigned partitions, because aiokafka refuses a commit that names any other."""
        own = {place: offsets[place.partition] for place in self.reader.assignment() if place.partition in offsets}
        return bool(own) and self.succeeds(self.reader.commit(own))

    def close(self):
        for each in filter(None, (self.writer, self.reader)):
            self.run(each.stop())


class Remote:
    """Drives a Kafka client in a subprocess, which reads one call per line and replies `ok RESULTS` or `error`."""

    def __init__(self, command):
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1)

    def call(self, *words):
        self.process.stdin.write(" ".join(map(str, words)) + "\n")
        status, *results = self.process.stdout.readline().split()
        return status == "ok", results

    def producer(self, name, flaw):
        while not self.call("producer", name, flaw if flaw in UNSAFE else "safe")[0]:
            time.sleep(0.5)

    def send(self, key, value, timeout_ms):
        return self.call("send", key, value, timeout_ms)[0]

    def poll(self):
        records = (each.split(":") for each in self.call("poll")[1])
        return [(int(partition), int(offset), value) for partition, offset, value in records]

    def commit(self, offsets):
        return self.call("commit", *(f"{partition}:{each}" for partition, each in offsets.items()))[0]

    def close(self):
        self.process.communicate()


def library(words, flaw):
    kind = {"confluent": Confluent, "aiokafka": Aiokafka}.get(words[0])
    return kind(flaw) if kind else Remote(words)
