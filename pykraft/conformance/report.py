"""The results of a run. Other programs read their JSON: no field ever changes its meaning, new ones may come."""

from __future__ import annotations

import gzip
import math
import zlib
from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Any, Final

import msgspec

from pykraft.conformance.case import Case
from pykraft.conformance.wire import Sent, frames
from pykraft.errors import PykraftError
from pykraft.journal.request import Request
from pykraft.protocol.errors import ProtocolError, error_name
from pykraft.transport import KafkaRequest

SUITE: Final = "1"
"""The version of the suite: it changes when a case judges something else than before."""


class Verdict(StrEnum):
    """How a case ended."""

    PASS = "pass"
    WARN = "warn"
    """A SHOULD that is not so."""
    FAIL = "fail"
    KNOWN = "known"
    """A failure that was expected."""
    SKIP = "skip"
    ERROR = "error"
    """The suite could not judge: a defect of its own, or no connection."""


class ReportError(PykraftError, ValueError):
    """A file is no report; the message names it."""


class Exchange(msgspec.Struct, omit_defaults=True):
    """A frame that was sent: `to` is `target` or `suite`, `t` are seconds since the case began. An empty one means that
    the connection was closed."""

    t: float
    connection: int
    to: str
    hex: str
    api: str = ""
    version: int = -1


class Result(msgspec.Struct):
    """A case and how it ended. `expected` and `got` are texts, or fields by Kafka's names."""

    id: str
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
    """What was judged: a `controller` or a `broker`. `name` and `version` are what it looks like, `kafka` and `3.9`, as
    it does not say what it is."""

    kind: str
    node_id: int | None
    address: str
    cluster_id: str | None
    name: str | None
    version: str | None
    metadata_version: int | None
    api_versions: Mapping[int, tuple[int, int]]


class Report(msgspec.Struct):
    """A whole run. `command` is how to run it again, `time` when it began (ISO 8601, UTC)."""

    suite: str
    time: str
    command: str
    target: Target
    options: Mapping[str, Any]
    seconds: float
    summary: Mapping[str, int]
    groups: Mapping[str, str]
    """Their titles."""
    cases: list[Result]


def load(path: Path) -> Report:
    """A report that was written to a file, `.gz` or not. Raises OSError, ReportError."""
    data = path.read_bytes()
    try:
        return msgspec.json.decode(gzip.decompress(data) if path.suffix == ".gz" else data, type=Report)
    except (msgspec.MsgspecError, gzip.BadGzipFile, zlib.error, EOFError) as error:
        raise ReportError(f"{path} is no report of `pykraft conformance … --report`: {error}") from error


def applicable(since: object, until: object) -> str:
    """For which releases a case is."""
    return f"since {since}" if until is None else f"of {since} to {until}"


def result(case: Case[Any], verdict: Verdict, **fields: Any) -> Result:
    """The result of a case."""
    return Result(
        id=case.id, group=case.id.rpartition("-")[0], level=case.level, title=case.title, source=case.source,
        since=str(case.since), until=None if case.until is None else str(case.until), verdict=verdict, **fields,
    )  # fmt: skip


def summary(results: Iterable[Result]) -> dict[str, int]:
    """How many cases ended in which way."""
    counted = Counter(each.verdict for each in results)
    return {verdict.value: counted[verdict] for verdict in Verdict}


def text(value: object) -> str:
    """What was expected or got, in a line: an error code has its name."""
    if isinstance(value, Mapping):
        return ", ".join(f"{name} {_field(str(name), each)}" for name, each in value.items())
    return "nothing" if value is None else str(value)


def _field(name: str, value: object) -> str:
    if name.lower().endswith("errorcode"):
        codes = value if isinstance(value, list | tuple) else [value]
        return " or ".join(f"{code:d} {error_name(code)}" if isinstance(code, int) else str(code) for code in codes)
    return str(value)


def conversation(sent: Iterable[Sent], bytes_max: float = math.inf) -> list[Exchange]:
    """What was said, with the API of each request; only what comes before there are more bytes than that."""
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
            with suppress(ProtocolError):  # Not everything is meant to be a request.
                exchange.api, exchange.version = request.api, request.version
        found.append(exchange)
    return found
