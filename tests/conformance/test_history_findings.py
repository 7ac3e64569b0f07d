"""Which failed steps of a history fail their case, which leave it inconclusive, and how they are reported."""

import dataclasses
from itertools import count, cycle, islice
from unittest.mock import patch

import pytest

import pykraft.testing
from pykraft.cli import main
from pykraft.conformance.controller.histories import receiver, run
from pykraft.conformance.controller.histories.generator import access, brokers, configs, partitions, topics
from pykraft.conformance.controller.histories.generator.history import BROKERS, TIMEOUT_MS
from pykraft.conformance.controller.metadata_log import MetadataLog
from pykraft.conformance.report import Verdict, is_inconclusive
from pykraft.core.controller import alter_partition
from pykraft.core.controller.alter_configs import OpType
from pykraft.core.controller.election import ElectionType
from pykraft.core.controller.partition_change import PartitionChangeBuilder
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.core.image.partition_merge import merge_partition
from pykraft.core.image.records import partition_record
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages import assign_replicas_to_dirs_request as assignment
from pykraft.protocol.messages.alter_client_quotas_request import (
    AlterClientQuotasRequestData,
    EntityData,
    EntryData,
    OpData,
)
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.create_topics_request import CreatableTopic
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from tests.conformance.controller_runs import RELEASE
from tests.conformance.history_runs import assert_no_failure, failed_ids, history_results

pytestmark = pytest.mark.integration
QUOTA_IS_ACCEPTED, QUOTA_IS_WRITTEN = "C-GEN-371", "C-GEN-372"
PREFERRED_ELECTIONS = ElectLeadersRequestData(ElectionType.PREFERRED, None, TIMEOUT_MS)
LOSES_THE_WRITE = {"change_request": {"validate_only": True}}


@pytest.fixture
def controller():
    with pykraft.testing.controller(release=str(RELEASE)) as c:
        yield c


@pytest.fixture
def results_of(controller, monkeypatch):
    """Return a function that runs C-GEN with one history, which has the given opening and no random steps."""

    def results(opening, **options):
        monkeypatch.setitem(run.OPENINGS, "short", opening)
        return history_results(controller, "short", **options)

    monkeypatch.setattr(run, "RANDOM_STEPS", 0)
    return results


@pytest.fixture
def command(controller, monkeypatch):
    """Return a function that runs the command with a history that only sets quotas, and returns the exit code."""
    monkeypatch.setattr(run, "RANDOM_STEPS", 0)
    monkeypatch.setattr(run, "OPENINGS", {"short": set_quotas})
    target = "--bootstrap-controller", controller.address, "--timeout", "31", "--quiet-period", "0.01"
    return lambda *flags: main.main(["conformance", "controller", *target, "--case", "C-GEN", *flags])


def assert_no_finding(results):
    assert_no_failure(results)
    assert [each.reason for each in results.values() if is_inconclusive(each) or "recur" in (each.reason or "")] == []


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


def test_a_write_that_is_lost_once_fails_the_run_without_a_repetition(controller, command, capsys):
    controller.on("AlterClientQuotas", **LOSES_THE_WRITE)
    assert command() == 1
    assert f"--case {QUOTA_IS_WRITTEN}" in capsys.readouterr().out
    registered = {each.message.broker_id for each in controller.requests("BrokerRegistration")}
    assert len(registered) == BROKERS + 2  # The check of the instruments has two brokers.


def test_a_write_that_is_lost_only_in_a_repetition_fails_too(controller, results_of):
    async def opening(history):
        controller.on("AlterClientQuotas", **next(faults))
        await set_quotas(history)

    faults = iter([{"error": "REQUEST_TIMED_OUT"}, LOSES_THE_WRITE, {"delay_s": 0.001}])
    assert failed_ids(results_of(opening)) == {QUOTA_IS_WRITTEN}


def test_a_lost_removal_at_the_end_of_a_history_fails_and_is_sent_again(controller, results_of):
    async def opening(history):
        await set_quotas(history)
        controller.on("AlterClientQuotas", **LOSES_THE_WRITE)

    assert failed_ids(results_of(opening)) == {QUOTA_IS_WRITTEN}
    assert not controller.read(lambda image: any(image.client_quotas.values()))


def test_a_write_that_once_misses_the_quiet_period_is_inconclusive(controller, command, monkeypatch, capsys):
    async def read_log(shared, read_log=receiver.Shared.read_log):
        is_hidden = controller.requests("AlterClientQuotas") and next(reads) < 2
        return [] if is_hidden else await read_log(shared)

    reads = count()
    monkeypatch.setattr(receiver.Shared, "read_log", read_log)
    assert command("--strict") == 0
    *lines, summary = capsys.readouterr().out.splitlines()
    assert any(f"{QUOTA_IS_WRITTEN} skipped" in line and "request_percentage" in line for line in lines)
    assert "inconclusive: 1" in summary


async def with_lagging_follower(history):
    """Create a partition whose follower is out of sync, and return the ids of its leader and its follower."""
    replicas = history.own.broker_ids[:2]
    await topics.create(history, [replicas], {configs.UNCLEAN: "false"})
    await partitions.change_isrs(history, history.partitions(), lambda _: [])
    return replicas


async def unseen(history, request):
    """Send a request as another client would, so that its change appears in the history's next step."""
    await history.receiver.client.send(request)


def test_a_fenced_broker_that_joins_an_isr_once_fails(results_of, monkeypatch):
    async def opening(history):
        _, follower = await with_lagging_follower(history)
        await brokers.fence(history, follower)
        await partitions.change_isrs(history, history.partitions(), lambda _: [follower])

    is_eligible, mistakes = alter_partition._is_eligible, count()
    monkeypatch.setattr(alter_partition, "_is_eligible", lambda *args: is_eligible(*args) or next(mistakes) == 0)
    assert failed_ids(results_of(opening)) == {"C-GEN-201"}


@pytest.mark.parametrize("is_own_request", [True, False])
def test_one_forbidden_election_fails_only_if_the_historys_request_caused_it(controller, results_of, is_own_request):
    async def opening(history):
        leader, _ = await with_lagging_follower(history)
        await brokers.fence(history, leader)
        if next(runs) == 0:
            controller.on("ElectLeaders", change_request={"election_type": int(ElectionType.UNCLEAN)})
        if is_own_request:
            named = [TopicPartitions(history.topics()[0].name, [0])]
            await history.send(ElectLeadersRequestData(ElectionType.PREFERRED, named, TIMEOUT_MS), version=2)
        else:
            await unseen(history, PREFERRED_ELECTIONS)
        await set_quotas(history)

    runs = count()
    assert results_of(opening)["C-GEN-03"].verdict is (Verdict.FAIL if is_own_request else Verdict.SKIP)


async def with_due_election(history):
    """Create a partition whose preferred replica is in sync and does not lead."""
    first, second, *_ = history.own.broker_ids
    await topics.create(history, [[first, second]], {})
    await partitions.reassign(history, [(each, [second, first]) for each in history.partitions()])


def test_a_background_election_may_be_written_as_a_whole_partition_record(results_of, monkeypatch):
    def apply(log, record, apply=MetadataLog._apply):
        if isinstance(change := record.message, PartitionChangeRecord):
            state = merge_partition(log.image.topics_by_id[change.topic_id].partitions[change.partition_id], change)
            record = dataclasses.replace(record, message=partition_record(change.topic_id, 0, state, True))
        apply(log, record)

    async def opening(history):
        await with_due_election(history)
        await unseen(history, PREFERRED_ELECTIONS)
        await set_quotas(history)

    monkeypatch.setattr(MetadataLog, "_apply", apply)
    assert_no_finding(results_of(opening))


def test_a_background_election_may_outdate_the_epoch_of_a_request(results_of):
    async def opening(history):
        await with_due_election(history)
        await unseen(history, PREFERRED_ELECTIONS)
        await partitions.change_isrs(history, history.partitions(), lambda _: [])

    assert_no_finding(results_of(opening))


def test_a_background_election_may_follow_the_isr_change_that_allows_it(results_of, monkeypatch):
    async def exchange(self, request, version, exchange=receiver.JudgingReceiver._exchange):
        result = await exchange(self, request, version)
        if request.API_KEY == ApiKey.ALTER_PARTITION:
            await unseen(self.history, PREFERRED_ELECTIONS)
        return result

    async def opening(history):
        await with_due_election(history)
        await partitions.change_isrs(history, history.partitions(), lambda _: [])
        await partitions.catch_up(history, history.partitions())

    monkeypatch.setattr(receiver.JudgingReceiver, "_exchange", exchange)
    assert_no_finding(results_of(opening))


def test_a_background_election_does_not_excuse_a_lost_write(controller, results_of):
    async def opening(history):
        await with_due_election(history)
        await unseen(history, PREFERRED_ELECTIONS)
        await set_quotas(history)

    controller.on("AlterClientQuotas", **LOSES_THE_WRITE)
    assert failed_ids(results_of(opening)) == {QUOTA_IS_WRITTEN}


def test_a_reassignment_may_be_completed_during_an_unrelated_request(results_of):
    async def opening(history):
        leader, lagging, removed, *_ = history.own.broker_ids
        name = await topics.create(history, [[leader, lagging, removed]], {})
        await partitions.change_isrs(history, history.partitions(), lambda _: [removed])
        await partitions.reassign(history, [(each, [leader, lagging]) for each in history.partitions()])
        assert history.partitions()[0].state.is_reassigning
        # Like Kafka 3.7, this completion does not wait for the lagging replica.
        with patch.object(PartitionChangeBuilder, "_completed_reassignment", lambda *_: ([leader, lagging], [leader])):
            await unseen(history, reassignment_to(name, [leader, lagging]))
        await set_quotas(history)
        assert not history.partitions()[0].state.is_reassigning

    assert_no_finding(results_of(opening))


def reassignment_to(name, replicas):
    topic = ReassignableTopic(name, [ReassignablePartition(0, replicas)])
    return AlterPartitionReassignmentsRequestData(TIMEOUT_MS, topics=[topic])


@pytest.mark.parametrize("delays", [[0, 1, 2], [1, 1, 1]], ids=["slow timer", "quick timer"])
def test_a_faulty_timer_breaks_an_invariant_but_is_not_blamed_on_the_next_request(results_of, delays):
    async def opening(history):
        first, second, *_ = history.own.broker_ids
        name = await topics.create(history, [[first, second]], {})
        await set_quotas(history, next(remaining))
        await unseen(history, reassignment_to(name, [second, first]))
        await set_quotas(history)

    remaining = iter(delays)
    assert failed_ids(results_of(opening)) == {"C-GEN-08"}


def test_an_election_of_a_partition_that_the_request_does_not_name_fails(controller, results_of):
    async def opening(history):
        await with_due_election(history)
        other = await topics.create(history, [history.own.broker_ids[:1]], {})
        await partitions.elect(history, history.partitions(other), ElectionType.PREFERRED)

    def name_all(request):
        request.message.topic_partitions = None

    controller.on("ElectLeaders", change_request=name_all, times=None)
    assert "C-GEN-233" in failed_ids(results_of(opening))


def test_another_broker_may_report_the_directory_of_a_replica_placed_on_it(results_of):
    async def opening(history):
        other, name = await history.receiver.client.broker(), history.own.placed_topic
        other.vary()
        await other.serve()
        await history.receiver.catch_up()
        await topics.send_creation(history, [CreatableTopic(name, 1, BROKERS + 1)])
        replica = assignment.TopicData(history.image.topics_by_name[name].id, [assignment.PartitionData(0)])
        directory = assignment.DirectoryData(other.directory, [replica])
        await unseen(history, assignment.AssignReplicasToDirsRequestData(other.id, other.epoch, [directory]))
        await set_quotas(history)

    assert_no_finding(results_of(opening, release=RELEASE))


def test_the_initial_state_of_a_partition_on_another_broker_is_checked(results_of, monkeypatch):
    async def opening(history):
        await history.receiver.client.fenced_broker()
        await history.receiver.catch_up()
        await topics.send_creation(history, [CreatableTopic(history.own.placed_topic, 1, BROKERS + 1)])

    def with_all_in_sync(**fields):
        return PartitionRecord(**fields | {"isr": fields["replicas"]})

    monkeypatch.setattr("pykraft.core.controller.partitions.PartitionRecord", with_all_in_sync)
    assert failed_ids(results_of(opening)) == {"C-GEN-282"}


@pytest.mark.parametrize("field", ["name", "topic_id"])
def test_a_deletion_whose_response_lacks_the_name_or_the_id_differs_from_kafka(controller, results_of, field):
    async def opening(history):
        name = await topics.create(history, [history.own.broker_ids[:1]], {})
        topic = DeleteTopicState(None, history.topics()[0].id) if field == "name" else DeleteTopicState(name)
        await history.send(DeleteTopicsRequestData([topic], timeout_ms=TIMEOUT_MS), version=6)

    def forget(_, response):
        setattr(response.responses[0], field, getattr(DeleteTopicState(), field))

    controller.on("DeleteTopics", change=forget, times=None)
    assert failed_ids(results_of(opening, release=RELEASE)) == {"C-GEN-304"}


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
