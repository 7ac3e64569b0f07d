"""The orchestrator's main loop, called from Python on a virtual clock."""

import math
from collections.abc import Sequence
from itertools import pairwise
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from msgspec.structs import replace

from pykraft.errors import PykraftError
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState
from pykraft.toolkit.migration.orchestrator.decisions.steps import FORWARD, ROLLBACK, Action, Phase, Step
from pykraft.toolkit.migration.orchestrator.decisions.waits import Wait
from pykraft.toolkit.migration.orchestrator.runner import ApprovalRequest, ApprovalScope, Outcome, Runner, approve_all
from pykraft.toolkit.migration.progress.slow_reads import REUSE_S_MAX, SlowRead
from pykraft.zookeeper.errors import ZooKeeperError
from tests.toolkit.migration.orchestrator.model_cluster import TO_KRAFT, Cluster, ready_for_the_copy


class TimedCluster:
    """A model cluster that executes steps and records their times. Replicas resync `sync_s` seconds after each step."""

    is_compared = True

    def __init__(self, settle_s: float, sync_s: float) -> None:
        self.plan, self.sync_s = SimpleNamespace(settle_s=settle_s), sync_s
        self.cluster, self.times = Cluster(), [trio.current_time()]
        self.messages: list[tuple[float, str]] = []
        self.reports: list[str] = []
        self.requests: list[ApprovalRequest] = []

    def worded(self, step):
        return step

    async def poll(self, *, forward: bool) -> ClusterState:
        is_in_sync = trio.current_time() >= self.times[-1] + self.sync_s
        return self.cluster.facts(under_replicated={} if is_in_sync else {"orders-0": [2]})

    async def execute(self, step: Step) -> None:
        self.cluster.execute(step)
        self.times.append(trio.current_time())

    async def review(self, occasion: Any) -> list:
        return []

    async def prepare(self, step: Step) -> bool:
        return True

    def differences(self, node_id: int, mode: Any) -> list[str]:
        return []

    def changes(self, facts: ClusterState, phases: Sequence[Phase]) -> Sequence[Any]:
        return ()

    async def clean_up(self) -> None:
        """Do nothing, because this cluster stores no state."""

    async def notify(self, message: str) -> None:
        self.messages.append((trio.current_time() - self.times[-1], message))


async def run(
    cluster: TimedCluster, phases: Sequence[Phase], timeout_s: float, scope: str = "never", approves: bool = False
) -> Outcome:
    async def approver(request: ApprovalRequest) -> bool:
        cluster.requests.append(request)
        return approves

    runner = Runner(
        cluster,
        cluster,
        phases,
        reporter=cluster.reports.append,
        approver=approver,
        scope=ApprovalScope(scope),
        timeout_s=timeout_s,
    )
    return (await runner.run()).outcome


async def test_each_step_waits_until_the_cluster_has_been_healthy_for_the_settle_time(
    autojump_clock: trio.abc.Clock,
) -> None:
    cluster = TimedCluster(settle_s=10, sync_s=30)
    assert await run(cluster, FORWARD[:-1], timeout_s=40) is Outcome.REACHED
    assert cluster.cluster.done == TO_KRAFT[:-3]
    pauses = [later - earlier for earlier, later in zip(cluster.times, cluster.times[1:], strict=False)]
    assert all(40 <= pause < 45 for pause in pauses), pauses


@pytest.mark.parametrize(("approves", "outcome"), [(True, Outcome.REACHED), (False, Outcome.NOT_APPROVED)])
async def test_finalizing_always_needs_one_approval(
    autojump_clock: trio.abc.Clock, approves: bool, outcome: Outcome
) -> None:
    cluster = TimedCluster(settle_s=1, sync_s=0)
    assert await run(cluster, FORWARD, timeout_s=10, approves=approves) is outcome
    assert cluster.requests == [ApprovalRequest("finalized: restart controller 3001 in KRaft mode", True)]
    assert cluster.cluster.done == (TO_KRAFT if approves else TO_KRAFT[:-3])
    if approves:
        assert await run(cluster, ROLLBACK, timeout_s=10) is Outcome.REFUSED


class ComparingCluster(TimedCluster):
    """Counts its polls, and those that read all of ZooKeeper."""

    def __init__(self) -> None:
        super().__init__(settle_s=0, sync_s=600)
        self.reuse_s, self.comparison = 0.0, SlowRead()
        self.polls, self.reads_s = 0, []

    async def poll(self, *, forward: bool) -> ClusterState:
        async def read() -> None:
            self.reads_s.append(trio.current_time())

        self.polls += 1
        await self.comparison.result(read, self.reuse_s)
        return await super().poll(forward=forward)

    async def execute(self, step: Step) -> None:
        assert self.reads_s[-1] == trio.current_time(), "a step follows only from a fresh comparison"
        await super().execute(step)


@pytest.mark.integration
async def test_a_long_wait_reads_all_of_zookeeper_in_few_of_its_polls(autojump_clock: trio.abc.Clock) -> None:
    cluster = ComparingCluster()
    assert await run(cluster, FORWARD[:2], timeout_s=1000) is Outcome.REACHED
    assert len(cluster.reads_s) < cluster.polls / 10
    assert max(later - earlier for earlier, later in pairwise(cluster.reads_s)) <= REUSE_S_MAX + 1


@pytest.mark.parametrize(("is_compared", "polls_per_step"), [(True, 2), (False, 1)])
async def test_only_a_comparison_of_the_behaviour_causes_a_second_poll_before_a_restart(is_compared, polls_per_step):
    cluster = ComparingCluster()
    cluster.is_compared, cluster.sync_s = is_compared, 0
    polls, execute = [], cluster.execute

    async def count_polls(step):
        polls.append(cluster.polls)
        await execute(step)

    cluster.execute = count_polls
    assert await run(cluster, FORWARD[:1], timeout_s=10) is Outcome.REACHED
    assert polls[0] == polls_per_step


class FailingCluster(TimedCluster):
    def __init__(self, error: Exception) -> None:
        super().__init__(settle_s=0, sync_s=0)
        self._error = error

    async def poll(self, *, forward: bool) -> ClusterState:
        raise self._error


async def test_polling_is_retried_after_a_pykraft_error_but_other_exceptions_propagate(
    autojump_clock: trio.abc.Clock,
) -> None:
    cluster = FailingCluster(PykraftError("no connection"))
    assert await run(cluster, FORWARD, timeout_s=10) is Outcome.TIMED_OUT
    assert cluster.reports[0] == "quorum: waiting (0:00): no connection"
    cluster = FailingCluster(KeyError("a bug"))
    with pytest.raises(KeyError):
        await run(cluster, FORWARD, timeout_s=10)
    assert not cluster.reports


async def test_the_orchestrator_times_out_if_partitions_stay_under_replicated(autojump_clock: trio.abc.Clock) -> None:
    cluster = TimedCluster(settle_s=10, sync_s=100)
    assert await run(cluster, ROLLBACK, timeout_s=60) is Outcome.TIMED_OUT
    assert trio.current_time() - cluster.times[0] == pytest.approx(60, abs=2)
    printed = "\n".join(cluster.reports)
    assert printed.count("under-replicated or offline partitions: orders-0") == 1, "at the end, not as an alarm"
    assert "timed out after 60 s" in printed


async def test_the_orchestrator_reports_the_cause_and_a_remedy_if_it_times_out(autojump_clock: trio.abc.Clock) -> None:
    cluster = FailingCluster(PykraftError("no connection"))
    assert await run(cluster, FORWARD, timeout_s=10) is Outcome.TIMED_OUT
    cause, remedy = cluster.reports[-2].splitlines()
    assert cause == "quorum: ERROR: no connection"
    assert remedy.strip() == Wait.ERROR.value.remedy


class StalledCluster(TimedCluster):
    """A cluster whose controllers never begin to copy the metadata from ZooKeeper."""

    async def poll(self, *, forward: bool) -> ClusterState:
        return ready_for_the_copy()

    async def execute(self, step: Step) -> None:
        assert step.action is Action.ELECT
        self.times.append(trio.current_time())


@pytest.mark.integration
async def test_a_stalled_copy_triggers_at_most_three_elections(autojump_clock: trio.abc.Clock) -> None:
    cluster = StalledCluster(settle_s=10, sync_s=0)
    assert await run(cluster, FORWARD, timeout_s=200) is Outcome.TIMED_OUT
    assert [each - cluster.times[0] for each in cluster.times[1:]] == pytest.approx([85, 170, 255], abs=2)


async def test_the_operator_is_notified_of_a_long_wait_and_of_a_pending_approval(
    autojump_clock: trio.abc.Clock,
) -> None:
    cluster = TimedCluster(settle_s=1, sync_s=400)
    assert await run(cluster, FORWARD[:1], timeout_s=1000) is Outcome.REACHED
    assert [round(after_s, -1) for after_s, _ in cluster.messages] == [300] * 4
    assert "under-replicated or offline partitions: orders-0" in cluster.messages[0][1]
    assert await run(cluster, FORWARD[:2], 1000, "stage") is Outcome.NOT_APPROVED
    assert cluster.messages[-1][1].endswith("Waiting for your approval.")


async def test_progress_lines_show_the_step_number_and_describe_a_normal_restart_as_waiting(
    autojump_clock: trio.abc.Clock,
) -> None:
    cluster = TimedCluster(settle_s=0, sync_s=0)
    cluster.cluster.go(FORWARD, 6)
    cluster.sync_s, cluster.times = 70, [-100.0]
    assert await run(cluster, FORWARD[:3], timeout_s=100) is Outcome.REACHED
    waiting = "step 1 of 3, kraft-brokers: waiting ({}): broker 2 is catching up: 1 partitions are under-replicated"
    assert cluster.reports[:5] == [
        "step 1 of 3, kraft-brokers: restart broker 0 in KRaft mode",
        *map(waiting.format, ["0:00", "0:30", "1:00"]),
        "step 2 of 3, kraft-brokers: restart broker 1 in KRaft mode",
    ]


class WindowCluster(TimedCluster):
    async def poll(self, *, forward: bool) -> ClusterState:
        left_s = max(0, self.times[0] + 100 - trio.current_time())
        return self.cluster.facts(reversible_until="Friday" if left_s else None, reversible_s=left_s)


@pytest.mark.parametrize(("timeout_s", "outcome"), [(99, Outcome.TIMED_OUT), (101, Outcome.REACHED)])
async def test_finalizing_times_out_at_once_if_the_rollback_window_outlasts_the_timeout(
    autojump_clock: trio.abc.Clock, timeout_s: float, outcome: Outcome
) -> None:
    cluster = WindowCluster(settle_s=0, sync_s=0)
    cluster.cluster.go(FORWARD, 9)
    assert await run(cluster, FORWARD, timeout_s, approves=True) is outcome
    assert "the rollback window is open until Friday" in cluster.reports[0]
    assert (trio.current_time() == cluster.times[0]) is (outcome is Outcome.TIMED_OUT)


class DyingCluster(TimedCluster):
    """A model cluster in which a broker's process exits three seconds after its restart."""

    async def poll(self, *, forward: bool) -> ClusterState:
        if len(self.times) == 1:
            return self.cluster.facts()
        self.cluster.down, runs = 0, trio.current_time() < self.times[-1] + 3
        nodes = self.cluster.facts().nodes
        return self.cluster.facts(nodes=[replace(nodes[0], runs=runs, is_starting=True), *nodes[1:]])


async def test_a_node_that_has_died_is_reported_within_seconds(autojump_clock: trio.abc.Clock) -> None:
    cluster = DyingCluster(settle_s=0, sync_s=0)
    cluster.cluster.go(FORWARD, 6)
    assert await run(cluster, FORWARD[:3], timeout_s=5) is Outcome.TIMED_OUT
    assert "(0:00): broker 0 is starting" in cluster.reports[1]
    assert "(0:03): broker 0 is not running after its restart" in cluster.reports[2]


class SlowCluster(TimedCluster):
    """A model cluster that keeps the orchestrator waiting for 1020 s.

    For the first 1000 s, `facts(seconds left)` supplies overrides for its `ClusterState`. For the last 20 s, a
    partition is under-replicated.
    """

    def __init__(self, facts) -> None:
        super().__init__(settle_s=0, sync_s=0)
        self.cluster.go(FORWARD, 9)
        self._facts = facts

    async def poll(self, *, forward: bool) -> ClusterState:
        left_s = self.times[0] + 1000 - trio.current_time()
        if left_s > 0:
            return self.cluster.facts(**self._facts(left_s))
        return self.cluster.facts(under_replicated={"orders-0": [2]} if left_s > -20 else {}, isr_leaders=[1])


@pytest.mark.parametrize(
    "facts",
    [
        lambda _: {"lock_owner": "another agent"},
        lambda left_s: {"reversible_until": "Friday", "reversible_s": left_s},
        lambda left_s: {"under_replicated": {f"orders-{number}": [2] for number in range(int(left_s / 50) + 1)}},
    ],
    ids=["standby", "rollback window", "long catch-up"],
)
async def test_the_operator_is_not_alerted_if_the_orchestrator_waits_long_for_a_normal_reason(
    autojump_clock: trio.abc.Clock, facts
) -> None:
    cluster = SlowCluster(facts)
    options = {"timeout_s": math.inf, "poll_interval_s": 10, "may_stand_by": True}
    runner = Runner(cluster, cluster, FORWARD, reporter=cluster.reports.append, approver=approve_all, **options)
    assert (await runner.run()).reached
    assert cluster.messages == []
    assert [line for line in cluster.reports if "\n" in line] == [], "no advice"


class DeniedCluster(TimedCluster):
    """A model cluster in which each step takes 10 s and fails, but has its effect at attempt number `attempts`."""

    def __init__(self, attempts, sync_s):
        super().__init__(settle_s=2, sync_s=sync_s)
        self._attempts, self.failures_s = attempts, []

    async def execute(self, step):
        await trio.sleep(10)
        self.failures_s.append(trio.current_time())
        if len(self.failures_s) % self._attempts == 0:
            await super().execute(step)
        raise ZooKeeperError("denied")


async def test_a_step_that_keeps_failing_times_out_from_its_first_failure_and_is_announced_once(autojump_clock):
    cluster = DeniedCluster(attempts=100, sync_s=50)
    assert await run(cluster, FORWARD[:1], timeout_s=60) is Outcome.TIMED_OUT
    assert 60 <= trio.current_time() - cluster.failures_s[0] <= 72
    assert sum("start controller" in line for line in cluster.reports) == 1
    assert ("ERROR: denied" in cluster.reports[-2], "denied" in cluster.messages[-1][1]) == (True, True)


async def test_a_restart_that_has_its_effect_after_the_timeout_gets_its_time_to_catch_up(autojump_clock):
    cluster = DeniedCluster(attempts=6, sync_s=50)
    assert await run(cluster, FORWARD[:1], timeout_s=60) is Outcome.REACHED
    assert cluster.times[1] - cluster.failures_s[0] > 60
