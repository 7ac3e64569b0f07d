"""The results of a run. Other programs read the JSON: no field ever changes its meaning, and new ones may be added."""

from __future__ import annotations

import math
import re
from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from pykraft.conformance.case import Case
from pykraft.conformance.wire import Sent, frames
from pykraft.documents import read_json
from pykraft.errors import PykraftError
from pykraft.formats import check_format_version
from pykraft.journal.request import Request
from pykraft.protocol.errors import ProtocolError, error_name
from pykraft.transport import KafkaRequest
from pykraft.user_files import MIB

SUITE: Final = "1"
"""The version of the cases. It changes when a case checks something else than before."""
FORMAT: Final = 1
"""The version of the JSON. It changes only when older readers would misread a report."""
REPORT_BYTES_MAX: Final = 128 * MIB


class Verdict(StrEnum):
    """The outcome of a case."""

    PASS = "pass"
    WARN = "warn"
    """A case of level SHOULD has failed."""
    FAIL = "fail"
    KNOWN = "known"
    """A case has failed that is listed as a known failure."""
    SKIP = "skip"
    ERROR = "error"
    """The suite itself has failed, so the case says nothing about the target."""


class ReportError(PykraftError, ValueError):
    """A report lacks what a command needs."""


class Exchange(msgspec.Struct, omit_defaults=True):
    """One frame, sent `to` the `target` or the `suite`, `t` seconds after the case began.

    An empty `hex` means that the sender closed the connection.
    """

    t: float
    connection: int
    to: str
    hex: str
    api: str = ""
    version: int = -1


class Result(msgspec.Struct):
    """A case and its verdict. `expected` and `got` are texts, or fields by Kafka's names."""

    id: Annotated[str, msgspec.Meta(pattern=r"^(?!(?i:index)\Z)[\w-]{1,100}\Z")]
    """Also the file name of the case's page, beside index.html."""
    group: str
    level: str
    title: str
    source: str
    since: str
    until: str | None
    verdict: Verdict
    seconds: float = 0.0
    expected: Any = None
    got: Any = None
    reason: str | None = None
    wire: list[Exchange] = []


class Target(msgspec.Struct):
    """The `controller` or `broker` under test. `name` and `version`, such as `kafka` and `3.9`, are inferred."""

    kind: str
    node_id: int | None
    address: str
    cluster_id: str | None
    name: str | None
    version: str | None
    metadata_version: int | None
    api_versions: Mapping[int, tuple[int, int]]


class Report(msgspec.Struct):
    """A whole run. `command` repeats the run, and `time` is its start (ISO 8601, UTC)."""

    suite: str
    time: str
    command: str
    target: Target
    options: Mapping[str, Any]
    seconds: float
    summary: Mapping[str, int]
    groups: Mapping[str, str]
    """The title of each group."""
    cases: list[Result]
    format: int = FORMAT


class _Header(msgspec.Struct):
    format: Any = None


def load(path: Path) -> Report:
    """Read a report, which may be compressed with gzip. Raises UserFileError, FormatVersionError."""

    def decode(data: bytes) -> Report:
        check_format_version(msgspec.json.decode(data, type=_Header).format, FORMAT, str(path))
        return msgspec.json.decode(data, type=Report)

    return read_json(path, "a report of `pykraft conformance … --report`", decode, REPORT_BYTES_MAX)


def applicable(since: object, until: object) -> str:
    """Return the stored reason for skipping a case of other releases. Readers of reports compare this text."""
    return f"since {since}" if until is None else f"of {since} to {until}"


def reason(result: Result) -> str:
    """Return `result.reason` for display. Reports store the reasons for skipped cases in a short, stable form."""
    stored = result.reason or ""
    if stored == applicable(result.since, result.until):
        return f"only for {releases(result)}"
    return f"needs {stored.replace('--like-kafka', '--release')}" if re.fullmatch(r"--[\w-]+", stored) else stored


def releases(result: Result) -> str:
    """Return the releases that a case applies to."""
    return f"Kafka {result.since} {'and later' if result.until is None else f'to {result.until}'}"


def result(case: Case[Any], verdict: Verdict, **fields: Any) -> Result:
    """Build the result of a case."""
    return Result(
        id=case.id, group=case.id.rpartition("-")[0], level=case.level, title=case.title, source=case.source,
        since=str(case.since), until=None if case.until is None else str(case.until), verdict=verdict, **fields,
    )  # fmt: skip


def summary(results: Iterable[Result]) -> dict[str, int]:
    """Count the cases by verdict."""
    counted = Counter(each.verdict for each in results)
    return {verdict.value: counted[verdict] for verdict in Verdict}


def text(value: object) -> str:
    """Format an expected or actual value in one line, with the names of error codes."""
    if isinstance(value, Mapping):
        return ", ".join(
            f"{name}{':' * isinstance(each, str)} {_field(str(name), each)}" for name, each in value.items()
        )
    return "nothing" if value is None else str(value)


def _field(name: str, value: object) -> str:
    if name.lower().endswith("errorcode"):
        codes = value if isinstance(value, list | tuple) else [value]
        return " or ".join(f"{code:d} {error_name(code)}" if isinstance(code, int) else str(code) for code in codes)
    return str(value)


def exchanges(sent: Iterable[Sent], bytes_max: float = math.inf) -> list[Exchange]:
    """Return the frames in order of time, with the API of each request, up to a total of `bytes_max` bytes."""
    found, size = [], 0
    for each in sorted(frames(list(sent)), key=lambda each: each.time_s):
        size += len(each.data)
        if size > bytes_max:
            break
        exchange = Exchange(
            round(each.time_s, 4), each.connection, "target" if each.to_target else "suite", each.data.hex()
        )
        if each.is_request and each.data:
            request = Request(KafkaRequest(each.data[4:], "", is_incoming=True), 0)
            with suppress(ProtocolError):  # Some cases send malformed requests on purpose.
                exchange.api, exchange.version = request.api, request.version
        found.append(exchange)
    return found
