"""Tests the conformance suite's lists of known failures.

A case in the user's list that passes is reported. Cases in the bundled list for Apache Kafka may pass.
"""

from collections.abc import Mapping
from pathlib import Path

import pytest

from pykraft.cli.main import main
from pykraft.common.formats import FormatVersionError
from pykraft.common.user_files import UserFileError
from pykraft.conformance import causes, controller, known
from pykraft.conformance.abilities import abilities, heading_of
from pykraft.conformance.case import MissingApiError
from pykraft.conformance.catalog import all_groups
from pykraft.conformance.known import KnownFailures
from pykraft.conformance.report import Verdict, load, result
from pykraft.conformance.runner import Selection, SelectionError
from pykraft.conformance.suite import Output, run_suite
from tests.conformance.made_up import GROUP, Nothing


async def run_cases(
    folder: Path, name: str = "kafka", *, strict: bool = False, **output: object
) -> tuple[int, Mapping[str, tuple[Verdict, str]]]:
    """Run one passing and one failing case, and return the exit code and each case's verdict and reason."""
    report = folder / "report.json"
    wanted = Output(report=report, **output)  # type: ignore[arg-type]
    code = await run_suite([GROUP], Nothing(name), Selection(run=["C-MUP-0[12]"], strict=strict), wanted, [])
    return code, {each.id[-2:]: (each.verdict, each.reason or "") for each in load(report).cases}


async def test_a_known_failure_does_not_fail_the_run(tmp_path: Path) -> None:
    assert (await run_cases(tmp_path))[0] == 1
    path = tmp_path / "known.txt"
    path.write_text("# ours\n\nC-MUP-02  # why\n")
    assert await run_cases(tmp_path, known_failures=path) == (
        0,
        {"01": (Verdict.PASS, ""), "02": (Verdict.KNOWN, "why")},
    )


@pytest.mark.parametrize(("strict", "code", "verdict"), [(False, 0, Verdict.WARN), (True, 1, Verdict.FAIL)])
async def test_a_known_failure_that_passes_is_reported_and_fails_only_a_strict_run(tmp_path, strict, code, verdict):
    path = tmp_path / "known.txt"
    path.write_text("C-MUP-01\nC-MUP-02\n")
    found, results = await run_cases(tmp_path, strict=strict, known_failures=path)
    assert (found, results["01"][0], results["02"][0]) == (code, verdict, Verdict.KNOWN)
    assert "remove it from the list" in results["01"][1]


async def test_an_unknown_case_id_in_the_known_failures_file_is_rejected_with_a_suggestion(tmp_path: Path) -> None:
    path = tmp_path / "known.txt"
    path.write_text("C-MUP-2\n")
    with pytest.raises(SelectionError, match="did you mean C-MUP-02"):
        await run_cases(tmp_path, known_failures=path)


async def test_rewrite_known_updates_the_list_and_keeps_the_users_notes(tmp_path: Path) -> None:
    path = tmp_path / "known.txt"
    assert (await run_cases(tmp_path, known_failures=path, rewrite_known=True))[0] == 0
    written = (
        "# pykraft known failures, format 1\n"
        "C-MUP-02  # BrokerHeartbeatResponse.errorCode: expected 0 NONE, got 41 NOT_CONTROLLER\n"
        f"{(ran := '# pykraft ran: C-MUP-01 C-MUP-02')}\n"
    )
    assert path.read_text() == written
    path.write_text("C-MUP-01\nC-MUP-02  # my own words\nC-MUP-07\n")
    assert (await run_cases(tmp_path, known_failures=path, rewrite_known=True))[0] == 0
    assert path.read_text() == f"{known.HEADER} 1\nC-MUP-02  # my own words\nC-MUP-07\n{ran}\n", (
        "what did not run stays"
    )


class Lacking(Nothing):
    def require_apis(self, case):
        if case.id == "C-MUP-01":
            raise MissingApiError("Metadata")


@pytest.mark.parametrize(("when_written", "code"), [(Nothing, 1), (Lacking, 0), (None, 0)])
async def test_a_case_that_ran_when_the_list_was_written_fails_if_it_now_lacks_an_api(tmp_path, when_written, code):
    path, report = tmp_path / "known.txt", tmp_path / "report.json"

    async def run(target, cases="C-MUP-0[12]", **output):
        return await run_suite([GROUP], target(), Selection([cases]), Output(known_failures=path, **output), [])

    path.write_text(f"{known.HEADER} 1\nC-MUP-02\n")
    if when_written is not None:
        assert await run(when_written, rewrite_known=True) == 0
        assert await run(Nothing, "C-MUP-02", rewrite_known=True) == 0, "this keeps the other case"
    assert await run(Lacking, report=report) == code
    assert [cause.title for cause in load(report).causes] == ["Metadata is missing"]
    assert await run(Lacking, rewrite_known=True) == 0
    assert await run(Lacking) == 0


async def test_the_bundled_known_failures_apply_only_if_the_target_is_apache_kafka(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(known, "KNOWN", tmp_path)
    (tmp_path / "controller.txt").write_text("C-MUP-01\nC-MUP-02\n")
    code, results = await run_cases(tmp_path)
    assert (code, results["01"][0], results["02"][0]) == (0, Verdict.PASS, Verdict.KNOWN)
    assert (await run_cases(tmp_path, name="acme"))[0] == 1, "nobody else is excused"
    nothing = tmp_path / "nothing.txt"
    nothing.touch()
    assert (await run_cases(tmp_path, known_failures=nothing))[0] == 1, "a list of your own takes their place"


def test_the_bundled_known_failures_file_lists_only_existing_case_ids() -> None:
    Selection().require(controller.groups(), KnownFailures.of_file(known.KNOWN / "controller.txt").listed)


def test_rewriting_known_failures_keeps_a_case_that_ended_with_a_suite_error(tmp_path: Path) -> None:
    path = tmp_path / "known.txt"
    path.write_text("C-MUP-01  # why\n")
    known_failures = KnownFailures.of_file(path, rewrite=True)
    known_failures.write(path, [result(GROUP.cases[0], Verdict.ERROR, reason="a defect of the suite")])
    assert path.read_text() == f"{known.HEADER} 1\nC-MUP-01  # why\n"


@pytest.mark.parametrize("header", ["", "# format 2: a comment of the user's\n", f"{known.HEADER} 1\r\n", "\ufeff"])
def test_a_known_failures_file_loads_with_or_without_a_version_header(tmp_path, header):
    path = tmp_path / "known.txt"
    path.write_text(f"{header}C-MUP-02  # why\n", "utf-8")
    assert KnownFailures.of_file(path).listed == {"C-MUP-02": "why"}


@pytest.mark.parametrize(
    ("content", "error", "message"),
    [
        (f"{known.HEADER} 2\n[C-MUP-02]\n".encode(), FormatVersionError, "has format version 2.*upgrade pykraft"),
        (f"{known.HEADER} two\n".encode(), FormatVersionError, "has the format version 'two'"),
        (b"C-MUP-02  # caf\xe9", UserFileError, "line 1, is not UTF-8"),
        pytest.param(b'\n{"cases":[' + b"{}," * 999, UserFileError, "line 2: .{42} is not a case id", id="a report"),
    ],
)
async def test_an_unreadable_known_failures_file_raises_an_error_and_is_not_rewritten(
    tmp_path, content, error, message
):
    path = tmp_path / "known.txt"
    path.write_bytes(content)
    with pytest.raises(error, match=f"known.txt,? {message}"):
        await run_cases(tmp_path, known_failures=path, rewrite_known=True)
    assert path.read_bytes() == content


async def test_a_run_that_cannot_begin_leaves_the_report_files_as_they_were(tmp_path):
    earlier, new = tmp_path / "earlier.xml", tmp_path / "new.xml"
    earlier.write_text("<testsuites/>")
    for junit in earlier, new:
        with pytest.raises(UserFileError):
            await run_cases(tmp_path, known_failures=tmp_path / "missing.txt", junit_xml=junit)
    assert {path: path.read_text() for path in tmp_path.iterdir()} == {earlier: "<testsuites/>"}


def test_checking_the_output_paths_creates_no_files_even_through_a_symlink(tmp_path):
    link = tmp_path / "latest.json"
    link.symlink_to("report.json")
    Output(report=link, known_failures=tmp_path / "known.txt", rewrite_known=True).check_files()
    assert list(tmp_path.iterdir()) == [link]


def test_a_multi_line_failure_note_is_saved_on_one_line(tmp_path):
    path = tmp_path / "known.txt"
    KnownFailures().write(path, [result(GROUP.cases[0], Verdict.KNOWN, expected="a request", got="an exit:\nits log")])
    assert KnownFailures.of_file(path).listed == {"C-MUP-01": "expected a request, got an exit: its log"}


@pytest.mark.parametrize("pattern", ["C-MUP", "C-MUP-*", "c-mup-01", "*-0[12]"])
async def test_a_pattern_among_the_known_failures_only_gets_a_warning(tmp_path, caplog, pattern):
    path = tmp_path / "known.txt"
    path.write_text(f"C-MUP-02\n{pattern}  # why\n")
    assert (await run_cases(tmp_path, known_failures=path))[0] == 0
    assert f"known.txt, line 2: {pattern!r}" in caplog.text


def test_the_id_of_every_case_can_be_a_known_failure(tmp_path):
    ids = {case.id for group in all_groups() for case in group}
    (tmp_path / "known.txt").write_text("\n".join(ids))
    assert KnownFailures.of_file(tmp_path / "known.txt").listed.keys() == ids


@pytest.mark.integration
def test_the_command_warns_of_a_pattern_only_once(tmp_path, caplog, kraft_controller):
    (tmp_path / "known.txt").write_text("C-PID\n")
    options = "--case", "C-PID-01", "--known-failures", str(tmp_path / "known.txt")
    assert main(["conformance", "controller", "--bootstrap-controller", kraft_controller.address, *options]) == 0
    assert caplog.text.count("'C-PID' has no effect") == 1


def applied(case_id, verdict, listed, **fields):
    (case,) = (case for group in all_groups() for case in group if case.id == case_id)
    found = result(case, verdict, **fields)
    KnownFailures(dict.fromkeys(listed, ""), reports_passes=True).apply(found)
    return found


@pytest.mark.parametrize("case_id", ["C-PID-01", "C-REG-01"])
def test_a_listed_case_that_passes_is_no_wrong_behaviour_and_its_ability_works(case_id):
    results = [applied(case_id, Verdict.PASS, [case_id])]
    assert [heading_of(each) for each in abilities(results)] == ["Can"]
    assert list(causes.by_urgency(causes.causes(results), results)) == [causes.OUTDATED]


def test_a_shared_cause_keeps_the_numbers_that_its_cases_have_in_common():
    results = [
        result(case, Verdict.FAIL, step="connecting", expected="", got=f"127.0.0.1:9093 rejects broker {number}")
        for number, case in enumerate(GROUP.cases)
    ]
    (cause,) = causes.causes(results)
    assert cause.title.endswith("127.0.0.1:9093 rejects broker N")
