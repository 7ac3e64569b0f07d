"""Selects requests of a journal by API, broker, error and time."""

from collections.abc import Collection, Iterable, Iterator
from typing import Final, NamedTuple

from pykraft.journal.file import RESPONSE_LEFT_OUT, JournalError
from pykraft.journal.request import Request
from pykraft.protocol.errors import ProtocolError

ANY_ERROR: Final = "any"
"""Matches every error, a missing response, and a message that cannot be decoded."""


class Selection(NamedTuple):
    """Filters a journal's requests by API, broker, error and time. None matches anything; `until_ms` is exclusive."""

    apis: Collection[str] | None = None
    brokers: Collection[int] | None = None
    error: str | None = None
    since_ms: int | None = None
    until_ms: int | None = None

    def matches(self, request: Request) -> bool:
        """Return whether `request` meets the conditions."""
        if self.since_ms is not None and request.time_ms < self.since_ms:
            return False
        if self.until_ms is not None and request.time_ms >= self.until_ms:
            return False
        try:
            if self.apis is not None and request.api not in self.apis:
                return False
            if self.brokers is not None and request.broker not in self.brokers:
                return False
            if self.error == ANY_ERROR:
                return bool(request.errors) or request.answer is None
            return self.error is None or self.error in request.errors
        except ProtocolError:
            return self.error == ANY_ERROR


class Search:
    """Applies a selection to one or more journals, and notes what they cover.

    `candidates` counts the requests that pass all filters but that by error, and `matches` those that pass all.
    `first_gap` describes the first place at which entries are missing.
    """

    def __init__(self, selection: Selection) -> None:
        self.candidates = self.matches = 0
        self.first_gap: str | None = None
        self._selection = selection
        self._unseen_apis, self._unseen_brokers = {*(selection.apis or ())}, {*(selection.brokers or ())}

    def select(self, requests: Iterable[Request]) -> Iterator[Request]:
        """Yield the requests that match."""
        selection, without_error = self._selection, self._selection._replace(error=None)
        for request in requests:
            is_match = selection.matches(request)
            if not is_match and (selection.error is None or not without_error.matches(request)):
                continue
            self.candidates += 1
            if (request.unanswered or "").endswith(RESPONSE_LEFT_OUT):
                self.add_gap(f"request {request.number}: {request.unanswered}")
            if (self._unseen_apis or self._unseen_brokers) and request.is_readable:
                self._unseen_apis.discard(request.api)
                self._unseen_brokers -= {request.broker}
            if is_match:
                self.matches += 1
                yield request

    def add_gap(self, text: str) -> None:
        """Note that entries are missing."""
        self.first_gap = self.first_gap or text

    def require_candidates(self) -> None:
        """Raise JournalError if there was no request to look at."""
        if not self.candidates:
            is_filtered = self._selection._replace(error=None) != Selection()
            raise JournalError(
                "no request matches the filters: `pykraft journal stats` without them lists the brokers and APIs"
                if is_filtered
                else "no request was recorded"
            )

    def require_proof(self, failure: str) -> None:
        """Raise JournalError, beginning with `failure`, unless all that the selection names was there to check."""
        self.require_candidates()
        unseen = [*sorted(self._unseen_apis), *(f"broker {each}" for each in sorted(self._unseen_brokers))]
        if unseen or not self.matches:
            raise JournalError(f"{failure}: no request matches {unseen[0] if unseen else 'the error'}")
        self.require_no_gap(failure)

    def require_no_gap(self, failure: str) -> None:
        """Raise JournalError, beginning with `failure`, if entries are missing."""
        if self.first_gap is not None:
            raise JournalError(f"{failure}: {self.first_gap}")
