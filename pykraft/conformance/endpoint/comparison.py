"""Compares the target's response with the reference's, as a client would understand both.

Two correct brokers rarely send the same bytes: they have other addresses, order their entries differently, and cut the
same records into other batches. So each response is first reduced to a tree of dictionaries that holds only what a
client can rely on, and `trees.compare` then finds the differences between the two trees. The reduction

- leaves out the fields that cannot equal the reference's, which `own_values` and `consistency` check by rules instead,
- replaces topic ids with names, error codes with their names, and null with an empty value,
- replaces record batches with the list of records that a consumer would take from them,
- applies the API's rule in `allowances`, and
- keeps only the error and its subject in a struct that has an error.

The ids and epochs in the reference's response must have been turned into the target's before; see `translation`.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Final

from pykraft.broker.storage.record_batch import decode_with_headers, split_batches, with_crc
from pykraft.conformance.endpoint.allowances import ALLOWANCES, ComparisonContext
from pykraft.conformance.endpoint.generator.episodes import AGE_MS
from pykraft.conformance.endpoint.generator.requests import CONFIGS
from pykraft.conformance.endpoint.messages import (
    TOPIC_CONFIG_SOURCE,
    ApiMessage,
    ApiStruct,
    FieldValue,
    FieldValues,
    fields_of,
    values,
)
from pykraft.conformance.endpoint.outcomes import Outcome, is_response
from pykraft.conformance.endpoint.own_values import is_own
from pykraft.conformance.endpoint.trees import FieldDifference, compare, merged
from pykraft.core.log.batch import (
    CONTROL_ATTRIBUTE,
    HEADER_SIZE,
    LOG_APPEND_TIME_ATTRIBUTE,
    TRANSACTIONAL_ATTRIBUTE,
    read_header,
)
from pykraft.errors import PykraftError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import error_name
from pykraft.protocol.layout import Field

K = ApiKey
TOO_MANY: Final = "bytes_beyond_the_limit"
"""The `FieldDifference.field` that reports a Fetch response with more batches than the byte limits allow."""
_NAMES: Final = ("name", "topic", "group_id", "key", "transactional_id", "resource_name")
_BESIDE_AN_ERROR: Final = (*_NAMES, "partition_index", "index", "partition", "error_code")
_ABORT_MARKER: Final = "abort marker"
_MARKERS: Final = {b"\0\0": _ABORT_MARKER, b"\0\1": "commit marker"}
"""Maps the type field of a control record's key (bytes 2 and 3) to the name of the transaction marker."""
_AMPLE_BYTES: Final = 1_000_000
"""A Fetch byte limit that is large enough for all records of a generated request sequence."""


@dataclass(frozen=True, slots=True)
class View:
    """Normalizes and compares the expected and the actual response to one request.

    `now_ms` is the base timestamp of the generated records, and `truncated` has the topics that have got DeleteRecords.
    """

    request: ApiMessage
    version: int
    prefix: str
    now_ms: int
    topic_names: Mapping[bytes, str]
    truncated: Collection[str] = ()

    def differences(self, expected: Outcome, actual: Outcome) -> Iterator[FieldDifference]:
        """Yield the differences between the expected and the actual response, or another outcome such as a timeout.

        The ids and epochs in `expected` must already be translated to those of the cluster under test.
        """
        expected_tree, actual_tree = (self._struct(side) if is_response(side) else side for side in (expected, actual))
        for difference in compare(expected_tree, actual_tree):
            if difference.field.endswith(".records"):
                yield from self._record_differences(difference)
            else:
                yield difference

    def looked_up(self, difference: FieldDifference) -> int | None:
        """Return the requested timestamp if the difference is a wrong ListOffsets offset, and otherwise None."""
        if self.request.API_KEY != K.LIST_OFFSETS or not difference.field.endswith(".offset"):
            return None
        _, topic, index = difference.where.split("/")
        wanted = self._wanted(topic, int(index))
        return None if wanted is None else int(wanted.timestamp)

    def _struct(self, struct: ApiStruct, topic: str = "") -> FieldValues:
        """Reduce a response, or one of its structs, to a dictionary. `topic` is the topic that encloses the struct."""
        fields = {
            field.attr: field
            for field in fields_of(struct.__class__, self.version)
            if not is_own(self.request.API_KEY, field.attr)
        }
        reduced: FieldValues = {}
        if fields.pop("topic_id", None):
            name = self.topic_names.get(struct.topic_id, "an unknown topic")
            reduced = {"has_topic_id": any(struct.topic_id)} if "name" in fields else {"name": name}
        topic = topic or self._topic_name_of(struct)
        for name, field in fields.items():
            key = "error_code" if name == "partition_error_code" else name
            is_fetched = field.kind == "records"
            reduced[key] = (
                self._records(topic, struct) if is_fetched else self._value(field, getattr(struct, name), topic)
            )
        if allow := ALLOWANCES.get(self.request.API_KEY):
            reduced = allow(
                reduced, ComparisonContext(self.request, topic, partial(self._wanted, topic), topic in self.truncated)
            )
        if reduced.get("error_code", "NONE") != "NONE":
            return {name: value for name, value in reduced.items() if name in _BESIDE_AN_ERROR}
        return reduced

    def _topic_name_of(self, struct: ApiStruct) -> str:
        name = getattr(struct, "name", None) or getattr(struct, "topic", None)
        return name or self.topic_names.get(getattr(struct, "topic_id", b""), "")

    def _value(self, field: Field, value: FieldValue, topic: str) -> FieldValue:
        """Normalize a field's value for comparison. Null counts as empty; the module `nulls` checks the exceptions."""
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
        """Return whether to compare a list entry.

        Skips configs that are unset or not in CONFIGS, and internal topics in DescribeTransactions.
        """
        if hasattr(entry, "read_only"):
            is_set = entry.config_source == TOPIC_CONFIG_SOURCE if self.version else not entry.is_default
            return is_set and entry.name in dict(CONFIGS)
        if self.request.API_KEY == K.DESCRIBE_TRANSACTIONS:
            return any(getattr(entry, each, "").startswith(self.prefix) for each in _NAMES)
        return True

    def _time(self, time_ms: int) -> int | str:
        """Normalize a record's timestamp for comparison: replace a log append time with a placeholder.

        Log append times can be recognized because the generated timestamps are hours old.
        """
        return "the broker's time" if AGE_MS / 2 < time_ms - self.now_ms < 10**8 else time_ms

    def _wanted(self, topic: str, index: int) -> ApiStruct | None:
        """Return the request's entry for a partition, or None."""
        entries = (each for own in self.request.topics if self._topic_name_of(own) == topic for each in own.partitions)
        name = "partition" if self.request.API_KEY == K.FETCH else "partition_index"
        return next((each for each in entries if getattr(each, name) == index), None)

    # -- records -------------------------------------------------------------------------------------------------

    def _records(self, topic: str, partition: ApiStruct) -> tuple[FieldValues, ...] | str:
        """Return the records that a consumer takes from a partition, however they are batched and compressed."""
        fetch_offset = getattr(self._wanted(topic, partition.partition_index), "fetch_offset", 0)
        listed = (partition.aborted_transactions or ()) if self.request.isolation_level else ()
        aborted = {(transaction.producer_id, transaction.first_offset) for transaction in listed}
        records: list[FieldValues] = []
        for batch in split_batches(bytes(partition.records or b"")):
            header = read_header(batch)
            # A consumer drops a producer's records from a listed first offset up to that producer's next abort marker.
            being_dropped = {
                (producer_id, first_offset)
                for producer_id, first_offset in aborted
                if producer_id == header.producer_id and first_offset <= header.base_offset
            }
            try:
                if with_crc(header, batch[HEADER_SIZE:]) != batch:
                    return "a batch with a wrong CRC"
                of_batch = list(self._records_of_batch(batch, is_aborted=bool(being_dropped)))
            except (PykraftError, ValueError) as error:
                return f"a batch that cannot be decoded: {error}"
            if any(record["type"] == _ABORT_MARKER for record in of_batch):
                aborted -= being_dropped
            records += of_batch
        return tuple(record for record in records if record["offset"] >= fetch_offset)

    def _records_of_batch(self, batch: bytes, *, is_aborted: bool) -> Iterator[FieldValues]:
        attributes = read_header(batch).attributes
        type_of_data = "data"
        if attributes & TRANSACTIONAL_ATTRIBUTE:
            type_of_data = "aborted data" if is_aborted else "transactional data"
        for record, headers in decode_with_headers(batch):
            if attributes & CONTROL_ATTRIBUTE:
                yield {"offset": record.offset, "type": _MARKERS.get(bytes(record.key or b"")[2:4], "unknown marker")}
            else:
                yield {
                    "offset": record.offset,
                    "type": type_of_data,
                    "key": record.key,
                    "value": record.value,
                    "headers": headers,
                    "timestamp": self._time(record.timestamp_ms),
                    "timestamp_type": "LogAppendTime" if attributes & LOG_APPEND_TIME_ATTRIBUTE else "CreateTime",
                }

    def _record_differences(self, difference: FieldDifference) -> Iterator[FieldDifference]:
        """Say how two lists of records differ. The target may return fewer records than the reference, but not none."""
        field, expected, actual, where = difference
        if isinstance(actual, str):
            yield FieldDifference(field, "valid batches", actual, where)
            return
        expected_offsets, actual_offsets = ([record["offset"] for record in side] for side in (expected, actual))
        shared = min(len(expected), len(actual))
        if not shared or expected_offsets[:shared] != actual_offsets[:shared]:
            yield FieldDifference(f"{field}.offset", expected_offsets, actual_offsets, where)
            return
        first_by_field: dict[str, FieldDifference] = {}
        for wanted, found in zip(expected, actual, strict=False):
            if wrong := next(compare(wanted, found, field, f"{where}/offset {wanted['offset']}"), None):
                first_by_field.setdefault(wrong.field, wrong)
        yield from first_by_field.values()
        if len(actual) > len(expected):
            limits = values(self.request, self.version, ["max_bytes", "partition_max_bytes"])
            name = TOO_MANY if min(limits) < _AMPLE_BYTES else "offset"
            yield FieldDifference(f"{field}.{name}", expected_offsets, actual_offsets, where)
