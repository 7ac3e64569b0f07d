"""Brokers are killed, restarted and reassigned at random: nothing acknowledged is lost, duplicated or reordered.

One seed runs in every build, and 50 with PYKRAFT_PROFILE=nightly. A seed fixes the faults, but not their timing.
"""

import os
import random
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from confluent_kafka import TopicPartition

from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.list_partition_reassignments_request import ListPartitionReassignmentsRequestData
from tests.waiting import until

NIGHTLY = os.environ.get("PYKRAFT_PROFILE") == "nightly"
PARTITIONS = 3
ROUNDS = 6 if NIGHTLY else 3
DEADLINE_S = 120


class Load:
    """An idempotent acks=all producer that numbers the messages of each partition, and a group of two consumers."""

    def __init__(self, clients, topic):
        self.sent = [0] * PARTITIONS
        self.acknowledged = [{} for _ in range(PARTITIONS)]
        """For each partition, the offset of each number."""
        self.received = [set() for _ in range(PARTITIONS)]
        """For each partition, (offset, number)."""
        self.errors = []
        self._sending = threading.Lock()
        self._is_sent = False
        self._clients, self._topic, self._is_done = clients, topic, threading.Event()

    @contextmanager
    def running(self):
        quick = {"topic.metadata.refresh.interval.ms": 200, "retry.backoff.max.ms": 100, "log_level": 0}
        producer = self._clients.confluent_producer(
            {"enable.idempotence": True, "acks": "all", "linger.ms": 2, "message.timeout.ms": 0, **quick}
        )
        group = {"session.timeout.ms": 3000, "heartbeat.interval.ms": 100, "auto.commit.interval.ms": 100, **quick}
        consumers = [self._clients.confluent_consumer({"fetch.error.backoff.ms": 20, **group}) for _ in range(2)]
        with ThreadPoolExecutor() as threads:
            tasks = [threads.submit(self._produce, producer), *(threads.submit(self._consume, c) for c in consumers)]
            try:
                yield
            finally:
                self._is_done.set()
                for task in tasks:
                    task.result()

    def stop_sending(self):
        with self._sending:
            self._is_sent = True

    def wait_flowing(self):
        """Wait until each partition has acknowledged a message that is sent from now on."""
        sent = list(self.sent)
        self.wait(lambda n: sent[n] in self.acknowledged[n], "new acknowledgements")

    def wait(self, condition, what):
        def state():
            return f"sent {self.sent}, acknowledged {[*map(len, self.acknowledged)]}, got {[*map(len, self.received)]}"

        def is_met():
            assert not self.errors
            return all(map(condition, range(PARTITIONS)))

        until(is_met, what, state, deadline_s=DEADLINE_S, poll_s=0.01)

    def _produce(self, producer):
        while not self._is_done.wait(0.003):
            with self._sending:
                for n in range(PARTITIONS):
                    if not self._is_sent and self.sent[n] - len(self.acknowledged[n]) < 500:
                        producer.produce(self._topic, str(self.sent[n]), partition=n, on_delivery=self._delivered)
                        self.sent[n] += 1
            producer.poll(0)

    def _delivered(self, error, message):
        if error:
            self.errors.append(error)
        else:
            self.acknowledged[message.partition()][int(message.value())] = message.offset()

    def _consume(self, consumer):
        consumer.subscribe([self._topic])
        while not self._is_done.is_set():
            for message in consumer.consume(1000, 0.05):
                if not message.error():
                    self.received[message.partition()].add((message.offset(), int(message.value())))


def reassign(target, topic, draw):
    partition = ReassignablePartition(draw.randrange(PARTITIONS), draw.sample(target.broker_ids, draw.choice((2, 3))))
    request = AlterPartitionReassignmentsRequestData(topics=[ReassignableTopic(name=topic, partitions=[partition])])
    response = target.send(target.healthy_ids[0], request, 0)
    assert not response.responses[0].partitions[0].error_code, response


def hurt(target, topic, draw, round_):
    """Stop the leader of a partition, often while a follower lags, and start it again sooner or later."""
    leader_id = target.wait_partition(topic, lambda each: each.leader_id > 0, draw.randrange(PARTITIONS)).leader_id
    leader = target.broker(leader_id)
    follower = target.broker(draw.choice([each for each in target.broker_ids if each != leader_id]))
    if round_ == 0 or draw.random() < 0.5:
        follower.pause_replication()
        time.sleep(draw.uniform(0.05, 0.3))
    is_killed = round_ == 0 or draw.random() < 0.7
    if is_killed:
        leader.kill()
    follower.resume_replication()
    if not is_killed:
        leader.shut_down()
    if draw.random() < 0.5:
        reassign(target, topic, draw)
    time.sleep(draw.choice((0, 0.3, 3.3)))
    leader.start()


def read_log(clients, topic):
    """Return the (offset, number) of each partition's messages."""
    consumer = clients.confluent_consumer({"group.id": f"{topic}-reader", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, n, 0) for n in range(PARTITIONS)])
    logs, ended = [[] for _ in range(PARTITIONS)], set()

    def is_read():
        for message in consumer.consume(10_000, 0.05):
            if not message.error():
                logs[message.partition()].append((message.offset(), int(message.value())))
            elif message.error().name() == "_PARTITION_EOF":
                ended.add(message.partition())
        return len(ended) == PARTITIONS

    until(is_read, "the end of the log", deadline_s=DEADLINE_S, poll_s=0)
    return logs


@pytest.mark.faults
def test_nothing_acknowledged_is_lost_duplicated_or_reordered(target, clients):
    run(target, clients, 0)


if NIGHTLY:

    @pytest.mark.faults
    @pytest.mark.pykraft_only
    @pytest.mark.parametrize("seed", range(1, 50))
    def test_more_seeds(target, clients, seed):
        run(target, clients, seed)


def run(target, clients, seed):
    draw = random.Random(seed)
    topic = target.create_topic(PARTITIONS, 3, configs={"min.insync.replicas": 2})
    if not target.is_kafka:  # A lost response makes the producer send a stored batch again.
        target.handle.on("Produce", truncate=0, every=100, times=None, optional=True)
    load = Load(clients, topic)
    with load.running():
        load.wait(lambda n: load.received[n], "the group's first messages")
        for round_ in range(ROUNDS):
            hurt(target, topic, draw, round_)
            reassign(target, topic, draw)
            load.wait_flowing()
        listing = ListPartitionReassignmentsRequestData(topics=None)
        until(lambda: not target.send(1, listing, 0).topics, "the end of all reassignments", deadline_s=DEADLINE_S)
        load.wait_flowing()  # The present leaders have then committed everything, so a reader sees the log's end.
        load.stop_sending()
        load.wait(lambda n: len(load.acknowledged[n]) == load.sent[n], "all acknowledgements")
        logs = read_log(clients, topic)
        for n, log in enumerate(logs):
            assert log == [(number, number) for number in range(load.sent[n])]
            assert [each for each in load.acknowledged[n].items() if each[1] not in (each[0], None)] == []
        load.wait(lambda n: load.received[n].issuperset(logs[n]), "the group has read everything")
    assert load.received == [set(log) for log in logs]
