"""Turns evidence into findings: groups it, and names the fault that led to it; no IO."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Protocol

import msgspec

from pykraft.chaos.evidence import KINDS, Evidence, Kind
from pykraft.chaos.ranges import Ranges

RANGES_SHOWN_MAX: Final = 4
RANGES_KEPT_MAX: Final = 1_000
_UNSUSPECTED_S: Final = 10.0
_ELSEWHERE_S: Final = 5.0
"""A fault of an unlikely kind, or of another broker or API, counts as this much further away in time."""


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


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """Harm that an application has come to in a chaos run. `message` says it all in one line.

    `kind` is `lost`, `duplicated`, `reordered`, `skipped`, `stalled`, `crashed` or `left_open`. `client` is a client
    id. `offsets` has the first and last offset of each run of the `records`, for at most 1,000 runs. `fault` describes
    the fault that most likely led to it, and `fault_number` is its number. `advice` is the setting or habit that
    prevents it. `at_s` counts from the schedule's start.
    """

    kind: Kind
    message: str
    what: str
    client: str | None = None
    group: str | None = None
    topic: str | None = None
    partition: int | None = None
    records: int = 0
    offsets: list[tuple[int, int]] = []
    fault: str | None = None
    fault_number: int | None = None
    advice: str | None = None
    at_s: float = 0.0


def findings_of(evidence: Iterable[Evidence], faults: Sequence[Cause], begun_s: float) -> list[Finding]:
    """Return a finding for each client, partition, effect and fault; the gravest kinds and the largest first."""
    groups = defaultdict[tuple[object, ...], list[Evidence]](list)
    causes: dict[Evidence, Cause | None] = {}
    for each in evidence:
        if (event := each._replace(start=-1, records=0)) not in causes:
            causes[event] = _cause(each, faults)
        cause = causes[event]
        groups[each.kind, each.what, each.client, each.group, each.topic, each.partition, cause].append(each)
    found = [_finding(each, causes[each[0]._replace(start=-1, records=0)], begun_s) for each in groups.values()]
    return sorted(found, key=lambda each: (KINDS.index(each.kind), -each.records, each.at_s))


def _cause(evidence: Evidence, faults: Sequence[Cause]) -> Cause | None:
    """Return the nearest fault in time that fits. Only a loss can be the work of a later fault."""
    if (suspects := evidence.suspects) is None:
        return None

    def distance_s(fault: Cause) -> float:
        began_s, ended_s = fault.began_ms / 1000, math.inf if fault.ended_ms is None else fault.ended_ms / 1000
        if fault.skipped or (began_s > evidence.until_s and evidence.kind != "lost"):
            return math.inf
        if fault.name == "on":
            is_near = evidence.api in (None, fault.options["api"])
        else:
            is_near = evidence.broker in (None, *fault.brokers) or not fault.brokers
        unlikely_s = (0 if is_near else _ELSEWHERE_S) + (
            _UNSUSPECTED_S if suspects and fault.name not in suspects else 0
        )
        return max(0, began_s - evidence.until_s, evidence.from_s - ended_s) + unlikely_s

    nearest = min(reversed(faults), key=distance_s, default=None)
    return None if nearest is None or distance_s(nearest) == math.inf else nearest


def _finding(group: Sequence[Evidence], cause: Cause | None, begun_s: float) -> Finding:
    first, offsets, count = min(group, key=lambda each: each.from_s), Ranges(), sum(each.records for each in group)
    for each in group:
        if each.start >= 0:
            offsets.add(each.start, each.start + each.records)
    runs, partition = [(start, end - 1) for start, end in offsets], f"{first.topic}-{first.partition}"
    shown = [str(a) if a == b else f"{a} to {b}" for a, b in runs[:RANGES_SHOWN_MAX]] + ["…"] * (
        len(runs) > RANGES_SHOWN_MAX
    )
    records = f"{count:,} record{'s' * (count != 1)} of {partition}"
    words: Mapping[str, str] = {
        "records": records + (f" (offset{'s' * (count != 1)} {', '.join(shown)})" if runs else ""),
        "were": "was" if count == 1 else "were",
        "partition": partition,
    }
    what = first.what.format_map(words)
    parts = [what]
    if first.client is not None:
        role = "producer" if first.api in ("Produce", "EndTxn") else "consumer"
        what = f"{role} {first.client!r}{'' if first.group is None else f' of group {first.group!r}'}: {what}"
        parts = [what]
    if cause is not None:
        parts.append(f"cause: at {cause.began_ms / 1000 - begun_s:.1f} s, {cause.description}")
    return Finding(
        kind=first.kind, message="; ".join([*parts, *filter(None, [first.advice])]), what=what, client=first.client,
        group=first.group, topic=first.topic, partition=first.partition, records=count, offsets=runs[:RANGES_KEPT_MAX],
        fault=None if cause is None else cause.description, fault_number=None if cause is None else cause.number,
        advice=first.advice, at_s=round(first.from_s - begun_s, 1),
    )  # fmt: skip
