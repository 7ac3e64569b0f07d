"""Tests of the controller's requests to ZooKeeper-mode brokers over real sockets: content, order and reconnection."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.propagator import Propagator, RequestType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.frame import decode_request, encode_response
from pykraft.protocol.messages.leader_and_isr_response import LeaderAndIsrResponseData
from pykraft.protocol.messages.stop_replica_response import StopReplicaResponseData
from pykraft.protocol.messages.update_metadata_response import UpdateMetadataResponseData
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.server.migration import broker_channels
from pykraft.server.migration.broker_channels import BrokerChannels
from pykraft.toolkit.replay.server import RecordedMetadata
from tests.server.channels import is_sending
from tests.support.waiting import async_until

TOPIC = bytes(15) + b"\x21"
ANSWERS: dict[ApiKey, type[Any]] = {
    ApiKey.LEADER_AND_ISR: LeaderAndIsrResponseData,
    ApiKey.UPDATE_METADATA: UpdateMetadataResponseData,
    ApiKey.STOP_REPLICA: StopReplicaResponseData,
}


class Broker:
    """A fake ZooKeeper-mode broker that records control requests in `received` and responds to them.

    It closes the connection instead if `silent` is set, or once it has recorded `silent_after` requests. `received`
    omits the incremental UpdateMetadata that follows a FULL one to deliver topic ids; `test_broker_recovery.py` checks
    that request.
    """

    def __init__(self) -> None:
        self.received: list[tuple[ApiKey, Any]] = []
        self.versions: dict[ApiKey, int] = {}
        self.silent = False
        self.silent_after: int | None = None
        self.refused = 0
        self.changed = trio.Event()
        self.port = 0
        self._awaits_topic_ids = False

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        self.port = listeners[0].socket.getsockname()[1]
        await trio.serve_listeners(self._serve, listeners, task_status=task_status)  # type: ignore[arg-type]  # ours reports nothing

    async def _serve(self, stream: trio.SocketStream) -> None:
        buffer = bytearray()
        async with stream:
            async for chunk in stream:
                buffer += chunk
                while len(buffer) >= 4 and len(buffer) >= 4 + (size := int.from_bytes(buffer[:4], "big")):
                    frame, buffer = bytes(buffer[4 : 4 + size]), buffer[4 + size :]
                    if self.silent or (self.silent_after is not None and len(self.received) >= self.silent_after):
                        self.refused += 1
                        self._notify()
                        return
                    header, _, body = decode_request(frame)
                    key = ApiKey(header.request_api_key)
                    response = encode_response(key, header.request_api_version, header.correlation_id, ANSWERS[key]())
                    await stream.send_all(len(response).to_bytes(4, "big") + response)
                    if not (self._awaits_topic_ids and getattr(body, "type", None) == RequestType.INCREMENTAL):
                        self.received.append((key, body))
                    is_full = key is ApiKey.UPDATE_METADATA and body.type == RequestType.FULL
                    self._awaits_topic_ids = is_full and bool(body.topic_states)
                    self.versions[key] = header.request_api_version
                    self._notify()

    def _notify(self) -> None:
        self.changed.set()
        self.changed = trio.Event()

    async def wait_for(self, condition: Callable[[], bool]) -> None:
        with trio.fail_after(30):
            while not condition():
                await self.changed.wait()


class Cluster:
    def __init__(self, broker: Broker) -> None:
        self.broker = broker
        self.image = MetadataImage()
        self.channels = BrokerChannels(Propagator(3000, "PLAINTEXT"), RecordedMetadata(self.image))

    def apply(self, *records: Any) -> None:
        for record in records:
            self.image.apply(record, self.image.offset + 1, 3)

    def register(self, epoch: int, *ends: BrokerEndpoint, broker_id: int = 1, zk: bool = True) -> None:
        self.apply(
            RegisterBrokerRecord(
                broker_id=broker_id,
                is_migrating_zk_broker=zk,
                broker_epoch=epoch,
                fenced=False,
                end_points=list(ends) or [BrokerEndpoint(name="PLAINTEXT", host="127.0.0.1", port=self.broker.port)],
            )
        )

    def publish(self, *records: Any) -> None:
        self.apply(*records)
        delta = self.image.take_delta()
        assert delta is not None
        self.channels.publish_delta(self.image, delta, 6)

    async def settle(self) -> None:
        """Wait until the controller has read all responses. Until then, a request that the broker has stays queued."""
        await async_until(lambda: not is_sending(self.channels), deadline_s=30)


@asynccontextmanager
async def running() -> AsyncIterator[Cluster]:
    async with trio.open_nursery() as nursery:
        broker = Broker()
        await nursery.start(broker.run)
        cluster = Cluster(broker)
        await nursery.start(cluster.channels.run)
        cluster.register(epoch=10)
        cluster.apply(
            TopicRecord(name="t", topic_id=TOPIC),
            PartitionRecord(partition_id=0, topic_id=TOPIC, replicas=[1], isr=[1], leader=1, leader_epoch=0),
        )
        cluster.image.take_delta()
        yield cluster
        nursery.cancel_scope.cancel()


def shrink() -> PartitionChangeRecord:
    return PartitionChangeRecord(partition_id=0, topic_id=TOPIC, leader=1)


async def test_c6_a_broker_gets_full_metadata_first_and_then_each_change() -> None:
    async with running() as cluster:
        cluster.channels.publish_full(cluster.image, 6)
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 2)
        assert [key for key, _ in cluster.broker.received] == [ApiKey.UPDATE_METADATA, ApiKey.LEADER_AND_ISR]
        assert [body.type for _, body in cluster.broker.received] == [RequestType.FULL, RequestType.FULL]
        cluster.publish(shrink())
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 4)
        key, body = cluster.broker.received[2]
        assert (key, body.broker_epoch, body.topic_states[0].partition_states[0].leader_epoch) == (
            ApiKey.LEADER_AND_ISR,
            10,
            1,
        )


async def test_full_metadata_of_a_superseded_controller_epoch_is_never_sent(monkeypatch):
    read = RecordedMetadata.read
    claims = [7]

    async def read_then_claim(self, *arguments):
        result = await read(self, *arguments)
        if claims:
            cluster.channels.publish_full(cluster.image, claims.pop())
        return result

    monkeypatch.setattr(RecordedMetadata, "read", read_then_claim)
    async with running() as cluster:
        cluster.channels.publish_full(cluster.image, 6)
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 2)
        assert [body.controller_epoch for _, body in cluster.broker.received] == [7, 7]


async def test_a_broker_that_is_published_while_the_controller_stops_gets_no_channel():
    """The writer finishes an append after its cancellation, so it can publish in any turn of the channels' end."""
    cluster = Cluster(Broker())
    async with trio.open_nursery() as nursery:
        await nursery.start(cluster.channels.run)
        nursery.cancel_scope.cancel()
        for turn in range(10):
            cluster.register(epoch=turn, broker_id=turn)
            cluster.publish()
            await trio.lowlevel.cancel_shielded_checkpoint()
        with trio.CancelScope(shield=True):
            await wait_all_tasks_blocked()
        assert not nursery.child_tasks
    cluster.register(epoch=10, broker_id=10)
    cluster.publish()


async def test_an_unanswered_request_is_sent_again_on_a_new_connection() -> None:
    async with running() as cluster:
        cluster.channels.publish_full(cluster.image, 6)
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 2)
        cluster.broker.silent = True
        cluster.publish(shrink())
        await cluster.broker.wait_for(lambda: cluster.broker.refused > 0)
        cluster.broker.silent = False
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 4)
        assert [key for key, _ in cluster.broker.received[2:]] == [ApiKey.LEADER_AND_ISR, ApiKey.UPDATE_METADATA]


async def test_an_overflowing_queue_is_replaced_by_full_metadata(monkeypatch: pytest.MonkeyPatch, caplog) -> None:
    caplog.set_level("INFO", "pykraft")
    monkeypatch.setattr(broker_channels, "QUEUED_REQUESTS_MAX", 10)
    async with running() as cluster:
        cluster.channels.publish_full(cluster.image, 6)
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 2)
        await cluster.settle()
        cluster.broker.silent = True
        for _ in range(50):
            cluster.publish(shrink())
        with trio.fail_after(30):
            while "Broker 1 is too far behind" not in caplog.text:
                await trio.lowlevel.checkpoint()
        assert len(cluster.channels._channels[1].queue) in (0, 2), "nothing yet, or everything"
        cluster.broker.silent = False
        await cluster.broker.wait_for(
            lambda: [b.type for _, b in cluster.broker.received[2:]] == [RequestType.FULL, RequestType.FULL]
        )
        assert cluster.broker.received[3][1].topic_states[0].partition_states[0].leader_epoch == 50


async def test_c42_a_fenced_broker_has_no_channel_and_gets_full_metadata_on_registering_again() -> None:
    async with running() as cluster:
        cluster.channels.publish_full(cluster.image, 6)
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 2)
        cluster.publish(BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=10, fenced=1))
        assert cluster.channels._channels == {}
        cluster.register(epoch=11)
        cluster.publish()
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 4)
        assert [(body.broker_epoch, body.type) for _, body in cluster.broker.received[2:]] == [
            (11, RequestType.FULL)
        ] * 2


async def test_c13_only_unfenced_brokers_in_zookeeper_mode_have_a_channel() -> None:
    """Kafka tests this in MigrationPropagatorTest.testCalculateBrokerChanges (KAFKA-14918)."""
    async with running() as cluster:
        cluster.register(20, broker_id=2, zk=False)
        cluster.register(30, broker_id=3)
        cluster.apply(BrokerRegistrationChangeRecord(broker_id=3, broker_epoch=30, fenced=1))
        cluster.channels.publish_full(cluster.image, 6)
        assert cluster.channels._channels.keys() == {1}
        cluster.publish(BrokerRegistrationChangeRecord(broker_id=3, broker_epoch=30, fenced=-1))
        assert cluster.channels._channels.keys() == {1, 3}
        cluster.register(40, broker_id=1, zk=False)
        cluster.publish()
        assert cluster.channels._channels.keys() == {3}, "a broker that came back in KRaft mode reads the log"
        cluster.register(50, broker_id=1)
        cluster.publish()
        assert cluster.channels._channels.keys() == {1, 3}, "and one that went back to ZooKeeper mode does not"


async def test_c18_requests_to_brokers_use_api_versions_that_support_the_kraft_controller_flag() -> None:
    """KAFKA-15007: from 3.4-IV0 on, brokers accept the newest versions, and only those have isKRaftController."""
    async with running() as cluster:
        cluster.channels.publish_full(cluster.image, 6)
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 2)
        cluster.publish(RemoveTopicRecord(topic_id=TOPIC))
        await cluster.broker.wait_for(lambda: len(cluster.broker.versions) == 3)
        assert cluster.broker.versions == {
            ApiKey.LEADER_AND_ISR: 7,
            ApiKey.UPDATE_METADATA: 8,
            ApiKey.STOP_REPLICA: 4,
        }
        assert all(body.is_kraft_controller for _, body in cluster.broker.received)


async def test_c59_brokers_are_reached_on_their_inter_broker_listener(caplog: pytest.LogCaptureFixture) -> None:
    """KAFKA-15670: a listener with another security protocol gets no connection, and an error is logged."""
    async with running() as cluster:
        client = BrokerEndpoint(name="CLIENT", host="127.0.0.1", port=1)
        inter_broker = BrokerEndpoint(name="PLAINTEXT", host="127.0.0.1", port=cluster.broker.port)
        cluster.register(11, client, inter_broker)
        cluster.channels.publish_full(cluster.image, 6)
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 2)
        assert caplog.text == ""
        for ends in ([client], [BrokerEndpoint(name="PLAINTEXT", host="127.0.0.1", port=1, security_protocol=3)]):
            cluster.register(12, *ends)
            caplog.clear()
            cluster.publish()
            assert cluster.channels._channels == {}
            assert "Broker 1 has no listener PLAINTEXT with PLAINTEXT" in caplog.text


@pytest.mark.parametrize("away", ["fenced", "silent", "overflow"])
async def test_c41_c42_a_returning_broker_gets_missed_deletions_first(
    away: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Deletions must be sent explicitly, because brokers before 3.6.1 keep a topic that a FULL request omits."""
    async with running() as cluster:
        broker = cluster.broker
        cluster.channels.publish_full(cluster.image, 6)
        await broker.wait_for(lambda: len(broker.received) == 2)
        if away == "fenced":
            cluster.publish(BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=10, fenced=1))
        broker.silent = True
        if away == "overflow":
            monkeypatch.setattr(broker_channels, "QUEUED_REQUESTS_MAX", 1)
        again = bytes(15) + b"\x22"
        created = PartitionRecord(partition_id=0, topic_id=again, replicas=[1], isr=[1], leader=1, leader_epoch=0)
        cluster.publish(RemoveTopicRecord(topic_id=TOPIC))
        cluster.publish(TopicRecord(name="t", topic_id=again), created)
        if away == "silent":
            await broker.wait_for(lambda: broker.refused > 0)
        cluster.register(epoch=11)
        cluster.publish()
        broker.silent = False
        await broker.wait_for(lambda: len(broker.received) == 6)
        assert [key for key, _ in broker.received[2:]] == [
            ApiKey.STOP_REPLICA,
            ApiKey.UPDATE_METADATA,
            ApiKey.UPDATE_METADATA,
            ApiKey.LEADER_AND_ISR,
        ]
        stop, unlearn, *everything = (body for _, body in broker.received[2:])
        (stopped,) = stop.topic_states[0].partition_states
        assert (stopped.leader_epoch, stopped.delete_partition, stop.broker_epoch) == (-2, True, 11)
        (unlearnt,) = unlearn.topic_states
        assert (unlearnt.topic_id, unlearnt.partition_states[0].leader) == (TOPIC, -2)
        assert [[topic.topic_id for topic in each.topic_states] for each in everything] == [[again], [again]]

        cluster.register(epoch=12)
        cluster.publish()
        await broker.wait_for(lambda: len(broker.received) == 8)
        assert [body.type for _, body in broker.received[6:]] == [RequestType.FULL, RequestType.FULL], "it has answered"


async def test_an_acknowledged_stop_replica_is_not_resent_after_the_topic_is_recreated() -> None:
    """StopReplica identifies a topic only by name, so resending the request would delete the recreated topic."""
    async with running() as cluster:
        broker = cluster.broker
        cluster.channels.publish_full(cluster.image, 6)
        await broker.wait_for(lambda: len(broker.received) == 2)
        again = bytes(15) + b"\x22"
        created = PartitionRecord(partition_id=0, topic_id=again, replicas=[1], isr=[1], leader=1, leader_epoch=0)
        broker.silent_after = 5
        cluster.publish(RemoveTopicRecord(topic_id=TOPIC))
        cluster.publish(TopicRecord(name="t", topic_id=again), created)
        await broker.wait_for(lambda: broker.refused > 0)
        assert [key for key, _ in broker.received[2:]] == [
            ApiKey.STOP_REPLICA,
            ApiKey.UPDATE_METADATA,
            ApiKey.LEADER_AND_ISR,
        ]
        broker.silent_after = None
        cluster.register(epoch=11)
        cluster.publish()
        await broker.wait_for(lambda: len(broker.received) == 7)
        assert [key for key, _ in broker.received[5:]] == [ApiKey.UPDATE_METADATA, ApiKey.LEADER_AND_ISR]


async def test_a_brokers_missed_deletions_are_discarded_when_it_registers_in_kraft_mode() -> None:
    async with running() as cluster:
        broker = cluster.broker
        cluster.channels.publish_full(cluster.image, 6)
        await broker.wait_for(lambda: len(broker.received) == 2)
        cluster.publish(BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=10, fenced=1))
        cluster.publish(RemoveTopicRecord(topic_id=TOPIC))
        for epoch, zk in ((20, False), (30, True)):
            cluster.register(epoch, zk=zk)
            cluster.publish()
        await broker.wait_for(lambda: len(broker.received) == 4)
        assert [key for key, _ in broker.received[2:]] == [ApiKey.UPDATE_METADATA, ApiKey.LEADER_AND_ISR]


async def test_a_returning_broker_gets_only_the_newest_topic_deletions_if_it_missed_too_many(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(broker_channels, "MISSED_DELETIONS_MAX", 2)
    async with running() as cluster:
        cluster.channels.publish_full(cluster.image, 6)
        cluster.publish(BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=10, fenced=1))
        for number in range(5):
            topic = bytes(15) + bytes([0x40 + number])
            made = PartitionRecord(partition_id=0, topic_id=topic, replicas=[1], isr=[1], leader=1, leader_epoch=0)
            cluster.publish(TopicRecord(name=f"t{number}", topic_id=topic), made)
            cluster.publish(RemoveTopicRecord(topic_id=topic))
        cluster.register(epoch=11)
        cluster.publish()
        received = cluster.broker.received
        await cluster.broker.wait_for(lambda: bool(received) and received[-1][0] is ApiKey.LEADER_AND_ISR)
        stop = next(body for key, body in received if key is ApiKey.STOP_REPLICA)
        assert [topic.topic_name for topic in stop.topic_states] == ["t3", "t4"]


async def test_a_large_change_is_sent_in_parts_but_a_new_topic_is_not_split(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broker_channels, "PARTITIONS_PER_STEP_MAX", 3)
    async with running() as cluster:
        cluster.channels.publish_full(cluster.image, 6)
        await cluster.broker.wait_for(lambda: len(cluster.broker.received) == 2)
        other = bytes(15) + b"\x09"
        cluster.publish(
            TopicRecord(name="u", topic_id=other),
            *(
                PartitionRecord(partition_id=number, topic_id=other, replicas=[1], isr=[1], leader=1, leader_epoch=0)
                for number in range(8)
            ),
            shrink(),
        )
        cluster.publish(*(PartitionChangeRecord(topic_id=other, partition_id=number, leader=1) for number in range(8)))

        def sent(key: ApiKey) -> list[tuple[str, int]]:
            return [
                (topic.topic_name, partition.partition_index)
                for found, body in cluster.broker.received[2:]
                if found is key
                for topic in body.topic_states
                for partition in topic.partition_states
            ]

        wanted = [*(("u", number) for number in range(8)), ("t", 0), *(("u", number) for number in range(8))]
        await cluster.broker.wait_for(lambda: len(sent(ApiKey.UPDATE_METADATA)) == len(wanted))
        assert sent(ApiKey.LEADER_AND_ISR) == sent(ApiKey.UPDATE_METADATA) == wanted
        assert [len(body.topic_states[0].partition_states) for _, body in cluster.broker.received[2::2]] == [
            8,
            1,
            3,
            3,
            2,
        ]


@pytest.mark.parametrize(
    ("event", "gets_kept_requests"),
    [("none", True), ("resignation", False), ("new leadership", False), ("too many changes", False)],
)
async def test_a_returning_broker_gets_the_requests_up_to_its_fencing_only_if_they_are_not_superseded(
    monkeypatch, event, gets_kept_requests
):
    async with running() as cluster:
        channels, received = cluster.channels, cluster.broker.received
        channels.publish_full(cluster.image, 6)
        await cluster.broker.wait_for(lambda: len(received) == 2)
        await cluster.settle()
        cluster.publish(
            PartitionChangeRecord(partition_id=0, topic_id=TOPIC, leader=-1),
            BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=10, fenced=1),
        )
        await wait_all_tasks_blocked()
        if event == "resignation":
            channels.stop_all()
        elif event == "new leadership":
            channels.publish_full(cluster.image, 7)
        elif event == "too many changes":
            with monkeypatch.context() as patch:
                patch.setattr(broker_channels, "UNSENT_PARTS_MAX", -1)
                cluster.publish(PartitionChangeRecord(partition_id=0, topic_id=TOPIC, isr=[1]))
        channels.pause_from(cluster.image.offset + 1)
        cluster.publish(BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=10, fenced=-1))
        if gets_kept_requests:
            await cluster.broker.wait_for(lambda: len(received) > 2)
        await wait_all_tasks_blocked(0.05)
        channels.pause_from(None)
        await cluster.broker.wait_for(lambda: len(received) > 2)
        _, first = received[2]
        assert (first.type != RequestType.FULL) == gets_kept_requests
