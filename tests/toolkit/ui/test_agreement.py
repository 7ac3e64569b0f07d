"""The page says what the commands say about a log, and keeps what the reader has asked for in sight."""

import re
import shutil
import threading
from types import SimpleNamespace

import pytest
from playwright.sync_api import expect

from pykraft import open_log
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.testing import EXAMPLE_LOG, cluster
from pykraft.toolkit.ui import page_process
from pykraft.toolkit.ui.cluster_page import ClusterPage
from pykraft.toolkit.ui.elements import Element
from pykraft.toolkit.ui.page import Reading
from tests.chaos.wire import PATIENT, produce
from tests.support.in_process import run
from tests.support.waiting import until
from tests.toolkit.log.logs import Log, broker, change, config, topic
from tests.toolkit.ui.live_pages import opened
from tests.toolkit.ui.person import PHONE, choose, click, follow

pytestmark = pytest.mark.integration


def text_of(node):
    return "".join(map(text_of, node.children)) if isinstance(node, Element) else node


def shown(path, **query):
    page = ClusterPage(Reading("log"))
    page.read_once(open_log(path).reader, lambda done, total: None)
    return " ".join(map(text_of, page.show({key: str(value) for key, value in query.items()}).nodes))


@pytest.fixture
def log(tmp_path):
    log = Log(tmp_path / "node-1.example.com")
    log.add(FeatureLevelRecord("metadata.version", 25), *topic("orders", [1]))
    return log


@pytest.mark.parametrize("form", ["directory", "archive", "file"])
def test_an_anonymised_page_of_a_log_that_cannot_be_replayed_has_no_path(form, log, tmp_path):
    log.add(change("orders", 7, leader=1))
    path = log.path
    if form == "archive":
        path = shutil.make_archive(log.path, "gztar", log.path)
    elif form == "file":
        path = next(log.path.iterdir()).copy(tmp_path / "node-1.example.com.log")
    assert run("log", "view", path, "--anonymise", "--export", tmp_path / "page.html").code == 2
    page = (tmp_path / "page.html").read_text()
    assert ("cannot be read" in page, "example.com" in page, "pykraft-view" in page) == (True, False, False)


@pytest.mark.parametrize("options", [[], ["--anonymise"]])
def test_the_page_notes_an_incomplete_append(options, log, tmp_path):
    assert "incomplete append" not in shown(log.path)
    log.idle(1)
    [segment] = log.path.iterdir()
    segment.write_bytes(segment.read_bytes()[:-5])
    assert run("log", "view", log.path, "--export", tmp_path / "page.html", *options).code == 0
    assert "incomplete append" in (tmp_path / "page.html").read_text()


def test_a_formatted_directory_has_no_verdict_and_a_snapshot_says_where_the_log_begins(log, tmp_path):
    log.snapshot()
    snapshot = next(log.path.glob("*.checkpoint"))
    assert "in a log that begins at the snapshot of offset 5" in shown(snapshot)
    (tmp_path / "formatted").mkdir()
    snapshot.copy(tmp_path / "formatted" / f"{0:020}-{0:010}.checkpoint")
    assert run("log", "diagnose", tmp_path / "formatted").code == 2
    assert "Cannot tell whether there is a problem" in shown(tmp_path / "formatted")


def test_a_moment_before_a_topic_grew_can_be_compared_with_the_newest(tmp_path):
    log = Log(tmp_path, range(1, 13))
    log.add(*topic("large", *[[1 + number % 12] for number in range(690)]))
    records = topic("grown", *[[1]] * 14)
    before = log.add(*records[:11])
    assert "grown" in shown(tmp_path, at=before, since=log.add(*records[11:]))


def test_the_history_of_a_broker_has_the_times_and_the_order_of_its_changes_before_the_snapshot(log, tmp_path):
    log.roll()
    for _ in range(2):
        log.add(broker(1, fenced=1), change("orders", 0, leader=-1))
        log.add(broker(1, fenced=-1), change("orders", 0, leader=1))
    log.snapshot()
    path = log.trimmed(tmp_path / "trimmed")
    times = r"\d\d:\d\d:\d\d\.\d{3}"
    expected = re.findall(times, run("log", "history", path, "--broker", 1).output)
    assert len(expected) >= 4
    assert re.findall(times, shown(path, broker=1).partition("History of broker 1")[2])[: len(expected)] == expected


def test_a_search_finds_a_summary_a_topic_may_end_with_a_space_and_a_tab_counts_its_rows(log):
    assert "2 partitions went offline" in shown(EXAMPLE_LOG, find="offline")
    log.add(config(2, "orders", "segment.ms", "5000"), config(2, "orders", "retention.ms", "5000"))
    text = shown(log.path, topic="orders ")
    assert ("No topic" in text, "Configs 2" in text) == (False, True)


def test_an_export_lists_only_its_own_changes_and_takes_an_offset_as_the_served_page_does(log, tmp_path, open_page):
    for number in range(600):
        last = log.add(config(2, "orders", "segment.ms", str(number)), after_s=300)
        log.idle(1)
    assert run("log", "view", log.path, "--export", tmp_path / "page.html").code == 0
    page = open_page(f"{(tmp_path / 'page.html').as_uri()}#at={last - 1}")
    expect(page.locator("header")).to_contain_text(f"offset {last - 2:,}")
    assert f"offset {last - 2:,}" in shown(log.path, at=last - 1)
    page = open_page(f"{(tmp_path / 'page.html').as_uri()}#step=0")
    expect(page.locator("ol > li").first).to_have_text("This file lacks the 102 earlier changes.")
    expect(page.locator("ol > li > a:not([href])")).to_have_count(0)
    expect(page.locator("ol > .day").first).to_be_attached()


def test_a_comparison_opens_at_its_top_and_a_history_on_a_phone_in_sight(serve, open_page):
    link = serve("log", "view", EXAMPLE_LOG)
    page = open_page(f"{link}?since=40&at=40")
    click(page.locator("ol > li > a").last)
    expect(page.locator(".between h2")).to_be_in_viewport()
    page = open_page(link, viewport=PHONE)
    assert page.locator(".key p").evaluate("each => each.scrollWidth <= each.clientWidth")
    click(page.locator(".problems a[href*=partition]").first)
    expect(page.get_by_role("heading", name="History of")).to_be_in_viewport()


def test_errors_leaves_out_long_polls_and_back_returns_to_each_choice(open_page):
    with cluster(**PATIENT) as c:
        c.create_topic("t", assignments=[[1, 2, 3]])
        c.on("Produce", error="NOT_ENOUGH_REPLICAS")
        produce(c.broker(1), b"x")
        polls, begun_ms = page_process.new_requests(c.journal), c.wait_request("Produce").time_ms
        until(
            lambda: page_process.real_time.time_ms() > begun_ms + 1200 * page_process.WAITING_S,
            "idleness",
            deadline_s=60,
        )
        assert [each.api for each in next(polls) if each.duration_s is None] == []
        with opened(open_page, c, "?page=requests&who=nobody") as page:
            expect(page.get_by_label("All nodes")).to_have_value("nobody")
            choose(page.get_by_label("All nodes"), "All nodes")
            for api in "Produce", "BrokerRegistration":
                choose(page.get_by_label("All APIs"), api)
                page.wait_for_url(re.compile(f"api={api}"))
            page.go_back()
            expect(page.get_by_label("All APIs")).to_have_value("Produce")
            follow(page, "Errors")
            expect(page.locator(".lines .result")).to_have_text(["NOT_ENOUGH_REPLICAS"])


def test_requests_reach_the_page_while_the_clients_data_is_late_and_the_page_hears_what_it_lacks(monkeypatch):
    monkeypatch.setattr(page_process, "CLIENTS_OLD_S", 0.3)
    monkeypatch.setattr("pykraft.journal.journal.BYTES_KEPT_MAX", 1)
    updates, ended = [], threading.Event()

    def send(update):
        updates.append(update)
        if update.has_clients_news:
            ended.set()
            raise BrokenPipeError

    process = SimpleNamespace(poll=lambda: 0 if ended.is_set() else None, wait=lambda: 0)
    with cluster(brokers=1, **PATIENT) as c:
        page_process._send(process, SimpleNamespace(send=send), c.journal, lambda: ended.wait(60), dict)
    assert (updates[-1].clients, "BrokerRegistration" in updates[0].missing) == (None, True)
