"""Tests of the transaction state machine in cases that requests hardly reach: epoch exhaustion and loading."""

from itertools import count

import pytest

from pykraft.broker.storage.record_batch import Record
from pykraft.broker.transactions.records import decode_record, encode_record
from pykraft.broker.transactions.transaction import Producer, State, Transaction
from pykraft.broker.transactions.transaction_table import TransactionTable
from pykraft.core.controller.errors import ApiError
from pykraft.protocol.errors import ErrorCode as E

LAST = Producer(1, 32766)
PARTITIONS = frozenset({("a", 0), ("a", 2), ("b", 1)})


@pytest.fixture
def next_id():
    return count(2).__next__


def ongoing(producer=LAST):
    return Transaction(*producer, 1000).add(producer, PARTITIONS, 0, 5)


def error_of(call, *arguments, **keywords):
    with pytest.raises(ApiError) as raised:
        call(*arguments, **keywords)
    return raised.value.code


def test_init_producer_id_at_the_maximum_epoch_returns_a_new_id_also_on_retry(next_id):
    rotated = Transaction(*LAST).init(LAST, 1000, 0, 5, next_id)
    assert rotated.next_producer == rotated.init(LAST, 1000, 0, 6, next_id).next_producer == (2, 0)
    assert error_of(rotated.init, Producer(1, 7), 1000, 0, 6, next_id) is E.PRODUCER_FENCED
    assert error_of(rotated.add, LAST, PARTITIONS, 0, 6) is E.INVALID_PRODUCER_ID_MAPPING


def test_ending_a_v2_transaction_at_the_maximum_epoch_rotates_the_producer_id_after_the_markers(next_id):
    prepared = ongoing().end(LAST, 2, 6, next_id, commits=True)
    assert ((prepared.producer_id, prepared.epoch), prepared.next_producer) == ((1, 32767), (2, 0))
    assert error_of(prepared.end, LAST, 2, 6, next_id, commits=True) is E.CONCURRENT_TRANSACTIONS
    assert error_of(prepared.add, Producer(2, 0), PARTITIONS, 2, 6) is E.CONCURRENT_TRANSACTIONS
    assert error_of(prepared.init, Producer(2, 0), 1000, 2, 6, next_id) is E.CONCURRENT_TRANSACTIONS
    _, loaded = decode_record(*encode_record("t", prepared, 2))
    _, complete = decode_record(*encode_record("t", loaded.complete(7), 2))
    assert complete.end(LAST, 2, 8, next_id, commits=True).next_producer == (2, 0)
    assert error_of(complete.end, LAST, 2, 8, next_id, commits=False) is E.INVALID_TXN_STATE


def test_aborting_an_empty_v2_transaction_gets_concurrent_transactions_until_the_previous_one_ends(next_id):
    prepared = ongoing(Producer(1, 0)).end(Producer(1, 0), 2, 6, next_id, commits=True)
    assert error_of(prepared.end, Producer(1, 1), 2, 7, next_id, commits=False) is E.CONCURRENT_TRANSACTIONS
    assert prepared.complete(8).end(Producer(1, 1), 2, 9, next_id, commits=False).next_producer == (1, 2)


@pytest.mark.parametrize("version", [0, 2])
def test_a_transaction_timeout_at_the_maximum_producer_epoch_fences_the_producer(next_id, version):
    aborted = ongoing().time_out(version, 6, next_id)
    assert (aborted.state, aborted.producer_id, aborted.epoch) == (State.PrepareAbort, 1, 32767)
    following = aborted.complete(7).init(None, 1000, version, 8, next_id)
    assert following.producer_id == 2
    assert error_of(following.add, LAST, PARTITIONS, 0, 9) is E.INVALID_PRODUCER_ID_MAPPING


@pytest.mark.parametrize(("level", "version"), [(0, 0), (1, 1), (2, 1)])
def test_the_transaction_log_record_version_follows_the_transaction_feature_level(level, version):
    key, value = encode_record("t", ongoing(), level)
    assert (key, value[:2]) == (b"\0\0\0\1t", version.to_bytes(2))
    assert decode_record(key, value) == ("t", ongoing())


def test_a_transactional_id_with_an_unreplicated_record_gets_coordinator_load_in_progress(next_id):
    states = [("a", ongoing()), ("b", ongoing()), ("a", ongoing().end(LAST, 0, 6, next_id, commits=True))]
    table = TransactionTable([Record(at, 0, *encode_record(*each, 0)) for at, each in enumerate(states)], 2)
    assert table.verified("b", LAST) == PARTITIONS
    assert error_of(table.current, "a") is error_of(table.verified, "a", LAST) is E.COORDINATOR_LOAD_IN_PROGRESS
    assert table.end_loading() == {"a"}
    assert table.current("a").state is State.PrepareCommit


def test_a_failed_transaction_log_write_leaves_the_transaction_state_unchanged(next_id):
    table = TransactionTable([Record(0, 0, *encode_record("a", ongoing(), 0))], 1)
    table.begin_write("a", ongoing().end(LAST, 0, 6, next_id, commits=True), 0)
    assert error_of(table.current, "a") is E.CONCURRENT_TRANSACTIONS
    table.end_write("a", is_replicated=False)
    assert table.current("a") == ongoing()


def test_only_idle_transactional_ids_without_an_open_transaction_expire():
    states = [("busy", ongoing()), ("idle", Transaction(1, 0, update_ms=5)), ("recent", Transaction(2, 0, update_ms=6))]
    table = TransactionTable([Record(at, 0, *encode_record(*each, 0)) for at, each in enumerate(states)], 3)
    assert table.expired(5) == ["idle"]
