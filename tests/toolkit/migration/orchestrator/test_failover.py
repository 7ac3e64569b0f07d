"""A rollback restarts no broker before the brokers follow the ZooKeeper-mode controller."""

from itertools import cycle

import pytest

from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK, Action, next_step
from pykraft.toolkit.migration.orchestrator.observation.failover import brokers_not_following
from tests.toolkit.migration.behaviour.scripted_broker import ScriptedBroker
from tests.toolkit.migration.orchestrator.model_cluster import Cluster


@pytest.mark.parametrize(("named", "behind"), [([2], []), ([2, 2, 2, 3], [1]), ([-1], [1])])
async def test_a_broker_that_reports_another_controller_id_is_listed_as_not_following(nursery, named, behind):
    broker = ScriptedBroker()
    broker.controller_ids = cycle(named)
    target = await broker.start(nursery)
    assert await brokers_not_following(target.brokers, 2, None) == behind


async def test_a_broker_without_a_usable_listener_does_not_hold_up_the_rollback(nursery):
    broker = ScriptedBroker()
    target = await broker.start(nursery)
    assert await brokers_not_following({1: {"INTERNAL": target.brokers[1]["INTERNAL"]}}, 2, None) == []
    assert broker.requests == []


def test_a_rollback_waits_until_brokers_have_metadata_from_the_zookeeper_controller():
    cluster = Cluster()
    cluster.go(FORWARD, 6)
    while (step := next_step(cluster.facts(), ROLLBACK)).action is not Action.RELEASE:
        cluster.execute(step)
    cluster.execute(step)
    assert next_step(cluster.facts(), ROLLBACK).action is Action.CHANGE
    step = next_step(cluster.facts(behind=[2]), ROLLBACK)
    assert step.action is Action.WAIT
    assert step.reasons == ("broker 2 has not received metadata from the ZooKeeper-mode controller yet",)
