"""The journal of a node: an interceptor at its gate that keeps the latest requests and their responses in memory, and
all of them in a file."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from typing import Any, Final, Protocol

import trio
from msgspec.structs import replace

from pykraft.journal.request import Request, current_request
from pykraft.journal.secrets import blank_request, blank_response
from pykraft.transport import KafkaRequest

REQUESTS_KEPT_MAX: Final = 10_000
BYTES_KEPT_MAX: Final = 64 * 1024 * 1024
"""Of frames; the oldest requests go first."""


class Sink(Protocol):
    """Takes requests when they come, and again when they are answered or given up; must not block."""

    def begin(self, request: Request, /) -> None: ...

    def end(self, request: Request, /) -> None: ...


class Journal:
    """Stands in the gate nearest to the network: it has what was on the wire, whatever others there change.

    `on_change` is called after each request that came and each response. Everything goes to `sink`, too, such as a
    JournalFile. Secrets are blanked in what is kept: at most `requests_kept_max`, 0 where nobody reads it.
    """

    def __init__(
        self,
        on_change: Callable[[], None] = lambda: None,
        sink: Sink | None = None,
        *,
        requests_kept_max: int = REQUESTS_KEPT_MAX,
    ) -> None:
        self._requests: deque[Request] = deque()
        self._bytes = 0
        self._count = 0
        self.on_change = on_change
        self._sink = sink
        self._kept_max = requests_kept_max

    def __iter__(self) -> Iterator[Request]:
        """The requests kept, oldest first; may be called from any thread."""
        return iter(self._requests.copy())

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        if not isinstance(message, KafkaRequest):
            return await deliver(message)
        begun_s = time.monotonic()
        request = self._keep(message)
        around = current_request.set(request)
        try:
            answer: bytes = await deliver(message)
            kept = blank_response(request.sent.frame, answer)
        except BaseException as error:
            request.unanswered = "cancelled" if isinstance(error, trio.Cancelled) else str(error) or repr(error)
            raise
        else:
            request.answer = kept
            return answer
        finally:
            current_request.reset(around)
            request.duration_s = time.monotonic() - begun_s
            self._end(request)

    def _keep(self, message: KafkaRequest) -> Request:
        self._count += 1
        frame = blank_request(message.frame)
        sent = message if frame is message.frame else replace(message, frame=frame)
        request = Request(sent, time.time_ns() // 1_000_000, number=self._count)
        self._requests.append(request)
        self._grow(len(frame))
        if self._sink is not None:
            self._sink.begin(request)
        self.on_change()
        return request

    def _end(self, request: Request) -> None:
        if request.answer is not None and self._requests and self._requests[0].number <= request.number:
            self._grow(len(request.answer))
        if self._sink is not None:
            self._sink.end(request)
        self.on_change()

    def _grow(self, size: int) -> None:
        self._bytes += size
        while len(self._requests) > self._kept_max or self._bytes > BYTES_KEPT_MAX:
            removed = self._requests.popleft()
            self._bytes -= len(removed.sent.frame) + len(removed.answer or b"")
