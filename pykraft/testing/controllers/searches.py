"""Finds the requests, events and metadata states that a test waits for, and builds the errors for timeouts."""

import dataclasses
import threading
from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from pykraft.common.polling import is_true
from pykraft.core.image.detached import detached
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.faults.changes import Changes
from pykraft.faults.errors import FaultError, check_broker_id, not_a_broker, unknown
from pykraft.faults.migration import state_named
from pykraft.faults.requests import Match, check_function, error_named
from pykraft.journal.request import Request
from pykraft.journal.selection import ANY_ERROR, Selection
from pykraft.protocol.api import api_name
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.server.events import EVENTS
from pykraft.testing.controllers.history import FROM_THE_LOG, Mark
from pykraft.testing.controllers.state import HandleState
from pykraft.testing.errors import IncompleteSearchError, WaitTimeoutError

SEEN_SHOWN_MAX: Final = 20


class RequestSearch:
    """Finds requests in a handle's journal. Raises FaultError for a wrong `since`, `error` or broker."""

    def __init__(
        self, state: HandleState, match: Match, since: Mark | str | None, error: str | ErrorCode | None
    ) -> None:
        self._journal = state.journal
        self._scope = state.rules.scope
        self._match = dataclasses.replace(match.within(self._scope), scope=None)
        self._has_mark = since is not None
        self._history = state.history
        self._after = state.history.resolve(since).last_request
        self._error = None if error is None else ANY_ERROR if error == ANY_ERROR else error_named(error).name
        self._found: list[Request] = []
        self._decided = self._after
        """The number of the last request that needs no further check. All matches up to it are in `_found`."""
        self._missed: str | None = None
        """Why a wait may have missed a match, if it may."""

    def so_far(self) -> list[Request]:
        """Return the matching requests. Raises IncompleteSearchError if the journal may have dropped one."""
        found = [each for each in self._journal.after(self._after) if self._matches(each)]
        return self._complete(found, self._dropped(self._after))

    def handled(self, count: int) -> list[Request]:
        """Return the first `count` matching requests that have been handled, or an empty list if there are fewer.

        Raises IncompleteSearchError if an earlier match may have been dropped before this search saw it.
        """
        found = self._handled(count)
        return self._complete(found, self._missed) if len(found) == count else []

    def _complete(self, found: list[Request], dropped: str | None) -> list[Request]:
        if dropped:
            raise _incomplete(dropped, found, has_mark=self._has_mark)
        return found

    def timeout(self, count: int, timeout_s: float) -> WaitTimeoutError:
        """Return the error for an expired wait, with a summary of the requests that arrived instead."""
        match = self._match
        wanted = {"broker": match.broker, "version": match.version, "client_id": match.client_id, "error": self._error}
        filters = [f"{name}={value!r}" for name, value in {**wanted, **match.fields}.items() if value is not None]
        subject = f"{self._api}{' '.join(filters)}".strip()
        seen = (self._summary(each) for each in self._journal.after(self._after))
        error = _timeout("request", subject, len(self._handled(count)), count, timeout_s, self._has_mark, seen)
        return WaitTimeoutError("; ".join(filter(None, [str(error), self._missed])))

    def _dropped(self, after: int) -> str | None:
        if self._has_mark and after < self._history.last_reset.last_request:
            return "reset() has dropped requests"
        has_dropped = self._journal.has_dropped(self._match.api, after, self._match.client_id)
        return f"the journal has dropped older {self._api}requests" if has_dropped else None

    @property
    def _api(self) -> str:
        return "" if self._match.api is None else f"{api_name(self._match.api)} "

    def _summary(self, request: Request) -> str:
        if self._scope is not None and request.is_readable and not self._scope.includes(request, None, None):
            return "among controllers or at a standby"
        return request.summary

    def _handled(self, count: int) -> list[Request]:
        found = self._found.copy()
        is_final = self._match.when is None  # A predicate's result may change.
        unseen = self._journal.after(self._decided)
        self._missed = self._missed or self._dropped(self._decided)
        for request in unseen:
            if len(found) == count:
                break
            if request.duration_s is None:
                is_final = is_final and not self._may_match(request)
            elif self._matches(request):
                found.append(request)
            if is_final:
                self._found += found[len(self._found) :]
                self._decided = request.number
        return found

    def _may_match(self, request: Request) -> bool:
        return request.is_readable and self._match.api in (None, request.header.request_api_key)

    def _matches(self, request: Request) -> bool:
        match, error = self._match, self._error
        if not self._may_match(request) or (error is not None and request.duration_s is None):
            return False
        if self._scope is not None and not self._scope.includes(request, match.api, match.broker, standbys=bool(error)):
            return False
        try:
            return match(request) and Selection(error=error).matches(request)
        except ProtocolError:  # A request that cannot be decoded has no fields.
            return False


class EventSearch:
    """Finds events in a handle's timeline. Raises FaultError for a name, field or value that no event can have."""

    def __init__(
        self, state: HandleState, event: str | None, since: Mark | str | None, fields: Mapping[str, object]
    ) -> None:
        self._timeline = state.timeline
        self._has_mark = since is not None
        self._history = state.history
        self._after = state.history.resolve(since).last_event
        self._name = event
        voters = frozenset() if state.rules.scope is None else state.rules.scope.voters
        self._fields = _event_fields(event, fields, voters)

    def so_far(self) -> list[dict[str, object]]:
        """Return the matching events. Raises IncompleteSearchError if the timeline may have dropped one."""
        found = self._matches()
        if dropped := self._dropped():
            raise _incomplete(dropped, found, has_mark=self._has_mark)
        return found

    def first(self, count: int) -> list[dict[str, object]]:
        """Return the first `count` matching events, or an empty list if there are fewer."""
        found = self._matches()
        return found[:count] if len(found) >= count else []

    def timeout(self, count: int, timeout_s: float) -> WaitTimeoutError:
        """Build the timeout error for a wait, listing the events that did occur and why any broker was refused."""
        events = self._timeline.after(self._after)
        filters = [self._name or "", *(f"{name}={value!r}" for name, value in self._fields.items())]
        seen = (
            f"{each['event']} of broker {each['broker_id']}" if "broker_id" in each else str(each["event"])
            for each in events
        )
        error = _timeout(
            "event", " ".join(filters).strip(), len(self._matches()), count, timeout_s, self._has_mark, seen
        )
        reasons = (
            f"broker {each['broker_id']} was refused: {each['reason']}"
            for each in events
            if each["event"] == "broker_refused"
        )
        return WaitTimeoutError("; ".join(filter(None, [str(error), *dict.fromkeys(reasons), self._dropped()])))

    def _dropped(self) -> str | None:
        if self._has_mark and self._after < self._history.last_reset.last_event:
            return "reset() has dropped events"
        return "older events have been dropped" if self._timeline.has_dropped(self._name, self._after) else None

    def _matches(self) -> list[dict[str, object]]:
        return [
            each
            for each in self._timeline.after(self._after)
            if self._name in (None, each["event"]) and self._fields.items() <= each.items()
        ]


def _event_fields(event: str | None, given: Mapping[str, object], voters: frozenset[int]) -> dict[str, object]:
    """Validate the filters of an event search, and return them under the events' field names. Raises FaultError.

    `voters` has the node ids of a quorum, whose events can also be filtered by `node_id`.
    """
    if event is not None and event not in [*EVENTS]:
        raise unknown("event", event, EVENTS)
    known = [name for each in (EVENTS if event is None else [event]) for name in EVENTS[each].fields]
    if voters and event not in FROM_THE_LOG:
        known.append("node_id")
    if "broker" in given and "broker_id" in given:
        raise FaultError("broker and broker_id are the same field: give one of them")
    fields = {}
    for word, value in given.items():
        name = "broker_id" if word == "broker" else word
        if name not in known:
            raise unknown(f"option or field of {event or 'any event'}", word, [*known, "timeout_s", "since", "count"])
        if type(value) in (bool, int, float, str, list, tuple, set, type(None)) or hasattr(value, "broker_id"):
            _check_event_value(name, word, value, voters)
        fields[name] = value
    return fields


def _check_event_value(name: str, word: str, value: object, voters: frozenset[int]) -> None:
    if name == "broker_id":
        check_broker_id(value, word)
        if value in voters:
            raise not_a_broker(value, voters)
    elif name in ("state", "previous"):
        state_named(str(value))
    elif name in ("node_id", "epoch") and not isinstance(value, int):
        raise FaultError(f"{word}={value!r}: give a whole number")


def _incomplete(dropped: str, found: list[Any], *, has_mark: bool) -> IncompleteSearchError:
    if has_mark:
        return IncompleteSearchError(
            f"{dropped} since this mark, so the result would be incomplete: take a later mark", found
        )
    return IncompleteSearchError(
        f"{dropped}, so the result would be incomplete: take a mark, and pass it as since", found
    )


def _timeout(
    kind: str, subject: str, found: int, count: int, timeout_s: float, has_mark: bool, seen: Iterable[str]
) -> WaitTimeoutError:
    amount = f"no {kind}" if count == 1 else f"only {found} of {count} {kind}s"
    counts = Counter(seen).most_common(SEEN_SHOWN_MAX)
    instead = ", ".join(f"{number} {what}" for what, number in counts) or f"no {kind}s"
    since = "since the mark " if has_mark else ""
    return WaitTimeoutError(f"{f'{amount} {subject}'.strip()} within {timeout_s} s; {since}there were {instead}")


class ImageCondition[T]:
    """Evaluates the predicate of `Handle.wait` on committed metadata images, in the controllers' threads.

    Evaluation stops once the predicate is true, or raises an error other than KeyError.
    """

    def __init__(self, condition: Callable[[MetadataImage], T]) -> None:
        check_function("condition", condition)
        self.changes = Changes()
        self._condition = condition
        self._lock = threading.Lock()
        self._results: list[T] = []
        self._error: BaseException | None = None
        self._missing: KeyError | None = None
        self._image = "no controller is active"

    @property
    def is_decided(self) -> bool:
        return bool(self._results) or self._error is not None

    def evaluate(self, image: MetadataImage) -> None:
        """Call the condition with an image, unless it has already been true or has raised an error."""
        with self._lock:
            if self.is_decided:
                return
            self._image, self._missing = repr(image), None
            try:
                result: Any = self._condition(image)
                if not is_true(result, FaultError):
                    return
                self._results.append(detached(result))
            except KeyError as error:
                self._missing = error
                return
            except BaseException as error:  # pytest.fail() is no Exception, and must not end the controller.
                self._error = error
        self.changes.notify()

    def result(self, timeout_s: float) -> T:
        """Return the condition's first true result.

        Raises the condition's error, or WaitTimeoutError if the condition has not been true.
        """
        if self._error is not None:
            raise self._error
        if self._results:
            return self._results[0]
        missing = "" if self._missing is None else f", but raised {type(self._missing).__name__}: {self._missing}"
        raise WaitTimeoutError(
            f"the condition was not true within {timeout_s} s{missing}; now {self._image}"
        ) from self._missing
