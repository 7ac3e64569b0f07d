"""Mandatory conformance cases tolerate a controller with valid epochs or timing that differ from Kafka's."""

from collections import Counter

import pytest
from msgspec.structs import replace

import pykraft.testing
from pykraft.conformance.report import Verdict
from pykraft.conformance.terminal import details
from pykraft.core.controller import fencing, partitions
from pykraft.core.controller.heartbeats import BrokerControlState
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.server.handlers import broker_heartbeat, broker_registration
from tests.conformance.controller_runs import CASES, FOLLOWERS, RELEASE, SNAPSHOTS, run_case
from tests.conformance.history_runs import assert_no_failure, history_results

pytestmark = pytest.mark.integration


def counts_epochs_for_each_broker(_, monkeypatch):
    """Count each broker's epochs from 0, so that they are neither log offsets nor ordered across brokers."""

    def register(ctx, request, *others, register=broker_registration.register_broker):
        result = register(ctx, request, *others)
        result.records[-1].message.broker_epoch = result.response.broker_epoch = lives[request.broker_id]
        lives[request.broker_id] += 10**6
        return result

    lives = Counter()
    monkeypatch.setattr(broker_registration, "register_broker", register)


def hands_over_one_partition_with_each_heartbeat(_, monkeypatch):
    def some_records(ctx, broker):
        partitions = list(fencing._partitions_to_leave(ctx.image, broker.id))
        led = [partition for partition in partitions if partition[2].leader == broker.id]
        now = [partition for partition in partitions if partition not in led[1:]]
        return [*fencing._shutdown_begins(ctx, broker), *fencing.leader_and_isr_updates(ctx, now, remove=broker.id)]

    def states(ctx, broker, request, states=fencing._states):
        found = states(ctx, broker, request)
        if found.current is BrokerControlState.CONTROLLED_SHUTDOWN and ctx.image.leader_counts.get(broker.id):
            return type(found)(BrokerControlState.UNFENCED, BrokerControlState.CONTROLLED_SHUTDOWN)
        return found

    monkeypatch.setattr(fencing, "_controlled_shutdown_records", some_records)
    monkeypatch.setattr(fencing, "_states", states)


def holds_a_fetch_for_50_ms(controller, _):
    def shorten(request):
        request.message.max_wait_ms = min(50, request.message.max_wait_ms)

    controller.on("Fetch", change_request=shorten, times=None, optional=True)


def elects_in_two_records(_, monkeypatch):
    def updates(*arguments, updates=fencing.leader_and_isr_updates, **options):
        records = []
        for record in updates(*arguments, **options):
            if (change := record.message).leader >= 0:
                without_leader = PartitionChangeRecord(change.partition_id, change.topic_id, leader=-1)
                records.append(record._replace(message=without_leader))
            records.append(record)
        return records

    monkeypatch.setattr(fencing, "leader_and_isr_updates", updates)


def unfences_at_the_second_heartbeat(_, monkeypatch):
    def process(ctx, request, process=broker_heartbeat.process_broker_heartbeat):
        result, broker_id = process(ctx, request), request.broker_id
        if ctx.image.brokers[broker_id].fenced and not result.response.is_fenced:
            attempts[broker_id] += 1
            if attempts[broker_id] % 2:
                return process(ctx, replace(request, want_fence=True))
        return result

    attempts = Counter()
    monkeypatch.setattr(broker_heartbeat, "process_broker_heartbeat", process)


def creates_partitions_with_higher_epochs(_, monkeypatch):
    def record(record=partitions.PartitionRecord, **fields):
        return record(**fields | {"leader_epoch": 1, "partition_epoch": 3})

    monkeypatch.setattr(partitions, "PartitionRecord", record)


IN_CI = {
    creates_partitions_with_higher_epochs: ("C-LOG-07", "C-ISR-17"),
    counts_epochs_for_each_broker: ("C-HB-03", "C-FET-15", "C-REG-01"),
    hands_over_one_partition_with_each_heartbeat: ("C-SHD-02",),
    holds_a_fetch_for_50_ms: ("C-FET-12",),
    elects_in_two_records: ("C-HB-09", "C-HB-11"),
    unfences_at_the_second_heartbeat: ("C-HB-05",),
}
MUST = [
    case
    for case in CASES
    if case.level == "MUST" and case.applies_to(RELEASE) and not case.id.startswith((FOLLOWERS, SNAPSHOTS, "C-TIM"))
]


def failures(habit, cases, monkeypatch):
    with pykraft.testing.controller(release=str(RELEASE), seed=2) as controller:
        habit(controller, monkeypatch)
        results = [run_case([controller], RELEASE, case, strict=False) for case in cases]
    return [line for each in results if each.verdict in (Verdict.FAIL, Verdict.ERROR) for line in details(each, "")]


@pytest.mark.parametrize("habit", IN_CI)
def test_selected_mandatory_cases_tolerate_valid_epochs_and_timing_that_differ_from_kafkas(habit, monkeypatch):
    lines = failures(habit, [case for case in MUST if case.id in IN_CI[habit]], monkeypatch)
    assert not lines, "\n".join(lines)


@pytest.mark.nightly
@pytest.mark.parametrize("habit", IN_CI)
def test_all_mandatory_cases_tolerate_valid_epochs_and_timing_that_differ_from_kafkas(habit, monkeypatch):
    lines = failures(habit, MUST, monkeypatch)
    assert not lines, "\n".join(lines)


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("names", [["shutdowns"], pytest.param([], marks=pytest.mark.nightly)], ids=["one", "all"])
@pytest.mark.parametrize("habit", IN_CI)
def test_the_generated_histories_tolerate_valid_epochs_and_timing_that_differ_from_kafkas(habit, names, monkeypatch):
    with pykraft.testing.controller(release=str(RELEASE), seed=2) as controller:
        habit(controller, monkeypatch)
        assert_no_failure(history_results(controller, *names))
