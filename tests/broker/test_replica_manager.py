"""How a broker's replicas follow the metadata, fetch from their leaders and propose ISRs, without sockets."""

import math

import pytest
import trio

from pykraft.broker.replication.follower_session import FetchSettings
from pykraft.broker.replication.replica_manager import wait_for, wait_for_commits
from pykraft.broker.replication.replica_reports import IsrChanges
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.model import ResourceType, TopicPartition
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_response as altered
from pykraft.protocol.messages.fetch_request import FetchPartition
from pykraft.protocol.messages.fetch_response import FetchableTopicResponse, FetchResponseData, PartitionData
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from tests.broker.replicas import LAG_S, TOPIC_ID, Broker, batch, error_of, fetch, write

OK, LATE = ErrorCode.NONE, ErrorCode.REQUEST_TIMED_OUT
FIRST, SECOND = TopicPartition(TOPIC_ID, 0), TopicPartition(TOPIC_ID, 1)


def respond(session, session_id=4, **fields):
    """Pass a Fetch response to a follower's fetch session. `fields` are the response fields for partition 0."""
    topics = [FetchableTopicResponse("t", partitions=[PartitionData(0, **fields)])] if fields else []
    return session.on_response(FetchResponseData(session_id=session_id, responses=topics))


def listed(session):
    """Return the session epoch, the offset of each partition and the forgotten partitions of the next Fetch."""
    request = session.next_request()
    offsets = [(each.partition, each.fetch_offset) for topic in request.topics for each in topic.partitions]
    return (
        request.session_epoch,
        offsets,
        [each for topic in request.forgotten_topics_data for each in topic.partitions],
    )


@pytest.fixture
def follower():
    return Broker(0)


@pytest.fixture
def session(follower):
    """The follower's fetch session with broker 1, waiting for the response to its first Fetch."""
    assert listed(follower.replicas.sessions[1]) == (0, [(0, 0), (1, 0)], [])
    return follower.replicas.sessions[1]


def test_a_follower_sends_incremental_fetches_until_its_session_is_reset(follower, session):
    respond(session, records=batch())
    assert listed(session) == (1, [(0, 1)], [])
    respond(session)
    follower.change(1, leader=2)
    assert (listed(session), list(follower.replicas.sessions[2].replicas)) == ((2, [], [1]), [SECOND])
    session.reset()
    assert listed(session) == (0, [(0, 1)], [])


def test_a_follower_without_a_fetch_session_moves_a_partition_to_the_end_after_receiving_records(session):
    respond(session, session_id=0, records=batch())
    assert listed(session) == (0, [(1, 0), (0, 1)], [])


@pytest.mark.parametrize("leader", [0, 1, 2, -1])
def test_a_follower_ignores_a_fetch_response_from_an_earlier_leader_epoch(follower, session, leader):
    follower.change(0, leader=leader)
    respond(session, records=batch())
    session.on_start_offset(FIRST, 5, 10)
    assert follower[0].log.end_offset == 0


def test_a_partition_with_fetch_errors_backs_off_exponentially_without_blocking_others(follower, session):
    for backoff_s in (0.01, 0.02, 0.04):
        assert respond(session, error_code=ErrorCode.UNKNOWN_LEADER_EPOCH) == []
        assert listed(session)[1:] == ([], [0])
        assert session.next_request().max_wait_ms == pytest.approx(1000 * backoff_s, abs=1)
        follower.time_s = session.retry_s
        assert listed(session)[1:] == ([(0, 0)], [])
    assert session.settings.next_backoff_s(0.9) == 1


def test_after_offset_out_of_range_a_follower_fetches_from_the_leaders_log_start_offset(follower, session):
    assert respond(session, error_code=ErrorCode.OFFSET_OUT_OF_RANGE) == [FIRST]
    session.on_start_offset(FIRST, 5, 10)
    follower.time_s += 1
    assert listed(session)[1] == [(0, 10)]


def test_a_follower_uses_a_long_max_wait_only_while_in_the_isr_and_at_the_high_watermark(follower, session):
    respond(session, records=batch(), high_watermark=0)
    assert session.next_request().max_wait_ms == 500
    respond(session, high_watermark=1)
    assert (session.next_request().max_wait_ms, session.next_request().min_bytes) == (10_000, 1)
    follower.change(0, isr=[1])
    assert session.next_request().max_wait_ms == 500


def test_a_replica_on_hold_does_not_fetch_until_it_is_released_or_becomes_leader(follower, session):
    follower.replicas.hold([FIRST, SECOND])
    follower.change(0, leader=1)
    assert session.next_request() is None
    follower.replicas.release_held([SECOND])
    assert list(session.replicas) == [SECOND]
    follower.change(0, leader=0)
    follower.replicas.hold([FIRST])
    assert follower.replicas.held == set()


def test_watchers_learn_of_each_change_of_the_brokers_own_leaderships(follower):
    seen = []
    follower.replicas.watch_leadership(lambda *change: seen.append(change))
    for fields in ({"leader": 2}, {"leader": 0}, {"isr": [0]}, {"leader": 1}):
        follower.change(0, **fields)
    assert seen == [("t", 0, 7), ("t", 0, None)]


def test_a_moved_replica_and_a_deleted_topic_free_their_records():
    broker = Broker()
    write(broker[0]), write(broker[1])
    broker.change(0, replicas=[0, 2], isr=[0], leader=0)
    assert error_of(broker.replicas.find, "t", 0) == "NOT_LEADER_OR_FOLLOWER"
    broker.apply(RemoveTopicRecord(topic_id=TOPIC_ID))
    assert (error_of(broker.replicas.find, "t", 1), broker.replicas.storage.used_bytes) == (
        "UNKNOWN_TOPIC_OR_PARTITION",
        0,
    )


def test_a_new_topic_config_immediately_overrides_the_broker_default():
    broker = Broker()
    for kind, name, value in ((ResourceType.BROKER, "", 3), (ResourceType.TOPIC, "t", 2)):
        broker.apply(ConfigRecord(kind, name, "min.insync.replicas", str(value)))
        assert broker[0].config.min_insync_replicas == value


@pytest.mark.parametrize("field", ["fenced", "in_controlled_shutdown"])
def test_only_the_current_incarnation_of_an_active_broker_may_join_an_isr(field):
    broker = Broker()
    assert [each for each in range(-2, 10) if broker.replicas.is_isr_eligible(2, each)] == [-1, 7]
    assert [each for each in range(-2, 10) if broker.replicas.is_stale(2, each)] == list(range(7))
    broker.apply(BrokerRegistrationChangeRecord(broker_id=2, broker_epoch=7, **{field: 1}))
    assert not broker.replicas.is_isr_eligible(2, 7)


def test_a_caught_up_follower_is_proposed_for_the_isr_when_its_broker_is_unfenced():
    broker = Broker()
    broker.apply(BrokerRegistrationChangeRecord(broker_id=2, broker_epoch=7, fenced=1))
    fetch(broker, broker[0], 2, 0, waits=True)
    assert (broker.replicas.isr_proposals(), broker.replicas.isr_check_s) == ({}, broker.time_s + LAG_S)
    broker.apply(BrokerRegistrationChangeRecord(broker_id=2, broker_epoch=7, fenced=-1))
    assert (broker.replicas.isr_check_s, list(broker.replicas.isr_proposals())) == (-math.inf, [FIRST])


@pytest.mark.parametrize("error", ["NONE", "REQUEST_TIMED_OUT", "FENCED_LEADER_EPOCH"])
def test_an_isr_proposal_is_resent_only_if_its_outcome_is_unknown(error):
    broker = Broker()
    fetch(broker, broker[0], 2, 0)
    result = altered.PartitionData(0, ErrorCode[error], 1, 5, [1, 0, 2], partition_epoch=10)
    response = altered.AlterPartitionResponseData(topics=[altered.TopicData(topic_id=TOPIC_ID, partitions=[result])])
    assert IsrChanges(broker.replicas).complete(response) == (2 in broker[0].state.isr) == (error == "NONE")
    assert bool(IsrChanges(broker.replicas).sent) == (error == "REQUEST_TIMED_OUT")


def test_a_broker_at_its_storage_limit_still_accepts_offset_commits():
    broker = Broker()
    broker.replicas.stored_bytes_max = 2 * len(batch())
    assert [error_of(write, broker[0]) for _ in range(3)] == [None, None, "POLICY_VIOLATION"]
    errors = [error_of(broker.replicas.check_room, "__consumer_offsets", 2**26 + more) for more in (0, 1)]
    assert errors == [None, "POLICY_VIOLATION"]


def test_an_unknown_or_failed_partition_in_a_fetch_response_does_not_block_the_next(follower, session):
    results = [PartitionData(9), PartitionData(0, ErrorCode.FENCED_LEADER_EPOCH), PartitionData(1, records=batch())]
    session.on_response(FetchResponseData(responses=[FetchableTopicResponse("t", partitions=results)]))
    assert follower[1].log.end_offset == 1


@pytest.mark.parametrize(("timeout_s", "results"), [(0, [LATE, LATE]), (1.5, [OK, LATE]), (9, [OK, OK])])
async def test_wait_for_commits_waits_until_all_partitions_commit_or_the_timeout_expires(
    nursery, autojump_clock, timeout_s, results
):
    async def replicate():
        for index in range(2):
            await trio.sleep(1)
            fetch(broker, broker[index], 0, 1)

    broker = Broker()
    nursery.start_soon(replicate)
    assert await wait_for_commits([(broker[each], write(broker[each])) for each in range(2)], timeout_s) == results
    assert trio.current_time() == min(timeout_s, 2)
    await wait_for([broker[0], broker[1]], lambda: broker[1].log.high_watermark == 1, 9)
    assert (trio.current_time(), broker[0].watchers, broker[1].watchers) == (2, {}, {})


def test_replica_fetch_settings_default_as_in_kafka_and_a_configured_max_wait_covers_idle_fetches():
    assert FetchSettings.of(ControllerConfig.from_properties({})) == (500, 10_000, 1, 2**20, 10 * 2**20)
    given = {"replica.fetch.wait.max.ms": "70", "replica.fetch.backoff.ms": "250"}
    assert FetchSettings.of(ControllerConfig.from_properties(given))[:3] == (70, 70, 0.25)


def test_the_session_epoch_of_a_follower_wraps_around_to_1(session):
    session._epoch = 2**31 - 2
    assert [respond(session) or listed(session)[0] for _ in range(3)] == [2**31 - 1, 1, 2]


def test_the_fetch_backoff_is_per_partition_and_resets_after_a_success(follower, session):
    for index, error, delay_s in (0, 6, 0.01), (0, 6, 0.02), (1, 6, 0.01), (0, 0, math.inf), (0, 6, 0.01):
        topic = FetchableTopicResponse("t", partitions=[PartitionData(index, error)])
        session.on_response(FetchResponseData(session_id=4, responses=[topic]))
        assert session.retry_s - follower.time_s == pytest.approx(delay_s)
        follower.time_s += 1
        session.next_request()


def test_a_follower_omits_a_throttled_partition_from_its_fetches_for_100_ms(follower, session):
    follower.apply(
        ConfigRecord(ResourceType.BROKER, "0", "follower.replication.throttled.rate", "1"),
        ConfigRecord(ResourceType.TOPIC, "t", "follower.replication.throttled.replicas", "0:0"),
    )
    respond(session, records=batch(), high_watermark=2)
    assert (listed(session), session.retry_s) == ((1, [], [0]), pytest.approx(100.1))
    follower.time_s += 60
    assert listed(session) == (1, [(0, 1)], [])


def test_a_failed_replica_neither_leads_nor_fetches_until_the_next_start():
    broker = Broker()
    write(broker[0])
    broker.replicas.fail(FIRST)
    broker.change(0, leader=0)
    assert (error_of(broker.replicas.leader, "t", 0), broker.replicas.sessions) == ("KAFKA_STORAGE_ERROR", {})
    broker.replicas.stop()
    assert error_of(broker.replicas.leader, "t", 1) == "NOT_LEADER_OR_FOLLOWER"
    broker.replicas.on_metadata(broker.state.metadata_log.image, None)
    assert (listed(broker.replicas.sessions[0])[1], broker.replicas.leader("t", 1)) == ([(0, 1)], broker[1])


def test_loading_a_metadata_snapshot_removes_the_replicas_of_topics_that_are_not_in_it():
    broker = Broker()
    image = broker.state.metadata_log.image
    assert broker.replicas.topic_name(TOPIC_ID) == "t"
    image.apply(RemoveTopicRecord(topic_id=TOPIC_ID), image.offset + 1, 1)
    broker.replicas.on_metadata(image, None)
    assert (broker.replicas.partitions, broker.replicas.topic_ids) == ({}, {})
    assert error_of(broker.replicas.topic_name, TOPIC_ID) == "UNKNOWN_TOPIC_ID"


def test_a_broker_in_zookeeper_mode_knows_only_the_topics_that_it_was_sent():
    broker, ids = Broker(), {"a": b"a" * 16, "b": b"b" * 16, "c": b"c" * 16}
    broker.state.kind, broker.replicas.topic_ids = "zookeeper", ids
    assert [broker.replicas.topic_name(bytes(bytearray(each))) for each in ids.values()] == list(ids)
    assert (error_of(broker.replicas.topic_name, TOPIC_ID), broker.replicas.state_of("t", 0)) == (
        "UNKNOWN_TOPIC_ID",
        None,
    )


def test_lowering_min_insync_replicas_advances_the_high_watermark():
    broker = Broker(isr=[1])
    broker.apply(ConfigRecord(ResourceType.TOPIC, "t", "min.insync.replicas", "2"))
    assert error_of(broker.replicas.append_records, broker[0], [(b"k", b"v")]) == "NOT_ENOUGH_REPLICAS"
    assert [broker.replicas.append_records(broker[0], [(b"k", b"v")], (4, 0), needs_min_isr=False) for _ in "ab"] == [
        1,
        2,
    ]
    broker.replicas.isr_proposals()
    broker.apply(ConfigRecord(ResourceType.TOPIC, "t", "min.insync.replicas", "1"))
    assert (broker[0].log.high_watermark, broker.replicas.isr_check_s) == (0, -math.inf)
    broker.replicas.isr_proposals()
    assert broker[0].log.high_watermark == 2


async def test_wait_committed_times_out_if_a_write_is_not_replicated(autojump_clock):
    broker = Broker()
    with pytest.raises(ApiError) as raised:
        await broker.replicas.wait_committed(broker[0], write(broker[0]), 0.5)
    await wait_for([broker[0]], lambda: False, 0.25)
    fetch(broker, broker[0], 0, 1)
    await broker.replicas.wait_committed(broker[0], 1, 9)
    assert (raised.value.code, trio.current_time()) == (LATE, 0.75)


def test_the_preferred_read_replica_is_the_most_caught_up_unfenced_follower_in_the_rack():
    broker, wanted = Broker(isr=[1, 0, 2]), FetchPartition(0, fetch_offset=1)
    broker.apply(*(RegisterBrokerRecord(broker_id=each, broker_epoch=7, rack="b", fenced=False) for each in (0, 2)))
    write(broker[0], 3)
    fetch(broker, broker[0], 0, 3), fetch(broker, broker[0], 2, 2)
    assert [broker.replicas.preferred_read_replica(broker[0], rack, wanted) for rack in ("", *"abc")] == [-1, -1, 0, -1]
    broker.apply(BrokerRegistrationChangeRecord(broker_id=0, broker_epoch=7, fenced=1))
    for start_offset, own_rack, expected in (1, "c", 2), (2, "c", -1), (0, "a", 2), (0, "b", -1):
        broker[0].followers[2].start_offset, broker.state.rack = start_offset, own_rack
        assert broker.replicas.preferred_read_replica(broker[0], "b", wanted) == expected


def test_a_partition_update_without_configs_keeps_the_replicas_config():
    broker = Broker()
    before = broker[0].config
    assert broker.replicas.update(FIRST, "t", broker[0].state).config == before


def test_the_isr_of_an_idle_partition_is_checked_only_once():
    broker = Broker(isr=[1])
    for index in range(2):
        for follower_id in (0, 2):
            fetch(broker, broker[index], follower_id, 0)
        broker.change(index, isr=[1, 0, 2])
    assert (broker.replicas.isr_proposals(), broker.replicas.isr_check_s) == ({}, math.inf)
    broker[0].check_isr = lambda: pytest.fail("checked again")
    broker.replicas.isr_proposals()


@pytest.mark.parametrize("timeout_s", [-1, 0, 0.5])
async def test_waiting_for_a_commit_with_no_timeout_left_returns_at_once(autojump_clock, timeout_s):
    leader = Broker()[0]
    await wait_for([leader], lambda: False, timeout_s)
    assert await wait_for_commits([(leader, write(leader))], timeout_s) == [LATE]
    assert trio.current_time() == 2 * max(0, timeout_s)


def test_a_follower_recognizes_offset_out_of_range_when_the_error_code_is_a_plain_int(session):
    assert respond(session, error_code=1) == [FIRST]


@pytest.mark.parametrize(("topic", "room"), [("t", 0), ("__consumer_offsets", 2**26)])
def test_check_room_rejects_a_write_that_would_exceed_the_storage_limit(topic, room):
    replicas = Broker().replicas
    replicas.stored_bytes_max, replicas.storage.used_bytes = 2**26 + 1000, 2**26 + 333
    assert [error_of(replicas.check_room, topic, room + each) for each in (667, 668)] == [None, "POLICY_VIOLATION"]


def test_a_consumer_in_the_leaders_rack_stays_with_the_leader():
    broker = Broker()
    fetch(broker, broker[0], 0, 0)
    broker.state.rack = "r0"
    racks = ("".join(["r", "0"]), "r1")
    assert [broker.replicas.preferred_read_replica(broker[0], each, FetchPartition(0)) for each in racks] == [-1, -1]


def test_a_broker_registration_schedules_one_immediate_isr_check():
    broker, woken = Broker(), []
    broker.replicas.isr_proposals()
    broker.replicas.on_earlier_isr_check = lambda: woken.append(broker.replicas.isr_check_s)
    broker.apply(RegisterBrokerRecord(broker_id=9))
    assert woken == [-math.inf]


def test_a_held_replica_does_not_resume_fetching_when_its_leader_changes(follower, session):
    follower.replicas.hold([FIRST])
    follower.change(0, isr=[1])
    follower.change(0, leader=2)
    assert (list(session.replicas), list(follower.replicas.sessions)) == ([SECOND], [1])
