"""Labels the peer of each request in a journal as a broker, a controller or a client."""

import re
from contextlib import suppress
from typing import Final

from pykraft.journal.request import Request, is_at_broker
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ProtocolError
from pykraft.transport import broker_of

_ELECTIONS: Final = frozenset({ApiKey.VOTE, ApiKey.BEGIN_QUORUM_EPOCH, ApiKey.END_QUORUM_EPOCH})
_OF_CONTROLLERS: Final = _ELECTIONS | {ApiKey.CONTROLLER_REGISTRATION, ApiKey.UPDATE_RAFT_VOTER}
_FETCHER: Final = re.compile(r"broker-(\d+)-fetcher-\d+")
"""The client id of a follower, from ReplicaFetcherManager.scala."""


class Parties:
    """Labels the peer of each request in a journal, such as `broker 2`. Requests must be passed in order.

    A controller's Fetch looks like a broker's, so a node counts as a broker until an election or its registration shows
    that it is a controller. `renamed` then maps its earlier label to the corrected label. A node with both roles is
    labelled as a broker.
    """

    def __init__(self) -> None:
        self.renamed: dict[str, str] = {}
        self._brokers: set[int] = set()

    def of(self, request: Request) -> str:
        """Return a label for a request's other side: `broker 2`, `controller 3`, a client id, or else an address.

        A client's port is left out.
        """
        with suppress(ProtocolError):
            self._learn(request)
        name = _name(request)
        return self.renamed.get(name, name)

    def _learn(self, request: Request) -> None:
        key, sent = request.header.request_api_key, request.sent
        if is_at_broker(request):
            return
        found = [request.node_id]
        if not sent.is_incoming:
            if (peer_id := _addressee(request)) >= 0:
                self.renamed[sent.peer] = f"controller {peer_id}"
                found.append(peer_id)
        elif key in _OF_CONTROLLERS:
            found.append(request.broker)
        elif key == ApiKey.BROKER_HEARTBEAT and request.broker is not None:
            self._brokers.add(request.broker)
            self.renamed.pop(f"broker {request.broker}", None)
        controllers = (each for each in found if each is not None and each not in self._brokers)
        self.renamed.update((f"broker {each}", f"controller {each}") for each in controllers)


def _name(request: Request) -> str:
    sent = request.sent
    if not sent.is_incoming:
        return sent.peer if sent.broker_id is None else f"broker {sent.broker_id}"
    host = sent.peer.rpartition(":")[0] or sent.peer
    if not request.is_readable:
        return host
    if follower := _FETCHER.fullmatch(request.client_id or ""):
        return f"broker {follower[1]}"
    if is_at_broker(request):  # Only toward a controller is a broker's client id its node id.
        return request.client_id or host
    broker = (
        broker_of(request.client_id) if request.broker is None else request.broker
    )  # An anonymous Fetch names no broker.
    return (request.client_id or host) if broker is None else f"broker {broker}"


def _addressee(request: Request) -> int:
    """Return the id of the controller that an election request or a Fetch was sent to, or -1 if it is unknown."""
    key = request.header.request_api_key
    if key in _ELECTIONS:
        return int(getattr(request.message, "voter_id", -1))
    if key != ApiKey.FETCH or request.answer is None or request.errors:
        return -1
    partitions = (each for topic in request.response.responses for each in topic.partitions)
    return int(max((each.current_leader.leader_id for each in partitions), default=-1))
