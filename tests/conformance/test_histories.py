"""The generated histories find bugs that need two conditions, and blame a controller for nothing else."""

import json
import shlex

import pytest
import trio
from msgspec.structs import replace

import pykraft.testing
from pykraft.cli import main
from pykraft.conformance.controller import metadata_log
from pykraft.conformance.controller.histories import receiver
from pykraft.conformance.report import Verdict
from pykraft.core.controller import alter_configs, partition_change
from pykraft.core.controller.releases import Release
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData
from pykraft.protocol.records.unregister_broker_record import UnregisterBrokerRecord
from pykraft.server.handlers import create_acls
from tests.conformance.controller_runs import CASES, RELEASE, listing, run_case
from tests.conformance.history_runs import AUTHORIZER, assert_no_failure, failed_ids, history_results, only_histories

pytestmark = pytest.mark.integration


@pytest.fixture
def controller():
    with pykraft.testing.controller(release=str(RELEASE)) as c:
        yield c


def test_a_failure_shows_its_step_and_has_a_command_that_repeats_it(controller, monkeypatch, capsys):
    def failures(*arguments):
        with only_histories("recovery"):
            assert main.main([*arguments, "--json", "--timeout", "30"]) == 1
        printed = capsys.readouterr()
        return {e["id"]: e for e in json.loads(printed.out)["cases"] if e["verdict"] == "fail"}, printed.err

    def ignores_recovery(record, changes_nothing=partition_change._changes_nothing):
        return changes_nothing(replace(record, leader_recovery_state=-1))

    monkeypatch.setattr(partition_change, "_changes_nothing", ignores_recovery)
    target = "--bootstrap-controller", controller.address
    first, shown = failures("conformance", "controller", *target, "--case", "C-GEN", "--seed", "7")
    assert list(first) == ["C-GEN-222"]
    place, request, state, *_ = first["C-GEN-222"]["reason"].splitlines()
    assert "AlterPartition" in request
    assert "leader_recovery_state: 1" in state
    assert state in shown
    again, _ = failures(*shlex.split(shown.partition("rerun   pykraft")[2].splitlines()[0]))
    assert again["C-GEN-222"]["reason"].startswith(place)


def test_a_broker_config_that_is_not_written_again_fails_only_the_cases_about_broker_configs(controller, monkeypatch):
    monkeypatch.setattr(alter_configs, "_is_written", lambda resource, before, after: before != after)
    assert failed_ids(history_results(controller, "configs")) == {"C-GEN-322", "C-GEN-342"}


def test_an_acl_that_is_stored_twice_because_one_request_names_it_twice_fails(monkeypatch):
    def create(ctx, request, create=create_acls.create_acls):
        result = create(ctx, request)
        alone = [create(ctx, replace(request, creations=[each])) for each in request.creations]
        result.records[:] = [record for each in alone for record in each.records]
        return result

    monkeypatch.setattr(create_acls, "create_acls", create)
    with pykraft.testing.controller(release=str(RELEASE), **AUTHORIZER) as c:
        assert failed_ids(history_results(c, "access")) == {"C-GEN-352"}


def test_an_unregistration_with_a_wrong_epoch_fails_only_the_case_about_the_log(controller, monkeypatch):
    def decoded(value, decoded=metadata_log._decoded):
        record, version = decoded(value)
        return replace(record, broker_epoch=0) if isinstance(record, UnregisterBrokerRecord) else record, version

    monkeypatch.setattr(metadata_log, "_decoded", decoded)
    assert_no_failure(history_results(controller, "decommissioning"))
    (case,) = (each for each in CASES if each.id == "C-LOG-10")
    assert run_case([controller], RELEASE, case).verdict is Verdict.FAIL


def test_ending_reassignments_as_another_release_does_fails_only_the_comparison_with_kafka(controller):
    results = history_results(controller, "reassignments", release=Release(3, 7))
    assert "C-GEN-214" in failed_ids(results)
    assert {results[each].level for each in failed_ids(results)} == {"KAFKA"}


def test_a_target_without_some_apis_is_tested_with_the_others_and_unreached_cases_are_skipped(controller):
    missing = ApiKey.ELECT_LEADERS, ApiKey.ALTER_PARTITION_REASSIGNMENTS, ApiKey.DELETE_TOPICS
    with listing(controller, {key: each for key, each in RELEASE.apis.items() if key not in missing}):
        results = history_results(controller, "recovery", release=RELEASE)
    assert_no_failure(results)
    assert results["C-GEN-231"].missing == ["ElectLeaders"]
    assert (results["C-GEN-202"].verdict, results["C-GEN-212"].verdict) == (Verdict.PASS, Verdict.SKIP)
    assert "fencing during a reassignment" in results["C-GEN-142"].reason


def test_a_request_that_times_out_may_or_may_not_have_taken_effect(controller):
    # The faults end before the last repetition, where they could hit the same step by chance.
    controller.on("BrokerHeartbeat", every=5, times=5, change={"error_code": "REQUEST_TIMED_OUT"})
    controller.on("AlterPartition", every=3, times=2, error="REQUEST_TIMED_OUT")
    controller.on("CreateTopics", nth=2, close=True)
    assert_no_failure(history_results(controller, "recovery", release=RELEASE))


def test_elections_by_another_client_are_no_failure(controller, monkeypatch):
    async def exchange(self, request, version, exchange=receiver.JudgingReceiver._exchange):
        sent.append(request)
        if len(sent) % 7 == 0:
            await self.client.send(ElectLeadersRequestData(0, None, 30_000))
        return await exchange(self, request, version)

    sent = []
    monkeypatch.setattr(receiver.JudgingReceiver, "_exchange", exchange)
    assert_no_failure(history_results(controller, "reassignments", release=RELEASE))


def test_static_settings_that_differ_from_the_defaults_are_no_failure():
    with pykraft.testing.controller(release="3.9", unclean_leader_election_enable=True, delete_topic_enable=False) as c:
        results = history_results(c, "clean restarts", release=RELEASE)
    assert_no_failure(results)
    assert "TOPIC_DELETION_DISABLED" in results["C-GEN-302"].reason


@pytest.mark.parametrize(("flags", "votes"), [([], 0), (["--disruptive"], 1), (["--disruptive", "--skip=C-GEN-14"], 0)])
def test_the_histories_continue_across_one_failover_only_with_the_disruptive_flag(
    controller, monkeypatch, flags, votes
):
    # A single voter of pykraft ignores the Vote, so the failover is a restart.
    monkeypatch.setattr(trio, "run_process", lambda *_, **__: trio.to_thread.run_sync(controller.restart))
    command = ["conformance", "controller", "--bootstrap-controller", controller.address, "--timeout", "30"]
    command += "--restart-command", "restart"
    epoch = controller.leader_epoch
    with only_histories("shutdowns"):
        assert main.main([*command, "--case", "C-GEN", "--release", "3.9", *flags]) == 0
    assert len(controller.requests("Vote")) == votes
    assert (controller.leader_epoch > epoch) == bool(votes)
