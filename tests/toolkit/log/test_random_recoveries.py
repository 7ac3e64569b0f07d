"""Loses a controller majority at a random moment under load, and recovers from an older copy of the metadata log.

Afterwards, new writes must succeed and every acknowledged message must be present. This runs pykraft's servers, so a
seed fixes the actions but not their timing. test_recovery_rule.py tries many more scenarios on a model.
"""

import random
import shutil
import threading
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import count

import pytest

import pykraft
from pykraft.broker.metadata.followed_log import FollowedLog
from pykraft.cli.main import main
from pykraft.common.address import HostPort
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.testing import cluster, controller
from tests.support.profile import seeds
from tests.toolkit.log.disks import write_offsets, write_replica
from tests.toolkit.log.plain_client import DEADLINE_S, STEADY_QUORUM, PlainClient, until

SEEDS = seeds(2, nightly=25)
SESSION_MS = 1000


class Run:
    """Applies random operations and writes to a cluster, and tracks the acknowledged messages."""

    def __init__(self, c, draw):
        self.c, self.draw = c, draw
        self.client = PlainClient({key: each.port for key, each in c.brokers.items()}, timeout_s=5)
        self.topics, self.acknowledged = [], defaultdict(set)
        self._numbers = count()

    def running(self):
        return [key for key, each in self.c.brokers.items() if each.running]

    def write(self, topic):
        value = b"%d" % next(self._numbers)
        with suppress(OSError):
            if any(self.client.try_write(via, topic, value, 1000) for via in self.running()[:1]):
                self.acknowledged[topic].add(value)

    @contextmanager
    def producing(self):
        ended = threading.Event()

        def produce():
            while not ended.wait(0.05):
                self.write(random.choice(self.topics))

        with ThreadPoolExecutor() as threads:
            task = threads.submit(produce)
            try:
                yield
            finally:
                ended.set()
                task.result()

    def create_topic(self):
        name, replicas = f"t{len(self.topics)}", self.draw.sample([*self.c.brokers], self.draw.choice((2, 3)))
        self.client.create(self.running()[0], name, replicas)
        self.topics.append(name)

    def stop_broker(self):
        if len(self.running()) > 2:
            self.c.broker(self.draw.choice(self.running())).shut_down(DEADLINE_S)

    def start_brokers(self):
        for broker in self.c.brokers.values():
            if not broker.running:
                broker.start()
                broker.wait_unfenced(DEADLINE_S)

    def move_leaders(self):
        topic, via = self.draw.choice(self.topics), self.running()[0]
        replicas = self.client.wait_state(via, topic, bool, "it is known").replica_nodes
        for _ in range(3):
            replicas = [*replicas[1:], replicas[0]]
            self.client.reassign(via, topic, replicas)
            with suppress(OSError):
                self.client.elect(via, topic)

    def reassign(self):
        self.client.reassign(self.running()[0], self.draw.choice(self.topics), self.draw.sample([*self.c.brokers], 2))

    def act(self):
        others = self.create_topic, self.start_brokers, self.reassign
        self.draw.choice([*others, *[self.stop_broker, self.move_leaders] * 3])()
        for topic in self.topics:
            self.write(topic)


def save_broker(broker, directory, directory_id, whole_log):
    """Write a stopped broker's replicas to a data directory.

    If the metadata log `whole_log` is given, also write the part of it that the broker had fetched.
    """
    directory.mkdir()
    write_meta_properties(directory, MetaProperties(broker.cluster_id, broker.broker_id, directory_id))
    write_offsets(directory / "recovery-point-offset-checkpoint", {})
    for (topic_id, number), replica in broker.serve_clients().replicas.partitions.items():
        log = replica.log
        starts = {log.epoch_at(offset): offset for offset in reversed(range(log.end_offset + 1))}
        epochs = sorted(each for each in starts.items() if each[0] >= 0)
        write_replica(directory, f"{replica.topic}-{number}", topic_id, log.batches(0, log.end_offset), epochs)
    if whole_log is not None:
        end = whole_log.reader.place_of(broker.fetched_offset)
        (directory / METADATA_DIRECTORY).mkdir()
        (directory / METADATA_DIRECTORY / end.path.name).write_bytes(end.path.read_bytes()[: end.position])
    return directory


def formatted_again(directory, cluster_id, above_epoch):
    with controller(data_directory=directory, cluster_id=cluster_id) as c:
        while c.leader_epoch <= above_epoch:
            c.restart()
    return directory


def lose_the_majority(run, tmp_path):
    """Run random actions under load, then kill all nodes and keep the data of only one controller.

    Return the data directories to recover from, including the brokers', and that controller's node id.
    """
    c, draw = run.c, run.draw
    cluster_id, steps = c.cluster_id, draw.randrange(3, 7)
    survivor = next(each for each in c.controllers.values() if each is not c.leader)
    for _ in range(3):
        run.create_topic()
    survivor.wait(lambda image: len(image.topics_by_name) == 3, DEADLINE_S)
    survivor_ends = draw.choice([0, draw.randrange(steps)])
    with run.producing():
        for step in range(steps):
            if step == survivor_ends:
                survivor.kill()
            run.act()
        leader = c.leader
        epoch, last = leader.leader_epoch, leader.data_directory
        c.kill()
        for key in draw.sample(run.running(), len(run.running())):
            c.broker(key).kill()
    whole_log, has_copies = pykraft.open_log(last), draw.random() < 0.35
    left = [shutil.copytree(survivor.data_directory, tmp_path / "survivor")]
    for key in c.brokers:
        copied = whole_log if has_copies and draw.random() < 0.6 else None
        left.append(
            save_broker(c.broker(key), tmp_path / f"b{key}", whole_log.image().brokers[key].directories[0], copied)
        )
    if draw.random() < 0.12:
        left.append(formatted_again(tmp_path / "empty", cluster_id, epoch))
    return draw.sample(left, len(left)), survivor.node_id


@pytest.mark.integration
@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.expiry
def test_recovery_after_losing_a_controller_majority_keeps_all_acknowledged_messages(seed, tmp_path, capsys):
    with cluster(
        3,
        controllers=3,
        seed=seed + 1,
        broker_session_timeout_ms=SESSION_MS,
        replica_lag_time_max_ms=1000,
        **STEADY_QUORUM,
    ) as c:
        run, target = Run(c, random.Random(seed)), tmp_path / "recovered"
        left, node_id = lose_the_majority(run, tmp_path)
        code = main(["log", "recover", *map(str, left), "--to", str(target), "--node-id", str(node_id), "--json"])
        if tmp_path / "empty" in left:
            assert (code, target.exists()) == (2, False)
            return
        assert code == 0, capsys.readouterr().err
        with controller(data_directory=target, node_id=node_id, broker_session_timeout_ms=SESSION_MS) as new:
            known = new.read(lambda image: {*image.topics_by_name})
            assert {each for each in run.topics if run.acknowledged[each]} <= known
            # A broker that was down has missed the most, so it is the worst one to start first.
            for broker in sorted(c.brokers.values(), key=lambda each: each.fetched_offset):
                broker.controller = HostPort("127.0.0.1", int(new.address.rpartition(":")[2]))
                broker.controllers, broker.metadata_log = [broker.controller], FollowedLog()
                broker.start()
                broker.wait_unfenced(DEADLINE_S)
            for topic in sorted(known):
                run.client.write(1, topic, b"after")
                new.wait(lambda image, topic=topic: is_in_sync(image.topics_by_name[topic].partitions[0]), DEADLINE_S)
                stored = until(lambda topic=topic: run.client.read(1, topic), f"{topic} has messages")
                assert b"after" in stored
                assert run.acknowledged[topic] <= stored
            for broker in c.brokers.values():
                broker.kill()


def is_in_sync(state):
    return {*state.isr} == {*state.replicas}
