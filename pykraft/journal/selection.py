"""Selects requests of a journal by API, broker, error and time."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final, NamedTuple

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
