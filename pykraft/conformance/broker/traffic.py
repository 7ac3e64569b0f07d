"""The requests and responses of a broker case."""

from collections.abc import Iterator
from operator import attrgetter

from pykraft.common import real_time
from pykraft.conformance.wire import KEPT_BYTES_MAX, Sent, Traffic, framed
from pykraft.journal.journal import Journal
from pykraft.journal.request import Request


class BrokerTraffic(Traffic):
    """The traffic on connections to the broker, merged with the traffic in the controller's journal."""

    def __init__(self, journal: Journal) -> None:
        super().__init__()
        self._journal = journal
        self._numbers: dict[str, int] = {}
        self._earlier: set[int] = set()
        self._begun_ms = real_time.time() * 1000
        self._ended_ms = float("inf")

    def end(self) -> None:
        """Stop recording: later traffic belongs to another case."""
        self._ended_ms = real_time.time() * 1000

    def add_earlier(self, request: Request) -> None:
        """Include a request from before the case, because the case checks it."""
        self._earlier.add(request.number)

    def __iter__(self) -> Iterator[Sent]:
        return iter(sorted([*super().__iter__(), *self._at_the_controller()], key=attrgetter("time_s")))

    def _at_the_controller(self) -> Iterator[Sent]:
        """Yield the controller's incoming and outgoing requests with their responses, up to KEPT_BYTES_MAX bytes."""
        size = 0
        for request in self._journal:
            if not self._begun_ms <= request.time_ms < self._ended_ms and request.number not in self._earlier:
                continue
            if request.sent.peer not in self._numbers:
                self._numbers[request.sent.peer] = self.connection()
            number, sent_s = self._numbers[request.sent.peer], (request.time_ms - self._begun_ms) / 1000
            size += len(request.sent.frame) + len(request.answer or b"")
            if size > KEPT_BYTES_MAX:
                return
            is_incoming = request.sent.is_incoming
            yield Sent(sent_s, number, not is_incoming, framed(request.sent.frame), is_incoming)
            if request.answer is not None:
                yield Sent(sent_s + (request.duration_s or 0), number, is_incoming, framed(request.answer), is_incoming)
