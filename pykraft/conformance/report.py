"""The results of a run. Other programs read the JSON: no field ever changes its meaning, and new ones may be added."""

import math
import re
from collections import Counter
from collections.abc import Iterable, Mapping
from contextlib import suppress
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Any, Final

import msgspec

from pykraft.common.documents import read_json
from pykraft.common.formats import check_format_version
from pykraft.common.user_files import MIB
from pykraft.conformance.case import Case, Level
from pykraft.conformance.rows import Comparison, OneOf, rows_of
from pykraft.conformance.wire import Sent, framed, frames
from pykraft.core.controller.releases import RELEASES
from pykraft.errors import PykraftError
from pykraft.journal.request import Request
from pykraft.journal.secrets import blank_response
from pykraft.protocol.errors import ProtocolError
from pykraft.transport import KafkaRequest

SUITE: Final = "12"
"""The version of the cases. It changes when a case checks something else than before."""
FORMAT: Final = 1
"""The version of the JSON. It changes only when older readers would misread a report."""
REPORT_BYTES_MAX: Final = 128 * MIB
INCONCLUSIVE: Final = "inconclusive"
"""The first word of the reason of a case that is skipped because its failure could not be confirmed."""
CONNECT: Final = "connect"
"""The key under which `Result.stops` lists the client libraries that cannot connect at all."""
START: Final = "taking the broker through its start"
"""The `step` of the cases that a broker's failed start has failed or blocked."""
INSTRUMENTS: Final = "checking the suite's instruments"
"""The `step` of the cases that have failed with an API or record that the check before the first case found broken."""
INTERRUPTION: Final = "RUN-INTERRUPTED"
"""The id of the result, with the verdict `error`, that ends the report of an interrupted run."""
RUN_GROUP: Final = {"RUN": "the run itself"}


class Verdict(StrEnum):
    """The outcome of a case."""

    PASS = "pass"
    WARN = "warn"
    """A case of level SHOULD has failed, or a recommended part of another case."""
    FAIL = "fail"
    KNOWN = "known"
    """A case has failed that is listed as a known failure."""
    SKIP = "skip"
    ERROR = "error"
    """The suite itself has failed, so the case says nothing about the target."""


class ReportError(PykraftError, ValueError):
    """A report lacks what a command needs."""


class Exchange(msgspec.Struct, omit_defaults=True):
    """One frame, sent `t` seconds after the case began. `to` is the receiver: "target" or "suite".

    An empty `hex` means that the sender closed the connection.
    """

    t: float
    connection: int
    to: str
    hex: Annotated[str, msgspec.Meta(pattern=r"^(?>[0-9a-fA-F]{2})*+\Z")]
    api: str = ""
    version: int = -1


class Result(msgspec.Struct):
    """A case and its verdict.

    `expected` and `got` hold the compared values as a whole, and `rows` breaks them down field by field.
    """

    id: Annotated[str, msgspec.Meta(pattern=r"^(?!(?i:index)\Z)[\w-]{1,100}\Z")]
    """The case id. It is also the file name of the case's page, beside index.html."""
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
    rows: list[Comparison] = []
    step: str | None = None
    """The step of the set-up that failed, so that the case's own check never ran."""
    cause: str | None = None
    """A fault of the target that fails or blocks this case, and maybe others."""
    missing: list[str] = []
    """The APIs, or versions of them, for whose absence the case was skipped or failed."""
    checked_s: float | None = None
    """The time of the last frame before the check failed. Later frames belong to the clean-up."""
    wire_is_cut: bool | msgspec.UnsetType = msgspec.UNSET
    """True if `wire` has only the first 64 KiB of the case's traffic."""
    suspects: list[str] | msgspec.UnsetType = msgspec.UNSET
    """For a controller, the names of the APIs and records that can be at fault for the failure."""
    passed_but_listed: bool | msgspec.UnsetType = msgspec.UNSET
    """True if the case has passed, and is a failure or a warning only because the known failures still list it."""
    sequence: list[str] | msgspec.UnsetType = msgspec.UNSET
    """The shortest sequence of requests that shows a difference of an endpoint."""
    seen: str | msgspec.UnsetType = msgspec.UNSET
    """For an endpoint result, the APIs and versions in which the difference was seen."""
    rerun: str | msgspec.UnsetType = msgspec.UNSET
    """For an endpoint result, the command that reproduces the difference."""
    stops: dict[str, list[str]] | msgspec.UnsetType = msgspec.UNSET
    """The client libraries that this failure breaks, keyed by the endpoint feature that they cannot use.

    Libraries that cannot even connect are under the key `connect`.
    """


class CauseKind(StrEnum):
    """Why cases did not pass."""

    MISSING = "missing"
    """The target does not list an API or a version."""
    FAULT = "fault"
    """A defect of the target that blocks cases, such as an API without a response or a log that cannot be read."""
    DIFFERENCE = "difference"
    """A wrong value."""


class Cause(msgspec.Struct):
    """One thing to fix, and the ids of the cases that it fails or blocks."""

    kind: CauseKind
    title: str
    cases: list[str]


class Ability(msgspec.Struct):
    """A feature such as "register a broker", and whether it works on the target according to `cases`.

    `works` is None if it was not tested. If it works, `departures` lists the related cases that still did not pass. For
    an endpoint, `works` is false if the feature fails for any client library with default settings, and
    `works_for_some` says whether it works for another library.
    """

    name: str
    works: bool | None
    reason: str
    cases: list[str]
    departures: list[str] = []
    works_for_some: bool | msgspec.UnsetType = msgspec.UNSET


class Coverage(msgspec.Struct):
    """Lists which versions of an endpoint's API were compared and which were not. If none was, `reason` says why."""

    api: str
    requests: int
    compared: list[int]
    not_compared: list[int]
    reason: str | None


class Target(msgspec.Struct):
    """A report's description of the system under test. `kind` is `controller`, `broker` or `endpoint`.

    `name` and `version`, such as `kafka` and `3.9`, are inferred. For an endpoint, `version` is the Kafka release that
    it was compared with.
    """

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
    abilities: list[Ability] = []
    causes: list[Cause] = []
    """The causes of failures, starting with a broken instrument or start, and then by their number of cases.

    This field and `abilities` are computed from `cases`, and may be absent from a stored report.
    """
    coverage: list[Coverage] = []
    notes: list[str] = []


class _Header(msgspec.Struct):
    format: Any = None


def load(path: Path) -> Report:
    """Read a report, which may be compressed with gzip. Raises UserFileError, FormatVersionError."""

    def decode(data: bytes) -> Report:
        check_format_version(msgspec.json.decode(data, type=_Header).format, FORMAT, str(path))
        return msgspec.json.decode(data, type=Report)

    return read_json(path, "a report of `pykraft conformance … --report`", decode, REPORT_BYTES_MAX)


def applicable(since: object, until: object) -> str:
    """Format the range of releases that a case applies to, as a skip reason.

    Programs that read reports compare this text.
    """
    return f"since {since}" if until is None else f"of {since} to {until}"


def reason(result: Result) -> str:
    """Return `result.reason` for display, expanding a short stored skip reason: `--slow` becomes `needs --slow`."""
    stored = result.reason or ""
    if stored == applicable(result.since, result.until):
        return f"only for {releases(result)}"
    return f"needs {stored.replace('--like-kafka', '--release')}" if re.fullmatch(r"--[\w-]+", stored) else stored


def is_inconclusive(result: Result) -> bool:
    return result.verdict is Verdict.SKIP and reason(result).startswith(INCONCLUSIVE)


def releases(result: Result) -> str:
    """Return the releases that a case applies to."""
    return f"Kafka {result.since} {'and later' if result.until is None else f'to {result.until}'}"


def result(case: Case[Any], verdict: Verdict, **fields: Any) -> Result:
    """Build the result of a case."""
    return Result(
        id=case.id,
        group=case.id.rpartition("-")[0],
        level=case.level,
        title=case.title,
        source=case.source,
        since=str(case.since),
        until=None if case.until is None else str(case.until),
        verdict=verdict,
        **fields,
    )


def interruption(reason: str) -> Result:
    """Build the result that keeps the report of an interrupted run from looking like a pass."""
    title, (group,) = "the run is not interrupted", RUN_GROUP
    return Result(INTERRUPTION, group, Level.MUST, title, "", str(RELEASES[0]), None, Verdict.ERROR, reason=reason)


def summary(results: Iterable[Result]) -> dict[str, int]:
    """Count the cases by verdict."""
    counted = Counter(each.verdict for each in results)
    return {verdict.value: counted[verdict] for verdict in Verdict}


def differences(result: Result) -> list[Comparison]:
    """Return a result's failed comparisons.

    The oldest stored reports have no `rows`, so their comparisons are derived from `expected` and `got`.
    """
    rows = result.rows
    if not rows and (result.expected, result.got) != (None, None):
        expected = result.expected
        if isinstance(expected, Mapping) and isinstance(expected.get("errorCode"), list):
            expected = {**expected, "errorCode": OneOf(expected["errorCode"])}
        rows = rows_of("", expected, result.got)
    return [row for row in rows if row.differs]


def outcome(result: Result) -> str:
    """Return one line with a case's failed comparisons or, if it has none, with the reason for its verdict."""
    return " ".join(("; ".join(map(str, differences(result))) or reason(result)).split())


def with_wire(result: Result, sent: Iterable[Sent], bytes_max: float) -> Result:
    """Return a copy of a result with up to `bytes_max` bytes of this traffic, and `wire_is_cut` if there is more."""
    sent = list(sent)
    is_cut = sum(len(each.data) for each in sent) > bytes_max
    return msgspec.structs.replace(result, wire=exchanges(sent, bytes_max), wire_is_cut=is_cut or msgspec.UNSET)


def exchanges(sent: Iterable[Sent], bytes_max: float = math.inf) -> list[Exchange]:
    """Convert recorded traffic to a report's list of frames, in time order and up to `bytes_max` bytes in total.

    Secrets in the target's responses are blanked. Requests are kept intact, so that they can be replayed. That is safe:
    the target's requests come from a journal, which blanks secrets, and the suite's contain only made-up values.
    """
    found, size = [], 0
    requests: dict[tuple[int, bytes], bytes] = {}
    for frame in sorted(frames(list(sent)), key=lambda frame: frame.time_s):
        size += len(frame.data)
        if size > bytes_max:
            break
        data, api, version = frame.data, "", -1
        if frame.is_request and data:
            requests[frame.connection, data[8:12]] = data[4:]
            request = Request(KafkaRequest(data[4:], "", is_incoming=True), 0)
            with suppress(ProtocolError):  # Some cases send malformed requests on purpose.
                api, version = request.api, request.version
        elif data and not frame.to_target:
            data = _without_secrets(requests.get((frame.connection, data[4:8])), data)
        to = "target" if frame.to_target else "suite"
        found.append(Exchange(round(frame.time_s, 4), frame.connection, to, data.hex(), api, version))
    return found


def _without_secrets(request: bytes | None, response: bytes) -> bytes:
    """Blank the secrets in a size-prefixed response. For an unknown request, zero all after the correlation id."""
    if request is None:
        return response[:8].ljust(len(response), b"\0")
    blanked = blank_response(request, response[4:])
    return response[:4] + blanked if len(blanked) == len(response) - 4 else framed(blanked)
