"""Tests of how `tools/test suite` reads JUnit reports and stores results. They need no JVM."""

import sys
from pathlib import Path

import pytest

from tests.with_kafka.suite import __main__ as command
from tests.with_kafka.suite import class_paths, runner, table
from tests.with_kafka.suite.runner import Outcome
from tests.with_kafka.suite.table import Row

REPORT = """<testsuite>
<testcase name="asks(String)[1]" classname="a.OneTest" time="1.5">
<system-out>display-name: [1] quorum=zk</system-out><skipped>there is no KRaft controller in it</skipped></testcase>
<testcase name="asks(String)[2]" classname="a.OneTest" time="2.5">
<system-out>
unique-id: [engine:junit-jupiter]/[class:a.OneTest]/[test-template:asks(java.lang.String)]/[test-template-invocation:#2]
display-name: [2] quorum=kraft</system-out><failure message="expected 1" type="AssertionError"/></testcase>
<testcase name="answers()" classname="a.OtherTest" time="0.5"/>
</testsuite>"""


def test_a_junit_report_is_parsed_into_one_outcome_per_class(tmp_path: Path) -> None:
    report = tmp_path / "report.xml"
    report.write_text(REPORT)
    assert runner.read_report(report) == {
        "a.OneTest": Outcome(
            failed={"asks [2] quorum=kraft": "expected 1"},
            left_out={"asks [1] quorum=zk": "there is no KRaft controller in it"},
            duration_s=4.0,
            methods=["a.OneTest#asks(java.lang.String)"],
        ),
        "a.OtherTest": Outcome(passed=1, duration_s=0.5),
    }


def test_a_test_that_passes_the_second_time_is_flaky() -> None:
    first = Outcome(passed=2, failed={"asks": "expected 1"}, methods=["a.OneTest#asks()"])
    assert first.repeated(Outcome(passed=1)) == Outcome(passed=3, flaky={"asks": "expected 1"})
    assert first.repeated(Outcome(passed=1, failed={"asks": "expected 2"})) == first
    assert first.repeated(Outcome(left_out={"asks": ""})) == first


@pytest.mark.integration
@pytest.mark.parametrize("run_with_defect", [None, "first", "again"])
async def test_an_internal_error_caught_by_pykraft_fails_a_class_even_if_its_tests_pass(
    tmp_path, monkeypatch, run_with_defect
):
    def instead_of_java(setup, names, directory):
        passed = '<testsuite><testcase name="asks()" classname="a.OneTest"/></testsuite>'
        (directory / "TEST-junit-jupiter.xml").write_text(REPORT if directory.name == "first" else passed)
        provoke = "from pykraft.server.diagnostics import diagnostic; diagnostic('a gauge', lambda: 1 / 0)()"
        return [sys.executable, "-c", provoke if directory.name == run_with_defect else ""]

    monkeypatch.setattr(runner, "_command", instead_of_java)
    monkeypatch.delenv("PYTHONPATH")
    outcomes = await runner.run_classes(runner.Setup(""), ["a.OneTest", "a.OtherTest"], tmp_path / "first")
    failed = [runner.CAUGHT_DEFECT] if run_with_defect else []
    assert [(each.passed, list(each.failed)) for each in outcomes.values()] == [(1, failed)] * 2


def test_the_test_counts_of_a_class_are_saved_in_its_table_row(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table, "HERE", tmp_path)
    (tmp_path / "classes").mkdir()
    (tmp_path / "classes/3.9.1.txt").write_text("# notes\na.OneTest ? ? ? ci\na.OneTestToo ? ? ?\n")
    outcome = Outcome(passed=2, failed={"asks": ""})
    for with_kafka in (False, True):
        table.keep("3.9.1", table.read("3.9.1")["a.OneTest"].after(outcome, with_kafka=with_kafka))
    assert (tmp_path / "classes/3.9.1.txt").read_text() == "# notes\na.OneTest 3 2 2 ci\na.OneTestToo ? ? ?\n"
    assert table.total(table.read("3.9.1").values()) == Row("1 classes", "3", "2", "2")


@pytest.mark.parametrize(("failed", "kept"), [("asks", "3 ? 2"), (runner.CAUGHT_DEFECT, "? ? ?")])
def test_pass_counts_are_not_saved_if_pykraft_logged_an_internal_error(tmp_path, monkeypatch, failed, kept):
    monkeypatch.setattr(table, "HERE", tmp_path)
    monkeypatch.setattr(sys, "argv", ["suite", "--version", "3.9.1", "--keep"])
    (tmp_path / "classes").mkdir()
    (tmp_path / "classes/3.9.1.txt").write_text("a.OneTest ? ? ?\n")
    command._report(Row("a.OneTest"), Outcome(passed=2, failed={failed: ""}), command._options())
    assert (tmp_path / "classes/3.9.1.txt").read_text() == f"a.OneTest {kept}\n"


def test_kafkas_total_is_unknown_if_a_class_has_not_run_with_kafkas_controller() -> None:
    rows = [Row("a.OneTest", "3", "2", "2"), Row("a.OtherTest", "1", "?", "1")]
    assert table.total(rows) == Row("2 classes", "4", "?", "3")


@pytest.mark.parametrize(
    "version", [*class_paths.JUNIT, *(each + table.WITH_BROKERS for each in class_paths.WITH_BROKERS)]
)
def test_each_releases_table_of_java_test_results_is_well_formed(version: str) -> None:
    rows = table.read(version)
    assert {row.mark for row in rows.values()} <= {"", table.IN_CI, table.JUDGES_BROKERS}
    for row in rows.values():
        assert (row.tests == table.NOT_RUN) == (row.pykraft == row.kafka == table.NOT_RUN), row
