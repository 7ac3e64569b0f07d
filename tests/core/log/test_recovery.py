"""Opening a log after a crash truncates a partly written last batch, and reports other damage as an error.

With `truncate_damaged`, the log is truncated at that damage instead.
"""

from pathlib import Path

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from pykraft.core.log import recovery
from pykraft.core.log.batch import BATCH_BYTES_MAX
from pykraft.core.log.errors import CorruptLogError
from pykraft.core.log.metadata_log import LogConfig, MetadataLog
from tests.core.log.samples import batch, write_checkpoint
from tests.support.situations import reached

KEPT = batch(0, [b"first", b"second"]) + batch(2, [b"third"])
LAST = batch(3, [b"fourth", b"fifth" * 20])
STARTS = (0, len(batch(0, [b"first", b"second"])), len(KEPT))


pytestmark = pytest.mark.usefixtures("no_waiting_for_the_disk")


def write(tmp_path: Path, content: bytes, base: int = 0) -> Path:
    directory = tmp_path / "__cluster_metadata-0"
    directory.mkdir(exist_ok=True)
    path = directory / f"{base:020d}.log"
    path.write_bytes(content)
    return path


def assert_torn(tmp_path: Path, content: bytes, kept: int = len(KEPT), end_offset: int = 3) -> str:
    """Assert that opening a log of `content` truncates it to `kept` bytes and leaves it usable. Return the reason."""
    path = write(tmp_path, content)
    with MetadataLog.open(tmp_path) as log:
        torn = log.recovery.torn_tail
        assert torn is not None
        assert (torn.path, torn.offset, torn.position) == (path, end_offset, kept)
        assert torn.size == len(content) - kept
        assert (log.end_offset, log.size) == (end_offset, kept)
        assert path.read_bytes() == content[:kept]
        log.append([batch(end_offset, [b"again"])])
    with MetadataLog.open(tmp_path) as log:
        assert (log.end_offset, log.recovery.torn_tail) == (end_offset + 1, None)
    return torn.reason


def assert_corrupt(tmp_path: Path, content: bytes, position: int, offset: int) -> str:
    """Assert that opening a segment with `content` raises CorruptLogError at this position and offset.

    The file must stay unchanged. Return the error's reason.
    """
    path = write(tmp_path, content)
    with pytest.raises(CorruptLogError) as caught:
        MetadataLog.open(tmp_path)
    assert (caught.value.path, caught.value.position, caught.value.offset) == (path, position, offset)
    assert f"{path} is corrupt at byte {position}, offset {offset}" in str(caught.value)
    assert path.read_bytes() == content
    return caught.value.reason


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("cut", range(1, len(LAST)))
def test_a_last_batch_cut_at_any_byte_is_a_torn_tail(tmp_path: Path, cut: int) -> None:
    assert_torn(tmp_path, KEPT + LAST[:cut])


@pytest.mark.parametrize("last_sector", range(1, 6))
def test_a_last_batch_whose_end_never_reached_the_disk_is_a_torn_tail(tmp_path: Path, last_sector: int) -> None:
    """Simulates a crash that leaves the file at its full size, with zeros in the unwritten sectors."""
    whole = KEPT + batch(3, [b"fourth" * 250, b"fifth" * 200])
    assert_torn(tmp_path, whole[: 512 * last_sector].ljust(len(whole), b"\0"))


def test_zeros_after_the_last_batch_are_truncated_as_a_torn_tail(tmp_path: Path) -> None:
    assert_torn(tmp_path, KEPT + bytes(10_000))
    (tmp_path / "__cluster_metadata-0/00000000000000000000.log").unlink()
    assert_torn(tmp_path, KEPT + LAST[:70] + bytes(20_000_000))


def test_a_torn_first_batch_is_truncated_to_an_empty_log(tmp_path: Path) -> None:
    assert_torn(tmp_path, KEPT[:50], kept=0, end_offset=0)


@pytest.mark.parametrize("at", range(len(LAST)))
def test_a_flipped_bit_in_the_last_batch_is_reported_as_corruption_and_not_as_a_torn_write(
    tmp_path: Path, at: int
) -> None:
    """A crash cannot leave a complete batch with a wrong CRC, so this is acknowledged data and not a torn tail."""
    if 12 <= at < 16:
        return  # The leader epoch, which the CRC does not cover: leader-epoch-checkpoint has it.
    content = bytearray(KEPT + LAST)
    content[len(KEPT) + at] ^= 1
    reason = assert_corrupt(tmp_path, bytes(content), len(KEPT), 3)
    if at > 61:
        assert "not a torn tail: the whole batch is there" in reason


def test_a_bad_crc_followed_by_an_intact_batch_is_corruption_and_not_a_torn_tail(tmp_path: Path) -> None:
    first = STARTS[1]
    content = bytearray(KEPT + LAST)
    content[first + 64] ^= 1
    reason = assert_corrupt(tmp_path, bytes(content), first, 2)
    assert f"not a torn tail: a whole batch follows at byte {len(KEPT)}" in reason


def test_a_bad_crc_followed_by_garbage_is_never_truncated(tmp_path: Path) -> None:
    content = bytearray(KEPT + LAST)
    content[-10] ^= 1
    reason = assert_corrupt(tmp_path, bytes(content) + b"garbage", len(KEPT), 3)
    assert "7 bytes follow that are not a batch" in reason


@pytest.mark.reaches("damage before the last batch", "damage in the last batch")
@pytest.mark.integration
@given(at=st.integers(0, len(KEPT + LAST) - 1), bit=st.integers(0, 7))
@settings(max_examples=400, suppress_health_check=[HealthCheck.function_scoped_fixture, HealthCheck.too_slow])
def test_any_flipped_bit_outside_the_leader_epoch_field_raises_corrupt_log_error(
    tmp_path: Path, at: int, bit: int
) -> None:
    content = bytearray(KEPT + LAST)
    content[at] ^= 1 << bit
    path = write(tmp_path, bytes(content))
    try:
        log = MetadataLog.open(tmp_path)
    except CorruptLogError:
        assert path.read_bytes() == content
        reached("damage before the last batch", at < len(KEPT))
        reached("damage in the last batch", at >= len(KEPT))
        return
    with log:
        # Only the leader epoch has other valid values and is not covered by the CRC.
        assert any(12 <= at - start < 16 for start in STARTS)
        assert (log.end_offset, log.recovery.torn_tail) == (5, None)


@pytest.mark.parametrize(
    ("at", "value", "reason"),
    [
        (0, b"\x01", "base offset"),
        (7, b"\x04", "base offset 4 where 3 comes next"),
        (7, b"\x02", "base offset 2 where 3 comes next"),
        (15, b"\x00", "leader epoch 0 after 1"),
        (16, b"\x01", "magic 1"),
        (21, b"\x01", "compressed or transactional"),
        (8, b"\x7f", "a size of"),
        (8, b"\xff", "a size of"),
        (10, b"\x7f", "only its length is wrong"),
        (60, b"\x05", "5 records"),
    ],
)
def test_an_invalid_last_header_is_corruption_and_not_a_torn_tail(
    tmp_path: Path, at: int, value: bytes, reason: str
) -> None:
    content = bytearray(KEPT + LAST)
    content[len(KEPT) + at : len(KEPT) + at + 1] = value
    assert reason in assert_corrupt(tmp_path, bytes(content), len(KEPT), 3)


@pytest.mark.parametrize(
    ("tail", "reason"),
    [
        (b"\x01" * 30, "claims base offset"),
        (LAST[:16] + b"\x07" + LAST[17:40], "magic 7"),
        (LAST[:8] + b"\x7f" + LAST[9:30], "a size of"),
    ],
)
def test_an_invalid_partial_header_is_corruption_and_not_a_torn_tail(tmp_path: Path, tail: bytes, reason: str) -> None:
    assert reason in assert_corrupt(tmp_path, KEPT + tail, len(KEPT), 3)


def test_an_incomplete_batch_in_an_older_segment_is_corruption_and_is_not_truncated(tmp_path: Path) -> None:
    write(tmp_path, KEPT, base=0)
    write(tmp_path, LAST, base=3)
    with MetadataLog.open(tmp_path) as log:
        assert (log.end_offset, log.recovery.segments) == (5, 2)
    assert_corrupt(tmp_path, KEPT[:-3], STARTS[1], 2)


def test_an_empty_last_segment_left_by_a_crash_is_reused(tmp_path: Path) -> None:
    write(tmp_path, KEPT, base=0)
    write(tmp_path, b"", base=3)
    with MetadataLog.open(tmp_path) as log:
        assert (log.end_offset, log.recovery.torn_tail) == (3, None)
        log.append([LAST])
    assert (tmp_path / "__cluster_metadata-0" / f"{3:020d}.log").read_bytes() == LAST


def test_a_batch_larger_than_the_read_buffer_is_recovered(tmp_path: Path) -> None:
    large = batch(3, [b"x" * 7_000_000])
    small = batch(4, [b"y"])
    write(tmp_path, KEPT + large + small)
    with MetadataLog.open(tmp_path, LogConfig(segment_bytes=BATCH_BYTES_MAX)) as log:
        assert log.end_offset == 5
        assert [len(found.values[0]) for found in log.iter_batches()] == [5, 5, 7_000_000, 1]
        assert log.read(3, 1) == large
        assert log.read(4, 1) == small
    assert_torn(tmp_path, KEPT + large[:-1])


def test_damage_that_appears_while_the_log_is_open_is_found_on_replay(tmp_path: Path) -> None:
    path = write(tmp_path, KEPT + LAST)
    with MetadataLog.open(tmp_path) as log:
        content = bytearray(KEPT + LAST)
        content[70] ^= 1
        path.write_bytes(content)
        with pytest.raises(CorruptLogError, match=r"byte 0, offset 0: CRC-32C"):
            list(log.iter_batches())


def test_truncate_damaged_cuts_the_log_before_the_damage(tmp_path: Path) -> None:
    """The removed data is kept in `.damaged` files, including that of later segments."""
    damaged = bytearray(KEPT)
    damaged[STARTS[1] + 64] ^= 1
    path = write(tmp_path, bytes(damaged), base=0)
    last = write(tmp_path, LAST, base=3)
    with pytest.raises(CorruptLogError, match="--truncate-damaged"):
        MetadataLog.open(tmp_path)
    with MetadataLog.open(tmp_path, truncate_damaged=True) as log:
        left_out = log.recovery.left_out
        assert left_out is not None
        assert (left_out.path, left_out.offset, left_out.position) == (path, 2, STARTS[1])
        assert (log.end_offset, log.recovery.segments, log.recovery.batches, log.size) == (2, 1, 1, STARTS[1])
        log.append([batch(2, [b"again"])])
    assert not last.exists()
    assert path.with_name(f"{2:020d}.log.damaged").read_bytes() == damaged[STARTS[1] :]
    assert last.with_name(last.name + ".damaged").read_bytes() == LAST
    with MetadataLog.open(tmp_path, truncate_damaged=True) as log:
        assert (log.end_offset, log.recovery.left_out) == (3, None)


def test_truncate_damaged_cuts_the_log_before_an_offset_gap(tmp_path: Path) -> None:
    write(tmp_path, KEPT, base=0)
    last = write(tmp_path, LAST, base=4)
    with MetadataLog.open(tmp_path, truncate_damaged=True) as log:
        assert (log.end_offset, log.size) == (3, len(KEPT))
    assert last.with_name(last.name + ".damaged").read_bytes() == LAST


def test_a_batch_with_the_maximum_epoch_counts_as_corrupt(tmp_path: Path) -> None:
    path = write(tmp_path, KEPT + batch(3, [b"x"], epoch=2**31 - 1))
    checkpoint = write_checkpoint(path.parent, 4, 2**31 - 1)
    with pytest.raises(CorruptLogError, match="leader epoch 2147483647 is the last one"):
        MetadataLog.open(tmp_path)
    with MetadataLog.open(tmp_path, truncate_damaged=True) as log:
        assert (log.end_offset, log.last_epoch, log.snapshots) == (3, 1, [])
    assert not checkpoint.exists()


@pytest.mark.parametrize(("zeros", "is_torn"), [(63, False), (64, True)])
@pytest.mark.parametrize("own_zeros", [0, 1, 100])
def test_a_full_length_batch_counts_as_torn_only_if_it_ends_in_at_least_64_sector_aligned_zeros(
    tmp_path, zeros, is_torn, own_zeros
):
    overhead = len(KEPT + batch(3, [b"x" * 999])) - 999
    whole = KEPT + batch(3, [b"x" * (1536 + zeros - overhead)])
    content = whole[: 1536 - own_zeros].ljust(len(whole), b"\0")
    assert_torn(tmp_path, content) if is_torn else assert_corrupt(tmp_path, content, len(KEPT), 3)


@pytest.mark.parametrize(
    ("tail", "is_torn"),
    [
        (b"\1" * 7, True),
        (b"\1" * 8, False),
        (bytes(7) + b"\2", False),
        *(
            (LAST[:8] + (size - 12).to_bytes(4), 61 < size <= BATCH_BYTES_MAX)
            for size in (61, 62, BATCH_BYTES_MAX, BATCH_BYTES_MAX + 1)
        ),
        (LAST[:8] + b"\xff" * 3, True),
        (LAST[:16] + b"\1", False),
    ],
)
def test_a_partial_batch_header_is_treated_as_a_torn_write_only_if_its_complete_fields_are_valid(
    tmp_path, monkeypatch, tail, is_torn
):
    monkeypatch.setattr(recovery, "_PAGE_BYTES", 5)
    content = KEPT + tail + bytes(99)
    assert_torn(tmp_path, content) if is_torn else assert_corrupt(tmp_path, content, len(KEPT), 3)


def test_a_torn_tail_is_truncated_even_if_its_payload_resembles_a_batch(tmp_path):
    wrong_crcs = [LAST[:17] + each * 4 + LAST[21:] for each in (b"\0", b"\xff")]
    assert_torn(tmp_path, KEPT + batch(3, [b"".join([*wrong_crcs, b"\xff" * 99, LAST])])[:-9])


def test_truncate_damaged_leaves_an_empty_log_if_the_first_batch_is_corrupt(tmp_path):
    path = write(tmp_path, content := KEPT[:16] + b"\7" + KEPT[17:])
    with MetadataLog.open(tmp_path, truncate_damaged=True) as log:
        assert (log.end_offset, path.read_bytes(), path.with_suffix(".log.damaged").read_bytes()) == (0, b"", content)


def test_only_log_files_with_a_twenty_digit_name_are_loaded_as_segments(tmp_path):
    path = write(tmp_path, KEPT)
    for name in ("3" * 19 + ".log", "3" * 21 + ".log", "x" * 20 + ".log", "3" * 20 + ".timeindex"):
        path.with_name(name).write_bytes(b"other")
    with MetadataLog.open(tmp_path) as log:
        assert (log.end_offset, log.recovery.segments) == (3, 1)


@pytest.mark.parametrize("damaged", range(3))
@pytest.mark.parametrize("good_batches", [0, 1])
def test_the_truncate_damaged_option_saves_the_removed_bytes_in_files_with_the_damaged_suffix(
    tmp_path, damaged, good_batches
):
    size, end = len(batch(0)), 2 * damaged + good_batches
    whole = bytearray(b"".join(map(batch, range(6))))
    whole[end * size + 16] = 7
    for base in (0, 2, 4):
        directory = write(tmp_path, whole[base * size : (base + 2) * size], base).parent
    with MetadataLog.open(tmp_path, truncate_damaged=True) as log:
        assert (log.end_offset, log.recovery[:3]) == (end, (max(1, (end + 1) // 2), end, end * size))
    kept, aside = ([each.read_bytes() for each in sorted(directory.glob(name))] for name in ("*.log", "*.damaged"))
    assert (b"".join(kept), b"".join(aside)) == (whole[: end * size], whole[end * size :])
    assert len(aside) == 3 - damaged


def test_the_recovery_report_counts_the_segments_batches_and_bytes_left_after_truncation(tmp_path):
    with MetadataLog.open(tmp_path) as log:
        assert (log.recovery[:4], log.appended_bytes, log.timestamp_ms_before(0)) == ((1, 0, 0, None), 0, 0)
    no_ops = b"".join(map(batch, range(3, 303)))
    write(tmp_path, KEPT), write(tmp_path, no_ops, 3), write(tmp_path, batch(303) + batch(304, [b"v" * 999])[:-9], 303)
    with MetadataLog.open(tmp_path) as log:
        assert (log.recovery[:3], log.appended_bytes) == ((3, 303, len(KEPT + no_ops) + 72), 0)
        log.append([batch(304), batch(305)]), log.append([batch(306)])
        assert log.appended_bytes == 3 * 72


def test_epochs_from_0_to_one_below_the_maximum_are_valid(tmp_path):
    with MetadataLog.open(tmp_path) as log:
        log.append([batch(0, epoch=0), batch(1, epoch=2**31 - 2)])
    write_checkpoint(log.directory, 2, 2**31 - 2)
    with MetadataLog.open(tmp_path) as log:
        assert (log.epochs, log.snapshots) == ([(0, 0), (2**31 - 2, 1)], [(2, 2**31 - 2)])


@pytest.mark.parametrize("epoch", [2**31 - 1, 2**31])
def test_a_checkpoint_with_the_maximum_epoch_counts_as_corrupt(tmp_path, epoch):
    path = write_checkpoint(write(tmp_path, KEPT).parent, 4, 1)
    path.rename(path.with_name(f"{4:020d}-{epoch}.checkpoint"))
    with pytest.raises(CorruptLogError) as caught:
        MetadataLog.open(tmp_path)
    assert (caught.value.offset, caught.value.position) == (4, 0)


def test_an_incomplete_batch_with_an_impossible_header_is_not_a_torn_tail(tmp_path: Path) -> None:
    damaged = bytearray(LAST[:-10])
    damaged[16] = 1
    assert "magic 1" in assert_corrupt(tmp_path, KEPT + damaged, len(KEPT), 3)
