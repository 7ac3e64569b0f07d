"""Turns evidence into findings: groups it, and names the fault that led to it; no IO."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

import msgspec

from pykraft.chaos.causes import Cause, cause_of
from pykraft.chaos.evidence import KINDS, PRODUCER_APIS, Evidence, Kind
from pykraft.chaos.ranges import Ranges
from pykraft.chaos.stages import StageLog
from pykraft.common.wording import counted, inflected

RANGES_SHOWN_MAX: Final = 4
TOKENS_SHOWN_MAX: Final = 3
RANGES_KEPT_MAX: Final = 1_000
_ROUNDING_S: Final = 0.001
"""The time of a fault is rounded down to milliseconds, and could otherwise lie before the stage that it begins."""


class Finding(msgspec.Struct, frozen=True, kw_only=True):
    """A problem that a chaos run has found in an application. `message` is the complete description in one line.

    `kind` is `lost`, `duplicated`, `reordered`, `skipped`, `stalled`, `crashed`, `left_open`, `abandoned`, `missing` or
    `repeated`. `client` is a client id. `records` counts the affected records, and `offsets` has up to 1,000 (first,
    last) ranges of their offsets. `tokens` has the ids of the first few affected input records, to search for in the
    application's log. `at_s` is the time since the schedule's start.

    `fault` and `fault_number` identify the most likely cause. `advice` is the setting or practice that prevents the
    problem. Where the requests do not show a cause, `context` lists nearby events as (time, description): restarts and
    rebalances for missing records, or the preceding faults for a crash.

    In a migration, `stage` is the stage in which the problem began, and `step` is its latest restart of a node.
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
    tokens: list[str] = []
    context: list[tuple[float, str]] = []
    stage: str | None = None
    step: str | None = None


def findings_of(
    evidence: Iterable[Evidence], faults: Sequence[Cause], begun_s: float, stages: StageLog
) -> list[Finding]:
    """Group the evidence into one finding per client, partition, symptom and causing fault.

    The findings are sorted by the severity of their kind, and then by their number of records, highest first.
    """
    groups = defaultdict[tuple[object, ...], list[Evidence]](list)
    causes: dict[Evidence, Cause | None] = {}
    for item in evidence:
        if (event := item._replace(start=-1, records=0, token=None)) not in causes:
            causes[event] = cause_of(item, faults)
        cause = causes[event]
        groups[item.kind, item.what, item.client, item.group, item.topic, item.partition, cause].append(item)
    found = [
        _finding(each, causes[each[0]._replace(start=-1, records=0, token=None)], begun_s, stages)
        for each in groups.values()
    ]
    return sorted(found, key=lambda each: (KINDS.index(each.kind), -each.records, each.at_s))


def merged(findings: Iterable[Finding]) -> list[Finding]:
    """Merge the findings that have the same remedy into the most serious of them, to shorten the printed report."""
    flaws = defaultdict[tuple[object, ...], list[Finding]](list)
    for finding in findings:
        is_of_one_client = finding.kind in ("stalled", "left_open") or finding.advice is None
        subject = (finding.kind, finding.client, finding.group) if is_of_one_client else ()
        flaws[finding.advice, *subject].append(finding)
    return [_merge(flaw) for flaw in flaws.values()]


def _merge(flaw: Sequence[Finding]) -> Finding:
    first, *others = flaw
    parts = [first.what]
    for kind in KINDS:
        if alike := [finding for finding in others if finding.kind == kind]:
            count = sum(finding.records for finding in alike) or len(alike)
            places = {f"{finding.topic}-{finding.partition}" for finding in alike if finding.partition is not None}
            clients = {repr(finding.client) for finding in alike if finding.client not in (None, first.client)}
            more = f"{count:,} more {kind}" if kind == first.kind else f"also {count:,} {kind}"
            parts.append(more + _listed(" in ", places) + _listed(" by ", clients))
    return msgspec.structs.replace(
        first,
        what="; ".join(parts),
        records=sum(finding.records for finding in flaw if finding.kind == first.kind),
        tokens=[token for finding in flaw for token in finding.tokens][:TOKENS_SHOWN_MAX],
        context=sorted({event for finding in flaw for event in finding.context}),
    )


def context_lines(context: Iterable[tuple[float, str]]) -> list[str]:
    """Return a line for each kind of event in a finding's context, with its first few times."""
    times = defaultdict[str, list[str]](list)
    for at_s, description in context:
        times[description].append(f"{at_s:.1f} s")
    return [f"at {_first_few(own)}, {description}" for description, own in times.items()]


def stage_text(stage: str, step: str | None) -> str:
    """Return the words with which a report places a finding in a migration."""
    return stage if step is None else f"{stage}, at or after the step: {step}"


def _listed(introduction: str, names: Collection[str]) -> str:
    return introduction + _first_few(sorted(names)) if names else ""


def _first_few(items: Sequence[str]) -> str:
    return ", ".join([*items[:RANGES_SHOWN_MAX], "…"] if len(items) > RANGES_SHOWN_MAX else items)


def _finding(group: Sequence[Evidence], cause: Cause | None, begun_s: float, stages: StageLog) -> Finding:
    first, offsets, count = min(group, key=lambda each: each.from_s), Ranges(), sum(each.records for each in group)
    for each in group:
        if each.start >= 0:
            offsets.add(each.start, each.start + each.records)
    runs, partition = [(start, end - 1) for start, end in offsets], f"{first.topic}-{first.partition}"
    shown = _first_few([str(a) if a == b else f"{a} to {b}" for a, b in runs])
    records = f"{counted(count, 'record')} of {partition}"
    words: Mapping[str, str] = {
        "records": records + (f" ({inflected(count, 'offset')} {shown})" if runs else ""),
        "were": "was" if count == 1 else "were",
        "partition": partition,
    }
    what = first.what.format_map(words)
    parts = [what]
    if first.client is not None:
        role = "producer" if first.api in PRODUCER_APIS else "consumer"
        what = f"{role} {first.client!r}{'' if first.group is None else f' of group {first.group!r}'}: {what}"
        parts = [what]
    tokens = sorted(evidence.token for evidence in group if evidence.token)[:TOKENS_SHOWN_MAX]
    if tokens:
        parts.append(f"tokens: {', '.join(tokens)}")
    time_s = first.from_s if cause is None else max(first.from_s, cause.began_ms / 1000 + _ROUNDING_S)
    stage = stages.at(time_s)
    step = None if stage is None else stage.step_at(time_s)
    if stage is not None:
        parts.append(f"stage: {stage_text(stage.name, step)}")
    if cause is not None:
        parts.append(f"cause: at {cause.began_ms / 1000 - begun_s:.1f} s, {cause.description}")
    context = sorted({(round(time_s - begun_s, 1), event) for evidence in group for time_s, event in evidence.context})
    other_events = [(at_s, event) for at_s, event in context if cause is None or event != cause.description]
    parts += (f"context: {line}" for line in context_lines(other_events))
    return Finding(
        kind=first.kind,
        message="; ".join([*parts, *filter(None, [first.advice])]),
        what=what,
        client=first.client,
        group=first.group,
        topic=first.topic,
        partition=first.partition,
        records=count,
        offsets=runs[:RANGES_KEPT_MAX],
        fault=None if cause is None else cause.description,
        fault_number=None if cause is None else cause.number,
        advice=first.advice,
        at_s=round(first.from_s - begun_s, 1),
        tokens=tokens,
        context=context,
        stage=None if stage is None else stage.name,
        step=step,
    )
