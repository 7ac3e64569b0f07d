"""Detects from a broker's recorded requests whether it lags behind a replay because they are timing out."""

from collections.abc import Sequence
from typing import Final

from pykraft.journal.request import Request
from pykraft.toolkit.replay.followers import SILENCE_S

REQUEST_TIMEOUT_S: Final = 2.0
"""Kafka's default of `controller.quorum.request.timeout.ms`."""


def are_timing_out(requests: Sequence[Request], now_ms: int) -> bool:
    """Return whether a broker's latest requests are timing out. `requests` are consecutive, oldest first.

    A timeout is ignored if a later response came in time, or if the broker has since stopped sending requests. In both
    cases, the real cause may be that the replayed records have crashed the broker. A broker whose last request was a
    Fetch or FetchSnapshot that a fault rule dropped does not count as having stopped.
    """
    if not requests:
        return False
    *earlier, last = requests
    is_silent = last.duration_s is not None and (now_ms - last.time_ms) / 1000 > last.duration_s + SILENCE_S
    waits_for_records = _was_dropped(last) and last.api in ("Fetch", "FetchSnapshot")
    if is_silent and not waits_for_records:
        return False
    if _is_late(last, now_ms):
        return True
    if not earlier or last.answer is not None:
        return False
    return _is_late(earlier[-1], now_ms) or _was_given_up(earlier[-1], last)


def _is_late(request: Request, now_ms: int) -> bool:
    waited_s = (now_ms - request.time_ms) / 1000
    if request.duration_s is not None and not _was_dropped(request):
        waited_s = request.duration_s
    return bool(waited_s >= max(REQUEST_TIMEOUT_S, 2 * getattr(request.message, "max_wait_ms", 0) / 1000))


def _was_dropped(request: Request) -> bool:
    """Return whether a fault rule has left a request without a response, for which the broker may still wait."""
    return request.answer is None and bool(request.faults)


def _was_given_up(request: Request, following: Request) -> bool:
    """Return whether a broker has sent its next request, on a new connection, before it had a response."""
    is_overtaken = request.answer is None or following.time_ms < request.time_ms + 1000 * (request.duration_s or 0)
    return is_overtaken and following.sent.peer != request.sent.peer
