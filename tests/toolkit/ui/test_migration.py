"""The view of a migration while it runs, with simulated brokers and a ZooKeeper in memory."""

from collections.abc import Iterator

import pytest
from playwright.sync_api import expect

from tests.faults.migrating_cluster import MigratingCluster
from tests.toolkit.ui.conftest import Open
from tests.toolkit.ui.migrating import in_dual_write, write
from tests.toolkit.ui.person import click
from tests.toolkit.ui.readable import check_readable

pytestmark = pytest.mark.integration


@pytest.fixture
def cluster() -> Iterator[MigratingCluster]:
    with in_dual_write() as cluster:
        yield cluster


def test_the_migration_tab_shows_next_steps_and_differences_in_zookeeper(
    cluster: MigratingCluster, open_page: Open
) -> None:
    page = open_page(cluster.c.ui())
    click(page.get_by_role("navigation").get_by_role("link", name="Migration"))
    stages = page.locator(".stages")
    expect(stages).to_contain_text("controller 3000 writes to ZooKeeper, 0 records behind")
    expect(stages).to_contain_text("process.roles=broker")
    expect(page.locator(".curve")).to_contain_text("now 0")
    expect(page.locator(".main")).to_contain_text("No differences")
    write(cluster, "/config/topics/old", '{"config":{"cleanup.policy":"by hand"}}')
    write(cluster, "/config/users/u", '{"config":{"SCRAM-SHA-256":"salt=77AA,stored_key=,server_key=,iterations=1"}}')
    row = page.locator(".znodes tr", has_text="/config/topics/old")
    expect(row).to_contain_text("by hand")
    expect(page.locator(".znodes tr", has_text="/config/users/u")).to_contain_text("[hidden]")
    assert "77" not in page.locator(".znodes").inner_text()
    check_readable(page)
    page.goto("about:blank")


def test_the_quorum_tab_updates_with_new_records_and_elections(cluster: MigratingCluster, open_page: Open) -> None:
    page = open_page(cluster.c.ui() + "?tab=quorum")
    leader = page.locator(".replicas tbody tr", has_text="leader")
    expect(leader).to_contain_text("3000")
    end = leader.locator("td").nth(2).inner_text()
    assert cluster.create("more")
    expect(leader.locator("td").nth(2)).not_to_have_text(end)
    cluster.c.restart()
    expect(page.locator(".list").last.locator("tbody td").first).to_have_text("2")
    expect(leader).to_contain_text("3000")
    page.goto("about:blank")
