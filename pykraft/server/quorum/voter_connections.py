"""Sends requests to the other controllers of the quorum."""

from collections import defaultdict
from copy import copy
from typing import Any, Final, NamedTuple

import trio

from pykraft.client.metadata_log import set_replica
from pykraft.client.quorum import NodeClient, NodeRequestError
from pykraft.core.raft.requests import is_pre_vote
from pykraft.core.raft.voter_set import Endpoint
from pykraft.errors import PykraftError
from pykraft.gate import Gate
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.security.client import ClientSecurity
from pykraft.server.network.own_connections import OwnConnections
from pykraft.transport import Connection, FrameError, Traffic, next_login_s, secured

PRE_VOTE_FROM: Final = 2
"""The first version of the Vote API that supports pre-votes. Source: VoteRequest.json."""


class VoterUnreachableError(PykraftError):
    """A controller did not respond."""


class UnknownRequestError(PykraftError):
    """The release of a controller does not support the request."""


class _Channel(NamedTuple):
    stream: trio.SocketStream
    node: NodeClient
    replace_at_s: float
    """When to replace the connection: shortly before its SASL session expires and requests would be dropped."""


class VoterConnections:
    """Connections to other controllers, opened when they are needed.

    No request waits behind another one: a Fetch can take half a second, and by then an election may have started.
    """

    def __init__(
        self,
        node_id: int,
        request_timeout_ms: int,
        gate: Gate,
        security: ClientSecurity | None = None,
        traffic: Traffic | None = None,
        own: OwnConnections | None = None,
    ) -> None:
        self._own = own
        self._traffic = traffic
        self._request_timeout_s = request_timeout_ms / 1000
        self._client_id = f"raft-client-{node_id}"
        self._gate = gate
        self._security = security
        self._idle = defaultdict[Endpoint, list[_Channel]](list)
        self._is_closed = False

    async def ask(self, endpoint: Endpoint | None, request: Message) -> Any:
        """Send a request to a controller and return the response. Raises VoterUnreachableError, UnknownRequestError."""
        if endpoint is None:
            raise VoterUnreachableError("the address of the controller is not known")
        idle = self._idle[endpoint]
        while idle and idle[-1].replace_at_s <= trio.current_time():
            idle.pop().stream.socket.close()
        channel, is_reusable = idle.pop() if idle else None, False
        try:
            with trio.fail_after(self._request_timeout_s):
                if channel is None:
                    channel = await self._connect(endpoint)
                if isinstance(request, FetchRequestData):
                    request = copy(request)
                    set_replica(request, channel.node.version(request.API_KEY), request.replica_state.replica_id)
                if is_pre_vote(request) and channel.node.version(request.API_KEY) < PRE_VOTE_FROM:
                    is_reusable = True
                    raise UnknownRequestError
                response = await channel.node.ask(request, response_class(request.API_KEY))
                is_reusable = True
                return response
        except (
            NodeRequestError,
            FrameError,
            OSError,
            ProtocolError,
            trio.BrokenResourceError,
            trio.TooSlowError,
        ) as error:
            host, port = endpoint
            raise VoterUnreachableError(f"{host}:{port}: {str(error) or 'the request timed out'}") from error
        finally:
            if channel is not None:
                if is_reusable and not self._is_closed:
                    idle.append(channel)
                else:
                    channel.stream.socket.close()

    async def _connect(self, endpoint: Endpoint) -> _Channel:
        host, port = endpoint
        stream = await trio.open_tcp_stream(host, port)
        try:
            if self._own is not None and self._security is None:  # With TLS or SASL, a voter has its own login.
                self._own.add(stream.socket)
            began_s = trio.current_time()
            secured_stream, session_ms = await secured(stream, host, self._security)
            connection = Connection(
                secured_stream, f"{host}:{port}", self._client_id, self._gate, traffic=self._traffic
            )
            node = NodeClient(connection, connection.peer)
            await node.read_versions()
        except BaseException:
            stream.socket.close()
            raise
        return _Channel(stream, node, next_login_s(began_s, session_ms))

    def close(self) -> None:
        """Close the idle connections now, and the others when their responses arrive."""
        self._is_closed = True
        for idle in self._idle.values():
            for channel in idle:
                channel.stream.socket.close()
            idle.clear()
