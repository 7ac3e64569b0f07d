"""What the requests page offers works: its rules, its button "Send again", and its list of requests that hang."""

import shlex
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect

from pykraft.testing import cluster, kafka_migration
from pykraft.transport import FrameError
from tests.chaos.wire import PATIENT, fetch, produce
from tests.support.command import send, started
from tests.support.in_process import run
from tests.support.waiting import until
from tests.toolkit.ui.live_pages import opened, rule_of
from tests.toolkit.ui.person import choose, click, follow, write

pytestmark = pytest.mark.integration

ERROR = "KAFKA_STORAGE_ERROR"


@pytest.fixture
def c():
    with cluster(brokers=2, **PATIENT) as c:
        c.create_topic("t", assignments=[[1, 2], [1, 2]])
        yield c


@pytest.fixture
def page(c, open_page):
    with opened(open_page, c) as page:
        follow(page, "Requests")
        yield page


def select_failure(page, client):
    follow(page, "Errors")
    write(page.get_by_label("Search"), client)
    expect(page.locator(".lines .who")).to_have_text([client])
    # A request that a rule has hit can be listed before it ends, and then the page offers a rule that holds it.
    expect(page.locator(".exchange dl")).not_to_contain_text("no response yet")


def test_the_rule_for_a_consumers_fetch_fails_no_other_fetch(c, page):
    c.on("Fetch", client_id="billing", error=ERROR)
    assert fetch(c.broker(1), partition=1, client_id="billing") == ERROR
    select_failure(page, "billing")
    rule = eval(rule_of(page).inner_text(), {"c": c})
    produce(c.broker(1), b"x", partition=1)  # The follower has fetched.
    assert fetch(c.broker(1), partition=1, client_id="audit") == [b"x"]
    assert fetch(c.broker(1), partition=0, client_id="billing") == []
    assert not rule.applied
    assert fetch(c.broker(1), partition=1, client_id="billing") == ERROR


def test_the_rule_for_a_closed_connection_closes_the_connection(c, page):
    c.on("Fetch", client_id="billing", close=True)
    with pytest.raises((FrameError, ConnectionError)):
        fetch(c.broker(1), client_id="billing")
    select_failure(page, "billing")
    assert rule_of(page).inner_text() == "c.on('Fetch', client_id='billing', topic='t', partition=0, close=True)"


def test_the_rule_also_comes_as_a_shell_command(open_page):
    words = "--brokers", 1, "--port", 0, "--control", "127.0.0.1:0", "--ui", "127.0.0.1:0", "--topic", "t"
    with started("cluster", "--json", *words) as running:
        ready, client = running.ready, "it's 7"
        assert send(ready, "POST", "/on", {"api": "Fetch", "client_id": client, "error": ERROR})[0] == 200
        assert fetch(ready["bootstrap_servers"], client_id=client) == ERROR
        page = open_page(ready["ui"] + "?page=requests")
        select_failure(page, client)
        _, *command = shlex.split(page.locator("dt:text-is('In a shell') + dd").inner_text())
        page.goto("about:blank")
        assert run(*command, "--control", ready["control"]).code == 0
        assert [fetch(ready["bootstrap_servers"], client_id=each) for each in ("other", client)] == [[], ERROR]


def test_a_produce_is_sent_again_to_its_broker(c, page):
    produce(c.broker(1), b"tea")
    expect(page.get_by_label("All APIs")).to_contain_text("Produce")
    choose(page.get_by_label("All APIs"), "Produce")
    expect(page.locator(".exchange")).to_contain_text("value tea")
    click(page.get_by_role("button", name="Send again"))
    expect(page.locator(".lines .result")).to_have_text(["ok", "ok"])
    assert [each.value for each in c.records("t")] == [b"tea", b"tea"]


def test_a_held_request_is_listed_until_it_is_released(c, page):
    rule = c.on("Produce", hold=True)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(produce, c.broker(1), b"tea")
        try:
            until(lambda: rule.applied)
            follow(page, "Errors")
            row = page.locator(".lines li", has_text="Produce")
            expect(row).to_contain_text("no response yet")
        finally:
            rule.release()
    expect(row).to_have_count(0)
    follow(page, "All", exact=True)
    write(page.get_by_label("Search"), "produce")
    expect(row.locator(".result")).to_have_text(["ok"])


@pytest.mark.parametrize(("fault", "result"), [({}, "ok"), ({"close": True}, "no response")])
def test_a_held_request_to_a_broker_is_listed_once_and_gets_its_outcome(fault, result, open_page):
    with kafka_migration(simulated=True) as m:
        m.advance("dual-write")
        with opened(open_page, m.controller) as page:
            rule = m.controller.on("UpdateMetadata", broker=1, hold=True, **fault)
            m.controller.create_topic("orders")
            follow(page, "Requests")
            write(page.get_by_label("Search"), "hold=True")
            results = page.locator(".lines li", has_text="UpdateMetadata").locator(".result")
            expect(results).to_contain_text(["no response yet"])
            rule.release()
            expect(page.locator(".lines")).not_to_contain_text("no response yet")
            expect(results).to_have_count(1)
            expect(results).to_contain_text([result])
