"""Names the other side of a request: a broker, a controller or a client."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ProtocolError

_ELECTIONS: Final = frozenset({ApiKey.VOTE, ApiKey.BEGIN_QUORUM_EPOCH, ApiKey.END_QUORUM_EPOCH})
_OF_CONTROLLERS: Final = _ELECTIONS | {ApiKey.CONTROLLER_REGISTRATION, ApiKey.UPDATE_RAFT_VOTER}


def is_at_broker(request: Request) -> bool:
    """Return whether a broker of `pykraft cluster` has received the request, and not a controller."""
    return request.sent.is_incoming and request.node_id is not None and request.sent.broker_id == request.node_id


def _follower(request: Request) -> int:
    """Return the broker that replicates with this request; a negative number for a client."""
    with suppress(ProtocolError):
        if request.header.request_api_key == ApiKey.FETCH:
            return int(max(request.message.replica_id, request.message.replica_state.replica_id))
    return -1


class Parties:
    """Names the other sides of a journal's requests, which it is given in order.

    A controller fetches like a broker, so a node counts as a broker until an election or its registration shows that
    it is a controller.
    """

    def __init__(self) -> None:
        self._controllers: set[int] = set()
        self._by_address: dict[str, int] = {}
        """The controllers that requests were sent to."""

    def of(self, request: Request) -> str:
        """Return `broker 2`, `controller 3`, a client's id, or else an address. A client's port is left out."""
        sent = request.sent
        with suppress(ProtocolError):
            self._learn(request)
        if not sent.is_incoming:
            if sent.broker_id is not None:
                return f"broker {sent.broker_id}"
            return f"controller {self._by_address[sent.peer]}" if sent.peer in self._by_address else sent.peer
        host = sent.peer.rpartition(":")[0] or sent.peer
        if not request.is_readable:
            return host
        if is_at_broker(request):
            follower = _follower(request)
            return request.client_id or host if follower < 0 else f"broker {follower}"
        if request.broker is None:
            return request.client_id or host
        return f"{'controller' if request.broker in self._controllers else 'broker'} {request.broker}"

    def _learn(self, request: Request) -> None:
        key, sent = request.header.request_api_key, request.sent
        node_id = -1
        if sent.is_incoming:
            if key in _OF_CONTROLLERS and request.broker is not None:
                self._controllers.add(request.broker)
        elif key in _ELECTIONS:
            node_id = getattr(request.message, "voter_id", -1)
        elif key == ApiKey.FETCH and request.answer is not None and not request.errors:
            partitions = (each for topic in request.response.responses for each in topic.partitions)
            node_id = max((each.current_leader.leader_id for each in partitions), default=-1)
        if node_id >= 0:
            self._by_address[sent.peer] = node_id
            self._controllers.add(node_id)
