"""Tests that connections to other controllers are closed at shutdown and reopened when their SASL session expires."""

from contextlib import closing
from unittest.mock import Mock

import pytest
import trio

from pykraft.gate import Gate
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.security.client import ClientSecurity
from pykraft.server.node import Node
from pykraft.server.quorum.voter_connections import VoterConnections
from pykraft.testing import serve_controller
from tests.security.sasl_listeners import ADMIN, sasl


async def test_a_connection_opened_during_shutdown_is_closed_after_its_response(
    node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    connections = VoterConnections(2, 30_000, Gate())
    stream = await trio.open_tcp_stream("127.0.0.1", node.services.endpoint.port)

    async def opened_at_the_end(host: str, port: int) -> trio.SocketStream:
        connections.close()
        return stream

    monkeypatch.setattr(trio, "open_tcp_stream", opened_at_the_end)
    async with stream:
        await connections.ask(("127.0.0.1", node.services.endpoint.port), DescribeClusterRequestData())
        assert stream.socket.fileno() == -1


@pytest.mark.parametrize(("session_ms", "expected_connections"), [(0, 1), (100_000, 3)])
async def test_no_request_is_lost_when_a_sasl_session_ends(
    nursery, mock_clock, monkeypatch, session_ms, expected_connections
):
    node = await serve_controller(nursery, **sasl(connections_max_reauth_ms=session_ms))
    monkeypatch.setattr(trio, "open_tcp_stream", opened := Mock(wraps=trio.open_tcp_stream))
    with closing(VoterConnections(2, 30_000, Gate(), ClientSecurity.of_client(ADMIN))) as connections:
        for pause_s in (0, 10, 80, 200):
            mock_clock.jump(pause_s)
            await connections.ask(("127.0.0.1", node.services.endpoint.port), DescribeClusterRequestData())
    assert opened.call_count == expected_connections
