"""The tolerant batch decoder reports exactly the ways in which a batch differs from what Kafka writes."""

import pytest

from pykraft.conformance.endpoint.generator.batches import batch_of, record, sized, varint
from pykraft.core.log.batch import read_header
from pykraft.core.log.irregular import Irregularity, decode_irregular

CONTROL, VALUE = 0x20, bytes(200)


@pytest.mark.parametrize(
    ("attributes", "body", "noted"),
    [
        (0, record(0, VALUE), []),
        (CONTROL, record(0, VALUE, b"\0\0\0\2"), []),
        (CONTROL, record(0, VALUE, b"\0\1\0\2"), ["CONTROL_KEY"]),
        (CONTROL, record(0, VALUE, b"\0\0\0\2\0"), ["CONTROL_KEY"]),
        (0x10, record(0, VALUE, b""), ["BATCH_ATTRIBUTES", "KEY"]),
        (0, record(1, VALUE, delta_ms=-1), ["TIMESTAMP_DELTA", "OFFSET_DELTA"]),
        (0, record(0, VALUE, headers=[(b"k", b"v")]), ["HEADERS"]),
        (0, record(0, VALUE) + b"\0", ["PADDING"]),
    ],
    ids=lambda value: "+".join(value) if isinstance(value, list) else "",
)
def test_an_unusually_encoded_record_is_decoded_and_each_deviation_is_reported(attributes, body, noted):
    found, header = [], read_header(batch_of(body, 1, 0, attributes=attributes))
    batch = decode_irregular(header, body, lambda kind, where: found.append(kind.name))
    assert (batch.values, batch.control_types, found) == ([VALUE], [2] * (attributes == CONTROL), noted)


def decoded(body, count=1):
    found, header = [], read_header(batch_of(body, count, 0, base_offset=5))
    values = decode_irregular(
        header, body, lambda kind, where: found.append((kind.name, where.split()[0], where.split()[-1]))
    ).values
    return values, found


def test_each_irregularity_is_reported_with_the_offending_value_and_the_record_offset():
    padded = sized(b"\3\0\6\1\2c\0??")
    body = record(0, b"a", delta_ms=-(2**63)) + record(1, b"b", delta_ms=300) + record(0, b"z") + padded
    assert decoded(body, 4) == (
        [b"a", b"b", b"z", b"c"],
        [
            ("TIMESTAMP_DELTA", str(-(2**63)), "5"),
            ("TIMESTAMP_DELTA", "300", "6"),
            ("OFFSET_DELTA", "0", "7"),
            ("RECORD_ATTRIBUTES", "3", "8"),
            ("PADDING", "2", "8"),
        ],
    )


@pytest.mark.parametrize(
    "body",
    [record(0, b"a")[:-1], record(0, b""), record(0, None), varint(-1), sized(b"\0" + b"\x80" * 10 + b"\0\0\1\2a\0")],
)
def test_a_record_whose_value_cannot_be_found_is_an_error(body):
    with pytest.raises(ValueError):
        decoded(body)


def test_only_timestamp_key_and_header_irregularities_are_marked_as_rejected_by_kafka():
    assert {each.name for each in Irregularity if each.is_rejected} == {"TIMESTAMP_DELTA", "KEY", "HEADERS"}
