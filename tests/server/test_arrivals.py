"""A burst of new connections or of Fetch requests does not starve the event loop."""

import os
import socket
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack, ExitStack, closing
from typing import Any

import pytest
import trio
import trio.testing

from pykraft.protocol.frame import encode_request
from pykraft.server.dispatch import handle_request
from pykraft.server.network.arrivals import ARRIVALS_AT_ONCE, Arrivals
from pykraft.server.node import Node
from tests.server.client import connected, fetch, header


class Turns(trio.abc.Instrument):
    """Records how much a counter grows in each iteration of the event loop."""

    def __init__(self, count: Callable[[], int]) -> None:
        self._count = count
        self._before = count()
        self.growth: list[int] = []

    def before_io_wait(self, timeout: float) -> None:
        now = self._count()
        self.growth.append(now - self._before)
        self._before = now


@pytest.fixture
def arrivals() -> Iterator[Arrivals]:
    with closing(Arrivals()) as made:
        yield made


async def test_a_task_waiting_for_socket_data_can_be_cancelled_after_the_server_has_stopped(arrivals: Arrivals) -> None:
    ours, theirs = trio.socket.socketpair()
    with ours, theirs:
        async with trio.open_nursery() as waiting:
            waiting.start_soon(arrivals.wait_readable, ours)
            async with trio.open_nursery() as serving:
                serving.start_soon(arrivals.run)
                await trio.testing.wait_all_tasks_blocked()
                serving.cancel_scope.cancel()
            waiting.cancel_scope.cancel()
    assert waiting.cancel_scope.cancelled_caught


async def test_a_limited_number_of_connections_wake_per_event_loop_iteration(
    arrivals: Arrivals, nursery: trio.Nursery
) -> None:
    count = 5 * ARRIVALS_AT_ONCE
    gone_on = 0

    async def wait(connection: socket.socket) -> None:
        nonlocal gone_on
        await arrivals.wait_readable(trio.socket.from_stdlib_socket(connection))
        gone_on += 1

    with ExitStack() as stack:
        peers = []
        nursery.start_soon(arrivals.run)
        async with trio.open_nursery() as waiting:
            for _ in range(count):
                ours, theirs = socket.socketpair()
                stack.enter_context(ours)
                peers.append(theirs)
                waiting.start_soon(wait, ours)
            await trio.testing.wait_all_tasks_blocked()
            assert gone_on == 0
            for number, peer in enumerate(peers):
                if number % 2:
                    peer.send(b"x")
                peer.close()
            turns = Turns(lambda: gone_on)
            trio.lowlevel.add_instrument(turns)
    trio.lowlevel.remove_instrument(turns)
    assert gone_on == count
    assert max(turns.growth) <= ARRIVALS_AT_ONCE


@pytest.mark.integration
async def test_a_limited_number_of_fetches_are_read_per_event_loop_iteration(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    request_count = 0

    async def counted(*args: Any) -> Any:
        nonlocal request_count
        request_count += 1
        return await handle_request(*args)

    monkeypatch.setattr("pykraft.server.responder.handle_request", counted)
    request = fetch(node, 0)
    async with AsyncExitStack() as stack:
        replicas = [await stack.enter_async_context(connected(node)) for _ in range(5 * ARRIVALS_AT_ONCE)]
        for replica in replicas:
            await replica.ask(request)
        frame = encode_request(header(request.API_KEY, 17), request)
        turns = Turns(lambda: request_count)
        for replica in replicas:
            os.write(replica.stream.socket.fileno(), len(frame).to_bytes(4) + frame)  # all before the loop's next turn
        trio.lowlevel.add_instrument(turns)
        for replica in replicas:
            await replica.receive()
        trio.lowlevel.remove_instrument(turns)
    assert request_count == 2 * len(replicas)
    assert max(turns.growth) <= ARRIVALS_AT_ONCE
