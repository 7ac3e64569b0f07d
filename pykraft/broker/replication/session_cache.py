"""The fetch sessions of a broker, by id; no IO. Sources: FetchManager and FetchSessionCache in FetchSession.scala."""

from random import Random
from typing import Final

from pykraft.broker.replication.fetch_session import FetchSession
from pykraft.broker.replication.partition_read import TOPIC_IDS_SINCE, Fetcher
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_request import FetchRequestData

NEW_SESSION: Final = 0
NO_SESSION: Final = -1
"""The session epoch of a full Fetch that wants no session."""
EVICTION_AGE_S: Final = 120.0
_INT32_MAX: Final = 2**31 - 1


def next_epoch(epoch: int) -> int:
    """Return the session epoch of the request after one with `epoch`."""
    return epoch % _INT32_MAX + 1


class FetchSessionCache:
    """Keeps up to `slots` sessions for one incarnation of a broker."""

    def __init__(self, replicas: ReplicaManager, slots: int, rng: Random) -> None:
        self.sessions: dict[int, FetchSession] = {}
        self._replicas, self._slots, self._random = replicas, slots, rng
        self._of_followers: dict[tuple[int, str | None], FetchSession] = {}

    def open(self, request: FetchRequestData, fetcher: Fetcher, client_id: str | None = None) -> FetchSession:
        """Find or create a request's fetch session, and apply the request's changes to it.

        If the session's id is 0, it is not cached, and the caller must close it. Raises ApiError for a fetch session
        error.
        """
        session = self.sessions.get(request.session_id)
        if request.session_epoch in (NEW_SESSION, NO_SESSION):
            self.remove(session)
            session = FetchSession(self._replicas, fetcher)
            session.update(request)
            if request.session_epoch == NEW_SESSION:
                self._add(session, client_id)
            return session
        if session is None:
            raise ApiError(ErrorCode.FETCH_SESSION_ID_NOT_FOUND, f"There is no fetch session {request.session_id}.")
        if session.epoch != request.session_epoch:
            raise ApiError(ErrorCode.INVALID_FETCH_SESSION_EPOCH, f"The session expects the epoch {session.epoch}.")
        if (session.fetcher.version >= TOPIC_IDS_SINCE) != (fetcher.version >= TOPIC_IDS_SINCE):
            raise ApiError(ErrorCode.FETCH_SESSION_TOPIC_ID_ERROR, "A session has either topic names or topic ids.")
        session.epoch = next_epoch(session.epoch)
        session.update(request)
        if not len(session):  # As in Kafka, the request still gets the partitions that it both lists and forgets.
            self.remove(session)
            session = FetchSession(self._replicas, fetcher)
            session.update(request)
        return session

    def _add(self, session: FetchSession, client_id: str | None) -> None:
        if (follower_id := session.fetcher.follower_id) >= 0:
            self.remove(self._of_followers.pop((follower_id, client_id), None))  # From before the follower's restart.
        if len(self.sessions) >= self._slots:
            self.remove(self._evictable(session))
        if len(self.sessions) < self._slots:
            while not session.id or session.id in self.sessions:
                session.id = self._random.randint(1, _INT32_MAX)
            session.epoch, self.sessions[session.id] = next_epoch(NEW_SESSION), session
            if follower_id >= 0:
                self._of_followers = {key: each for key, each in self._of_followers.items() if each.id}
                self._of_followers[follower_id, client_id] = session

    def _evictable(self, new: FetchSession) -> FetchSession | None:
        """Return a session to evict for `new`: a stale one, else one of lower priority, else None.

        A follower's session can evict a consumer's. Within each kind, a larger session can evict a smaller one that is
        older than EVICTION_AGE_S.
        """
        old_s = self._replicas.now_s() - EVICTION_AGE_S
        oldest = min(self.sessions.values(), key=lambda each: each.presence.seen_s, default=None)
        if oldest is None or oldest.presence.seen_s < old_s:
            return oldest
        candidates = (
            each
            for each in self.sessions.values()
            if _value(each) < _value(new) and (each.created_s < old_s or _value(each)[0] < _value(new)[0])
        )
        return min(candidates, key=_value, default=None)

    def remove(self, session: FetchSession | None) -> None:
        """End a session, if it is in the cache."""
        if session is not None and self.sessions.pop(session.id, None) is not None:
            session.close()


def _value(session: FetchSession) -> tuple[bool, int]:
    return session.fetcher.follower_id >= 0, len(session)
