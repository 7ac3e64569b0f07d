"""A conformance case fails even if the broker violates only part of the rule that the case tests."""

from dataclasses import replace

import pytest
import trio

from pykraft.broker.controller_client.lifecycle import BrokerLifecycle
from pykraft.broker.controller_client.metadata_fetcher import MetadataFetcher
from pykraft.conformance.case import on
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.default_principal_data import DefaultPrincipalData
from tests.conformance.broker_mutants import assert_mutants_are_found
from tests.conformance.broker_runs import CASES, run_cases

pytestmark = pytest.mark.integration


def first_partitions(request):
    for topic in request.message.topic_states:
        del topic.partition_states[1:]


def first_topic(request):
    del request.message.topic_states[1:]


def deletes_in(*epochs):
    def change(request):
        for topic in request.message.topic_states:
            for state in topic.partition_states:
                state.delete_partition = state.leader_epoch in epochs

    return change


def applies_although_rejected(api):
    """Return a mutant that responds STALE_BROKER_EPOCH to a stale request, but applies the request anyway."""
    return on(api, broker_epoch=0, change_request={"broker_epoch": -1}, change={"error_code": "STALE_BROKER_EPOCH"})


def one_error_for_a_topic(_, response):
    for topic in response.topics:
        for partition in topic.partition_errors:
            partition.error_code = topic.partition_errors[0].error_code


def is_shrink(request):
    return len(request.message.topics[0].partitions[0].new_isr_with_epochs) == 1


def epoch_as_float(request):
    request.message.broker_epoch = int(float(request.message.broker_epoch))


def first_directory(request):
    del request.message.log_dirs[1:]


def next_offset(request):
    request.message.current_metadata_offset += 1


def one_more_committed(_, response):
    response.responses[0].partitions[0].high_watermark += 1


def mixes_up_epochs(request):
    for topic in request.message.topics:
        for partition in topic.partitions:
            partition.partition_epoch = partition.leader_epoch


def keeps_first_epochs():
    first = {}

    def change(request):
        for topic in request.message.topics:
            for member in (member for partition in topic.partitions for member in partition.new_isr_with_epochs):
                member.broker_epoch = first.setdefault(member.broker_id, member.broker_epoch)

    return change


def caught_up_if_unfenced(_, response):
    response.is_caught_up |= not response.is_fenced


def shuts_down_after_an_error(_, response):
    if response.error_code:
        response.error_code, response.should_shut_down = ErrorCode.NONE, True


def anonymous(request):
    request.message.request_principal = bytes(2) + DefaultPrincipalData("User", "ANONYMOUS").encode(0)


ZOOKEEPER_MODE = [
    ("Z-REG-01", on("BrokerRegistration", nth=3, change_request={"is_migrating_zk_broker": False}), "isMigrating"),
    ("Z-UMR-02", applies_although_rejected("UpdateMetadata"), "leaderId"),
    ("Z-UMR-04", on("UpdateMetadata", change_request={"live_brokers": {"rack": None}}), "MetadataResponse.brokers"),
    ("Z-LSR-01", on("LeaderAndIsr", change_request=first_partitions), "got 3 UNKNOWN_TOPIC"),
    ("Z-LSR-01", on("LeaderAndIsr", change_request=first_topic), "got 3 UNKNOWN_TOPIC"),
    ("Z-LSR-03", on("LeaderAndIsr", change=one_error_for_a_topic), "stale LeaderEpoch"),
    ("Z-LSR-07", applies_although_rejected("LeaderAndIsr"), "got 3 UNKNOWN_TOPIC"),
    ("Z-STP-01", on("StopReplica", change_request=deletes_in(-2)), "expected 6 NOT_LEADER"),
    ("Z-STP-02", on("StopReplica", change_request=deletes_in(-2)), "offset of the next record"),
    ("Z-STP-05", applies_although_rejected("StopReplica"), "got 3 UNKNOWN_TOPIC"),
    ("Z-STP-06", on("AlterPartition", when=is_shrink, change_request={"broker_epoch": 0}), "brokerEpoch"),
    ("Z-STP-11", on("StopReplica", change_request=deletes_in()), "reassignment, the broker has to refuse"),
    ("Z-STP-12", on("StopReplica", change_request=deletes_in()), "fail a waiting Produce"),
    ("Z-STP-08", on("AllocateProducerIds", nth=3, times=1, change_request={"broker_epoch": 0}), "brokerEpoch"),
]
KRAFT_MODE = [
    ("B-REG-03", on("BrokerRegistration", change_request=first_directory), "logDirs"),
    ("B-REG-09", on("BrokerHeartbeat", change_request=epoch_as_float), "brokerEpoch"),
    ("B-HB-02", on("BrokerHeartbeat", change=caught_up_if_unfenced), "wantFence"),
    ("B-HB-06", on("BrokerHeartbeat", change_request=next_offset), "currentMetadataOffset"),
    ("B-FET-04", on("Fetch", change=one_more_committed), "got 3 UNKNOWN_TOPIC"),
    ("B-ISR-01", on("AlterPartition", change_request=mixes_up_epochs), "partitionEpoch"),
    ("B-ISR-01", on("AlterPartition", change_request=keeps_first_epochs()), "brokerEpoch of ISR member"),
    ("B-FWD-01", on("Envelope", change_request=anonymous), "requestPrincipal"),
    ("B-PID-02", on("AllocateProducerIds", change={"producer_id_len": 1000}), "ids of the allocated blocks"),
    ("B-SHD-01", on("BrokerHeartbeat", change=shuts_down_after_an_error), "expected BrokerHeartbeat"),
]


@pytest.mark.nightly
@pytest.mark.parametrize("mutants", [ZOOKEEPER_MODE, KRAFT_MODE], ids=["zookeeper", "kraft"])
def test_a_conformance_case_fails_if_the_broker_violates_only_part_of_the_tested_rule(tmp_path, mutants):
    cases = {case.id: case for case in CASES}
    altered = [replace(cases[id_], mutant=mutant, symptom=symptom) for id_, mutant, symptom in mutants]
    assert_mutants_are_found(tmp_path, altered)


def test_a_broker_that_applies_uncommitted_metadata_after_a_restart_fails_the_fetch_case(tmp_path, monkeypatch):
    async def applies_all(fetcher, run=MetadataFetcher.run):
        log = fetcher._broker.metadata_log
        if log.end_offset > log.high_watermark:
            log.high_watermark = log.end_offset
            log.publish()
        await run(fetcher)

    monkeypatch.setattr(MetadataFetcher, "run", applies_all)
    (result,) = trio.run(run_cases, tmp_path, "B-FET-04").results
    assert (result.verdict, result.step) == ("fail", None)
    assert [row.field for row in result.rows] == ["BrokerHeartbeatRequest.currentMetadataOffset"]


def test_a_broker_that_changes_its_incarnation_id_for_a_new_controller_fails_the_registration_case(
    tmp_path, monkeypatch
):
    async def register(lifecycle, connection, register=BrokerLifecycle._register):
        if first_controllers.setdefault(lifecycle, lifecycle._broker.controller) != lifecycle._broker.controller:
            lifecycle._identity.incarnation = bytes(range(16))
        return await register(lifecycle, connection)

    first_controllers = {}
    monkeypatch.setattr(BrokerLifecycle, "_register", register)
    (result,) = trio.run(run_cases, tmp_path, "B-REG-06").results
    assert (result.verdict, result.step) == ("fail", None)
    assert [row.field for row in result.rows] == ["BrokerRegistrationRequest.incarnationId"]


def test_a_broker_that_serves_only_each_topics_first_partition_passes_the_stop_replica_case(tmp_path):
    mutant = on("LeaderAndIsr", change_request=first_partitions)
    (result,) = trio.run(run_cases, tmp_path, "Z-STP-01", mutant, 5.0, 1.0).results
    assert result.verdict == "pass"
    assert result.reason.startswith("ran without further partitions")


def test_a_broker_that_keeps_a_deleted_topics_replica_fails_for_its_alter_partition_retries(tmp_path):
    mutant = on("StopReplica", change_request=deletes_in(*range(10)))  # A deletion has a negative epoch.
    (result,) = trio.run(run_cases, tmp_path, "Z-STP-14", mutant, 5.0).results
    duty = "after a topic's deletion, the broker has to stop retrying AlterPartition"
    assert [(row.part, row.actual) for row in result.rows] == [(duty, "further requests")]


def test_an_injected_response_delay_does_not_count_towards_the_brokers_timeout(tmp_path):
    """The case delays a response by up to 2.1 s (3.5 times `quiet_s`), and must pass with a timeout of 2 s."""
    (result,) = trio.run(run_cases, tmp_path, "B-FLT-03", None, 2.0, 0.6).results
    assert result.verdict == "pass"


def test_the_registration_retry_case_does_not_inject_coordinator_load_in_progress(tmp_path, caplog):
    (result,) = trio.run(run_cases, tmp_path, "B-REG-07").results
    assert result.verdict == "pass"
    assert "COORDINATOR_LOAD_IN_PROGRESS" not in caplog.text
