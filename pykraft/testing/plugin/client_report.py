"""Describes a cluster's clients in the report of a failed test: their errors, groups and last requests."""

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple

from msgspec import Struct
from msgspec.structs import asdict

from pykraft.chaos.starts import Starts
from pykraft.common import terminal
from pykraft.common.wording import some_lines
from pykraft.journal.parties import Parties
from pykraft.journal.request import Request, is_at_broker, outcome
from pykraft.journal.text import one_line
from pykraft.protocol.errors import ProtocolError, error_name

LINES_SHOWN_MAX: Final = 30
"""The maximum number of lines in each section of the report: errors, groups and requests."""
LINE_LENGTH_MAX: Final = 500

_BROKER_CLIENT_ID: Final = re.compile(r"broker-\d+-(fetcher-\d+|txn-marker-sender|txn-verifier)")
_RETRIED: Final = frozenset(
    {
        "COORDINATOR_LOAD_IN_PROGRESS",
        "COORDINATOR_NOT_AVAILABLE",
        "CONCURRENT_TRANSACTIONS",
        "LEADER_NOT_AVAILABLE",
        "MEMBER_ID_REQUIRED",
        "NOT_COORDINATOR",
        "REBALANCE_IN_PROGRESS",
        "UNSTABLE_OFFSET_COMMIT",
        "UNSUPPORTED_VERSION",
    }
)
"""Errors that clients also get from a healthy cluster. The report sums them up in one line if a retry succeeded."""
_NAMING_FIELDS: Final = ("name", "topic", "topic_name", "group_id", "key", "transactional_id", "resource_name")


class _Error(NamedTuple):
    name: str
    api: str
    subject: str
    client: str
    rules: str


def client_report(requests: Iterable[Request], groups: Sequence[str], *, is_complete: bool) -> str:
    """Return a report of the clients' errors, groups and last requests.

    `groups` has a sentence for each group. `is_complete` is false if the journal has dropped requests.
    """
    client_requests = [each for each in requests if is_at_broker(each) and not _is_of_broker(each)]
    lines = some_lines(_errors(client_requests), LINES_SHOWN_MAX) or [
        "No client got an error." if client_requests else "No client has sent a request."
    ]
    if not is_complete:
        lines.append("The journal has dropped earlier requests, which may have had errors too.")
    lines += some_lines([*_late_starts(client_requests), *groups], LINES_SHOWN_MAX)
    if busy := [each for each in client_requests if not is_idle(each)]:
        lines += ["", f"The last of {len(busy)} requests, without idle heartbeats and fetches:"]
        lines += map(one_line, busy[-LINES_SHOWN_MAX:])
    return "\n".join(terminal.one_line(each[:LINE_LENGTH_MAX]) for each in lines)


def is_idle(request: Request) -> bool:
    """Return whether a request is routine traffic without an error.

    That is an empty Fetch, a Fetch of the metadata log, or a heartbeat that changes no membership or assignment.
    """
    if not request.is_readable or request.faults or not request.api.endswith(("Heartbeat", "Fetch")):
        return False
    if request.api == "OffsetFetch" or any(_failures(request)):
        return False
    if request.answer is None or not is_at_broker(request):
        return True
    if request.api == "Fetch":
        return not any(each.records for topic in request.response.responses for each in topic.partitions)
    return getattr(request.response, "assignment", None) is None and getattr(request.message, "member_epoch", 1) > 0


def _is_of_broker(request: Request) -> bool:
    return request.is_readable and bool(_BROKER_CLIENT_ID.fullmatch(request.client_id or ""))


def _late_starts(requests: Iterable[Request]) -> Iterator[str]:
    """Yield a line for each partition whose records a group skipped by starting at the end offset."""
    starts = Starts()
    for request in requests:
        if not request.is_readable or request.answer is None:
            continue
        client = request.client_id or ""
        with suppress(ProtocolError):
            if request.api == "OffsetFetch":
                starts.on_offset_fetch(client, request.message, request.response, partial(_topic_name, request))
            elif request.api == "ListOffsets":
                starts.on_list_offsets(client, request.message, request.response, request.time_ms / 1000)
            elif request.api == "Fetch" and starts.is_searching:
                yield from _skipped_records(request, starts)


def _skipped_records(fetch: Request, starts: Starts) -> Iterator[str]:
    log_starts = {
        (topic.topic, topic.topic_id, partition.partition_index): max(0, partition.log_start_offset)
        for topic in fetch.response.responses
        for partition in topic.partitions
        if not partition.error_code
    }
    for topic in fetch.message.topics:
        name = topic.topic or _topic_name(fetch, topic.topic_id)
        for wanted in topic.partitions:
            if (log_start := log_starts.get((topic.topic, topic.topic_id, wanted.partition))) is None:
                continue
            offset = wanted.fetch_offset
            group = starts.on_fetch(fetch.client_id or "", name, wanted.partition, offset, fetch.time_ms / 1000)
            if group is not None and offset > log_start:
                yield (
                    f"group {group!r} had no commit, and began {name}-{wanted.partition} at its end, behind the records"
                    f" up to offset {offset - 1}: use auto.offset.reset=earliest"
                )


def _topic_name(request: Request, topic_id: bytes) -> str:
    return next((name for name, known in dict(request.sent.topic_ids or {}).items() if known == topic_id), "")


def _errors(requests: Iterable[Request]) -> list[str]:
    """Return a line for each kind of error, the latest first."""
    counts, messages, latest = Counter[_Error](), dict[_Error, str](), dict[tuple[str, str, str], bool]()
    senders: dict[_Error, tuple[str, str, str]] = {}
    for request in requests:
        api, client = request.api if request.is_readable else "an unreadable request", Parties().of(request)
        request_errors = {
            _Error(name, api, subject, client, ", ".join(request.faults)): message
            for name, subject, message in _failures(request)
        }
        sender = client, api, _subject(request)
        if request_errors or request.answer is not None:
            latest[sender] = bool(request_errors)
        for error, message in request_errors.items():
            counts[error] = counts.pop(error, 0) + 1
            messages[error], senders[error] = message, sender
    lines, retried = [], Counter[str]()
    for error, count in reversed(counts.items()):
        if error.name in _RETRIED and not error.rules and not latest[senders[error]]:
            retried[error.name] += count
            continue
        subject = error.subject and f" of {error.subject!r}"
        cause = f"the rule {error.rules}" if error.rules else messages[error]
        lines.append(
            f"{error.name} for {error.api}{subject}, {count} time(s), client {error.client}{cause and ': '}{cause}"
        )
    if retried:
        lines.append(f"Usual errors that a retry has overcome: {', '.join(f'{k} ({n})' for k, n in retried.items())}")
    return lines


def _subject(request: Request) -> str:
    """Return the group or the transactional id that a request names, if any."""
    with suppress(ProtocolError):
        if request.api != "Fetch":  # Decoding an incremental one costs as much as its whole session.
            fields = asdict(request.message)
            return _name_in(fields) or ", ".join(fields.get("coordinator_keys", ()))
    return ""


def _name_in(fields: dict[str, Any]) -> str:
    return next((fields[each] for each in _NAMING_FIELDS if fields.get(each) and isinstance(fields[each], str)), "")


def _failures(request: Request) -> Iterator[tuple[str, str, str]]:
    """Yield the name of each error of a request, with its topic or group and its message."""

    def walk(value: object, subject: str) -> Iterator[tuple[str, str, str]]:
        if isinstance(value, Struct):
            fields = asdict(value)
            if not (name := _name_in(fields)) and any(topic_id := fields.get("topic_id") or b""):
                name = _topic_name(request, topic_id)
            subject, value = name or subject, list(fields.values())
            if code := fields.get("error_code") or fields.get("partition_error_code"):
                yield error_name(code), subject, fields.get("error_message") or ""
        if isinstance(value, list):
            for each in value:
                yield from walk(each, subject)

    if request.answer is None:
        if request.unanswered not in (None, "cancelled", "acks=0"):
            yield "No response", _subject(request), request.unanswered or ""
        return
    try:
        if request.errors:
            yield from walk(request.response, _subject(request))
    except ProtocolError:
        yield "A damaged response", _subject(request), outcome(request)
