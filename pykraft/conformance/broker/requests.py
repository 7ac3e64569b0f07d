"""The requests between the broker under test and its controller, as the controller's journal has them."""

from collections import defaultdict, deque
from collections.abc import Iterator
from functools import partial
from typing import Any

from pykraft.faults.requests import api_key, match_requests
from pykraft.journal.journal import REQUESTS_KEPT_MAX, Journal
from pykraft.journal.request import Request
from pykraft.protocol.api import request_class
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.uuids import Uuid


class BrokerRequests:
    """Finds the requests of the broker's current incarnation, and leaves out those of the peer broker."""

    def __init__(self, journal: Journal, broker_id: int) -> None:
        self.past_topics: set[Uuid] = set()
        """The topics of cases that have ended."""
        self._journal = journal
        self._broker_id = broker_id
        self._by_api: defaultdict[int, deque[Request]] = defaultdict(partial(deque, maxlen=REQUESTS_KEPT_MAX))
        """The recent requests of the broker's current incarnation, indexed by API key for fast searches."""
        self._last_number = 0
        self._untaken = deque[Request](maxlen=REQUESTS_KEPT_MAX)

    def begin_incarnation(self) -> None:
        """Forget the requests recorded so far, so that searches find only those of the broker's new incarnation."""
        self._read_journal()
        self._by_api.clear()
        self._untaken.clear()

    def take_completed(self) -> list[Request]:
        """Return the requests of any sender that have ended since the last call, or since the incarnation began."""
        self._read_journal()
        completed: list[Request] = []
        for _ in range(len(self._untaken)):
            request = self._untaken.popleft()
            (self._untaken if request.duration_s is None else completed).append(request)
        return completed

    def _read_journal(self) -> None:
        for request in self._journal.after(self._last_number):
            self._last_number = request.number
            self._untaken.append(request)
            if request.is_readable:
                self._by_api[request.header.request_api_key].append(request)

    @property
    def latest(self) -> Request:
        """The latest request in the controller's journal, from any sender.

        Pass it as `after` to find only later ones.
        """
        return list(self._journal)[-1]

    def sent(self, api: str, after: Request | None = None, **fields: Any) -> list[Request]:
        """Return the requests of an API that have these `fields` and are later than `after`, oldest first."""
        return list(self.newest(api, after, **fields))[::-1]

    def newest(self, api: str, after: Request | None = None, **fields: Any) -> Iterator[Request]:
        """Yield the broker's matching requests of an API, newest first, so that a caller can stop early."""
        matches = match_requests(api, **self.filter(api), **fields)
        self._read_journal()
        for request in reversed(self._by_api[api_key(api)].copy()):
            if after is not None and request.number <= after.number:
                return
            if _is_decodable(request) and matches(request):
                yield request

    def filter(self, api: str) -> dict[str, Any]:
        """Return the options of a fault rule that select this broker's requests."""
        if api == "AlterPartition":
            return {"broker_id": self._broker_id, "when": self._is_of_this_case}
        has_id = "broker_id" in request_class(api_key(api)).__struct_fields__
        return {"broker_id": self._broker_id} if has_id else {"broker": self._broker_id} if api == "Fetch" else {}

    def _is_of_this_case(self, request: Request) -> bool:
        # Until the broker has applied the deletion of the previous case's topic, it may request ISR changes for it.
        return any(topic.topic_id not in self.past_topics for topic in request.message.topics)


def _is_decodable(request: Request) -> bool:
    try:
        return request.message is not None
    except ProtocolError:
        return False
