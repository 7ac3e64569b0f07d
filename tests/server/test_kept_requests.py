"""A broker that returns while its full metadata waits for ZooKeeper first gets the requests up to its fencing."""

import pytest
import trio

from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.server.migration import broker_channels
from tests.core.migration.zk_sides import topic, topic_id
from tests.server.scripted_broker import SHRINK, register, started

FENCE = BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=5, fenced=1)
UNFENCE = BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=5, fenced=-1)
DEMOTE = PartitionChangeRecord(topic_id=topic_id(1), partition_id=0, leader=0, isr=[0])
FENCING, FULL = "U0 L1 U1", "U2 U1 L2"


@pytest.fixture
async def cluster(nursery):
    return await started(nursery)


def publish(cluster, *records):
    cluster.channels.publish_delta(*cluster.commit(*records))


def hold_creation(cluster):
    cluster.channels.pause_from(cluster.image.offset + 1)
    publish(cluster, *topic(3, "new"))


async def sent_after_the_pause(cluster):
    cluster.channels.pause_from(None)
    return await cluster.sent()


@pytest.mark.parametrize("further_fencings", [0, 2])
async def test_the_unanswered_requests_and_the_fencing_are_sent_once_and_no_later_change(cluster, further_fencings):
    cluster.is_responding = trio.Event()
    publish(cluster, SHRINK)
    await cluster.sent()
    publish(cluster, DEMOTE, FENCE)
    publish(cluster, RemoveTopicRecord(topic_id(2)))
    hold_creation(cluster)
    for record in UNFENCE, *[FENCE, UNFENCE] * further_fencings:
        publish(cluster, record)
        await cluster.sent()
    cluster.is_responding.set()
    assert await cluster.sent() == f"L1 U1 {FENCING}"
    assert await sent_after_the_pause(cluster) == f"S U1 {FULL}"


async def test_the_kept_requests_are_dropped_if_the_full_metadata_need_not_wait(cluster):
    publish(cluster, DEMOTE, FENCE)
    publish(cluster, UNFENCE)
    assert await cluster.sent() == FULL
    hold_creation(cluster)
    assert await cluster.sent() == ""


async def test_the_kept_requests_are_sent_if_a_pause_begins_between_the_return_and_the_full_metadata(cluster):
    publish(cluster, DEMOTE, FENCE)
    publish(cluster, UNFENCE)
    hold_creation(cluster)
    assert await cluster.sent() == FENCING


async def test_a_fencing_that_waits_for_zookeeper_reaches_the_returned_broker_only_when_it_is_released(cluster):
    hold_creation(cluster)
    publish(cluster, DEMOTE, FENCE)
    after_fencing = cluster.image.offset + 1
    publish(cluster, *topic(4, "newer"))
    publish(cluster, UNFENCE)
    assert await cluster.sent() == ""
    cluster.channels.pause_from(after_fencing)
    assert await cluster.sent() == f"L1 U1 {FENCING}"
    assert await sent_after_the_pause(cluster) == FULL


async def test_a_restarted_broker_gets_no_kept_requests(cluster):
    publish(cluster, DEMOTE, FENCE)
    hold_creation(cluster)
    publish(cluster, register(epoch=6))
    assert (await cluster.sent(), await sent_after_the_pause(cluster)) == ("", FULL)


@pytest.mark.parametrize("limit", ["QUEUED_REQUESTS_MAX", "UNSENT_PARTS_MAX"])
async def test_an_overflow_drops_the_kept_requests(cluster, monkeypatch, limit):
    monkeypatch.setattr(broker_channels, limit, 2)
    publish(cluster, DEMOTE, FENCE)
    hold_creation(cluster)
    publish(cluster, UNFENCE)
    assert (await cluster.sent(), await sent_after_the_pause(cluster)) == ("", FULL)
