"""The conformance suite decodes unusual batches that Kafka can read, and records how each deviates."""

import random

import pytest

from pykraft.conformance.case import SkippedError
from pykraft.conformance.controller.batches import read_batches
from pykraft.core.log.batch import CONTROL_ATTRIBUTE, CRC_START, batch_crc
from pykraft.core.log.errors import CorruptBatchError
from pykraft.core.log.irregular import Irregularity
from tests.conformance.irregular_logs import batch

VALUES = [b"first", b"second"]


def read(data):
    noted = set()
    return [each.values for each in read_batches(data, lambda kind, _: noted.add(kind))], noted


@pytest.mark.parametrize(
    ("fields", "kind"),
    [
        ({"offset_delta": 0}, Irregularity.OFFSET_DELTA),
        ({"attributes": 1}, Irregularity.RECORD_ATTRIBUTES),
        ({"timestamp_delta": 2**20}, Irregularity.TIMESTAMP_DELTA),
        ({"key": b""}, Irregularity.KEY),
        ({"headers": b"\x02\x02k\x02v"}, Irregularity.HEADERS),
        ({"headers": b"\0\0"}, Irregularity.PADDING),
        ({"rest": b"more"}, Irregularity.PADDING),
        ({"flags": 1}, Irregularity.BATCH_ATTRIBUTES),
        ({"flags": 8}, Irregularity.BATCH_ATTRIBUTES),
        ({"flags": CONTROL_ATTRIBUTE, "key": b"\0\1\0\2"}, Irregularity.CONTROL_KEY),
    ],
)
def test_an_unusually_encoded_batch_is_decoded_and_the_kind_of_deviation_is_recorded(fields, kind):
    assert read(batch(VALUES) + batch(VALUES, offset=2, **fields)) == ([VALUES, VALUES], {kind})


def test_a_last_batch_that_is_cut_off_is_left_for_the_next_fetch():
    assert read(batch(VALUES) + batch(VALUES, offset=2)[:-3]) == ([VALUES], set())


@pytest.mark.parametrize("data", [batch(VALUES)[:-1] + b"\1", batch([b""]), batch(VALUES)[:-3], batch(VALUES, flags=7)])
def test_a_batch_that_kafka_cannot_read_raises_corrupt_batch_error(data):
    with pytest.raises(CorruptBatchError):
        read(data)


def test_a_randomly_damaged_batch_raises_no_unexpected_exception():
    rng, corrupt = random.Random(1), 0
    for _ in range(2000):
        data = bytearray(batch(VALUES, flags=rng.choice((0, 1, CONTROL_ATTRIBUTE))))
        data[rng.randrange(len(data))] = rng.randrange(256)
        data[CRC_START - 4 : CRC_START] = batch_crc(bytes(data), 0, len(data)).to_bytes(4)
        try:
            read(bytes(data))
        except CorruptBatchError, SkippedError:
            corrupt += 1
    assert 0 < corrupt < 2000
