"""End-to-end tests of the command `pykraft conformance endpoint`."""

import shlex
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from pykraft.broker.storage.record_batch import stamped
from pykraft.cli.main import main
from pykraft.conformance.endpoint import results
from pykraft.conformance.endpoint.generator.batches import batch_of, record
from pykraft.conformance.endpoint.search import Search
from pykraft.conformance.runner import UNREACHABLE
from pykraft.lab.configs import properties_text
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.errors import ErrorCode as E
from pykraft.testing import cluster, controller
from tests.conformance.endpoint.mutants import MUTANTS, error, mutated, writes
from tests.conformance.endpoint.runs import SHORT, compared, run

pytestmark = pytest.mark.integration
QUICK = (*SHORT, "--settle-time", "0.1")


def test_a_failure_is_reported_with_a_rerun_command_and_can_be_saved_as_a_known_failure(tmp_path, capsys):
    known, junit = tmp_path / "known.txt", tmp_path / "junit.xml"
    with mutated(MUTANTS["has no offset out of range"]) as address:
        code, report = run(tmp_path, address, *QUICK, "--case", "E-REC", "--skip", "E-TXN", "--junit-xml", junit)
        [cause], printed = report.causes, capsys.readouterr().out
        [case] = (each for each in report.cases if each.id in cause.cases)
        assert (code, [each.split()[0] for each in case.sequence]) == (1, ["CreateTopics", "Fetch"])
        assert [each.name for each in report.abilities if each.departures] == ["serve records"]
        assert "EndTxn" not in compared(report)
        assert case.sequence[-1] in ET.parse(junit).find(".//failure").text
        page = (Path(__file__).parents[3] / "docs/conformance.md").read_text()
        section = page.partition("## Test the client protocol")[2]
        assert section.split("```text\n")[1].partition("  seen in")[0] in printed

        assert main(["conformance", "matrix", str(tmp_path / "report.json"), "--html", str(tmp_path)]) == 0
        assert "serve records" in (tmp_path / "index.html").read_text()

        rerun = [*shlex.split(case.rerun)[1:], "--known-failures", str(known)]
        assert main([*rerun, "--rewrite-known"]) == 0
        assert f"{case.id}  # {case.title}" in known.read_text()
        assert main(rerun) == 0


@pytest.mark.parametrize("is_cut", [False, True])
def test_a_cause_has_wire_is_cut_only_if_its_frames_exceed_the_limit(tmp_path, monkeypatch, is_cut):
    if is_cut:
        monkeypatch.setattr(results, "PASSED_BYTES_MAX", 100)
    with mutated(error(K.METADATA, E.UNKNOWN_TOPIC_OR_PARTITION, E.NONE)) as address:
        _, report = run(tmp_path, address, *QUICK, "--case", "E-TOP")
    assert [bool(each.wire_is_cut) for each in report.cases if each.rows] == [is_cut]


def test_a_failed_fixed_case_with_a_large_record_has_wire_is_cut(tmp_path):
    small = stamped(batch_of(record(0, b"v"), 1, 0), 0, 0)
    with mutated(writes(K.FETCH, "records", lambda data: small if len(data or b"") > 1 << 19 else data)) as address:
        _, report = run(tmp_path, address, *QUICK, "--case", "E-NET-00006")
    assert [(each.id, each.verdict, each.wire_is_cut) for each in report.cases] == [("E-NET-00006", "fail", True)]


def test_a_target_that_omits_an_error_for_an_unknown_topic_gets_a_warning(tmp_path):
    with mutated(error(K.METADATA, E.UNKNOWN_TOPIC_OR_PARTITION, E.NONE)) as address:
        code, report = run(tmp_path, address, *QUICK, "--case", "E-TOP")
    assert (code, report.summary["warn"]) == (0, 1)


def test_a_difference_that_cannot_be_reproduced_is_noted_but_does_not_fail_the_run(tmp_path):
    once = iter([1000])
    mutant = writes(K.PRODUCE, "base_offset", lambda offset: next(once, offset) if offset > 0 else offset)
    with mutated(mutant) as address:
        code, report = run(tmp_path, address, *QUICK, "--case", "E-REC", "--skip", "E-TXN")
    assert (code, report.causes) == (0, [])
    assert any("did not repeat" in each for each in report.notes)
    assert [each.verdict for each in report.cases if each.id == "E-REC-Produce"] == ["skip"]


def test_a_target_that_dies_during_the_run_is_reported_as_unreachable(tmp_path, monkeypatch):
    prepare = Search.prepare
    with cluster(1) as target:
        monkeypatch.setattr(Search, "prepare", lambda *given: (prepare(*given), target.broker(1).kill()))
        code, report = run(tmp_path, target.bootstrap_servers, *QUICK, "--case", "E-TOP")
    assert (code, [each.title for each in report.causes]) == (1, [UNREACHABLE])


def test_a_controller_address_is_refused_with_advice_to_run_the_controller_suite(capsys):
    with controller() as target:
        assert main(["conformance", "endpoint", "--bootstrap-server", str(target.address)]) == 2
    assert "pykraft conformance controller" in capsys.readouterr().err


@pytest.mark.nightly
def test_a_difference_between_kafka_releases_does_not_fail_a_strict_run(tmp_path):
    with cluster(1, release="3.9") as target:
        code, report = run(tmp_path, target.bootstrap_servers, "--release", "4.4", "--strict")
    assert code == 0
    assert any(each.level == "KAFKA" and "3.9" in each.reason for each in report.cases)


def test_a_sasl_ssl_broker_with_non_default_configs_passes(tmp_path):
    with cluster(1, security="sasl_ssl", message_max_bytes=3000, log_message_timestamp_type="LogAppendTime") as target:
        (config := tmp_path / "client.properties").write_text(properties_text(target.client_settings("java")))
        arguments = "--strict", "--case", "E-REC", "--command-config", config
        code, report = run(tmp_path, target.bootstrap_servers, *SHORT, *arguments)
    assert (code, report.target.version) == (0, "3.9")
    assert "Produce" in compared(report)


@pytest.mark.parametrize(
    ("arguments", "words"),
    [([], "cannot connect"), (["--case", "C-REG"], "E-TOP"), (["--rewrite-known"], "--known-failures")],
)
def test_the_suite_exits_2_with_the_reason_if_the_broker_is_unreachable_or_a_flag_is_invalid(capsys, arguments, words):
    assert main(["conformance", "endpoint", "--bootstrap-server", f"{HOST}:{free_port()}", *arguments]) == 2
    assert words in capsys.readouterr().err
