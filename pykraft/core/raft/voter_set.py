"""The voter set with the endpoints of its voters, and its history in the log from kraft.version 1 on (KIP-853).

Source: raft/src/main/java/org/apache/kafka/raft/VoterSet.java, `internals/VoterSetHistory.java`.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

import msgspec

from pykraft.protocol.messages import voters_record
from pykraft.protocol.messages.kraft_version_record import KRaftVersionRecord
from pykraft.protocol.messages.voters_record import VotersRecord
from pykraft.protocol.uuids import ZERO_UUID, Uuid, uuid_to_text

KRAFT_VERSION: Final = 5
KRAFT_VOTERS: Final = 6
"""The control record type of VotersRecord. `KRAFT_VERSION` is that of KRaftVersionRecord."""
RECORDED: Final = 1
"""kraft.version 1, at which the voter set is recorded in the log. At version 0 it is configured statically."""
_RECORD_VERSION: Final = 0

type Endpoint = tuple[str, int]
"""Host and port."""


class ReplicaKey(NamedTuple):
    """Identifies a replica by its node id and its metadata log's directory id, which is zero if unknown."""

    id: int
    directory_id: Uuid = ZERO_UUID

    def __str__(self) -> str:
        return f"{self.id}-{uuid_to_text(self.directory_id)}"


class VoterNode(msgspec.Struct, frozen=True):
    """A voter, its endpoints by listener, and the lowest and highest kraft.version that it supports."""

    key: ReplicaKey
    endpoints: Mapping[str, Endpoint] = {}
    kraft_versions: tuple[int, int] = (0, RECORDED)


class VoterSet:
    """Voters by node id. Immutable: `plus` and `minus` return a new set."""

    def __init__(self, nodes: Iterable[VoterNode]) -> None:
        self._nodes = {node.key.id: node for node in nodes}
        self.ids = tuple(self._nodes)
        """The node ids."""

    def __len__(self) -> int:
        return len(self._nodes)

    def __iter__(self) -> Iterator[VoterNode]:
        return iter(self._nodes.values())

    def __eq__(self, other: object) -> bool:
        return isinstance(other, VoterSet) and self._nodes == other._nodes

    def __hash__(self) -> int:
        return hash(frozenset(self._nodes))

    def __str__(self) -> str:
        return ", ".join(str(node.key) for node in self)

    def get(self, node_id: int) -> VoterNode | None:
        """The voter with this node id, whatever its directory."""
        return self._nodes.get(node_id)

    def has(self, key: ReplicaKey) -> bool:
        """Return whether a replica is a voter. A static voter has no directory id, and matches by node id alone."""
        voter = self._nodes.get(key.id)
        return voter is not None and voter.key.directory_id in (ZERO_UUID, key.directory_id)

    def plus(self, node: VoterNode) -> VoterSet:
        """Return the set with a voter added, replacing any voter with the same node id."""
        return VoterSet([*(each for each in self if each.key.id != node.key.id), node])

    def minus(self, node_id: int) -> VoterSet:
        return VoterSet(each for each in self if each.key.id != node_id)

    @classmethod
    def decode(cls, value: bytes) -> VoterSet:
        """Decode the value of a KRaftVoters record. Raises DecodeError."""
        return cls(
            VoterNode(
                ReplicaKey(voter.voter_id, voter.voter_directory_id),
                {each.name: (each.host, each.port) for each in voter.endpoints},
                (voter.kraft_version_feature.min_supported_version, voter.kraft_version_feature.max_supported_version),
            )
            for voter in VotersRecord.decode(value, _RECORD_VERSION).voters
        )

    def control_records(self) -> tuple[tuple[int, bytes], ...]:
        """Return the control records (type, value) of this set: KRaftVersion, then KRaftVoters."""
        m = voters_record
        record = VotersRecord(
            version=_RECORD_VERSION,
            voters=[
                m.Voter(
                    voter_id=node.key.id,
                    voter_directory_id=node.key.directory_id,
                    endpoints=[m.Endpoint(name, host, port) for name, (host, port) in node.endpoints.items()],
                    kraft_version_feature=m.KRaftVersionFeature(*node.kraft_versions),
                )
                for node in self
            ],
        )
        version = KRaftVersionRecord(version=_RECORD_VERSION, kraft_version=RECORDED)
        return (KRAFT_VERSION, version.encode(_RECORD_VERSION)), (KRAFT_VOTERS, record.encode(_RECORD_VERSION))


class RecordedVoters(NamedTuple):
    """The voter set that applies from `offset` on. The offset is -1 for the initial voters of a new log."""

    offset: int
    voters: VoterSet


class VoterHistory:
    """The history of the voter sets in a log. The latest takes effect when it is written, before its commit."""

    def __init__(self, entries: Iterable[RecordedVoters] = ()) -> None:
        self._entries = list(entries)

    @property
    def latest(self) -> RecordedVoters | None:
        return self._entries[-1] if self._entries else None

    def missing_records(self, leader: VoterNode) -> tuple[tuple[int, bytes], ...]:
        """Return the control records that a new leader must write if the log's voter set is missing or outdated.

        They have the leader's current endpoints. That also corrects the initial set, in which `kafka-storage.sh format`
        writes `localhost` for a listener without a host.
        """
        if self.latest is None:
            return ()
        offset, voters = self.latest
        is_outdated = voters.has(leader.key) and voters.get(leader.key.id) != leader
        current = voters.plus(leader) if is_outdated else voters
        if offset < 0:
            return current.control_records()
        return current.control_records()[1:] if is_outdated else ()

    def names_others(self, node_id: int) -> bool:
        """Return whether any voter set in the log's history has a voter other than `node_id`."""
        return any(each.voters.ids != (node_id,) for each in self._entries)

    def before(self, offset: int) -> VoterSet | None:
        """Return the last voter set recorded before `offset`, or None."""
        return next((each.voters for each in reversed(self._entries) if each.offset < offset), None)

    def written(self, end_offset: int, added: Sequence[RecordedVoters]) -> bool:
        """Record the new log end offset and the appended voter sets; return whether the latest set may have changed."""
        if not added and (not self._entries or self._entries[-1].offset < end_offset):
            return False
        self._entries = [each for each in self._entries if each.offset < end_offset]
        self._entries += [each for each in added if each not in self._entries]
        self._entries.sort(key=lambda each: each.offset)
        return True
