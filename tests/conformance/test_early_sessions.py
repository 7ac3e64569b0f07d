"""Tests that the conformance suite can start its slow session expiry checks early without changing any verdict.

The checks run in the background, during earlier cases.
"""

from functools import partial

import pytest
import trio

import pykraft.testing
from pykraft.conformance.case import Group, Level, Option, SkippedError, omit
from pykraft.conformance.controller import timeouts
from pykraft.conformance.controller.observation import Observation
from pykraft.conformance.controller.sessions import SCENARIOS
from pykraft.conformance.controller.target import Controller, Settings
from pykraft.conformance.report import Verdict
from pykraft.conformance.runner import Selection, run
from pykraft.protocol.api import ApiKey
from tests.conformance.made_up import MUTANT
from tests.support.waiting import async_until

SESSION_MS = 1000
BROKERS = sum(map(len, SCENARIOS.values()))

pytestmark = pytest.mark.integration


@pytest.fixture
def controller():
    with pykraft.testing.controller(broker_session_timeout_ms=SESSION_MS) as started:
        yield started


def run_after(controller, earlier_check, *allowed, case_id="C-TIM-01"):
    """Run `earlier_check` as a case that must pass, then run the timeout case `case_id` and return its result."""
    earlier = Group(timeouts.GROUP.early_start.beside, "an earlier group")
    earlier.case(f"{earlier.id}-01", Level.MUST, "an earlier case", source="", mutant=MUTANT)(earlier_check)

    async def run_both():
        target = await Controller.find(Settings([controller.address], seed=1))
        return await run([earlier, timeouts.GROUP], target, Selection([earlier.id, case_id], allowed=allowed))

    first, second = trio.run(run_both)
    assert first.verdict is Verdict.PASS, first
    return second


async def wait_for_requests(controller, api, count):
    await async_until(lambda: len(controller.requests(api)) >= count, deadline_s=60)


def test_a_broker_session_case_started_in_the_background_removes_its_brokers_and_topics(controller):
    result = run_after(controller, lambda _: wait_for_requests(controller, "UnregisterBroker", BROKERS))
    assert result.verdict is Verdict.PASS
    assert controller.read(lambda image: [*image.brokers, *image.topics_by_name]) == []


def test_a_session_case_started_in_the_background_fails_if_a_duplicate_registration_is_accepted(controller):
    controller.on("BrokerRegistration", times=None, change={"error_code": "NONE"})
    result = run_after(controller, lambda _: wait_for_requests(controller, "BrokerRegistration", BROKERS))
    assert result.verdict is Verdict.FAIL


def test_a_background_session_scenario_is_rerun_after_a_closed_connection(controller):
    controller.on("BrokerHeartbeat", nth=BROKERS + 1, close=True)
    result = run_after(controller, lambda _: wait_for_requests(controller, "BrokerRegistration", BROKERS))
    assert result.verdict is Verdict.PASS
    assert len(controller.requests("UnregisterBroker")) >= 2 * BROKERS


def test_a_case_passes_with_a_note_if_its_check_failed_only_in_an_earlier_background_attempt(controller):
    def accept(_request, response):
        if not controller.requests("UnregisterBroker"):
            response.error_code = 0

    controller.on("BrokerRegistration", times=None, change=accept)
    result = run_after(controller, lambda _: wait_for_requests(controller, "BrokerRegistration", BROKERS))
    assert result.verdict is Verdict.PASS
    assert "failed beside other cases" in result.reason
    assert "registration of a new incarnation" in result.reason


def test_a_case_passes_with_a_note_if_its_set_up_failed_only_in_an_earlier_background_attempt(controller):
    controller.on("BrokerRegistration", nth=3, error="UNKNOWN_SERVER_ERROR")
    result = run_after(controller, lambda _: wait_for_requests(controller, "BrokerRegistration", 3))
    assert result.verdict is Verdict.PASS
    assert "UNKNOWN_SERVER_ERROR" in result.reason


def test_the_result_says_if_session_expiry_could_not_be_checked(controller):
    requested_fencing = set()

    def keep_fenced(request, response):
        if request.message.want_fence:
            requested_fencing.add(request.message.broker_epoch)
        response.is_fenced |= request.message.broker_epoch in requested_fencing

    controller.on("BrokerHeartbeat", times=None, change=keep_fenced)
    result = run_after(
        controller, lambda _: wait_for_requests(controller, "BrokerRegistration", BROKERS), case_id="C-TIM-07"
    )
    assert "the expiry of a session" in result.reason


@pytest.mark.parametrize(("omitted_by", "runs"), [(None, 1), ("set-up", 2), ("check", 2)])
async def test_a_scenario_that_passed_in_the_background_is_rerun_only_if_it_skipped_a_step(
    controller, nursery, omitted_by, runs
):
    clients = []

    async def scenario(client, omissions):
        clients.append(client)
        if omitted_by == "set-up":
            omit("a part", SkippedError("a reason"))
        elif omitted_by == "check":
            omissions["a check"].append(("a part", SkippedError("a reason")))
        return {"a check": None}

    target = await Controller.find(Settings([controller.address], seed=1))
    observation = Observation(scenario)
    observation.start_early(target, nursery)
    async with target.case():
        await observation.check(target, "a check")
    assert len(clients) == runs


async def sees_no_broker(controller, target):
    await trio.sleep(target.settings.quiet_s)
    assert not controller.requests("BrokerRegistration")


def test_a_session_case_is_not_started_in_the_background_during_a_disruptive_case(controller):
    assert run_after(controller, partial(sees_no_broker, controller), Option.DISRUPTIVE).verdict is Verdict.PASS


@pytest.mark.parametrize("case_id", ["C-TIM-03", "C-TIM-04"])
def test_no_background_check_starts_for_a_case_whose_required_command_line_flag_is_missing(controller, case_id):
    assert run_after(controller, partial(sees_no_broker, controller), case_id=case_id).verdict is Verdict.SKIP


def test_a_session_case_is_not_started_in_the_background_if_the_controller_lacks_a_required_api(controller):
    def hide_fetch(_request, response):
        response.api_keys = [api for api in response.api_keys if api.api_key != ApiKey.FETCH]

    controller.on("ApiVersions", times=None, change=hide_fetch)
    assert run_after(controller, partial(sees_no_broker, controller), case_id="C-TIM-07").verdict is Verdict.SKIP
