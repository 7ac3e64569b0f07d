"""What the page of requests keeps of a long conversation."""

from __future__ import annotations

import tracemalloc

import pytest

from pykraft.journal.file import read_journal
from pykraft.journal.request import Request
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.transport import KafkaRequest
from pykraft.ui import conversation_page
from pykraft.ui.beside import dealt_with
from pykraft.ui.conversation_page import ConversationPage
from pykraft.ui.elements import to_html
from pykraft.ui.page import Reading
from tests.replay.samples import DATA

JOURNAL = DATA / "journal/kafka-3.9.1.journal"


def test_the_oldest_requests_go_and_links_stay_right(monkeypatch: pytest.MonkeyPatch) -> None:
    with JOURNAL.open("rb") as stream:
        requests = [*read_journal(stream, str(JOURNAL))]
    requests[-1].records.append((7, 9))
    monkeypatch.setattr(conversation_page, "KEPT_BYTES_MAX", 40_000)
    page = ConversationPage(Reading("journal"))
    page.read(requests, lambda: None)
    newest = to_html(page.show({}).nodes)
    assert f"Request {len(requests)} of {len(requests)}" in newest
    assert newest.count("<li>") < len(requests)
    assert page.show({"at": str(len(requests) - 2)}).link == f"?at={len(requests) - 2}"
    assert "Request 1 of" not in to_html(page.show({"at": "0"}).nodes)
    cause = page.cause(9)
    assert cause is not None
    assert f"?page=requests&amp;at={len(requests) - 1}" in to_html([cause])
    assert page.cause(8) is None


@pytest.mark.integration
def test_small_requests_take_no_more_memory_than_they_may(monkeypatch: pytest.MonkeyPatch) -> None:
    """A controller gets heartbeats for days."""
    memory_max = 2_000_000
    monkeypatch.setattr(conversation_page, "KEPT_BYTES_MAX", memory_max)
    frame = encode_request(RequestHeaderData(request_api_key=63, request_api_version=1), BrokerHeartbeatRequestData())
    page = ConversationPage(Reading("controller"))
    tracemalloc.start()
    try:
        page.read((Request(KafkaRequest(frame, str(n), True), n) for n in range(4_000)), lambda: None)
        taken = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert 0 < len(page) < 4_000
    assert taken < 1.5 * memory_max


def test_a_request_comes_once_it_is_dealt_with() -> None:
    with JOURNAL.open("rb") as stream:
        first, second, third = [*read_journal(stream, str(JOURNAL))][:3]
    took_s, second.duration_s = second.duration_s, None
    kept = [first, second]
    found = dealt_with(kept)
    assert [next(found), next(found)] == [[first], []]
    kept.append(third)
    assert next(found) == [third]
    second.duration_s = took_s
    assert [next(found), next(found)] == [[second], []]
