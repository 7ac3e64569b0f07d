"""Tests the progress output of a lab migration: the dashboard, its SVG export, and the plain-text view."""

import io
import re
import sys
from pathlib import Path

import pytest

from pykraft.errors import MissingExtraError
from pykraft.lab.nodes import Mode
from pykraft.rehearsal.lab_migrate.dashboard import Dashboard
from pykraft.rehearsal.lab_migrate.report import Check, Report
from pykraft.rehearsal.lab_migrate.view import PlainView, make_view
from pykraft.rehearsal.lab_migrate.watch import Status

DUAL_WRITE = Status(state="DUAL_WRITE", zookeeper_writes=35, written_offset=90, last_change_offset=94)


class Run:
    """A migration dashboard with a manual clock. `text` closes it and returns its final output."""

    def __init__(self, svg: Path | None = None) -> None:
        self.now_s = 0.0
        self.stream = io.StringIO()
        self.report = Report(("pykraft",), "3.9.1", 3, "/folder")
        self.dashboard = Dashboard(self.stream, svg=svg, clock=lambda: self.now_s)
        self.dashboard.start(self.report)
        self.stage("start ZooKeeper and brokers", 10.0, "brokers of Kafka 3.9.1")
        for node in ("broker-0", "broker-1", "broker-2"):
            self.dashboard.node(node, Mode.ZOOKEEPER)

    def stage(self, name: str, seconds: float, detail: str = "") -> None:
        self.dashboard.begin(name)
        self.now_s += seconds
        self.dashboard.end(name, seconds, detail)

    def text(self) -> str:
        self.dashboard.close()
        return self.stream.getvalue()


def test_the_dashboard_shows_zookeeper_as_the_metadata_owner_before_the_migration() -> None:
    run = Run()
    run.dashboard.note("broker 0 has registered with the controller")
    run.report.left_out = {"ACLs": "brokers refuse them"}
    text = run.text()
    assert "Migration of 3 Kafka 3.9.1 brokers from ZooKeeper to pykraft" in text
    assert re.search(r"holds the metadata +waits +0 1 2  ZooKeeper mode", text)
    assert "10.0 s  broker 0 has registered" in text
    assert "without ACLs: brokers refuse them" in text
    assert "◄" not in text
    assert "►" not in text


def test_in_dual_write_the_dashboard_draws_arrows_to_both_brokers_and_zookeeper() -> None:
    run = Run()
    run.dashboard.node("broker-1", Mode.KILLED)
    run.dashboard.update(DUAL_WRITE)
    text = run.text()
    assert "◄──" in text
    assert "──►" in text
    assert re.search(r"receives every change +leads the cluster +0 2  ZooKeeper mode", text)
    assert re.search(r"35 writes, lag 4 +DUAL_WRITE +1  killed", text)


def test_the_dashboard_draws_no_arrow_to_a_stopped_zookeeper() -> None:
    run = Run()
    run.dashboard.update(DUAL_WRITE)
    run.dashboard.node("zookeeper", Mode.STOPPED)
    text = run.text()
    assert re.search(r"stopped +leads the cluster", text)
    assert "◄" not in text
    assert "──►" in text


def test_the_dashboard_aligns_stage_bars_with_the_message_rate() -> None:
    """The consumer gets 100 messages a second, except for a gap from 40 s to 60 s."""
    run = Run()
    for second in range(10, 101):
        run.now_s = float(second)
        received = 100 * (second if second <= 40 else 40 if second < 60 else second - 20)
        run.dashboard.messages({"received": received})
        if second == 40:
            run.dashboard.begin("kill -9 broker 2")
        if second == 60:
            run.dashboard.end("kill -9 broker 2", 20.0, "moved")
    lines = run.text().splitlines()
    (killed,) = (line for line in lines if "kill -9" in line)
    (rate,) = (line for line in lines if "messages received" in line)
    assert "moved" in killed
    assert killed.rstrip().endswith("20.0 s")
    assert rate.rstrip().endswith("8,000")
    gap = re.search(r"[▁-█]( +)[▁-█]", rate)
    bar = re.search("━+", killed)
    assert gap is not None
    assert bar is not None
    assert abs(gap.start(1) - bar.start()) <= 1
    assert abs(gap.end(1) - bar.end()) <= 1


def test_the_final_dashboard_shows_the_results_and_is_saved_as_svg_without_remote_fonts(tmp_path: Path) -> None:
    run = Run(tmp_path / "run.svg")
    run.report.checks = [Check("all partitions are led and in sync", detail="50 partitions")]
    run.report.copied_records, run.report.copy_ms = 86, 146.0
    run.dashboard.finish()
    text = run.text()
    assert "✓ all partitions are led and in sync  50 partitions" in text
    assert "passed" in text
    assert "copy         86 records in 146 ms" in text
    picture = (tmp_path / "run.svg").read_text()
    assert "Kafka&#160;brokers" in picture
    assert "@font-face" not in picture
    assert "url(http" not in picture


def test_a_failed_run_ends_with_its_whole_report() -> None:
    run = Run()
    run.report.checks = [Check("all partitions are led and in sync", ("orders-0: leader -1",))]
    run.dashboard.begin("brokers into migration mode")
    run.dashboard.finish()
    text = run.text()
    assert "✓ start ZooKeeper" in text
    assert "✗ brokers into migration mode" in text
    assert "✗ all partitions are led and in sync" in text
    assert "orders-0: leader -1" in text
    assert "NOT passed; logs in /folder" in text


def test_the_plain_view_prints_migration_progress_as_lines_of_text() -> None:
    stream = io.StringIO()
    view = PlainView(stream)
    view.STATUS_INTERVAL_S = 0.0
    view.start(Report(("pykraft",), "3.9.1", 3, "/folder"))
    view.begin("start pykraft")
    view.node("broker-0", Mode.MIGRATION)
    view.messages({"acked": 7, "received": 6})
    view.update(DUAL_WRITE)
    view.end("start pykraft", 1.0, "at 127.0.0.1:9093")
    view.finish()
    lines = [line.partition(" s  ")[2] for line in stream.getvalue().splitlines()[:6]]
    assert lines == [
        "Migration of 3 Kafka 3.9.1 brokers from ZooKeeper to pykraft",
        "── start pykraft",
        "   broker-0: migration mode",
        "   state DUAL_WRITE, 0 registered, 35 ZooKeeper writes, lag 4, 7 messages acknowledged, 6 received",
        "   at 127.0.0.1:9093",
        "",
    ]


def test_svg_output_needs_the_rich_package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    assert isinstance(make_view(json=False, svg=None), PlainView)
    assert isinstance(make_view(json=True, svg=tmp_path / "run.svg"), Dashboard)
    monkeypatch.setitem(sys.modules, "rich", None)
    with pytest.raises(
        MissingExtraError, match=r"--svg needs the package rich: install pykraft again with the extra \[lab\]"
    ):
        make_view(json=False, svg=tmp_path / "run.svg")


def test_without_the_rich_package_a_terminal_gets_the_plain_view_and_an_install_hint(capsys, monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "rich", None)
    assert isinstance(make_view(json=False, svg=None), PlainView)
    assert capsys.readouterr().out == ""
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert isinstance(make_view(json=False, svg=None), PlainView)
    assert "install pykraft again with the extra [lab]" in capsys.readouterr().out


@pytest.mark.parametrize("columns", [20, 43, 44])
def test_the_dashboard_is_drawn_in_a_narrow_terminal(monkeypatch, columns):
    monkeypatch.setenv("COLUMNS", str(columns))
    assert max(map(len, Run().text().splitlines())) == columns
