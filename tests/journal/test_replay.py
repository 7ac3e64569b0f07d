"""Replaying a journal against another controller substitutes that controller's ids and epochs."""

from collections import Counter
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import pytest
import trio

import pykraft.testing
from pykraft.journal.file import read_journal
from pykraft.journal.journal import Journal
from pykraft.journal.replay import Replay
from pykraft.journal.request import Request
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData, PartitionData, TopicData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.server.node import Node
from tests.server.client import connected, create, envelope, fetch, heartbeat, register, registration

RECORDED: Final = Path(__file__).parents[1] / "data/journal/kafka-3.9.1.journal"
"""A journal of a broker's traffic with Kafka's controller, as tests/with_kafka/kafka/test_record.py records it."""


async def lived(node: Node) -> Journal:
    """Register a broker, create a topic and fetch the log. Return the journal of these requests."""
    journal = Journal()
    node.services.gate.interceptors = (journal,)
    async with connected(node) as client:
        epoch = await register(client, node)
        created = await client.ask(envelope(create("orders"), 7))
        assert created.error_code == 0
        *_, inner = journal
        topic_id = inner.response.topics[0].topic_id
        changed = AlterPartitionRequestData(
            broker_id=1,
            broker_epoch=epoch,
            topics=[TopicData(topic_id=topic_id, partitions=[PartitionData(new_isr=[1])])],
        )
        response = await client.ask(changed, 2)
        assert response.topics[0].partitions[0].error_code == 0
        for offset in (0, node.log.end_offset):
            await client.ask(fetch(node, offset))
        await heartbeat(client, 1, epoch, node)
        await client.ask(BrokerHeartbeatRequestData(broker_id=1, broker_epoch=epoch + 1000))
    return journal


async def replayed(journal: Iterable[Request], node: Node) -> tuple[Counter[str], dict[str, list[str]]]:
    """Replay a journal against `node`, and return the request counts and the differences, both by API."""
    sent: Counter[str] = Counter()
    found: dict[str, list[str]] = {}
    host, _, port = node.address.rpartition(":")
    async with Replay(host, int(port)) as replay:
        for request in journal:
            result = await replay.send(request)
            assert result is not None
            sent[request.api] += 1
            if result.differences:
                found[request.api] = result.differences
    return sent, found


@pytest.mark.integration
async def test_replay_against_another_controller_shows_no_difference(nursery: trio.Nursery, node: Node) -> None:
    journal = await lived(node)
    other = await pykraft.testing.serve_controller(nursery, seed=2)
    async with connected(other) as client:
        await client.ask(registration(other, 9))  # It stays fenced, and shifts all offsets.
    assert other.cluster_id != node.cluster_id
    recorded = Journal()
    other.services.gate.interceptors = (recorded,)
    sent, found = await replayed(journal, other)
    assert not found
    assert sent == Counter(each.api for each in journal)
    # An Envelope is sent once, with what is inside.
    # The leader epoch was known before the journal began: one more Fetch learns that of the other controller.
    assert Counter(each.api for each in recorded) == sent + Counter(DescribeCluster=1, Fetch=1)


@pytest.mark.integration
async def test_replay_reports_a_different_error_code(nursery: trio.Nursery, node: Node) -> None:
    journal = await lived(node)
    other = await pykraft.testing.serve_controller(nursery, seed=2)
    async with connected(other) as client:
        await register(client, other, 9)
        await client.ask(create("orders"))
    _, found = await replayed(journal, other)
    assert found["CreateTopics"][0] == "topics[0].errorCode: NONE → TOPIC_ALREADY_EXISTS"


@pytest.mark.integration
async def test_pykraft_responds_as_kafkas_recorded_controller_did(nursery: trio.Nursery) -> None:
    other = await pykraft.testing.serve_controller(
        nursery,
        seed=1,
        node_id=3000,
        controller_quorum_voters="3000@127.0.0.1:9093",
        authorizer_class_name="org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        super_users="User:ANONYMOUS",
    )
    with RECORDED.open("rb") as stream:
        sent, found = await replayed(read_journal(stream, RECORDED.name), other)
    assert not found
    assert sent["CreateTopics"] == 2
    assert sent.total() == 71


async def test_replay_to_a_closed_port_raises_os_error(node: Node) -> None:
    with pytest.raises(OSError, match="all attempts to connect"):
        async with Replay("127.0.0.1", 1):
            pass
