"""Follows the advice of `log diagnose` after outages with replaced disks in `cluster()`, and counts the messages."""

import random
from collections import defaultdict
from contextlib import contextmanager
from itertools import count, permutations

import pytest

from pykraft.testing import cluster
from tests.support.profile import seeds
from tests.support.situations import reached
from tests.toolkit.log.advised_operator import follow_advice, partition
from tests.toolkit.log.plain_client import DEADLINE_S, PlainClient

pytestmark = pytest.mark.integration
BROKERS = 1, 2, 3


class Site:
    """A cluster for `follow_advice`, which knows the committed messages that each broker's disks hold."""

    def __init__(self, c, topics, min_isr):
        self.c, self.log, self.topics, self._min_isr = c, c.leader.data_directory, topics, min_isr
        self.replaced, self.saved = set(), defaultdict(set)
        self._to_empty, self._held, self._numbers = set(), defaultdict(set), count()
        for name, replicas in topics.items():
            c.create_topic(name, assignments=[replicas], configs={"min.insync.replicas": min(min_isr, len(replicas))})

    def write(self):
        for topic, replicas in self.topics.items():
            state = partition(self, topic)
            if state.leader > 0 and len(state.isr) >= min(self._min_isr, len(replicas)):
                value = self.c.produce(topic, str(next(self._numbers))).value
                for key in state.isr:
                    self._held[topic, key].add(value)

    def replace_disks(self, key):
        self.replaced.add(key)
        self._to_empty.add(key)
        for topic in self.topics:
            self._held[topic, key].clear()

    def on_disks(self, topic):
        """Return the messages that the disks hold, except for those that a running follower is already deleting."""
        leader = partition(self, topic).leader
        holders = [key for key in BROKERS if leader in (-1, key) or not self.is_running(key)]
        return set().union(*(self._held[topic, key] for key in holders))

    def served(self, topic):
        return {each.value for each in self.c.records(topic, timeout_s=DEADLINE_S)}

    def is_running(self, key):
        return self.c.broker(key).running

    def start(self, key):
        self.c.inject("start", broker=key, empty_disk=key in self._to_empty)
        self._to_empty.discard(key)
        self.c.wait(lambda image: not image.brokers[key].fenced, DEADLINE_S)

    def stop(self, key):
        if self.is_running(key):
            self.c.broker(key).shut_down()
        self.c.wait(lambda image: image.brokers[key].fenced, DEADLINE_S)

    def copy(self, key):
        assert not self.is_running(key)
        for topic in self.topics:
            self.saved[topic] |= self._held[topic, key]

    def elect(self, topic, *, is_unclean):
        self.c.wait(lambda image: self._is_assigned(image.topics_by_name[topic].partitions[0], image), DEADLINE_S)
        via = next(filter(self.is_running, BROKERS))
        PlainClient({via: self.c.broker(via).port}).elect(via, topic, is_unclean=is_unclean)

    @staticmethod
    def _is_assigned(state, image):
        brokers = (image.brokers[key] for key in state.replicas)
        return all(each.fenced or each.has_online_directory(state.directory(each.id)) for each in brokers)


@contextmanager
def site_with(topics, release="3.9", min_isr=1):
    timeouts = {"broker_session_timeout_ms": 120_000, "replica_lag_time_max_ms": 120_000}
    with cluster(BROKERS, release=release, broker_heartbeat_interval_ms=50, **timeouts) as c:
        yield Site(c, topics, min_isr)


def stop_in_turn(site, order):
    for key in order:
        site.write()
        site.stop(key)


@pytest.mark.reaches("stop", "unclean election", "copy", "no other replica")
def test_the_advice_loses_no_committed_message_that_a_disk_still_held():
    for seed in seeds(40, nightly=300):
        draw = random.Random(seed)
        topics = {name: draw.sample(BROKERS, draw.choice([1, 2, 2, 3, 3])) for name in "abc"}
        with site_with(topics, draw.choice(["3.6", "3.9", "3.9", "4.1"]), draw.choice([1, 1, 2])) as site:
            stopped = draw.sample(BROKERS, draw.choice([2, 3, 3]))
            stop_in_turn(site, stopped)
            for key in {stopped[-1], draw.choice(stopped)} if draw.random() < 0.8 else ():
                site.replace_disks(key)
            for key in draw.sample(stopped, draw.randint(0, 2)):
                site.start(key)
            held = {topic: site.on_disks(topic) for topic in topics}
            advice = " ".join(follow_advice(site))
            for topic in topics:
                assert held[topic] <= site.served(topic) | site.saved[topic], (seed, topic, advice)
        reached("stop", " now" in advice)
        reached("unclean election", site.replaced and "most complete" in advice)
        reached("copy", any(site.saved.values()))
        reached("no other replica", site.replaced and "no other replica" in advice)


@pytest.mark.parametrize("is_back", [False, True])
def test_the_most_complete_of_the_stale_followers_is_elected_wherever_it_is_in_the_replica_list(is_back):
    topics = {"-".join(map(str, each)): [*each] for each in permutations(BROKERS)}
    with site_with(topics) as site:
        stop_in_turn(site, [2, 3, 1])
        site.replace_disks(1)
        for key in (2, 1) if is_back else ():
            site.start(key)
        follow_advice(site)
        assert {topic: len(site.served(topic)) for topic in topics} == dict.fromkeys(topics, 2)
