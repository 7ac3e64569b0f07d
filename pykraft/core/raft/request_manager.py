"""Tracks the requests to other nodes: one in flight per node, and a backoff after a failure.

Source: raft/src/main/java/org/apache/kafka/raft/RequestManager.java.
"""

import itertools
from collections import defaultdict

import msgspec


class _Connection(msgspec.Struct):
    """The request state for one node. `ready_ms` is when the request in flight times out, or else the backoff ends."""

    request_id: int | None = None
    ready_ms: int = 0


class RequestManager:
    """Decides which nodes can be sent a request now. Times are ms of the node's clock."""

    def __init__(self, *, request_timeout_ms: int, retry_backoff_ms: int) -> None:
        self._connections = defaultdict[int, _Connection](_Connection)
        self._request_timeout_ms = request_timeout_ms
        self._retry_backoff_ms = retry_backoff_ms
        self._ids = itertools.count(1)

    def reset(self) -> None:
        """Forget all requests in flight, so that their responses are ignored."""
        self._connections.clear()

    def ready_ms(self, node_id: int) -> int:
        """Return when the next request can be sent to a node."""
        return self._connections[node_id].ready_ms

    def node_in_flight(self) -> int | None:
        """Return a node that has a request in flight, if there is one."""
        return next((each for each, state in self._connections.items() if state.request_id is not None), None)

    def on_sent(self, node_id: int, now_ms: int) -> int:
        """Record a new request to a node and return its id."""
        request_id = next(self._ids)
        self._connections[node_id] = _Connection(request_id, now_ms + self._request_timeout_ms)
        return request_id

    def on_completed(self, request_id: int) -> int | None:
        """Record a response or failure and return the node it came from; None for a forgotten request."""
        for node_id, state in self._connections.items():
            if state.request_id == request_id:
                state.request_id, state.ready_ms = None, 0
                return node_id
        return None

    def back_off(self, node_id: int, now_ms: int, backoff_ms: int | None = None) -> None:
        """Send nothing to a node for `backoff_ms`, by default the retry backoff."""
        self._connections[node_id].ready_ms = now_ms + (self._retry_backoff_ms if backoff_ms is None else backoff_ms)
