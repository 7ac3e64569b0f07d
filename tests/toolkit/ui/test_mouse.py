"""A person reaches everything on the pages with the mouse, its wheel, the arrow keys and the Back button."""

import re
import socket
from contextlib import closing

import pytest
from playwright.sync_api import expect

from pykraft.journal.file import JournalFile
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.testing import cluster
from pykraft.testing.example_log import EXAMPLE_LOG
from tests.chaos.wire import PATIENT, metadata
from tests.journal.frames import exchange
from tests.support.command import started
from tests.support.in_process import run
from tests.toolkit.log.logs import Log, broker, change, topic
from tests.toolkit.log.samples import DATA
from tests.toolkit.ui.file_pages import serving
from tests.toolkit.ui.live_pages import opened
from tests.toolkit.ui.person import LAPTOP, PHONE, choose, click, drag, follow, reach, slide, write
from tests.toolkit.ui.readable import check_readable

pytestmark = pytest.mark.integration

SCREENS = pytest.mark.parametrize("screen", [LAPTOP, PHONE], ids=["laptop", "phone"])
PRINCIPAL = "User:CN=" + "a-long-name," * 12


@pytest.fixture(scope="module")
def journal(tmp_path_factory):
    """The link to 780 requests: in turn an error of `billing`, a success of `billing`, and an error of `audit`."""
    path = tmp_path_factory.mktemp("journal") / "journal"
    with closing(JournalFile(path, "test")) as file:
        for number in range(780):
            response = {} if number % 3 == 1 else {"error_code": 15}
            client = "audit" if number % 3 == 2 else "billing"
            request = exchange("FindCoordinator", 3, {"key": f"g{number}"}, response, client_id=client)
            request.number = number + 1
            file.begin(request)
            file.end(request)
    with serving("journal", "view", path) as link:
        yield link


@pytest.fixture(scope="module")
def large_log(tmp_path_factory):
    """A log with 60 topics, one of which has 250 partitions, with 600 ACLs, and with 605 changes."""
    log = Log(tmp_path_factory.mktemp("log"))
    log.add(*topic("t00", *[[1, 2]] * 250), *(each for n in range(1, 9) for each in topic(f"t{n:02}", [1, 2])))
    log.add(*(each for n in range(9, 60) for each in topic(f"t{n:02}", [3, 2])))
    log.add(*(AccessControlEntryRecord(n.to_bytes(16), 2, f"r{n}", 3, PRINCIPAL, "*", 3, 3) for n in range(1, 601)))
    for number in range(600):
        log.add(change("t01", 0, isr=[1, 2][: 1 + number % 2]))
    log.add(broker(3, fenced=1))
    return log.path


@pytest.fixture(scope="module")
def large(large_log):
    with serving("log", "view", large_log) as link:
        yield link


@pytest.fixture(scope="module")
def small():
    with serving("log", "view", DATA / "replay/4.4.0") as link:
        yield link


def loaded(page, text):
    expect(page.locator("header")).to_contain_text(text)
    expect(page.locator("header")).not_to_contain_text("reading")
    return page


@SCREENS
def test_the_list_of_requests_scrolls_and_shows_the_selected_one(screen, journal, open_page):
    page = loaded(open_page(journal, viewport=screen), "Request 780 of 780")
    expect(page.locator(".lines [aria-current]")).to_be_in_viewport()
    click(page.locator(".lines a", has_text="g700"))
    expect(page.locator("header")).to_contain_text("Request 701 of")
    reach(page.get_by_role("rowheader", name="errorCode"))
    check_readable(page)


@SCREENS
@pytest.mark.parametrize("is_dragged", [False, True])
def test_the_second_moment_of_a_comparison_is_chosen_on_the_timeline(screen, is_dragged, small, open_page):
    page = loaded(open_page(small, viewport=screen), "Change 33 of 33")
    follow(page, "Compare with …")
    expect(page.locator(".moments")).to_contain_text("Choose the point")
    drag(page, 30, 22) if is_dragged else slide(page, 22)
    expect(page.locator("header")).to_contain_text("Change 23 of 33")
    reach(page.locator(".between li").first)
    check_readable(page)


def test_a_live_list_of_requests_stays_where_the_reader_has_scrolled(open_page):
    with cluster(brokers=1, **PATIENT) as c, opened(open_page, c, "?page=requests&api=Metadata") as page:
        for number in range(100):
            metadata(c.broker(1), f"early-{number}.")
        expect(page.locator(".lines [aria-current]")).to_contain_text("early-99.")
        row = page.locator(".lines a", has_text="early-20.")
        place = reach(row)
        for number in range(60):
            metadata(c.broker(1), f"late-{number}.")
        expect(page.get_by_label("All APIs")).to_contain_text("Metadata (160)")
        assert row.bounding_box()["y"] == pytest.approx(place[1], abs=20)
        drag(page, 1, None)
        expect(page.locator(".lines [aria-current]")).to_contain_text("late-59.")
        expect(page.locator(".lines [aria-current]")).to_be_in_viewport()


def test_the_end_of_the_timeline_follows_although_requests_have_arrived_that_the_page_lacks(open_page):
    with cluster(brokers=1, **PATIENT) as c, opened(open_page, c, "?page=requests&api=Metadata") as page:
        metadata(c.broker(1), "early.")
        expect(page.locator(".lines [aria-current]")).to_contain_text("early.")
        page.route("**/more?*", lambda route: None)  # The page gets no more news.
        page.reload()
        slide(page, 1)
        metadata(c.broker(1), "late.")
        with opened(open_page, c, "?page=requests&api=Metadata") as other:
            expect(other.locator(".lines [aria-current]")).to_contain_text("late.")
        box = page.get_by_label("Moment").bounding_box()
        page.mouse.click(box["x"] + box["width"] - 1, box["y"] + box["height"] / 2)
        expect(page.get_by_label("Moment")).to_have_attribute("aria-valuetext", "newest")


def test_a_live_list_with_one_request_goes_on_to_select_the_newest(open_page):
    with cluster(brokers=1, **PATIENT) as c, opened(open_page, c, "?page=requests&api=Metadata") as page:
        for name in ("first", "second", "third"):
            metadata(c.broker(1), name)
            expect(page.locator(".lines [aria-current]")).to_contain_text(name)


def test_a_live_list_of_changes_stays_where_the_reader_has_scrolled(tmp_path, serve, open_page):
    log = Log(tmp_path)
    for number in range(150):
        log.add(*topic(f"t{number}", [1]))
    page = loaded(open_page(serve("log", "view", tmp_path)), "Change 151 of 151")
    row = page.locator(".moments a", has_text="Topic t80 created")
    place = reach(row)
    for number in range(150, 160):
        log.add(*topic(f"t{number}", [1]))
    expect(page.locator("header")).to_contain_text("Change 161 of 161")
    assert row.bounding_box()["y"] == pytest.approx(place[1], abs=20)


def test_a_filtered_list_of_requests_counts_its_own_and_leads_to_the_rest(journal, open_page):
    page = loaded(open_page(journal), "Request 780 of 780")
    choose(page.get_by_label("All nodes"), "billing")
    follow(page, "Errors 260")
    follow(page, "Earlier requests 159")
    follow(page, "Earlier requests 58")
    reach(page.locator(".lines bdi").get_by_text("g0", exact=True))
    follow(page, "Later requests 102")
    expect(page.locator(".lines [aria-current]")).to_contain_text("g474")


def test_the_arrow_keys_skip_the_requests_that_a_filter_hides(journal, open_page):
    page = loaded(open_page(journal + "?who=audit"), "Request 780 of 780")
    for key, number in (("ArrowLeft", 777), ("ArrowLeft", 774), ("ArrowRight", 777)):
        page.keyboard.press(key)
        expect(page.locator("header")).to_contain_text(f"Request {number} of")


def test_an_export_has_no_dead_control_and_says_what_it_lacks(large_log, tmp_path, open_page):
    assert run("log", "view", large_log, "--export", tmp_path / "page.html").code == 0
    page = open_page((tmp_path / "page.html").as_uri())
    expect(page.locator(".problems")).to_contain_text("fenced")
    reach(page.get_by_text("Topics 1 to 30 of 60"))
    expect(page.get_by_text(re.compile("^(Next|History of broker|Compare with)"))).to_have_count(0)
    follow(page, "Earlier changes")
    expect(page.locator("header")).to_contain_text("Change 504 of 605")
    slide(page, 20)
    expect(page.get_by_text("This file has only the latest 500 of the 605")).to_be_in_viewport()
    expect(page.locator(".moments a:not([href])")).to_have_count(0)
    expect(page.locator(".moments li").first).to_have_text("This file lacks the 105 earlier changes.")


def test_back_restores_the_slider_and_the_search(small, open_page):
    page = loaded(open_page(small), "Change 33 of 33")
    follow(page, "Configs")
    expect(page.locator(".list")).to_be_visible()
    slide(page, 10)
    expect(page).to_have_url(re.compile("at="))
    write(page.get_by_label("Search"), "broker")
    expect(page).to_have_url(re.compile("find=broker"))
    page.go_back()
    expect(page.get_by_label("Search")).to_have_value("")
    expect(page.get_by_label("Moment")).to_have_value("10")
    page.go_back()
    expect(page.get_by_label("Moment")).to_have_value("33")
    expect(page.locator(".list")).to_be_visible()


def test_back_restores_the_choice_of_a_client(journal, open_page):
    page = loaded(open_page(journal), "Request 780 of 780")
    choose(page.get_by_label("All nodes"), "audit")
    expect(page).to_have_url(re.compile("who=audit"))
    follow(page, "Errors")
    expect(page).to_have_url(re.compile("only=errors"))
    choose(page.get_by_label("All nodes"), "billing")
    expect(page).to_have_url(re.compile("who=billing"))
    page.go_back()
    expect(page.locator(".lines")).to_contain_text("audit")
    expect(page.get_by_label("All nodes")).to_have_value("audit")


def test_a_comparison_can_begin_in_a_partitions_history(serve, open_page):
    page = open_page(serve("log", "view", EXAMPLE_LOG) + "?at=215")
    click(page.locator(".problems").get_by_role("link", name="orders-7").first)
    expect(page.locator(".moments")).to_contain_text("History of orders-7")
    follow(page, "Compare with …")
    click(page.locator(".moments li > a").first)
    expect(page.locator(".between")).to_contain_text("orders-7")


@SCREENS
def test_each_long_list_of_the_cluster_page_leads_to_its_rest(screen, large, open_page):
    page = loaded(open_page(large, viewport=screen), "Change 605 of 605")
    click(page.get_by_title("t00", exact=True))
    click(page.locator(".opened").get_by_role("link", name="Next"))
    reach(page.get_by_text("Partitions 201 to 250 of 250"))
    follow(page, "ACLs")
    expect(page.locator(".main")).to_contain_text("Rows 1 to 500 of 600")
    click(page.locator(".main").get_by_role("link", name="Next"))
    reach(page.get_by_text("Rows 501 to 600 of 600"))
    expect(page.get_by_title(PRINCIPAL).first).to_be_visible()
    page.goto(large + "?step=3")
    click(page.locator(".moments").get_by_role("link", name="Next"))
    reach(page.get_by_text("Changes 31 to 60 of 600"))
    follow(page, "Later changes 501")


def test_nothing_covers_the_timeline_of_a_small_screen(serve, open_page):
    page = loaded(open_page(serve("log", "view", EXAMPLE_LOG) + "?at=208", viewport=PHONE), "Change 35 of")
    box = page.locator("footer").bounding_box()
    for y in range(round(box["y"]) + 2, PHONE["height"], 10):
        assert page.evaluate(f"!!document.elementFromPoint(50, {y}).closest('footer')")


def test_going_back_in_time_from_the_second_page_of_topics_shows_the_topics_of_then(large, open_page):
    page = loaded(open_page(large), "Change 605 of 605")
    click(page.locator(".main").get_by_role("link", name="Next"))
    expect(page.get_by_title("t30", exact=True)).to_be_in_viewport()
    slide(page, 1)
    expect(page.locator("header")).to_contain_text("Change 2 of")
    expect(page.locator(".grid tbody tr")).to_have_count(9)


def test_the_brokers_headings_stay_in_sight(large, open_page):
    page = loaded(open_page(large), "Change 605 of 605")
    reach(page.get_by_text("Topics 1 to 30 of 60"))
    assert page.locator(".grid thead a").first.evaluate(
        "(a) => a.contains(document.elementFromPoint(a.getBoundingClientRect().x + 5, a.getBoundingClientRect().y + 5))"
    )


def test_a_broker_that_is_lost_in_the_last_change_has_a_red_mark_with_a_tooltip(large, open_page):
    page = loaded(open_page(large), "Change 605 of 605")
    mark = page.locator(".lane", has_text="Broker 3").locator("rect.bad")
    assert mark.bounding_box()["width"] >= 6
    reach(mark)


def test_the_inline_code_of_the_migration_tab_stays_in_its_sentence(serve, open_page):
    page = open_page(serve("log", "view", DATA / "log/demo") + "?tab=migration&at=700")
    expect(page.locator(".stages p code").first).to_have_css("display", "inline")


def test_a_bad_link_gets_a_page_that_leads_on(small, browser):
    with browser.new_context() as context:
        page = context.new_page()
        assert page.goto(small + "?at=yesterday").status == 400
        expect(page.locator(".main")).to_contain_text("This link does not work")
        follow(page, "Open the newest state")
        expect(page.locator("header")).to_contain_text("Change 33 of 33")


def test_a_page_whose_command_was_restarted_asks_for_the_new_link(browser):
    with browser.new_context() as context, socket.socket() as reserved:
        reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reserved.bind(("127.0.0.1", 0))
        words = "log", "view", EXAMPLE_LOG, "--no-browser", "--listen", f"127.0.0.1:{reserved.getsockname()[1]}"
        page = context.new_page()
        with started(*words) as running:
            page.goto(running.ready["ui"])
            expect(page.locator(".grid")).to_be_visible()
        expect(page.locator("output")).to_contain_text("no longer responds")
        with started(*words) as running:
            assert running.ready
            expect(page.locator("output")).to_contain_text("open the new link")


def test_journal_view_of_a_missing_file_ends(tmp_path):
    with started("journal", "view", tmp_path / "missing", "--no-browser", exit_code=2) as running:
        assert running.process.wait(30) == 2
