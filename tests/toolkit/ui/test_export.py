"""Tests of UI pages that are exported to a standalone HTML file, which a browser can open without pykraft."""

import re
from pathlib import Path

import pytest
from playwright.sync_api import expect

from pykraft.cli.main import main
from pykraft.toolkit.ui import export
from tests.toolkit.log.samples import CONTROLLER_DATA, DATA
from tests.toolkit.ui.conftest import Open
from tests.toolkit.ui.person import follow, slide


@pytest.mark.integration
def test_an_exported_page_can_step_back_through_the_log(tmp_path: Path, open_page: Open) -> None:
    path = tmp_path / "cluster.html"
    assert main(["log", "view", "--export", str(path), str(DATA / "replay/4.4.0")]) == 0
    page = open_page(path.as_uri())
    expect(page.locator("header")).to_contain_text("Change 33 of 33")
    slide(page, 22)
    expect(page.locator(".grid")).to_contain_text("controlled shutdown")
    follow(page, "Offline 1")
    expect(page.locator(".grid tbody th")).to_have_text([re.compile("topic-1")])
    follow(page, "ACLs")
    page.keyboard.press("ArrowLeft")
    expect(page.locator("header")).to_contain_text("Change 22 of 33")
    expect(page.locator(".list")).to_contain_text("User:alice")
    assert page.get_by_role("searchbox").count() == 0
    again = open_page(page.url)
    expect(again.locator("header")).to_contain_text("Change 22 of 33")
    expect(again.locator(".list")).to_contain_text("User:alice")


@pytest.mark.integration
def test_an_export_over_the_size_limit_keeps_only_the_latest_metadata_changes(
    tmp_path: Path, open_page: Open, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(export, "STEPS_MAX", 5)
    path = tmp_path / "cluster.html"
    assert main(["log", "view", "--export", str(path), str(CONTROLLER_DATA)]) == 0
    assert "the latest 5 of 17 changes" in capsys.readouterr().err
    page = open_page(path.as_uri())
    slide(page, 0)
    expect(page.locator("header")).to_contain_text("Change 13 of 17")
    expect(page.locator(".moments a[href]")).to_have_count(5)
    expect(page.locator(".moments a:not([href])")).to_have_count(0)
    expect(page.locator(".moments li").first).to_have_text("This file lacks the 12 earlier changes.")
    expect(page.get_by_text("This file has only the latest 5 of the 17")).to_be_in_viewport()


@pytest.mark.integration
@pytest.mark.parametrize("steps_max", [1, export.STEPS_MAX])
def test_an_anonymised_export_has_no_names_addresses_or_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, steps_max: int
) -> None:
    monkeypatch.setattr(export, "STEPS_MAX", steps_max)
    path = tmp_path / "cluster.html"
    assert main(["log", "view", "--anonymise", "--export", str(path), str(CONTROLLER_DATA)]) == 0
    text = path.read_text("utf-8")
    assert "topic-2" in text
    for name in ("orders", "alice", "127.0.0.1", str(CONTROLLER_DATA)):
        assert name not in text


@pytest.mark.integration
def test_an_exported_journal_can_be_anonymised_and_browsed(tmp_path: Path, open_page: Open) -> None:
    path = tmp_path / "requests.html"
    journal = str(DATA / "journal/kafka-3.9.1.journal")
    for anonymise in ([], ["--anonymise"]):
        assert main(["journal", "view", *anonymise, "--export", str(path), journal]) == 0
        text = path.read_text("utf-8")
        for name in ("orders", "alice", "127.0.0.1", journal):
            assert (name in text) != bool(anonymise)
    page = open_page(path.as_uri())
    follow(page, "Errors 2")
    expect(page.locator(".exchange dl")).to_contain_text("TOPIC_ALREADY_EXISTS")
    expect(page.locator(".fields").first).to_contain_text("topic-1")
    page.keyboard.press("Home")
    slide(page, 9)
    follow(page, "All")
    expect(page.locator(".exchange h2").first).to_have_text("BrokerRegistration v4")


def test_exporting_an_empty_log_exits_2(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / f"{0:020}.log").touch()
    assert main(["log", "view", "--export", str(tmp_path / "cluster.html"), str(tmp_path)]) == 2
    assert "nothing to export" in capsys.readouterr().err
