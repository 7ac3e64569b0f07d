"""Tests of small requests that could exhaust the controller's resources, for example with huge or unread responses."""

import socket
import threading
from contextlib import AsyncExitStack
from functools import partial
from typing import Any

import pytest
import trio
import trio.testing

from pykraft.core.controller.result import ControllerResult
from pykraft.core.image.model import ResourceType
from pykraft.core.log.batch import iter_headers
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages.alter_client_quotas_request import (
    AlterClientQuotasRequestData,
    EntityData,
    EntryData,
    OpData,
)
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.server.handlers import describe_configs as handler
from pykraft.server.host_lookup import HOST_NAMES_MAX
from pykraft.server.node import Node
from pykraft.server.unsent import RECORDS_BYTES_MAX, UNSENT_BYTES_MAX
from tests.server.client import connected, fetch, header, register
from tests.support.waiting import until

UNREAD = 60


def describe(*names: str) -> DescribeConfigsRequestData:
    return DescribeConfigsRequestData(
        resources=[
            DescribeConfigsResource(resource_type=ResourceType.BROKER, resource_name=name, configuration_keys=None)
            for name in names
        ],
        include_synonyms=True,
    )


async def test_describe_configs_returns_one_result_if_the_request_repeats_a_resource(node: Node) -> None:
    async with connected(node) as client:
        (once,) = (await client.ask(describe("1"))).results
        assert (await client.ask(describe(*["1"] * 1_000))).results == [once]


@pytest.mark.integration
async def test_describe_configs_rejects_resources_beyond_the_response_size_limit(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The resource names differ only in leading zeros, so all of them mean node 1."""
    monkeypatch.setattr(handler, "CONFIGS_DESCRIBED_MAX", 20_000)
    names = ["0" * zeros + "1" for zeros in range(100)]
    async with connected(node) as client:
        results = (await client.ask(describe(*names))).results
    assert [result.resource_name for result in results] == names
    assert 20_000 <= sum(len(result.configs) for result in results) < 25_000
    assert results[0].error_code == ErrorCode.NONE
    assert results[-1].error_code == ErrorCode.INVALID_REQUEST
    assert "in another request" in results[-1].error_message


async def fill(node: Node, size: int) -> None:
    """Write at least `size` bytes of records to the log, in batches of 100 KB."""
    record = ConfigRecord(resource_type=ResourceType.CLIENT_METRICS, resource_name="m", name="n", value="x" * 25_000)
    end = node.log.size + size
    while node.log.size < end:
        await node.writer.write(lambda ctx: ControllerResult(None, [ApiMessageAndVersion(record, 0)] * 4))


@pytest.mark.integration
async def test_unread_fetch_responses_take_bounded_memory(node: Node) -> None:
    """A client that does read its responses still gets the whole log, in smaller pieces."""
    await fill(node, 2_000_000)
    unsent = node.services.unsent
    async with AsyncExitStack() as stack:
        for _ in range(UNREAD):
            client = await stack.enter_async_context(connected(node))
            client.stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
            await client.send(encode_request(header(ApiKey.FETCH, 17), fetch(node, 0)))
            assert await client.stream.receive_some(1)
        assert unsent.size < UNSENT_BYTES_MAX
        async with connected(node) as reader:
            offset = 0
            while offset < node.log.end_offset:
                result = (await reader.ask(fetch(node, offset))).responses[0].partitions[0]
                offset = list(iter_headers(result.records))[-1][1].next_offset
    all_sent = partial(until, lambda: unsent.size == 0, "the closed connections are noticed", deadline_s=10)
    await trio.to_thread.run_sync(all_sent)
    assert unsent.records_bytes_max == RECORDS_BYTES_MAX


async def test_an_error_text_that_quotes_a_huge_value_is_shortened(node: Node) -> None:
    async with connected(node) as client:
        (refused,) = (await client.ask(describe("x" * 32_767))).results
    assert refused.error_code == ErrorCode.INVALID_REQUEST
    assert refused.error_message.startswith("Broker id must be an integer, but it is: xxx")
    assert "(31808 characters left out)" in refused.error_message


@pytest.mark.integration
async def test_slow_dns_lookups_do_not_block_other_requests(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """DNS lookups and log writes both run in threads, and trio's shared pool has only 40."""
    others_served, resolve = threading.Event(), socket.getaddrinfo

    def slow(host: str, *details: Any, **options: Any) -> Any:
        if host.endswith(".slow"):
            others_served.wait(30)
            raise OSError
        return resolve(host, *details, **options)

    monkeypatch.setattr(socket, "getaddrinfo", slow)
    rate = OpData(key="connection_creation_rate", value=1)
    entries = [EntryData([EntityData("ip", f"{number}.slow")], [rate]) for number in range(HOST_NAMES_MAX)]
    async with connected(node) as greedy, connected(node) as client:
        await greedy.send(encode_request(header(ApiKey.ALTER_CLIENT_QUOTAS, 1), AlterClientQuotasRequestData(entries)))
        await trio.testing.wait_all_tasks_blocked(0.1)
        with trio.fail_after(3):
            await register(client, node)
        others_served.set()
        await greedy.receive()
