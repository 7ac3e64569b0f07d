"""Queueing and retrying requests to ZooKeeper-mode brokers, with a scripted broker and a virtual clock."""

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from pykraft.protocol.messages import leader_and_isr_response as led
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.server.migration import broker_channels
from pykraft.toolkit.replay.server import RecordedMetadata
from tests.core.migration.zk_sides import topic_id
from tests.server.channels import is_sending
from tests.server.scripted_broker import SHRINK, register, started


async def test_deferred_deltas_are_sent_in_order_except_for_those_marked_as_lost(nursery):
    cluster = await started(nursery, like_kafka=True)
    for each in (SHRINK, RemoveTopicRecord(topic_id=topic_id(2)), SHRINK):
        cluster.channels.hold_delta(*cluster.commit(each))
    for is_lost, expected in (True, ""), (False, "U1 S"), (False, "L1 U1"):
        assert (await cluster.sent(), is_sending(cluster.channels)) == ("", True)
        cluster.channels.release_held(is_lost=is_lost)
        assert await cluster.sent() == expected
    assert not is_sending(cluster.channels)


async def test_in_like_kafka_mode_a_queued_full_metadata_update_does_not_include_later_changes(nursery):
    cluster = await started(nursery, like_kafka=True)
    cluster.channels.publish_full(cluster.image, 6)
    cluster.channels.hold_delta(*cluster.commit(SHRINK))
    await wait_all_tasks_blocked()
    assert cluster.received[0].topic_states[0].partition_states[0].isr == [0, 1]
    await cluster.sent()
    cluster.channels.stop_all()
    cluster.channels.publish_delta(*cluster.commit(register(6)))
    assert await cluster.sent() == "U0 L1 U1"


async def test_a_request_is_sent_again_100_ms_after_its_timeout(nursery, autojump_clock):
    cluster = await started(nursery)
    cluster.is_responding = trio.Event()
    cluster.channels.publish_delta(*cluster.commit(SHRINK))
    await trio.sleep(70)
    cluster.is_responding.set()
    assert (await cluster.sent(), cluster.connections) == ("L1 U1", [(0, 5), (30.1, 5), (60.2, 5)])


@pytest.mark.parametrize(
    ("epoch", "port", "expected"), [(5, 5, "U0"), (4, 5, "U2 U1 L2"), (6, 5, "U2 U1 L2"), (5, 4, "U2 U1 L2")]
)
async def test_a_broker_that_registers_with_a_new_epoch_or_address_gets_a_new_channel(
    nursery, autojump_clock, epoch, port, expected
):
    cluster = await started(nursery)
    cluster.channels.publish_delta(*cluster.commit(register(epoch, port)))
    sent = (await cluster.sent()).removesuffix(" U0")  # The change may also follow the full requests.
    assert (sent, cluster.connections[-1]) == (expected, (0, port))


@pytest.mark.parametrize("epoch", [6, 8])
async def test_a_channel_sends_nothing_while_its_broker_is_registered_with_a_different_epoch(
    nursery, autojump_clock, epoch
):
    cluster = await started(nursery)
    cluster.channels.publish_delta(*cluster.commit(register(7)))
    cluster.commit(register(epoch))
    await trio.sleep(0.25)
    assert await cluster.sent() == ""
    cluster.commit(register(7))
    await trio.sleep(0.06)
    assert await cluster.sent() == "U2 U1 L2"


@pytest.mark.parametrize(("limit", "value"), [("QUEUED_REQUESTS_MAX", 6), ("UNSENT_PARTS_MAX", 3)])
async def test_queued_changes_beyond_the_limit_are_replaced_by_full_metadata(nursery, monkeypatch, limit, value):
    monkeypatch.setattr(broker_channels, limit, value)
    cluster = await started(nursery)
    for count, expected in (3, "L1 U1 L1 U1 L1 U1"), (4, "U2 U1 L2"):
        for _ in range(count):
            cluster.channels.publish_delta(*cluster.commit(SHRINK))
        assert await cluster.sent() == expected


async def test_undeleted_replicas_lists_a_removed_replica_until_the_broker_responds_to_stop_replica(nursery):
    cluster = await started(nursery)
    cluster.is_responding = trio.Event()
    moved = PartitionChangeRecord(topic_id=topic_id(1), partition_id=0, replicas=[0], isr=[0])
    for each in (moved, RemoveTopicRecord(topic_id=topic_id(2))):
        cluster.channels.publish_delta(*cluster.commit(each))
    await wait_all_tasks_blocked()
    undeleted = [list(cluster.channels.undeleted_replicas(cluster.image, each)) for each in (1, 2)]
    assert undeleted == [[("u", 0, topic_id(2)), ("t", 0, topic_id(1))], []]
    cluster.is_responding.set()
    assert (await cluster.sent(), list(cluster.channels.undeleted_replicas(cluster.image, 1))) == ("U1 S S U1", [])


@pytest.mark.parametrize(("error", "partition_errors", "warnings"), [(0, [0], 0), (11, [], 1), (0, [0, 56, 56], 2)])
async def test_each_error_in_a_response_is_logged_and_not_retried(nursery, caplog, error, partition_errors, warnings):
    cluster = await started(nursery)
    results = [led.LeaderAndIsrPartitionError(error_code=each) for each in partition_errors]
    cluster.leader_and_isr = led.LeaderAndIsrResponseData(
        error, topics=[led.LeaderAndIsrTopicError(topic_id(1), results)]
    )
    cluster.channels.publish_delta(*cluster.commit(SHRINK))
    assert (await cluster.sent(), [each.levelname for each in caplog.records]) == ("L1 U1", ["WARNING"] * warnings)


async def test_a_full_metadata_update_discards_earlier_deferred_deltas(nursery):
    cluster = await started(nursery, like_kafka=True)
    cluster.channels.hold_delta(*cluster.commit(SHRINK))
    cluster.channels.publish_full(cluster.image, 6)
    await cluster.sent()
    cluster.channels.hold_delta(*cluster.commit(RemoveTopicRecord(topic_id=topic_id(2))))
    cluster.channels.release_held(is_lost=False)
    assert (await cluster.sent(), is_sending(cluster.channels)) == ("U1 S", False)


async def test_a_replica_deletion_stops_being_pending_once_the_broker_acknowledges_stop_replica(nursery):
    """Sent again, the StopReplica could delete a newer topic of that name."""
    cluster = await started(nursery)
    ask, undeleted = cluster.ask, []

    async def note_and_ask(request, *others):
        undeleted.append([name for name, _, _ in cluster.channels.undeleted_replicas(cluster.image, 1)])
        return await ask(request, *others)

    cluster.ask = note_and_ask
    cluster.channels.publish_delta(*cluster.commit(RemoveTopicRecord(topic_id=topic_id(2))))
    assert (await cluster.sent(), undeleted) == ("S U1", [["u"], []])


async def test_no_pending_deletions_are_kept_for_a_kraft_broker(nursery):
    cluster = await started(nursery)
    cluster.commit(RegisterBrokerRecord(broker_id=0))
    cluster.channels.publish_delta(*cluster.commit(RemoveTopicRecord(topic_id=topic_id(2))))
    assert [len(list(cluster.channels.undeleted_replicas(cluster.image, broker_id))) for broker_id in (0, 1)] == [0, 1]


async def test_deferred_deltas_that_overflow_a_brokers_queue_are_replaced_by_a_full_metadata_update(
    nursery, monkeypatch
):
    monkeypatch.setattr(broker_channels, "QUEUED_REQUESTS_MAX", 2)
    cluster = await started(nursery, like_kafka=True)
    for _ in range(3):  # The first fills the queue, and the second overflows it.
        cluster.channels.hold_delta(*cluster.commit(SHRINK))
        cluster.channels.release_held(is_lost=False)
    assert await cluster.sent() == "U0 L2 U2"


async def test_a_late_response_to_an_earlier_request_does_not_dequeue_part_of_a_full_metadata_update(nursery):
    cluster = await started(nursery, like_kafka=True)
    cluster.is_responding = trio.Event()
    cluster.channels.publish_delta(*cluster.commit(SHRINK))
    assert await cluster.sent() == ""
    cluster.channels.publish_full(cluster.image, 6)
    cluster.is_responding.set()
    assert await cluster.sent() == "L1 U0 L2 U2"


async def test_a_full_metadata_update_replaces_a_queued_delta_that_is_not_yet_converted_to_requests(
    nursery, monkeypatch
):
    async def read_when_idle(_writer, reader, *_):
        await is_idle.wait()
        return reader(cluster.image)

    cluster, is_idle = await started(nursery), trio.Event()
    monkeypatch.setattr(RecordedMetadata, "read", read_when_idle)
    cluster.channels.publish_delta(*cluster.commit(SHRINK))
    assert await cluster.sent() == ""
    cluster.channels.publish_full(cluster.image, 6)
    is_idle.set()
    assert await cluster.sent() == "U2 U1 L2"
