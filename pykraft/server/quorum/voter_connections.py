"""Asks other controllers of the quorum. Only needed where there are several."""

from __future__ import annotations

from collections import defaultdict
from typing import Any, Final, NamedTuple

import msgspec
import trio

from pykraft.client.quorum import AskError, Node
from pykraft.errors import PykraftError
from pykraft.gate import Gate
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.messages.fetch_request import FetchRequestData, ReplicaState
from pykraft.protocol.messages.vote_request import VoteRequestData
from pykraft.raft.voter_set import Endpoint
from pykraft.security.client import ClientSecurity
from pykraft.transport import Connection, FrameError, secured

REPLICA_STATE_FROM: Final = 15
"""The version of Fetch that has the replica's id in another place. Source: FetchRequest.json."""
PRE_VOTE_FROM: Final = 2
"""The version of Vote that can be a pre-vote. Source: VoteRequest.json."""


class VoterUnreachableError(PykraftError):
    """A controller did not answer."""


class UnknownRequestError(PykraftError):
    """The release of a controller does not know the request."""


class _Line(NamedTuple):
    stream: trio.SocketStream
    node: Node


def _is_pre_vote(request: Message) -> bool:
    return isinstance(request, VoteRequestData) and request.topics[0].partitions[0].pre_vote


class VoterConnections:
    """Connections to other controllers, opened when they are needed.

    No request waits behind another one: a Fetch can take half a second, and by then an election may be on.
    """

    def __init__(
        self, node_id: int, request_timeout_ms: int, gate: Gate, security: ClientSecurity | None = None
    ) -> None:
        self._request_timeout_s = request_timeout_ms / 1000
        self._client_id = f"raft-client-{node_id}"
        self._gate = gate
        self._security = security
        self._idle = defaultdict[Endpoint, list[_Line]](list)
        self._is_closed = False

    async def ask(self, endpoint: Endpoint | None, request: Message) -> Any:
        """The response of the controller there. Raises VoterUnreachableError, UnknownRequestError."""
        if endpoint is None:
            raise VoterUnreachableError("its address is not known")
        idle = self._idle[endpoint]
        line, is_answered = idle.pop() if idle else None, False
        try:
            with trio.fail_after(self._request_timeout_s):
                if line is None:
                    line = await self._connect(endpoint)
                if isinstance(request, FetchRequestData) and line.node.version(request.API_KEY) < REPLICA_STATE_FROM:
                    replica_id = request.replica_state.replica_id
                    request = msgspec.structs.replace(request, replica_id=replica_id, replica_state=ReplicaState())
                if _is_pre_vote(request) and line.node.version(request.API_KEY) < PRE_VOTE_FROM:
                    is_answered = True
                    raise UnknownRequestError
                answer = await line.node.ask(request, response_class(request.API_KEY))
                is_answered = True
                return answer
        except (AskError, FrameError, OSError, ProtocolError, trio.BrokenResourceError, trio.TooSlowError) as error:
            host, port = endpoint
            raise VoterUnreachableError(f"{host}:{port}: {str(error) or 'no answer in time'}") from error
        finally:
            if line is not None:
                if is_answered and not self._is_closed:
                    idle.append(line)
                else:
                    line.stream.socket.close()

    async def _connect(self, endpoint: Endpoint) -> _Line:
        host, port = endpoint
        stream = await trio.open_tcp_stream(host, port)
        try:
            inside = await secured(stream, host, self._security)
            node = Node(Connection(inside, f"{host}:{port}", self._client_id, self._gate), f"{host}:{port}")
            await node.read_versions()
        except BaseException:
            stream.socket.close()
            raise
        return _Line(stream, node)

    def close(self) -> None:
        """Close the connections that nobody uses, and the others when their answers have come."""
        self._is_closed = True
        for idle in self._idle.values():
            for line in idle:
                line.stream.socket.close()
            idle.clear()
