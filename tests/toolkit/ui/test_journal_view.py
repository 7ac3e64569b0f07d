"""Tests `pykraft journal view` in a browser, on a broker's recorded requests to a Kafka 3.9.1 controller."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import expect

from pykraft.journal.file import JournalFile
from pykraft.journal.request import Request
from pykraft.protocol.frame import encode_request, encode_response
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreatableTopicResult, CreateTopicsResponseData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.transport import KafkaRequest
from tests.toolkit.log.samples import DATA
from tests.toolkit.ui.conftest import Open, Serve
from tests.toolkit.ui.file_pages import serving
from tests.toolkit.ui.person import choose, follow, slide, write
from tests.toolkit.ui.readable import check_readable

pytestmark = pytest.mark.integration

REGISTRATION = "?at=9"


@pytest.fixture(scope="module")
def link() -> Iterator[str]:
    with serving("journal", "view", DATA / "journal/kafka-3.9.1.journal") as link:
        yield link


def test_the_errors_link_lists_the_failed_requests(link: str, open_page: Open) -> None:
    page = open_page(link)
    follow(page, "Errors 2")
    expect(page.locator(".lines li")).to_contain_text(["FENCED_LEADER_EPOCH", "TOPIC_ALREADY_EXISTS"])
    expect(page.locator(".exchange")).to_contain_text("36 TOPIC_ALREADY_EXISTS")


def test_the_request_view_shows_each_fields_value_and_encoded_bytes(link: str, open_page: Open) -> None:
    page = open_page(link)
    slide(page, 9)
    expect(page.locator(".exchange h2").first).to_have_text("BrokerRegistration v4")
    row = page.locator(".fields tr", has=page.get_by_role("rowheader", name="port", exact=True))
    expect(row.locator("td")).to_have_text(["26970", "69 5a"])
    expect(page).to_have_url(re.compile(re.escape(REGISTRATION) + "$"))


def test_requests_can_be_filtered_by_api_and_by_error(link: str, open_page: Open) -> None:
    page = open_page(link)
    choose(page.get_by_label("All APIs"), "CreateTopics")
    expect(page.locator(".lines li")).to_have_count(2)
    follow(page, "Errors")
    expect(page.locator(".lines li")).to_have_count(1)


def test_a_search_finds_the_requests_of_a_user(link, open_page):
    page = open_page(link)
    write(page.get_by_label("Search"), "alice -acls")
    expect(page.locator(".lines .api")).to_have_text(["→ AlterClientQuotas", "→ AlterUserScramCredentials"])
    expect(page).to_have_url(re.compile("find=alice"))


@pytest.mark.parametrize("width", [390, 1280])
def test_error_names_are_not_truncated_at_any_width(width, link, open_page):
    page = open_page(link, viewport={"width": width, "height": 720})
    errors = page.locator(".lines .bad")
    expect(errors).to_have_count(2)
    assert errors.evaluate_all("all => all.map(each => each.scrollWidth <= each.clientWidth)") == [True, True]


def test_the_journal_page_works_without_javascript(link: str, open_page: Open) -> None:
    page = open_page(link, java_script_enabled=False)
    page.get_by_label("All APIs").press_sequentially("CreateAcls")
    page.get_by_role("button", name="Show", exact=True).click()
    expect(page.locator(".exchange h2").first).to_have_text("CreateAcls v3")


@pytest.mark.parametrize("scheme", ["light", "dark"])
@pytest.mark.parametrize("width", [375, 1440])
def test_the_journal_page_has_enough_contrast_and_fits_the_screen(
    width: int, scheme: str, link: str, open_page: Open
) -> None:
    check_readable(open_page(link, viewport={"width": width, "height": 800}, color_scheme=scheme))


def test_html_in_requests_and_responses_is_escaped(tmp_path: Path, serve: Serve, open_page: Open) -> None:
    markup = "<img src=x onerror=\"document.title = 'run'\">"
    header = RequestHeaderData(request_api_key=19, request_api_version=7, client_id=markup)
    frame = encode_request(header, CreateTopicsRequestData(topics=[CreatableTopic(name=markup)]))
    result = CreatableTopicResult(name=markup, error_code=17, error_message=markup)
    response = encode_response(19, 7, 0, CreateTopicsResponseData(topics=[result]))
    exchanges = [(frame, response), (frame, b"\0\0\0\0<script>"), (b"\x7f\xff<script>", response), (b"", response)]
    file = JournalFile(tmp_path / "journal", "test")
    for number, (sent, response) in enumerate(exchanges, 1):
        request = Request(KafkaRequest(sent, markup, True), 1_795_255_047_007, number=number)
        file.begin(request)
        request.answer, request.duration_s = response, 0.1
        file.end(request)
    file.close()
    page = open_page(serve("journal", "view", tmp_path / "journal"))
    for place in range(len(exchanges)):
        slide(page, place)
        expect(page.locator("header")).to_contain_text(f"Request {place + 1} of 4")
        assert page.locator("main img, main script").count() == 0
    assert page.title() == str(tmp_path / "journal")
