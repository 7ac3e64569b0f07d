"""Tests that compare a log's transaction index with a scan of all its batches."""

from random import Random

import pytest

from pykraft.broker.storage.record_batch import Marker, encode_batch, encode_marker, read_marker, stamped
from pykraft.broker.storage.replica_log import SimulatedLog, Storage
from pykraft.core.controller.errors import ApiError
from pykraft.core.log.batch import read_header
from pykraft.protocol.errors import ErrorCode


def data(producer_id, epoch=0, sequence=0, count=1):
    return encode_batch([(None, b"v")] * count, 0, (producer_id, epoch), sequence)


def marker(producer_id, epoch=0, *, commits=True, coordinator_epoch=0):
    return encode_marker(Marker(producer_id, epoch, commits, coordinator_epoch), 0)


def log_of(*batches):
    log = SimulatedLog(Storage())
    for batch in batches:
        log.append(stamped(batch, log.end_offset, 0))
    return log


def scan(batches):
    """Return (producer id, first offset, marker's offset or None, is aborted) for each transaction."""
    begun, found = {}, []
    for batch in batches:
        header = read_header(batch)
        if not header.is_control:
            begun.setdefault(header.producer_id, header.base_offset)
        elif (first := begun.pop(header.producer_id, None)) is not None:
            found.append((header.producer_id, first, header.base_offset, not read_marker(batch).is_commit))
    return found + [(producer_id, first, None, False) for producer_id, first in begun.items()]


@pytest.mark.parametrize("seed", range(10))
def test_the_transaction_index_matches_a_log_scan_after_random_truncations_and_deletions(seed):
    rng, log, history = Random(seed), log_of(), []
    for _ in range(150):
        step, producer_id = rng.random(), rng.randrange(4)
        if step < 0.7:
            ending = marker(producer_id, commits=rng.random() < 0.5)
            history.append(stamped(data(producer_id, count=2) if step < 0.45 else ending, log.end_offset, 0))
            log.append(history[-1])
        elif step < 0.85:
            log.high_watermark = rng.randint(log.high_watermark, log.end_offset)
        elif step < 0.95:
            starts = [at for each in history if (at := read_header(each).base_offset) > log.start_offset + 1]
            log.truncate(rng.choice([*starts[-6:], log.end_offset]))
            history = [each for each in history if read_header(each).next_offset <= log.end_offset]
        else:
            log.delete_before(rng.randint(0, log.high_watermark))
        known = scan(history)
        unstable = [first for _, first, end, _ in known if end is None or end >= log.high_watermark]
        assert log.last_stable_offset == max(log.start_offset, min([log.high_watermark, *unstable]))
        low = rng.randint(log.start_offset, log.end_offset)
        high = rng.randint(low, log.end_offset)
        aborted = [(each.producer_id, each.first_offset) for each in log.producers.transactions.aborted(low, high)]
        assert aborted == [each[:2] for each in known if each[3] and each[1] < high and each[2] >= low]


def test_markers_with_a_stale_producer_or_coordinator_epoch_are_rejected():
    producers = log_of(data(1), marker(1, 1, coordinator_epoch=5), data(1, 1)).producers

    def error(epoch, coordinator_epoch, *, bumps_epoch):
        try:
            producers.check_marker(Marker(1, epoch, True, coordinator_epoch), "t-0", bumps_epoch=bumps_epoch)
        except ApiError as failure:
            return failure.code
        return None

    assert error(0, 5, bumps_epoch=False) is ErrorCode.INVALID_PRODUCER_EPOCH
    assert error(1, 5, bumps_epoch=True) is ErrorCode.INVALID_PRODUCER_EPOCH
    assert error(1, 4, bumps_epoch=False) is ErrorCode.TRANSACTION_COORDINATOR_FENCED
    assert error(1, 5, bumps_epoch=False) is error(2, 5, bumps_epoch=True) is None


def test_truncating_a_transaction_marker_unfences_the_previous_producer_epoch():
    log = log_of(data(1), marker(1, 1, commits=False, coordinator_epoch=3))
    log.truncate(1)
    assert log.producers.check(read_header(data(1, 0, 1)), "t-0") is None
    assert log.producers.by_id[1].coordinator_epoch == -1


@pytest.mark.parametrize(
    ("bumps_epoch", "marker_epoch", "holds"), [(False, 1, False), (True, 1, True), (True, 2, False)]
)
def test_a_transaction_marker_invalidates_the_pending_verification_of_its_transaction(bumps_epoch, marker_epoch, holds):
    log = log_of()
    waiting = log.producers.begin_verification(1, 1, 0, bumps_epoch=bumps_epoch)
    log.append(marker(1, marker_epoch))
    assert log.producers.is_current(1, waiting) == holds
