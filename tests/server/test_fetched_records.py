"""Tests how a follower handles truncated or corrupt batches in a Fetch response."""

from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
import trio

from pykraft.core.log.batch import iter_headers
from pykraft.protocol.api import ApiKey
from pykraft.protocol.frame import decode_request_header, decode_response, encode_response
from pykraft.server.node import Node
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.transport import KafkaRequest
from tests.server.client import connected, register
from tests.server.voters import join, start


class Spoiled:
    """An interceptor that applies `spoil` to the records in Fetch responses. `times` counts the actual changes."""

    def __init__(self, spoil: Callable[[bytes], bytes]) -> None:
        self.times = 0
        self._spoil = spoil

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        response_frame = await deliver(message)
        if not isinstance(message, KafkaRequest) or not message.frame.startswith(ApiKey.FETCH.to_bytes(2)):
            return response_frame
        header = decode_request_header(message.frame)[0]
        response: Any = decode_response(response_frame, ApiKey.FETCH, header.request_api_version).body
        for topic in response.responses:
            for partition in topic.partitions:
                records = partition.records or b""
                partition.records = self._spoil(records)
                self.times += partition.records != records
        return encode_response(ApiKey.FETCH, header.request_api_version, header.correlation_id, response)


def cut_off(records: bytes) -> bytes:
    """Truncate the last of several batches, as Kafka's controllers do when a response reaches its size limit."""
    return records[:-7] if len(list(iter_headers(records))) > 1 else records


async def leader_with_records(nursery: trio.Nursery, folder: Path) -> Node:
    node = await start(nursery, folder, 1)
    async with connected(node) as client:
        await register(client, node)
    return node


@pytest.mark.integration
async def test_a_follower_accepts_a_fetch_response_with_a_truncated_last_batch(
    nursery: trio.Nursery, tmp_path: Path
) -> None:
    leader = await leader_with_records(nursery, tmp_path)
    spoiled = Spoiled(cut_off)
    leader.services.gate.interceptors = (spoiled,)
    image = await LeadersLog([leader.address]).image()
    assert list(image.brokers) == [1]
    assert spoiled.times > 0
    spoiled.times = 0
    follower = await join(nursery, tmp_path, 2, leader)
    assert spoiled.times > 0
    assert 1 in await follower.writer.read(lambda image: image.brokers)


async def test_corrupt_records_are_fetched_again(
    nursery: trio.Nursery, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    leader = await leader_with_records(nursery, tmp_path)

    def damage(records: bytes) -> bytes:
        return bytes(len(records)) if records and not spoiled.times else records

    spoiled = Spoiled(damage)
    leader.services.gate.interceptors = (spoiled,)
    await join(nursery, tmp_path, 2, leader)
    assert caplog.text.count("The leader sent corrupt records") == 1
