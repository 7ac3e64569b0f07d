"""Tells which faults took effect, and which of those can have led to a finding; no IO."""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import Any, Final, Protocol

from pykraft.chaos.evidence import NO_RESPONSE, PRODUCER_APIS, Evidence
from pykraft.faults.requests import api_key
from pykraft.protocol.api import api_name

NO_MATCH: Final = "no request matched"
NO_COMMIT: Final = "no transaction committed"
NO_MOVE: Final = "that broker was the leader already"
NO_CONSUMER: Final = "no consumer fetched"
"""These are the notes of faults that began and had no effect."""

RESTART: Final = ("restart_application",)
DROP_RECORDS: Final = ("power_off", "kill", "kill_in_commit", "shut_down", "restart", "start", "elect_leaders")
END_LEADERS: Final = (
    *DROP_RECORDS, "cut_off", "isolate", "freeze", "fail_log_dir", "separate_brokers", "move_leader", "stale_metadata",
    "rolling_restart", "reassign", "remove_broker",
)  # fmt: skip
BREAK_WRITES: Final = (
    *END_LEADERS, "on", "pause_replication", "hold_replicas", "slow", "close_idle_connections", "expire_sessions",
    "empty_metadata", "alter_configs", "recreate_topic", "delete_topic",
)  # fmt: skip
_CONSUMER_APIS: Final = frozenset({
    "Fetch", "ListOffsets", "OffsetForLeaderEpoch", "OffsetCommit", "OffsetFetch", "JoinGroup", "SyncGroup",
    "Heartbeat", "LeaveGroup", "ConsumerGroupHeartbeat",
})  # fmt: skip
_ELSEWHERE_S: Final = 5.0
"""A fault of another broker or API counts as this much further away in time."""
_AFTERMATH_S: Final = 10.0
"""A fault has no effect on a request that comes this long after its end."""


class Cause(Protocol):
    """A fault that has been injected."""

    number: int
    name: str
    options: dict[str, Any]
    brokers: tuple[int, ...]
    description: str
    began_ms: int
    ended_ms: int | None
    skipped: str | None
    note: str | None


def took_effect(fault: Cause) -> bool:
    """Return whether a fault was carried out and met something to act on."""
    return fault.skipped is None and fault.note not in (NO_MATCH, NO_COMMIT, NO_MOVE, NO_CONSUMER)


def cause_of(evidence: Evidence, faults: Sequence[Cause]) -> Cause | None:
    """Return the nearest fault in time that can have the effect. Only a loss can be the work of a later fault."""

    def distance_s(fault: Cause) -> float:
        ahead_s = fault.began_ms / 1000 - evidence.until_s
        past_s = -math.inf if fault.ended_ms is None else evidence.from_s - fault.ended_ms / 1000
        if ahead_s > 0 and (evidence.kind != "lost" or fault.name == "on"):
            return math.inf
        if past_s > _AFTERMATH_S and evidence.api == "Produce":
            return math.inf
        if fault.name == "on":
            is_near = evidence.api in (None, _api_of(fault))
        else:
            is_near = evidence.broker in (None, *fault.brokers) or not fault.brokers
        return max(0, ahead_s, past_s) + (0 if is_near else _ELSEWHERE_S)

    able = [each for each in reversed(faults) if took_effect(each) and _can_cause(each, evidence)]
    return min((each for each in able if distance_s(each) < math.inf), key=distance_s, default=None)


def _api_of(rule: Cause) -> str:
    return api_name(api_key(rule.options["api"]))


def _can_cause(fault: Cause, evidence: Evidence) -> bool:
    if evidence.suspects is None or (evidence.suspects and fault.name not in evidence.suspects):
        return False
    if fault.name != "on":
        return fault.name != "hold_fetches" or evidence.api not in PRODUCER_APIS
    rule, api = fault.options, _api_of(fault)
    if evidence.error is None:
        if evidence.api in PRODUCER_APIS:
            return api not in _CONSUMER_APIS
        return evidence.api != "Fetch" or api not in PRODUCER_APIS
    selected = {"client_id": evidence.client, "broker": evidence.broker}
    if api != evidence.api or any(rule.get(key, value) != value for key, value in selected.items()):
        return False
    if evidence.error == "OUT_OF_ORDER_SEQUENCE_NUMBER" or rule.keys() & {"respond", "change", "change_request"}:
        return True
    return ("error" in rule) != (evidence.error == NO_RESPONSE) or "delay_s" in rule
