"""Tests of a running controller's web UI and its access control."""

import signal
import subprocess
import sys
import urllib.error
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from playwright.sync_api import expect

import pykraft.testing
from pykraft.broker.broker import SimulatedBroker, running
from pykraft.broker.state import SimulatedBrokerError
from pykraft.common import real_time
from pykraft.testing import Quorum
from pykraft.toolkit.ui import page_process
from pykraft.toolkit.ui.clients_view import ClientsView
from pykraft.toolkit.ui.cluster_page import ClusterPage
from pykraft.toolkit.ui.live import LivePages
from tests.support.command import started
from tests.support.proxies import open_directly
from tests.support.waiting import until
from tests.toolkit.ui.conftest import Open
from tests.toolkit.ui.person import choose, click, follow


@pytest.mark.integration
def test_the_live_page_links_each_change_to_the_request_that_caused_it(open_page: Open) -> None:
    with pykraft.testing.controller() as c:
        page = open_page(c.ui())
        expect(page.locator(".moments")).to_contain_text("Controller 1 leads")
        host, _, port = c.address.rpartition(":")
        with running([SimulatedBroker(2, c.cluster_id, (host, int(port)))]):
            expect(page.locator(".moments")).to_contain_text("Broker 2 unfenced")
            follow(page, "by BrokerRegistration of broker 2")
            expect(page.locator(".exchange h2").first).to_contain_text("BrokerRegistration")
            click(page.locator(".exchange dl a"))
            expect(page.locator(".moments [aria-current]")).to_contain_text("Broker 2 registered")
        page.goto("about:blank")


@pytest.mark.integration
def test_a_live_update_during_navigation_does_not_undo_the_click(open_page: Open) -> None:
    def held(count):
        until(lambda: page.evaluate("true") and len(routes) == count, f"request {count} of the page", deadline_s=30)
        return routes[-1]

    with pykraft.testing.controller() as c:
        page, routes = open_page(c.ui()), []
        expect(page.locator(".moments")).to_contain_text("Controller 1 leads")
        page.goto("about:blank")
        page.route("**/more?*", lambda route: routes.append(route))
        page.route("**/view?*page=requests*", lambda route: routes.append(route), times=1)
        page.goto(c.ui())
        news = held(1)
        follow(page, "Requests")
        clicked = held(2)
        with page.expect_event("requestfinished"):
            news.fulfill(json={"version": "later"})
        expect(page.locator("#view")).to_have_attribute("aria-busy", "true")
        clicked.continue_()
        held(3)  # The page asks for news again when it has shown everything.
        expect(page.locator("[aria-busy]")).to_have_count(0)
        expect(page.get_by_role("link", name="Requests")).to_have_attribute("aria-current", "page")
        page.goto("about:blank")


@pytest.mark.integration
def test_the_errors_view_shows_why_a_brokers_registration_was_rejected(open_page: Open) -> None:
    with pykraft.testing.controller() as c:
        page = open_page(c.ui())
        host, _, port = c.address.rpartition(":")
        foreign = "A" * len(c.cluster_id)
        with suppress(SimulatedBrokerError), running([SimulatedBroker(2, foreign, (host, int(port)))]):
            c.wait_request("BrokerRegistration", broker=2, timeout_s=30)
        follow(page, "Requests")
        follow(page, "Errors")
        expect(page.locator(".exchange dl")).to_contain_text("INCONSISTENT_CLUSTER_ID")
        expect(page.locator(".fields").first).to_contain_text(foreign)
        page.goto("about:blank")


@pytest.mark.integration
def test_a_request_can_be_sent_again(open_page: Open) -> None:
    with pykraft.testing.controller() as c:
        page = open_page(c.ui() + "?page=requests")
        host, _, port = c.address.rpartition(":")
        with running([SimulatedBroker(2, c.cluster_id, (host, int(port)))]):
            c.wait_event("broker_unfenced", broker_id=2)
        choose(page.get_by_label("All APIs"), "BrokerRegistration")
        expect(page.locator(".lines li")).to_have_count(1)
        click(page.get_by_role("button", name="Send again"))
        expect(page.locator(".lines li")).to_have_count(2)
        expect(page.locator(".lines [aria-current]")).to_contain_text("ok")
        assert len(c.requests("BrokerRegistration", broker=2)) == 2
        page.goto("about:blank")


@pytest.mark.integration
@pytest.mark.expiry
def test_the_elections_page_shows_the_leader_and_who_voted_for_it(kraft_quorum: Quorum, open_page: Open) -> None:
    killed = kraft_quorum.kill_leader()
    leader = kraft_quorum.wait_leader(other_than=killed)
    page = open_page(leader.ui())
    follow(page, "Elections")
    expect(page.locator(".replicas tbody tr")).to_have_count(3)
    newest = page.locator(".list:not(.replicas) tbody tr").first.locator("td")
    expect(newest.nth(0)).to_have_text(str(leader.leader_epoch))
    expect(newest.nth(2)).to_have_text(str(leader.node_id))
    expect(newest.nth(3)).to_contain_text(str(leader.node_id))
    expect(newest.nth(4)).to_have_text("1, 2, 3")
    page.goto("about:blank")


def test_a_hanging_ui_process_is_killed_at_shutdown(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(page_process, "END_S_MAX", 0.1)
    with subprocess.Popen([sys.executable, "-c", "import time; time.sleep(60)"], stdin=subprocess.PIPE) as process:
        page_process.end(process)
        assert process.returncode == -signal.SIGKILL


@pytest.mark.integration
@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_the_ui_needs_a_token_on_every_address(host: str, tmp_path: Path) -> None:
    words = ("controller", "--listen", "127.0.0.1:0", "--data", str(tmp_path), "--ui", f"{host}:0")
    with started(*words) as controller:
        link = controller.ready["ui"].replace("0.0.0.0", "127.0.0.1")
        with open_directly(link) as response:
            assert "script-src 'self'" in response.headers["Content-Security-Policy"]
        root, _, token = link.removesuffix("/").rpartition("/")
        assert len(token) > 40
        with pytest.raises(urllib.error.HTTPError, match="401") as refused:
            open_directly(root)
        refused.value.close()


def test_a_view_rendered_while_new_data_arrives_has_an_older_version_than_that_data(monkeypatch):
    pages = LivePages("pykraft", iter(()), None, None, has_clients=False)
    show = ClusterPage.show

    def show_while_news_arrive(page, query):
        view = show(page, query)
        pages.reads[1](lambda: None)
        return view

    monkeypatch.setattr(ClusterPage, "show", show_while_news_arrive)
    assert pages.show({}).version < pages.version


def test_a_late_update_still_refreshes_an_open_clients_page_once(monkeypatch):
    pages, news = LivePages("pykraft", iter(()), None, None, has_clients=True), []
    pages.show({"page": "clients"})
    later_s = real_time.monotonic() + 60
    monkeypatch.setattr(real_time, "monotonic", lambda: later_s)
    view = ClientsView(0, 60, None, (), (), (), {}, (), (), 0, {})
    for number in range(2):
        pages._take_clients(view, partial(news.append, number))
    assert news == [0]
