"""Every case for brokers passes with a simulated one, and fails when its mutant changes the traffic.

Those for brokers in ZooKeeper mode, too.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest
import trio

from pykraft.conformance.broker.target import Broker, Settings
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import FailedError, Group, Level, Mutant, concurrently, on
from pykraft.conformance.report import Result, Verdict
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData, TopicData
from tests.conformance import broker_runs
from tests.conformance.broker_runs import CASES, GROUPS, RELEASE, TIMINGS, Outcome, run_cases
from tests.conformance.simulated import SimulatedProcess

AT_ONCE: Final = 8

pytestmark = pytest.mark.integration


async def with_mutant(directory: Path, case_id: str, mutant: Mutant) -> Outcome:
    """Run a case with its mutant, and assert that the mutant is the reason why the case fails.

    A control run without the mutant has the same timeouts and, as it runs concurrently, the same load. It must pass.
    The timeouts are raised while they are too short for the control run, or for the mutant to take effect.
    """
    for timing in TIMINGS:
        control, mutated = await concurrently(
            partial(run_cases, directory / f"{case_id}-{timing[0]}-control", case_id, None, *timing),
            partial(run_cases, directory / f"{case_id}-{timing[0]}", case_id, mutant, *timing),
        )
        problems = [f"also without the mutant: {each}" for each in not_so(control.results, Verdict.PASS)]
        problems += [f"before the mutant changed anything: {each}" for each in mutated.wrongly_blamed]
        problems += [f"with the mutant: {each}" for each in not_so(mutated.results, Verdict.FAIL)]
        if not problems:
            return mutated
    raise AssertionError(f"{case_id} does not fail because of the mutant {mutant}: {problems}")


def at_once(directory: Path, runs: Iterable[tuple[str, Mutant | None]]) -> list[Result]:
    """The results of several runs. They run concurrently, because they mostly wait."""
    results: list[Result] = []

    async def run_one(limit: trio.CapacityLimiter, run_only: str, mutant: Mutant | None) -> None:
        async with limit:
            if mutant is None:
                found = await run_cases(directory / run_only, run_only)
            else:
                found = await with_mutant(directory, run_only, mutant)
            results.extend(found.results)

    async def run_all() -> None:
        limit = trio.CapacityLimiter(AT_ONCE)
        async with trio.open_nursery() as nursery:
            for each in runs:
                nursery.start_soon(run_one, limit, *each)

    trio.run(run_all)
    return results


def not_so(results: Iterable[Result], verdict: Verdict) -> list[str]:
    """Describe the results that have another verdict."""
    return [
        f"{each.id}: {each.verdict}, expected {each.expected}, got {each.got}, {each.reason}"
        for each in results
        if each.verdict is not verdict
    ]


def test_a_simulated_broker_passes(tmp_path: Path) -> None:
    results = at_once(tmp_path, [(group.id, None) for group in GROUPS])
    assert len(results) == len(CASES)
    assert not_so(results, Verdict.PASS) == []


async def test_a_late_request_for_the_topic_of_an_earlier_case_is_left_alone(
    tmp_path: Path, nursery: trio.Nursery
) -> None:
    async with Broker.started(Settings(SimulatedProcess(nursery, str(RELEASE)), tmp_path, RELEASE)) as target:
        async with target.case():
            await target.serving()
            past = await Topic.create(target)
        async with target.case():
            rule = target.on("AlterPartition", error="NOT_CONTROLLER", times=None)
            for topic in past, await Topic.create(target):
                await target.cluster.send(AlterPartitionRequestData(target.id, topics=[TopicData(topic_id=topic.id)]))
                assert len(rule.requests) == len(target.requests.sent("AlterPartition")) == (topic is not past)


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: group.id)
def test_every_mutant_is_found(tmp_path: Path, group: Group[Any]) -> None:
    results = at_once(tmp_path, [(case.id, case.mutant) for case in group])
    assert not_so(results, Verdict.FAIL) == []


@pytest.mark.parametrize(("fails", "problem"), [(True, "also without the mutant"), (False, "with the mutant: .*pass")])
async def test_a_harmless_mutant_does_not_count_as_found(tmp_path, monkeypatch, fails, problem):
    group, harmless = Group[Broker]("B-TMP", "of a test"), on("BrokerHeartbeat", change={"throttle_time_ms": 0})

    @group.case("B-TMP-01", Level.MUST, "ignores its mutant", source="", mutant=harmless)
    async def check(target):
        await target.serving()
        if fails:
            raise FailedError("this", "that")

    monkeypatch.setattr(broker_runs, "GROUPS", [group])
    with pytest.raises(AssertionError, match=problem):
        await with_mutant(tmp_path, "B-TMP-01", harmless)
