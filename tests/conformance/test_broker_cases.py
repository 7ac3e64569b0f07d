"""Every case for brokers passes with a simulated one, and fails when its mutant changes what is said.

Those for brokers in ZooKeeper mode, too.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final, NamedTuple

import pytest
import trio

from pykraft.conformance import broker, zk_broker
from pykraft.conformance.broker.target import PATIENCE_S, Broker, Settings
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Mutant, Option
from pykraft.conformance.report import Result, Verdict
from pykraft.conformance.runner import Choice, run
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.controller.releases import Release
from pykraft.fakes.zookeeper.fake import FakeZooKeeper
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData, TopicData
from tests.conformance.blame import Changes
from tests.conformance.simulated import SimulatedProcess

RELEASE: Final = Release(3, 9)
GROUPS: Final[list[Group[Any]]] = [*broker.groups(), *zk_broker.groups()]
CASES: Final = [case for group in GROUPS for case in group]
SILENCE_S: Final = 0.3
QUICK: Final = 0.5, 0.1
"""`patience_s` and `silence_s` where much is waited for in vain."""
PACES: Final = (QUICK, (2.0, 0.4), (PATIENCE_S, 1.0))
STARTS: Final = 6
"""A start may take so many times as long as anything else."""
AT_ONCE: Final = 8


class Judged(NamedTuple):
    """The results of some cases, with a mutant that has made so many `changes`; those that it is not to blame for."""

    results: list[Result]
    changes: int
    wrongly_blamed: list[str]


async def judged(
    folder: Path,
    run_only: str,
    mutant: Mutant | None = None,
    patience_s: float = PATIENCE_S,
    silence_s: float = SILENCE_S,
) -> Judged:
    """Judge a simulated broker by a case or some groups, with a mutant if there is one."""
    await trio.Path(folder).mkdir(parents=True, exist_ok=True)
    async with trio.open_nursery() as nursery:
        zookeeper = FakeZooKeeper() if run_only.startswith("Z") else None
        process = SimulatedProcess(nursery, str(RELEASE), mutant, zookeeper, silence_s)
        settings = Settings(process, folder, RELEASE, patience_s, silence_s, STARTS * patience_s, zookeeper)
        kind = Broker if zookeeper is None else ZkBroker
        changes = Changes(lambda: process.changes)
        async with kind.started(settings) as target:
            choice = Choice(run=[run_only], like_kafka=RELEASE, strict=True, allowed=list(Option))
            results = await run(GROUPS, target, choice, watcher=changes)
        nursery.cancel_scope.cancel()
    words = mutant or {}
    is_stored = words.get("api") == "Fetch" and "change" in words  # It has these records after a restart, too.
    return Judged(results, process.changes, changes.wrongly_blamed(results, words.get("api"), lasts=is_stored))


async def with_mutant(folder: Path, run_only: str, mutant: Mutant) -> Judged:
    """`judged`, with ever more time until the mutant is found: on a loaded machine nothing may have come of it yet."""
    for patience_s, silence_s in PACES:
        found = await judged(folder / f"{run_only}-{patience_s}", run_only, mutant, patience_s, silence_s)
        if found.changes and all(each.verdict is Verdict.FAIL for each in found.results):
            break
    assert found.changes, f"{run_only}: the mutant {mutant} changed nothing"
    return found


def at_once(folder: Path, runs: Iterable[tuple[str, Mutant | None]]) -> list[Result]:
    """The results of several runs. Each takes its time, waiting for what does not come."""
    results: list[Result] = []

    async def judge(limit: trio.CapacityLimiter, run_only: str, mutant: Mutant | None) -> None:
        async with limit:
            if mutant is None:
                found = await judged(folder / run_only, run_only)
            else:
                found = await with_mutant(folder, run_only, mutant)
            results.extend(found.results)

    async def judge_all() -> None:
        limit = trio.CapacityLimiter(AT_ONCE)
        async with trio.open_nursery() as nursery:
            for each in runs:
                nursery.start_soon(judge, limit, *each)

    trio.run(judge_all)
    return results


def not_so(results: Iterable[Result], verdict: Verdict) -> list[str]:
    """What ended otherwise."""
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
                await target.ask_controller(AlterPartitionRequestData(target.id, topics=[TopicData(topic_id=topic.id)]))
                assert len(rule.requests) == len(target.sent("AlterPartition")) == (topic is not past)


@pytest.mark.parametrize("group", GROUPS, ids=lambda group: group.id)
def test_every_mutant_is_found(tmp_path: Path, group: Group[Any]) -> None:
    results = at_once(tmp_path, [(case.id, case.mutant) for case in group])
    assert not_so(results, Verdict.FAIL) == []
