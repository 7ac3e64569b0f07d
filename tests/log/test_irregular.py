"""The tolerant reader notes each way in which a batch differs from Kafka's, and only that."""

import pytest

from pykraft.conformance.endpoint.generator.batches import batch_of, record
from pykraft.log.batch import read_header
from pykraft.log.irregular import decode_irregular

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
def test_the_record_is_read_with_its_irregularities(attributes, body, noted):
    found, header = [], read_header(batch_of(body, 1, 0, attributes=attributes))
    batch = decode_irregular(header, body, lambda kind, where: found.append(kind.name))
    assert (batch.values, batch.control_types, found) == ([VALUE], [2] * (attributes == CONTROL), noted)
