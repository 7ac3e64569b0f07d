"""Counts the messages on Kafka's brokers after the advice of `log diagnose`, and beside a replay of their log."""

import re
import shlex
import shutil
from pathlib import Path

from pykraft import open_log
from pykraft.broker.storage.record_batch import decode_records, split_batches
from pykraft.cli.main import main
from pykraft.lab.cluster import Lab
from pykraft.testing import kafka_cluster
from pykraft.testing.real_kafka import _format
from tests.client_libraries.raw_records import batch, produce
from tests.support.command import started
from tests.toolkit.log.advised_operator import follow_advice, partition
from tests.toolkit.log.plain_client import DEADLINE_S, PlainClient, until

GUIDE = Path(__file__).parents[3] / "docs/replay.md"
MESSAGES = {b"%d" % number for number in range(100)}
QUICK = {"broker_heartbeat_interval_ms": 200}


class Site:
    """Kafka's brokers 2 and 3 and Kafka's controller, with the topic `orders`. It serves `follow_advice`."""

    def __init__(self, kafka, min_isr):
        self.brokers, self.log, self.replaced = (
            dict(enumerate(kafka.brokers, 2)),
            kafka.controller.folder / "data",
            set(),
        )
        self.saved = set()
        self.client = PlainClient({key: each.port for key, each in self.brokers.items()})
        self.client.create(2, "orders", [2, 3], min_isr)
        records = batch(*MESSAGES)
        until(lambda: not produce(self.client, "orders", records, via=2).error_code, "the messages are written")

    def is_running(self, key):
        return self.brokers[key].is_running

    def start(self, key):
        self.brokers[key].start()

    def stop(self, key):
        if self.is_running(key):
            self.brokers[key].stop()
        until(lambda: open_log(self.log).image().brokers[key].fenced, f"broker {key} is fenced")

    def copy(self, key):
        for segment in self.brokers[key].folder.glob("data/orders-0/*.log"):
            self.saved |= {
                record.value for each in split_batches(segment.read_bytes()) for record in decode_records(each)
            }

    def elect(self, topic, *, is_unclean):
        self.client.elect(next(filter(self.is_running, self.brokers)), topic, is_unclean=is_unclean)


def test_the_advice_keeps_the_messages_of_a_follower_when_the_last_in_sync_replica_is_back_empty(tmp_path):
    """In Kafka, the empty broker's AssignReplicasToDirs races with its unfencing, which elects it if that comes second.

    The messages then survive only in the advised copy. Otherwise the advised election keeps them in the topic.
    """
    with kafka_cluster(tmp_path, brokers=2, controller="kafka", **QUICK) as kafka:
        site = Site(kafka, min_isr=1)
        site.stop(3)
        site.stop(2)
        data = site.brokers[2].folder / "data"
        cluster_id = re.search("cluster.id=(.*)", (data / "meta.properties").read_text())[1]
        shutil.rmtree(data)
        _format(data, cluster_id, 2)
        site.replaced.add(2)
        site.start(2)
        is_empty_broker_elected = partition(site, "orders").leader == 2

        follow_advice(site)

        site.client.wait_state(3, "orders", lambda state: len(state.isr_nodes) == 2, "both are in sync")
        assert (site.saved if is_empty_broker_elected else site.client.read(3, "orders")) == MESSAGES


def test_a_broker_of_a_replay_takes_no_part_in_the_recorded_cluster(tmp_path):
    """The replay's broker has the id of the live follower, for which the live leader would take it."""
    copy, words = (
        tmp_path / "copy",
        shlex.split(re.search("^pykraft (log serve .*)", GUIDE.read_text(), re.MULTILINE)[1]),
    )
    with kafka_cluster(tmp_path / "live", brokers=2, controller="kafka", **QUICK) as kafka:
        site = Site(kafka, min_isr=2)
        assert main(["log", "fetch", "--bootstrap-controller", kafka.controller.address, "--to", str(copy)]) == 0
        own = {"/var/kafka/metadata": copy, "127.0.0.1:9093": "127.0.0.1:0"}
        with started(*(own.get(word, word) for word in words)) as replay, Lab(tmp_path / "test") as lab:
            ready = replay.ready
            _format(lab.folder / "broker-3/data", ready["cluster_id"], 3)
            twin = lab.kraft_broker(3, ready["cluster_id"], f"{ready['node_id']}@{ready['listener']}")
            twin.process.wait_log("Added fetcher to broker 2", DEADLINE_S)
            site.brokers[3].process.pause()
            try:
                response = produce(site.client, "orders", batch(b"last"), via=2, timeout_ms=2000)
            finally:
                site.brokers[3].process.resume()
            copied = sum(each.stat().st_size for each in twin.folder.glob("data/orders-0/*.log"))
        assert (bool(response.error_code), copied) == (True, 0)
