"""The clients page shows the lag that `wait_consumed` waits for, and says what it cannot know."""

import pytest
from playwright.sync_api import expect

from pykraft.testing import WaitTimeoutError, cluster
from tests.chaos.wire import PATIENT, commit, coordinator, produce
from tests.support import waiting
from tests.support.waiting import until
from tests.toolkit.ui.live_pages import cells, opened, transact
from tests.toolkit.ui.person import PHONE, follow

pytestmark = pytest.mark.integration

LAG, MESSAGES, LATEST_VALUE = 3, 3, 6


@pytest.fixture
def c():
    with cluster(brokers=2, offsets_topic_num_partitions=1, offsets_topic_replication_factor=1, **PATIENT) as c:
        yield c


@pytest.fixture
def page(c, open_page):
    with opened(open_page, c) as page:
        follow(page, "Clients")
        yield page


def commit_at(c, offset):
    until(lambda: commit(c.broker(coordinator(c.broker(1))), offset) == "NONE")


def test_the_lag_behind_a_dead_leader_is_unknown(c, page):
    other = 3 - coordinator(c.broker(1))
    c.create_topic("t", assignments=[[other]])
    produce(c.broker(other), *[b"x"] * 10)
    commit_at(c, 3)
    expect(cells(page, "g").nth(LAG)).to_have_text("7")
    c.broker(other).kill()
    expect(cells(page, "g").nth(LAG)).to_have_text("unknown")


def test_partitions_without_a_commit_count_as_in_wait_consumed(c, page):
    c.create_topic("t", assignments=[[1]] * 3)
    for partition in range(3):
        produce(c.broker(1), *[b"x"] * 10, partition=partition)
    commit_at(c, 10)
    with pytest.raises(WaitTimeoutError, match="its lag is 20"):
        c.wait_consumed("g", timeout_s=0.01)
    expect(cells(page, "g").nth(LAG)).to_have_text("20")


def test_aborted_records_are_no_lag_and_no_latest_value(c, page):
    c.create_topic("t", assignments=[[1]])
    transact(c, "t", [b"a", b"b", b"kept"], commits=True)
    transact(c, "t", [b"aborted"] * 4, commits=False)
    commit_at(c, 3)
    expect(cells(page, "t-0")).to_contain_text(["0 to 8"])
    expect(cells(page, "g").nth(LAG)).to_have_text("0")
    expect(cells(page, "t-0").nth(MESSAGES)).to_have_text("3")
    expect(cells(page, "t-0").nth(LATEST_VALUE)).to_have_text("kept")


def test_deleted_records_are_no_lag(c, page):
    c.create_topic("t", assignments=[[1]])
    produce(c.broker(1), *[b"x"] * 24)
    commit_at(c, 3)
    expect(cells(page, "g").nth(LAG)).to_have_text("21")
    c.inject("delete_records", topic="t", before=10)
    expect(cells(page, "g").nth(LAG)).to_have_text("14")


def test_a_group_whose_coordinator_is_dead_is_unavailable(c, page):
    c.create_topic("t")
    commit_at(c, 0)
    expect(cells(page, "g").first).to_be_visible()
    c.broker(coordinator(c.broker(1))).kill()
    expect(page.get_by_text("are unavailable, because no coordinator runs")).to_be_in_viewport()


def test_the_timeline_runs_on_while_the_clients_are_idle(open_page):
    def last_tick_s():
        return int(page.locator(".axis text").last.text_content().removesuffix(" s"))

    with cluster(brokers=1, **PATIENT) as c, opened(open_page, c, "?page=clients") as page:
        for api in ("Fetch", "BrokerHeartbeat"):  # Their requests would refresh the page.
            c.controllers[c.node_id].on(api, hold=True, times=None, optional=True)
        later_s = last_tick_s() + 6
        waiting.until(lambda: last_tick_s() >= later_s, f"the timeline to reach {later_s} s", deadline_s=60)


def test_the_pages_of_a_cluster_that_has_ended_say_so_and_ask_no_more(open_page):
    with cluster(brokers=1, **PATIENT) as c:
        page = open_page(c.ui())
        expect(page.locator(".main")).to_contain_text("No problem found")
        directory = str(c.data_directory)
    expect(page.get_by_role("alert").first).to_contain_text("No controller is up")
    expect(page.locator("body")).not_to_contain_text("No problem found")
    expect(page.locator("body")).not_to_contain_text(directory)
    follow(page, "Clients")
    expect(page.get_by_role("alert")).to_contain_text("The cluster is not running")


def test_long_names_keep_their_partition_and_leave_the_rows_low_on_a_phone(c, page):
    name = "com.example.billing.invoices.settled.eu-central.v2"
    c.create_topic(name, assignments=[[1]])
    c.create_topic("t", assignments=[[1]])
    produce(c.broker(1), b"a value of several words")
    page.set_viewport_size(PHONE)
    expect(cells(page, "t-0").nth(LATEST_VALUE)).to_have_text("a value of several words")
    assert cells(page, "t-0").first.bounding_box()["height"] < 60
    long = cells(page, f"{name}-0")
    assert long.first.evaluate("(cell) => cell.scrollWidth <= cell.clientWidth")
    expect(long.nth(1)).to_be_in_viewport()
    c.create_topic("x" * 200, assignments=[[1]])
    expect(page.get_by_title(f"{'x' * 200}-0")).to_have_text(f"{'x' * 30}…{'x' * 28}-0")
