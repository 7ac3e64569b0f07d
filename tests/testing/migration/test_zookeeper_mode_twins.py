"""In ZooKeeper mode, generated requests and edits of znodes have the same result in a simulation as on Apache Kafka."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from random import Random

import pytest

from pykraft import testing
from pykraft.common.polling import poll
from pykraft.testing.migration.zookeeper_sessions import FIRST_REBALANCE_S
from tests.testing.migration.tool_stories import Tool
from tests.testing.migration.twins import QUICK, TIMEOUT_S
from tests.testing.migration.zookeeper_stories import Stories

SETTLE_S = 20
CATCH_UP_S = 2
STEPS_PER_EVENT = 70


def seen_by(tool, pool):
    """Return all that a tool sees in ZooKeeper and at each running broker, by name."""
    described = {each.broker_id: pool.submit(tool.described, each) for each in tool.m.brokers if each.is_running}
    seen = tool.znodes()
    for path, content in seen.items():
        if path.replace("/brokers/topics/", "/admin/delete_topics/") in seen.keys() - {path}:
            content.pop("isrs", None)  # The reference lists this difference.
    for broker_id, answer in described.items():
        seen |= {(broker_id, key): value for key, value in answer.result().items()}
    return seen | {"events": tool.events()}


def lagging(seen):
    """Return the running replicas that are not in sync."""
    partitions = seen[1, "partitions"].items()
    return {
        (key, each)
        for key, (replicas, isr) in partitions
        for each in replicas
        if each in seen[1, "brokers"] and each not in isr
    }


class Twins:
    """Lets two tools take the same steps, and compares what they are told and what they then see."""

    def __init__(self, tools, pool):
        self.tools, self._pool, self._stuck = tools, pool, set()

    def both(self, function):
        return [*self._pool.map(function, self.tools)]

    def take(self, step):
        self.both(Tool.watch)
        one, other = self.both(step)
        assert one == other, step
        self.compare(step)
        return one["errors"]

    def compare(self, what, **ignored):
        def look():
            return [each | ignored for each in self.both(lambda tool: seen_by(tool, self._pool))]

        # An edit can keep a follower out of the ISR for good, which shows only in that it does not join.
        one, other = poll(look, CATCH_UP_S, until=lambda seen: seen[0] == seen[1] and lagging(seen[0]) <= self._stuck)
        if one != other:
            one, other = poll(look, SETTLE_S, until=lambda seen: seen[0] == seen[1])
        different = [key for key in one | other if one.get(key) != other.get(key)]
        assert {key: one.get(key) for key in different} == {key: other.get(key) for key in different}, what
        self._stuck = lagging(one)

    def elect_controller(self):
        """Cause an election, and wait until the new controller has checked the balance of the leaders."""

        def elect(tool):
            tool.zk.delete("/controller")
            tool.m.zookeeper.wait(lambda zk: "controller" in zk.get_children("/"), TIMEOUT_S)

        self.both(elect)
        time.sleep(FIRST_REBALANCE_S + 1)
        self.compare("an election", events=[])


def tell(twins, stories, steps):
    """Take generated steps, between which the last broker stops and starts. Return the errors that have occurred."""
    errors, last, taken = set(), stories.running[-1], 0
    while taken < steps:
        twins.elect_controller()
        if stories.rng.random() < 0.5 and last in stories.running:
            twins.both(lambda tool: tool.m.broker(last).stop())
            stories.running.remove(last)
            twins.elect_controller()  # By chance, that broker was the controller on one side only.
        elif last not in stories.running:
            rack = stories.pick([None, None, "b"])
            twins.both(lambda tool, rack=rack: tool.m.broker(last).restart(broker_rack=rack))
            stories.running.append(last)
        twins.compare(f"the brokers {stories.running} run", events=[])
        next_event = min(steps, taken + STEPS_PER_EVENT)
        while taken < next_event:
            for step in stories.steps():
                errors.update(twins.take(step))
                taken += 1
    return errors


def compare_clusters(tmp_path, seed, steps, *, release, brokers=2, **settings):
    with ExitStack() as stack:
        options = {
            "release": release,
            "brokers": brokers,
            "controlled_shutdown_retry_backoff_ms": 100,
            **QUICK,
            **settings,
        }
        clusters = [
            testing.kafka_migration(tmp_path / str(n), simulated=each, **options)
            for n, each in enumerate([True, False])
        ]
        tools = [stack.enter_context(closing(Tool(stack.enter_context(each)))) for each in clusters]
        stories = Stories(Random(seed), range(1, brokers + 1), has_acls=release != "3.4.1")
        return tell(Twins(tools, stack.enter_context(ThreadPoolExecutor(2 + 2 * brokers))), stories, steps)


@pytest.mark.kafka
@pytest.mark.nightly
@pytest.mark.parametrize(
    ("release", "seed", "options"),
    [
        *(("3.9.1", seed, {}) for seed in (2, 3, 4)),
        ("3.9.1", 5, {"brokers": 3, "broker_rack": "a"}),
        ("3.6.2", 6, {}),
        ("3.4.1", 7, {}),
    ],
    ids=lambda each: "" if isinstance(each, dict) else each,
)
def test_generated_stories_agree_with_kafka(tmp_path, release, seed, options):
    assert len(compare_clusters(tmp_path, seed, steps=500, release=release, **options)) > 12
