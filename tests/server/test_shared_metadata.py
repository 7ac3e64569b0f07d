"""Full metadata for many ZooKeeper-mode brokers: built and encoded once, and off the event loop if it is large."""

import math
import threading
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio
from msgspec.structs import replace

from pykraft.core.controller.migration_differences import DifferencePolicy
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration import propagator
from pykraft.core.migration.propagator import Propagator, RequestType
from pykraft.protocol.api import ApiKey, request_class
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from pykraft.server.migration import broker_channels, request_batches
from pykraft.server.migration.encoded_topics import TopicEncoder
from pykraft.toolkit.replay.server import RecordedMetadata
from tests.core.migration.zk_sides import topic, topic_id
from tests.server.channels import is_sending
from tests.support.waiting import async_until

BROKERS = 20
VERSIONS = {ApiKey.LEADER_AND_ISR: 7, ApiKey.UPDATE_METADATA: 8}
until = partial(async_until, deadline_s=60)


def register(broker_id, epoch=5):
    ends = [BrokerEndpoint(name="PLAINTEXT", host="broker", port=broker_id)]
    return RegisterBrokerRecord(
        broker_id=broker_id, broker_epoch=epoch + broker_id, is_migrating_zk_broker=True, fenced=False, end_points=ends
    )


class Cluster:
    """`BrokerChannels` connected to fake brokers, which respond to every request unless their id is in `silent`.

    `builders` lists the threads that built full metadata.
    """

    def __init__(self, monkeypatch, *, like_kafka=False):
        self.image, self.received, self.silent, self.builders = MetadataImage(), [], set(), []
        self.propagator = Propagator(3000, "PLAINTEXT", DifferencePolicy(like_kafka))
        self.channels = broker_channels.BrokerChannels(
            self.propagator, RecordedMetadata(self.image), connect=self.connect
        )
        self.commit(*map(register, range(BROKERS)), *topic(1, "t", 130), *topic(2, "u"))
        all_metadata = propagator._Batch.all_metadata

        def counted(batch):
            self.builders.append(threading.current_thread())
            return all_metadata(batch)

        monkeypatch.setattr(propagator._Batch, "all_metadata", counted)

    def commit(self, *records):
        for record in records:
            self.image.apply(record, self.image.offset + 1, 1)
        return self.image, self.image.take_delta(), 6

    @asynccontextmanager
    async def connect(self, *_):
        yield self

    async def ask(self, request, _version, response):
        self.received.append(request)
        await trio.sleep(math.inf if request.broker_epoch - 5 in self.silent else 0)
        return response()

    async def settle(self):
        await until(lambda: not is_sending(self.channels))

    def full_updates(self):
        updates = [each for each in self.received if each.API_KEY == ApiKey.UPDATE_METADATA]
        return [each for each in updates if each.type == RequestType.FULL]


@pytest.fixture
def large(monkeypatch):
    monkeypatch.setattr(request_batches, "SMALL_BATCH_PARTITIONS_MAX", 100)


@pytest.mark.parametrize("like_kafka", [False, True])
async def test_all_brokers_get_the_same_encoded_topics(nursery, monkeypatch, like_kafka):
    cluster = Cluster(monkeypatch, like_kafka=like_kafka)
    await nursery.start(cluster.channels.run)
    cluster.channels.publish_full(cluster.image, 6)
    await cluster.settle()
    updates = cluster.full_updates()
    assert sorted(each.broker_epoch for each in updates) == [5 + each for each in range(BROKERS)]
    assert (cluster.builders, len({id(each.encoded.array) for each in updates})) == ([threading.current_thread()], 1)


@pytest.mark.usefixtures("large")
@pytest.mark.parametrize("like_kafka", [False, True])
async def test_large_metadata_is_built_in_a_thread_and_shared_by_brokers_that_register_together(
    nursery, monkeypatch, like_kafka
):
    cluster = Cluster(monkeypatch, like_kafka=like_kafka)
    await nursery.start(cluster.channels.run)
    cluster.channels.publish_full(cluster.image, 6)
    await cluster.settle()
    cluster.channels.publish_delta(*cluster.commit(register(0, 50), register(1, 50)))
    await cluster.settle()
    assert [each is threading.current_thread() for each in cluster.builders] == [False, False]


@pytest.mark.usefixtures("large")
@pytest.mark.parametrize(("unsent_max", "leaders"), [(2, [0, 0, 0, 1, 1]), (1, [0, 0, 0, 1, 1, 1])])
async def test_a_change_committed_while_full_metadata_is_being_built_still_reaches_the_broker(
    nursery, monkeypatch, unsent_max, leaders
):
    monkeypatch.setattr(broker_channels, "UNSENT_PARTS_MAX", unsent_max)
    cluster, is_changed, full = Cluster(monkeypatch), threading.Event(), Propagator.full
    monkeypatch.setattr(Propagator, "full", lambda *arguments: is_changed.wait(60) and full(*arguments))
    await nursery.start(cluster.channels.run)
    cluster.channels.publish_full(cluster.image, 6)
    await until(lambda: cluster.channels._unsent)
    cluster.channels.publish_delta(*cluster.commit(PartitionChangeRecord(0, topic_id(1), leader=1)))
    is_changed.set()
    await cluster.settle()
    to_broker_0 = [each for each in cluster.received if each.broker_epoch == 5]
    assert [each.topic_states[0].partition_states[0].leader for each in to_broker_0] == leaders


@pytest.mark.usefixtures("large")
async def test_unresponsive_brokers_occupy_the_limited_slots_for_large_requests_only_until_a_timeout(
    nursery, monkeypatch
):
    monkeypatch.setattr(broker_channels, "LARGE_REQUEST_TURN_MS", 60_000)
    cluster = Cluster(monkeypatch)
    cluster.silent = set(range(BROKERS))
    await nursery.start(cluster.channels.run)
    cluster.channels.publish_full(cluster.image, 6)
    await until(lambda: cluster.received)
    await trio.testing.wait_all_tasks_blocked()
    assert len(cluster.received) == broker_channels.LARGE_REQUESTS_MAX
    cluster.channels.stop_all()
    cluster.received.clear()
    monkeypatch.setattr(broker_channels, "LARGE_REQUEST_TURN_MS", 1)
    cluster.channels.publish_full(cluster.image, 7)
    await until(lambda: len(cluster.received) == BROKERS)


@pytest.mark.parametrize("broker_id", [0, 2], ids=["with replicas", "without"])
def test_pre_encoding_the_topics_does_not_change_the_bytes_of_a_request(monkeypatch, broker_id):
    cluster, encoder = Cluster(monkeypatch), TopicEncoder()
    requests = cluster.propagator.full(cluster.image, [1, broker_id], 6)
    for request in (*requests[1], *requests[broker_id]):
        prepared, version = encoder.prepare(request), VERSIONS[request.API_KEY]
        assert isinstance(prepared, request_class(request.API_KEY))
        for change in {}, {"type": RequestType.UNKNOWN}, {"topic_states": request.topic_states[:1]}:
            assert replace(prepared, **change).encode(version) == replace(request, **change).encode(version)
