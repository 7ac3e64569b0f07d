"""The page of a metadata log gives the answers of `log history`, `log diff` and `log diagnose`."""

import re

import pytest
from playwright.sync_api import expect

from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.testing.example_log import EXAMPLE_LOG
from tests.support.in_process import run
from tests.toolkit.log.logs import Log, change, config, objects, topic
from tests.toolkit.log.samples import DATA
from tests.toolkit.ui.file_pages import serving
from tests.toolkit.ui.person import click, follow, write

pytestmark = pytest.mark.integration

OUTAGE = 208
"""The offset that `log history` prints for the outage of orders-7. It is in the middle of a batch."""
TOPIC = 2


@pytest.fixture(scope="module")
def example():
    with serving("log", "view", EXAMPLE_LOG) as link:
        yield link


def differences(capsys, path, first, last):
    return objects(capsys, "diff", f"{path}@{first}", f"{path}@{last}", code=1)


def test_a_partitions_name_in_the_topic_field_gets_no_verdict(example, open_page):
    page = open_page(f"{example}?at=215")
    write(page.get_by_label("Topic"), "orders-7")
    expect(page.locator(".main")).to_contain_text("No topic's name contains orders-7")
    expect(page.locator(".main")).not_to_contain_text("No problem")


def test_a_brokers_history_has_the_changes_of_log_history(example, open_page, capsys):
    printed = objects(capsys, "history", EXAMPLE_LOG, "--broker", 14)
    page = open_page(example)
    follow(page, "Broker 14", exact=True)
    listed = page.locator(".moments")
    expect(listed).to_contain_text("History of broker 14")
    texts = listed.locator("li div > span").all_inner_texts()
    shown = [each for each in texts if not re.match(r"\d+ partitions? ", each)]
    hidden = sum(map(int, re.findall(r"and (\d+) more change", listed.inner_text())))
    assert len(shown) + hidden == len(printed) > 60
    assert {" ".join(each.split()) for each in shown} <= {each["text"] for each in printed}
    write(page.get_by_label("Search"), "orders")
    expect(listed).not_to_contain_text("Broker 14 fenced")
    expect(listed).to_contain_text("orders-")
    write(page.get_by_label("Search"), "")
    expect(listed).to_contain_text("Broker 14 fenced")
    write(page.get_by_label("Topic"), "orders")
    expect(listed).not_to_contain_text("Broker 14 fenced")
    expect(listed).to_contain_text("orders-")


def test_a_comparison_counts_the_differences_of_log_diff_and_leads_to_all(tmp_path, serve, open_page, capsys):
    log, names = Log(tmp_path), [f"t{number:02}" for number in range(60)]
    first = log.add(*(record for name in names for record in topic(name, [1])))
    keys = "retention.ms", "segment.ms", "flush.ms", "segment.bytes"
    last = log.add(*(config(TOPIC, name, key, "7") for name in names for key in keys[:1]))
    first, last = last, log.add(*(config(TOPIC, name, key, "9") for name in names for key in keys), after_s=200_000)
    count = len(differences(capsys, tmp_path, first, last))
    page = open_page(f"{serve('log', 'view', tmp_path)}?at={last}&since={first}")
    compared, lines = page.locator(".between"), page.locator(".between li > bdi")
    expect(compared).to_contain_text(f"Configs {count}")
    expect(compared).to_contain_text(f"Differences 1 to 200 of {count}")
    expect(compared).to_contain_text(re.compile("From 2024-05-01 .* to 2024-05-03"))
    click(compared.get_by_role("link", name="Next").last)
    expect(compared.locator("h2")).to_be_in_viewport()
    expect(lines).to_have_count(count - 200)
    write(page.get_by_label("Topic"), "t59")
    expect(lines).to_have_count(len(keys))


def test_a_comparison_has_a_brokers_new_port(serve, open_page, capsys):
    path = DATA / "diagnosis/same-address"
    [port] = [each for each in objects(capsys, "diff", f"{path}@29", path, code=1) if each["path"][-1] == "port"]
    page = open_page(f"{serve('log', 'view', path)}?since=29")
    expect(page.locator(".between")).to_contain_text(f"port: {port['left']} → {port['right']}")


def test_a_comparison_names_only_the_epoch_that_has_changed(example, open_page, capsys):
    found = differences(capsys, EXAMPLE_LOG, 55, 145)
    own = [each for each in found if each["path"][:4] == ["topics", "orders", "partitions", "4"]]
    page = open_page(f"{example}?at=145&since=55")
    lines = page.locator(".between li", has_text="orders-4").locator("> bdi")
    expect(lines).to_have_text([f"{each['path'][-1]}: {each['left']} → {each['right']}" for each in own])
    expect(page.locator(".between li > bdi")).to_have_count(len(found))


def test_a_prefixed_acl_says_so(tmp_path, serve, open_page):
    log = Log(tmp_path)
    first = log.offset
    log.add(AccessControlEntryRecord(bytes(15) + b"a", TOPIC, "orders", 4, "User:ann", "*", 3, 3))
    link = serve("log", "view", tmp_path)
    for query in ("", f"?since={first}"):
        expect(open_page(link + query).locator(".side")).to_contain_text("User:ann allow read, topic prefix orders")


@pytest.mark.parametrize("is_exported", [False, True])
def test_an_offset_within_a_batch_shows_the_state_after_the_batch(is_exported, example, open_page, tmp_path):
    link = f"{example}?at={OUTAGE}"
    if is_exported:
        assert run("log", "view", EXAMPLE_LOG, "--export", tmp_path / "page.html").code == 0
        link = f"{(tmp_path / 'page.html').as_uri()}#at={OUTAGE}"
    page = open_page(link)
    expect(page.locator(".moments [aria-current]")).to_contain_text("orders-7: leader 15 → none")
    expect(page.get_by_role("link", name=re.compile("Offline [1-9]"))).to_be_visible()


def test_an_offset_between_two_changes_shows_the_earlier_one(tmp_path, serve, open_page):
    log = Log(tmp_path)
    created = log.add(*topic("a", [1, 2]))
    log.idle(3)
    log.add(change("a", 0, leader=-1))
    page = open_page(f"{serve('log', 'view', tmp_path)}?at={created + 2}")
    expect(page.locator(".moments [aria-current]")).to_contain_text("Topic a created")


@pytest.mark.parametrize("words", ["orders-7 none", "orders-7 ", "ORDERS-7 -sync", "TIME"])
def test_the_search_takes_several_words_a_blank_and_a_time_of_day(words, example, open_page):
    page = open_page(f"{example}?at=215")
    time = page.locator(".moments li", has_text="went offline").first.locator("time").inner_text()
    write(page.get_by_label("Search"), time[:8] if words == "TIME" else words)
    expect(page).to_have_url(re.compile("find="))
    expect(page.locator(".moments")).not_to_contain_text("Controller")
    expect(page.locator(".moments")).to_contain_text(time if words == "TIME" else "orders-7")
    expect(page.locator(".moments")).not_to_contain_text("No change matches")


def test_the_search_ignores_the_case_of_any_letter(tmp_path, serve, open_page):
    log = Log(tmp_path)
    log.add(*topic("a", [1]))
    log.add(AccessControlEntryRecord(bytes(15) + b"a", TOPIC, "a", 3, "User:Öl", "*", 3, 3))
    page = open_page(serve("log", "view", tmp_path))
    write(page.get_by_label("Search"), "öl")
    expect(page.locator(".moments li")).to_have_text([re.compile("Öl")])
