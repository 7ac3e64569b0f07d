"""A ZooKeeper-mode broker with scripted responses, for testing `BrokerChannels` on a virtual clock."""

from contextlib import asynccontextmanager

import trio
from trio.testing import wait_all_tasks_blocked

from pykraft.core.controller.migration_differences import DifferencePolicy
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.propagator import Propagator
from pykraft.protocol.messages import leader_and_isr_response as led
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from pykraft.server.migration import broker_channels
from pykraft.toolkit.replay.server import RecordedMetadata
from pykraft.zookeeper.port import Session, SessionState
from tests.core.migration.zk_sides import partition, topic, topic_id
from tests.server.channels import is_sending

SHRINK = PartitionChangeRecord(topic_id=topic_id(1), partition_id=0, isr=[1])


def register(epoch=5, port=5):
    ends = [BrokerEndpoint(name="PLAINTEXT", host="broker", port=port)]
    return RegisterBrokerRecord(
        broker_id=1, broker_epoch=epoch, is_migrating_zk_broker=True, fenced=False, end_points=ends
    )


class Cluster:
    """`BrokerChannels` connected to a fake broker 1, in a cluster with the topics `t` and `u`.

    The broker responds only while `is_responding` is set. `attempts` records every request, even one without a
    response. A test can set `respond` to a function that returns a custom response or raises.
    """

    def __init__(self, like_kafka):
        self.image, self.received, self.connections, self.is_responding = MetadataImage(), [], [], trio.Event()
        self.is_responding.set()
        self.leader_and_isr = led.LeaderAndIsrResponseData()
        propagator = Propagator(3000, "PLAINTEXT", DifferencePolicy(like_kafka))
        self.zookeeper = Session()
        self.zookeeper.update(SessionState.CONNECTED)
        self.channels = broker_channels.BrokerChannels(
            propagator, RecordedMetadata(self.image), connect=self.connect, zookeeper=self.zookeeper
        )
        self.attempts, self.respond = [], lambda request: None
        self.commit(register(), *topic(1, "t"), *topic(2, "u"), partition(2, 1, replicas=[0], isr=[0]))

    @asynccontextmanager
    async def connect(self, host, port, *_):
        self.connections.append((round(trio.current_time(), 3), port))
        yield self

    async def ask(self, request, version, response):
        self.attempts.append(request)
        await self.is_responding.wait()
        self.received.append(request)
        if scripted := self.respond(request):
            return scripted
        return self.leader_and_isr if response is led.LeaderAndIsrResponseData else response()

    def commit(self, *records):
        for record in records:
            self.image.apply(record, self.image.offset + 1, 1)
        return self.image, self.image.take_delta(), 6

    async def sent(self):
        """Return a summary of the requests that the broker has received since the last call, such as `S U1`.

        S is StopReplica, U is UpdateMetadata and L is LeaderAndIsr. A digit is the value of the request's `type` field.
        """
        await wait_all_tasks_blocked()
        requests, self.received = self.received, []
        return " ".join(
            f"{type(each).__name__[0]}{int(each.type) if hasattr(each, 'type') else ''}" for each in requests
        )


async def started(nursery, *, like_kafka=False):
    cluster = Cluster(like_kafka)
    await nursery.start(cluster.channels.run)
    cluster.channels.publish_full(cluster.image, 6)
    assert is_sending(cluster.channels)
    assert (await cluster.sent(), is_sending(cluster.channels)) == ("U0 L2 U2" if like_kafka else "U2 U1 L2", False)
    return cluster
