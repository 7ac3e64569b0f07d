"""Flips each byte of a small log and a checkpoint, and truncates them at each byte.

The nightly profile (PYKRAFT_PROFILE=nightly) tests every position, and the others a sample.
"""

from bisect import bisect_right
from collections.abc import Iterator
from pathlib import Path

import pytest

from pykraft.core.log.batch import iter_headers
from pykraft.core.log.checkpoint import read_checkpoint
from pykraft.core.log.errors import CorruptLogError, LogStateError
from pykraft.core.log.metadata_log import MetadataLog
from tests.core.log.samples import CONTROLLER_LOG, NO_OP, batch, copy_of_controller_data, write_checkpoint
from tests.support.profile import NIGHTLY

SAMPLES = 300

CONTENT = CONTROLLER_LOG.read_bytes()
HEADERS = list(iter_headers(CONTENT))
STARTS = [position for position, _ in HEADERS]
END_OFFSET = HEADERS[-1][1].next_offset


pytestmark = pytest.mark.usefixtures("no_waiting_for_the_disk")


def places(size: int) -> Iterator[int]:
    """Yield the byte positions to damage: all in the nightly profile, and otherwise a sample.

    The sample includes the first batch header and the last batch.
    """
    step = 1 if NIGHTLY else max(1, size // SAMPLES)
    yield from sorted({*range(0, size, step), *range(size if NIGHTLY else 61), *range(max(0, size - 72), size)})


def flips(position: int) -> Iterator[int]:
    """Masks to XOR the byte at `position` with."""
    yield 0xFF
    yield 1 << position % 8


def flipped(content: bytes, position: int, mask: int) -> bytes:
    return content[:position] + bytes([content[position] ^ mask]) + content[position + 1 :]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return copy_of_controller_data(tmp_path) / "__cluster_metadata-0" / CONTROLLER_LOG.name


def served(log: MetadataLog) -> bytes:
    """Return all bytes of the log, as read through `MetadataLog.read`."""
    parts, offset = [], log.start_offset
    while offset < log.end_offset:
        parts.append(log.read(offset, 1 << 20))
        offset = list(iter_headers(parts[-1]))[-1][1].next_offset
    return b"".join(parts)


@pytest.mark.integration
def test_a_flipped_byte_is_reported_with_its_batch_position_and_nothing_is_truncated(path: Path) -> None:
    for position in places(len(CONTENT)):
        for mask in flips(position):
            damaged = flipped(CONTENT, position, mask)
            path.write_bytes(damaged)
            struck = bisect_right(STARTS, position) - 1
            start, header = HEADERS[struck]
            with pytest.raises(CorruptLogError) as caught:
                MetadataLog.open(path.parents[1])
            where = (caught.value.path, caught.value.position, caught.value.offset)
            assert where == (path, start, header.base_offset), f"byte {position}: {caught.value}"
            assert path.read_bytes() == damaged


@pytest.mark.integration
def test_opening_a_segment_truncated_at_any_byte_keeps_all_complete_batches(path: Path) -> None:
    for size in places(len(CONTENT) + 1):
        path.write_bytes(CONTENT[:size])
        whole = bisect_right([*STARTS[1:], len(CONTENT)], size)
        kept = [*STARTS, len(CONTENT)][whole]
        with MetadataLog.open(path.parents[1]) as log:
            assert log.end_offset == (HEADERS[whole][1].base_offset if whole < len(HEADERS) else END_OFFSET)
            assert served(log) == CONTENT[:kept] == path.read_bytes()
            torn = log.recovery.torn_tail
            assert (torn is None) == (size == kept)
            assert torn is None or (torn.position, torn.size) == (kept, size - kept)


@pytest.mark.integration
def test_reading_a_batch_that_was_corrupted_after_the_log_was_opened_raises(path: Path) -> None:
    """Reading a corrupted batch raises an error with its position, and earlier batches stay readable."""
    with MetadataLog.open(path.parents[1]) as log:
        for position in places(len(CONTENT)):
            struck = bisect_right(STARTS, position) - 1
            start, header = HEADERS[struck]
            if position - start < 21 and position - start not in range(17, 21):
                continue  # base offset, length, epoch, magic: checked when the log is opened
            path.write_bytes(flipped(CONTENT, position, 0x10))
            with pytest.raises(CorruptLogError) as caught:
                log.read(header.base_offset, 1)
            assert caught.value.position == start
            if struck:
                assert log.read(0, 1) == CONTENT[: STARTS[1]]
            path.write_bytes(CONTENT)


@pytest.fixture
def checkpoint(tmp_path: Path) -> Path:
    """Create a log from offset 5 to 30 with checkpoints at 10 and 20. Return the path of the redundant one at 20."""
    directory = tmp_path / "__cluster_metadata-0"
    directory.mkdir()
    (directory / f"{5:020d}.log").write_bytes(b"".join(batch(n) for n in range(5, 30)))
    write_checkpoint(directory, 10, 1)
    return write_checkpoint(directory, 20, 1, [NO_OP] * 5)


@pytest.mark.integration
def test_a_damaged_checkpoint_is_neither_loaded_nor_served(checkpoint: Path) -> None:
    content = checkpoint.read_bytes()
    aside = checkpoint.with_name(checkpoint.name + ".damaged")
    cases = [flipped(content, at, mask) for at in places(len(content)) for mask in flips(at)]
    cases += [content[:size] for size in places(len(content))]
    for damaged in cases:
        checkpoint.write_bytes(damaged)
        with MetadataLog.open(checkpoint.parents[1]) as log:
            assert (log.snapshots, log.end_offset) == ([(10, 1)], 30)
            (found,) = log.recovery.damaged
            assert found.path == checkpoint
            assert 0 <= found.position <= len(content)
        assert aside.read_bytes() == damaged
        aside.unlink()
    checkpoint.write_bytes(content)
    with MetadataLog.open(checkpoint.parents[1]) as log:
        assert (log.snapshots, log.recovery.damaged) == ([(10, 1), (20, 1)], ())
    assert read_checkpoint(checkpoint) == [NO_OP] * 5


def test_a_damaged_leader_epoch_checkpoint_raises_an_error_with_the_file_name(path: Path) -> None:
    epochs = path.with_name("leader-epoch-checkpoint")
    for text in ("", "0\n", "1\n0\n", "0\n2\n1 0\n", "0\n1\nx 0\n", "\ufffd"):
        epochs.write_text(text)
        with pytest.raises(LogStateError, match="leader-epoch-checkpoint: is not a leader epoch checkpoint"):
            MetadataLog.open(path.parents[1])
    epochs.unlink()
    with MetadataLog.open(path.parents[1]) as log:
        assert log.end_offset == END_OFFSET
