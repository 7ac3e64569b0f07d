"""Notices the APIs to which a controller never responds, so that not every case waits for their timeout."""

from collections import Counter
from typing import Any, Final

import trio

from pykraft.conformance.case import FailedError, SkippedError
from pykraft.conformance.wire import WireConnection, unanswered
from pykraft.protocol.api import api_name
from pykraft.protocol.message import Message

UNANSWERED_MAX: Final = 3
"""After this many timeouts of an API that never got a response, the suite stops sending it."""


class Silence:
    """Sends requests, and counts by API those that time out."""

    def __init__(self) -> None:
        self.answered: set[int] = set()
        """The APIs that got a response."""
        self.causes: set[str | None] = set()
        """The failure causes of the cases so far, such as `Fetch gets no response`."""
        self.last_answered: int | None = None
        self.first_lost: int | None = None
        """The API of the first request after the last response that has got none."""
        self._unanswered = Counter[int]()

    async def send(self, connection: WireConnection, request: Message, version: int) -> Any:
        """Send a request and return the response. Raises FailedError."""
        key = request.API_KEY

        try:
            response = await connection.send(request, version)
        except FailedError:
            self._unanswered[key] += connection.has_timed_out
            self.first_lost = key if self.first_lost is None else self.first_lost
            raise
        except trio.Cancelled:
            self._unanswered[key] += 1
            raise
        self.answered.add(key)
        self.last_answered, self.first_lost = key, None
        return response

    def is_silent(self, key: int) -> bool:
        """Return whether an API has never got a response, and has timed out at least UNANSWERED_MAX times."""
        return key not in self.answered and self._unanswered[key] >= UNANSWERED_MAX

    def require_response(self, key: int) -> None:
        """Raise SkippedError if the API never responds and an earlier case has already failed because of that."""
        if self.is_silent(key) and unanswered(key) in self.causes:
            raise SkippedError(f"needs {api_name(key)}, which gets no response", cause=unanswered(key))
