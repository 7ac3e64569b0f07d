"""The checks of a producer's batch. tests/wire compares them with Kafka's on generated batches."""

import zlib
from random import Random

import cramjam
import pytest

from pykraft.broker.storage.compression import Compression
from pykraft.broker.storage.log_validator import LogConfig, validate
from pykraft.broker.storage.record_batch import decode_records, read_records, summarize
from pykraft.controller.configs.effective import BrokerConfigs, topic_defaults
from pykraft.controller.errors import ApiError
from pykraft.controller.releases import RELEASES
from pykraft.log.batch import check_crc, read_header
from pykraft.protocol.errors import ErrorCode as E
from tests.wire.batches import batch_of, record

NOW_MS = 1_000_000
TWO = record(0, b"a") + record(1, b"b")


def batch(records, count, codec=0, **header):
    return batch_of(records, count, NOW_MS, attributes=codec, **header)


INVALID = {
    "fewer records than the count": (batch(TWO, 3), {}, E.INVALID_RECORD),
    "more records than the count": (batch(TWO, 1), {}, E.INVALID_RECORD),
    "a record is cut off": (batch(TWO[:-2], 2), {}, E.INVALID_RECORD),
    "a header without a key": (batch(record(0, b"a", headers=[(None, b"v")]), 1), {}, E.INVALID_RECORD),
    "zlib as gzip": (batch(zlib.compress(TWO), 2, 1), {}, E.UNKNOWN_SERVER_ERROR),
    "plain records as zstd": (batch(TWO, 2, 4), {}, E.UNKNOWN_SERVER_ERROR),
    "linked lz4 blocks": (batch(bytes(cramjam.lz4.compress(TWO)), 2, 3), {}, E.UNKNOWN_SERVER_ERROR),
    "a future record behind a low largest timestamp": (
        batch(record(0, b"a") + record(1, b"b", delta_ms=10**8), 2), {"timestamp_after_max_ms": 60_000},
        E.INVALID_TIMESTAMP,
    ),
    "above segment.bytes": (batch(TWO, 2), {"segment_bytes": 70}, E.RECORD_LIST_TOO_LARGE),
}  # fmt: skip


@pytest.mark.parametrize("case", INVALID)
def test_an_invalid_batch_gets_kafkas_error(case):
    data, config, code = INVALID[case]
    with pytest.raises(ApiError) as raised:
        validate(data, LogConfig(**config), "t-0", NOW_MS)
    assert raised.value.code is code


@pytest.mark.parametrize("target", Compression)
def test_a_batch_gets_the_topics_compression_and_its_true_largest_timestamp(target):
    data = batch(record(0, b"a" * 70_000, delta_ms=5) + record(1, None, key=b"k"), 2)
    stored = validate(data, LogConfig(compression=target), "t-0", NOW_MS)
    check_crc(stored, header := read_header(stored), 0)
    assert (header.attributes, header.max_timestamp_ms) == (target, NOW_MS + 5)
    assert decode_records(stored) == decode_records(data)
    assert validate(stored, LogConfig(), "t-0", NOW_MS) is stored


def test_the_fast_check_accepts_only_what_the_full_reader_does():
    rng, accepted = Random(1), 0
    for _ in range(3000):
        count = rng.choice([1, 2, 3, 3, 3, 70])
        keys, headers = [None, b"", b"k" * 70], [[], [], [(b"h", None), (b"", b"v" * 70)]]
        data = bytearray().join(
            record(at, rng.choice(keys), rng.choice(keys), rng.choice([0, -3, 900]), rng.choice(headers))
            for at in range(count)
        )
        is_damaged = rng.random() < 0.8
        if is_damaged:
            data[rng.randrange(min(len(data), 12))] = rng.choice([0, 1, 2, 3, 127, 128, 129, 255])
        summary = summarize(bytes(data), count)
        assert summary is not None or is_damaged
        if summary is not None:
            found = list(read_records(read_header(batch_of(b"", count, 0)), bytes(data)))
            times = [each.timestamp_ms for each in found]
            assert summary == (min(times), max(times), any(each.key is None for each in found))
            assert [each.offset for each in found] == list(range(count))
            accepted += is_damaged
    assert accepted > 100


@pytest.mark.parametrize("release", RELEASES, ids=str)
def test_no_default_hides_the_segment_bytes_of_a_topic(release):
    defaults = topic_defaults(BrokerConfigs({}, {}, {}), release)
    assert LogConfig.of(defaults | {"segment.bytes": "2000000"}).segment_bytes == 2_000_000
