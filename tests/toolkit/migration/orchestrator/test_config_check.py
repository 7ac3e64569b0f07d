"""Tests the comparison of a KRaft-mode broker's topic configs with the log, and which steps such a finding blocks."""

import pytest

from pykraft.client.quorum import NodeRequestError
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import blocker
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK, Action, next_step, warnings
from pykraft.toolkit.migration.orchestrator.observation.config_check import ConfigCheck
from tests.toolkit.migration.histories import History
from tests.toolkit.migration.orchestrator.model_cluster import Cluster

RATIO = "min.cleanable.dirty.ratio"
RIGHT = {"orders": {RATIO: "0.5"}, "plain": {}}
STALE = RIGHT | {"plain": {"retention.ms": "1"}}


async def ids_for(check, *responses, has_zk_broker=True):
    """Return the ids of the findings if broker 2 gives these responses, and then repeats the last one."""
    history, left = History(), list(responses)
    history.add(FeatureLevelRecord("metadata.version", 21))
    history.add(RegisterBrokerRecord(broker_id=2, fenced=False))
    history.add(RegisterBrokerRecord(broker_id=1, is_migrating_zk_broker=has_zk_broker, fenced=not has_zk_broker))
    for topic in RIGHT:
        history.create(topic)
    history.configure("orders", RATIO, "0.50")

    async def read_image():
        return history.image

    async def read_overrides(broker_id, topics):
        assert broker_id == 2
        if (response := left.pop(0) if len(left) > 1 else left[0]) is None:
            raise NodeRequestError("refused")
        return {topic: response[topic] for topic in topics if topic in response}

    found = await check.findings(read_image, read_overrides)
    for each in found:
        is_wrong = each.id.startswith("wrong-config:")
        assert (each.code, each.severity) == (("wrong-config", "blocker") if is_wrong else ("not-compared", "warning"))
    return [each.id for each in found]


@pytest.mark.parametrize(
    ("responses", "expected"),
    [
        ([RIGHT], []),
        ([STALE, RIGHT], []),
        ([STALE], ["wrong-config:plain"]),
        ([RIGHT | {"orders": {}}], ["wrong-config:orders"]),
        ([RIGHT | {"orders": {RATIO: "0.6"}}], ["wrong-config:orders"]),
        ([{"plain": {}}], ["not-compared:topic-config:2"]),
        ([None], ["not-compared:topic-config:2"]),
    ],
)
async def test_a_config_is_reported_if_it_keeps_differing_in_meaning_or_cannot_be_read(
    responses, expected, autojump_clock
):
    assert await ids_for(ConfigCheck(), *responses) == expected


async def test_a_broker_is_queried_until_it_has_matched_the_log_once(autojump_clock):
    check = ConfigCheck()
    assert [len(await ids_for(check, each)) for each in (STALE, STALE, RIGHT, None)] == [1, 1, 0, 0]


async def test_a_broker_that_has_matched_is_compared_again_after_the_last_brokers_restart(autojump_clock):
    check = ConfigCheck()
    assert await ids_for(check, RIGHT) == []
    assert await ids_for(check, STALE, has_zk_broker=False) == ["wrong-config:plain"]


@pytest.mark.parametrize(
    ("phases", "steps", "action"),
    [
        (FORWARD[:3], 9, Action.WAIT),
        (FORWARD, 9, Action.WAIT),
        (FORWARD, 10, Action.CHANGE),
        (ROLLBACK, 9, Action.CHANGE),
    ],
)
def test_a_wrong_config_after_the_last_broker_blocks_unless_finalizing_has_begun(phases, steps, action):
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    state = cluster.facts(hazards=[blocker(Code.WRONG_CONFIG, "orders", "differs", "repair it")])
    assert next_step(state, phases).action is action


@pytest.mark.parametrize(
    ("phases", "steps", "down", "action"),
    [
        (FORWARD, 6, None, Action.WAIT),
        (FORWARD, 7, 0, Action.WAIT),
        (FORWARD[:2], 6, None, Action.DONE),
        (ROLLBACK, 7, None, Action.CHANGE),
        (ROLLBACK, 7, 0, Action.CHANGE),
    ],
)
def test_a_hazard_blocks_only_a_start_in_kraft_mode_and_is_otherwise_a_warning(phases, steps, down, action):
    cluster = Cluster()
    cluster.go(FORWARD, steps)
    cluster.down = cluster.due = down
    state = cluster.facts(hazards=[blocker(Code.WRONG_CONFIG, "orders", "differs", "repair it")])
    assert next_step(state, phases).action is action
    assert ("wrong-config:orders" in str(warnings(state, phases))) is (action is not Action.WAIT)
