"""`conformance matrix --against` compares a report with the bundled results for Apache Kafka."""

import gzip
import json
import re

import msgspec
import pytest
from msgspec.structs import replace

from pykraft.cli import main
from pykraft.conformance import reference
from pykraft.conformance.pages.conversation import conversation
from pykraft.conformance.report import Verdict
from pykraft.toolkit.ui.elements import to_html


def report_file(directory, kind, name="mine"):
    """Write a copy of Kafka 3.9.1's report with the first case marked as failed. Return its path and that case's id."""
    report = reference.load_reference(kind, "kafka-3.9.1")
    report.cases[0].verdict = Verdict.FAIL
    path = directory / f"{name}.json"
    path.write_bytes(msgspec.json.encode(report))
    return str(path), report.cases[0].id


@pytest.mark.parametrize("kind", ["controllers", "brokers", "zk-brokers"])
def test_the_against_flag_selects_kafkas_results_for_the_same_kind_of_target(tmp_path, capsys, kind):
    path, failed = report_file(tmp_path, kind)
    assert main.main(["conformance", "matrix", path, "--against", "kafka-3.9.1", "--json"]) == 0
    rows = {row["id"]: row["verdicts"] for row in map(json.loads, capsys.readouterr().out.splitlines())}
    assert rows.pop(failed) == {"mine": "fail", "kafka-3.9.1": "pass"}
    assert rows
    assert all(each["mine"] == each["kafka-3.9.1"] for each in rows.values())


@pytest.mark.integration
def test_the_html_matrix_shows_the_targets_failures_separately_from_kafkas_failures(tmp_path):
    report = reference.load_reference("controllers", "kafka-3.9.1")
    for each in report.cases:
        each.verdict = Verdict.FAIL if each.id == "C-HB-03" else Verdict.PASS
        each.wire = []  # The overview shows no frames, and the pages with those of C-MIG take seconds.
    (tmp_path / "mine.json").write_bytes(msgspec.json.encode(report))
    command = ["conformance", "matrix", str(tmp_path / "mine.json"), "--against", "kafka-3.9.1"]
    assert main.main([*command, "--html", str(tmp_path)]) == 0
    page = (tmp_path / "index.html").read_text("utf-8")
    views = re.findall(r'data-show="(differences|kafka)[^>]*>.*?>(C-[\w-]+)</a>', page)
    assert [id_ for view, id_ in views if view == "differences"] == ["C-HB-03"]
    assert ("kafka", "C-SNP-02") in views
    assert page.index('class="legend"') < page.index("<table")


def test_the_matrix_has_a_column_per_recorded_kafka_release_if_the_against_flag_is_set_to_all(tmp_path, capsys):
    path, _ = report_file(tmp_path, "zk-brokers")
    assert main.main(["conformance", "matrix", path, "--against", "kafka-3.9.1", "--against", "all"]) == 0
    assert capsys.readouterr().out.startswith("| | mine | kafka-3.4.1 | kafka-3.7.2 | kafka-3.9.1 |\n")


@pytest.mark.parametrize(
    ("files", "against", "message"),
    [
        ({"mine": "zk-brokers"}, "kafka-4.4.0", "kafka-4.4.0 has no results for zk-brokers: choose among kafka-3.4.1"),
        ({"a": "brokers", "b": "zk-brokers"}, "all", "one kind of target, and these are of brokers and zk-brokers"),
        ({"kafka-3.9.1": "brokers"}, "kafka-3.9.1", "rename the file"),
    ],
)
def test_the_matrix_command_exits_2_if_the_reports_cannot_be_compared_with_kafkas_results(
    tmp_path, capsys, files, against, message
):
    paths = [report_file(tmp_path, kind, name)[0] for name, kind in files.items()]
    assert main.main(["conformance", "matrix", *paths, "--against", against]) == 2
    assert message in capsys.readouterr().err


def test_html_highlights_the_wrong_field_even_if_a_saved_result_has_no_table_of_differences():
    report = reference.load_reference("controllers", "kafka-3.4.1")
    (result,) = (replace(each, rows=[]) for each in report.cases if each.id == "C-SNP-06")
    assert (
        re.findall(r"<mark><span><i>(\w+)</i> (.+?)</span>", to_html(conversation(result)))
        == [("errorCode", "-1 UNKNOWN_SERVER_ERROR")] * 2
    )


def test_a_bundled_report_loads_with_case_titles_and_serializes_back_to_the_same_bytes():
    report = reference.load_reference("brokers", "kafka-3.9.1")
    assert all(each.title and each.source for each in report.cases)
    stored = reference.path_of("brokers", "kafka-3.9.1").read_bytes()
    assert gzip.decompress(reference.packed(report)) == gzip.decompress(stored)
