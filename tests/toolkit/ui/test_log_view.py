"""`pykraft log view` in a browser, with the log of a cluster of Kafka 4.4.0."""

import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
from playwright.sync_api import expect

from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from tests.toolkit.log.samples import CONTROLLER_DATA, DATA, SEGMENT, batches, recorded
from tests.toolkit.ui.conftest import Open, Serve
from tests.toolkit.ui.file_pages import serving
from tests.toolkit.ui.person import click, follow, slide, write
from tests.toolkit.ui.readable import check_readable

pytestmark = pytest.mark.integration

SHUTDOWN_STEP: Final = 22
"""The step at which broker 2 begins its controlled shutdown, at offset 86."""


@pytest.fixture(scope="module")
def link() -> Iterator[str]:
    with serving("log", "view", DATA / "replay/4.4.0") as link:
        yield link


def test_the_log_page_opens_on_the_newest_change(link: str, open_page: Open) -> None:
    page = open_page(link)
    expect(page.locator("header")).to_contain_text("Change 33 of 33")
    expect(page.locator(".moments [aria-current]")).to_contain_text("throttled.replicas")


def test_all_panels_follow_the_slider(link: str, open_page: Open) -> None:
    page = open_page(link)
    slide(page, SHUTDOWN_STEP)
    expect(page.locator("header")).to_contain_text("offset 86")
    expect(page.locator(".grid")).to_contain_text("controlled shutdown")
    expect(page.locator(".moments [aria-current]")).to_contain_text("topic-1-0: leader 2 → none")
    expect(page.locator(".grid .leaderless")).to_have_count(1)
    slide(page, 10)
    expect(page.locator(".grid")).to_contain_text("Broker 1")
    expect(page.locator(".main")).to_contain_text("There are no topics yet")


def test_the_url_preserves_the_selected_offset_and_filter(link: str, open_page: Open) -> None:
    page = open_page(link)
    slide(page, SHUTDOWN_STEP)
    follow(page, "Offline 1")
    expect(page.locator(".grid tbody th")).to_have_text([re.compile("topic-1")])
    expect(page).to_have_url(re.compile(r"\?at=86&only=leaderless$"))
    other = open_page(page.url)
    expect(other.locator("header")).to_contain_text("Change 23 of 33")
    expect(other.locator(".grid tbody th")).to_have_text([re.compile("topic-1")])
    page.go_back()
    expect(page.locator(".grid tbody th")).to_have_count(3)


def test_the_left_arrow_key_steps_from_the_newest_change_to_the_one_before(link: str, open_page: Open) -> None:
    page = open_page(link)
    expect(page.locator("header")).to_contain_text("Change 33 of 33")
    page.keyboard.press("ArrowLeft")
    expect(page.locator("header")).to_contain_text("Change 32 of 33")


def test_arrow_keys_step_between_changes(link: str, open_page: Open) -> None:
    page = open_page(link + "?at=86")
    page.keyboard.press("ArrowLeft")
    expect(page.locator("header")).to_contain_text("Change 22 of 33")
    page.keyboard.press("ArrowRight")
    expect(page.locator("header")).to_contain_text("Change 23 of 33")
    write(page.get_by_label("Topic"), "c-3")
    expect(page.locator(".grid tbody th")).to_have_text([re.compile("topic-3")])
    assert page.get_by_label("Topic").input_value() == "c-3"


def test_clicking_a_topic_shows_its_partitions(link: str, open_page: Open) -> None:
    page = open_page(link + "?at=86")
    click(page.get_by_title("topic-2", exact=True))
    row = page.locator(".opened tbody tr").first
    expect(row.locator("td")).to_have_text(["0", "2 0", "0", "2", "1"])


@pytest.mark.parametrize(
    ("tab", "shown"),
    [("Configs", "min.insync.replicas"), ("Quotas", "bob"), ("ACLs", "User:alice"), ("Nodes", "PLAINTEXT://")],
)
def test_configs_quotas_acls_and_nodes_each_have_a_table(tab: str, shown: str, link: str, open_page: Open) -> None:
    page = open_page(link)
    click(page.get_by_role("navigation").get_by_role("link", name=tab))
    expect(page.locator(".list")).to_contain_text(shown)


def test_the_log_page_works_without_javascript(link: str, open_page: Open) -> None:
    page = open_page(link, java_script_enabled=False)
    page.get_by_label("Moment").press("Home")
    page.get_by_role("button", name="Show this moment").click()
    expect(page.locator("header")).to_contain_text("Change 1 of 33")
    page.locator(".moments li a").nth(1).click()
    expect(page.locator("header")).to_contain_text("Change 2 of 33")


def test_the_compare_view_shows_the_changes_between_two_log_positions(link: str, open_page: Open) -> None:
    page = open_page(link + "?at=60")
    follow(page, "Compare")
    expect(page.locator(".moments")).to_contain_text("Choose the point to compare with")
    slide(page, SHUTDOWN_STEP)
    compared = page.locator(".between")
    expect(compared).to_contain_text("From 09:29:49.942 to 09:29:50.196")
    expect(compared).to_contain_text(re.compile("topic-1-0.*leader: 2 → -1"))
    expect(compared).to_contain_text(re.compile("User:alice allow read, topic topic-1.?removed"))
    expect(page).to_have_url(re.compile(r"\?at=86&since=60$"))
    other = open_page(page.url)
    expect(other.locator(".between")).to_contain_text(re.compile("broker 2.?inControlledShutdown: false → true"))
    slide(other, 0)
    expect(other.locator(".between")).to_contain_text(re.compile("broker 1.?added"))
    follow(page, "Close")
    expect(page.locator(".moments")).to_contain_text("What happened")


def test_the_migration_stages_follow_the_slider(serve: Serve, open_page: Open) -> None:
    page = open_page(serve("log", "view", CONTROLLER_DATA) + "?tab=migration")
    copy = page.locator(".stages li", has_text=re.compile("^copy")).first
    expect(copy).to_contain_text("partitions are in the metadata log")
    slide(page, 5)
    expect(copy).to_contain_text("waiting")


def test_the_demos_log_shows_its_migration_stages(serve: Serve, open_page: Open) -> None:
    """The log of `tools/demo --finalize` is viewed during a broker's restart and at its end."""
    page = open_page(serve("log", "view", DATA / "log/demo") + "?tab=migration&at=700")
    stage = page.locator(".stages li", has_text="kraft-brokers").first
    expect(stage).to_contain_text("broker 1 is fenced")
    slide(page, 84)
    expect(page.locator(".main")).to_contain_text("The migration is complete")
    expect(stage).to_contain_text("brokers 0, 1, 2 are in KRaft mode")
    click(page.get_by_role("navigation").get_by_role("link", name="Partitions"))
    expect(page.locator(".grid")).to_contain_text("lab-java")
    check_readable(page)


@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("width", [375, 1440])
def test_the_log_page_has_enough_contrast_and_fits_the_screen(
    width: int, scheme: str, link: str, open_page: Open
) -> None:
    page = open_page(link + "?at=86&opened=topic-2", viewport={"width": width, "height": 800}, color_scheme=scheme)
    check_readable(page)


HOSTILE: Final = {
    "markup": "<script>document.title = 'run'</script><img src=x onerror=\"document.title = 'run'\">",
    "attribute": "\"' onmouseover=\"document.title = 'run'\" x='",
    "long": "x" * 32_000,
    "right-to-left": "\u202eorders \u05d0\u05d1",
    "control": "a\x00\x1b[31m\ud7ff\u2028",
}


def test_html_in_topic_names_is_escaped(tmp_path: Path, serve: Serve, open_page: Open) -> None:
    records = []
    for number, name in enumerate(HOSTILE.values()):
        topic_id = bytes([*range(15), number])
        partition = PartitionRecord(topic_id=topic_id, replicas=[1], isr=[1], leader=1)
        records += [
            (TopicRecord(name=name, topic_id=topic_id), 0),
            (partition, 0),
            (ConfigRecord(resource_type=2, resource_name=name, name=name, value=name), 0),
        ]
    (tmp_path / SEGMENT).write_bytes(batches(records, 0))
    link = serve("log", "view", tmp_path)
    for query in ("", "?tab=configs"):
        page = open_page(link + query)
        expect(page.locator(".main")).to_contain_text(HOSTILE["markup"])
        page.keyboard.press("ArrowLeft")  # from here on the script makes the page
        click(page.get_by_role("navigation").get_by_role("link", name="Partitions"))
        page.get_by_role("link", name="<script>").first.hover()
        page.get_by_role("link", name="onmouseover").first.hover()
        assert page.title() == str(tmp_path)
        assert page.locator("main script, main img").count() == 0
        check_readable(page)


def test_a_damaged_log_is_shown_up_to_the_damage(tmp_path: Path, serve: Serve, open_page: Open) -> None:
    data = bytearray(recorded("4.4.0")[0].read_bytes())
    data[len(data) // 2] ^= 0xFF
    (tmp_path / SEGMENT).write_bytes(data)
    page = open_page(serve("log", "view", tmp_path))
    expect(page.get_by_role("alert")).to_contain_text("is corrupt at byte")
    expect(page.locator(".grid")).to_contain_text("Broker 2")
