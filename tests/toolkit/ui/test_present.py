"""A live page shows the present through failovers and rollbacks, or says that it does not."""

import pytest
from playwright.sync_api import expect

from pykraft.testing import kafka_migration
from tests.support.command import send, started
from tests.support.waiting import until
from tests.toolkit.ui.live_pages import opened, shown_status, status, summary
from tests.toolkit.ui.person import follow

pytestmark = pytest.mark.integration


def agrees(page, m, verdict):
    """Wait until the command has this verdict, and the page has the same verdict and stages."""
    found = until(lambda: (each := status(m))["verdict"] == verdict and each, verdict, deadline_s=60, poll_s=1)
    until(lambda: shown_status(page) == summary(found), "the page", lambda: str(shown_status(page)), deadline_s=30)


def test_held_writes_to_zookeeper_block_the_migration(open_page):
    with kafka_migration(simulated=True) as m:
        m.advance("dual-write")
        with opened(open_page, m.controller) as page:
            follow(page, "Migration", exact=True)
            agrees(page, m, "on track")
            rule = m.controller.on_zookeeper("multi", hold=True, times=None)
            m.controller.create_topic("orders")
            agrees(page, m, "blocked")
            expect(page.locator(".stages")).to_contain_text("Restart no broker")
            expect(page.locator(".stages")).not_to_contain_text("process.roles=broker")
            expect(page.locator(".problems")).to_contain_text("in KRaft mode once pykraft migration status says so")
            rule.remove()
            agrees(page, m, "on track")


def test_an_open_migration_tab_passes_neither_the_rules_nor_the_journal(open_page):
    with kafka_migration(simulated=True) as m:
        m.advance("dual-write")
        rule = m.controller.on("DescribeQuorum", close=True, optional=True)
        mark = m.controller.journal.last_number
        with opened(open_page, m.controller, "?tab=migration") as page:
            expect(page.locator(".verdict")).to_have_text("The migration is on track")
        assert not rule.applied
        assert "pykraft" not in {each.client_id for each in m.controller.journal.after(mark)}


def test_a_dead_standby_blocks_the_migration(open_page):
    with kafka_migration(simulated=True, controllers=3) as m:
        m.advance("dual-write")
        with opened(open_page, m.controller, "?tab=migration") as page:
            standby = min(set(m.controllers.node_ids) - {m.controller.node_id})
            m.controllers[standby].kill()
            agrees(page, m, "blocked")
            expect(page.locator(".stages")).to_contain_text(f"controller {standby} has not fetched")


def test_nothing_is_compared_before_the_copy_and_after_finalizing(open_page):
    with kafka_migration(simulated=True) as m:
        m.advance("quorum")
        with opened(open_page, m.controller, "?tab=migration") as page:
            expect(page.locator(".main")).to_contain_text("Nothing was compared")
            m.advance("dual-write")
            expect(page.locator(".main")).to_contain_text("No differences")
            m.advance("finalized")
            expect(page.locator(".verdict")).to_have_text("The migration is complete")
            expect(page.locator(".main")).to_contain_text("Nothing was compared")


@pytest.mark.expiry
def test_the_page_follows_a_migration_through_a_failover_a_rollback_and_a_second_attempt(open_page):
    with kafka_migration(simulated=True, controllers=3, broker_session_timeout_ms=120_000) as m:
        m.advance("dual-write")
        with opened(open_page, m.controller, "?tab=migration") as page:
            killed = m.controller.kill_leader()
            leader = m.controller.wait_leader(other_than=killed)
            expect(page.locator(".stages")).to_contain_text(f"controller {leader.node_id} writes to ZooKeeper")
            m.controllers.kill()
            expect(page.get_by_role("alert")).to_contain_text("No controller is up")
            expect(page.locator(".verdict")).to_have_text("The migration's status is unknown")
            m.rollback()
            m.advance("quorum")
            expect(page.locator(".stages li", has_text="starts automatically after the earlier")).to_be_visible()
            expect(page.get_by_role("alert")).to_have_count(0)
            m.advance("dual-write")
            agrees(page, m, "on track")


def test_the_page_of_a_cluster_follows_the_leader_of_its_quorum(open_page):
    words = "--controllers", 3, "--port", 0, "--control", "127.0.0.1:0", "--ui", "127.0.0.1:0", "--topic", "orders:3:1"
    with started("cluster", "--json", *words) as running:
        page, ready = open_page(running.ready["ui"]), running.ready
        expect(page.locator(".main")).to_contain_text("No problem found")
        first = page.locator(".source").inner_text()
        assert send(ready, "POST", "/inject/kill_controller", {})[0] == 200
        assert send(ready, "POST", "/inject/kill", {"broker": 2})[0] == 200
        expect(page.locator(".problems")).to_contain_text("offline")
        expect(page.locator(".source")).not_to_have_text(first)
        page.reload()
        expect(page.locator(".problems")).to_contain_text("offline")
        page.goto("about:blank")
