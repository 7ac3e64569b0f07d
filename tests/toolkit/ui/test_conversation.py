"""Tests how the UI's request page stores, evicts, lists and searches requests."""

import base64
import re
import tracemalloc
from contextlib import closing
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from pykraft.common import real_time
from pykraft.journal.file import JournalFile, read_journal
from pykraft.journal.request import Request
from pykraft.journal.text import one_line
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.toolkit.ui import conversation_page
from pykraft.toolkit.ui.changes import Changes
from pykraft.toolkit.ui.conversation_page import ConversationPage
from pykraft.toolkit.ui.elements import to_html
from pykraft.toolkit.ui.live import LivePages
from pykraft.toolkit.ui.page import Reading
from pykraft.toolkit.ui.page_process import Update, new_requests
from pykraft.toolkit.ui.site import Site
from pykraft.transport import KafkaRequest
from tests.journal.frames import exchange
from tests.toolkit.log.samples import DATA

JOURNAL = DATA / "journal/kafka-3.9.1.journal"


def test_the_oldest_requests_are_evicted_and_links_stay_valid(monkeypatch: pytest.MonkeyPatch) -> None:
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
def test_many_small_requests_do_not_push_the_request_page_far_over_its_memory_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The request page's memory limit must count per-request overhead, since heartbeats accumulate for days."""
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


def test_a_request_is_sent_to_the_page_when_it_ends_and_also_while_it_hangs() -> None:
    quick, held, slow = requests = [exchange("Metadata", 12, {}) for _ in range(3)]
    for number, request in enumerate(requests, 1):
        request.number, request.duration_s, request.time_ms = number, None, real_time.time_ms() + 600_000
    held.faults.append("on('Metadata', hold=True)")
    found = new_requests(SimpleNamespace(after=lambda number: requests[number:], unsent=list))

    def sent():
        return [(each.number, each.duration_s) for each in next(found)]

    assert [sent(), sent()] == [[(2, None)], []]
    slow.time_ms, quick.duration_s = 0, 0.1
    assert sent() == [(1, 0.1), (3, None)]
    held.duration_s = 5
    assert [sent(), sent()] == [[(2, 5)], []]


def shown(requests, **query):
    page = ConversationPage(Reading("journal"))
    page.read(requests, lambda: None)
    return to_html(page.show(query).nodes)


def rows(html):
    """Return (prefix symbol, API name) for each row in the HTML of the request list."""
    return re.findall(r'class="api" title="\w+"><span class="quiet">(.)</span> (\w+)', html)


@pytest.mark.parametrize("is_envelope_first", [True, False])
def test_a_forwarded_request_is_listed_under_its_envelope(is_envelope_first):
    inner = exchange("CreateTopics", 7, {"topics": [{"name": "orders"}]}, correlation_id=8, broker_id=2)
    envelope = exchange("Envelope", 0, {"request_data": base64.b64encode(inner.sent.frame).decode()}, client_id="2")
    other = exchange("DeleteTopics", 4, {}, correlation_id=8, broker_id=2)
    requests = [envelope, other, inner] if is_envelope_first else [inner, envelope, other]
    assert rows(shown(requests)) == [("→", "Envelope"), ("└", "CreateTopics"), ("→", "DeleteTopics")]
    assert rows(shown(requests, api="CreateTopics")) == [("→", "CreateTopics")]


@pytest.mark.parametrize(
    ("words", "found"),
    [
        ("ORDERS", ["CreateTopics", "DeleteTopics"]),
        ("orders -delete", ["CreateTopics"]),
        ("broker 2", ["DeleteTopics"]),
        ("topic-499", ["CreateTopics"]),
        ("billing-app", ["DeleteTopics"]),
        ("unknown_topic", ["DeleteTopics"]),
        ("( [ \\", []),
    ],
)
def test_the_request_search_matches_text_in_any_column(words, found):
    topics = [{"name": name} for name in ("orders", *(f"topic-{number}" for number in range(500)))]
    rejected = {"responses": [{"name": "orders", "error_code": 3}]}
    requests = [
        exchange("CreateTopics", 7, {"topics": topics}, broker_id=21),
        exchange("DeleteTopics", 4, {"topic_names": ["orders"]}, rejected, client_id="billing-app", broker_id=2),
    ]
    assert [api for _, api in rows(shown(requests, find=words))] == found


def test_the_timeline_has_a_lane_per_broker_and_one_shared_lane_for_clients_that_do_not_fit():
    clients = [exchange("Metadata", 12, {}, client_id=f"app-{number}") for number in range(20) for _ in range(3)]
    brokers = [exchange("BrokerHeartbeat", 1, {"broker_id": number}) for number in (10, 9)]
    labels = re.findall(r'class="label" title="([^"]*)"', shown(clients + brokers))
    assert labels == ["broker 9", "broker 10", *(f"app-{number}" for number in range(5)), "15 others"]


def test_a_journals_timeline_labels_client_requests_by_client_id_and_replica_fetches_by_broker(tmp_path):
    requests = [
        exchange("Produce", 9, {}, client_id="checkout", broker_id=2),
        exchange("Fetch", 12, {"replica_id": 3}, client_id="broker-3-fetcher-0", broker_id=2),
    ]
    with closing(JournalFile(tmp_path / "journal", "test")) as file:
        for number, request in enumerate(requests, 1):
            request.number, request.node_id = number, 2
            file.begin(request)
            file.end(request)
    with (tmp_path / "journal").open("rb") as stream:
        stored = [*read_journal(stream, "journal")]
    assert re.findall(r'class="label" title="([^"]*)"', shown(stored)) == ["broker 3", "checkout"]
    assert rows(shown(stored, find="broker 2 checkout")) == [("→", "Produce")]
    assert "checkout   → Produce v9 at broker 2: ok" in one_line(stored[0])


def test_a_brokers_client_whose_id_is_a_number_is_not_called_a_broker():
    request = exchange("Produce", 9, {}, client_id="1", broker_id=2)
    request.node_id = 2
    assert re.findall(r'class="label" title="([^"]*)"', shown([request])) == ["1"]


def test_a_controllers_fetches_and_votes_share_one_timeline_lane():
    requests = [
        exchange("Fetch", 12, {"replica_id": 3}, client_id="raft-client-3"),
        exchange("ApiVersions", 3, {}, client_id="raft-client-1", is_incoming=False),
        exchange("Vote", 1, {"voter_id": 3}, client_id="raft-client-1", is_incoming=False),
    ]
    assert re.findall(r'class="label" title="([^"]*)"', shown(requests)) == ["controller 3"]


@pytest.mark.parametrize("is_own_process", [True, False])
def test_a_page_that_has_read_its_file_calls_gc_freeze_only_in_a_process_of_pykraft(monkeypatch, is_own_process):
    monkeypatch.setattr("pykraft.common.collector._owns_process", is_own_process)
    with patch("gc.freeze") as freeze:
        Reading("journal").run([], lambda: None)
    assert freeze.called == is_own_process


async def test_the_requests_of_a_live_cluster_are_shown_while_its_log_is_still_read():
    with JOURNAL.open("rb") as stream:
        update = Update([*read_journal(stream, str(JOURNAL))], None, {})
    pages = LivePages("pykraft", iter([update]), None, None, has_clients=False)
    pages.reads[1](lambda: None)
    assert not pages.is_read
    content = await Site(pages, Changes())._first({"page": "requests"})
    assert b"BrokerHeartbeat" in content.body
