"""How a conformance report shows differing fields, groups failures by cause, and lists what the target can do."""

import re
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from pykraft.cli.main import main
from pykraft.common.user_files import UserFileError
from pykraft.conformance.abilities import ABILITIES, abilities
from pykraft.conformance.case import FailedError, Level, expect, expect_errors, one_of, require
from pykraft.conformance.catalog import all_groups
from pykraft.conformance.causes import advice, causes, missing_apis
from pykraft.conformance.junit import junit_xml
from pykraft.conformance.report import Verdict, differences, load, result
from pykraft.conformance.rows import plain
from pykraft.conformance.terminal import details, report_lines
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_response import PartitionData
from pykraft.protocol.messages.alter_user_scram_credentials_request import ScramCredentialUpsertion

CASES = {case.id: case for group in all_groups() for case in group}


def failed(case_id, check, *arguments, step=None, **fields):
    with pytest.raises(FailedError) as raised:
        check(*arguments, **fields)
    return result(CASES[case_id], Verdict.FAIL, rows=raised.value.rows, step=step)


def test_failure_details_show_only_the_differing_fields_with_their_full_paths():
    wanted = {"error_code": one_of(ErrorCode.NONE, ErrorCode.INVALID_REQUEST), "leader_id": 3, "isr": [3]}
    found = failed("C-ISR-02", expect, PartitionData(error_code=41, leader_id=3, isr=[3, 4]), **wanted)
    assert [row.differs for row in found.rows] == [True, False, True]
    assert [re.split(r"  +", line.strip()) for line in details(found, "")][1:-1] == [
        ["field", "expected", "actual"],
        ["AlterPartitionResponse.topics[].partitions[].errorCode", "0 NONE or 42 INVALID_REQUEST", "41 NOT_CONTROLLER"],
        ["AlterPartitionResponse.topics[].partitions[].isr", "[3]", "[3, 4]"],
    ]


def test_a_failure_has_one_comparison_row_for_each_request_with_an_unexpected_error_code():
    found = failed("C-REG-14", expect_errors, dict.fromkeys("abc", 119), {"a": 0, "b": 119})
    assert [str(row) for row in differences(found)] == [
        "a: errorCode: expected 119 INVALID_REGISTRATION, got 0 NONE",
        "c: errorCode: expected 119 INVALID_REGISTRATION, got nothing",
    ]


def test_reported_values_are_json_serializable_and_omit_secrets():
    value = {("user", 1): {b"\0" * 16}, "scram": ScramCredentialUpsertion("u", 1, 4096, b"s" * 16, b"p"), "data": b"x"}
    assert msgspec.json.decode(msgspec.json.encode(plain(value))) == {
        "[user, 1]": ["AAAAAAAAAAAAAAAAAAAAAA"],
        "scram": {"name": "u", "mechanism": 1, "iterations": 4096},
        "data": "1 bytes",
    }


def test_a_report_from_an_earlier_release_loads_with_its_differences_and_causes():
    report = load(Path(__file__).parents[1] / "data/stored/conformance-report/1/report.json")
    (failure,) = (each for each in report.cases if each.verdict is Verdict.FAIL)
    assert [str(row) for row in differences(failure)] == ["errorCode: expected 0 NONE, got -1 UNKNOWN_SERVER_ERROR"]
    assert [each.cases for each in causes(report.cases)] == [[failure.id]]


@pytest.fixture
def not_hex(tmp_path):
    text = (Path(__file__).parents[1] / "data/stored/conformance-report/1/report.json").read_text()
    (tmp_path / "report.json").write_text(re.sub(r'("hex": ?")', r"\1zz", text, count=1))
    return tmp_path / "report.json"


def test_a_report_with_a_frame_that_is_not_hex_is_refused(not_hex):
    with pytest.raises(UserFileError, match="hex"):
        load(not_hex)


def test_html_for_a_report_with_invalid_hex_fails_without_a_traceback(not_hex, tmp_path, capsys):
    assert main(["conformance", "matrix", str(not_hex), "--html", str(tmp_path / "pages")]) == 2
    [error] = capsys.readouterr().err.splitlines()
    assert re.search(r"report\.json.*\.hex", error)
    assert not (tmp_path / "pages").exists()


def test_the_advice_for_a_missing_api_does_not_depend_on_the_wording_of_the_failure_title(monkeypatch):
    monkeypatch.setattr("pykraft.conformance.causes._missing_title", "no {} here".format)
    results = [result(CASES["C-ENV-01"], Verdict.SKIP, missing=["CreateTopics"])]
    [cause] = causes(results)
    assert cause.title == "no CreateTopics here"
    hints = {
        kind: advice(cause, SimpleNamespace(command=f"pykraft conformance {kind}", target=SimpleNamespace(kind=kind)))
        for kind in ("controller", "broker")
    }
    assert "--bootstrap-server" in hints["controller"]
    assert hints["broker"] is None, "the broker suite has no such option"
    assert missing_apis(results) == ["CreateTopics"]


def test_two_missing_apis_that_affect_the_same_cases_are_reported_on_one_line():
    results = [result(CASES["C-ENV-01"], Verdict.SKIP, missing=["Envelope", "Vote"])]
    stored = load(Path(__file__).parents[1] / "data/stored/conformance-report/1/report.json")
    report = msgspec.structs.replace(stored, groups={"C-ENV": "Envelope"}, cases=results, causes=causes(results))
    lines = ["".join(text for text, _ in line) for line in report_lines(report, str)]
    assert lines.count("  C-ENV-01") == 1
    assert lines[lines.index("  C-ENV-01") - 1] == "Envelope is missing, Vote is missing"
    assert lines[-1].startswith("1 case: 1 skipped")


def test_terminal_and_junit_reports_note_that_a_case_passed_with_an_incomplete_set_up():
    reason = "ran without further partitions"
    results = [result(CASES["C-ENV-01"], Verdict.PASS, reason=reason), result(CASES["C-ENV-02"], Verdict.PASS)]
    stored = load(Path(__file__).parents[1] / "data/stored/conformance-report/1/report.json")
    report = msgspec.structs.replace(stored, groups={"C-ENV": "Envelope"}, cases=results, causes=[])
    printed = "".join(text for line in report_lines(report, str) for text, _ in line)
    assert reason in printed
    assert "C-ENV-02" not in printed
    assert re.findall("<system-out>(.*)</system-out>", junit_xml(report).decode()) == [reason]


def test_failures_with_the_same_wrong_error_code_are_grouped_unless_that_code_is_none():
    results = [
        failed("C-ISR-06", expect, PartitionData(), error_code=42),
        failed("C-ISR-16", expect, PartitionData(), error_code=42),
        failed("C-ISR-04", expect, PartitionData(error_code=-1), error_code=74),
        failed("C-ISR-05", expect, PartitionData(error_code=-1), error_code=95),
        *(result(CASES[f"C-ENV-0{n}"], Verdict.SKIP, missing=["Envelope"]) for n in (1, 2, 3)),
        result(CASES["C-ENV-04"], Verdict.SKIP, reason="--disruptive"),
        result(CASES["C-ENV-05"], Verdict.KNOWN, expected="a", got="b"),
        *(failed(f"C-HB-0{n}", require, False, "log", "topic", f"none at {n}", step="reading") for n in (1, 2)),
    ]
    field = "AlterPartitionResponse.topics[].partitions[].errorCode"
    assert [(each.title, len(each.cases)) for each in causes(results)] == [
        ("Envelope is missing", 3),
        (f"{field} is -1 UNKNOWN_SERVER_ERROR", 2),
        ("reading fails: log: none at N", 2),
        (f"C-ISR-06: {field}: expected 42 INVALID_REQUEST, got 0 NONE", 1),
        (f"C-ISR-16: {field}: expected 42 INVALID_REQUEST, got 0 NONE", 1),
    ]


@pytest.mark.parametrize(
    ("proof", "detail", "works", "reason"),
    [
        ({"verdict": Verdict.PASS}, Verdict.PASS, True, ""),
        ({"verdict": Verdict.PASS}, Verdict.KNOWN, True, "C-REG-10"),
        ({"verdict": Verdict.WARN}, Verdict.SKIP, True, "C-REG-01"),
        ({"verdict": Verdict.FAIL}, Verdict.PASS, False, "fails C-REG-01"),
        ({"verdict": Verdict.FAIL, "cause": "no response"}, Verdict.FAIL, False, "no response"),
        ({"verdict": Verdict.SKIP, "reason": "needs Fetch", "missing": ["Fetch"]}, Verdict.SKIP, False, "needs Fetch"),
        ({"verdict": Verdict.SKIP, "reason": "--disruptive"}, Verdict.PASS, None, "needs --disruptive"),
    ],
)
def test_broker_registration_is_reported_as_working_if_the_basic_registration_case_succeeds(
    proof, detail, works, reason
):
    [found] = abilities([result(CASES["C-REG-01"], **proof), result(CASES["C-REG-10"], detail)])
    assert (found.name, found.works, found.reason) == ("register a broker", works, reason)


@pytest.mark.parametrize(
    ("name", "verdicts", "works"),
    [
        ("create and delete topics", {"C-TOP-01": Verdict.PASS, "C-TOP-13": Verdict.PASS}, True),
        ("create and delete topics", {"C-TOP-01": Verdict.PASS, "C-TOP-13": Verdict.FAIL}, False),
        ("unfence and fence brokers", {"C-HB-05": Verdict.PASS}, None),
        ("shrink and expand an ISR", {"B-ISR-01": Verdict.PASS, "B-ISR-02": Verdict.PASS}, True),
        ("shrink and expand an ISR", {"Z-STP-06": Verdict.PASS}, True),
    ],
)
def test_a_feature_that_combines_two_operations_is_reported_as_working_only_if_both_work(name, verdicts, works):
    found = abilities([result(CASES[id_], verdict) for id_, verdict in verdicts.items()])
    assert {each.name: each.works for each in found}[name] is works


@pytest.mark.parametrize(
    ("dual_write", "works"), [([Verdict.PASS], True), ([Verdict.FAIL], False), ([Verdict.SKIP], None), ([], None)]
)
def test_migration_is_reported_as_working_only_if_all_its_required_cases_pass(dual_write, works):
    others = [id_ for id_ in CASES if id_.startswith("C-MIG") and id_ != "C-MIG-35"]
    results = [result(CASES[id_], Verdict.PASS) for id_ in others]
    found = abilities([*results, *(result(CASES["C-MIG-35"], verdict) for verdict in dual_write)])
    assert {each.name: each.works for each in found}["migrate from ZooKeeper"] is works


def test_failures_in_the_same_set_up_step_are_grouped_even_if_they_concern_different_fields():
    results = [failed(f"C-HB-0{n}", require, False, field, 1, 2, step="reading") for n, field in ((1, "a"), (2, "b"))]
    assert [(each.title, len(each.cases)) for each in causes(results)] == [("reading fails", 2)]


def test_the_reports_list_of_working_features_depends_only_on_mandatory_cases():
    assert {CASES[id_].level for ids in ABILITIES.values() for id_ in " ".join(ids).split()} == {Level.MUST}


def test_the_rule_text_of_each_case_contains_the_keyword_of_its_requirement_level():
    for case in CASES.values():
        assert re.fullmatch(r"[A-Z].{40,}\.", case.rule), case.id
        word = {Level.MUST: r"\bmust\b", Level.SHOULD: r"\bshould\b", Level.KAFKA: "Kafka"}[case.level]
        assert re.search(word, case.rule), case.id
        assert re.fullmatch(r"[A-Z]\w+\.\w+(; ([A-Z]\w+\.\w+|KIP-\d+|KAFKA-\d+))*", case.source), case.id
