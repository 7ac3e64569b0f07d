"""The rules of replication and storage also hold for the ids, epochs and offsets of a cluster that has run for years.

Python shares only the objects of small integers, so small numbers hide a comparison by identity.
"""

import math

import pytest
from msgspec.structs import replace

from pykraft.broker.replication.follower_session import FetchSettings, FollowerSession
from pykraft.broker.replication.partition import SimulatedPartition
from pykraft.broker.storage.committed import count_committed
from pykraft.broker.storage.compaction import compact_now
from pykraft.broker.storage.compression import Compression, compress
from pykraft.broker.storage.log_validator import LogConfig, validate
from pykraft.broker.storage.record_batch import Marker, encode_batch, encode_marker, stamped
from pykraft.broker.storage.replica_log import SimulatedLog, Storage
from pykraft.conformance.endpoint.generator.batches import batch_of, record
from pykraft.core.image.model import PartitionRegistration, TopicPartition
from pykraft.core.log.batch import read_header
from pykraft.protocol.messages import alter_partition_response
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import PartitionData
from tests.broker.replicas import LAG_S, TOPIC_ID, Host, batch, error_of, fetch, write

START = 10**10 + 7


def large(number):
    """Return `number + 1000` as a new int object, like a number decoded from a request."""
    return int(str(1000 + number))


def replica_of(*, leader=1, isr=(1, 2)):
    host = Host()
    host.broker_id, members = large(1), tuple(map(large, isr))
    state = PartitionRegistration(
        replicas=(large(1), large(2)), isr=members, leader=large(leader), leader_epoch=large(5), partition_epoch=9
    )
    made = SimulatedPartition(host, "t", 0, state)
    made.log.restart_at(START)
    made.update(state)
    return host, made


def log_of(*batches):
    log = SimulatedLog(Storage())
    log.restart_at(START)
    for each in batches:
        log.append(stamped(each, log.end_offset, large(0)))
    log.high_watermark = log.end_offset
    return log


def data(sequence, count=1, epoch=0):
    return encode_batch([(b"k", b"v")] * count, 1, (large(4), large(epoch)), sequence)


def test_a_follower_waiting_at_the_log_end_needs_no_isr_check_until_the_next_write():
    host, leader = replica_of()
    write(leader)
    host.checks.clear()
    fetch(host, leader, large(2), START + 1, waits=True)
    host.time_s += 2 * LAG_S
    assert (list(leader.followers), host.checks, leader.check_isr()) == ([1002], [], math.inf)
    write(leader)
    assert (leader.check_isr(), leader.proposed) == (host.time_s + LAG_S, None)


def test_an_accepted_isr_proposal_with_large_broker_ids_becomes_the_isr():
    host, leader = replica_of(isr=(1,))
    fetch(host, leader, large(2), START)
    result = alter_partition_response.PartitionData(0, 0, large(1), large(5), [1001, 1002], partition_epoch=10)
    leader.complete_isr_change(replace(leader.state), result)
    assert leader.state.isr == (1001,), "an equal state is not the one of the proposal"
    leader.complete_isr_change(leader.state, result)
    assert leader.state.isr == (1001, 1002)


def test_a_caught_up_follower_uses_the_idle_wait_and_adopts_a_large_log_start_offset():
    host, follower = replica_of(leader=2)
    session, key = FollowerSession(host, FetchSettings(500, 9000, 1, 99, 99)), TopicPartition(TOPIC_ID, 0)
    session.add(key, follower)
    follower.append_fetched(PartitionData(high_watermark=START + 1, records=batch(START, large(5))))
    assert session.next_request().max_wait_ms == 9000
    session.on_start_offset(key, large(5), START + 9)
    assert follower.log.start_offset == START + 9


def test_an_empty_follower_at_the_leaders_start_offset_does_not_reset_its_log():
    (_, follower), seen = replica_of(leader=2), []
    follower.watchers[lambda: seen.append(True)] = None
    follower.restart_at(int(str(START)))
    assert seen == []


def test_throttled_replicas_are_matched_by_a_large_broker_id():
    throttle = Host().leader_throttle
    throttle._broker_id = large(1)
    assert throttle.partitions({"leader.replication.throttled.replicas": "4:1001,5:1002,6:1000"}) == {4}


def test_batches_with_the_same_large_leader_epoch_belong_to_one_epoch():
    log = log_of(batch(), batch())
    assert (log.epoch_at(START), log.end_of_epoch(large(0))) == (1000, (1000, START + 2))


def test_a_read_returns_a_batch_whose_size_equals_the_byte_limit():
    log = log_of(batch(count=100), batch())
    assert len(log.read(START, START + 101, len(batch(count=100)), has_one_batch=False)) == len(batch(count=100))


def test_duplicate_batches_are_detected_with_large_sequence_numbers():
    producers = log_of(data(1000, 300), data(1300, 300)).producers
    found = [producers.check(read_header(each), "t") for each in (data(1000, 300), data(1300, 300), data(1600))]
    assert [each and each.base_offset - START for each in found] == [0, 300, None]
    assert producers.is_in_transaction(large(4), large(0))


@pytest.mark.parametrize(("epoch", "is_current"), [(0, False), (1, True), (2, False)])
def test_a_marker_invalidates_a_pending_transaction_verification_unless_their_epochs_match(epoch, is_current):
    log = log_of(data(0))
    for sequence in (7, 5):
        waiting = log.producers.begin_verification(large(4), large(epoch), sequence, bumps_epoch=True)
    log.append(stamped(encode_marker(Marker(large(4), large(1), True, 0), 1), log.end_offset, large(0)))
    assert (waiting.sequence, log.producers.is_current(large(4), waiting)) == (5, is_current)


def test_a_valid_batch_of_many_records_is_stored_as_it_is():
    given = encode_batch([(None, b"v")] * 300, 10**12)
    assert validate(given, LogConfig(), "t-0", 0) is given
    assert error_of(validate, given, LogConfig(is_compacted=True), "t-0", 0) == "INVALID_RECORD"


def compacted(log, now_ms):
    list(compact_now(log, LogConfig(is_compacted=True, delete_retention_ms=10), now_ms))
    return [(each.base_offset - START, each.record_count) for each in log.headers(START, log.end_offset)]


def test_compaction_keeps_the_logs_last_batch_and_a_producers_last_batch_and_marker():
    abort = encode_marker(Marker(large(4), large(0), False, 0), 1)
    log = log_of(data(0), data(1), data(2), abort, encode_batch([(b"k", None)], 1))
    assert [compacted(log, each) for each in (100, 200, 300)][-1] == [(2, 0), (3, 1), (4, 0)]


def test_compaction_keeps_the_last_marker_of_a_producer_without_data():
    log = log_of(*(encode_marker(Marker(large(4), large(each), False, 0), 1) for each in (0, 1)), keyed())
    assert [compacted(log, each) for each in (100, 200)][-1] == [(1, 0), (2, 1)]


def keyed():
    return encode_batch([(b"k", b"v")], 1)


def test_compaction_does_not_rebuild_batches_whose_keys_are_all_unique():
    many = encode_batch([(b"m%d" % each, b"v") for each in range(300)], 1)
    log = log_of(many)
    log.segments.bytes_max = 1
    for each in range(300):
        log.append(stamped(encode_batch([(b"%d" % each, b"v")], 1), log.end_offset, large(0)))
    log.high_watermark, before = log.end_offset, list(log.batches(START, log.end_offset))
    compacted(log, 100)
    assert list(map(id, log.batches(START, log.end_offset))) == list(map(id, before))


def test_a_follower_in_the_leaders_epoch_does_not_diverge():
    _, leader = replica_of()
    write(leader)
    assert leader.divergence(FetchPartition(0, fetch_offset=START + 1, last_fetched_epoch=large(5))) is None


def test_splitting_a_segment_at_its_base_offset_does_nothing():
    log = log_of(batch())
    log.split_segment(int(str(START)))
    assert len(log.segments.all) == 1


def test_a_compressed_batch_with_300_consecutive_offsets_is_valid():
    body = compress(Compression.GZIP, b"".join(record(each, b"v") for each in range(300)))
    given = batch_of(body, 300, 5, attributes=Compression.GZIP | 0x08)
    assert error_of(validate, given, LogConfig(), "t-0", 5) is None


def test_count_committed_skips_aborted_and_open_transactions_from_any_start_offset():
    abort, commit = (encode_marker(Marker(large(4), large(0), each, 0), 1) for each in (False, True))
    log = log_of(data(0), abort, data(1, 2), commit, data(3), abort, data(4), commit, data(5))
    assert [count_committed(log, START + each) for each in range(12)] == [3, 3, 3, 2, 1, 1, 1, 1, 0, 0, 0, 0]
