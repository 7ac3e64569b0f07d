"""The rules of Kafka's Partition.scala for the ISR, the high watermark and truncation, each on one replica."""

import math

import pytest
from msgspec.structs import replace

from pykraft.broker.replication.partition import Presence
from pykraft.broker.storage.log_validator import LogConfig
from pykraft.broker.storage.record_batch import Marker, encode_batch
from pykraft.core.log.errors import CorruptBatchError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_response
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import EpochEndOffset, PartitionData
from tests.broker.replicas import LAG_S, Host, batch, change, error_of, fetch, replica, write


@pytest.fixture
def host():
    return Host()


def test_a_follower_joins_the_isr_only_after_reaching_the_leader_epoch_start_offset(host):
    leader = replica(host, isr=(1, 2), epochs=[3, 3])  # The previous leader may have committed both.
    fetch(host, leader, 3, 1)
    assert (leader.log.high_watermark, leader.is_committing, leader.proposed) == (0, True, None)
    fetch(host, leader, 3, 2)
    assert leader.proposed == {1: -1, 2: -1, 3: 7}


def test_a_follower_joins_the_isr_only_if_it_is_unfenced_and_has_reached_the_high_watermark(host):
    leader = replica(host, isr=(1,))
    write(leader, 2)
    host.fenced.add(3)
    fetch(host, leader, 2, 1, waits=True)
    fetch(host, leader, 3, 2, waits=True)
    assert leader.proposed is None
    host.fenced.clear()
    leader.expand_isr()
    assert (set(leader.proposed), host.checks[-1]) == ({1, 3}, -math.inf)
    fetch(host, leader, 2, 2)
    assert set(leader.proposed) == {1, 3}, "one proposal at a time"


def test_the_high_watermark_waits_for_a_lagging_replica_whose_isr_addition_is_pending(host):
    leader = replica(host, isr=(1,))
    fetch(host, leader, 2, 0)
    host.time_s += 2 * LAG_S  # The controller may have accepted the proposal, and can then elect broker 2.
    assert leader.commit_result(write(leader)) is None
    fetch(host, leader, 2, 1)
    assert leader.commit_result(1) is ErrorCode.NONE


def test_the_high_watermark_waits_for_a_lagging_replica_until_the_isr_shrink_is_confirmed(host):
    leader = replica(host)
    fetch(host, leader, 2, write(leader))
    host.time_s += LAG_S - 1
    assert (leader.check_isr(), leader.proposed) == (host.time_s + 1, None)
    host.time_s += 1
    assert (leader.check_isr(), set(leader.proposed), leader.log.high_watermark) == (math.inf, {1, 2}, 0)
    change(leader, isr=(1, 2))
    assert leader.log.high_watermark == 1


@pytest.mark.parametrize(("fenced", "waited_s", "expected"), [((), LAG_S - 1, 0), ((), LAG_S, 1), ((2,), 0, 1)])
def test_the_high_watermark_waits_for_a_follower_that_is_eligible_to_join_the_isr(host, fenced, waited_s, expected):
    leader = replica(host, isr=(1, 2))
    fetch(host, leader, 2, 0)
    change(leader, isr=(1,))
    host.fenced, host.time_s = fenced, host.time_s + waited_s
    write(leader)
    assert leader.log.high_watermark == expected


def test_a_follower_that_is_always_one_fetch_behind_stays_in_sync(host):
    leader = replica(host, isr=(1, 2))
    for offset in range(10):
        write(leader)
        fetch(host, leader, 2, offset)
        host.time_s += LAG_S // 3
        leader.check_isr()
    assert (leader.proposed, leader.log.high_watermark) == (None, 9)


@pytest.mark.parametrize("has_left", [False, True])
def test_a_follower_is_in_sync_for_as_long_as_its_fetch_waits(host, has_left):
    leader = replica(host, isr=(1, 2))
    presence = fetch(host, leader, 2, 0, waits=True)
    leader.on_follower_left(2 if has_left else 3, presence)
    host.time_s += 2 * LAG_S
    write(leader)
    assert host.checks[-1] == host.time_s + LAG_S / 2
    leader.check_isr()
    assert leader.proposed == ({1: -1} if has_left else None)


def test_a_fetch_with_a_stale_broker_epoch_does_not_advance_the_high_watermark(host):
    leader, host.epochs = replica(host, isr=(1, 2)), {2: 8}
    assert error_of(fetch, host, leader, 2, write(leader)) == "NOT_LEADER_OR_FOLLOWER"
    assert leader.log.high_watermark == 0


@pytest.mark.parametrize(
    ("error", "leader_epoch", "isr", "is_proposed", "awaits_metadata"),
    [
        ("NONE", 5, (1, 2), False, False),
        ("NONE", 4, (1,), True, True),
        ("NONE", 6, (1,), True, True),
        ("INELIGIBLE_REPLICA", 5, (1,), False, False),
        ("INVALID_UPDATE_VERSION", 5, (1,), True, True),
        ("REQUEST_TIMED_OUT", 5, (1,), True, False),
    ],
)
def test_an_isr_proposal_stays_pending_until_its_outcome_is_known(
    host, error, leader_epoch, isr, is_proposed, awaits_metadata
):
    leader = replica(host, isr=(1,))
    fetch(host, leader, 2, 0)
    result = alter_partition_response.PartitionData(0, ErrorCode[error], 1, leader_epoch, [1, 2], partition_epoch=10)
    leader.complete_isr_change(replace(leader.state, partition_epoch=8), result)
    assert (leader.state.isr, leader.awaits_metadata) == ((1,), False), "the response to an earlier proposal"
    leader.complete_isr_change(leader.state, result)
    assert (leader.state.isr, bool(leader.proposed), leader.awaits_metadata) == (isr, is_proposed, awaits_metadata)


@pytest.mark.parametrize(("leader_epoch", "partition_epoch"), [(5, 9), (5, 8), (4, 8)])
def test_a_partition_state_without_a_newer_epoch_is_ignored(host, leader_epoch, partition_epoch):
    leader = replica(host)
    leader.update(replace(leader.state, isr=(1,), leader_epoch=leader_epoch, partition_epoch=partition_epoch))
    assert leader.state.isr == (1, 2, 3)


def test_below_min_isr_acks_all_writes_are_rejected_and_other_writes_stay_uncommitted(host):
    leader = replica(host, isr=(1, 2), min_isr=2)
    fetch(host, leader, 2, write(leader))
    assert leader.commit_result(1) is ErrorCode.NONE
    host.fenced.add(2)
    change(leader, isr=(1,))
    assert leader.commit_result(1) is ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
    assert error_of(write, leader) == "NOT_ENOUGH_REPLICAS"
    assert leader.commit_result(leader.append(batch(), needs_min_isr=False).end_offset) is None


def test_a_request_with_a_wrong_leader_epoch_or_to_a_former_leader_is_rejected(host):
    leader = replica(host)
    errors = [error_of(leader.check_leader, epoch) for epoch in (-1, 0, 4, 5, 6)]
    assert errors == [None, "FENCED_LEADER_EPOCH", "FENCED_LEADER_EPOCH", None, "UNKNOWN_LEADER_EPOCH"]
    write(leader)
    change(leader, leader=2, leader_epoch=6)
    assert error_of(write, leader) == leader.commit_result(1).name == "NOT_LEADER_OR_FOLLOWER"


def test_only_committed_records_can_be_deleted(host):
    leader = replica(host, isr=(1, 2))
    fetch(host, leader, 2, write(leader, 3) - 1)
    assert [error_of(leader.delete_records, each) for each in (-2, 3)] == ["OFFSET_OUT_OF_RANGE"] * 2
    assert [(leader.delete_records(each), leader.log.start_offset) for each in (0, 1, -1)] == [(0, 0), (1, 1), (2, 2)]


@pytest.mark.parametrize(
    ("epoch", "offset", "expected"),
    [(0, 2, None), (0, 3, (0, 2)), (1, 0, (0, 2)), (1, 2, (0, 2)), (3, 3, None), (3, 9, (3, 3)), (-1, 3, None)],
)
def test_the_leader_returns_the_diverging_epoch_and_end_offset_for_a_diverged_follower(host, epoch, offset, expected):
    wanted = FetchPartition(0, fetch_offset=offset, last_fetched_epoch=epoch)
    assert replica(host, epochs=[0, 0, 3]).divergence(wanted) == (expected and EpochEndOffset(*expected))


@pytest.mark.parametrize(("epoch", "offset"), [(6, 1), (-1, 4), (-1, -1)])
def test_the_divergence_check_raises_offset_out_of_range_for_an_unknown_epoch_or_offset(host, epoch, offset):
    wanted = FetchPartition(0, fetch_offset=offset, last_fetched_epoch=epoch)
    assert error_of(replica(host, epochs=[0, 0, 3]).divergence, wanted) == "OFFSET_OUT_OF_RANGE"


@pytest.mark.parametrize(("epoch", "end_offset", "kept"), [(1, 0, 0), (1, 1, 1), (1, 3, 2), (0, 3, 0), (4, 3, 3)])
def test_a_diverged_follower_truncates_to_the_lower_of_its_own_and_the_leaders_epoch_end_offset(
    host, epoch, end_offset, kept
):
    follower = replica(host, leader=2, epochs=[1, 1, 3, 3])
    assert follower.append_fetched(PartitionData(diverging_epoch=EpochEndOffset(epoch, end_offset)))
    assert follower.log.end_offset == kept


def test_a_follower_stores_each_batch_once_and_caps_its_high_watermark_at_its_log_end(host):
    follower = replica(host, leader=2, epochs=[5])
    response = PartitionData(high_watermark=9, log_start_offset=0, records=batch(0, 5) + batch(1, 5))
    assert [follower.append_fetched(response) for _ in range(2)] == [True, False]
    assert ([each.offset for each in follower.log.records()], follower.log.high_watermark) == ([0, 1], 2)
    with pytest.raises(CorruptBatchError):
        follower.append_fetched(PartitionData(records=batch(2, 5)[:-1] + b"!"))


@pytest.mark.parametrize(("start_offset", "expected"), [(1, (0, 2)), (2, (0, 2)), (3, (3, 3))])
def test_a_follower_drops_its_log_only_if_it_ends_before_the_leaders_start_offset(host, start_offset, expected):
    follower = replica(host, leader=2, epochs=[0, 0])
    follower.restart_at(start_offset)
    assert (follower.log.start_offset, follower.log.end_offset) == expected


def test_the_leader_throttle_does_not_apply_to_isr_members_or_consumers(host):
    leader = replica(host, isr=(1, 2))
    host.leader_throttle.configure({"leader.replication.throttled.rate": "10"})
    host.leader_throttle.record(1000, host.time_s)
    assert not leader.throttles(3)
    leader.is_leader_throttled = True
    assert [leader.throttles(each) for each in (-1, 0, 2, 3)] == [False, True, False, True]
    host.time_s += 60
    assert not leader.throttles(3)


@pytest.mark.parametrize(("high_watermark", "is_held"), [(0, False), (1, False), (2, True)])
def test_the_follower_throttle_does_not_apply_to_a_caught_up_replica(host, high_watermark, is_held):
    follower = replica(host, leader=2)
    follower.is_follower_throttled = True
    host.follower_throttle.configure({"follower.replication.throttled.rate": "1"})
    follower.append_fetched(PartitionData(high_watermark=high_watermark, records=batch()))
    assert follower.holds_back(host.time_s) is is_held


def test_the_throttled_replicas_are_pairs_of_partition_and_broker(host):
    assert host.leader_throttle.partitions({"leader.replication.throttled.replicas": "4:1, 1:2,5:0,x:1,6"}) == {4}
    assert 99 in host.leader_throttle.partitions({"leader.replication.throttled.replicas": "*"})


@pytest.mark.parametrize(("has_log_append_time", "time_ms"), [(False, -1), (True, 100_000)])
def test_an_append_returns_its_offsets_and_a_timestamp_only_with_log_append_time(host, has_log_append_time, time_ms):
    leader = replica(host, epochs=[0])
    leader.configure(LogConfig(has_log_append_time=has_log_append_time))
    assert leader.append(batch(count=2), needs_min_isr=True) == (1, 3, time_ms)


def test_a_transaction_marker_is_written_in_kafkas_format_and_is_rejected_below_min_isr(host):
    leader, marker = replica(host, min_isr=3), Marker(4, 0, True, 9)
    leader.append_marker(marker)
    assert [(each.key.hex(), each.value.hex()) for each in leader.log.records()] == [("00000001", "000000000009")]
    change(leader, isr=(1, 2))
    assert error_of(leader.append_marker, marker) == "NOT_ENOUGH_REPLICAS"


@pytest.mark.parametrize(("topic", "limit"), [("t", 2**30), ("__consumer_offsets", 256 * 1024)])
def test_the_segments_of_internal_topics_are_small_enough_to_be_compacted(host, topic, limit):
    leader = replica(host)
    leader.topic = topic
    leader.configure(LogConfig(segment_ms=5))
    assert (leader.log.segments.bytes_max, leader.log.segments.span_ms) == (limit, 5)


def test_a_new_leader_epoch_resets_the_caught_up_time_only_for_isr_members(host):
    leader = replica(host, isr=(1, 2))
    presence = fetch(host, leader, 2, 0, waits=True)
    host.time_s += 7
    change(leader, isr=(1, 2))
    assert (leader.followers[2].presence, leader.followers[2].caught_up_s) == (presence, 100)
    change(leader, leader_epoch=6)
    assert [(each.presence, each.caught_up_s) for each in leader.followers.values()] == [(None, 107), (None, -math.inf)]
    change(leader, leader=2, leader_epoch=7)
    change(leader, leader=1, leader_epoch=8)
    assert [(each.end_offset, each.start_offset, each.broker_epoch) for each in leader.followers.values()] == [
        (-1,) * 3
    ] * 2


def test_a_lagging_follower_schedules_an_isr_check_after_half_the_lag_time(host):
    leader = replica(host, isr=(1, 2))
    write(leader, 2)
    host.time_s, host.checks = 107, []
    for offset in (1, 2):
        fetch(host, leader, 2, offset)
    assert host.checks == [107 + LAG_S / 2]


def test_a_follower_that_keeps_fetching_but_never_catches_up_falls_out_of_sync(host):
    leader = replica(host, isr=(1, 2))
    for offset in range(4):
        write(leader, 3)
        fetch(host, leader, 2, offset)
        host.time_s += LAG_S // 3
    leader.check_isr()
    assert leader.proposed == {1: -1}


def test_watchers_fire_when_the_high_watermark_or_a_followers_log_start_offset_advances(host):
    leader, seen = replica(host, isr=(1, 2)), []
    write(leader)
    leader.watchers[lambda: seen.append(step)] = None
    for step, (offset, start) in enumerate([(0, -1), (1, -1), (1, -1), (1, 1), (1, 1), (1, 0)]):  # noqa: B007 - the watcher reads it
        leader.on_follower_fetch(2, 7, FetchPartition(0, fetch_offset=offset, log_start_offset=start), Presence(100))
    assert seen == [1, 3]


def test_a_duplicate_batch_gets_its_original_offsets_unless_a_coordinator_writes_it(host):
    leader, data = replica(host, epochs=[0]), encode_batch([(None, b"v")] * 2, 9, (4, 1))
    assert [leader.append(data, needs_min_isr=True) for _ in range(2)] == [(1, 3, -1), (1, 3, 9)]
    assert leader.append(data, needs_min_isr=True, is_from_client=False)[:2] == (3, 5)
    fenced = encode_batch([(None, b"v")], 9, (4, 0))
    assert error_of(leader.append, fenced, needs_min_isr=True, is_from_client=False) == "INVALID_PRODUCER_EPOCH"
    assert leader.append_marker(Marker(4, 1, True, 0)) == 6


def test_delete_records_on_a_compact_only_topic_gets_policy_violation(host):
    leader = replica(host)
    leader.configure(LogConfig(allows_deletion=False))
    assert error_of(leader.delete_records, 0) == "POLICY_VIOLATION"


def test_a_follower_adopts_the_leaders_log_start_offset_and_shares_its_batch_objects(host):
    leader, follower = replica(host, epochs=[0, 0]), replica(host, leader=2)
    stored = list(leader.log.batches(0, 2))
    follower.append_fetched(PartitionData(high_watermark=2, records=b"".join(stored)), leader.log)
    assert list(map(id, follower.log.batches(0, 2))) == list(map(id, stored))
    assert follower.append_fetched(PartitionData(high_watermark=2, log_start_offset=1))
    assert follower.next_fetch(99) == FetchPartition(0, 5, 2, 0, 1, 99)


@pytest.mark.parametrize("start_offset", [3, 5, 7])
def test_an_empty_follower_adopts_a_higher_or_lower_log_start_offset_from_the_leader(host, start_offset):
    follower = replica(host, leader=2)
    follower.restart_at(5), follower.restart_at(start_offset)
    assert (follower.log.start_offset, follower.log.end_offset) == (start_offset, start_offset)


def test_a_follower_counts_as_lagging_until_the_first_response_of_each_leader_epoch(host):
    follower = replica(host, leader=2)
    follower.is_follower_throttled = True
    host.follower_throttle.configure({"follower.replication.throttled.rate": "1"})
    follower.append_fetched(PartitionData(high_watermark=1, records=batch()))
    for leader_epoch, is_held in (5, False), (6, True):
        change(follower, leader_epoch=leader_epoch)
        assert follower.holds_back(host.time_s) is is_held


@pytest.mark.parametrize(
    ("size", "elapsed_s", "is_exceeded"), [(10, 0, False), (11, 0, True), (40, 4, False), (41, 4, True)]
)
def test_a_throttles_rate_is_measured_over_at_least_one_full_window(host, size, elapsed_s, is_exceeded):
    host.leader_throttle.configure({"leader.replication.throttled.rate": " +10"})
    host.leader_throttle.record(size, 0)
    assert host.leader_throttle.is_exceeded(elapsed_s) is is_exceeded


def test_every_write_up_to_the_high_watermark_counts_as_committed(host):
    leader = replica(host, isr=(1, 2))
    fetch(host, leader, 2, write(leader, 3) - 1)
    assert [leader.commit_result(each) for each in (1, 2, 3)] == [ErrorCode.NONE, ErrorCode.NONE, None]


def test_a_leader_checks_its_isr_at_once_after_each_change(host):
    change(replica(host), isr=(1, 2))
    assert host.checks == [-math.inf] * 2


@pytest.mark.parametrize("end_offset", [0, 1])
def test_a_follower_refetches_after_a_diverging_epoch_that_truncates_no_records(host, end_offset):
    follower = replica(host, leader=2, epochs=[1] * end_offset)
    assert follower.append_fetched(PartitionData(diverging_epoch=EpochEndOffset(1, end_offset)))


def test_is_committing_is_true_until_the_high_watermark_reaches_the_new_leaders_epoch_start(host):
    leader, seen = replica(host, isr=(1, 2), epochs=[3]), []
    write(leader)
    for offset in range(3):
        fetch(host, leader, 2, offset)
        seen.append(leader.is_committing)
    assert seen == [True, False, False]


def test_a_stopped_replica_resets_its_leader_and_epochs_and_accepts_any_new_partition_state(host):
    leader = replica(host)
    before = leader.state
    leader.stop()
    assert (leader.state.leader, leader.state.leader_epoch, leader.state.partition_epoch) == (-1, -1, -1)
    leader.update(replace(before, leader_epoch=0, partition_epoch=0))
    assert leader.is_leader


def test_the_isr_check_interval_is_half_the_lag_time_without_rounding(host):
    leader, host.lag_time_max_s = replica(host, isr=(1, 2)), 0.5
    write(leader)
    fetch(host, leader, 2, 0)
    assert host.checks[-2:] == [100.25] * 2
