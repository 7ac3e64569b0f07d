"""Checks every record of a producer's batch against the format and the topic's configs; no IO.

Sources: ProduceRequest.validateRecords, UnifiedLog.analyzeAndValidateRecords, LogValidator.java.
"""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from pykraft.broker.storage.compression import Compression, compress
from pykraft.broker.storage.record_batch import read_records, records_of, renumbered, summarize, with_crc
from pykraft.core.controller.configs.topic_values import topic_value
from pykraft.core.controller.errors import ApiError
from pykraft.core.log.batch import (
    COMPRESSION_MASK,
    HEADER_SIZE,
    LENGTH_OVERHEAD,
    LOG_APPEND_TIME_ATTRIBUTE,
    MAGIC,
    TRANSACTIONAL_ATTRIBUTE,
    BatchHeader,
    batch_crc,
    read_header,
)
from pykraft.protocol.errors import ErrorCode

_UNLIMITED_MS: Final = 2**63 - 1
_ZSTD_SINCE: Final = 7
"""The first Produce version that allows zstd. Source: ProduceRequest.json."""
_COMPRESSION_TYPES: Final = {"uncompressed": Compression.NONE, **{each.name.lower(): each for each in Compression}}
_NO_TIMESTAMP: Final = -1
_MAGIC_POSITION: Final = 16
_LENGTH_MIN: Final = 14
"""The smallest valid value of a batch's length field, which is the overhead of a message in format 0."""


class LogConfig(NamedTuple):
    """The configs of a topic that the broker obeys, with Kafka's defaults."""

    min_insync_replicas: int = 1
    max_message_bytes: int = 1_048_588
    has_log_append_time: bool = False
    timestamp_before_max_ms: int = _UNLIMITED_MS
    timestamp_after_max_ms: int = _UNLIMITED_MS
    is_compacted: bool = False
    allows_deletion: bool = True
    segment_bytes: int = 1 << 30
    compression: Compression | None = None
    """The codec for stored batches; None keeps the producer's codec."""
    segment_ms: int = 604_800_000
    """The topic's segment.ms, capped at `max_compaction_lag_ms` if the topic is compacted."""
    retention_ms: int = 604_800_000
    retention_bytes: int = -1
    """The topic's retention.bytes; negative for no limit.

    Both this and `retention_ms` are -1 if cleanup.policy lacks `delete`.
    """
    delete_retention_ms: int = 86_400_000
    min_compaction_lag_ms: int = 0
    max_compaction_lag_ms: int = _UNLIMITED_MS
    min_dirty_ratio: float = 0.5

    @classmethod
    def of(cls, configs: Mapping[str, str]) -> LogConfig:
        """Read a topic's effective configs, which the controller has validated."""

        def value(key: str) -> Any:
            return topic_value(key, configs[key])

        def number(key: str) -> int:
            return int(value(key)) if key in configs else _UNLIMITED_MS

        policies = set(value("cleanup.policy"))
        difference_ms, before_ms, after_ms = (
            number(f"message.timestamp.{each}.max.ms") for each in ("difference", "before", "after")
        )
        return cls(
            number("min.insync.replicas"),
            number("max.message.bytes"),
            value("message.timestamp.type") == "LogAppendTime",
            difference_ms if before_ms == _UNLIMITED_MS else before_ms,
            difference_ms if after_ms == _UNLIMITED_MS else after_ms,
            "compact" in policies,
            policies != {"compact"},
            number("internal.segment.bytes" if configs.get("internal.segment.bytes") else "segment.bytes"),
            _COMPRESSION_TYPES.get(value("compression.type").lower()),
            min(number("segment.ms"), number("max.compaction.lag.ms") if "compact" in policies else _UNLIMITED_MS),
            number("retention.ms") if "delete" in policies else -1,
            number("retention.bytes") if "delete" in policies else -1,
            number("delete.retention.ms"),
            number("min.compaction.lag.ms"),
            number("max.compaction.lag.ms"),
            value("min.cleanable.dirty.ratio"),
        )


def with_readable(defaults: Mapping[str, str], overrides: Mapping[str, str]) -> dict[str, str]:
    """Return a topic's `defaults` with the `overrides` that `LogConfig` can read.

    No controller has validated a config that a tool has written to ZooKeeper, and a migration copies it as it is.
    """

    def is_readable(configs: Mapping[str, str]) -> bool:
        try:
            LogConfig.of({**defaults, **configs})
        except ValueError:
            return False
        return True

    if not is_readable(overrides):
        overrides = {key: value for key, value in overrides.items() if is_readable({key: value})}
    return {**defaults, **overrides}


class InvalidRecordsError(ApiError):
    """Some records of a batch are invalid; `records` has the index in the batch and the reason of each."""

    def __init__(self, code: ErrorCode, message: str, records: list[tuple[int, str]]) -> None:
        super().__init__(code, message)
        self.records = records


def _batch_size(records: bytes, position: int = 0) -> int | None:
    """Return the size of the batch at a position, or None if it is not whole. Raises ApiError CORRUPT_MESSAGE."""
    left = len(records) - position
    if left < LENGTH_OVERHEAD:
        return None
    length = int.from_bytes(records[position + LENGTH_OVERHEAD - 4 : position + LENGTH_OVERHEAD], signed=True)
    if length < _LENGTH_MIN:
        raise ApiError(ErrorCode.CORRUPT_MESSAGE, f"Record size {length} is less than the minimum record overhead")
    if left > _MAGIC_POSITION and (magic := records[position + _MAGIC_POSITION]) > MAGIC:
        raise ApiError(ErrorCode.CORRUPT_MESSAGE, f"Invalid magic found in record: {magic}")
    return LENGTH_OVERHEAD + length if LENGTH_OVERHEAD + length <= left else None


def is_transactional(records: bytes) -> bool:
    """Return whether a partition's records in a Produce request begin with a transactional batch. Raises ApiError."""
    is_whole = (_batch_size(records) or 0) >= HEADER_SIZE and records[_MAGIC_POSITION] == MAGIC
    return is_whole and bool(read_header(records).attributes & TRANSACTIONAL_ATTRIBUTE)


def only_batch(records: bytes, version: int) -> bytes:
    """Return the batch in a partition's Produce data. Raises ApiError unless there is exactly one acceptable batch."""
    requests = f"Produce requests with version {version}"
    if (size := _batch_size(records)) is None:
        raise ApiError(ErrorCode.INVALID_RECORD, f"{requests} must have at least one record batch per partition")
    if records[_MAGIC_POSITION] != MAGIC:
        raise ApiError(
            ErrorCode.INVALID_RECORD, f"{requests} are only allowed to contain record batches with magic version 2"
        )
    if size < HEADER_SIZE:
        raise ApiError(ErrorCode.CORRUPT_MESSAGE, f"The record batch has only {size} bytes, less than its header.")
    if version < _ZSTD_SINCE and _codec(read_header(records)) is Compression.ZSTD:
        raise ApiError(
            ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"{requests} are not allowed to use ZStandard compression"
        )
    if _batch_size(records, size) is not None:
        raise ApiError(
            ErrorCode.INVALID_RECORD, f"{requests} are only allowed to contain exactly one record batch per partition"
        )
    return records[:size]


def validate(batch: bytes, config: LogConfig, partition: str, now_ms: int) -> bytes:
    """Validate a producer's batch, and return it ready to append except for its base offset and leader epoch.

    The result has the largest timestamp of its records or the log append time, and the topic's compression. `partition`
    is a name such as `orders-0`, for error messages. Raises ApiError.
    """
    header = read_header(batch)
    if header.base_offset:
        raise ApiError(
            ErrorCode.INVALID_RECORD,
            f"The baseOffset of the record batch in the append to {partition} should be 0, but it is"
            f" {header.base_offset}",
        )
    _check_size(batch, config, partition)
    if batch_crc(batch, 0, len(batch)) != header.crc:
        raise ApiError(
            ErrorCode.CORRUPT_MESSAGE, f"Record is corrupt (stored crc = {header.crc}) in topic partition {partition}."
        )
    codec = _codec(header)
    if (problem := _header_problem(header)) is not None:
        raise ApiError(ErrorCode.INVALID_RECORD, f"{problem} in topic partition {partition}")
    records = records_of(header, batch)
    latest_ms, are_consecutive = _check_records(header, records, config, partition, now_ms)
    target = codec if config.compression is None else config.compression
    attributes = header.attributes & ~(COMPRESSION_MASK | LOG_APPEND_TIME_ATTRIBUTE) | target
    is_right = attributes == header.attributes and latest_ms == header.max_timestamp_ms
    stored = header if is_right else header._replace(attributes=attributes, max_timestamp_ms=latest_ms)
    if config.has_log_append_time:
        stored = header._replace(attributes=attributes | LOG_APPEND_TIME_ATTRIBUTE, max_timestamp_ms=now_ms)
    if codec and target == codec and not are_consecutive:  # Kafka leaves the offsets in an uncompressed batch alone.
        raise ApiError(
            ErrorCode.UNKNOWN_SERVER_ERROR, "The offsets of the compressed records are not 0, 1, 2 and so on."
        )
    if target != codec:
        _check_producer(header)
        if header.attributes & LOG_APPEND_TIME_ATTRIBUTE:  # Then all records have the header's largest timestamp.
            records, stored = renumbered(records, keeps_times=False), stored._replace(base_timestamp_ms=latest_ms)
        elif not are_consecutive:
            records = renumbered(records, keeps_times=True)
        batch = with_crc(stored, compress(target, records))
        _check_size(batch, config, partition)
    elif stored != header:
        batch = with_crc(stored, batch[HEADER_SIZE:])
    if len(batch) > config.segment_bytes:
        raise ApiError(
            ErrorCode.RECORD_LIST_TOO_LARGE,
            f"Message batch size is {len(batch)} bytes in append to partition {partition}, which exceeds the maximum"
            f" configured segment size of {config.segment_bytes}.",
        )
    return batch


def _codec(header: BatchHeader) -> Compression:
    if (number := header.attributes & COMPRESSION_MASK) > Compression.ZSTD:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, f"Unknown compression type id: {number}")
    return Compression(number)


def _check_producer(header: BatchHeader) -> None:
    """Raise ApiError for a missing producer id or epoch. Kafka checks this only when it rebuilds a batch.

    Source: MemoryRecordsBuilder.validateProducerState.
    """
    if header.producer_id == -1 and header.attributes & TRANSACTIONAL_ATTRIBUTE:
        raise ApiError(
            ErrorCode.UNKNOWN_SERVER_ERROR, "Cannot write transactional messages without a valid producer ID"
        )
    if header.producer_id != -1 and header.producer_epoch == -1:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, "Invalid negative producer epoch")


def _check_size(batch: bytes, config: LogConfig, partition: str) -> None:
    if len(batch) > config.max_message_bytes:
        raise ApiError(
            ErrorCode.MESSAGE_TOO_LARGE,
            f"The record batch size in the append to {partition} is {len(batch)} bytes which exceeds the maximum"
            f" configured value of {config.max_message_bytes}.",
        )


def _header_problem(header: BatchHeader) -> str | None:
    if header.record_count <= 0:
        return f"Invalid reported count for record batch: {header.record_count}"
    if header.last_offset_delta != header.record_count - 1:
        return (
            f"Inconsistent batch offset range [0, {header.last_offset_delta}] and count of records"
            f" {header.record_count}"
        )
    if header.is_control:
        return "Clients are not allowed to write control records"
    if header.producer_id >= 0 and header.base_sequence < 0:
        return f"Invalid sequence number {header.base_sequence} in record batch with producerId {header.producer_id}"
    return None


def _check_records(
    header: BatchHeader, records: bytes, config: LogConfig, partition: str, now_ms: int
) -> tuple[int, bool]:
    """Validate each record, and return (largest timestamp, whether the offsets are consecutive). Raises ApiError."""
    earliest_ms, latest_ms = now_ms - config.timestamp_before_max_ms, now_ms + config.timestamp_after_max_ms
    claims_append_time, base_ms = header.attributes & LOG_APPEND_TIME_ATTRIBUTE, header.base_timestamp_ms
    summary = None if claims_append_time else summarize(records, header.record_count)
    if (
        summary is not None
        and not (config.is_compacted and summary.lacks_keys)
        and earliest_ms <= base_ms + summary.earliest_delta_ms
        and base_ms + summary.latest_delta_ms <= min(latest_ms, _UNLIMITED_MS)
    ):
        return max(_NO_TIMESTAMP, base_ms + summary.latest_delta_ms), True
    invalid, code, largest_ms, are_consecutive = [], ErrorCode.INVALID_RECORD, _NO_TIMESTAMP, True
    for index, (offset, unwrapped_ms, key, _) in enumerate(read_records(header, records)):
        timestamp_ms = (unwrapped_ms + 2**63) % 2**64 - 2**63  # Overflow as a Java long does.
        largest_ms, are_consecutive = max(largest_ms, timestamp_ms), are_consecutive and offset == index
        if config.is_compacted and key is None:
            invalid.append((index, f"Compacted topic cannot accept message without key in topic partition {partition}"))
        elif config.has_log_append_time or timestamp_ms == _NO_TIMESTAMP:
            if claims_append_time:
                code = ErrorCode.INVALID_TIMESTAMP
                invalid.append((index, "Producer should not set timestamp type to LogAppendTime."))
        elif not earliest_ms <= timestamp_ms <= latest_ms:
            code = ErrorCode.INVALID_TIMESTAMP
            reason = (
                f"Timestamp {timestamp_ms} of message with offset {offset} is out of range. The timestamp should be"
                f" within [{earliest_ms}, {latest_ms}]"
            )
            invalid.append((index, reason))
    if invalid:
        cause = " due to invalid timestamp" if code is ErrorCode.INVALID_TIMESTAMP else f": {invalid[0][1]}"
        raise InvalidRecordsError(code, f"One or more records have been rejected{cause}", invalid)
    return largest_ms, are_consecutive
