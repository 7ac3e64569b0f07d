"""The conformance suite reports an unexpected broker exit, even though the next case restarts the broker."""

import pytest
import trio

from pykraft.conformance.broker.target import Broker, Settings
from pykraft.conformance.case import FailedError, Group, Level, defect
from pykraft.conformance.report import load
from pykraft.conformance.runner import Selection
from pykraft.conformance.suite import Output, run_suite
from tests.conformance.broker_runs import RELEASE
from tests.conformance.simulated import SimulatedProcess

pytestmark = pytest.mark.integration


async def exits_as_expected(broker):
    await broker.registering()
    await broker.settings.process.kill()
    await broker.exits(60)


async def finds_it_dead(broker):
    await broker.settings.process.kill()
    await broker.registering()


async def test_an_unexpected_broker_exit_is_reported_with_the_current_and_the_previous_case(tmp_path, capsys):
    group, path = Group[Broker]("B-END", "exits"), tmp_path / "report.json"
    for number, check in enumerate([exits_as_expected, Broker.registering, finds_it_dead, Broker.registering], 1):
        group.case(f"B-END-0{number}", Level.MUST, "", rule="", source="", apis="", mutant=defect(""))(check)
    async with trio.open_nursery() as nursery:
        process = SimulatedProcess(nursery, str(RELEASE), quiet_s=3)
        async with Broker.started(Settings(process, tmp_path, RELEASE, timeout_s=60)) as broker:
            code = await run_suite([group], broker, Selection(), Output(report=path), [])
        nursery.cancel_scope.cancel()
    assert (code, [each.verdict for each in load(path).cases]) == (1, ["pass", "pass", "fail", "pass"])
    [note] = load(path).notes
    assert "B-END-03; the case before was B-END-02" in note
    assert note in capsys.readouterr().out


async def test_a_broker_that_exits_before_an_altered_response_is_told_the_api_and_not_the_fault_rule(tmp_path, nursery):
    process = SimulatedProcess(nursery, str(RELEASE), quiet_s=3)
    async with Broker.started(Settings(process, tmp_path, RELEASE, timeout_s=60)) as broker:
        await broker.registering()
        rule = broker.on("BrokerHeartbeat", times=2, change=lambda _request, _response: None)
        await process.kill()
        with pytest.raises(FailedError) as failure:
            await broker.fired(rule, 2)
    assert failure.value.expected == "BrokerHeartbeat request 1 of 2"
