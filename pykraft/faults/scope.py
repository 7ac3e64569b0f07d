"""Filters the requests that cluster-wide fault rules and waits see, so that a quorum looks like one controller."""

from dataclasses import dataclass, field
from typing import Final

from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey

ELECTIONS: Final = frozenset({ApiKey.VOTE, ApiKey.BEGIN_QUORUM_EPOCH, ApiKey.END_QUORUM_EPOCH})
"""The APIs that a controller receives while it is not active."""
ONLY_AMONG_VOTERS: Final = ELECTIONS | {ApiKey.CONTROLLER_REGISTRATION, ApiKey.UPDATE_RAFT_VOTER}
AMONG_VOTERS: Final = ONLY_AMONG_VOTERS | {ApiKey.FETCH, ApiKey.FETCH_SNAPSHOT, ApiKey.API_VERSIONS}
"""The APIs with which the controllers of a quorum elect a leader, replicate the log and register with the leader."""


@dataclass(slots=True, eq=False)
class Scope:
    """Decides which requests a cluster-wide fault rule or request search sees.

    `voters` has the controllers' ids, and `broker_apis` has the keys of the APIs that the cluster's brokers serve.
    """

    voters: frozenset[int]
    broker_apis: set[int] = field(default_factory=set)

    def includes(self, request: Request, api: ApiKey | None, broker: int | None, *, standbys: bool = False) -> bool:
        """Return whether a cluster-wide rule or search for this `api` and `broker` should see the request.

        Without this filter, a replica's Fetch, or a heartbeat that a standby rejects anyway, would use up a rule or end
        a wait that is meant for the active controller. With `standbys`, the requests that a standby received count too.
        """
        if request.node_id is not None and request.node_id not in self.voters:
            return True
        name, _, sender = (request.client_id or "").rpartition("-")
        if name == "raft-client" and sender in map(str, self.voters):
            is_wanted = api in ONLY_AMONG_VOTERS or broker in self.voters
            if not (is_wanted and request.sent.is_incoming):  # The receiver has each request too.
                return False
        elif api in self.broker_apis:
            return False
        return standbys or not request.at_standby or api in ELECTIONS
