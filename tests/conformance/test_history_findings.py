"""Which failed steps of a history fail their case, which leave it inconclusive, and how they are reported."""

from itertools import count, cycle, islice

import pytest

import pykraft.testing
from pykraft.cli import main
from pykraft.conformance.controller.histories import receiver, run
from pykraft.conformance.controller.histories.generator import access, brokers, configs, partitions, topics
from pykraft.conformance.controller.histories.generator.history import TIMEOUT_MS
from pykraft.conformance.report import Verdict
from pykraft.controller.alter_configs import OpType
from pykraft.controller.election import ElectionType
from pykraft.image.model import ConfigResource, ResourceType
from pykraft.protocol.messages.alter_client_quotas_request import (
    AlterClientQuotasRequestData,
    EntityData,
    EntryData,
    OpData,
)
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData
from tests.conformance.controller_runs import RELEASE
from tests.conformance.history_runs import assert_no_failure, failed_ids, history_results

pytestmark = pytest.mark.integration
QUOTA_IS_ACCEPTED, QUOTA_IS_WRITTEN = "C-GEN-371", "C-GEN-372"
LOSES_THE_WRITE = {"change_request": {"validate_only": True}}


@pytest.fixture
def controller():
    with pykraft.testing.controller(release=str(RELEASE)) as c:
        yield c


@pytest.fixture
def results_of(controller, monkeypatch):
    """Return a function that runs C-GEN with one history, which has the given opening and no random steps."""

    def results(opening):
        monkeypatch.setitem(run.OPENINGS, "short", opening)
        return history_results(controller, "short")

    monkeypatch.setattr(run, "RANDOM_STEPS", 0)
    return results


@pytest.fixture
def command(controller, monkeypatch):
    """Return a function that runs the command with a history that only sets quotas, and returns the exit code."""
    monkeypatch.setattr(run, "RANDOM_STEPS", 0)
    monkeypatch.setattr(run, "OPENINGS", {"short": set_quotas})
    target = "--bootstrap-controller", controller.address, "--timeout", "31", "--quiet-period", "0.01"
    return lambda *flags: main.main(["conformance", "controller", *target, "--case", "C-GEN", *flags])


async def set_quotas(history, times=4):
    entity = [EntityData(*each) for each in history.own.quota_entities[0]]
    for value in islice(cycle(access.QUOTAS["request_percentage"]), times):
        entry = EntryData(entity, [OpData("request_percentage", value, False)])
        await history.send(AlterClientQuotasRequestData([entry]))


@pytest.mark.parametrize(("is_allowed", "failed"), [("false", {"C-GEN-03"}), ("true", set())])
def test_an_unclean_election_at_varying_steps_fails_only_if_the_topic_forbids_it(results_of, is_allowed, failed):
    async def opening(history):
        leader, follower, *_ = history.own.broker_ids
        await topics.create(history, [[leader, follower]], {configs.UNCLEAN: "false"})
        await partitions.change_isrs(history, history.partitions(), lambda _: [])
        await brokers.fence(history, leader)
        topic = ConfigResource(ResourceType.TOPIC, history.topics()[0].name)
        await configs.change(history, topic, configs.UNCLEAN, OpType.SET, is_allowed)
        await set_quotas(history, next(delays))
        # The history does not see this request, so the election looks like that of a timer.
        await history.receiver.client.send(ElectLeadersRequestData(ElectionType.UNCLEAN, None, TIMEOUT_MS))
        await set_quotas(history)

    delays = count()
    assert failed_ids(results_of(opening)) == failed


@pytest.mark.parametrize("error", ["NOT_CONTROLLER", "REQUEST_TIMED_OUT"])
def test_a_valid_request_that_never_gets_a_definite_result_fails(controller, results_of, error):
    controller.on("AlterClientQuotas", times=None, error=error)
    assert failed_ids(results_of(set_quotas)) == {QUOTA_IS_ACCEPTED}


def test_a_single_timeout_passes_with_a_note(controller, results_of):
    controller.on("AlterClientQuotas", error="REQUEST_TIMED_OUT")
    result = results_of(set_quotas)[QUOTA_IS_ACCEPTED]
    assert result.verdict is Verdict.PASS
    assert "REQUEST_TIMED_OUT" in result.reason


def test_a_slow_heartbeat_may_time_out_at_the_same_step_of_every_repetition(controller, results_of):
    async def opening(history):
        await brokers.fence(history, history.own.broker_ids[0])

    slowly = {"delay_s": 2 * receiver.SLOW_HEARTBEAT_S, "error": "REQUEST_TIMED_OUT"}
    controller.on("BrokerHeartbeat", want_fence=True, times=None, **slowly)
    assert_no_failure(results_of(opening))


def test_a_write_that_is_lost_once_is_shown_as_inconclusive_and_fails_no_strict_run(controller, command, capsys):
    controller.on("AlterClientQuotas", **LOSES_THE_WRITE)
    assert command("--strict") == 0
    *lines, summary = capsys.readouterr().out.splitlines()
    assert any(f"{QUOTA_IS_WRITTEN} skipped" in line and "request_percentage" in line for line in lines)
    assert "inconclusive: 1" in summary


def test_a_case_whose_only_step_failed_is_inconclusive(controller, results_of):
    controller.on("AlterClientQuotas", close=True)
    steps = iter([1, 0, 0])
    results = results_of(lambda history: set_quotas(history, next(steps)))
    assert results[QUOTA_IS_ACCEPTED].reason.startswith("inconclusive")


def test_a_failure_whose_repetition_runs_out_of_time_is_inconclusive(controller, results_of, monkeypatch):
    async def opening(history):
        await set_quotas(history)
        monkeypatch.setattr(run, "RUN_S_MAX", 0)

    controller.on("AlterClientQuotas", close=True)
    result = results_of(opening)[QUOTA_IS_ACCEPTED]
    assert result.verdict is Verdict.SKIP
    assert "a repetition ended early" in result.reason


@pytest.mark.parametrize("kept", ["--skip C-GEN-14", "--timeout 31.0 --quiet-period 0.01 --session-timeout 20.0"])
def test_the_rerun_command_keeps_a_skipped_failover_and_the_waits(controller, command, capsys, kept):
    controller.on("AlterClientQuotas", times=None, **LOSES_THE_WRITE)
    assert command("--disruptive", "--skip", "C-GEN-14", "--session-timeout", "20") == 1
    assert kept in capsys.readouterr().out.partition("rerun   pykraft")[2].splitlines()[0]


def test_junit_xml_has_the_seed_the_step_and_the_earlier_state(controller, command, tmp_path):
    controller.on("AlterClientQuotas", times=None, **LOSES_THE_WRITE)
    assert command("--seed", "7", "--junit-xml", str(tmp_path / "junit.xml")) == 1
    written = (tmp_path / "junit.xml").read_text()
    assert 'of the history "short", with seed 7' in written
    assert "before: quotas" in written
