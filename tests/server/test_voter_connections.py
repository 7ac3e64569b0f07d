"""No connection to another controller outlives the node."""

from __future__ import annotations

import pytest
import trio

from pykraft.gate import Gate
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.server.node import Node
from pykraft.server.quorum.voter_connections import VoterConnections


async def test_one_whose_answer_comes_after_the_end_is_closed(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    connections = VoterConnections(2, 30_000, Gate())
    stream = await trio.open_tcp_stream("127.0.0.1", node.services.endpoint.port)

    async def opened_at_the_end(host: str, port: int) -> trio.SocketStream:
        connections.close()
        return stream

    monkeypatch.setattr(trio, "open_tcp_stream", opened_at_the_end)
    async with stream:
        await connections.ask(("127.0.0.1", node.services.endpoint.port), DescribeClusterRequestData())
        assert stream.socket.fileno() == -1
