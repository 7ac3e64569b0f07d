"""Record batches are encoded byte for byte as Kafka does, and malformed ones are rejected."""

import contextlib
import struct
from pathlib import Path

import construct
import pytest
from crc32c import crc32c
from hypothesis import given
from hypothesis import strategies as st

from pykraft.conformance.endpoint.generator.batches import record as any_record
from pykraft.core.log import batch as log_batch
from pykraft.core.log import layout
from pykraft.core.log.batch import (
    BATCH_BYTES_MAX,
    BATCH_RECORDS_MAX,
    Batch,
    ControlRecordType,
    check_header,
    decode_batch,
    encode_batch,
    encode_batches,
    encode_control_batch,
    first_bad_batch,
    iter_batches,
    iter_headers,
    read_header,
    whole_batches,
)
from pykraft.core.log.errors import BatchTooLargeError, CorruptBatchError
from tests.core.log.samples import CONTROLLER_DATA, CONTROLLER_LOG, TIMESTAMP_MS, batch
from tests.support.situations import reached

# Written by a real 3.9.1 controller: node 1, epoch 1, metadata.version 21.
LEADER_CHANGE = bytes.fromhex(
    "00000000000000000000004f00000001029c28514c002000000000000001a1fd97c70b000001a1fd97c70bffffffffff"
    "ffffffffffffffffff000000013a0000000800000002260000000000010200000001000200000001000000"
)
BOOTSTRAP = bytes.fromhex(
    "00000000000000010000008500000001021640d111000000000003000001a1fd97c783000001a1fd97c783ffffffffff"
    "ffffffffffffffffff000000043c000000013001170001001212426f6f747374726170207265636f726473003a000002"
    "012e010c00116d657461646174612e76657273696f6e0015000016000004010a01150000000014000006010801180000"
    "00"
)

values_of_records = st.lists(st.binary(min_size=1, max_size=300), min_size=1, max_size=200)
offsets = st.integers(0, 2**62)
epochs = st.integers(0, 2**31 - 1)
timestamps = st.integers(0, 2**62)


def reencode(found: Batch) -> bytes:
    header = found.header
    place = {
        "base_offset": header.base_offset,
        "leader_epoch": header.leader_epoch,
        "timestamp_ms": header.base_timestamp_ms,
    }
    if header.is_control:
        return encode_control_batch(list(zip(found.control_types, found.values, strict=True)), **place)
    return encode_batch(found.values, **place)


def test_a_leader_change_batch_from_kafka_decodes_and_re_encodes_to_the_same_bytes() -> None:
    found = decode_batch(LEADER_CHANGE)
    assert found.header.is_control
    assert found.control_types == [ControlRecordType.LEADER_CHANGE]
    assert found.values == [bytes.fromhex("00000000000102000000010002000000010000")]
    assert (found.header.base_offset, found.header.next_offset, found.header.size) == (0, 1, 91)
    assert reencode(found) == LEADER_CHANGE


def test_a_data_batch_from_kafka_decodes_and_re_encodes_to_the_same_bytes() -> None:
    found = decode_batch(BOOTSTRAP)
    assert not found.header.is_control
    assert found.control_types == []
    assert len(found.values) == 4
    assert b"metadata.version" in found.values[1]
    assert (found.header.base_offset, found.header.leader_epoch, found.header.next_offset) == (1, 1, 5)
    assert reencode(found) == BOOTSTRAP


@pytest.mark.parametrize("path", [CONTROLLER_LOG, CONTROLLER_DATA / "bootstrap.checkpoint"])
def test_every_batch_of_a_file_written_by_kafka_round_trips_byte_for_byte(path: Path) -> None:
    data = path.read_bytes()
    assert b"".join(map(reencode, iter_batches(data))) == data


def test_the_declarative_layout_and_the_decoder_agree_on_a_real_log() -> None:
    data = CONTROLLER_LOG.read_bytes()
    described = construct.FocusedSeq(
        "batches", "batches" / construct.GreedyRange(layout.batch), construct.Terminated
    ).parse(data)
    ours = list(iter_batches(data))
    assert len(described) == len(ours) == 98
    for theirs, found in zip(described, ours, strict=True):
        inside = theirs.content.covered.value
        assert theirs.base_offset == found.header.base_offset
        assert theirs.content.leader_epoch == found.header.leader_epoch
        assert theirs.content.crc == found.header.crc == crc32c(theirs.content.covered.data)
        assert inside.attributes.control == found.header.is_control
        assert [record.body.value for record in inside.records] == found.values


def described_batch(
    values: list[bytes], base_offset: int, epoch: int, timestamp_ms: int, *, control_type: int | None = None
) -> bytes:
    """Encode a batch with the declarative `layout` module, independently of the encoder under test."""
    records = []
    for delta, value in enumerate(values):
        key = None if control_type is None else struct.pack(">hh", 0, control_type)
        body = {
            "attributes": 0,
            "timestamp_delta": 0,
            "offset_delta": delta,
            "key_length": -1 if key is None else len(key),
            "key": key,
            "value_length": len(value),
            "value": value,
            "header_count": 0,
        }
        records.append({"length": len(layout.record_body.build(body)), "body": body})
    flags = dict.fromkeys(("delete_horizon", "transactional", "log_append_time"), False)
    covered = {
        "attributes": {"unused": 0, "compression": 0, "control": control_type is not None, **flags},
        "last_offset_delta": len(values) - 1,
        "base_timestamp": timestamp_ms,
        "max_timestamp": timestamp_ms,
        "producer_id": -1,
        "producer_epoch": -1,
        "base_sequence": -1,
        "record_count": len(values),
        "records": records,
    }
    raw = layout.covered.build(covered)
    content = {"leader_epoch": epoch, "magic": 2, "crc": crc32c(raw), "covered": {"data": raw}}
    built: bytes = layout.batch.build({"base_offset": base_offset, "batch_length": len(raw) + 9, "content": content})
    return built


@pytest.mark.reaches("several records")
@pytest.mark.integration
@given(values_of_records, offsets, epochs, timestamps)
def test_data_batches_round_trip_and_match_the_declarative_layout(
    values: list[bytes], base_offset: int, epoch: int, timestamp_ms: int
) -> None:
    data = encode_batch(values, base_offset=base_offset, leader_epoch=epoch, timestamp_ms=timestamp_ms)
    assert data == described_batch(values, base_offset, epoch, timestamp_ms)
    found = decode_batch(data)
    reached("several records", len(values) > 1)
    assert found.values == values
    assert (found.header.base_offset, found.header.leader_epoch) == (base_offset, epoch)
    assert found.header.base_timestamp_ms == found.header.max_timestamp_ms == timestamp_ms
    assert found.header.size == len(data)


@pytest.mark.reaches("several records")
@pytest.mark.integration
@given(values_of_records, offsets, epochs, timestamps, st.sampled_from(ControlRecordType))
def test_control_batches_round_trip_and_match_the_declarative_layout(
    values: list[bytes], base_offset: int, epoch: int, timestamp_ms: int, control_type: ControlRecordType
) -> None:
    records = [(control_type, value) for value in values]
    data = encode_control_batch(records, base_offset=base_offset, leader_epoch=epoch, timestamp_ms=timestamp_ms)
    assert data == described_batch(values, base_offset, epoch, timestamp_ms, control_type=control_type)
    found = decode_batch(data)
    reached("several records", len(values) > 1)
    assert list(zip(found.control_types, found.values, strict=True)) == records


@pytest.mark.parametrize("size", [1, 57, 58, 63, 64, 1015, 1024, 8191, 8192, 100_000])
@pytest.mark.parametrize("count", [1, 65, 1025, 8193])
def test_batches_round_trip_at_varint_size_boundaries(size: int, count: int) -> None:
    if size * count > 2_000_000:
        count = 1
    values = [bytes([i % 251]) * size for i in range(count)]
    data = batch(7, values)
    assert decode_batch(data).values == values
    if count < 100:
        assert data == described_batch(values, 7, 1, TIMESTAMP_MS)


def with_crc(data: bytearray) -> bytes:
    data[17:21] = struct.pack(">I", crc32c(bytes(data[21:])))
    return bytes(data)


@pytest.mark.parametrize("wrong", [0, 1, 2, 64, 127, 128, 255])
def test_bulk_and_record_by_record_decoding_give_the_same_result_for_a_corrupt_batch(
    wrong: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Corruption is injected both where the offset deltas take one byte and where they take two."""
    data, size = batch(0, [bytes([number]) * 9 for number in range(80)]), 9 + 7

    def outcome(raw: bytes, run_min: int) -> object:
        monkeypatch.setattr(log_batch, "RUN_MIN", run_min)
        try:
            return decode_batch(raw).values
        except CorruptBatchError as error:
            return str(error)

    for record in (20, 70):
        first = 61 + record * size + max(0, record - 64)
        for at in range(first, first + 2 * size):
            raw = bytearray(data)
            raw[at] = wrong
            raw = bytearray(with_crc(raw))
            assert outcome(bytes(raw), log_batch.BATCH_RECORDS_MAX) == outcome(bytes(raw), 8), at


def described_record(**changes: object) -> bytes:
    """Return a batch with a valid CRC and one record, whose fields are overridden by `changes`."""
    body: dict[str, object] = {
        "attributes": 0,
        "timestamp_delta": 0,
        "offset_delta": 0,
        "key_length": -1,
        "key": None,
        "value_length": 3,
        "value": b"abc",
        "header_count": 0,
    }
    body.update(changes)
    raw = layout.record_body.build(body)
    record = layout.record.build({"length": len(raw), "body": body})
    data = bytearray(batch(0, [b"abc"])[:61] + record)
    data[8:12] = struct.pack(">i", len(data) - 12)
    return with_crc(data)


def test_the_unmodified_sample_record_decodes() -> None:
    assert decode_batch(described_record()).values == [b"abc"]


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"timestamp_delta": 5}, "timestamp delta of 5"),
        ({"timestamp_delta": -1}, "timestamp delta of -1"),
        ({"offset_delta": 1}, "offset delta of 1"),
        ({"attributes": 1}, "attributes 1"),
        ({"key_length": 2, "key": b"ab"}, "key of 2 bytes"),
        ({"key_length": 0, "key": b""}, "key of 0 bytes"),
        ({"value_length": -1, "value": None}, "value of -1 bytes"),
        ({"value_length": 0, "value": b""}, "value of 0 bytes"),
        ({"value_length": 2, "value": b"abc"}, "do not fit"),
        ({"header_count": 1}, "do not fit"),
    ],
)
def test_a_record_that_is_invalid_in_a_metadata_log_is_rejected(changes: dict[str, object], reason: str) -> None:
    if changes.get("value_length") == 2:
        data = bytearray(described_record())
        data[-5] = 4  # the value's length, zigzag
        bad = with_crc(data)
    else:
        bad = described_record(**changes)
    with pytest.raises(CorruptBatchError, match=reason) as caught:
        decode_batch(b"x" * 10 + bad, 10, file_position=1234)
    assert (caught.value.position, caught.value.offset) == (1234, 0)


@pytest.mark.parametrize(
    ("at", "form", "value", "reason"),
    [
        (16, "b", 1, "magic 1"),
        (8, ">i", 40, "a size of 52 bytes"),
        (8, ">i", -1, "a size of 11 bytes"),
        (8, ">i", BATCH_BYTES_MAX, "a size of"),
        (21, ">h", 1, "compressed or transactional"),
        (21, ">h", 0x10, "compressed or transactional"),
        (23, ">i", 3, "last offset delta of 3"),
        (57, ">i", 0, "0 records"),
        (0, ">q", -1, "base offset -1"),
        (12, ">i", -1, "leader epoch -1"),
    ],
)
def test_a_batch_header_that_is_invalid_in_a_metadata_log_is_rejected(
    at: int, form: str, value: int, reason: str
) -> None:
    data = bytearray(batch(0, [b"abc"]))
    struct.pack_into(form, data, at, value)
    with pytest.raises(CorruptBatchError, match=reason):
        decode_batch(with_crc(data))
    with pytest.raises(CorruptBatchError, match=reason):
        list(iter_headers(bytes(data)))


@pytest.mark.parametrize("more", [1, -1])
def test_a_wrong_record_count_is_rejected(more: int) -> None:
    data = bytearray(batch(0, [b"abc", b"def"]))
    struct.pack_into(">i", data, 23, 1 + more)
    struct.pack_into(">i", data, 57, 2 + more)
    with pytest.raises(CorruptBatchError, match=r"beyond the batch|bytes follow"):
        decode_batch(with_crc(data))


@pytest.mark.reaches("the batch is rejected", "the batch is decoded")
@pytest.mark.integration
@given(st.data())
def test_a_randomly_corrupted_batch_decodes_or_raises_corrupt_batch_error(data: st.DataObject) -> None:
    good = bytearray(batch(0, [b"abc", b"defgh", b"x" * 200]))
    for _ in range(data.draw(st.integers(1, 4))):
        at = data.draw(st.integers(21, len(good) - 1))
        good[at] = data.draw(st.integers(0, 255))
    mangled = with_crc(good)
    try:
        found = decode_batch(mangled)
    except CorruptBatchError:
        reached("the batch is rejected")
        return
    reached("the batch is decoded")
    assert found.header.record_count == len(found.values)


@pytest.mark.parametrize("control", [False, True])
def test_flipping_any_bit_covered_by_the_crc_raises_corrupt_batch_error(control: bool) -> None:
    data = LEADER_CHANGE if control else BOOTSTRAP
    for at in range(17, len(data)):
        for bit in range(8):
            mangled = bytearray(data)
            mangled[at] ^= 1 << bit
            with pytest.raises(CorruptBatchError):
                decode_batch(bytes(mangled))


def test_a_control_record_needs_a_key_of_version_0() -> None:
    data = bytearray(LEADER_CHANGE)
    at = data.index(bytes.fromhex("0800000002")) + 1
    data[at + 1] = 1
    with pytest.raises(CorruptBatchError, match="version 1"):
        decode_batch(with_crc(data))


def test_encoding_rejects_an_oversized_batch_an_empty_batch_and_an_empty_value() -> None:
    overhead = len(batch(0, [b"x" * 4_000_000])) - 4_000_000
    largest = b"x" * (BATCH_BYTES_MAX - overhead)
    assert len(batch(0, [largest])) == BATCH_BYTES_MAX
    with pytest.raises(BatchTooLargeError, match="8388609 bytes"):
        batch(0, [largest + b"x"])
    with pytest.raises(ValueError, match="at least one record"):
        batch(0, [])
    with pytest.raises(ValueError, match="empty value"):
        batch(0, [b"a", b""])


def encode_many(values: list[bytes], *, atomic: bool = False) -> list[bytes]:
    return encode_batches(values, base_offset=5, leader_epoch=2, timestamp_ms=1, atomic=atomic)


@pytest.mark.parametrize("left", [1, 60, 61, len(BOOTSTRAP) - 1])
def test_whole_batches_drops_a_truncated_last_batch(left: int) -> None:
    assert whole_batches(LEADER_CHANGE + BOOTSTRAP[:left]) == LEADER_CHANGE
    assert whole_batches(LEADER_CHANGE + BOOTSTRAP) == LEADER_CHANGE + BOOTSTRAP
    for damaged in (BOOTSTRAP[:left], LEADER_CHANGE + bytes(len(BOOTSTRAP))):
        assert whole_batches(damaged) == damaged


def test_records_are_split_into_batches_at_the_count_and_size_limits() -> None:
    values = [b"%d" % i for i in range(2 * BATCH_RECORDS_MAX + 1)]
    batches = [decode_batch(data) for data in encode_many(values)]
    assert [found.header.record_count for found in batches] == [BATCH_RECORDS_MAX, BATCH_RECORDS_MAX, 1]
    assert [found.header.base_offset for found in batches] == [5, 5 + BATCH_RECORDS_MAX, 5 + 2 * BATCH_RECORDS_MAX]
    assert [value for found in batches for value in found.values] == values
    large = [b"x" * 3_000_000] * 5
    assert [decode_batch(data).header.record_count for data in encode_many(large)] == [2, 2, 1]
    assert encode_many([]) == []


def test_atomic_records_that_exceed_one_batch_are_rejected() -> None:
    assert len(encode_many([b"x"] * BATCH_RECORDS_MAX, atomic=True)) == 1
    with pytest.raises(BatchTooLargeError, match="10001 records"):
        encode_many([b"x"] * (BATCH_RECORDS_MAX + 1), atomic=True)
    with pytest.raises(BatchTooLargeError, match="more than the 8388608"):
        encode_many([b"x" * 3_000_000] * 3, atomic=True)


def test_first_bad_batch_returns_the_byte_position_of_a_corrupt_batch():
    good = batch(0, [b"abc"]) + batch(1, [b"defg"])
    last = batch(2, [b"h"])
    short = last[:8] + struct.pack(">i", 9) + last[12:17] + bytes(4)  # The CRC of no bytes is 0.
    damaged = last[:-1], last[:17] + bytes(4) + last[21:], last[:17] + b"\xff" * 4 + last[21:], short
    assert [first_bad_batch(good + each) for each in (b"", last, *damaged)] == [None, None] + [len(good)] * 4


@pytest.mark.parametrize(
    ("size", "is_valid"), [(66, False), (67, True), (BATCH_BYTES_MAX, True), (BATCH_BYTES_MAX + 1, False)]
)
def test_a_batch_header_with_a_size_outside_the_valid_range_is_rejected(size, is_valid):
    header = read_header(batch(0, epoch=0))._replace(batch_length=size - 12)
    with contextlib.nullcontext() if is_valid else pytest.raises(CorruptBatchError):
        check_header(header)


@pytest.mark.parametrize("fields", [{"magic": 3}, {"record_count": 0, "last_offset_delta": -1}, {"record_count": 2}])
def test_a_batch_header_with_an_unknown_magic_or_an_invalid_record_count_is_rejected(fields):
    with pytest.raises(CorruptBatchError):
        check_header(read_header(batch(0))._replace(**fields))


@pytest.mark.parametrize(
    ("sizes", "counts"),
    [
        ([81] * 5, [2, 2, 1]),
        ([81, 81], [2]),
        ([81, 82], [1, 1]),
        ([82, 81, 81, 82], [1, 2, 1]),
        ([1, 190, 1], [1, 1, 1]),
        ([190], [1]),
    ],
)
def test_batch_splitting_assumes_the_maximum_overhead_per_record(monkeypatch, sizes, counts):
    monkeypatch.setattr(log_batch, "BATCH_BYTES_MAX", 61 + 2 * (81 + 19))
    batches = [decode_batch(each) for each in encode_many([bytes(size) for size in sizes])]
    assert [each.header.record_count for each in batches] == counts


def test_decoding_a_truncated_batch_raises_an_error_with_its_buffer_position():
    first, second = batch(0, [b"abc"]), batch(1, [b"defg"])
    for cut in (0, 60, 61, len(second) - 1):
        with pytest.raises(CorruptBatchError) as caught:
            decode_batch(first + second[:cut], len(first))
        assert (caught.value.position, caught.value.offset) == (len(first), 1 if cut >= 61 else None)


@pytest.mark.parametrize("is_control", [False, True])
def test_changing_any_record_framing_byte_raises_corrupt_batch_error(is_control):
    values = [b"a" * 3, b"b" * 70, b"c"]
    data = (
        encode_control_batch([(0x6161, each) for each in values], base_offset=0, leader_epoch=0, timestamp_ms=0)
        if is_control
        else batch(0, values)
    )
    for at in (at for at in range(61, len(data)) if data[at] not in b"abc"):
        for change in (1, 2, 4, 0x80):
            changed = bytearray(data)
            changed[at] ^= change
            with pytest.raises(CorruptBatchError):
                decode_batch(with_crc(changed))


def test_trailing_bytes_in_a_control_batch_are_rejected_with_their_count():
    data = bytearray(LEADER_CHANGE + bytes(3))
    struct.pack_into(">i", data, 8, len(data) - 12)
    with pytest.raises(CorruptBatchError) as caught:
        decode_batch(with_crc(data))
    assert caught.value.reason.split()[0] == "3"


@pytest.mark.parametrize("size", [9, 200])
def test_most_equal_sized_records_are_decoded_in_bulk(monkeypatch, size):
    count_alike, counted = log_batch._count_alike, []
    monkeypatch.setattr(log_batch, "_count_alike", lambda *each: counted.append(count_alike(*each)) or counted[-1])
    assert decode_batch(batch(0, values := [bytes(size)] * 192)).values == values
    assert counted == [63, 63, 63]


@pytest.mark.parametrize("first_size", [1, 60, 199, 1000])
def test_decoding_and_trimming_batches_works_at_any_buffer_position(first_size):
    first = batch(0, [bytes(first_size)])
    for values in ([b"\0"], [bytes(120)], [bytes(8191), b"a", bytes(8192)], [b"a"] * 20 + [b"bb"] * 70 + [b"c"] * 3):
        second = batch(1, values)
        assert decode_batch(first + second + second, len(first)).values == values
        assert {whole_batches(first + second + first[:left]) for left in range(len(first))} == {first + second}


def test_a_single_record_batch_at_offset_0_is_rejected_if_the_record_has_headers():
    for count in (1, 2, 3):
        with pytest.raises(CorruptBatchError):
            decode_batch(with_crc(bytearray(batch(0, [b"abc"])[:-1] + bytes([count]))))


def test_records_split_into_several_batches_get_consecutive_offsets(monkeypatch):
    monkeypatch.setattr(log_batch, "BATCH_RECORDS_MAX", 3)
    assert [read_header(each).base_offset for each in encode_many([b"v"] * 10)] == [5, 8, 11, 14]


@pytest.mark.parametrize("size", [63, 64, 8191, 8192, 16_383, 16_384])
def test_control_records_round_trip_at_varint_size_boundaries(size):
    data = encode_control_batch([(2, bytes(size))], base_offset=0, leader_epoch=1, timestamp_ms=0)
    assert (data, decode_batch(data).values) == (described_batch([bytes(size)], 0, 1, 0, control_type=2), [bytes(size)])


def test_batch_attribute_constants_match_the_bit_flags_in_the_batch_format_definition():
    for name in ("delete_horizon", "control", "transactional", "log_append_time"):
        flags = layout.attributes.parse(getattr(log_batch, f"{name.upper()}_ATTRIBUTE").to_bytes(2))
        assert [key for key, value in flags.items() if value and key != "_io"] == [name]


@pytest.mark.parametrize("data", [None, b"", b"v", b"value"])
def test_the_declarative_layout_parses_null_empty_and_non_empty_keys_and_values(data):
    body = layout.record.parse(any_record(0, data, data)).body
    assert (body.key, body.value) == (data, data)


def test_the_batch_format_definition_has_the_same_control_record_types_as_the_enum():
    assert [layout.control_key.parse(each.to_bytes(4)).type for each in ControlRecordType] == [
        each.name for each in ControlRecordType
    ]
