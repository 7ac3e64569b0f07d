"""The in-memory journal keeps requests and responses, and decodes them on demand."""

import pytest
import trio
import trio.testing

from pykraft.gate import Gate, NoResponseError
from pykraft.journal import journal as module
from pykraft.journal.journal import Journal
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.server.node import Node
from pykraft.transport import KafkaRequest
from tests.journal.frames import ANSWER, HEARTBEAT
from tests.server.client import connected, create, envelope, register


async def answer(request: KafkaRequest) -> bytes:
    return ANSWER


async def test_requests_and_responses_are_kept(node: Node) -> None:
    journal = Journal()
    node.services.gate.interceptors = (journal,)
    async with connected(node) as client:
        await register(client, node)
        await client.ask(BrokerHeartbeatRequestData(broker_id=1, broker_epoch=77))
        await client.ask(envelope(create("orders"), 7))
    registration, *_, heartbeat, forwarded, inner = journal
    assert (registration.api, registration.broker, registration.errors) == ("BrokerRegistration", 1, [])
    assert registration.message.broker_id == 1
    assert registration.response.broker_epoch > 0
    assert (heartbeat.api, heartbeat.broker, heartbeat.errors) == ("BrokerHeartbeat", 1, ["STALE_BROKER_EPOCH"])
    assert [each.api for each in (forwarded, inner)] == ["Envelope", "CreateTopics"]
    assert inner.message.topics[0].name == "orders"
    assert inner.duration_s is not None


async def test_a_request_lists_the_offsets_of_the_records_that_it_wrote(node: Node) -> None:
    journal = Journal()
    node.services.gate.interceptors = (journal,)
    async with connected(node) as client:
        epoch = await register(client, node)
        before = node.log.end_offset
        await client.ask(create("orders"))
    registration, *_, created = journal
    assert registration.records == [(epoch, epoch)]
    assert created.records == [(before, node.log.end_offset - 1)]


@pytest.mark.parametrize(
    ("requests_max", "bytes_max", "kept"),
    [(3, 9999, 3), (0, 9999, 0), (9, 2 * len(HEARTBEAT.frame + ANSWER), 2), (9, 1, 0)],
)
async def test_the_journal_keeps_the_newest_requests_within_its_count_and_byte_limits(
    monkeypatch: pytest.MonkeyPatch, requests_max: int, bytes_max: int, kept: int
) -> None:
    monkeypatch.setattr(module, "BYTES_KEPT_MAX", bytes_max)
    journal = Journal(requests_kept_max=requests_max)
    gate = Gate(journal)
    go_on = trio.Event()

    async def answer_late(request: KafkaRequest) -> bytes:
        await go_on.wait()
        return ANSWER

    async with trio.open_nursery() as nursery:
        nursery.start_soon(gate.pass_on, HEARTBEAT, answer_late)
        await trio.testing.wait_all_tasks_blocked()
        for _ in range(5):
            await gate.pass_on(HEARTBEAT, answer)
        # The first one is no longer kept: its answer must not count.
        go_on.set()
    await gate.pass_on(HEARTBEAT, answer)
    assert [each.number for each in journal] == [5, 6, 7][3 - kept :]


async def test_a_request_without_a_response_records_the_reason() -> None:
    journal = Journal()
    gate = Gate(journal)

    async def drop(request: KafkaRequest) -> bytes:
        raise NoResponseError(closes=True)

    async def wait_forever(request: KafkaRequest) -> bytes:
        await trio.sleep_forever()

    with pytest.raises(NoResponseError):
        await gate.pass_on(HEARTBEAT, drop)
    with trio.move_on_after(0):
        await gate.pass_on(HEARTBEAT, wait_forever)
    assert [(each.answer, each.unanswered) for each in journal] == [
        (None, "the connection closes"),
        (None, "cancelled"),
    ]
    assert all(each.duration_s is not None for each in journal)
