"""Warns when a node has no leader for too long, listing the controllers that it waits for and possible fixes."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple, Protocol

import trio

from pykraft.common.address import HostPort
from pykraft.raft.config import RECOVER_QUORUM, QuorumConfig
from pykraft.raft.voter_set import Endpoint, VoterSet
from pykraft.server.events import Emit

log = logging.getLogger(__name__)

CHECK_INTERVAL_S: Final = 0.5
PATIENCE_S_MIN: Final = 4.0
REPEAT_S_MIN: Final = 30.0
REPEAT_S_MAX: Final = 600.0
"""The longest interval between warnings about a missing leader. The interval doubles from REPEAT_S_MIN."""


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
    def failures(self) -> Mapping[Endpoint, str | None]: ...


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
    missing = sorted(node_id for node_id, at in others.items() if not at or failures.get(at[0], "") is not None)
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
    if len(others) - len(missing) + quorum.is_voter >= majority:
        return Waiting(missing, f"{summary} Check that the voters reach each other and have the same voter set.")
    return Waiting(
        missing,
        f"{summary} Start the missing voters with their data directories. Only if they are lost for good,"
        f" {RECOVER_QUORUM}.",
    )


def _state(addresses: Sequence[Endpoint], failures: Mapping[Endpoint, str | None]) -> str:
    if not addresses:
        return "an unknown address"
    address = HostPort(*addresses[0])
    failure = failures.get(address, "no response yet") or "responds, but names no working leader"
    return f"{address} ({failure})"
