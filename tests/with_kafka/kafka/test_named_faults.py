"""Compares four faults on pykraft and Kafka: a failed log directory, an empty disk, a new broker, a rolling upgrade.

Each fault must leave the same kinds of record in both metadata logs, and give a client the same errors. The faults are
injected one after another, into one cluster of each implementation.
"""

import shutil
from contextlib import ExitStack, suppress

import pytest

import pykraft
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import HOST, free_port
from pykraft.lab.readiness import STARTED
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequestData,
)
from pykraft.testing import cluster
from tests.chaos.wire import directories, fetch, metadata, produce, send
from tests.support.waiting import until

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(1200)]

OLD, NEW = "3.8.1", "3.9.1"
DEADLINE_S = 120
SETTINGS = {
    "auto.leader.rebalance.enable": "false",
    "broker.session.timeout.ms": 30_000,
    "log.retention.ms": -1,  # The messages are dated 1970, so Kafka would delete them 30 s after a broker's start.
}
TOPICS = {"a": [1, 2], "b": [1, 2], "alone-a": [1], "alone-b": [1]}
"""The replicas of each topic. Broker 1 keeps `a` and `b` in different log directories, as it does the `alone-` pair."""


class Kafka:
    def __init__(self, stack, directory):
        self._lab, self._cluster_id, port = stack.enter_context(Lab(directory, OLD)), new_cluster_id(), free_port()
        self._voters, self._nodes = f"3000@{HOST}:{port}", {}
        node = self._lab.kraft_controller(
            3000, self._cluster_id, voters=self._voters, port=port, extra=SETTINGS, wait=False
        )
        self.data_directory = node.folder / "data"
        self._start(1, 2)

    def _directories(self, broker_id):
        return [self._lab.folder / f"broker-{broker_id}" / each for each in ("data", "more")]

    def _start(self, *ids, version=OLD):
        for broker_id in ids:
            paths = self._directories(broker_id)
            for path in paths:
                if not path.exists():
                    path.mkdir(parents=True)
                    write_meta_properties(path, MetaProperties(self._cluster_id, broker_id))
            # Kafka notices a failed directory when it writes there.
            extra = {"log.dirs": ",".join(map(str, paths)), "replica.high.watermark.checkpoint.interval.ms": 200}
            self._nodes[broker_id] = self._lab.kraft_broker(
                broker_id, self._cluster_id, self._voters, version=version, extra=SETTINGS | extra, wait=False
            )
        for path in ids:
            self._nodes[path].process.wait_log(STARTED, DEADLINE_S)

    def address(self, broker_id):
        return self._nodes[broker_id].address

    def fail_second_directory(self):
        path = self._directories(1)[1]
        path.rename(path.with_name("away"))
        path.touch()

    def empty_disk(self):
        self._nodes[1].stop(DEADLINE_S)
        first, second = self._directories(1)
        shutil.rmtree(first)
        second.unlink()
        self._start(1)

    def add_broker(self):
        self._start(3)

    def upgrade(self, broker_id):
        self._nodes[broker_id].stop(DEADLINE_S)
        self._start(broker_id, version=NEW)


class Pykraft:
    def __init__(self, stack):
        settings = {key.replace(".", "_"): value for key, value in SETTINGS.items()}
        self._c = stack.enter_context(cluster(2, release=OLD, log_dirs=2, **settings))
        self.data_directory = self._c.data_directory

    def address(self, broker_id):
        return self._c.broker(broker_id).address

    def fail_second_directory(self):
        self._c.inject("fail_log_dir", broker=1, directory=1)

    def empty_disk(self):
        self._c.inject("restart", broker=1, empty_disk=True)

    def add_broker(self):
        self._c.inject("add_broker")

    def upgrade(self, broker_id):
        self._c.inject("restart", broker=broker_id, release=NEW)


def observations(target):
    """Inject the four faults in turn. For each, return the record types that it caused and what a client then sees."""
    found, mark = {}, 0

    def image():
        return pykraft.open_log(target.data_directory).image()

    def states():
        return {name: topic.partitions[0] for name, topic in image().topics_by_name.items()}

    def wait(condition, what):
        def is_met():
            with suppress(OSError, LookupError):
                return condition()

        until(is_met, what, lambda: str(states()), deadline_s=DEADLINE_S, poll_s=0.5)

    def is_settled():
        """Whether all replicas are in sync and in registered directories, and brokers 1 and 2 know the leaders."""
        brokers = image().brokers
        return all(
            len(each.isr) == len(each.replicas)
            and all(each.directory(b) in brokers[b].directories for b in each.replicas)
            and all(metadata(target.address(b), name).topics[0].partitions[0].leader_id == each.leader for b in (1, 2))
            and (each.leader < 0 or not isinstance(fetch(target.address(each.leader), topic=name), str))
            for name, each in states().items()
        )

    def note(fault, seen):
        nonlocal mark
        records = [each for each in pykraft.open_log(target.data_directory).reader.records() if each.offset >= mark]
        mark = records[-1].offset + 1
        found[fault] = {type(each.message).__name__ for each in records} - {"NoOpRecord"}, seen

    def client_of_broker_1(topic):
        state = metadata(target.address(1), topic).topics[0].partitions[0]
        errors = produce(target.address(1), b"x", topic=topic), fetch(target.address(1), topic=topic)
        return *errors, state.error_code, state.leader_id, state.offline_replicas

    for name, replicas in TOPICS.items():
        topic = CreatableTopic(name, -1, -1, [CreatableReplicaAssignment(0, replicas)])
        assert not send(target.address(1), CreateTopicsRequestData([topic], 60_000), 7).topics[0].error_code
        wait(is_settled, f"topic {name}")
        assert produce(target.address(1), b"old", topic=name) == "NONE"
    healthy, failing = (topics for _, topics in directories(target.address(1)))
    note("set-up", None)

    target.fail_second_directory()
    wait(
        lambda: all(metadata(target.address(1), t).topics[0].partitions[0].leader_id != 1 for t in failing), "elections"
    )
    by_role = [sorted(each, key=lambda name: len(TOPICS[name])) for each in (healthy, failing)]
    errors = [code for code, _ in directories(target.address(1))]
    note("failed directory", (errors, [client_of_broker_1(name) for names in by_role for name in names]))

    target.empty_disk()
    wait(is_settled, "the return of broker 1")
    note("empty disk", [client_of_broker_1(name) for name in ("alone-a", "alone-b")])

    target.add_broker()
    wait(lambda: len(metadata(target.address(3), "a").brokers) == 3, "the new broker")
    note("added broker", (produce(target.address(3), b"x", topic="a"), fetch(target.address(3), topic="a")))

    for broker_id in (1, 2):
        target.upgrade(broker_id)
        wait(is_settled, f"the upgrade of broker {broker_id}")
    note("rolling upgrade", [produce(target.address(each), b"x", topic="a") for each in (1, 2)])
    return found


@pytest.fixture(scope="module")
def observed(tmp_path_factory):
    with ExitStack() as stack:
        own = observations(Pykraft(stack))
    with ExitStack() as stack:
        return own, observations(Kafka(stack, tmp_path_factory.mktemp("kafka")))


@pytest.mark.parametrize("fault", ["failed directory", "empty disk", "added broker", "rolling upgrade"])
def test_each_fault_has_the_same_effect_on_simulated_and_real_brokers(observed, fault):
    own, kafka = observed
    assert kafka[fault][0]
    assert own[fault] == kafka[fault]
