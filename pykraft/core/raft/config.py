"""`QuorumConfig`: the identity and the timeouts of a Raft node."""

from collections.abc import Mapping

import msgspec

from pykraft.core.raft.requests import FETCH_BYTES_MAX
from pykraft.core.raft.voter_set import Endpoint, RecordedVoters, ReplicaKey, VoterNode, VoterSet
from pykraft.errors import PykraftError
from pykraft.protocol.uuids import ZERO_UUID, Uuid

RECOVER_QUORUM = "stop all controllers and brokers, and run `pykraft log recover` on their data directories"
"""The recovery instruction in the error messages about a quorum that has lost its majority."""


class QuorumConfig(msgspec.Struct, frozen=True):
    """The identity and the timeouts of this node: Kafka's `controller.quorum.*` with Kafka's defaults.

    `endpoints` maps each controller listener to its host and port, and `other_endpoints` has the configured endpoints
    of other voters. `bootstrap` are further addresses for finding the leader. `recorded` are the voter sets in the log
    at kraft.version 1, which include directory ids and override the configured voters.

    With `rejects_non_voters`, Vote, BeginQuorumEpoch and EndQuorumEpoch from non-voters get INCONSISTENT_VOTER_SET, as
    in Kafka 3.4 to 3.7; 3.8 accepts them. With `pre_votes`, as in Kafka since 4.0, a node holds a pre-vote before it
    starts an epoch (KIP-996). With `limits_fetch_sizes`, as since 4.3, a leader keeps to the MaxBytes of a Fetch.
    """

    node_id: int
    cluster_id: str
    voters: tuple[int, ...]
    endpoints: dict[str, Endpoint] = {}
    other_endpoints: dict[int, dict[str, Endpoint]] = {}
    directory_id: Uuid = ZERO_UUID
    election_timeout_ms: int = 1000
    fetch_timeout_ms: int = 2000
    election_backoff_max_ms: int = 1000
    request_timeout_ms: int = 2000
    retry_backoff_ms: int = 20
    fetch_max_bytes: int = FETCH_BYTES_MAX
    fetch_snapshot_max_bytes: int = FETCH_BYTES_MAX
    limits_fetch_sizes: bool = False
    rejects_non_voters: bool = False
    pre_votes: bool = False
    recorded: tuple[RecordedVoters, ...] = ()
    bootstrap: tuple[Endpoint, ...] = ()

    @property
    def configured(self) -> VoterSet:
        """The static voter set (kraft.version 0). If this node has no configured voter address, `endpoints` is used."""
        as_configured = self.other_endpoints.get(self.node_id, {})
        has_address = any(port for _, port in as_configured.values())
        endpoints = {**self.other_endpoints, self.node_id: as_configured if has_address else self.endpoints}
        return VoterSet(VoterNode(ReplicaKey(voter), endpoints.get(voter, {})) for voter in self.voters)

    @property
    def listener(self) -> str:
        """The name of this node's first controller listener, which it uses to connect to other controllers."""
        return next(iter(self.endpoints), "")

    def address_among(self, endpoints: Mapping[str, Endpoint]) -> Endpoint | None:
        """Choose the endpoint at which to reach another controller: the one for this node's
        listener, else the first.
        """
        return endpoints.get(self.listener) or next(iter(endpoints.values()), None)

    @property
    def check_quorum_timeout_ms(self) -> int:
        """How long a leader waits for fetches from a majority before it resigns."""
        return self.fetch_timeout_ms * 3 // 2

    def successor_backoff_ms(self, successors: list[int]) -> int:
        """Return the election delay after EndQuorumEpoch, which grows with this node's position in `successors`."""
        limit = self.election_backoff_max_ms
        me = self.node_id
        position = successors.index(me) if me in successors else len(successors)
        if position == 0:
            return 0
        if position == len(successors):
            return limit
        return min(limit, (limit >> (len(successors) - 1)) << (position - 1))


class VoterSetError(PykraftError):
    """The configured voters are not supported, or are not those in quorum-state."""
