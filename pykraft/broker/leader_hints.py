"""The current leaders that Produce and Fetch responses name, so that clients need no Metadata request (KIP-951)."""

from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.protocol.errors import ErrorCode

_LEADER_ERRORS: Final = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.FENCED_LEADER_EPOCH)


class LeaderHints:
    """Looks up the current partition leaders to report in one Produce or Fetch response (KIP-951).

    `endpoints` collects (id, host, port, rack) of those leaders that are unfenced and have the client's listener.
    """

    def __init__(self, context: ClientContext) -> None:
        self.endpoints: set[tuple[int, str, int, str | None]] = set()
        self._services, self._listener = context.services, context.requester.listener

    def leader(self, topic: str, index: int, error: int) -> tuple[int, int]:
        """Return a partition's leader id and leader epoch if `error` is a leadership error, else (-1, -1)."""
        services = self._services
        state = services.replicas.state_of(topic, index) if error in _LEADER_ERRORS else None
        if state is None:
            return -1, -1
        leader = services.image.brokers.get(state.leader)
        if leader and not leader.fenced and (endpoint := leader.listener(self._listener)):
            self.endpoints.add((leader.id, endpoint.host, endpoint.port, leader.rack))
        return state.leader, state.leader_epoch
