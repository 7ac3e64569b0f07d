"""Attributes a problem found in a chaos run to the injected fault that most likely caused it. Does no IO."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, Final, Self

from pykraft.chaos.evidence import NO_RESPONSE, PRODUCER_APIS, Evidence
from pykraft.chaos.faults import STEPS
from pykraft.chaos.harms import NEW_ASSIGNMENT, Harm, NoEffect
from pykraft.faults.requests import api_key
from pykraft.protocol.api import api_name

_MEMBERSHIP_APIS: Final = frozenset({"JoinGroup", "SyncGroup", "Heartbeat", "ConsumerGroupHeartbeat"})
_CONSUMER_APIS: Final = frozenset(
    {
        "Fetch",
        "ListOffsets",
        "OffsetForLeaderEpoch",
        "OffsetCommit",
        "OffsetFetch",
        "JoinGroup",
        "SyncGroup",
        "Heartbeat",
        "LeaveGroup",
        "ConsumerGroupHeartbeat",
    }
)
_ELSEWHERE_S: Final = 5.0
"""The penalty in seconds for a fault that hit a different broker or API than the observed problem did.

It is added to the time between fault and problem. The fault with the lowest total is reported as the cause.
"""
_AFTERMATH_S: Final = 10.0
"""How long after its end a fault can still be blamed for a failed Produce request, a rebalance or a crash."""


@dataclass(frozen=True, eq=False)
class Cause:
    """A snapshot of an `InjectedFault`, as a possible cause of a finding."""

    number: int
    name: str
    options: Mapping[str, Any]
    brokers: tuple[int, ...]
    description: str
    began_ms: int
    ended_ms: int | None
    skipped: str | None
    note: str | None

    @classmethod
    def of(cls, injected: object) -> Self:
        """Copy the current attributes of an `InjectedFault` into a Cause."""
        return cls(*(getattr(injected, field.name) for field in fields(cls)))

    @property
    def took_effect(self) -> bool:
        """Whether the fault was injected and actually affected something."""
        return self.skipped is None and not isinstance(self.note, NoEffect)

    @property
    def harms(self) -> Harm:
        return STEPS[self.name].harms


def cause_of(evidence: Evidence, faults: Sequence[Cause]) -> Cause | None:
    """Return the injected fault that most likely caused the problem in `evidence`, or None.

    Prefers faults that are close in time and hit the same broker or API. Only lost records can be blamed on a fault
    that began later. A crash is attributed only if there is a single candidate.
    """
    if evidence.kind == "crashed":
        return _only_fault_at(evidence.from_s, faults)

    def distance_s(fault: Cause) -> float:
        ahead_s = fault.began_ms / 1000 - evidence.until_s
        past_s = -math.inf if fault.ended_ms is None else evidence.from_s - fault.ended_ms / 1000
        if ahead_s > 0 and (evidence.kind != "lost" or fault.name == "on"):
            return math.inf
        if past_s > _AFTERMATH_S and (evidence.api == "Produce" or evidence.harm is Harm.MOVES_PARTITIONS):
            return math.inf
        if fault.name == "on":
            is_near = evidence.api in (None, _api_of(fault))
        else:
            is_near = evidence.broker in (None, *fault.brokers) or not fault.brokers
        return max(0, ahead_s, past_s) + (0 if is_near else _ELSEWHERE_S)

    able = [each for each in reversed(faults) if each.took_effect and _can_cause(each, evidence)]
    return min((each for each in able if distance_s(each) < math.inf), key=distance_s, default=None)


def faults_before(time_s: float, faults: Sequence[Cause]) -> list[Cause]:
    """Return the faults active at `time_s` or shortly before. If there are none, return the last earlier fault."""
    return _in_effect(time_s, faults, _AFTERMATH_S) or _in_effect(time_s, faults, math.inf)[-1:]


def _only_fault_at(time_s: float, faults: Sequence[Cause]) -> Cause | None:
    """Return the only fault that was active at `time_s`, or None if there is not exactly one candidate.

    If none was active, the candidates are the faults that ended shortly before.
    """
    candidates = _in_effect(time_s, faults, 0) or _in_effect(time_s, faults, _AFTERMATH_S)
    return candidates[0] if len(candidates) == 1 else None


def _in_effect(time_s: float, faults: Sequence[Cause], aftermath_s: float) -> list[Cause]:
    begun = (fault for fault in faults if fault.took_effect and fault.began_ms / 1000 <= time_s)
    return [fault for fault in begun if fault.ended_ms is None or time_s - fault.ended_ms / 1000 <= aftermath_s]


def _api_of(rule: Cause) -> str:
    return api_name(api_key(rule.options["api"]))


def _can_cause(fault: Cause, evidence: Evidence) -> bool:
    if not evidence.harm & fault.harms:
        return False
    if fault.name != "on":
        return Harm.DISTURBS_PRODUCERS in fault.harms or evidence.api not in PRODUCER_APIS
    rule, api = fault.options, _api_of(fault)
    if evidence.harm in NEW_ASSIGNMENT:
        return api in _MEMBERSHIP_APIS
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
