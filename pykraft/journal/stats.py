"""Counts the requests of a journal, with their errors and latencies, by sender and API."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from pykraft.journal.request import Request
from pykraft.journal.text import sender
from pykraft.protocol.errors import ProtocolError


@dataclass
class Tally:
    """Counts for one API of one sender. Latencies are in ms, rounded to two significant digits to bound memory use."""

    errors: Counter[str] = field(default_factory=Counter)
    times: Counter[float] = field(default_factory=Counter)
    requests: int = 0
    unanswered: int = 0
    bytes: int = 0

    def add(self, request: Request) -> None:
        """Count a request."""
        self.requests += 1
        self.unanswered += request.answer is None
        self.bytes += len(request.sent.frame) + len(request.answer or b"")
        try:
            self.errors.update(request.errors)
        except ProtocolError:
            self.errors["undecodable"] += 1
        if request.answer is not None and request.duration_s is not None:
            self.times[float(f"{request.duration_s * 1000:.2g}")] += 1

    def quantile(self, share: float) -> float | None:
        """Return a latency quantile in ms, such as the median for `share` 0.5; None if nothing was measured."""
        left = share * self.times.total()
        for time_ms, count in sorted(self.times.items()):
            left -= count
            if left <= 0:
                return time_ms
        return None

    def summary(self) -> dict[str, Any]:
        """Return the counts and the latency quantiles as a dict for JSON output."""
        return {
            "requests": self.requests,
            "errors": dict(self.errors),
            "unanswered": self.unanswered,
            "bytes": self.bytes,
            "median_ms": self.quantile(0.5),
            "p99_ms": self.quantile(0.99),
            "max_ms": self.quantile(1.0),
        }


def tally(requests: Iterable[Request]) -> dict[tuple[str, str, bool], Tally]:
    """Return the counts by (sender, API, is incoming), sorted by that key."""
    tallies: defaultdict[tuple[str, str, bool], Tally] = defaultdict(Tally)
    for request in requests:
        host = request.sent.peer.rpartition(":")[0]  # A client has another port for each connection.
        try:
            who, api = host if request.broker is None else sender(request), request.api
        except ProtocolError:
            who, api = host, "no request"
        tallies[who, api, request.sent.is_incoming].add(request)
    return dict(sorted(tallies.items()))
