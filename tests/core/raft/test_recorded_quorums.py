"""Replays recorded Kafka elections: pykraft's nodes must send the same requests and responses.

A node's clock stands still, and jumps to its next timeout when the recorded node acts by itself. Its log is inferred
from the recorded messages. Fetches are compared only by error, leader and divergence, because not all of them were
recorded.
"""

import json
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec
import pytest

from pykraft.core.raft.events import (
    AppendControlRecords,
    AppendFetched,
    Effect,
    Event,
    LogFlushed,
    PersistQuorumState,
    Reply,
    ReplyFetch,
    RequestFailed,
    RequestReceived,
    ResignRequested,
    ResponseReceived,
    SendRequest,
    Started,
    Tick,
    TruncateLog,
)
from pykraft.core.raft.requests import is_pre_vote
from pykraft.core.raft.roles import Role
from pykraft.core.raft.voter_set import RecordedVoters, ReplicaKey, VoterNode, VoterSet
from pykraft.protocol.frame import decode_request, decode_response
from pykraft.protocol.message import Message
from pykraft.protocol.messages.end_quorum_epoch_request import EndQuorumEpochRequestData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.messages.vote_request import VoteRequestData
from tests.core.raft.quorum_samples import FactLog, node

RECORDINGS: Final = Path(__file__).parents[2] / "data/quorums"
NODES: Final = (3000, 3001, 3002)
LISTENER: Final = "CONTROLLER"
TIMEOUT_MS: Final = 1_000_000
PRE_VOTES_SINCE: Final = "4.4"
"""The first of the recorded releases that uses pre-votes."""
RELEASES: Final = {
    "3.9.1": ("3.9", "3.9", "3.9"),
    "4.4.0": ("4.4", "4.4", "4.4"),
    "mixed": ("3.4", "3.9", "4.4"),
    "dynamic-3.9.1": ("3.9", "3.9", "3.9"),
    "dynamic-4.4.0": ("4.4", "4.4", "4.4"),
}

RESIGNATION: Final = "a follower whose leader has resigned wants an election; in Kafka it refuses (KAFKA-20895)"
DIFFERENCES: Final = {
    ("4.4.0", 33): RESIGNATION,
    (
        "dynamic-3.9.1",
        78,
    ): "it was removed, but no recorded Fetch says that this is committed: ours stands for election",
    ("dynamic-4.4.0", 28): "ours begins the epoch at once when it has the votes, Kafka's a moment later",
    ("dynamic-4.4.0", 60): RESIGNATION,
}
"""The reason for each known difference from Kafka, by recording and row number."""


class Row(NamedTuple):
    """One event in a recording of a Kafka quorum, usually a request or response.

    A row with neither `request` nor `end_offset` is a restart of `sender`. A row with `end_offset` means that the
    leader `sender` appends records up to that offset, including the voter sets in `voters`.
    """

    sender: int
    to: int = -1
    version: int = -1
    request: Any = None
    response: Any = None
    end_offset: int = -1
    voters: tuple[RecordedVoters, ...] = ()


def rows(name: str) -> Iterator[Row]:
    """Yield the events of a recording in order, with separate rows for a request and its response."""
    pending: dict[tuple[int, int, int], Message] = {}
    for line in (RECORDINGS / f"{name}.jsonl").read_text().splitlines():
        row = json.loads(line)
        if "restarts" in row:
            yield Row(row["restarts"])
            continue
        if "voters" in row:
            voters = RecordedVoters(row["offset"], VoterSet.decode(bytes.fromhex(row["value"])))
            yield Row(row["voters"], end_offset=row["offset"] + 1, voters=(voters,))
            continue
        if "writes" in row:
            yield Row(row["writes"], end_offset=row["end_offset"])
            continue
        frame, key, version = bytes.fromhex(row["frame"]), row["api_key"], row["api_version"]
        if row["direction"] == "request":
            header, _, request = decode_request(frame)
            pending[row["from"], row["to"], header.correlation_id] = request
            yield Row(row["from"], row["to"], version, request)
        else:
            response_header, _, response = decode_response(frame, key, version)
            request = pending.pop((row["from"], row["to"], response_header.correlation_id))
            yield Row(row["from"], row["to"], version, request, response)


class Replayed:
    """A pykraft `RaftNode` that takes the place of a recorded Kafka voter."""

    def __init__(self, node_id: int, releases: dict[int, str], facts: dict[str, Any]) -> None:
        release = releases[node_id]
        self._old_nodes = {each for each in NODES if releases[each] != PRE_VOTES_SINCE}
        self._config = {
            "node_id": node_id,
            "voters": NODES,
            "pre_votes": release == PRE_VOTES_SINCE,
            "rejects_non_voters": release == "3.4",
            "election_timeout_ms": TIMEOUT_MS,
            "fetch_timeout_ms": TIMEOUT_MS,
            "request_timeout_ms": TIMEOUT_MS,
            "recorded": (),
            **facts,
        }
        self.log = FactLog()
        self._state: Any = None
        self._now_ms = 0
        self.start()

    def start(self) -> None:
        self._node = node(self.log, self._state, **self._config)
        self._sent: list[SendRequest] = []
        self._step(Started())

    def log_ends(self, offset: int, epoch: int) -> None:
        """Truncate or extend the log to the end offset that the recorded node has reported."""
        self.log.truncate(offset)
        self.log.append(epoch, offset - self.log.end_offset)

    def writes(self, end_offset: int, voters: tuple[RecordedVoters, ...]) -> None:
        """Extend the log to `end_offset`, with the voter sets that the recorded node wrote."""
        self.log_ends(max(end_offset, self.log.end_offset), self.log.last_epoch)
        self._config["recorded"] += voters
        self._step(LogFlushed(self.log.end_offset, voters))

    def is_in_epoch(self, epoch: int) -> None:
        """Fire the next timeout if this node has resigned as leader, is no longer a voter, and is behind `epoch`."""
        if self._node.role is Role.RESIGNED and not self._node.is_voter and epoch > self._node.epoch:
            self._end_time()

    def _end_time(self) -> None:
        assert self._node.deadline_ms is not None
        self._now_ms = max(self._now_ms, self._node.deadline_ms)
        self._step(Tick())

    def sends(self, to: int, request: Message) -> Message | None:
        """Return the latest request of the same kind as `request` that this node has sent to node `to`.

        Fire timeouts, or resign for EndQuorumEpoch, to make the node send one. Return None if it still does not.
        """
        if isinstance(request, EndQuorumEpochRequestData) and self._node.role is Role.LEADER:
            self._step(ResignRequested(self._node.epoch))
        for _ in range(4):
            for sent in reversed(self._sent):
                if sent.voter_id == to and _kind(sent.request) == _kind(request):
                    return sent.request
            self._end_time()
        return None

    def hears(self, sender: int, request: Message, response: Any) -> None:
        """Deliver a recorded response to the matching pending request.

        A pending Fetch matches regardless of its destination, because nodes look for the leader at random.
        """
        for sent in reversed(self._sent):
            is_fetch = isinstance(request, FetchRequestData) and isinstance(sent.request, FetchRequestData)
            if (sent.voter_id == sender or is_fetch) and _kind(sent.request) == _kind(request):
                self._sent.remove(sent)
                self._step(ResponseReceived(sent.request_id, response))
                return

    def answers(self, request: Any, version: int) -> Any:
        if isinstance(request, FetchRequestData):
            request.max_wait_ms = 0
        effects = self._step(RequestReceived(1, request, version, LISTENER))
        (reply,) = [effect for effect in effects if isinstance(effect, Reply | ReplyFetch)]
        return reply.response

    def _step(self, event: Event) -> list[Effect]:
        effects = self._node.step(event, self._now_ms)
        for effect in list(effects):
            match effect:
                case PersistQuorumState(state):
                    self._state = state
                case SendRequest():
                    self._sent.append(effect)
                    if is_pre_vote(effect.request) and effect.voter_id in self._old_nodes:
                        effects += self._step(RequestFailed(effect.request_id, is_unsupported=True))
                case AppendControlRecords(epoch, records):
                    effects += self._step(LogFlushed(self.log.append(epoch, len(records))))
                case AppendFetched() | TruncateLog():
                    effects += self._step(LogFlushed(self.log.end_offset))
        return effects


def _kind(request: Message) -> object:
    """Return a key for matching requests: the type, and for Vote also the epoch and whether it is a pre-vote."""
    if isinstance(request, VoteRequestData):
        return VoteRequestData, request.topics[0].partitions[0].candidate_epoch, is_pre_vote(request)
    return type(request)


def facts_of(name: str) -> dict[int, dict[str, Any]]:
    """Return each node's config as inferred from a recording: cluster id, directory id and addresses."""
    found: dict[int, dict[str, Any]] = defaultdict(dict)
    addresses: dict[int, dict[str, tuple[str, int]]] = {}
    for _, _, _, request, response, _, _ in rows(name):
        match request:
            case FetchRequestData():
                partition = request.topics[0].partitions[0]
                sender = max(request.replica_id, request.replica_state.replica_id)
                found[sender]["directory_id"] = partition.replica_directory_id
                found[sender]["cluster_id"] = request.cluster_id
        for each in getattr(response, "node_endpoints", ()):
            addresses[each.node_id] = {LISTENER: (each.host, each.port)}
    for node_id, facts in found.items():
        facts["endpoints"] = addresses.get(node_id, {LISTENER: ("never-led", 1)})
        facts["other_endpoints"] = addresses
        if name.startswith("dynamic"):
            # The first node starts as the only voter, and the others bootstrap from its address.
            own = VoterNode(ReplicaKey(node_id, facts["directory_id"]), facts["endpoints"])
            first = {"recorded": (RecordedVoters(-1, VoterSet([own])),)}
            others = {"voters": (), "bootstrap": (addresses[NODES[0]][LISTENER],)}
            facts |= first if node_id == NODES[0] else others
    return found


def is_valid(response: FetchResponseData) -> bool:
    """Return whether a Fetch response has neither an error nor a diverging epoch."""
    partition = response.responses[0].partitions[0]
    return partition.error_code == 0 and partition.diverging_epoch.epoch < 0


def comparable(message: Any, version: int) -> object:
    """Return the parts of a message that must be equal in pykraft and Kafka."""
    if isinstance(message, FetchResponseData):
        partition = message.responses[0].partitions[0]
        return partition.error_code, partition.current_leader, partition.diverging_epoch, message.node_endpoints
    if isinstance(message, EndQuorumEpochRequestData):
        # pykraft sends its endpoints, because Kafka's controllers exit if a leader that is not a voter omits them.
        message = msgspec.structs.replace(message, leader_endpoints=[])
        # The recordings do not show which candidate has the longer log, so their order is ignored.
        message.topics[0].partitions[0].preferred_candidates.sort(key=lambda each: each.candidate_id)
    return message.encode(version)


@pytest.mark.parametrize("name", RELEASES)
def test_replayed_elections_match_kafkas_messages_except_for_known_differences(name: str) -> None:
    facts = facts_of(name)
    releases = dict(zip(NODES, RELEASES[name], strict=True))
    nodes = {each: Replayed(each, releases, facts[each]) for each in NODES}
    compared, differences = 0, dict[tuple[str, int], str]()
    for number, (sender, to, version, request, response, end_offset, voters) in enumerate(rows(name), 1):
        if end_offset >= 0:
            nodes[sender].writes(end_offset, voters)
            continue
        if request is None:
            nodes[sender].start()
            continue
        if response is None:
            partition_data: Any = request.topics[0].partitions[0]
            if isinstance(request, FetchRequestData):
                nodes[sender].log_ends(partition_data.fetch_offset, partition_data.last_fetched_epoch)
                nodes[sender].is_in_epoch(partition_data.current_leader_epoch)
                continue
            if isinstance(request, VoteRequestData):
                nodes[sender].log_ends(partition_data.last_offset, partition_data.last_offset_epoch)
            ours: Any = nodes[sender].sends(to, request)
            theirs = request
        else:
            if isinstance(response, FetchResponseData) and is_valid(response):
                partition_data = request.topics[0].partitions[0]
                nodes[to].log_ends(
                    max(nodes[to].log.end_offset, partition_data.fetch_offset), partition_data.last_fetched_epoch
                )
            ours, theirs = nodes[to].answers(request, version), response
            nodes[sender].hears(to, request, response)
        compared += 1
        if ours is None or comparable(ours, version) != comparable(theirs, version):
            differences[name, number] = f"row {number}, {sender} → {to}: {ours}\n   Kafka: {theirs}"
    assert compared > 30
    assert differences.keys() == {each for each in DIFFERENCES if each[0] == name}, "\n".join(differences.values())
