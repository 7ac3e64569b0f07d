"""Tests of how the UI's cluster page presents an incident, such as offline partitions or fenced brokers."""

import random
import re
from html import unescape

import pytest
from playwright.sync_api import expect

from pykraft import RecordedLog
from pykraft.core.log import segment
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.toolkit.log.diagnosis.report import diagnose
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.formatting import DAY_MS, clock
from pykraft.toolkit.log.timeline import keyframes as history
from pykraft.toolkit.log.timeline.points import Window
from pykraft.toolkit.ui import change_index, change_list, cluster_page, export, grid
from pykraft.toolkit.ui.cluster_page import ClusterPage
from pykraft.toolkit.ui.elements import to_html
from pykraft.toolkit.ui.page import Reading
from tests.toolkit.log.logs import INCIDENT, Log, broker, change, topic
from tests.toolkit.log.partition_logs import TOPIC_ID, random_batches, with_topic
from tests.toolkit.log.samples import DATA, SEGMENT, TIMESTAMP_MS
from tests.toolkit.ui.person import click, follow, write
from tests.toolkit.ui.readable import check_readable

LAPTOP = {"width": 1280, "height": 720}


def read(path):
    page = ClusterPage(Reading("log"))
    page.read_once(StoredLog.at(path), lambda done, total: None)
    return page


def html(page, **query):
    return to_html(page.show(query).nodes)


@pytest.mark.integration
def test_the_offline_partition_is_the_first_problem_and_links_to_its_history(serve, open_page):
    page = open_page(serve("log", "view", INCIDENT / "follower"), viewport=LAPTOP)
    cause = page.locator(".problems li").first
    expect(cause).to_contain_text(re.compile("orders-7 has been offline since .*broker 15 was the last in-sync"))
    expect(cause).to_be_in_viewport(ratio=1)
    expect(page.get_by_text("Before any repair: Start or restart broker 15 only")).to_be_in_viewport(ratio=1)
    check_readable(page)
    click(cause.get_by_role("link", name="orders-7"))
    listed = page.locator(".moments")
    expect(listed).to_contain_text("History of orders-7")
    expect(listed).to_contain_text("orders-7: leader 15 → none")
    expect(listed).not_to_contain_text("orders-6")
    click(page.locator(".grid").get_by_role("link", name="Broker 15"))
    expect(listed.locator("li", has_text="Broker 15 fenced").last).to_contain_text("2 partitions went offline")
    follow(page, "Close")
    expect(listed).not_to_contain_text("History of")
    write(page.get_by_label("Search"), "UNCLEAN")
    expect(listed.locator("li")).to_have_text([re.compile("audit.log-0: unclean election")])


@pytest.mark.integration
def test_30_broker_columns_fit_a_laptop_screen_with_the_fenced_broker_first(tmp_path, serve, open_page):
    log = Log(tmp_path, range(101, 131))
    log.add(*topic("a-topic-with-a-rather-long-name", *([key, 101 + key % 30] for key in range(101, 131))))
    log.add(broker(123, fenced=1))
    page = open_page(serve("log", "view", tmp_path), viewport=LAPTOP)
    heads = page.locator(".grid thead th")
    expect(heads).to_have_count(31)
    expect(heads.nth(1)).to_have_text("123")
    expect(heads.last).to_be_in_viewport(ratio=1)


@pytest.mark.parametrize("block_bytes", [1, 300, 1 << 18])
def test_a_topic_search_lists_matching_changes_with_links_to_earlier_and_later_ones(block_bytes, tmp_path, monkeypatch):
    monkeypatch.setattr(change_index, "BLOCK_BYTES", block_bytes)
    monkeypatch.setattr(change_list, "AROUND", 3)
    log = Log(tmp_path)
    log.add(*topic("one", [1]), *topic("two", [1]))
    offsets = [log.add(change("two", 0, leader=1), change("one", 0, leader=1)) for _ in range(20)]
    shown = html(read(tmp_path), topic="ON", at=str(offsets[10])).partition("<ol>")[2].partition("</ol>")[0]
    assert [int(each) for each in re.findall(r"at=(\d+)", shown)] == offsets[7:15]
    assert ("Earlier changes" in shown, "Later changes" in shown, "two-0" in shown) == (True, True, False)


@pytest.mark.parametrize(("counted_max", "counts"), [(100, ["8", "6"]), (7, ["at least 7", "6"])])
def test_a_search_says_how_many_earlier_and_later_changes_match(counted_max, counts, tmp_path, monkeypatch):
    monkeypatch.setattr(change_list, "AROUND", 3)
    monkeypatch.setattr(change_list, "COUNTED_MAX", counted_max)
    log = Log(tmp_path)
    log.add(*topic("one", [1]), *topic("two", [1]))
    offsets = [log.add(change(name, 0, leader=1)) for _ in range(20) for name in ("two", "one")]
    shown = html(read(tmp_path), find="one-0", at=str(offsets[21]))
    assert re.findall(r"(?:Earlier|Later) changes<small>(.*?)<", shown) == counts


@pytest.mark.integration
def test_the_cluster_page_does_not_depend_on_how_often_its_history_caches_an_image(monkeypatch):
    whole = read(INCIDENT / "follower")
    monkeypatch.setattr(history, "KEYFRAME_RECORDS", 7)
    monkeypatch.setattr(history, "KEPT_PARTITIONS_MAX", 100)
    cut = read(INCIDENT / "follower")
    for step in map(str, range(0, len(whole), 5)):
        assert html(cut, step=step) == html(whole, step=step)


@pytest.mark.parametrize("has_snapshots", [True, False])
def test_the_newest_state_is_shown_before_the_history_is_read(monkeypatch, has_snapshots):
    monkeypatch.setattr(cluster_page, "PREVIEW_BYTES_MIN", 0)
    page, shown, log = ClusterPage(Reading("log")), [], StoredLog.at(DATA / "replay/4.4.0")

    def look():
        shown.append(html(page))
        if page.is_read:
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        page.read(log if has_snapshots else StoredLog(log.root, log.segments, ()), look)
    waiting = [each for each in shown if "<h1>Reading" in each]
    assert all(re.search("Reading the newest state.*<progress", each) for each in waiting)
    assert waiting or has_snapshots
    shown = shown[len(waiting) :]
    assert all("topic-3" in each for each in shown)
    assert ("Newest state" in shown[0], "Reading the history <progress" in shown[-2]) == (True, True)
    assert ("Change 33 of 33" in shown[-1], "<progress" in shown[-1]) == (True, False)


@pytest.mark.integration
@pytest.mark.parametrize("seed", range(4))
def test_merging_record_batches_for_faster_replay_does_not_change_the_cluster_page(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(history, "KEYFRAME_RECORDS", 7)
    (tmp_path / SEGMENT).write_bytes(with_topic(random_batches(random.Random(seed), is_damaged=seed % 2)))
    fast = read(tmp_path)
    monkeypatch.setattr(segment, "join", lambda *_: None)
    plain = read(tmp_path)
    assert len(fast) == len(plain) > 10
    for step in map(str, range(0, len(plain), 7)):
        assert html(fast, step=step) == html(plain, step=step)


def test_many_partitions_are_summarized_as_bars_and_a_filtered_few_are_drawn_individually(tmp_path):
    log = Log(tmp_path)
    log.add(*topic("large", *[[1, 2]] * 301), *topic("small", [1, 2], [1, 2]))
    log.add(change("large", 0, isr=[1]), change("small", 1, isr=[1]))
    page, squares = read(tmp_path), 'd="M0 5h10M14 5h10" class="leader"'
    assert (squares in html(page), squares in html(page, topic="sm")) == (False, True)
    assert 'aria-label="300 in sync, 1 not in sync"' in html(page)
    counts = [re.findall(r'Under-replicated<span class="warn"> (\d+)', html(page, topic=each)) for each in ("", "sm")]
    assert counts == [["2"], ["1"]]


@pytest.mark.integration
def test_an_html_export_does_not_redraw_unchanged_topics_for_each_metadata_change(tmp_path, monkeypatch):
    log, drawn, cells = Log(tmp_path), [], grid._cells
    log.add(*topic("calm", [1, 2]), *topic("busy", [1, 2]))
    for number in range(20):
        log.add(change("busy", 0, isr=[1, 2][: 1 + number % 2]))
    monkeypatch.setattr(grid, "_cells", lambda *given: drawn.append(given[0].name) or cells(*given))
    export.exported(read(tmp_path), lambda done, total: None)
    assert (drawn.count("calm"), drawn.count("busy")) == (2, 21)


def test_a_planned_stop_is_not_drawn_as_a_failure(tmp_path):
    log = Log(tmp_path)
    log.add(*topic("a", [2, 1]))
    log.add(broker(1, in_controlled_shutdown=1))
    for key in (1, 2, 3):
        log.add(broker(key, fenced=1))
    drawn = re.findall(r'class="(\w+)"><title>(shut down|fenced|stopped)', html(read(tmp_path)))
    assert drawn == [("warn", "shut down"), ("bad", "fenced"), ("warn", "stopped")]


def texts(fragment):
    return [
        unescape(each).removeprefix("Risk: ").removeprefix("Over: ")
        for each in re.findall("<bdi>(.*?)</bdi>", fragment)
    ]


def batches_with_several_changes(path):
    log = Log(path)
    log.add(*topic("a", [1, 2], [1, 2], [1, 2]))
    log.add(change("a", 0, replicas=[1, 2, 3], adding_replicas=[3]))
    log.add(change("a", 1, leader=-1), change("a", 1, leader=1))
    log.add(change("a", 2, isr=[1]))
    log.add(
        change("a", 2, isr=[2], leader=2, leader_recovery_state=1), change("a", 2, isr=[2, 1], leader_recovery_state=0)
    )
    return path


@pytest.mark.integration
@pytest.mark.parametrize("name", ["", "incident/follower", "diagnosis/failed-directory", "replay/4.4.0"])
def test_the_cluster_page_matches_the_logs_diagnosis_and_history_after_every_change(name, tmp_path, monkeypatch):
    monkeypatch.setattr(history, "KEYFRAME_RECORDS", 7)
    path = DATA / name if name else batches_with_several_changes(tmp_path)
    page, log = read(path), StoredLog.at(path)
    for number in range(len(page)):
        offset = page._history.offset(number)
        shown = html(page, at=str(offset)).partition('class="problems"')[2].partition("</ul>")[0]
        found = diagnose(log, Window(last=offset), None, 1)
        assert [each for each in texts(shown) if each.endswith(".")] == [
            each.text(found.timestamp_ms) for each in found.summarized()
        ]
    listed = [line.text for number in range(len(page)) for line in page._index.lines(number, 1000) if not line.is_sum]
    assert sorted(each[:200] for each in listed) == sorted(each.text[:200] for each in RecordedLog(log).history())


def test_a_replica_being_added_does_not_make_its_partition_under_replicated(tmp_path):
    page = read(batches_with_several_changes(tmp_path))
    assert "Under-replicated<span> 0<" in html(page)
    assert [*page._tracks.under_replicated] == [0, 0, 0, 0, 1, 0]


@pytest.mark.integration
def test_the_problem_list_grows_in_a_tall_window(serve, open_page):
    page = open_page(serve("log", "view", INCIDENT / "follower"), viewport={"width": 1440, "height": 1000})
    expect(page.locator(".problems li").nth(5)).to_be_in_viewport(ratio=1)
    expect(page.locator(".grid tbody tr").last).to_be_in_viewport(ratio=1)
    expect(page.locator("footer")).to_contain_text("starting")


def test_a_history_that_spans_several_days_shows_a_date_for_each_day(tmp_path):
    isr = encode_record(PartitionChangeRecord(0, TOPIC_ID, [1]), 0)
    (tmp_path / SEGMENT).write_bytes(with_topic([([isr], 1, days * DAY_MS) for days in (0, 2, 2)]))
    days = [clock(TIMESTAMP_MS + each * DAY_MS, with_day=True)[:10] for each in (0, 2)]
    for query in ({}, {"find": "t"}):
        assert re.findall('class="day">(.*?)<', html(read(tmp_path), **query)) == days
