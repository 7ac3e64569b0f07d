"""A second, declarative description of batches and control keys, independent of the code that reads and writes them.

It is slow and used only as the oracle in tests and to explain a log byte by byte; no code that reads or writes
the log imports it. Kafka: `DefaultRecordBatch.java`, `DefaultRecord.java`,
`ControlRecordType.java`.
"""

from construct import (
    Array,
    BitsInteger,
    BitStruct,
    Bytes,
    Const,
    Enum,
    FixedSized,
    Flag,
    If,
    Int8sb,
    Int16sb,
    Int32sb,
    Int32ub,
    Int64sb,
    RawCopy,
    Struct,
    Terminated,
    ZigZag,
    this,
)

attributes = BitStruct(
    "unused" / BitsInteger(9),
    "delete_horizon" / Flag,
    "control" / Flag,
    "transactional" / Flag,
    "log_append_time" / Flag,
    "compression" / BitsInteger(3),
)
"""The 16 bits of a batch's attributes, highest first."""

record_body = Struct(
    "attributes" / Int8sb,
    "timestamp_delta" / ZigZag,
    "offset_delta" / ZigZag,
    "key_length" / ZigZag,
    "key" / If(this.key_length >= 0, Bytes(this.key_length)),
    "value_length" / ZigZag,
    "value" / If(this.value_length >= 0, Bytes(this.value_length)),
    "header_count" / ZigZag,
    Terminated,
)

record = Struct("length" / ZigZag, "body" / FixedSized(this.length, record_body))

covered = Struct(
    "attributes" / attributes,
    "last_offset_delta" / Int32sb,
    "base_timestamp" / Int64sb,
    "max_timestamp" / Int64sb,
    "producer_id" / Int64sb,
    "producer_epoch" / Int16sb,
    "base_sequence" / Int32sb,
    "record_count" / Int32sb,
    "records" / Array(this.record_count, record),
    Terminated,
)
"""The part of a batch that its CRC covers."""

batch_content = Struct(
    "leader_epoch" / Int32sb,
    "magic" / Const(2, Int8sb),
    "crc" / Int32ub,
    "covered" / RawCopy(covered),
    Terminated,
)

batch = Struct(
    "base_offset" / Int64sb,
    "batch_length" / Int32sb,
    "content" / FixedSized(this.batch_length, batch_content),
)

control_key = Struct(
    "version" / Int16sb,
    "type"
    / Enum(
        Int16sb,
        ABORT=0,
        COMMIT=1,
        LEADER_CHANGE=2,
        SNAPSHOT_HEADER=3,
        SNAPSHOT_FOOTER=4,
        KRAFT_VERSION=5,
        KRAFT_VOTERS=6,
    ),
    Terminated,
)
