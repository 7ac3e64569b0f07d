"""Records a node's requests and responses: the latest in memory, and optionally all of them in a file."""

from __future__ import annotations

import copy
import threading
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import contextmanager
from itertools import takewhile
from typing import Any, Final, Protocol

import trio
from msgspec.structs import replace

from pykraft.common import real_time
from pykraft.journal.request import Request, current_request
from pykraft.journal.secrets import blank_brokers_request, blank_brokers_response, blank_request, blank_response
from pykraft.transport import KafkaRequest

REQUESTS_KEPT_MAX: Final = 10_000
BYTES_KEPT_MAX: Final = 64 * 1024 * 1024
"""The maximum total size of the frames that a journal keeps in memory. The oldest requests are dropped first."""


class Sink(Protocol):
    """Receives each request when it arrives, and again when it completes or fails. Its methods must not block."""

    def begin(self, request: Request, /) -> None: ...

    def end(self, request: Request, /) -> None: ...


class _Kept:
    """The latest requests of all nodes that share a journal. Nodes may run in different threads."""

    def __init__(self, on_change: Callable[[], None], sink: Sink | None, requests_max: int) -> None:
        self.on_change = on_change
        self.requests: deque[Request] = deque()
        self.count = 0
        self.last_dropped: dict[bytes, int] = {}
        """Maps each API key (as two bytes) to the number of its latest request that was evicted to stay within the
        limits.
        """
        self.unsent: dict[int, Request] = {}
        """The outgoing requests that a rule holds back, by the id of their list of faults, which all copies share."""
        self.lock = threading.Lock()
        self._bytes = 0
        self._sink = sink
        self._requests_max = requests_max

    def begin(self, request: Request) -> None:
        with self.lock:
            self.count = request.number = self.count + 1
            self.requests.append(request)
            self.unsent.pop(id(request.faults), None)
            self._grow(len(request.sent.frame))
            if self._sink is not None:
                self._sink.begin(request)
        self.on_change()

    def end(self, request: Request, response: bytes | None, duration_s: float) -> None:
        with self.lock:
            request.answer, request.duration_s = response, duration_s
            if response is not None and self.requests and self.requests[0].number <= request.number:
                self._grow(len(response))
            if self._sink is not None:
                self._sink.end(request)
        self.on_change()

    def clear(self) -> None:
        with self.lock:
            self.requests.clear()
            self.last_dropped.clear()
            self._bytes = 0

    def _grow(self, size: int) -> None:
        self._bytes += size
        while len(self.requests) > self._requests_max or self._bytes > BYTES_KEPT_MAX:
            removed = self.requests.popleft()
            self._bytes -= len(removed.sent.frame) + len(removed.answer or b"")
            self.last_dropped[bytes(removed.sent.frame[:2])] = removed.number


class Journal:
    """Records request and response frames as they were on the wire, even if later interceptors change them.

    Secrets are blanked. At most `requests_kept_max` requests stay in memory, which can be 0 if nothing reads them. Each
    request and response is also passed to `sink`, such as a `JournalFile`, and triggers `on_change`. All methods may be
    called from any thread.
    """

    def __init__(
        self,
        on_change: Callable[[], None] = lambda: None,
        sink: Sink | None = None,
        *,
        requests_kept_max: int = REQUESTS_KEPT_MAX,
    ) -> None:
        self._kept = _Kept(on_change, sink, requests_kept_max)
        self._has_readers = sink is not None or requests_kept_max > 0
        self._node_id: int | None = None
        self._is_standby: Callable[[], bool] = lambda: False

    def of_node(self, node_id: int, is_standby: Callable[[], bool] = lambda: False) -> Journal:
        """Return a view that records and lists only one node's requests. All views share numbering and limits."""
        part = copy.copy(self)
        part._node_id, part._is_standby = node_id, is_standby  # noqa: SLF001 - same class
        return part

    @property
    def on_change(self) -> Callable[[], None]:
        return self._kept.on_change

    @on_change.setter
    def on_change(self, function: Callable[[], None]) -> None:
        self._kept.on_change = function

    @property
    def last_number(self) -> int:
        """The number of the latest request; 0 before the first."""
        return self._kept.count

    def __iter__(self) -> Iterator[Request]:
        """The requests kept, oldest first."""
        return iter(self._own(self._kept.requests.copy()))

    def after(self, number: int) -> list[Request]:
        """Return the kept requests with a higher number, oldest first."""
        with self._kept.lock:
            later = [*takewhile(lambda each: each.number > number, reversed(self._kept.requests))]
        return [*self._own(reversed(later))]

    def unsent(self) -> list[Request]:
        """Return the outgoing requests that a rule holds or delays now. They are recorded only once they are sent."""
        with self._kept.lock:
            return [*self._own(self._kept.unsent.values())]

    @contextmanager
    def holding(self, message: KafkaRequest) -> Iterator[None]:
        """List an outgoing request in `unsent` until it is sent, or until the block ends without that."""
        begun_s, kept = real_time.monotonic(), self._kept
        sent = replace(message, frame=blank_request(message.frame))
        request: Request = Request(sent, real_time.time_ms(), node_id=self._node_id, at_standby=self._is_standby())
        with kept.lock:
            kept.unsent[id(message.faults)] = request
        try:
            yield
        finally:
            with kept.lock:
                if kept.unsent.pop(id(message.faults), None) is not None:
                    request.unanswered, request.duration_s = "it was never sent", real_time.monotonic() - begun_s

    def has_dropped(self, api_key: int | None, after: int) -> bool:
        """Return whether the journal has evicted a request numbered above `after` with this API key (None for any)."""
        dropped = self._kept.last_dropped.copy()
        return (max(dropped.values(), default=0) if api_key is None else dropped.get(api_key.to_bytes(2), 0)) > after

    def clear(self) -> None:
        """Forget the kept requests of all nodes. The numbering of requests continues."""
        self._kept.clear()

    def _own(self, requests: Iterable[Request]) -> Iterable[Request]:
        return requests if self._node_id is None else (each for each in requests if each.node_id == self._node_id)

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        if not isinstance(message, KafkaRequest):
            return await deliver(message)
        begun_s, kept = real_time.monotonic(), None
        topic_ids = message.topic_ids
        frame = (blank_request if topic_ids is None else blank_brokers_request)(message.frame)
        sent = message if frame is message.frame else replace(message, frame=frame)
        request: Request = Request(sent, real_time.time_ms(), node_id=self._node_id, at_standby=self._is_standby())
        self._kept.begin(request)
        token = current_request.set(request)
        try:
            response: bytes = await deliver(message)
            kept = (
                blank_response(frame, response)
                if topic_ids is None
                else blank_brokers_response(frame, response, topic_ids)
            )
        except BaseException as error:
            request.unanswered = "cancelled" if isinstance(error, trio.Cancelled) else str(error) or repr(error)
            raise
        else:
            return response
        finally:
            current_request.reset(token)
            self._kept.end(request, kept, real_time.monotonic() - begun_s)


def has_readers(journal: Journal) -> bool:
    """Return whether a journal keeps requests in memory or passes them to a sink. If not, recording can be skipped."""
    return journal._has_readers  # noqa: SLF001 - hidden from users, not from this module
