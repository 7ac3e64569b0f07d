"""Measures which znodes a real ZooKeeper-mode broker reads to apply each kind of change.

`pykraft/core/migration/held_changes.py` rests on this list: while ZooKeeper is down, a change with a read blocks the
broker or its transaction coordinator. Broker 2 reaches ZooKeeper through a proxy that records its requests. The proxy
drops the events of watches, so that the controller's requests are the only cause of a read.
"""

import time
from itertools import count

import pytest

from pykraft import testing
from tests.support.profile import chosen
from tests.support.relays import watchless_zookeeper
from tests.support.waiting import until

TIMEOUT_S = 120
QUIET_S = 0.3
"""How long a change is watched for reads in background threads. A later read counts against the next change."""
PING = 11
TRANSACTIONS = "__transaction_state"
TOPICS = "orders", "__consumer_offsets", TRANSACTIONS
CONFIGS = {f"/config/topics/{name}" for name in TOPICS}
PARTITION_COUNT = {f"/brokers/topics/{TRANSACTIONS}"}
NOTHING = set()


def changes(m):
    """Make one change after the other, and yield its description and the znodes that broker 2 reads for it."""
    c = m.controller

    def wait_for(leader, isr):
        def is_reached(image):
            states = [image.topics_by_name[name].partitions[0] for name in TOPICS]
            return all((state.leader, set(state.isr)) == (leader, isr) for state in states)

        c.wait(is_reached, TIMEOUT_S)

    def assign(*replicas):
        for name in TOPICS:
            c.reassign(name, 0, replicas)

    def elect(leader):
        assign(leader, 3 - leader)
        for name in TOPICS:
            c.elect_leader(name, 0)

    for name in TOPICS:
        c.create_topic(name, assignments=[[1]])
    yield "topics are created on another broker", NOTHING
    assign(1, 2)
    wait_for(1, {1, 2})
    yield "it gets replicas (held)", CONFIGS
    c.create_topic("own", assignments=[[2]])
    yield "it gets a topic (held)", {"/config/topics/own"}
    c.create_partitions("own", 2, assignments=[[2]])
    yield "it gets a partition (held)", {"/config/topics/own"}
    c.delete_topic("own")
    yield "its topic is deleted", NOTHING
    elect(2)
    yield "it replaces working leaders (held for the transaction coordinator)", PARTITION_COUNT
    c.fence(1, hold=True)
    wait_for(2, {2})
    yield "its follower is fenced", NOTHING
    c.unfence(1)
    wait_for(2, {1, 2})
    yield "its follower returns", NOTHING
    before = c.mark()
    c.restart()
    c.wait_request("LeaderAndIsr", broker=2, since=before, timeout_s=TIMEOUT_S)
    yield "a new controller sends the full metadata", NOTHING
    elect(1)
    yield "it resigns", NOTHING
    c.fence(2, hold=True)
    wait_for(1, {1})
    c.unfence(2)
    wait_for(1, {1, 2})
    yield "it is fenced and returns", NOTHING
    c.fence(1, hold=True)
    wait_for(2, {2})
    yield "it replaces dead leaders (not held, since no coordinator works)", PARTITION_COUNT
    c.unfence(1)
    wait_for(2, {1, 2})
    assign(1)
    wait_for(1, {1})
    yield "it loses the replicas that it leads", NOTHING
    assign(2)
    wait_for(2, {2})
    yield "it takes over the replicas of working leaders (held)", CONFIGS | PARTITION_COUNT
    assign(2, 1)
    wait_for(2, {1, 2})
    elect(1)
    yield "another broker gets replicas and is elected", NOTHING
    m.broker(1).stop()
    wait_for(2, {2})
    yield "it replaces stopping leaders (not held, since their coordinator ends)", PARTITION_COUNT
    for name in TOPICS:
        c.delete_topic(name)
    yield "the topics that it leads are deleted", NOTHING


class Recorder:
    """Collects the paths in broker 2's requests to ZooKeeper."""

    def __init__(self):
        self._paths, self._barriers = set(), count()
        self._active_at_s = 0

    def on_request(self, code, body):
        if code != PING:
            path = body[4 : 4 + int.from_bytes(body[:4])].decode(errors="replace")
            self._paths.add(path if path.startswith("/") else f"operation {code}")
            self._active_at_s = time.monotonic()

    def take(self, controller, expected):
        """Wait until the broker has applied all changes and has read `expected`. Return all paths since last time."""
        barrier = f"barrier{next(self._barriers)}"
        controller.create_topic(barrier, assignments=[[2]])
        is_answered = {"topic_states": {"topic_name": barrier}, "when": lambda request: request.response is not None}
        controller.wait_request("LeaderAndIsr", broker=2, timeout_s=TIMEOUT_S, **is_answered)
        own = {f"/config/topics/{barrier}"}
        until(lambda: self._paths >= expected | own, f"the reads {expected}", self._paths.__str__, deadline_s=TIMEOUT_S)
        until(lambda: time.monotonic() - self._active_at_s > QUIET_S, "the reads end", deadline_s=TIMEOUT_S)
        paths, self._paths = self._paths, set()
        return paths - own


@pytest.mark.nightly
@pytest.mark.parametrize("release", chosen("3.9.1", nightly=["3.4.1"]))
def test_a_control_request_makes_a_broker_read_only_the_listed_znodes(release, tmp_path):
    recorder = Recorder()
    settings = {"transaction_state_log_num_partitions": 1, "offsets_topic_num_partitions": 1}
    with (
        testing.kafka_migration(tmp_path, release=release, **settings) as m,
        watchless_zookeeper(m.zookeeper.port, recorder.on_request) as address,
    ):
        m.controllers.restart("migration")
        m.broker(1).restart("migration")
        nodes = m._stages.nodes  # The fixture has no option for one broker's address of ZooKeeper.
        nodes.on_restart = lambda node_id: nodes.change_broker(node_id, None, {"zookeeper.connect": address})
        m.broker(2).restart("migration", wait=False)
        m.controller.migration.wait("DUAL_WRITE", timeout_s=TIMEOUT_S)
        # Broker 2 has no replica, so the copy need not wait for its restart.
        m.controller.wait(lambda image: sum(not each.fenced for each in image.brokers.values()) == 2, TIMEOUT_S)
        recorder.take(m.controller, NOTHING)
        unlisted = {change: recorder.take(m.controller, listed) - listed for change, listed in changes(m)}
        m.broker(2).kill()
    assert {change: paths for change, paths in unlisted.items() if paths} == {}
