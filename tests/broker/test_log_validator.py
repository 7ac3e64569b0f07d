"""The checks of a producer's batch. tests/wire compares them with Kafka's on generated batches."""

import gzip
import zlib
from itertools import product
from random import Random

import cramjam
import lz4.frame
import pytest

from pykraft.broker.storage import compression, record_batch
from pykraft.broker.storage.compression import Compression
from pykraft.broker.storage.log_validator import LogConfig, is_transactional, only_batch, validate
from pykraft.broker.storage.record_batch import decode_records, read_records, split_batches, summarize
from pykraft.conformance.endpoint.generator.batches import batch_of, record, sized, varint
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import BrokerConfigs, broker_configs, topic_defaults
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import RELEASES, Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.log.batch import check_crc, read_header
from pykraft.protocol.errors import ErrorCode as E
from pykraft.protocol.varint import varint as unsigned_varint
from tests.broker.replicas import error_of

NOW_MS = 1_000_000
TWO = record(0, b"a") + record(1, b"b")
WITH_GAP = record(0, b"a") + record(5, b"b", delta_ms=300)
TO_GZIP = {"compression": Compression.GZIP}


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
        batch(record(0, b"a") + record(1, b"b", delta_ms=10**8), 2),
        {"timestamp_after_max_ms": 60_000},
        E.INVALID_TIMESTAMP,
    ),
    "above segment.bytes": (batch(TWO, 2), {"segment_bytes": 70}, E.RECORD_LIST_TOO_LARGE),
    "above max.message.bytes": (batch(TWO, 2), {"max_message_bytes": 60 + len(TWO)}, E.MESSAGE_TOO_LARGE),
    "a base offset": (batch(TWO, 2, base_offset=1), {}, E.INVALID_RECORD),
    "a low CRC": (batch(TWO, 2, crc=0), {}, E.CORRUPT_MESSAGE),
    "a high CRC": (batch(TWO, 2, crc=2**32 - 1), {}, E.CORRUPT_MESSAGE),
    "no record": (batch(b"", 0), {}, E.INVALID_RECORD),
    "too few offsets": (batch(TWO, 2, last_offset_delta=0), {}, E.INVALID_RECORD),
    "too many offsets": (batch(TWO, 2, last_offset_delta=2), {}, E.INVALID_RECORD),
    "a control batch": (batch(TWO, 2, 0x20), {}, E.INVALID_RECORD),
    "an unknown codec": (batch(TWO, 2, 5), {}, E.UNKNOWN_SERVER_ERROR),
    "a producer without a sequence": (batch(TWO, 2, producer=(0, 0, -1)), {}, E.INVALID_RECORD),
    "no key in a compacted topic": (batch(TWO, 2), {"is_compacted": True}, E.INVALID_RECORD),
    "a client's log append time": (batch(TWO, 2, 0x08), {"has_log_append_time": True}, E.INVALID_TIMESTAMP),
    "compressed offsets with a gap": (batch(gzip.compress(WITH_GAP), 2, 1), {}, E.UNKNOWN_SERVER_ERROR),
    "gzip that is cut off": (batch(gzip.compress(TWO)[:-1], 2, 1), {}, E.UNKNOWN_SERVER_ERROR),
    "a transaction without a producer": (batch(TWO, 2, 0x10), TO_GZIP, E.UNKNOWN_SERVER_ERROR),
    "a negative producer without an epoch": (batch(TWO, 2, producer=(-2, -1, 0)), TO_GZIP, E.UNKNOWN_SERVER_ERROR),
    "a producer without an epoch": (batch(TWO, 2, producer=(0, -1, 0)), TO_GZIP, E.UNKNOWN_SERVER_ERROR),
}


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


def test_the_fast_record_scan_agrees_with_the_full_decoder_on_randomly_damaged_batches():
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
def test_a_topics_segment_bytes_overrides_the_broker_defaults_in_every_release(release):
    defaults = topic_defaults(BrokerConfigs({}, {}, {}), release)
    assert LogConfig.of(defaults | {"segment.bytes": "2000000"}).segment_bytes == 2_000_000


@pytest.mark.parametrize("second_offset", [1, 5])
def test_a_batch_exactly_at_the_size_or_timestamp_limits_is_accepted(second_offset):
    errors = []
    for delta_ms in (-11, -10, 20, 21, -NOW_MS - 1):  # The last record has no timestamp.
        data = batch(record(0, b"a") + record(second_offset, b"b", delta_ms=delta_ms), 2)
        config = LogConfig(1, len(data), timestamp_before_max_ms=10, timestamp_after_max_ms=20, segment_bytes=len(data))
        errors.append(error_of(validate, data, config, "t-0", NOW_MS))
    assert errors == ["INVALID_TIMESTAMP", None, None, "INVALID_TIMESTAMP", None]


@pytest.mark.parametrize(
    ("attributes", "has_log_append_time", "deltas_ms"), [(0, False, [0, 300]), (0x08, False, [0, 0]), (0, True, [7, 7])]
)
def test_a_recompressed_batch_gets_consecutive_offsets(attributes, has_log_append_time, deltas_ms):
    config = LogConfig(has_log_append_time=has_log_append_time, **TO_GZIP)
    stored = decode_records(validate(batch(WITH_GAP, 2, attributes, producer=(0, 0, 0)), config, "t-0", NOW_MS + 7))
    assert stored == [(0, NOW_MS + deltas_ms[0], None, b"a"), (1, NOW_MS + deltas_ms[1], None, b"b")]


def test_produced_records_must_contain_exactly_one_complete_batch_with_magic_2():
    one, zstd = batch(TWO, 2, 0x10), batch(TWO, 2, 4)
    for cut in range(len(one)):
        assert [only_batch(one + one[:cut], 7)] == list(split_batches(one + one[:cut])) == [one]
        assert (error_of(only_batch, one[:cut], 7), is_transactional(one[:cut])) == ("INVALID_RECORD", False)
    assert [is_transactional(each) for each in (one, zstd, batch(TWO, 2, 0x10, magic=1))] == [True, False, False]
    wrong = one + one, batch(TWO, 2, magic=1), batch(TWO, 2, magic=3), batch(TWO, 2, length=48), bytes(12)
    assert [error_of(only_batch, each, 7) for each in wrong] == ["INVALID_RECORD"] * 2 + ["CORRUPT_MESSAGE"] * 3
    assert [error_of(only_batch, zstd, each) for each in (6, 7, 8)] == ["UNSUPPORTED_COMPRESSION_TYPE", None, None]


def test_the_fast_record_scan_reads_varints_of_every_length():
    for size in (*range(50, 66), *range(8180, 8194)):
        fields = {"key": bytes(size), "headers": [(b"h", None), (bytes(size), b"v")]}
        assert summarize(record(0, bytes(size), delta_ms=-size), 1) == (-size, -size, True)
        assert summarize(record(0, None, delta_ms=size, **fields), 1) == (size, size, False)
    assert summarize(b"".join(record(each, b"", delta_ms=each) for each in range(8200)), 8200) == (0, 8199, True)


def test_gzip_snappy_and_lz4_framings_of_other_clients_are_decoded():
    framed = [
        (1, gzip.compress(TWO[:5]) + gzip.compress(TWO[5:]) + b"rest"),
        (2, bytes(cramjam.snappy.compress_raw(TWO))),
    ]
    for flags in product((False, True), repeat=3):
        options = dict(zip(("block_checksum", "content_checksum", "store_size"), flags, strict=True))
        frame = lz4.frame.compress(TWO, block_linked=False, **options)
        framed += (3, frame), (3, frame + b"rest")
        assert error_of(decode_records, batch(frame[:-1], 2, 3)) == "UNKNOWN_SERVER_ERROR"
    for codec, data in framed:
        assert decode_records(batch(data, 2, codec)) == decode_records(batch(TWO, 2))


def test_log_config_derives_retention_segment_and_timestamp_limits_as_kafka_does():
    defaults = topic_defaults(
        broker_configs(MetadataImage(), ControllerConfig.from_properties({})), Release.from_text("3.9")
    )
    assert LogConfig.of(defaults) == LogConfig()
    own = {"cleanup.policy": "compact", "max.compaction.lag.ms": "5", "retention.bytes": "9"}
    own |= {"message.timestamp.difference.max.ms": "6", "message.timestamp.after.max.ms": "7"}
    assert LogConfig.of(defaults | own) == LogConfig(
        is_compacted=True,
        allows_deletion=False,
        retention_ms=-1,
        segment_ms=5,
        max_compaction_lag_ms=5,
        timestamp_before_max_ms=6,
        timestamp_after_max_ms=7,
    )


@pytest.mark.parametrize("codec", list(Compression)[1:])
def test_decompressed_records_may_reach_the_limit_but_not_exceed_it(monkeypatch, codec):
    monkeypatch.setattr(compression, "DECOMPRESSED_BYTES_MAX", 70_001)
    packed = [compression.compress(codec, bytes(size)) for size in (70_001, 70_002, 70_003, 200_000)]
    assert compression.decompress(codec, packed[0]) == bytes(70_001)
    assert [error_of(compression.decompress, codec, each) for each in packed[1:]] == ["MESSAGE_TOO_LARGE"] * 3


def test_concatenated_gzip_members_are_limited_in_total_size_and_in_number(monkeypatch):
    monkeypatch.setattr(compression, "DECOMPRESSED_BYTES_MAX", 3000)
    cases = [(1000, 3), (1001, 1), (2, 1501), (3, 1000)]
    errors = [error_of(compression.decompress, Compression.GZIP, gzip.compress(bytes(size)) * n) for n, size in cases]
    assert errors == [None, "MESSAGE_TOO_LARGE", "MESSAGE_TOO_LARGE", None]


def test_snappy_compression_uses_javas_framing_with_32_kib_blocks():
    data, sizes = compression.compress(Compression.SNAPPY, bytes(70_000)), []
    header, rest = data[:16], data[16:]
    while rest:
        end = 4 + int.from_bytes(rest[:4])
        sizes.append(len(cramjam.snappy.decompress_raw(rest[4:end])))
        rest = rest[end:]
    assert (header, sizes) == (b"\x82SNAPPY\0\0\0\0\1\0\0\0\1", [32768, 32768, 4464])


def test_lz4_is_read_with_several_blocks_and_with_blocks_that_are_not_compressed():
    data = Random(0).randbytes(70_000) + bytes(70_000)
    frame = lz4.frame.compress(data, block_linked=False, block_checksum=True)
    assert compression.decompress(Compression.LZ4, frame + frame) == data
    assert {error_of(compression.decompress, Compression.LZ4, frame[:cut]) for cut in range(20)} == {
        "UNKNOWN_SERVER_ERROR"
    }


@pytest.mark.parametrize("size", [0, 1, 55, 63, 64, 200, 8191, 8192, 20_000])
def test_the_brokers_own_batches_equal_those_of_an_independent_encoder(size):
    value, headers = bytes(size), [(b"h", None), (b"", b"v"), (b"i", b"")]
    pairs = record(0, value, b"k") + record(1, None) + record(2, b"") + record(3, b"")
    values = [(b"k", value), (None, None), (None, b""), (None, b"")]
    assert record_batch.encode_batch(values, NOW_MS) == batch(pairs, 4)
    assert record_batch.encode_batch(values, NOW_MS, (4, 2)) == batch(pairs, 4, 0x10, producer=(4, 2, 0))
    data = record_batch.encode_with_headers(None, value, headers, NOW_MS)
    assert data == batch(record(0, value, headers=headers), 1)
    decoded = [((0, NOW_MS, None, value), [(name.decode(), each) for name, each in headers])]
    assert list(record_batch.decode_with_headers(data)) == decoded


@pytest.mark.parametrize(("options", "attributes"), [({}, 0x30), ({"is_append_time": True}, 0x38)])
def test_a_marker_is_a_transactional_control_batch_without_a_sequence(options, attributes):
    data = record_batch.encode_marker(marker := record_batch.Marker(4, 2, False, 9), NOW_MS, **options)
    assert data == batch(record(0, b"\0\0\0\0\0\x09", bytes(4)), 1, attributes, producer=(4, 2, -1))
    assert record_batch.read_marker(data) == marker


@pytest.mark.parametrize("keeps_times", [False, True])
def test_renumbering_records_handles_offset_and_timestamp_varints_of_any_length(keeps_times):
    fields = [(0, -1), (70, 2**62), (9000, 64), (1, 0), (2**30, -(2**40))]
    given = b"".join(record(offset, bytes(70), b"k", delta_ms) for offset, delta_ms in fields)
    expected = b"".join(record(at, bytes(70), b"k", each[1] * keeps_times) for at, each in enumerate(fields))
    assert record_batch.renumbered(given, keeps_times=keeps_times) == expected


@pytest.mark.parametrize(
    ("base_ms", "deltas_ms", "largest_ms"),
    [
        (-1, [0], -1),
        (-5, [0, 1], -1),
        (2**63 - 1, [0], 2**63 - 1),
        (2**63 - 2, [0, 2**63 - 1, 1], 2**63 - 1),
        (-(2**63) + 1, [-9], 2**63 - 8),
    ],
)
def test_timestamp_deltas_overflow_as_in_java_and_max_timestamp_is_at_least_minus_1(base_ms, deltas_ms, largest_ms):
    records = b"".join(record(at, b"v", delta_ms=each) for at, each in enumerate(deltas_ms))
    stored = validate(batch_of(records, len(deltas_ms), base_ms), LogConfig(), "t-0", NOW_MS)
    assert read_header(stored).max_timestamp_ms == largest_ms


def test_a_rejection_lists_each_invalid_record_and_invalid_timestamp_takes_precedence():
    config = LogConfig(is_compacted=True, timestamp_after_max_ms=5)
    for delta_ms, code, indexes in (5, E.INVALID_RECORD, [1]), (6, E.INVALID_TIMESTAMP, [1, 2]):
        with pytest.raises(ApiError) as raised:
            validate(
                batch(record(0, b"", b"k") + record(1, b"") + record(2, b"", b"k", delta_ms), 3), config, "t", NOW_MS
            )
        assert (raised.value.code, [index for index, _ in raised.value.records]) == (code, indexes)


def test_a_batch_length_below_the_minimum_message_size_gets_corrupt_message():
    errors = [error_of(only_batch, batch(TWO, 2, length=each, magic=0), 7) for each in (-1, 13, 14)]
    assert errors == ["CORRUPT_MESSAGE", "CORRUPT_MESSAGE", "INVALID_RECORD"]
    assert [error_of(only_batch, batch(TWO, 2, magic=3)[:cut], 7) for cut in (16, 17)] == [
        "INVALID_RECORD",
        "CORRUPT_MESSAGE",
    ]
    assert [only_batch(empty := batch(b"", 0, 0x10), 7)] == list(split_batches(empty)) == [empty]
    assert (is_transactional(empty), list(split_batches(batch(TWO, 2, length=48)))) == (True, [])


def test_a_batch_has_at_most_a_million_records():
    errors = [error_of(decode_records, batch(TWO, each)) for each in (10**6, 10**6 + 1)]
    assert errors == ["INVALID_RECORD", "MESSAGE_TOO_LARGE"]


def test_the_fast_record_scan_rejects_a_negative_length_in_any_field():
    good = record(0, b"val", b"key", headers=[(b"hk", b"hv"), (b"", None)])
    assert summarize(good, 1) == (0, 0, False)
    for at in (0, 4, 12, 13):  # The lengths of the record and its key, the number of headers, a header's key.
        assert summarize(good[:at] + bytes([good[at] + 1]) + good[at + 1 :], 1) is None


@pytest.mark.parametrize("codec", Compression)
@pytest.mark.parametrize("target", Compression)
def test_validation_applies_the_topics_codec_and_clears_the_producers_log_append_time_flag(codec, target):
    data = batch(compression.compress(codec, TWO), 2, codec | 0x18, producer=(0, 0, 0))
    assert read_header(validate(data, LogConfig(compression=target), "t-0", NOW_MS)).attributes == target | 0x10


@pytest.mark.parametrize(("attributes", "producer"), [(0x10, (-2, 0, 0)), (0, (0, -2, 0)), (0, (-1, -1, -1))])
def test_only_minus_1_counts_as_a_missing_producer_id_or_epoch(attributes, producer):
    assert error_of(validate, batch(TWO, 2, attributes, producer=producer), LogConfig(**TO_GZIP), "t-0", NOW_MS) is None


@pytest.mark.parametrize("attributes", [0x01, 0x10, 0x40])
@pytest.mark.parametrize("delta_ms", [0, 64, 999_999])
def test_other_attribute_bits_are_not_mistaken_for_the_log_append_time_flag(attributes, delta_ms):
    body = compression.compress(Compression(attributes & 7), record(0, b"v", delta_ms=delta_ms))
    data = batch(body, 1, attributes, producer=(0, 0, 0))
    stored = [validate(data, LogConfig(has_log_append_time=each), "t-0", 7) for each in (False, True)]
    assert [read_header(each).max_timestamp_ms for each in stored] == [NOW_MS + delta_ms, 7]


@pytest.mark.parametrize("delta_ms", [-(2**31) + 1, -300, 300, 2**31 - 1])
def test_the_fast_record_scan_returns_a_records_exact_timestamp_delta_or_no_result(delta_ms):
    assert summarize(record(0, b"v", delta_ms=delta_ms), 1) in (None, (delta_ms, delta_ms, True))


@pytest.mark.parametrize("size", [-1, -2, -64, -65, -9000])
def test_the_fast_record_scan_treats_any_negative_value_length_as_null(size):
    assert summarize(sized(b"\0\0\0\1" + varint(size) + b"\0"), 1) == (0, 0, True)


@pytest.mark.parametrize("codec", [Compression.SNAPPY, Compression.LZ4])
def test_incompressible_blocks_count_towards_the_decompression_limit(monkeypatch, codec):
    monkeypatch.setattr(compression, "DECOMPRESSED_BYTES_MAX", 100_000)
    packed = [compression.compress(codec, Random(0).randbytes(size)) for size in (100_000, 100_002, 140_000)]
    assert [error_of(compression.decompress, codec, each) for each in packed] == [None, *["MESSAGE_TOO_LARGE"] * 2]


def test_a_batch_that_decompresses_to_over_256_mib_gets_message_too_large():
    def claiming(size):
        return error_of(compression.decompress, Compression.SNAPPY, unsigned_varint(size))

    assert [claiming(2**28), claiming(2**28 + 1)] == ["UNKNOWN_SERVER_ERROR", "MESSAGE_TOO_LARGE"]


@pytest.mark.parametrize("codec", Compression)
@pytest.mark.parametrize("target", Compression)
@pytest.mark.parametrize("attributes", [0, 0x40])
def test_converting_a_non_idempotent_batch_to_the_topics_codec_preserves_its_records(codec, target, attributes):
    data = batch(compression.compress(codec, TWO), 2, codec | attributes)
    assert decode_records(validate(data, LogConfig(compression=target), "t-0", NOW_MS)) == decode_records(data)


@pytest.mark.parametrize(("time_ms", "error"), [(-2, "INVALID_TIMESTAMP"), (-1, None), (0, "INVALID_TIMESTAMP")])
def test_only_timestamp_minus_1_is_exempt_from_timestamp_validation(time_ms, error):
    config = LogConfig(timestamp_before_max_ms=10)
    assert error_of(validate, batch_of(TWO, 2, time_ms), config, "t-0", NOW_MS) == error


@pytest.mark.parametrize(
    ("config", "ending"), [({"is_compacted": True}, "partition t-0"), ({"timestamp_after_max_ms": 0}, "timestamp")]
)
def test_a_rejection_has_kafkas_message_for_its_cause(config, ending):
    with pytest.raises(ApiError) as raised:
        validate(batch(record(0, b"v", delta_ms=1), 1), LogConfig(**config), "t-0", NOW_MS)
    assert raised.value.message.endswith(ending)


def test_timestamp_difference_max_ms_is_the_default_for_the_before_and_after_limits():
    defaults = topic_defaults(BrokerConfigs({}, {}, {}), Release.from_text("3.9"))
    for own, limits in ({}, (6, 6)), ({"message.timestamp.before.max.ms": "7"}, (7, 6)):
        assert LogConfig.of(defaults | {"message.timestamp.difference.max.ms": "6"} | own)[3:5] == limits


@pytest.mark.parametrize("size", [-1, -2, -65])
def test_the_fast_record_scan_treats_any_negative_header_value_length_as_null(size):
    assert summarize(sized(b"\0\0\0\1\1\2\2h" + varint(size)), 1) == (0, 0, True)


def test_the_fast_record_scan_reads_long_varints_at_odd_and_even_positions():
    for first in (b"", b"v"):
        for size in (64, 8191, 8192, 20_000):
            second = record(1, bytes(size), bytes(size), size, [(bytes(size), bytes(size))])
            assert summarize(record(0, first, b"") + second, 2) == (0, size, False)


@pytest.mark.parametrize(("zeros", "error"), [(3, None), (4, "UNKNOWN_SERVER_ERROR")])
def test_three_trailing_bytes_after_snappy_blocks_are_ignored_but_four_are_an_error(zeros, error):
    data = compression.compress(Compression.SNAPPY, TWO) + bytes(zeros)
    assert error_of(compression.decompress, Compression.SNAPPY, data) == error
