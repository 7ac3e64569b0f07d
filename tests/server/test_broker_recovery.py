"""Tests how ZooKeeper-mode brokers are brought up to date after failed requests, fencing or a failover.

The tests use a scripted broker and a virtual clock.
"""

import pytest
import trio

from pykraft.core.migration.propagator import RequestType
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import leader_and_isr_response as led
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.messages.stop_replica_response import StopReplicaPartitionError, StopReplicaResponseData
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.server.migration import broker_channels
from pykraft.zookeeper.port import SessionState
from tests.core.migration.zk_sides import topic, topic_id
from tests.server.scripted_broker import SHRINK, register, started

MOVE_AWAY = PartitionChangeRecord(topic_id=topic_id(1), partition_id=0, replicas=[0], isr=[0], leader=0)
MOVE_BACK = PartitionChangeRecord(topic_id=topic_id(1), partition_id=0, replicas=[0, 1])
DELETE = RemoveTopicRecord(topic_id=topic_id(1))
FENCE = BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=5, fenced=1)
FULL = "U2 U1 L2"


def publish(cluster, *changes):
    """Commit each change (a record or a list of records) and pass its delta to the broker channels.

    The channels' tasks do not run between the changes.
    """
    for each in changes:
        cluster.channels.publish_delta(*cluster.commit(*(each if isinstance(each, list) else [each])))


def rejecting(api, error, request_type=None):
    def respond(request):
        if api == request.API_KEY and request_type in (None, getattr(request, "type", None)):
            return response_class(api)(error_code=error)
        return None

    return respond


def stops(cluster):
    """Return topic, partition and leader epoch of each replica that the broker was told to delete."""
    return [
        (each.topic_name, state.partition_index, state.leader_epoch)
        for request in cluster.attempts
        if request.API_KEY == ApiKey.STOP_REPLICA
        for each in request.topic_states
        for state in each.partition_states
    ]


def warnings(caplog):
    return [each.message for each in caplog.records if each.levelname == "WARNING"]


def old_log(number=1):
    errors = [led.LeaderAndIsrPartitionError(error_code=ErrorCode.INCONSISTENT_TOPIC_ID)]
    return led.LeaderAndIsrResponseData(topics=[led.LeaderAndIsrTopicError(topic_id(number), errors)])


# -- lost replicas -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(("later", "expected"), [(DELETE, "U1 S U1"), (MOVE_BACK, "U1 S L1 U1")])
async def test_a_moved_replica_gets_stop_replica_even_if_another_change_follows_at_once(nursery, later, expected):
    cluster = await started(nursery)
    publish(cluster, MOVE_AWAY, later)
    assert (await cluster.sent(), stops(cluster)) == (expected, [("t", 0, 4)])


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ([MOVE_AWAY], [("t", 0, 4)]),
        ([MOVE_AWAY, DELETE], [("t", 0, 4)]),
        ([MOVE_AWAY, MOVE_BACK], []),
        ([DELETE, topic(3, "t")], [("t", 0, -2)]),
        ([DELETE, topic(3, "t"), RemoveTopicRecord(topic_id=topic_id(3)), topic(4, "t")], [("t", 0, -2)]),
    ],
    ids=["moved", "moved and deleted", "moved back", "recreated", "recreated twice"],
)
async def test_a_returning_broker_first_gets_stop_replica_for_its_moved_and_deleted_replicas(
    nursery, changes, expected
):
    cluster = await started(nursery)
    publish(cluster, FENCE, *changes, register(6))
    sent = await cluster.sent()
    assert (stops(cluster), sent.startswith("S"), sent.endswith(FULL)) == (expected, bool(expected), True)
    publish(cluster, register(7))
    assert await cluster.sent() == FULL


async def test_a_change_included_in_full_metadata_is_not_sent_afterwards(nursery, monkeypatch):
    """A late StopReplica for the deleted topic would delete the log of the recreated topic."""
    monkeypatch.setattr(broker_channels, "QUEUED_REQUESTS_MAX", 4)
    cluster = await started(nursery)
    publish(cluster, SHRINK, SHRINK, SHRINK, DELETE, topic(3, "t"))
    assert await cluster.sent() == f"S U1 {FULL}"


@pytest.mark.parametrize("limit", ["QUEUED_REQUESTS_MAX", "UNSENT_PARTS_MAX"])
async def test_a_queue_overflow_does_not_restart_a_full_metadata_update_in_progress(nursery, monkeypatch, limit):
    """If each queue overflow restarted the full update, a broker under steady load would never get LeaderAndIsr."""
    cluster = await started(nursery)
    monkeypatch.setattr(broker_channels, limit, 4)
    cluster.is_responding = trio.Event()
    publish(cluster, register(6))
    await cluster.sent()
    publish(cluster, *[SHRINK] * 4, DELETE)
    await cluster.sent()
    cluster.is_responding.set()
    assert await cluster.sent() == f"{FULL} S U1 {FULL}"


async def test_a_deferred_delta_is_not_sent_if_a_full_metadata_update_has_already_included_it(nursery, monkeypatch):
    monkeypatch.setattr(broker_channels, "QUEUED_REQUESTS_MAX", 1)
    cluster = await started(nursery, like_kafka=True)
    for change in [SHRINK], [DELETE], topic(3, "t"):
        cluster.channels.hold_delta(*cluster.commit(*change))
    cluster.channels.release_held(is_lost=False)
    assert await cluster.sent() == "U0 L2 U2"
    monkeypatch.setattr(broker_channels, "QUEUED_REQUESTS_MAX", 10)
    cluster.channels.release_held(is_lost=False)
    assert await cluster.sent() == ""


@pytest.mark.parametrize(
    ("response", "is_kept"),
    [
        (StopReplicaResponseData(ErrorCode.STALE_BROKER_EPOCH), True),
        (StopReplicaResponseData(0, [StopReplicaPartitionError("t", 0, ErrorCode.KAFKA_STORAGE_ERROR)]), True),
        (StopReplicaResponseData(0, [StopReplicaPartitionError("t", 0, ErrorCode.FENCED_LEADER_EPOCH)]), False),
    ],
)
async def test_a_failed_stop_replica_is_resent_with_full_metadata_except_after_fenced_leader_epoch(
    nursery, response, is_kept
):
    cluster = await started(nursery)
    cluster.respond = lambda request: response if request.API_KEY == ApiKey.STOP_REPLICA else None
    publish(cluster, DELETE)
    assert await cluster.sent() == "S U1"
    publish(cluster, register(6))
    assert await cluster.sent() == (f"S {FULL}" if is_kept else FULL)


async def test_a_rejected_stop_replica_is_not_resent_once_the_broker_may_have_the_recreated_topic(nursery):
    def respond(request):
        if request.API_KEY == ApiKey.LEADER_AND_ISR:
            raise trio.BrokenResourceError
        return rejecting(ApiKey.STOP_REPLICA, ErrorCode.STALE_BROKER_EPOCH)(request)

    cluster = await started(nursery)
    cluster.respond = respond
    publish(cluster, DELETE, topic(3, "t"))
    assert await cluster.sent() == "S U1 L1"
    cluster.respond = lambda request: None
    publish(cluster, register(6))
    assert await cluster.sent() == FULL


async def test_a_failed_stop_replica_is_resent_even_if_an_earlier_one_for_the_same_topic_name_succeeded(nursery):
    def respond(request):
        if len(stops(cluster)) > 1:
            raise trio.BrokenResourceError

    cluster = await started(nursery)
    cluster.respond = respond
    publish(cluster, DELETE, topic(3, "t"), RemoveTopicRecord(topic_id=topic_id(3)))
    assert await cluster.sent() == "S U1 L1 U1 S"
    cluster.respond = lambda request: None
    publish(cluster, register(6))
    assert await cluster.sent() == f"S U1 {FULL}"


@pytest.mark.parametrize("has_responded", [False, True])
async def test_a_channel_stopped_just_before_it_runs_sends_nothing_more(nursery, has_responded):
    cluster = await started(nursery)
    if has_responded:
        cluster.respond = lambda request: cluster.channels.stop_all()
        publish(cluster, DELETE)
    else:
        publish(cluster, SHRINK)
        await cluster.channels._build_some()
        cluster.channels.stop_all()
    assert await cluster.sent() == ("S" if has_responded else "")


# -- topic ids -----------------------------------------------------------------------------------------------------


async def test_a_full_update_metadata_is_repeated_as_an_incremental_one(nursery):
    full, repeated, _ = (await started(nursery)).attempts
    assert (full.type, repeated.type) == (RequestType.FULL, RequestType.INCREMENTAL)
    assert [(topic.topic_name, topic.topic_id) for topic in full.topic_states] == [
        ("t", topic_id(1)),
        ("u", topic_id(2)),
    ]
    assert repeated.topic_states == full.topic_states
    assert (repeated.live_brokers, repeated.broker_epoch) == (full.live_brokers, full.broker_epoch)


async def test_a_rejected_full_update_metadata_is_not_repeated(nursery):
    cluster = await started(nursery)
    cluster.respond = rejecting(ApiKey.UPDATE_METADATA, ErrorCode.UNKNOWN_SERVER_ERROR)
    publish(cluster, register(6))
    assert await cluster.sent() == "U2 L2"


@pytest.mark.parametrize(("later", "expected"), [([], "S U2 U1 U1 L2"), ([topic(3, "t")], "S U2 U1 L2")])
async def test_after_a_failover_a_returning_broker_gets_full_metadata_before_topic_deletions(nursery, later, expected):
    """A new controller cannot know whether a fenced broker has been sent metadata since its start."""
    cluster = await started(nursery)
    publish(cluster, FENCE)
    cluster.channels.stop_all()
    cluster.channels.publish_full(cluster.image, 7)
    publish(cluster, DELETE, *later, register(6))
    assert await cluster.sent() == expected


async def test_a_resent_topic_deletion_includes_a_dummy_partition_so_that_brokers_drop_the_topic_id(
    nursery, autojump_clock
):
    """A Kafka broker that has no partitions of the deleted topic would keep its topic id after a plain deletion."""

    def lose_the_response(request):
        if request.API_KEY == ApiKey.UPDATE_METADATA:
            cluster.respond = lambda request: None
            raise trio.BrokenResourceError

    cluster = await started(nursery)
    cluster.respond = lose_the_response
    publish(cluster, DELETE)
    await trio.sleep(1)
    publish(cluster, FENCE, RemoveTopicRecord(topic_id=topic_id(2)), register(6))
    assert await cluster.sent() == "S U1 U1 S U1 U2 L2"
    deletions = [each.topic_states[0] for each in cluster.attempts[3:-2] if each.API_KEY == ApiKey.UPDATE_METADATA]
    assert [(each.topic_id, [state.leader for state in each.partition_states]) for each in deletions] == [
        (topic_id(1), [-2]),
        (topic_id(1), [-2, -1, -2]),
        (topic_id(2), [-2, -2, -1, -2]),
    ]


# -- offline replicas ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("is_zk_broker", [True, False])
async def test_the_replicas_of_a_broker_are_no_longer_offline_once_it_is_unfenced(nursery, is_zk_broker):
    """Unfencing must itself trigger an UpdateMetadata, since no partition changes until the broker has caught up."""

    def offline():
        updates = (each for each in cluster.attempts if each.API_KEY == ApiKey.UPDATE_METADATA)
        topics = [topic for each in updates for topic in each.topic_states if topic.topic_name == "v"]
        return topics[-1].partition_states[0].offline_replicas

    cluster = await started(nursery)
    fenced = RegisterBrokerRecord(broker_id=2, broker_epoch=9, is_migrating_zk_broker=is_zk_broker)
    publish(cluster, fenced, topic(3, "v", replicas=[1, 2], isr=[1], leader=1))
    assert (await cluster.sent(), offline()) == ("U0 L1 U1", [2])
    publish(cluster, BrokerRegistrationChangeRecord(broker_id=2, broker_epoch=9, fenced=-1))
    assert (await cluster.sent(), offline()) == ("U0 U1", [])
    assert [each.topic_name for each in cluster.attempts[-1].topic_states] == ["v"]


# -- rejections ----------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("second_response", "named"),
    [
        (led.LeaderAndIsrResponseData(), "stray replicas"),
        (led.LeaderAndIsrResponseData(ErrorCode.UNKNOWN_SERVER_ERROR), "does not serve them"),
        (old_log(), "does not serve t-0"),
    ],
)
async def test_a_rejected_full_leader_and_isr_is_sent_once_more_as_incremental(nursery, caplog, second_response, named):
    cluster = await started(nursery)
    cluster.respond = rejecting(ApiKey.LEADER_AND_ISR, ErrorCode.UNKNOWN_SERVER_ERROR, RequestType.FULL)
    cluster.leader_and_isr = second_response
    publish(cluster, register(6))
    assert await cluster.sent() == f"{FULL} L1"
    full, incremental = (LeaderAndIsrRequestData.decode(each.encode(7), 7) for each in cluster.attempts[-2:])
    full.type = RequestType.INCREMENTAL
    assert incremental == full
    cluster.channels.publish_full(cluster.image, 6)
    assert await cluster.sent() == f"{FULL} L1"
    [warning] = warnings(caplog)
    assert all(each in warning for each in ("Broker 1", "UNKNOWN_SERVER_ERROR", "partition.metadata", named))


@pytest.mark.parametrize(
    ("like_kafka", "error", "expected"),
    [(False, ErrorCode.STALE_BROKER_EPOCH, FULL), (True, ErrorCode.UNKNOWN_SERVER_ERROR, "U0 L2 U2")],
)
async def test_full_leader_and_isr_is_not_resent_after_a_stale_epoch_or_in_like_kafka_mode(
    nursery, caplog, like_kafka, error, expected
):
    cluster = await started(nursery, like_kafka=like_kafka)
    cluster.respond = rejecting(ApiKey.LEADER_AND_ISR, error)
    cluster.channels.publish_full(cluster.image, 6)
    assert (await cluster.sent(), [error.name in each for each in warnings(caplog)]) == (expected, [True])


async def test_inconsistent_topic_id_from_a_broker_is_logged_as_one_warning(nursery, caplog):
    cluster = await started(nursery)
    cluster.leader_and_isr = old_log()
    publish(cluster, SHRINK, SHRINK)
    assert await cluster.sent() == "L1 U1 L1 U1"
    [warning] = warnings(caplog)
    assert all(each in warning for each in ("Broker 1", "t-0", "INCONSISTENT_TOPIC_ID", "log.dirs"))


async def test_inconsistent_topic_id_is_logged_even_after_a_rejected_full_leader_and_isr(nursery, caplog):
    def reject_full(request):
        is_full = request.API_KEY == ApiKey.LEADER_AND_ISR and request.type == RequestType.FULL
        return led.LeaderAndIsrResponseData(error_code=ErrorCode.UNKNOWN_SERVER_ERROR) if is_full else None

    cluster = await started(nursery)
    cluster.respond = reject_full
    for _ in range(3):
        cluster.channels.publish_full(cluster.image, 6)
        await cluster.sent()
        cluster.leader_and_isr = old_log()
    assert ["INCONSISTENT_TOPIC_ID" in warning for warning in warnings(caplog)] == [False, True]


async def test_partition_errors_beyond_ten_are_summarized_in_one_warning(nursery, caplog):
    cluster = await started(nursery)
    errors = [led.LeaderAndIsrPartitionError(partition_index=each, error_code=56) for each in range(25)]
    cluster.leader_and_isr = led.LeaderAndIsrResponseData(topics=[led.LeaderAndIsrTopicError(topic_id(1), errors)])
    publish(cluster, SHRINK)
    await cluster.sent()
    assert (len(warnings(caplog)), "15 more partitions: KAFKA_STORAGE_ERROR" in warnings(caplog)[-1]) == (11, True)


# -- an outage of ZooKeeper ----------------------------------------------------------------------------------------


@pytest.mark.parametrize(("like_kafka", "copies"), [(False, 1), (True, 10)])
async def test_no_request_is_retried_during_a_zookeeper_outage_except_in_like_kafka_mode(
    nursery, autojump_clock, like_kafka, copies
):
    cluster = await started(nursery, like_kafka=like_kafka)
    cluster.zookeeper.update(SessionState.SUSPENDED)
    cluster.is_responding, cluster.attempts = trio.Event(), []
    publish(cluster, topic(3, "new"))
    await trio.sleep(290)
    cluster.zookeeper.update(SessionState.EXPIRED)
    await trio.sleep(1)
    assert len(cluster.attempts) == copies
    cluster.zookeeper.update(SessionState.CONNECTED)
    cluster.is_responding.set()
    assert await cluster.sent() == "L1 U1"


async def test_an_idle_broker_connection_is_reopened_before_the_next_request_if_zookeeper_is_down(
    nursery, autojump_clock
):
    """Brokers close idle connections, and a failed request is not retried while ZooKeeper is unavailable."""
    cluster = await started(nursery)
    for state, connections in (SessionState.CONNECTED, 1), (SessionState.SUSPENDED, 2):
        await trio.sleep(600)
        cluster.zookeeper.update(state)
        publish(cluster, SHRINK)
        assert (await cluster.sent(), len(cluster.connections)) == ("L1 U1", connections)
