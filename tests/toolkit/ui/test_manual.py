"""Carries out, with the mouse and the keyboard, the instructions of docs/ui.md that no other test follows."""

import re

import pytest
from playwright.sync_api import expect

import pykraft.testing
from pykraft.testing.example_log import EXAMPLE_LOG
from tests.chaos.wire import PATIENT
from tests.support.command import started
from tests.toolkit.log.logs import Log, topic
from tests.toolkit.log.samples import DATA
from tests.toolkit.ui.person import click, drag, follow, slide, write

pytestmark = pytest.mark.integration


def test_dragging_the_timeline_goes_back_and_its_right_end_follows_the_log(tmp_path, serve, open_page):
    log = Log(tmp_path)
    for name in "abcd":
        log.add(*topic(name, [1]))
    page = open_page(serve("log", "view", tmp_path))
    drag(page, 4, 1)
    expect(page.locator(".grid tbody tr")).to_have_count(1)
    log.add(*topic("e", [1]))
    expect(page.locator("header")).to_contain_text("Change 2 of 6")
    drag(page, 1, None)
    expect(page).not_to_have_url(re.compile("at="))
    log.add(*topic("f", [1]))
    expect(page.locator("header")).to_contain_text("Change 7 of 7")


def test_a_topics_table_leads_to_a_partitions_history_and_the_filters_choose_topics(serve, open_page):
    page = open_page(serve("log", "view", EXAMPLE_LOG) + "?at=208")
    click(page.locator(".grid").get_by_title("orders", exact=True))
    click(page.locator(".opened").get_by_role("link", name="7", exact=True))
    expect(page.locator(".moments")).to_contain_text(re.compile("History of orders-7.*leader 15 → none"))
    follow(page, re.compile("^Under-replicated"))
    expect(page.locator(".filters [aria-current]")).to_contain_text("Under-replicated")
    slide(page, 0)
    expect(page.locator(".grid tbody tr")).to_have_count(0)


def test_the_page_of_a_running_quorum_gives_no_verdict_once_the_quorum_is_gone(open_page):
    with (
        pykraft.testing.cluster(brokers=1, **PATIENT) as c,
        started("log", "view", "--bootstrap-controller", c.address, "--no-browser") as running,
    ):
        page = open_page(running.ready["ui"])
        c.create_topic("orders")
        expect(page.locator(".grid")).to_contain_text("orders")
        expect(page.locator(".main")).to_contain_text("No problem found")
        c.kill()
        expect(page.get_by_role("alert")).to_contain_text("Waiting for a leader")
        expect(page.locator(".main")).to_contain_text("Cannot tell")
        page.goto("about:blank")


def test_routine_traffic_can_be_hidden_and_a_request_selected(serve, open_page):
    page = open_page(serve("journal", "view", DATA / "journal/kafka-3.9.1.journal"))
    expect(page.locator(".lines")).to_contain_text("BrokerHeartbeat")
    follow(page, "Without routine traffic")
    expect(page.locator(".lines li", has_text="Fetch")).to_have_text([re.compile("FENCED_LEADER_EPOCH")])
    write(page.get_by_label("Search"), "createpartitions")
    click(page.locator(".lines a", has_text="Envelope"))
    expect(page.locator(".exchange")).to_contain_text("requestData")
