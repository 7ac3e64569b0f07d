"""Tests the HTML report of `pykraft conformance matrix` in a browser, using the results of a faulty controller."""

import pytest
from playwright.sync_api import expect

import pykraft.testing
from pykraft.cli import main
from pykraft.protocol.errors import ErrorCode
from tests.conformance.controller_runs import RELEASE, listing
from tests.toolkit.ui.readable import check_readable

pytestmark = pytest.mark.integration

MARKUP = "<img src=x onerror=alert(1)>"
ENVELOPE = 58


@pytest.fixture(scope="module")
def pages(tmp_path_factory):
    directory = tmp_path_factory.mktemp("pages")
    report = str(directory / f"{MARKUP}.json")

    def wrong_error(_, response):
        for topic in response.topics:
            if topic.error_code == ErrorCode.INVALID_TOPIC_EXCEPTION:
                topic.error_code, topic.error_message = ErrorCode.INVALID_REQUEST, MARKUP

    listed = {key: versions for key, versions in RELEASE.apis.items() if key != ENVELOPE}
    with pykraft.testing.controller(release=str(RELEASE)) as c, listing(c, listed):
        c.on("CreateTopics", change=wrong_error, times=None)
        cases = [f"--case={each}" for each in ("C-REG-01", "C-REG-10", "C-TOP-17", "C-ENV")]
        assert (
            main.main(["conformance", "controller", "--bootstrap-controller", c.address, "--report", report, *cases])
            == 1
        )
    assert main.main(["conformance", "matrix", report, "--against", "all", "--html", str(directory)]) == 0
    return directory.as_uri()


def shown(page):
    return page.locator(".matrix tbody th a:visible")


def test_the_overview_page_shows_totals_and_failure_causes_and_can_filter_cases(open_page, pages):
    page = open_page(f"{pages}/index.html")
    expect(page.locator(".totals > div").first).to_have_text(f"{MARKUP}2 passed1 failed6 blocked")
    findings = page.locator("aside > details").first
    expect(findings.locator(".causes summary")).to_contain_text(
        ["1 caseCreateTopics is wrong: C-TOP-17", "6 casesEnvelope is missing"]
    )
    expect(findings.locator(".works")).to_contain_text("register a broker")
    expect(shown(page).filter(has_text="C-TOP-17")).to_have_count(1)
    expect(shown(page).filter(has_text="C-REG-01")).to_have_count(0)
    page.get_by_label("Blocked 6").check()
    expect(shown(page)).to_have_count(6)
    page.get_by_label("Level").select_option("SHOULD")
    expect(shown(page)).to_have_text(["C-ENV-02", "C-ENV-03", "C-ENV-04", "C-ENV-05"])
    page.get_by_label("Search").fill("c-env-03")
    expect(shown(page)).to_have_text(["C-ENV-03"])
    page.reload()
    expect(shown(page)).to_have_text(["C-ENV-03"])
    page.get_by_label("Search").fill("no such words")
    expect(page.get_by_text("No case of this tab matches.")).to_be_visible()


def test_a_failed_case_highlights_the_wrong_field_and_the_report_is_readable_on_a_narrow_screen(open_page, pages):
    page = open_page(f"{pages}/index.html", viewport={"width": 390, "height": 800})
    for name in ("index", "C-TOP-17"):
        page.goto(f"{pages}/{name}.html")
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme=scheme)
            check_readable(page)
        expect(page.locator("img")).to_have_count(0)
    expect(page.locator("mark:visible")).to_have_text(
        ["errorCode 42 INVALID_REQUEST expected 17 INVALID_TOPIC_EXCEPTION"] * 3  # The case tries three names.
    )
    expect(page.locator(".frames > [open]")).to_contain_text(["CreateTopics v", MARKUP])
    expect(page.locator("h2")).to_contain_text(["Passedkafka-3.4.1kafka-3.7.2", "Failed"])
