"""Warns when a node has no leader for too long, listing the controllers that it waits for and possible fixes."""

import logging
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, Protocol

import trio

from pykraft.common.address import HostPort
from pykraft.common.wording import some
from pykraft.core.raft.config import RECOVER_QUORUM, QuorumConfig
from pykraft.core.raft.voter_set import Endpoint, VoterSet
from pykraft.server.events import Emit
from pykraft.server.quorum.failures import Failure

log = logging.getLogger(__name__)

CHECK_INTERVAL_S: Final = 0.5
PATIENCE_S_MIN: Final = 4.0
REPEAT_S_MIN: Final = 30.0
REPEAT_S_MAX: Final = 600.0
"""The longest interval between warnings about a missing leader. The interval doubles from REPEAT_S_MIN."""
_NO_RESPONSE: Final = Failure("no response yet")


class Watched(Protocol):
    """The quorum as this node sees it."""

    @property
    def has_live_leader(self) -> bool: ...

    @property
    def voters(self) -> VoterSet: ...

    @property
    def is_voter(self) -> bool: ...

    @property
    def kraft_version(self) -> int: ...

    @property
    def failures(self) -> Mapping[Endpoint, Failure | None]: ...


class Waiting(NamedTuple):
    """Why a node has no leader: the voters that have not responded successfully, and a message for the operator."""

    voter_ids: list[int]
    reason: str


async def watch_leader(quorum: Watched, config: QuorumConfig, emit: Emit) -> None:
    """Log a warning and emit `no_leader` whenever the node has had no leader for longer than an election takes."""
    patience_s = max(PATIENCE_S_MIN, (config.fetch_timeout_ms + 2 * config.election_timeout_ms) / 1000)
    since_s = trio.current_time()
    due_s, repeat_s = since_s + patience_s, 0.0
    while True:
        await trio.sleep(CHECK_INTERVAL_S)
        now_s = trio.current_time()
        if quorum.has_live_leader:
            if repeat_s:
                log.info("The quorum has a leader after %.0f s without one.", now_s - since_s)
            since_s, due_s, repeat_s = now_s, now_s + patience_s, 0.0
        elif now_s >= due_s:
            waiting = describe_waiting(quorum, config)
            log.warning("No leader for %.0f s: %s", now_s - since_s, waiting.reason)
            emit("no_leader", voters=sorted(quorum.voters.ids), waiting_for=waiting.voter_ids, reason=waiting.reason)
            repeat_s = min(REPEAT_S_MAX, max(REPEAT_S_MIN, 2 * repeat_s))
            due_s = now_s + repeat_s


def describe_waiting(quorum: Watched, config: QuorumConfig) -> Waiting:
    """Explain why a node has no leader."""
    voters, failures = quorum.voters, quorum.failures
    if not voters:
        return Waiting(
            [],
            f"this node has no log yet, and waits for a leader at its bootstrap servers: "
            f"{'; '.join(_state([each], failures) for each in config.bootstrap)}. Start the controllers of the"
            " cluster. If the cluster is new, one controller has to begin it with --standalone.",
        )
    addresses = {voter.key.id: config.address_among(voter.endpoints) for voter in voters}
    others = {node_id: [at] if at else [] for node_id, at in addresses.items() if node_id != config.node_id}
    outcomes = {node_id: failures.get(at[0], _NO_RESPONSE) if at else _NO_RESPONSE for node_id, at in others.items()}
    failed = {node_id: failure for node_id, failure in sorted(outcomes.items()) if failure is not None}
    states = "; ".join(f"voter {node_id} at {_state(others[node_id], failures)}" for node_id in sorted(others))
    if quorum.is_voter:
        role = "this node is one of them"
    elif voters.get(config.node_id) is None:
        role = "this node is an observer"
    else:
        role = f"this node is an observer, since voter {config.node_id} has another directory.id"
    majority = len(voters) // 2 + 1
    summary = (
        f"an election needs {majority} of the {len(voters)} voters, and {role}. Waiting for {states or 'that voter'}."
    )
    advice = [
        f"This node is rejected by the running voter {some(str(n) for n in failed if failed[n].remedy == remedy)}:"
        f" {remedy}."
        for remedy in dict.fromkeys(each.remedy for each in failed.values() if each.remedy)
    ]
    if len(others) - sum(not each.remedy for each in failed.values()) + quorum.is_voter < majority:
        advice.append(
            f"Start the missing voters with their data directories. Only if they are lost for good, {RECOVER_QUORUM}."
        )
    elif not advice:
        advice.append("Check that the voters reach each other and have the same voter set.")
    return Waiting([*failed], " ".join([summary, *advice]))


def _state(addresses: Sequence[Endpoint], failures: Mapping[Endpoint, Failure | None]) -> str:
    if not addresses:
        return "an unknown address"
    address = HostPort(*addresses[0])
    failure = failures.get(address, _NO_RESPONSE)
    return f"{address} ({'responds, but names no working leader' if failure is None else failure.reason})"
