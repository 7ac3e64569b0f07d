"""The scenarios that wait for a broker session run beside earlier groups, with the same verdicts as after them."""

import pytest
import trio

import pykraft.testing
from pykraft.conformance.case import Group, Level, Option
from pykraft.conformance.controller import timeouts
from pykraft.conformance.controller.sessions import SCENARIOS
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Verdict
from pykraft.conformance.runner import Selection, run
from tests.conformance.made_up import MUTANT
from tests.waiting import async_until

SESSION_MS = 1000
BROKERS = sum(map(len, SCENARIOS.values()))

pytestmark = pytest.mark.integration


@pytest.fixture
def controller():
    with pykraft.testing.controller(broker_session_timeout_ms=SESSION_MS) as started:
        yield started


def run_after(controller, earlier_check, *allowed):
    """Return the verdict of C-TIM-01 after an earlier case, which must pass."""
    earlier = Group(timeouts.GROUP.early_start.beside, "an earlier group")
    earlier.case(f"{earlier.id}-01", Level.MUST, "an earlier case", source="", mutant=MUTANT)(earlier_check)

    async def run_both():
        target = await Controller.find(Settings([controller.address], seed=1))
        return await run([earlier, timeouts.GROUP], target, Selection([earlier.id, "C-TIM-01"], allowed=allowed))

    first, second = trio.run(run_both)
    assert first.verdict is Verdict.PASS, first
    return second.verdict


async def wait_for_requests(controller, api, count):
    await async_until(lambda: len(controller.requests(api)) >= count, deadline_s=60)


def test_the_scenarios_run_during_an_earlier_case_and_remove_their_brokers(controller):
    verdict = run_after(controller, lambda _: wait_for_requests(controller, "UnregisterBroker", BROKERS))
    assert verdict is Verdict.PASS
    assert controller.read(lambda image: [*image.brokers, *image.topics_by_name]) == []


def test_a_broken_rule_fails_its_case(controller):
    controller.on("BrokerRegistration", times=None, change={"error_code": "NONE"})
    verdict = run_after(controller, lambda _: wait_for_requests(controller, "BrokerRegistration", BROKERS))
    assert verdict is Verdict.FAIL


def test_a_disturbed_early_run_is_repeated(controller):
    controller.on("BrokerHeartbeat", nth=BROKERS + 1, close=True)
    verdict = run_after(controller, lambda _: wait_for_requests(controller, "BrokerRegistration", BROKERS))
    assert verdict is Verdict.PASS
    assert len(controller.requests("UnregisterBroker")) >= 2 * BROKERS


def test_nothing_runs_beside_cases_that_may_depose_the_leader(controller):
    async def sees_no_broker(target):
        await trio.sleep(target.settings.quiet_s)
        assert not controller.requests("BrokerRegistration")

    assert run_after(controller, sees_no_broker, Option.DISRUPTIVE) is Verdict.PASS
