"""A real broker restarts, with its messages, once the preflight's printed remedies are followed."""

import json
import re
import shlex
from contextlib import closing

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

from pykraft.cli.main import main
from pykraft.lab import tools
from pykraft.lab.facts import zookeeper_session
from tests.support.waiting import until

SHELL = "org.apache.zookeeper.ZooKeeperMainWithTlsSupportForKafka"
"""The class that `zookeeper-shell` runs."""
DEADLINE_S, MESSAGES = 120, 100
WRONG = {
    "/config/topics/orders": {"message.timestamp.type": "boom", "retention.ms": "-1"},
    "/config/topics/gone": {"retention.ms": "7d"},
    "/config/clients/<default>": {"producer_byte_rate": "1048576.0"},
}
CORRECTED = {"boom": "CreateTime", "1048576.0": "1048576"}
PLAN = "/admin/reassign_partitions"


def put(client, path, content):
    client.ensure_path(path)
    client.set(path, json.dumps(content).encode())


def follow(remedy, connect):
    """Run the remedy's commands as printed. The operator fills in CONNECT, and JSON with the corrected output."""
    printed = ""
    for command in re.findall(r"`zookeeper-shell CONNECT ([^`]*)`", remedy):
        shown = next((line for line in printed.splitlines() if line.startswith("{")), "")
        for wrong, right in CORRECTED.items():
            shown = shown.replace(wrong, right)
        words = [shown if word == "JSON" else word for word in shlex.split(command)]
        printed = tools.run(SHELL, "-server", connect, *words)


def stored_messages(broker):
    with closing(Consumer({"bootstrap.servers": broker.address, "group.id": "count", "log_level": 0})) as consumer:
        try:
            start, end = consumer.get_watermark_offsets(TopicPartition("orders", 0), timeout=5)
        except KafkaException:  # The partition has no leader yet.
            return None
    return end - start


def test_a_broker_restarts_only_after_the_remedies_of_the_preflight(lab, capsys):
    def blockers():
        capsys.readouterr()
        main(["migration", "preflight", "--zookeeper", zookeeper.address, "--json", "--accept", "no-properties"])
        return [each for each in json.loads(capsys.readouterr().out)["findings"] if each["severity"] == "blocker"]

    zookeeper = lab.zookeeper()
    broker = lab.zk_broker(0, zookeeper.address, extra={"auto.create.topics.enable": "true"})
    producer = Producer({"bootstrap.servers": broker.address, "log_level": 0})
    for _ in range(MESSAGES):
        producer.produce("orders", b"order", partition=0)
    assert producer.flush(DEADLINE_S) == 0
    with zookeeper_session(zookeeper.address) as client:
        for path, config in WRONG.items():
            put(client, path, {"version": 1, "config": config})
        client.create(PLAN, b'{"version":1,"partitions":[]}')  # The controller leaves an empty plan alone.

    found = blockers()
    assert {each["subject"] for each in found} == {*WRONG, PLAN}
    broker.stop()
    broker.process.start()
    assert broker.process.wait_exit(DEADLINE_S) == 1

    for finding in found:
        follow(finding["remedy"], zookeeper.address)
    broker.start()
    until(lambda: stored_messages(broker) == MESSAGES, "the broker has all messages", deadline_s=DEADLINE_S, poll_s=0.2)
    # The consumer has made the broker create __consumer_offsets, whose partitions are blockers until they have leaders.
    until(lambda: not blockers(), "the preflight finds no blocker", deadline_s=DEADLINE_S, poll_s=0.2)
