"""Records a node's requests and responses: the latest in memory, and optionally all of them in a file."""

import copy
import re
import threading
from collections import Counter, defaultdict, deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from itertools import takewhile
from typing import Any, Final, NamedTuple, Protocol

import trio
from msgspec.structs import replace

from pykraft.common import real_time
from pykraft.journal.request import Request, current_request
from pykraft.journal.secrets import blank_brokers_request, blank_brokers_response, blank_request, blank_response
from pykraft.protocol.api import api_name
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.transport import KafkaRequest

REQUESTS_KEPT_MAX: Final = 10_000
BYTES_KEPT_MAX: Final = 64 * 1024 * 1024
"""The maximum total size of the frames that a journal keeps in memory."""
REPLICATION_SHARE: Final = 0.1
"""The share of a full journal that replication may hold, so that it does not push out the requests of a test."""
_REPLICA_CLIENT_ID: Final = re.compile(rb"broker-\d+-fetcher-\d+|raft-client-\d+")
_FETCH: Final = FetchRequestData.API_KEY


class Sink(Protocol):
    """Receives each request when it arrives, and again when it completes or fails. Its methods must not block."""

    def begin(self, request: Request, /) -> None: ...

    def end(self, request: Request, /) -> None: ...


class _Kind(NamedTuple):
    """A class of requests, of which a full journal drops the oldest first."""

    api_key: int
    is_replication: bool

    @classmethod
    def of(cls, frame: bytes) -> _Kind:
        """Classify a frame by its header, which is cheaper than decoding it, and works for a malformed one."""
        api_key, client_id_end = int.from_bytes(frame[:2]), 10 + int.from_bytes(frame[8:10])
        return cls(api_key, api_key == _FETCH and bool(_REPLICA_CLIENT_ID.fullmatch(frame[10:client_id_end])))


class _Kept:
    """The latest requests of all nodes that share a journal. Nodes may run in different threads."""

    def __init__(self, on_change: Callable[[], None], sink: Sink | None, requests_max: int) -> None:
        self.on_change = on_change
        self.requests: dict[int, Request] = {}
        """The requests by their numbers, oldest first."""
        self.count = 0
        self.dropped = Counter[_Kind]()
        self.last_dropped: dict[_Kind, int] = {}
        """The number of the latest request of each kind that was evicted to stay within the limits."""
        self.unsent: dict[int, Request] = {}
        """The outgoing requests that a rule holds back, by the id of their list of faults, which all copies share."""
        self.lock = threading.Lock()
        self._by_kind = defaultdict[_Kind, deque[Request]](deque)
        self._bytes_by_kind = Counter[_Kind]()
        self._bytes = 0
        self._sink = sink
        self._requests_max = requests_max

    def begin(self, request: Request) -> None:
        kind = _Kind.of(request.sent.frame)
        with self.lock:
            self.count = request.number = self.count + 1
            self.requests[request.number] = request
            self._by_kind[kind].append(request)
            self.unsent.pop(id(request.faults), None)
            self._grow(kind, len(request.sent.frame))
            if self._sink is not None:
                self._sink.begin(request)
        self.on_change()

    def end(self, request: Request, response: bytes | None, duration_s: float) -> None:
        with self.lock:
            request.answer, request.duration_s = response, duration_s
            if response is not None and request.number in self.requests:
                self._grow(_Kind.of(request.sent.frame), len(response))
            if self._sink is not None:
                self._sink.end(request)
        self.on_change()

    def clear(self) -> None:
        with self.lock:
            for each in self.requests, self.dropped, self.last_dropped, self._by_kind, self._bytes_by_kind:
                each.clear()
            self._bytes = 0

    def _grow(self, kind: _Kind, size: int) -> None:
        self._bytes += size
        self._bytes_by_kind[kind] += size
        while len(self.requests) > self._requests_max:
            self._drop({each: len(requests) for each, requests in self._by_kind.items()}, self._requests_max)
        while self._bytes > BYTES_KEPT_MAX:
            self._drop(self._bytes_by_kind, BYTES_KEPT_MAX)

    def _drop(self, held: Mapping[_Kind, int], limit: int) -> None:
        """Drop the oldest request of replication if it exceeds its share, or else of the kind that holds the most."""
        kind = _Kind(_FETCH, is_replication=True)
        if held.get(kind, 0) <= REPLICATION_SHARE * limit:
            kind = max(held, key=held.__getitem__)
        removed = self.requests.pop(self._by_kind[kind].popleft().number)
        size = len(removed.sent.frame) + len(removed.answer or b"")
        self._bytes -= size
        self._bytes_by_kind[kind] -= size
        self.dropped[kind] += 1
        self.last_dropped[kind] = removed.number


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
        """The requests kept, oldest first. `dropped` says which are missing."""
        return iter(self._own(self._kept.requests.copy().values()))

    def after(self, number: int) -> list[Request]:
        """Return the kept requests with a higher number, oldest first."""
        with self._kept.lock:
            later = [*takewhile(lambda each: each.number > number, reversed(self._kept.requests.values()))]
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

    @property
    def dropped(self) -> dict[str, int]:
        """How many requests of all nodes were evicted to stay within the limits, by API name or `replica Fetch`."""
        counts = self._kept.dropped.copy().most_common()
        return {f"{'replica ' * kind.is_replication}{api_name(kind.api_key)}": count for kind, count in counts}

    def has_dropped(self, api_key: int | None, after: int, client_id: str | None = None) -> bool:
        """Return whether an evicted request numbered above `after` may have had this API key and client id."""
        may_be_replica = client_id is None or _REPLICA_CLIENT_ID.fullmatch(client_id.encode(errors="replace"))
        return any(
            number > after and api_key in (None, kind.api_key) and (may_be_replica or not kind.is_replication)
            for kind, number in self._kept.last_dropped.copy().items()
        )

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


def dropped_text(journal: Journal) -> str | None:
    """Say which requests a journal has dropped, for a view of its requests. Return None if it has all."""
    counts = ", ".join(f"{count:,} {name}" for name, count in journal.dropped.items())
    return f"The journal has dropped its oldest requests: {counts}." if counts else None


def has_readers(journal: Journal) -> bool:
    """Return whether a journal keeps requests in memory or passes them to a sink. If not, recording can be skipped."""
    return journal._has_readers  # noqa: SLF001 - hidden from users, not from this module
