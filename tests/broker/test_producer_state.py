"""Which batch of an idempotent producer a log accepts next, as in Kafka's ProducerAppendInfo.java."""

import pytest

from pykraft.broker.storage import producer_state
from pykraft.broker.storage.record_batch import Marker, encode_batch, encode_marker, stamped
from pykraft.broker.storage.replica_log import SimulatedLog, Storage
from pykraft.conformance.endpoint.generator.batches import batch_of, record
from pykraft.core.log.batch import read_header
from tests.broker.replicas import error_of

OUT_OF_ORDER = "OUT_OF_ORDER_SEQUENCE_NUMBER"


def data(sequence, *, producer_id=0, epoch=1, count=1, timestamp_ms=0):
    return encode_batch([(None, b"v")] * count, timestamp_ms, (producer_id, epoch), sequence)


def log_of(*batches):
    log = SimulatedLog(Storage())
    for batch in batches:
        log.append(stamped(batch, log.end_offset, 0))
    return log


def check(log, batch):
    """Check a batch against the log's producer state.

    Return the error name if the batch is rejected, its original offset if it is a duplicate, and otherwise None.
    """
    header = read_header(batch)
    return error_of(log.producers.check, header, "t") or getattr(log.producers.check(header, "t"), "base_offset", None)


def test_a_producer_expires_only_outside_a_transaction():
    ends = [encode_marker(Marker(each, 1, True, 0), time_ms) for each, time_ms in ((1, 9), (2, 10), (3, 11))]
    log = log_of(*(data(0, producer_id=each) for each in range(4)), *ends)
    log.producers.expire(10)
    assert [check(log, data(5, producer_id=each)) for each in range(4)] == [OUT_OF_ORDER, None, None, OUT_OF_ORDER]


def test_a_retry_of_any_of_the_last_five_batches_is_detected_as_a_duplicate():
    log = log_of(*(data(2 * each, count=2) for each in range(6)))
    results = [check(log, data(2 * each, count=2)) for each in range(8)]
    assert results == [OUT_OF_ORDER, 2, 4, 6, 8, 10, None, OUT_OF_ORDER]
    assert check(log, data(10, count=1)) == check(log, data(10, count=3)) == OUT_OF_ORDER


@pytest.mark.parametrize(("count", "following"), [(1, 2**31 - 1), (2, 0), (3, 1)])
def test_sequence_numbers_wrap_around(count, following):
    assert check(log_of(data(2**31 - 2, count=count)), data(following)) is None


def test_a_new_epoch_begins_at_sequence_0_and_fences_the_old_one():
    log = log_of(data(0))
    assert [check(log, data(each, epoch=2)) for each in (0, 1)] == [None, OUT_OF_ORDER]
    log = log_of(data(0), encode_marker(Marker(0, 2, False, 0), 0))
    assert [check(log, data(each, epoch=2)) for each in (0, 1)] == [None, OUT_OF_ORDER]
    assert check(log, data(1)) == "INVALID_PRODUCER_EPOCH"


def test_a_batch_removed_by_truncation_is_accepted_again():
    log = log_of(*map(data, range(8)))
    log.truncate(4)
    assert [check(log, data(each)) for each in (0, 3, 4, 5)] == [0, 3, None, OUT_OF_ORDER]


def test_a_pending_transaction_verification_keeps_the_lowest_sequence_of_the_newest_epoch():
    producers = log_of().producers
    for epoch, sequence, kept in (1, 5, (1, 5)), (1, 7, (1, 5)), (1, 3, (1, 3)), (0, 0, (1, 3)), (2, 9, (2, 9)):
        waiting = producers.begin_verification(0, epoch, sequence, bumps_epoch=False)
        assert (waiting.epoch, waiting.sequence) == kept


@pytest.mark.parametrize(
    ("stored", "begins_at_0", "accepted"),
    [((), False, [0, 1, 2, 3]), ((), True, [0]), ((1,), True, [2]), ((3,), True, [])],
)
def test_a_later_sequence_is_rejected_while_an_earlier_batch_awaits_transaction_verification(
    stored, begins_at_0, accepted
):
    log = log_of(*map(data, stored))
    log.producers.begin_verification(0, 1, 3, bumps_epoch=True, begins_at_0=begins_at_0)
    assert [each for each in range(6) if accepts(log, data(each))] == accepted


def accepts(log, batch):
    header = read_header(batch)
    return error_of(log.producers.check, header, "t") is None and log.producers.check(header, "t") is None


def idempotent(sequence, epoch=1):
    return batch_of(record(0, b"v"), 1, 0, producer=(0, epoch, sequence))


def test_an_open_transaction_admits_only_transactional_batches():
    assert [check(log_of(first(0)), idempotent(1)) for first in (idempotent, data)] == [None, "INVALID_TXN_STATE"]
    producers = log_of(data(0)).producers
    assert [producers.is_in_transaction(0, each) for each in (None, 0, 1, 2)] == [True, False, True, False]


def test_after_a_batch_without_an_epoch_any_sequence_is_accepted():
    assert [check(log_of(idempotent(0, epoch)), idempotent(7, epoch)) for epoch in (-1, 0)] == [None, OUT_OF_ORDER]


@pytest.mark.parametrize(("epoch", "error"), [(32766, "INVALID_PRODUCER_EPOCH"), (32767, None)])
def test_a_v2_marker_without_an_epoch_bump_is_accepted_only_at_the_maximum_producer_epoch(epoch, error):
    producers = log_of(data(0, epoch=epoch)).producers
    assert error_of(producers.check_marker, Marker(0, epoch, True, 0), "t", bumps_epoch=True) == error


def test_the_oldest_producer_state_and_verification_are_evicted_at_the_limit(monkeypatch):
    monkeypatch.setattr(producer_state, "PRODUCERS_KEPT_MAX", 2)
    producers = log_of(*(data(0, producer_id=each) for each in (0, 1, 0, 2))).producers
    waiting = [producers.begin_verification(each, 1, 0, bumps_epoch=False) for each in range(3)]
    assert list(producers.by_id) == [0, 2]
    assert [producers.is_current(*each) for each in enumerate(waiting)] == [False, True, True]


@pytest.mark.parametrize("attributes", [0x01, 0x08, 0x40])
def test_unrelated_attribute_bits_are_not_read_as_the_transactional_or_control_flag(attributes):
    other = batch_of(record(0, b"v"), 1, 0, attributes=attributes, producer=(0, 1, 1))
    assert (check(log_of(data(0)), other), check(log_of(other), idempotent(2))) == ("INVALID_TXN_STATE", None)


def test_last_sequence_wraps_around_and_is_minus_1_in_a_new_producer_epoch():
    logs = log_of(data(7, count=3)), log_of(data(2**31 - 1, count=3)), log_of(encode_marker(Marker(0, 1, True, 0), 0))
    assert [each.producers.by_id[0].last_sequence for each in logs] == [9, 1, -1]


@pytest.mark.parametrize("producer_id", [-2, -1])
def test_a_negative_producer_id_has_no_state_and_no_sequence_check(producer_id):
    log = log_of(data(0, producer_id=producer_id))
    log.producers.begin_verification(producer_id, 1, 0, bumps_epoch=False)
    assert (log.producers.by_id, check(log, data(5, producer_id=producer_id))) == ({}, None)


@pytest.mark.parametrize("epoch", [0, 2])
def test_a_change_of_producer_epoch_clears_the_cached_batches(epoch):
    assert len(log_of(data(0), data(0, epoch=epoch)).producers.by_id[0].batches) == 1


def test_a_truncation_keeps_the_cached_producer_state_below_the_new_end_offset():
    producers = log_of(data(0, producer_id=1), data(0), data(0, producer_id=2), data(1), data(2)).producers
    before = producers.by_id[1]
    producers.truncate(4, [])
    assert {key: each.last_sequence for key, each in producers.by_id.items()} == {1: 0, 2: 0, 0: 1}
    producers.truncate(1, [])
    assert (list(producers.by_id), producers.by_id[1] is before) == ([1], True)
