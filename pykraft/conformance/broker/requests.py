"""The requests between the broker under test and its controller, as the controller's journal has them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from pykraft.faults.requests import api_key, match_requests
from pykraft.journal.journal import Journal
from pykraft.journal.request import Request
from pykraft.protocol.api import request_class
from pykraft.protocol.uuids import Uuid


class BrokerRequests:
    """Finds the requests of the broker's current incarnation, and leaves out those of the peer broker."""

    def __init__(self, journal: Journal, broker_id: int) -> None:
        self.past_topics: set[Uuid] = set()
        """The topics of cases that have ended."""
        self._journal = journal
        self._broker_id = broker_id
        self._before = 0
        """The number of the last request before the current incarnation."""

    def begin_incarnation(self) -> None:
        """Ignore all requests so far."""
        self._before = max((each.number for each in self._journal), default=0)

    @property
    def latest(self) -> Request:
        """The latest request of any sender, as a value for `after`."""
        return list(self._journal)[-1]

    def sent(self, api: str, after: Request | None = None, **fields: Any) -> list[Request]:
        """Return the requests of an API that have these `fields` and are later than `after`, oldest first."""
        return list(self.newest(api, after, **fields))[::-1]

    def newest(self, api: str, after: Request | None = None, **fields: Any) -> Iterator[Request]:
        """Yield the requests of `sent`, newest first, so that a caller can stop early."""
        matches = match_requests(api, **self.filter(api), **fields)
        number = self._before if after is None else after.number
        for each in reversed(list(self._journal)):
            if each.number <= number:
                return
            if each.is_readable and matches(each):
                yield each

    def filter(self, api: str) -> dict[str, Any]:
        """Return the options of a fault rule that select this broker's requests."""
        if api == "AlterPartition":
            return {"broker_id": self._broker_id, "when": self._is_of_this_case}
        has_id = "broker_id" in request_class(api_key(api)).__struct_fields__
        return {"broker_id": self._broker_id} if has_id else {"broker": self._broker_id} if api == "Fetch" else {}

    def _is_of_this_case(self, request: Request) -> bool:
        # Until the broker has applied the deletion of the previous case's topic, it may request ISR changes for it.
        return any(topic.topic_id not in self.past_topics for topic in request.message.topics)
