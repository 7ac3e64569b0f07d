"""Groups the cases that did not pass by their cause, so that a report names a few things to fix.

Cases share a cause if the same acknowledged change is missing from the log, if they fail at the same step of their
set-up, or if the same API or record can be at fault for them.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from pykraft.common.wording import and_more
from pykraft.conformance.report import INSTRUMENTS, START, Cause, CauseKind, Report, Result, Verdict, differences

WRONG: Final = "Wrong behaviour"
MISSING: Final = "Missing APIs"
WARNINGS: Final = "Warnings"
OUTDATED: Final = "Known failures that now pass"
_FAILED: Final = (Verdict.FAIL, Verdict.WARN)
_WITH_CAUSE: Final = (*_FAILED, Verdict.SKIP)
"""The verdicts that can have a cause, most urgent first. The order breaks ties between causes with as many cases."""
_STORED_MISSING: Final = re.compile(r"ApiVersions does not list (.+)")
"""Extracts the missing APIs from a case's skip reason, for stored reports that lack the field `missing`."""
_PATH: Final = re.compile(r"[A-Z]\w+\.[\w.\[\]]+")
_NO_ERROR: Final = "0 NONE"


def causes(results: Sequence[Result]) -> list[Cause]:
    """Return the causes of failures, warnings and blocked cases, those that affect the most cases first.

    A broken instrument and a broker's failed start precede all others. A case that lacks several APIs is listed under
    each. Cases that are marked as known failures are left out.
    """
    found: dict[tuple[CauseKind, str], list[Result]] = {}
    blamed = _blamed(results)
    for result in results:
        for key in [(CauseKind.DIFFERENCE, blamed[result.id])] if result.id in blamed else _keys(result):
            found.setdefault(key, []).append(result)
    titled = [
        Cause(kind, _shared_title(kind, key, cases), [each.id for each in cases])
        for (kind, key), cases in found.items()
    ]
    rank = {each.id: _WITH_CAUSE.index(each.verdict) for each in results if each.verdict in _WITH_CAUSE}
    of_start = {each.cause for each in results if each.step in (START, INSTRUMENTS)}
    return sorted(
        titled,
        key=lambda cause: (cause.title not in of_start, -len(cause.cases), min(map(rank.__getitem__, cause.cases))),
    )


def _blamed(results: Sequence[Result]) -> dict[str, str]:
    """Return the API, record or response field that each failure with suspects is put down to, by the case's id.

    The suspect that explains the most failures goes first. Each wrong field of its response is a cause of its own, and
    the failures that name no field join the most frequent one.
    """
    left = {
        each.id: each.suspects
        for each in results
        if each.suspects and each.verdict in _FAILED and each.cause is None and not each.missing
    }
    fields = {each.id: row.field for each in results for row in differences(each)[:1] if _PATH.fullmatch(row.field)}
    blamed: dict[str, str] = {}
    while left:
        ((suspect, _),) = Counter(name for names in left.values() for name in names).most_common(1)
        ids = [id_ for id_, names in left.items() if suspect in names]
        own = {id_: fields[id_] for id_ in ids if fields.get(id_, "").startswith(f"{suspect}Response.")}
        ((usual, _),) = Counter(own.values() or [suspect]).most_common(1)
        blamed |= {id_: own.get(id_, usual) for id_ in ids}
        left = {id_: names for id_, names in left.items() if id_ not in blamed}
    return blamed


def by_urgency(found: Sequence[Cause], results: Sequence[Result]) -> dict[str, list[Cause]]:
    """Group the causes into wrong behaviour, missing APIs, outdated known failures and warnings.

    Missing APIs block many cases, so in one sorted list they would hide the wrong behaviour.
    """
    warned = {each.id for each in results if each.verdict is Verdict.WARN}
    passed = {each.id for each in results if each.passed_but_listed is True}
    sections: dict[str, list[Cause]] = {WRONG: [], MISSING: [], OUTDATED: [], WARNINGS: []}
    for cause in found:
        if cause.kind is CauseKind.MISSING:
            heading = MISSING
        elif passed.issuperset(cause.cases):
            heading = OUTDATED
        else:
            heading = WARNINGS if warned.issuperset(cause.cases) else WRONG
        sections[heading].append(cause)
    return {heading: each for heading, each in sections.items() if each}


def advice(cause: Cause, report: Report) -> str | None:
    """Return what the user can do about a cause of a report without changing the target, if anything."""
    could_use_a_broker = report.target.kind == "controller" and "--bootstrap-server" not in report.command
    if cause.title == _missing_title("CreateTopics") and could_use_a_broker:
        return "if a broker offers it, give --bootstrap-server"
    return None


def missing_apis(results: Sequence[Result]) -> list[str]:
    """Return the APIs and versions that cases needed and the target lacks, those that affect most cases first."""
    apis = {_missing_title(api): api for result in results for api in _missing(result)}
    return [apis[cause.title] for cause in causes(results) if cause.kind is CauseKind.MISSING]


def _missing(result: Result) -> Sequence[str]:
    stored = _STORED_MISSING.fullmatch(result.reason or "")
    return result.missing or (stored.groups() if stored else ())


def _missing_title(api: str) -> str:
    return f"{api} is missing"


def _shared_title(kind: CauseKind, key: str, cases: Sequence[Result]) -> str:
    if kind is not CauseKind.DIFFERENCE:
        return key
    shared = _with_shared_numbers([_symptom(each) or "" for each in cases]) if len(cases) > 1 else _title(cases[0])
    suspects = [name for name in cases[0].suspects or () if all(name in (each.suspects or ()) for each in cases)]
    if not suspects:
        return shared or key
    example = min(cases, key=lambda each: _FAILED.index(each.verdict))
    title = shared or f"as in {_title(example)}"
    if len(suspects) == 1 and shared and f"{suspects[0]}Response" in shared:
        return shared
    return f"{' or '.join(suspects)} is wrong{': ' if shared else ', '}{title}"


def _with_shared_numbers(texts: Sequence[str]) -> str | None:
    """Merge texts that differ only in numbers, with N for each number that differs. Return None for other texts."""
    parts = [re.split(r"(\d+)", text) for text in texts]
    if any(each[::2] != parts[0][::2] for each in parts):
        return None
    return "".join(same[0] if len(set(same)) == 1 else "N" for same in zip(*parts, strict=True))


def _keys(result: Result) -> Iterator[tuple[CauseKind, str]]:
    if result.verdict not in _WITH_CAUSE:
        return
    for api in _missing(result):
        yield CauseKind.MISSING, _missing_title(api)
    if result.cause is not None:
        yield CauseKind.FAULT, result.cause
    elif result.verdict in _FAILED and not result.missing:
        yield CauseKind.DIFFERENCE, f"{result.step} fails" if result.step else _symptom(result) or _title(result)


def _symptom(result: Result) -> str | None:
    """Return a generic description of a failure, by which cases are grouped; None if it is specific to this case."""
    rows = differences(result)
    if not rows:
        return None
    row = rows[0]
    is_field = _PATH.fullmatch(row.field)
    if result.step is not None:
        actual = row.actual.partition("\n")[0]
        return f"{result.step} fails: {row.field}: {actual}"
    # An error in place of success, or of another error, usually has one cause. Missing validations each have their own.
    if "errorCode" in row.field and row.actual != _NO_ERROR and all(each.actual == row.actual for each in rows):
        return f"{row.field} is {row.actual}" if is_field else f"requests of {result.group} get {row.actual}"
    if is_field and "errorCode" not in row.field:
        return f"{row.field} is {row.actual}, not {row.expected}"
    return None


def _title(result: Result) -> str:
    """Describe the failure of a single case."""
    rows = differences(result)
    more = f" ({and_more(len(rows) - 1)})" * (len(rows) > 1)
    first_line = str(rows[0] if rows else result.reason).partition("\n")[0]
    return f"{result.id}: {first_line}{more}"
