"""Checks a producer's batch against the format and the topic's configs; no IO.

Sources: ProduceRequest.validateRecords, UnifiedLog.analyzeAndValidateRecords, LogValidator.java.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from pykraft.broker.storage.compression import Compression, can_decompress
from pykraft.broker.storage.record_batch import decode_records
from pykraft.config.values import parse_integer, trim
from pykraft.controller.errors import ApiError
from pykraft.log.batch import (
    COMPRESSION_MASK,
    HEADER_SIZE,
    MAGIC,
    TRANSACTIONAL_ATTRIBUTE,
    BatchHeader,
    batch_crc,
    read_header,
)
from pykraft.protocol.errors import ErrorCode

NO_TRANSACTIONS: Final = "pykraft's brokers do not support transactions: remove transactional.id from the producer."
_UNLIMITED_MS: Final = 2**63 - 1
_ZSTD_SINCE: Final = 7
"""The version of Produce. Source: ProduceRequest.json."""


class LogConfig(NamedTuple):
    """The configs of a topic that the broker obeys, with Kafka's defaults."""

    min_insync_replicas: int = 1
    max_message_bytes: int = 1_048_588
    has_log_append_time: bool = False
    timestamp_before_max_ms: int = _UNLIMITED_MS
    timestamp_after_max_ms: int = _UNLIMITED_MS
    is_compacted: bool = False
    allows_deletion: bool = True

    @classmethod
    def of(cls, configs: Mapping[str, str]) -> LogConfig:
        """Read a topic's effective configs, which the controller has validated."""

        def number(key: str) -> int:
            return parse_integer(trim(configs[key]), 64) if key in configs else _UNLIMITED_MS

        policies = set(map(trim, configs["cleanup.policy"].split(",")))
        difference_ms, before_ms, after_ms = (
            number(f"message.timestamp.{each}.max.ms") for each in ("difference", "before", "after")
        )
        return cls(
            number("min.insync.replicas"),
            number("max.message.bytes"),
            trim(configs["message.timestamp.type"]) == "LogAppendTime",
            difference_ms if before_ms == _UNLIMITED_MS else before_ms,
            difference_ms if after_ms == _UNLIMITED_MS else after_ms,
            "compact" in policies,
            policies != {"compact"},
        )


class InvalidRecordsError(ApiError):
    """Some records of a batch are invalid; `records` has the index in the batch and the reason of each."""

    def __init__(self, code: ErrorCode, message: str, records: list[tuple[int, str]]) -> None:
        super().__init__(code, message)
        self.records = records


def only_batch(records: bytes, version: int) -> bytes:
    """Return the one batch that a partition has in a Produce request. Raises ApiError."""
    requests = f"Produce requests with version {version}"
    if len(records) < HEADER_SIZE or (header := read_header(records)).size > len(records):
        raise ApiError(ErrorCode.INVALID_RECORD, f"{requests} must have at least one record batch per partition")
    if header.magic != MAGIC:
        raise ApiError(
            ErrorCode.INVALID_RECORD, f"{requests} are only allowed to contain record batches with magic version 2"
        )
    if header.size < HEADER_SIZE or header.attributes & COMPRESSION_MASK > max(Compression):
        raise ApiError(ErrorCode.CORRUPT_MESSAGE, "The record batch has an invalid size or compression type.")
    if version < _ZSTD_SINCE and header.attributes & COMPRESSION_MASK == Compression.ZSTD:
        raise ApiError(
            ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"{requests} are not allowed to use ZStandard compression"
        )
    if len(records) - header.size >= HEADER_SIZE:
        raise ApiError(
            ErrorCode.INVALID_RECORD, f"{requests} are only allowed to contain exactly one record batch per partition"
        )
    return records[: header.size]


def validate(batch: bytes, config: LogConfig, partition: str, now_ms: int) -> BatchHeader:
    """Return the header of a batch that a leader may append to `partition`, such as `orders-0`. Raises ApiError.

    The records are read only where the topic's configs restrict them, and their codec is installed.
    """
    header = read_header(batch)
    if len(batch) > config.max_message_bytes:
        raise ApiError(
            ErrorCode.MESSAGE_TOO_LARGE,
            f"The record batch size in the append to {partition} is {len(batch)} bytes which exceeds the maximum"
            f" configured value of {config.max_message_bytes}.",
        )
    if batch_crc(batch, 0, len(batch)) != header.crc:
        raise ApiError(
            ErrorCode.CORRUPT_MESSAGE, f"Record is corrupt (stored crc = {header.crc}) in topic partition {partition}."
        )
    if (problem := _header_problem(header)) is not None:
        raise ApiError(ErrorCode.INVALID_RECORD, f"{problem} in topic partition {partition}")
    latest_ms = header.max_timestamp_ms if header.max_timestamp_ms >= 0 else _UNLIMITED_MS  # Some producers send -1.
    may_be_untimely = not config.has_log_append_time and (
        config.timestamp_before_max_ms < now_ms or latest_ms - now_ms > config.timestamp_after_max_ms
    )
    if (config.is_compacted or may_be_untimely) and can_decompress(Compression(header.attributes & COMPRESSION_MASK)):
        _validate_records(batch, config, partition, now_ms)
    return header


def _header_problem(header: BatchHeader) -> str | None:
    if header.base_offset:
        return f"The baseOffset of the record batch should be 0, but it is {header.base_offset}"
    if header.record_count <= 0:
        return f"Invalid reported count for record batch: {header.record_count}"
    if header.last_offset_delta != header.record_count - 1:
        return (
            f"Inconsistent batch offset range [0, {header.last_offset_delta}] and count of records"
            f" {header.record_count}"
        )
    if header.is_control:
        return "Clients are not allowed to write control records"
    if header.attributes & TRANSACTIONAL_ATTRIBUTE:
        return f"{NO_TRANSACTIONS} The batch is transactional"
    if header.producer_id >= 0 and header.base_sequence < 0:
        return f"Invalid sequence number {header.base_sequence} in record batch with producerId {header.producer_id}"
    return None


def _validate_records(batch: bytes, config: LogConfig, partition: str, now_ms: int) -> None:
    earliest_ms, latest_ms = now_ms - config.timestamp_before_max_ms, now_ms + config.timestamp_after_max_ms
    invalid, code = [], ErrorCode.INVALID_RECORD
    for index, timestamp_ms, key, _ in decode_records(batch):
        if config.is_compacted and key is None:
            invalid.append((index, f"Compacted topic cannot accept message without key in topic partition {partition}"))
        elif not config.has_log_append_time and timestamp_ms != -1 and not earliest_ms <= timestamp_ms <= latest_ms:
            code = ErrorCode.INVALID_TIMESTAMP
            reason = (
                f"Timestamp {timestamp_ms} of message with offset {index} is out of range. The timestamp should be"
                f" within [{earliest_ms}, {latest_ms}]"
            )
            invalid.append((index, reason))
    if invalid:
        cause = " due to invalid timestamp" if code is ErrorCode.INVALID_TIMESTAMP else f": {invalid[0][1]}"
        raise InvalidRecordsError(code, f"One or more records have been rejected{cause}", invalid)
