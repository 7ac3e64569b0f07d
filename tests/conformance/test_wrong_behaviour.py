"""Failures from one defect are grouped as one cause at the top of the report. Harmless differences are warnings."""

import json
from contextlib import contextmanager

import pytest

import pykraft.testing
from pykraft.cli import main
from pykraft.conformance.controller import effects
from pykraft.core.log.batch import encode_batch, iter_batches
from pykraft.protocol.api import api_name
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.topic_record import TopicRecord
from tests.conformance.controller_runs import RELEASE, listing
from tests.support.profile import NIGHTLY

FIRST_SCREEN_LINES = 24
NO_OP = encode_record(NoOpRecord(), 0)

pytestmark = pytest.mark.integration


def is_fencing(record, value=1):
    return isinstance(record, BrokerRegistrationChangeRecord) and record.fenced == value


def without_records(is_lost, *, with_their_batch=False):
    """Return a Fetch response hook that replaces each record matching `is_lost` with a NoOpRecord."""

    def change(_, response):
        for partition in (each for topic in response.responses for each in topic.partitions):
            data, position, parts = partition.records or b"", 0, []
            for header, values, _ in iter_batches(data):
                parts.append(data[position : position + header.size])
                position += header.size
                if not header.is_control:
                    lost = [is_lost(decode_record(value).message) for value in values]
                    is_all_lost = with_their_batch and any(lost)
                    kept = [NO_OP if is_all_lost or each else value for each, value in zip(lost, values, strict=True)]
                    parts[-1] = encode_batch(
                        kept,
                        base_offset=header.base_offset,
                        leader_epoch=header.leader_epoch,
                        timestamp_ms=header.base_timestamp_ms,
                    )
            partition.records = b"".join(parts)

    return change


@contextmanager
def controller(*missing):
    listed = {key: versions for key, versions in RELEASE.apis.items() if api_name(key) not in missing}
    with pykraft.testing.controller(release=str(RELEASE), seed=1) as c, listing(c, listed):
        yield c


def run(c, capsys, cases, *options):
    """Run controller cases, and return the exit code, the JSON report and the first lines of the terminal output."""
    chosen = [word for case in cases.split() for word in ("--case", case)]
    code = main.main(["conformance", "controller", "--bootstrap-controller", c.address, "--json", *chosen, *options])
    printed = capsys.readouterr()
    lines = printed.err[printed.err.index("controller 1 of cluster") :].splitlines()
    return code, json.loads(printed.out), "\n".join(lines[:FIRST_SCREEN_LINES])


def test_the_report_lists_missing_fencing_records_and_each_missing_api_as_separate_failure_causes(capsys):
    """The generated histories are left out, because each rule that they break is reported as a cause of its own."""
    cases = "" if NIGHTLY else "C-REG-01 C-HB C-TOP-01 C-TOP-13 C-ISR C-ENV C-ELE-08 C-ELE-12 C-VOT-07"
    with controller("AlterPartition", "Envelope") as c:
        c.on("Fetch", change=without_records(is_fencing, with_their_batch=True), times=None)
        code, report, screen = run(c, capsys, cases, "--skip", "C-GEN")

    titles = {effects.NOT_FENCED, "AlterPartition is missing", "Envelope is missing"}
    assert (code, {each["title"] for each in report["causes"]}) == (1, titles)
    assert [text for text in (*titles, "register a broker", "create a topic") if text not in screen] == []
    assert screen.index(effects.NOT_FENCED) < screen.index("is missing")
    abilities = {each["name"]: (each["works"], each["reason"]) for each in report["abilities"]}
    assert abilities["fence a broker"] == (False, effects.NOT_FENCED)
    assert abilities["change an ISR"] == (False, "needs AlterPartition")
    assert abilities["unfence a broker"] == abilities["delete a topic"] == (True, "")


def is_election(record):
    return isinstance(record, PartitionChangeRecord) and record.leader != -2


@pytest.mark.parametrize(
    ("is_lost", "cause", "cases"),
    [
        (lambda each: isinstance(each, RegisterBrokerRecord), effects.NOT_REGISTERED, "C-REG-16 C-REG-17 C-HB-09"),
        (lambda each: is_fencing(each, -1), effects.NOT_UNFENCED, "C-HB-07"),
        (lambda each: isinstance(each, TopicRecord), effects.NOT_CREATED, "C-TOP-01 C-HB-09 C-ISR-11"),
        (lambda each: isinstance(each, PartitionChangeRecord), effects.NO_ISR_CHANGE, "C-ISR-11 C-ISR-17"),
        (is_election, effects.STILL_LEADS, "C-HB-09 C-HB-10"),
    ],
    ids=lambda value: value if isinstance(value, str) and " the " in value else "",
)
def test_cases_that_fail_on_the_same_missing_record_type_are_grouped_under_one_cause(capsys, is_lost, cause, cases):
    with controller() as c:
        c.on("Fetch", change=without_records(is_lost), times=None)
        _, report, _ = run(c, capsys, cases)
    assert [(each["title"], sorted(each["cases"])) for each in report["causes"]] == [(cause, sorted(cases.split()))]


def test_the_report_lists_a_failed_mandatory_case_before_the_missing_apis(capsys):
    missing = "CreateTopics", "AlterPartition", "Envelope", "UnregisterBroker", "AllocateProducerIds", "ElectLeaders"
    with controller(*missing) as c:
        c.on("BrokerHeartbeat", change=lambda _, response: setattr(response, "is_caught_up", True), times=None)
        _, report, screen = run(c, capsys, "C-HB C-ISR C-ENV C-PID C-ELE C-CLU-03 C-CLU-06")
    assert screen.index("C-HB-03") < screen.index("CreateTopics is missing") < screen.index("--bootstrap-server")
    [unfencing] = (each for each in report["abilities"] if each["name"] == "unfence a broker")
    assert (unfencing["works"], unfencing["departures"]) == (True, ["C-HB-03"])
    assert "unfence a broker (C-HB-03)" in screen


def test_a_wrong_field_that_no_broker_reads_is_only_a_warning(capsys):
    def start_offset(_, response):
        response.responses[0].partitions[0].log_start_offset = -1

    def heartbeat(request, response):
        response.is_fenced &= not request.message.want_shut_down
        response.error_code = response.error_code and 102  # BROKER_ID_NOT_REGISTERED

    cases = "C-FET-01 C-SHD-01 C-HB-01 C-HB-02"
    with controller() as c:
        c.on("Fetch", change=start_offset, times=None)
        c.on("BrokerHeartbeat", change=heartbeat, times=None)
        code, report, _ = run(c, capsys, cases)
        assert (code, {each["verdict"] for each in report["cases"]}) == (0, {"warn"})
        code, report, _ = run(c, capsys, cases, "--strict")
        assert (code, {each["verdict"] for each in report["cases"]}) == (1, {"fail"})


def test_the_failure_report_for_a_closed_connection_shows_the_api_version_that_was_sent(capsys):
    def diverging(_, response):
        response.responses[0].partitions[0].diverging_epoch.epoch = 1

    with pykraft.testing.controller(release=str(RELEASE)) as c:
        c.on("ApiVersions", when=lambda request: request.version == 99, close=True, times=None)
        c.on("Fetch", change=diverging, times=None, optional=True)
        _, report, _ = run(c, capsys, "C-AV-02 C-FET-20")
    too_new, overrun = report["cases"]
    assert ([row["field"] for row in too_new["rows"]], overrun["verdict"]) == (["ApiVersions v99"], "skip")
