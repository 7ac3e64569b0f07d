"""Each broker conformance case passes on a simulated broker and detects its mutant (an injected defect).

This covers the cases for both KRaft mode and ZooKeeper mode.
"""

from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from pykraft.conformance.broker import client
from pykraft.conformance.broker.target import QUIET_PERIOD_S, RESPONSE_TIMEOUT_S, Broker, Settings
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import FailedError, Group, Level, on, setting_up
from pykraft.conformance.causes import causes
from pykraft.conformance.report import Verdict
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData, TopicData
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.conformance import broker_runs
from tests.conformance.broker_mutants import assert_mutants_are_found, at_once, mutant_problems, not_so
from tests.conformance.broker_runs import CASES, GROUPS, RELEASE, TIMINGS, run_cases
from tests.conformance.simulated import SimulatedProcess

pytestmark = pytest.mark.integration


def test_a_simulated_broker_passes_every_case_and_each_case_uses_exactly_its_declared_apis(tmp_path: Path) -> None:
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


async def test_an_injected_error_does_not_affect_requests_for_a_topic_that_an_earlier_case_created(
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


async def test_a_zookeeper_mode_broker_can_be_killed_before_the_kraft_controller_takes_over(tmp_path, nursery):
    zookeeper = FakeZooKeeper()
    process = SimulatedProcess(nursery, str(RELEASE), zookeeper=zookeeper, quiet_s=3)
    async with ZkBroker.started(Settings(process, tmp_path, RELEASE, zookeeper=zookeeper)) as target, target.case():
        await target.registered()
        await target.kill()
        assert process.ended


@pytest.mark.sample("B-DIR", "B-SHD", "Z-STP")
@pytest.mark.parametrize("group", GROUPS, ids=lambda group: group.id)
def test_each_broker_case_detects_an_injected_defect(tmp_path: Path, group: Group[Any]) -> None:
    assert_mutants_are_found(tmp_path, group)


@pytest.mark.nightly
@pytest.mark.expiry
@pytest.mark.parametrize("group", GROUPS, ids=lambda group: group.id)
def test_each_broker_case_detects_an_injected_defect_with_the_default_timeouts(tmp_path, group):
    """The failure message is not checked, since it depends on whether the suite or the broker times out first."""
    defaults = RESPONSE_TIMEOUT_S, QUIET_PERIOD_S
    problems = at_once((partial(mutant_problems, tmp_path, case, defaults) for case in group), width=2)
    lines = [f"{case.id}: {problem}" for case, found in zip(group, problems, strict=True) for problem in found]
    assert not [line for line in lines if "without the symptom" not in line], "\n".join(lines)


@pytest.mark.parametrize(
    ("field", "step", "always", "problem"),
    [
        ("throttle", None, True, "also without the mutant"),
        (None, None, False, "with the mutant: .*pass"),
        ("another field", None, False, "without the symptom"),
        ("throttle", "starting", False, "in the set-up"),
    ],
)
def test_an_injected_defect_is_considered_detected_only_if_it_causes_the_expected_failure_message(
    tmp_path, monkeypatch, field, step, always, problem
):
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
