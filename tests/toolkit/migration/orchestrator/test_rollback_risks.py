"""Tests detecting unreplicated messages that a rollback could lose.

In these tests, broker 1 leads orders-0 in epoch 4, with end offset 100.
"""

import pytest

from pykraft.core.image.model import NO_LEADER, ZkMigrationState
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.toolkit.migration.orchestrator.observation.broker_views import BrokerView, PartitionView
from pykraft.toolkit.migration.orchestrator.observation.partitions import Partition
from pykraft.toolkit.migration.orchestrator.observation.rollback_risks import recoverable, unreplicated
from tests.toolkit.migration.images import image_of

KEY = ("orders", 0)
TOPIC_ID = bytes(range(16))


class Logs:
    def __init__(self, second_end):
        self._ends = {1: {KEY: 100}, 2: {} if second_end is None else {KEY: second_end}}

    async def end_offsets(self, broker_id, _leader_epochs):
        return self._ends[broker_id]


def view(leader_epoch, *, is_leader=False):
    return BrokerView(True, True, {KEY: PartitionView(leader_epoch, frozenset([1, 2]), is_leader)})


CASES = {
    "the new leader still follows": (2, view(4), 100, [], False),
    "the new leader has fallen behind": (2, view(4), 99, [], True),
    "both lead, and nothing was written since": (2, view(5, is_leader=True), 100, [], False),
    "both lead and take writes": (2, view(5, is_leader=True), 90, [], True),
    "the new leader has no metadata": (2, BrokerView(False, None, {}), None, [], True),
    "the new leader cannot be queried": (2, None, None, [], True),
    "the last leader has messages of its own": (NO_LEADER, view(5), 200, [], True),
    "the leader stays": (1, view(3), 50, [], False),
    "the leader's restart elects a replica that does not fetch": (1, view(3), 50, [1], True),
    "the leader's restart elects a replica that fetches": (1, view(4), 99, [1], False),
}


@pytest.mark.parametrize("name", CASES)
async def test_messages_are_reported_as_unreplicated_unless_the_next_leader_has_them(name, autojump_clock):
    leader, second, second_end, restarting, is_at_risk = CASES[name]
    image = image_of(ZkMigrationState.MIGRATION)
    image.apply(TopicRecord(name="orders", topic_id=TOPIC_ID), 10, 1)
    epoch = 4 if leader == 1 else 5
    image.apply(
        PartitionRecord(
            partition_id=0, topic_id=TOPIC_ID, replicas=[1, 2], isr=[1, 2], leader=leader, leader_epoch=epoch
        ),
        11,
        1,
    )
    views = {1: view(4, is_leader=True)} | ({} if second is None else {2: second})
    assert await unreplicated(Logs(second_end), image, views, restarting) == ({"orders-0": 1} if is_at_risk else {})


@pytest.mark.parametrize(("cut_off", "awaited"), [([], {"a-0": {2, 3}}), ([3], {"a-0": {2}}), ([1], {})])
def test_a_rollback_waits_for_a_lagging_follower_unless_it_or_its_leader_is_cut_off_from_the_controller(
    cut_off, awaited
):
    assert recoverable({"a-0": {2, 3}}, [Partition("a", 0, 1, [1, 2, 3], [1], 1)], cut_off) == awaited
