"""Formats requests and values as short texts for a report, without the run's name prefix."""

from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Final

from pykraft.broker.storage.record_batch import decode_records
from pykraft.common.wording import counted
from pykraft.conformance.endpoint.comparison import TOO_MANY
from pykraft.conformance.endpoint.findings import camel_case
from pykraft.conformance.endpoint.generator.batches import CODECS
from pykraft.conformance.endpoint.generator.episodes import end_join
from pykraft.conformance.endpoint.investigation import Evidence
from pykraft.conformance.endpoint.messages import KEYS, ApiStruct, FieldValue, fields_of, role, values, walk
from pykraft.conformance.endpoint.nulls import rejecting_client
from pykraft.conformance.endpoint.outcomes import WAITS, WORDS, Kind, Unanswered, is_response
from pykraft.conformance.rows import Comparison, text
from pykraft.core.log.batch import COMPRESSION_MASK, read_header
from pykraft.journal.request import error_names
from pykraft.protocol.api import api_name
from pykraft.protocol.errors import ErrorCode, error_name
from pykraft.protocol.layout import Field
from pykraft.toolkit.ui.elements import shortened

_TEXT_MAX: Final = 60
_VALUE_MAX: Final = 160
_ALWAYS: Final = frozenset(
    {
        *KEYS,
        "acks",
        "committed",
        "fetch_offset",
        "offset",
        "timestamp",
        "committed_offset",
        "member_epoch",
        "generation_id",
        "config_operation",
        "num_partitions",
        "replication_factor",
        "transaction_timeout_ms",
    }
)
_NEVER: Final = frozenset({"timeout_ms", "replica_id", "replica_state", "min_bytes", "resource_type"})
_GRANTED: Final = ("member_id", "generation_id", "member_epoch", "producer_id", "producer_epoch", "base_offset")


def version_ranges(versions: Iterable[int]) -> str:
    """Return a text such as `0-3, 5`."""
    runs = (
        [each for _, each in run] for _, run in groupby(enumerate(sorted(versions)), lambda pair: pair[1] - pair[0])
    )
    return ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)


class Wording:
    """Formats a difference and its request sequence. Member ids that the target chose become `member-1` and so on."""

    def __init__(self, evidence: Evidence) -> None:
        self._evidence = evidence
        members = dict.fromkeys(
            member_id
            for each in evidence.sequence
            for message in (each.step.request, each.actual, each.step.response)
            if is_response(message)
            for member_id in values(message, each.step.version, ["member_id", "leader"])
            if len(member_id or "") > len("unknown")
        )
        self._names = {each: f"member-{at}" for at, each in enumerate(members, 1)} | {evidence.prefix: ""}

    def row(self) -> Comparison:
        """Return the difference as a report row with the field, the expected value and the actual value."""
        field, expected, actual, where = self._evidence.difference
        if not field:
            expected, actual = (
                str(side) if isinstance(side, Unanswered) else WORDS[Kind.RESPONSE] for side in (expected, actual)
            )
        elif field.endswith("error_code"):
            codes = ErrorCode.__members__
            expected, actual = (f"{codes[each]:d} {each}" if each in codes else each for each in (expected, actual))
        name = f"{api_name(self._evidence.sequence[-1].key)}Response.{camel_case(field.replace(TOO_MANY, 'offset'))}"
        expected, actual = (shortened(self._short(self._plain(each)), _VALUE_MAX) for each in (expected, actual))
        return Comparison(name.rstrip("."), expected, actual, part=self._short(where).strip("/"))

    def explanation(self) -> str | None:
        """Explain the difference, if possible: why a null is wrong, or the message of the expected error."""
        step = self._evidence.sequence[-1].step
        difference = self._evidence.difference
        if rejecting_client(difference):
            return "the schema allows null here, but Kafka never sends it without an error"
        if not is_response(step.response) or not difference.field.endswith("error_code"):
            return None
        path = difference.where.replace("/", " ")
        for struct, field, message in walk(step.response, step.version):
            if field.attr == "error_message" and message and error_name(struct.error_code) == difference.expected:
                names = (getattr(struct, key, None) for key in KEYS)
                if all(name in path for name in names if isinstance(name, str)):
                    return self._short(message)
        return None

    def sequence(self) -> Iterator[str]:
        """Yield a line of text for each request of the sequence that reproduces the difference.

        The last request is shown in full. Earlier ones are abbreviated, and followed by their responses' errors or ids.
        """
        for compared in self._evidence.sequence:
            step, outcome = compared.step, "waits" if compared.actual is WAITS else compared.actual
            is_last = compared is self._evidence.sequence[-1]
            request = (
                "that has waited" if step.sending is end_join else self._struct(step.request, step.version, is_last)
            )
            if is_last and step.need is not None:
                request = f'clientId="{step.need.client_id}" {request}'
            if is_response(outcome):
                errors = dict.fromkeys(error_names(outcome))
                granted = {name: values(outcome, step.version, [name])[:1] for name in _GRANTED if not errors}
                shown = (f"{camel_case(name)}={found[0]}" for name, found in granted.items() if found)
                outcome = " ".join([*errors, *shown])
            shows_outcome = outcome and not is_last
            yield self._short(
                f"{api_name(compared.key)} v{step.version} {request}{f' → {outcome}' if shows_outcome else ''}"
            )

    def _short(self, words: str) -> str:
        for name, short in self._names.items():
            words = words.replace(name, short)
        return words

    def _plain(self, value: FieldValue) -> str:
        if isinstance(value, dict):
            return "{" + " ".join(f"{camel_case(name)}={self._plain(each)}" for name, each in value.items()) + "}"
        if isinstance(value, list | tuple):
            return f"[{', '.join(map(self._plain, value))}]"
        if isinstance(value, bytes):
            return f'"{value.decode()}"' if value.isalnum() and len(value) < _TEXT_MAX else f"({len(value)} bytes)"
        return "null" if value is None else text(value) or '""'

    def _is_telling(self, field: Field, value: FieldValue) -> bool:
        """Return whether a field is worth showing in the abbreviated text of a set-up request."""
        name = role(field)
        if self._evidence.unusual is not None and name == self._evidence.unusual.field:
            return True
        is_idle = (name.endswith("max_bytes") and value >= 1 << 20) or (name == "topic_id" and not any(value))
        is_idle |= value is None and name in ("transactional_id", "member_id", "name", "assignments")
        is_set = name in _ALWAYS or not field.is_default(value) or (name == "producer_epoch" and value >= 0)
        return is_set and not is_idle and name not in _NEVER

    def _struct(self, struct: ApiStruct, version: int, is_whole: bool) -> str:
        found = []
        for field in fields_of(struct.__class__, version):
            name, value = role(field), getattr(struct, field.attr)
            if (is_whole and version not in field.tagged) or self._is_telling(field, value):
                is_list = field.is_array and value is not None
                shown = ", ".join(
                    self._value(field, each, version, is_whole) for each in (value if is_list else [value])
                )
                found.append(f"{camel_case(name)}={f'[{shown}]' if is_list else shown}")
        return " ".join(found)

    def _value(self, field: Field, value: FieldValue, version: int, is_whole: bool) -> str:
        if field.struct is not None and value is not None:
            return "{" + self._struct(value, version, is_whole) + "}"
        if field.kind == "records":
            return _batch(value)
        if field.attr == "topic_id":
            return f"(id of {self._evidence.topic_names.get(value, 'no topic')})"
        if isinstance(value, str):
            value = self._short(value)
            return f"({len(value)} characters)" if len(value) > _TEXT_MAX else f'"{value}"'
        if field.attr == "metadata":
            return f"(subscribes to {value[8:-4].decode()})"
        return self._plain(value)


def _batch(batch: bytes) -> str:
    header, records = read_header(batch), decode_records(batch)
    first_ms = header.base_timestamp_ms
    deltas = [record.timestamp_ms - first_ms for record in records]
    facts = {
        counted(len(records), "record"): True,
        list(CODECS)[header.attributes & COMPRESSION_MASK]: header.attributes & COMPRESSION_MASK,
        f"{len(batch)} bytes": True,
        f"partitionLeaderEpoch {header.leader_epoch}": header.leader_epoch != -1,
        "a null key": any(each.key is None for each in records),
        f"baseTimestamp {first_ms}": True,
        f"timestampDeltas {' '.join(map(str, deltas))}": any(deltas),
        f"producer {header.producer_id} epoch {header.producer_epoch} sequence {header.base_sequence}": (
            header.producer_id >= 0
        ),
    }
    return f"({', '.join(fact for fact, holds in facts.items() if holds)})"
