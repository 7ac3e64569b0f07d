"""Every case for brokers passes with a simulated one, and fails when its mutant changes the traffic.

Those for brokers in ZooKeeper mode, too.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest
import trio

from pykraft.conformance.broker import client
from pykraft.conformance.broker.target import Broker, Settings
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Case, FailedError, Group, Level, concurrently, on, setting_up
from pykraft.conformance.causes import causes
from pykraft.conformance.report import Result, Verdict, differences, outcome
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData, TopicData
from tests.conformance import broker_runs
from tests.conformance.broker_runs import CASES, GROUPS, RELEASE, TIMINGS, run_cases
from tests.conformance.simulated import SimulatedProcess

AT_ONCE: Final = 8
PATIENT: Final = 30.0, 3.0
"""`timeout_s` and `quiet_s` for an overloaded machine. The simulated broker's own timeouts grow with `quiet_s`."""

pytestmark = [pytest.mark.integration, pytest.mark.timeout(900)]


async def mutant_problems(directory: Path, case: Case[Any], timing: tuple[float, float]) -> list[str]:
    """Run a case with its mutant, and say why it has not failed at its own check, with the mutant's symptom.

    A control run without the mutant has the same timeouts and, as it runs concurrently, the same load. It must pass.
    The mutated broker gets one attempt, because a second one would begin with the damage of the first.
    """
    assert case.symptom, f"{case.id} must name the symptom of its mutant"
    control, mutated = await concurrently(
        partial(run_cases, directory / f"{case.id}-{timing[0]}-control", case.id, None, *timing),
        partial(run_cases, directory / f"{case.id}-{timing[0]}", case.id, case.mutant, *timing, attempts=1),
    )
    (result,) = mutated.results
    problems = [f"also without the mutant: {each}" for each in not_so(control.results, Verdict.PASS)]
    problems += [f"before the mutant changed anything: {each}" for each in mutated.wrongly_blamed]
    problems += [f"with the mutant: {each}" for each in not_so(mutated.results, Verdict.FAIL)]
    if result.step is not None:
        problems.append(f"in the set-up, while {result.step}")
    if not any(case.symptom in str(row) for row in differences(result)):
        problems.append(f"without the symptom {case.symptom!r}: {outcome(result)}")
    return problems


def assert_mutants_are_found(directory: Path, cases: Iterable[Case[Any]]) -> None:
    """Try the mutants in rounds. Each round has longer timeouts, and fewer runs that compete for the GIL."""
    for timing, width in zip((*TIMINGS, PATIENT), (AT_ONCE, AT_ONCE // 2, 2, 1), strict=True):
        found = at_once((partial(mutant_problems, directory, case, timing) for case in cases), width)
        missed = {case.id: problems for case, problems in zip(cases, found, strict=True) if problems}
        cases = [case for case in cases if case.id in missed]
    assert not missed, f"these cases do not fail because of their mutants: {missed}"


def at_once(runs: Iterable[Callable[[], Awaitable[Any]]], width: int = AT_ONCE) -> list[Any]:
    """Return the results of several runs. They run concurrently, because they mostly wait."""

    async def run_all() -> list[Any]:
        limit = trio.CapacityLimiter(width)

        async def run_one(run):
            async with limit:
                return await run()

        return await concurrently(*(partial(run_one, run) for run in runs))

    return trio.run(run_all)


def not_so(results: Iterable[Result], verdict: Verdict) -> list[str]:
    """Describe the results that have another verdict."""
    return [
        f"{each.id}: {each.verdict}, expected {each.expected}, got {each.got}, {each.reason}"
        for each in results
        if each.verdict is not verdict
    ]


def test_a_simulated_broker_passes_and_is_asked_for_the_declared_apis(tmp_path: Path) -> None:
    outcomes = at_once(partial(run_cases, tmp_path / group.id, group.id) for group in GROUPS)
    # The runs share the GIL, so on a busy machine the simulated brokers' own timeouts expire. Those groups run alone.
    outcomes = [
        trio.run(run_cases, tmp_path / f"{group.id}-alone", group.id, None, *TIMINGS[-1])
        if not_so(first.results, Verdict.PASS)
        else first
        for group, first in zip(GROUPS, outcomes, strict=True)
    ]
    results = [result for each in outcomes for result in each.results]
    assert len(results) == len(CASES)
    assert not_so(results, Verdict.PASS) == []
    needs = {id_: found for each in outcomes for id_, found in each.needs.items()}
    assert needs == {case.id: set(case.apis) for case in CASES}


async def test_a_broker_without_produce_skips_the_cases_that_need_it(tmp_path, monkeypatch):
    request_api_versions = client.request_api_versions

    async def without_produce(*arguments):
        response = await request_api_versions(*arguments)
        response.api_keys = [each for each in response.api_keys if each.api_key != ApiKey.PRODUCE]
        return response

    monkeypatch.setattr(client, "request_api_versions", without_produce)
    results = (await run_cases(tmp_path, "B-APP-0[1689]")).results
    assert [each.reason or each.verdict for each in results] == ["needs Produce", "needs Produce", "pass", "pass"]
    assert results[0].wire
    assert not results[1].wire, "the second case is skipped without a restart"
    assert [each.title for each in causes(results)] == ["Produce is missing"]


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
    assert_mutants_are_found(tmp_path, group)


@pytest.mark.parametrize(
    ("field", "step", "always", "problem"),
    [
        ("throttle", None, True, "also without the mutant"),
        (None, None, False, "with the mutant: .*pass"),
        ("another field", None, False, "without the symptom"),
        ("throttle", "starting", False, "in the set-up"),
    ],
)
def test_a_mutant_counts_as_found_only_for_its_own_reason(tmp_path, monkeypatch, field, step, always, problem):
    group, mutant = Group[Broker]("B-TMP", "of a test"), on("BrokerHeartbeat", change={"throttle_time_ms": 0})

    @group.case("B-TMP-01", Level.MUST, "misses its mutant", source="", mutant=mutant, symptom="throttle")
    async def check(target):
        await target.serving()
        if field and (always or target.settings.process.changes):
            with setting_up(step):
                raise FailedError("this", "that", field)

    monkeypatch.setattr(broker_runs, "GROUPS", [group])
    with pytest.raises(AssertionError, match=problem):
        assert_mutants_are_found(tmp_path, group)
