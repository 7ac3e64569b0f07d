"""Turns evidence into findings: groups it, and names the fault that led to it; no IO."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from pykraft.chaos.causes import Cause, cause_of
from pykraft.chaos.evidence import KINDS, PRODUCER_APIS, Evidence, Kind
from pykraft.chaos.ranges import Ranges

RANGES_SHOWN_MAX: Final = 4
RANGES_KEPT_MAX: Final = 1_000


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """Harm that an application has come to in a chaos run. `message` says it all in one line.

    `kind` is `lost`, `duplicated`, `reordered`, `skipped`, `stalled`, `crashed`, `left_open`, `abandoned`, `missing`
    or `repeated`. `client` is a client id. `offsets` has the first and last offset of each run of the `records`, for at
    most 1,000 runs. `fault` describes the fault that most likely led to it, and `fault_number` is its number. `advice`
    is the setting or habit that prevents it. `at_s` counts from the schedule's start.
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
            causes[event] = cause_of(each, faults)
        cause = causes[event]
        groups[each.kind, each.what, each.client, each.group, each.topic, each.partition, cause].append(each)
    found = [_finding(each, causes[each[0]._replace(start=-1, records=0)], begun_s) for each in groups.values()]
    return sorted(found, key=lambda each: (KINDS.index(each.kind), -each.records, each.at_s))


def merged(findings: Iterable[Finding]) -> list[Finding]:
    """Return one finding for all that have the same kind, client, cause and remedy, for people to read."""
    groups = defaultdict[tuple[object, ...], list[Finding]](list)
    for each in findings:
        groups[each.kind, each.client, each.group, each.fault_number, each.advice].append(each)

    def merge(first: Finding, *others: Finding) -> Finding:
        records = sum(each.records for each in others)
        names = sorted({f"{each.topic}-{each.partition}" for each in others if each.partition is not None})
        places = ", ".join(names[:RANGES_SHOWN_MAX] + ["…"] * (len(names) > RANGES_SHOWN_MAX))
        more = f"; likewise {records or len(others):,} more{places and ' in '}{places}" if others else ""
        return msgspec.structs.replace(first, what=first.what + more, records=first.records + records)

    return [merge(*each) for each in groups.values()]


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
        role = "producer" if first.api in PRODUCER_APIS else "consumer"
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
