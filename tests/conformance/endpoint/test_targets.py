"""Runs the endpoint suite against brokers that lack an API, deny requests, corrupt responses or stop responding."""

from contextlib import closing
from copy import copy
from itertools import count

import pytest

from pykraft.cli.main import main
from pykraft.conformance.endpoint.messages import message
from pykraft.conformance.endpoint.search import Search
from pykraft.conformance.known import KnownFailures
from pykraft.conformance.runner import UNREACHABLE
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.api import response_class
from pykraft.testing import cluster
from tests.conformance.endpoint.mutants import MUTANTS, mutated, writes
from tests.conformance.endpoint.runs import SHORT, compared, run
from tests.wire.sides import Side

pytestmark = pytest.mark.integration
QUICK = (*SHORT, "--settle-time", "0.1")
RECORDS = ("--case", "E-REC", "--skip", "E-TXN")


def test_a_target_without_create_topics_passes(tmp_path):
    def hide(_request, response):
        response.api_keys = [each for each in response.api_keys if each.api_key != K.CREATE_TOPICS]

    with cluster(1) as target:
        target.on("ApiVersions", change=hide, times=None)
        code, report = run(tmp_path, target.bootstrap_servers, *SHORT, "--strict", "--case", "E-TOP", *RECORDS)
    assert code == 0
    assert compared(report) & {"CreateTopics", "Produce", "Fetch"} == {"Produce", "Fetch"}


def test_the_suite_reports_an_undecodable_fetch_response_as_a_failure(tmp_path, monkeypatch):
    mark, encode = 123_456, response_class(K.FETCH).encode

    def cut(self, version):
        return encode(self, version)[: 5 if self.throttle_time_ms == mark else None]

    monkeypatch.setattr(response_class(K.FETCH), "encode", cut)
    with mutated(writes(K.FETCH, "throttle_time_ms", lambda _: mark)) as address:
        code, report = run(tmp_path, address, *QUICK, *RECORDS)
    assert (code, [each.title for each in report.causes]) == (1, ["Fetch gets a response that cannot be decoded"])


def test_a_target_that_closes_every_connection_is_reported_as_unreachable(tmp_path, monkeypatch):
    run_round = Search.run_round

    def run_and_end(*arguments):
        run_round(*arguments)
        for api in ("ApiVersions", "CreateTopics", "DeleteTopics", "Metadata"):
            target.on(api, close=True, times=None, optional=True)

    monkeypatch.setattr(Search, "run_round", run_and_end)
    with cluster(1) as target:
        code, report = run(tmp_path, target.bootstrap_servers, *RECORDS)
    assert (code, [each.title for each in report.causes]) == (1, [UNREACHABLE])
    assert "CreateTopics v7" in report.cases[0].reason


def test_a_run_exits_2_if_a_broker_joins_the_target_cluster(capsys):
    numbers = count()

    def add_broker(_request, response):
        if next(numbers):
            response.brokers = [*response.brokers, copy(response.brokers[0])]
            response.brokers[-1].node_id = 2

    with cluster(1) as target:
        target.on("Metadata", change=add_broker, times=None)
        words = "--bootstrap-server", target.bootstrap_servers, *QUICK, "--case", "E-TOP"
        assert main(["conformance", "endpoint", *words]) == 2
    assert "broker 2 has joined the target during the run" in capsys.readouterr().err


OPEN = {"authorizer": True, "allow_everyone_if_no_acl_found": True}


def test_the_suite_exits_2_if_acls_block_a_selected_group_of_cases(tmp_path, capsys):
    (known := tmp_path / "known.txt").write_text("E-GRP-12345\nE-TOP-12345\n")
    acl = {"resource_type": 3, "resource_name": "*", "resource_pattern_type": 3, "principal": "User:*", "host": "*"}
    with cluster(1, **OPEN) as target, closing(Side(target.bootstrap_servers, is_kafka=False)) as side:
        side.exchange(message(K.CREATE_ACLS, creations=[acl | {"operation": 2, "permission_type": 2}]), 3)
        arguments = "--case", "E-TOP", "--case", "E-GRP", "--known-failures", known, "--rewrite-known"
        code, _ = run(tmp_path, target.bootstrap_servers, *SHORT, *arguments)
    assert (code, list(KnownFailures.of_file(known).listed)) == (2, ["E-GRP-12345"])
    assert "nothing of E-GRP" in capsys.readouterr().err


def test_an_api_is_reported_as_skipped_if_the_user_excludes_its_only_failing_case(tmp_path, capsys):
    with mutated(MUTANTS["has no offset out of range"]) as address:
        code, report = run(tmp_path, address, *QUICK, *RECORDS, "--skip", "E-REC-3FE1A")
    assert (code, [each.verdict for each in report.cases if each.id == "E-REC-Fetch"]) == (0, ["skip"])
    assert "E-REC-3FE1A" in report.notes[-1]
    assert "no difference" not in capsys.readouterr().out


@pytest.mark.parametrize(("skipped", "expected"), [((), 2), (("E-OFF", "E-GRP", "E-CON", "E-TXN"), 0)])
def test_the_full_suite_exits_2_unless_the_user_skips_the_cases_that_acls_block(tmp_path, skipped, expected):
    acl = {"resource_type": 3, "resource_name": "*", "resource_pattern_type": 3, "principal": "User:*", "host": "*"}
    skips = [word for each in ("E-REC", *skipped) for word in ("--skip", each)]
    with cluster(1, **OPEN) as target, closing(Side(target.bootstrap_servers, is_kafka=False)) as side:
        side.exchange(message(K.CREATE_ACLS, creations=[acl | {"operation": 2, "permission_type": 2}]), 3)
        code, _ = run(tmp_path, target.bootstrap_servers, *SHORT, *skips)
    assert code == expected


def test_a_target_that_advertises_but_rejects_list_offsets_v0_is_reported(tmp_path):
    with cluster(1) as target:
        target.on("ListOffsets", version=0, error="UNSUPPORTED_VERSION", times=None)
        _, report = run(tmp_path, target.bootstrap_servers, *QUICK, *RECORDS)
        old_versions = [request for request in target.requests("Fetch") if request.version < 4]
    [cause] = report.causes
    assert ("ListOffsets" in cause.title, old_versions) == (True, [])


def test_a_wrong_offset_in_a_list_offsets_v0_response_fails_the_run(tmp_path):
    def shift(_request, response):
        for partition in (partition for topic in response.topics for partition in topic.partitions):
            partition.old_style_offsets = [offset + 1 for offset in partition.old_style_offsets]

    with cluster(1) as target:
        target.on("ListOffsets", version=0, change=shift, times=None)
        code, report = run(tmp_path, target.bootstrap_servers, *QUICK, *RECORDS)
    assert (code, {"ListOffsets" in cause.title for cause in report.causes}) == (1, {True})


@pytest.mark.parametrize("fault", [{"error": "COORDINATOR_NOT_AVAILABLE"}, {"hold": True}], ids=str)
def test_the_groups_of_an_unavailable_coordinator_are_not_compared_and_do_not_pass(tmp_path, fault):
    with cluster(1) as target:
        target.on("FindCoordinator", times=None, **fault)
        code, report = run(tmp_path, target.bootstrap_servers, *SHORT, "--case", "E-GRP", "--timeout", "3")
    reasons = {each.api: each.reason for each in report.coverage}
    assert (code, reasons["JoinGroup"]) == (2, f"FindCoordinator keeps getting {fault.get('error', 'no response')}")


@pytest.mark.parametrize(
    ("api", "error"),
    [("FindCoordinator", "COORDINATOR_NOT_AVAILABLE"), ("InitProducerId", "COORDINATOR_LOAD_IN_PROGRESS")],
)
def test_a_coordinator_may_need_longer_than_the_timeout_for_its_start(tmp_path, api, error):
    timeout_s, first_ms = 5, []

    def is_loading(request):
        first_ms[:] = first_ms or [request.time_ms]
        return request.time_ms - first_ms[0] < 2.3 * timeout_s * 1000

    with cluster(1) as target:
        target.on(api, when=is_loading, error=error, times=None)
        code, report = run(tmp_path, target.bootstrap_servers, *QUICK, "--case", "E-TXN", "--timeout", str(timeout_s))
    assert (code, report.causes) == (0, [])
