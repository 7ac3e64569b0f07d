"""Tests the formats of conformance reports: terminal output, JSON, JUnit XML, comparison matrix and HTML."""

import gzip
import io
import json
from html.parser import HTMLParser
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest
import trio

from pykraft.common.formats import FormatVersionError
from pykraft.common.user_files import UserFileError
from pykraft.conformance.case import FailedError, Group, Level
from pykraft.conformance.junit import junit_xml
from pykraft.conformance.matrix import Matrix
from pykraft.conformance.pages import write_pages
from pykraft.conformance.report import load
from pykraft.conformance.runner import Selection
from pykraft.conformance.suite import Output, run_suite
from tests.conformance.made_up import GROUP, MARKUP, MUTANT, Nothing

SUMMARY = (
    "7 cases: 1 passed, 1 warning, 1 failed, 4 skipped"
    " (needs --release: 1; not here: 1; only for Kafka 4.0 and later: 1; needs --disruptive: 1)"
)
DIFFERENCE = "BrokerHeartbeatResponse.errorCode: expected 0 NONE, got 41 NOT_CONTROLLER"


async def report_to(folder: Path, selection: Selection | None = None, **output: object) -> Path:
    path = folder / "report.json"
    wanted = Output(report=path, **output)  # type: ignore[arg-type]
    await run_suite([GROUP], Nothing(), selection or Selection(), wanted, ["--bootstrap-controller", "127.0.0.1:9093"])
    return path


async def test_terminal_output_details_failures_and_lists_passed_cases_only_when_verbose(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    await report_to(tmp_path)
    lines = capsys.readouterr().out.splitlines()
    first = "controller 1 of cluster cluster, at 127.0.0.1:9093, metadata.version 3.9-IV0, looks like Kafka 3.9"
    assert lines[0] == first
    assert lines[-1].startswith(SUMMARY)
    assert "      field                              expected  actual" in lines
    assert "      BrokerHeartbeatResponse.errorCode  0 NONE    41 NOT_CONTROLLER" in lines
    assert lines[2:4] == ["Wrong behaviour", f"    1 case   C-MUP-02: {DIFFERENCE}"]
    again = "pykraft conformance controller --case C-MUP-02 -v --bootstrap-controller 127.0.0.1:9093"
    assert f"      rerun   {again}" in lines
    assert not any("C-MUP-01" in line or "\r" in line for line in lines)
    await report_to(tmp_path, verbose=True)
    lines = capsys.readouterr().out.splitlines()
    assert any(line.startswith("  C-MUP-01  passed: ") for line in lines)
    assert any("→ 5 bytes 0000000178" in line for line in lines), "a failure shows its frames"


async def test_the_suite_shows_the_current_case_if_stderr_is_a_terminal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    terminal = io.StringIO()
    monkeypatch.setattr(terminal, "isatty", lambda: True)
    monkeypatch.setattr("sys.stderr", terminal)
    await report_to(tmp_path)
    assert "2 of 7: C-MUP-02\x1b[K" in terminal.getvalue()


@pytest.mark.parametrize(("failures", "exit_code", "noted"), [(0, 0, 0), (2, 0, 2), (3, 1, 0)])
@pytest.mark.parametrize("why", ["the leader changed", "the machine stalled", "it took longer"])
async def test_the_report_notes_the_first_failure_of_a_case_that_was_retried(
    tmp_path, capsys, autojump_clock, why, failures, exit_code, noted
):
    group = Group[Nothing]("C-TMP", "of a test")

    @group.case("C-TMP-01", Level.MUST, "it works", source="", mutant=MUTANT)
    async def disturbed(target):
        if why == "the leader changed":
            target.leader_epoch += 1
        elif why == "the machine stalled":
            autojump_clock.jump(1)
        else:
            await trio.sleep(target.session_s + 1)
        target.tested.append("")
        if len(target.tested) <= failures:
            raise FailedError("a response", "NOT_CONTROLLER")

    path = tmp_path / "report.json"
    assert await run_suite([group], Nothing(), Selection(), Output(report=path), []) == exit_code
    assert ["NOT_CONTROLLER" in note for note in load(path).notes] == [True] * noted
    assert capsys.readouterr().out.count(f"Note: C-TMP-01 ran again because {why}") == noted


async def test_a_case_that_raises_on_every_attempt_is_an_error_without_a_retry_note(tmp_path):
    group, path = Group[Nothing]("C-TMP", "of a test"), tmp_path / "report.json"

    @group.case("C-TMP-01", Level.MUST, "it works", source="", mutant=MUTANT)
    async def disturbed(target):
        target.leader_epoch += 1
        raise ZeroDivisionError

    await run_suite([group], Nothing(), Selection(), Output(report=path), [])
    assert (load(path).cases[0].verdict, load(path).notes) == ("error", [])


async def test_json_mode_prints_only_the_report_to_stdout_and_the_summary_to_stderr(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    path = await report_to(tmp_path, json=True)
    printed = capsys.readouterr()
    assert printed.out == path.read_text()
    assert SUMMARY in printed.err
    report = load(path)
    assert report.summary == {"pass": 1, "warn": 1, "fail": 1, "known": 0, "skip": 4, "error": 0}
    assert report.command == "pykraft conformance controller --bootstrap-controller 127.0.0.1:9093"
    failed = report.cases[1]
    assert (failed.expected, failed.got) == ({"errorCode": 0}, {"errorCode": 41})
    assert [str(row) for row in failed.rows] == [DIFFERENCE]
    assert [each.cases for each in report.causes] == [["C-MUP-02"], ["C-MUP-03"]]
    assert [(each.to, each.hex) for each in failed.wire] == [("target", "0000000178"), ("suite", "")]


async def test_junit_xml_marks_failed_and_skipped_cases_and_puts_warnings_in_system_out(tmp_path: Path) -> None:
    path = tmp_path / "junit.xml"
    await report_to(tmp_path, junit_xml=path)
    root = ET.parse(path).getroot()
    assert (root.get("tests"), root.get("failures"), root.get("errors"), root.get("skipped")) == ("7", "1", "0", "4")
    (suite,) = root
    assert suite.get("name") == "C-MUP made up <for tests>"
    assert [[each.tag for each in case] for case in suite] == [[], ["failure"], ["system-out"], *[["skipped"]] * 4]
    assert str(suite[0].get("name")) == f"C-MUP-01 it {MARKUP}".replace("\0", "\ufffd")
    assert suite[1][0].get("message") == DIFFERENCE
    assert "BrokerHeartbeatResponse.errorCode  0 NONE    41 NOT_CONTROLLER\n" in str(suite[1][0].text)
    assert "→ 5 bytes 0000000178" in str(suite[1][0].text), "the frames"


async def test_junit_xml_has_one_suite_for_a_group_whose_cases_are_not_adjacent(tmp_path):
    report = load(await report_to(tmp_path))
    report.groups = {"C-OTH": "another group", **report.groups}
    report.cases[1].group = "C-OTH"
    suites = ET.fromstring(junit_xml(report))
    assert [(each.get("name"), len(each), each.get("tests"), each.get("failures")) for each in suites] == [
        ("C-MUP made up <for tests>", 6, "6", "0"),
        ("C-OTH another group", 1, "1", "1"),
    ]


async def test_the_matrix_has_one_column_for_each_report(tmp_path: Path) -> None:
    one = load(await report_to(tmp_path))
    other = load(await report_to(tmp_path, Selection(run=["C-MUP-01", "C-MUP-02"])))
    text = Matrix({"one": one, "other": other}).markdown()
    lines = text.splitlines()
    assert lines[0] == "| | one | other |"
    assert "| **C-MUP made up \\<for tests\\>** | 1/3 | 1/2 |" in lines
    assert sum(line.startswith("| C-MUP-") for line in lines) == 2, "only what did not pass"
    assert "| one, other | BrokerHeartbeatResponse.errorCode | 0 NONE | 41 NOT\\_CONTROLLER |" in lines


class Page(HTMLParser):
    """Collects the tags, links and text of an HTML file."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.tags: list[str] = []
        self.links: list[str] = []
        self.text = ""
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.tags.append(tag)
        self.links += [value or "" for name, value in attrs if name in ("href", "src")]

    def handle_data(self, data: str) -> None:
        self.text += data


async def test_html_reports_are_self_contained_and_escape_markup(tmp_path: Path) -> None:
    report = load(await report_to(tmp_path))
    write_pages(Matrix({"mine": report, "<u>": report}), tmp_path / "pages")
    pages = {path.name: Page(path) for path in (tmp_path / "pages").glob("*.html")}
    assert len(pages) == 1 + len(GROUP.cases)
    for page in pages.values():
        assert "u" not in page.tags
        assert page.tags.count("script") == page.links.count("filter.js")
        assert all((tmp_path / "pages" / link.partition("#")[0]).is_file() for link in page.links)
    assert MARKUP.replace("\0", "\ufffd") in pages["index.html"].text
    assert DIFFERENCE in pages["index.html"].text
    assert "BrokerHeartbeatResponse.errorCode0 NONE41 NOT_CONTROLLER" in pages["C-MUP-02.html"].text
    assert MARKUP.replace("\0", "\ufffd") in pages["C-MUP-03.html"].text
    assert "0000000178" in pages["C-MUP-02.html"].text


async def test_a_gzipped_report_loads_and_other_json_is_refused(tmp_path: Path) -> None:
    path = await report_to(tmp_path)
    compressed = tmp_path / "report.json.gz"
    compressed.write_bytes(gzip.compress(path.read_bytes()))
    assert load(compressed) == load(path)
    path.write_text("{}")
    with pytest.raises(UserFileError, match="is not a report of"):
        load(path)


async def test_loading_a_damaged_gzip_report_raises_an_error_with_the_file_name(tmp_path: Path) -> None:
    data = bytearray(gzip.compress((await report_to(tmp_path)).read_bytes()))
    data[20:40] = bytes(20)
    path = tmp_path / "damaged.json.gz"
    path.write_bytes(data)
    with pytest.raises(UserFileError, match=r"damaged\.json\.gz cannot be read: the gzip data is damaged"):
        load(path)


@pytest.mark.parametrize(("name", "pack"), [("r.json", bytes), ("r.json.gz", gzip.compress)])
async def test_a_report_has_a_format_version(tmp_path, name, pack):
    written = json.loads((await report_to(tmp_path)).read_bytes())
    assert written.pop("format") == 1
    path = tmp_path / name
    path.write_bytes(pack(json.dumps(written).encode()))
    assert load(path) == load(tmp_path / "report.json"), "no version means 1"
    path.write_bytes(pack(b'{"format": 2, "cases": "of another type"}'))
    with pytest.raises(FormatVersionError, match=f"{name} has format version 2.*upgrade pykraft"):
        load(path)


@pytest.mark.parametrize("case_id", ["pages/C-MUP-01", "../../x", "..", "C-MUP-01\\n", "Index", "x" * 300])
async def test_a_report_is_refused_if_a_case_id_is_not_a_safe_file_name(tmp_path, case_id):
    path = await report_to(tmp_path)
    path.write_text(path.read_text().replace("C-MUP-01", case_id))
    with pytest.raises(UserFileError, match=r"cases\[0\].id"):
        load(path)


async def test_the_matrix_replaces_outdated_case_titles_with_the_current_ones(tmp_path):
    report = load(await report_to(tmp_path))
    report.groups = {"C-MUP": "an old group title"}
    report.cases[1].title = "an old title"
    report.cases[2].id, report.cases[2].title = "C-MUP-99", "a case of another release"
    assert "an old title" in Matrix({"old": report}).markdown()
    text = Matrix({"old": report}, [GROUP]).markdown()
    assert "an old" not in text
    assert "C-MUP-99 a case of another release" in text
