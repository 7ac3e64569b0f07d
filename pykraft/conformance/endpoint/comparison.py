"""Compares what a client can rely on in two responses, and leaves out what is only Kafka's habit."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from pykraft.broker.storage.record_batch import decode_with_headers, split_batches, with_crc
from pykraft.conformance.endpoint.allowances import ALLOWANCES, Place
from pykraft.conformance.endpoint.generator.episodes import AGE_MS
from pykraft.conformance.endpoint.generator.requests import CONFIGS
from pykraft.conformance.endpoint.messages import ApiMessage, ApiStruct, FieldValue, FieldValues, fields_of
from pykraft.conformance.endpoint.outcomes import Outcome, is_response
from pykraft.conformance.endpoint.own_values import is_own
from pykraft.conformance.endpoint.trees import Difference, compare, merged
from pykraft.errors import PykraftError
from pykraft.log.batch import CONTROL_ATTRIBUTE, HEADER_SIZE, TRANSACTIONAL_ATTRIBUTE, read_header
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import error_name
from pykraft.protocol.layout import Field

K = ApiKey
TOO_MANY: Final = "bytes_beyond_the_limit"
"""The field of the difference that a Fetch returns more batches than its limits allow."""
_NAMES: Final = ("name", "topic", "group_id", "key", "transactional_id", "resource_name")
_BESIDE_AN_ERROR: Final = (*_NAMES, "partition_index", "index", "partition", "error_code")
_TOPIC_CONFIG: Final = 1


@dataclass(frozen=True, slots=True)
class View:
    """How the responses to one request are read. `truncated` has the topics that have got DeleteRecords."""

    request: ApiMessage
    version: int
    prefix: str
    now_ms: int
    topic_names: Mapping[bytes, str]
    truncated: Collection[str] = ()

    def differences(self, expected: Outcome, actual: Outcome) -> Iterator[Difference]:
        """Yield the differences between two responses, or other outcomes, that have the same ids."""
        left, right = (self._struct(side) if is_response(side) else side for side in (expected, actual))
        for each in compare(left, right):
            if each.field.endswith(".records"):
                yield from self._of_records(each)
            else:
                yield each

    def looked_up(self, difference: Difference) -> int | None:
        """Return the timestamp in the request for a wrong offset of ListOffsets, and None for any other difference."""
        if self.request.API_KEY != K.LIST_OFFSETS or not difference.field.endswith(".offset"):
            return None
        _, topic, index = difference.where.split("/")
        wanted = self._wanted(topic, int(index))
        return None if wanted is None else int(wanted.timestamp)

    def _struct(self, struct: ApiStruct, topic: str = "") -> FieldValues:
        fields = {
            each.attr: each
            for each in fields_of(struct.__class__, self.version)
            if not is_own(self.request.API_KEY, each.attr)
        }
        found: FieldValues = {}
        if fields.pop("topic_id", None):
            name = self.topic_names.get(struct.topic_id, "an unknown topic")
            found = {"has_topic_id": any(struct.topic_id)} if "name" in fields else {"name": name}
        topic = topic or self._topic(struct)
        for name, field in fields.items():
            key = "error_code" if name == "partition_error_code" else name
            is_fetched = field.kind == "records"
            found[key] = (
                self._records(topic, struct) if is_fetched else self._value(field, getattr(struct, name), topic)
            )
        if allow := ALLOWANCES.get(self.request.API_KEY):
            found = allow(found, Place(self.request, topic, partial(self._wanted, topic), topic in self.truncated))
        if found.get("error_code", "NONE") != "NONE":
            return {name: value for name, value in found.items() if name in _BESIDE_AN_ERROR}
        return found

    def _topic(self, struct: ApiStruct) -> str:
        name = getattr(struct, "name", None) or getattr(struct, "topic", None)
        return name or self.topic_names.get(getattr(struct, "topic_id", b""), "")

    def _value(self, field: Field, value: FieldValue, topic: str) -> FieldValue:
        """Null is the same as empty here; `nulls` has the exceptions."""
        if field.is_array and field.struct is not None:
            return merged(self._struct(each, topic) for each in value or () if self._is_compared(each))
        if field.is_array:
            return sorted(value or ())
        if field.struct is not None:
            return value and self._struct(value, topic)
        if field.attr.endswith("error_code"):
            return error_name(value)
        if field.attr in ("log_append_time_ms", "timestamp"):
            return self._time(value)
        if field.attr == "leader_id":
            return "a broker" if value >= 0 else value
        if field.kind == "bytes":
            return bytes(value or b"")
        return "" if value is None else value

    def _is_compared(self, entry: ApiStruct) -> bool:
        """Leave out the internal topics of a transaction, and the configs that no request has set."""
        if hasattr(entry, "read_only"):
            is_set = entry.config_source == _TOPIC_CONFIG if self.version else not entry.is_default
            return is_set and entry.name in dict(CONFIGS)
        if self.request.API_KEY == K.DESCRIBE_TRANSACTIONS:
            return any(getattr(entry, each, "").startswith(self.prefix) for each in _NAMES)
        return True

    def _time(self, time_ms: int) -> int | str:
        return "the broker's time" if AGE_MS / 2 < time_ms - self.now_ms < 10**8 else time_ms

    def _wanted(self, topic: str, index: int) -> ApiStruct | None:
        """Return the request's entry for a partition, or None."""
        entries = (each for own in self.request.topics if self._topic(own) == topic for each in own.partitions)
        name = "partition" if self.request.API_KEY == K.FETCH else "partition_index"
        return next((each for each in entries if getattr(each, name) == index), None)

    # -- records -------------------------------------------------------------------------------------------------

    def _records(self, topic: str, partition: ApiStruct) -> tuple[FieldValues, ...] | str:
        """Return the records that a consumer takes from a partition, however they are batched and compressed."""
        begin = getattr(self._wanted(topic, partition.partition_index), "fetch_offset", 0)
        listed = (partition.aborted_transactions or ()) if self.request.isolation_level else ()
        aborted, found = {(each.producer_id, each.first_offset) for each in listed}, []
        for batch in split_batches(bytes(partition.records or b"")):
            header = read_header(batch)
            begun = {each for each in aborted if each[0] == header.producer_id and each[1] <= header.base_offset}
            try:
                if with_crc(header, batch[HEADER_SIZE:]) != batch:
                    return "a batch with a wrong CRC"
                records = list(decode_with_headers(batch))
            except (PykraftError, ValueError) as error:
                return f"a batch that cannot be decoded: {error}"
            for record, headers in records:
                entry: FieldValues = {"offset": record.offset}
                if header.attributes & CONTROL_ATTRIBUTE:
                    entry["type"] = "commit marker" if any(record.key or b"") else "abort marker"
                    aborted -= begun if entry["type"] == "abort marker" else set()
                else:
                    is_transactional = header.attributes & TRANSACTIONAL_ATTRIBUTE
                    entry["type"] = (
                        "data" if not is_transactional else "aborted data" if begun else "transactional data"
                    )
                    entry |= {"key": record.key, "value": record.value, "headers": headers}
                    entry["timestamp"] = self._time(record.timestamp_ms)
                found.append(entry)
        return tuple(each for each in found if each["offset"] >= begin)

    def _of_records(self, difference: Difference) -> Iterator[Difference]:
        """A broker may return fewer records than it has, as long as the consumer gets on."""
        field, expected, actual, where = difference
        if isinstance(actual, str):
            yield Difference(field, "valid batches", actual, where)
            return
        offsets = [[each["offset"] for each in records] for records in (expected, actual)]
        if not (expected and actual) or any(one != other for one, other in zip(*offsets, strict=False)):
            yield Difference(f"{field}.offset", offsets[0], offsets[1], where)
        elif pairs := [(one, other) for one, other in zip(expected, actual, strict=False) if one != other]:
            yield next(compare(*pairs[0], field, f"{where}/offset {pairs[0][0]['offset']}"))
        elif len(actual) > len(expected):
            limit = min(self.request.max_bytes, self.request.topics[0].partitions[0].partition_max_bytes)
            yield Difference(f"{field}.{TOO_MANY if limit < 1_000_000 else 'offset'}", offsets[0], offsets[1], where)
