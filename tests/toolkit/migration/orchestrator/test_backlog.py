"""A long wait for under-replicated partitions advises a leader restart only if no replicas join the ISR."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
import trio

from pykraft.toolkit.migration.orchestrator import migrate
from pykraft.toolkit.migration.orchestrator.decisions.steps import FINALIZED, FORWARD
from pykraft.toolkit.migration.orchestrator.progress import Progress
from pykraft.toolkit.migration.orchestrator.runner import Outcome, Runner, approve_all
from tests.toolkit.migration.orchestrator.model_cluster import Cluster

pytestmark = pytest.mark.parametrize(
    ("backlog_after", "is_stuck"),
    [
        pytest.param(lambda polls: 50 - polls, False, id="shrinks"),
        pytest.param(lambda polls: 50 - polls // 4, False, id="shrinks slowly"),
        pytest.param(lambda polls: 50 - polls if polls else 1, False, id="shrinks after a peak"),
        pytest.param(lambda polls: 2 if polls == 1 else 50 - polls, False, id="shrinks a second time"),
        pytest.param(lambda polls: 30 - polls % 21, False, id="shrinks twice through the same values"),
        pytest.param(lambda polls: 50, True, id="stays"),
        pytest.param(lambda polls: 1 if polls else 50, True, id="stays after shrinking"),
        pytest.param(lambda polls: 50 - polls % 2, True, id="wavers"),
        pytest.param(lambda polls: 5 if polls % 9 == 1 else 6, True, id="wavers slowly"),
        pytest.param(lambda polls: 10 + polls + 2 * (polls % 2), True, id="grows with dips"),
    ],
)


class LaggingCluster:
    """A model cluster in which `backlog_after(number of polls)` partitions lack broker 2 in their ISR."""

    def __init__(self, backlog_after):
        self._backlogs = map(backlog_after, range(50))
        self._model = Cluster()
        self._model.go(FORWARD, 9)
        self.connected = AsyncMock()

    async def poll(self, **_):
        partitions = {f"orders-{number}": [2] for number in range(next(self._backlogs))}
        return self._model.facts(under_replicated=partitions, isr_leaders=[1])

    def worded(self, step):
        return step


@pytest.mark.parametrize("timeout_s", [100, 400])
async def test_a_run_advises_either_a_leader_restart_or_a_longer_timeout(
    autojump_clock, backlog_after, is_stuck, timeout_s
):
    lines = []
    options = {"reporter": lines.append, "approver": approve_all, "timeout_s": timeout_s, "poll_interval_s": 10}
    result = await Runner(LaggingCluster(backlog_after), AsyncMock(), FORWARD, **options).run()
    assert (result.outcome, trio.current_time()) == (Outcome.TIMED_OUT, timeout_s)
    assert any("restart the leader" in line for line in lines) == is_stuck
    assert any("ERROR" in line and "a longer timeout" in line for line in lines) != is_stuck


async def test_a_run_with_agents_advises_a_leader_restart_only_for_stuck_replicas(
    autojump_clock, backlog_after, is_stuck, monkeypatch
):
    between_restarts = SimpleNamespace(reached="", changed_s=1, node_id=None)
    monkeypatch.setattr(migrate, "read_state", AsyncMock(return_value=between_restarts))
    monkeypatch.setattr(migrate, "update_state", AsyncMock())
    lines = []
    outcome = await migrate._delegate(LaggingCluster(backlog_after), FINALIZED, Progress(lines.append), 400)
    assert outcome is Outcome.TIMED_OUT
    assert any("restart the leader" in line for line in lines) == is_stuck
