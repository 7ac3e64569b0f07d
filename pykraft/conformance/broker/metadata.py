"""B-APP: how a broker applies metadata, as its clients see it."""

from __future__ import annotations

from functools import partial
from typing import Final

from pykraft.client.metadata_log import REPLICA_STATE_SINCE
from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.mutants import misreads
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.broker.topic import ALL, TIMEOUT_MS, Topic
from pykraft.conformance.case import Group, Level, expect, require
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.metadata_request import MetadataRequestData

GROUP: Final = Group[Broker]("B-APP", "applying metadata")

TOPICS: Final = 200


@GROUP.case(
    "B-APP-01", Level.MUST, "the leader of a new partition serves Metadata, Produce and Fetch for it",
    rule="When the metadata log makes a broker the leader of a new partition, the broker must show the partition in "
    "Metadata, accept Produce for it, and return the records in Fetch.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="BrokerMetadataPublisher.onMetadataUpdate",
    mutant=misreads("PartitionRecord", leader=-1), symptom="leaderId",
)  # fmt: skip
async def leader(broker: Broker) -> None:
    await broker.serving()
    topic = await Topic.create(broker)
    await topic.shown(leader_id=broker.id, leader_epoch=0, replica_nodes=[broker.id], isr_nodes=[broker.id])
    await topic.has(await topic.accepts(b"a record"), b"a record")


@GROUP.case(
    "B-APP-02", Level.MUST, "after a leader change the broker rejects Produce and fetches from the new leader",
    rule="When another replica becomes the leader, a broker must reject Produce with NOT_LEADER_OR_FOLLOWER, and fetch "
    "from the new leader with the new leader epoch, its own id, and from Fetch v15 on its broker epoch.",
    apis="Metadata v10+, Produce v3-12",
    source="ReplicaManager.applyDelta; KIP-903",
    mutant=misreads("PartitionChangeRecord"), symptom="leaderId: expected 102",
)  # fmt: skip
async def follower(broker: Broker) -> None:
    await broker.serving()
    await broker.cluster.peer()
    topic = await Topic.create(broker, PEER_ID)
    await topic.accepts()
    await topic.lead(PEER_ID, broker.id)
    await topic.shown(leader_id=PEER_ID)
    epoch = (await topic.partition()).leader_epoch  # Up to 3.5 an ISR shrink bumps the leader epoch, too.

    async def rejected() -> None:
        expect(await topic.produce(), error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER)

    await broker.eventually(rejected)

    def fetched() -> Request | None:
        return next(
            (each for each in broker.cluster.peer_journal if each.api == "Fetch" and _is_fetch_of(each, topic, epoch)),
            None,
        )

    fetch = await broker.until(fetched, f"a Fetch from the new leader at epoch {epoch}, of topic {topic.name}")
    if fetch.version >= REPLICA_STATE_SINCE:
        expect(fetch.message.replica_state, replica_id=broker.id, replica_epoch=broker.epoch)
    else:
        expect(fetch.message, replica_id=broker.id)


def _is_fetch_of(fetch: Request, topic: Topic, epoch: int) -> bool:
    return any(
        partition.current_leader_epoch >= epoch
        for each in fetch.message.topics
        if topic.id == each.topic_id or topic.name == each.topic
        for partition in each.partitions
    )


@GROUP.case(
    "B-APP-03", Level.MUST, "a re-elected leader accepts Produce and rejects Fetch with other leader epochs",
    rule="A broker that becomes the leader again must continue at the next offset, and reject a Fetch with "
    "FENCED_LEADER_EPOCH for an earlier leader epoch and UNKNOWN_LEADER_EPOCH for a later one.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="Partition.makeLeader; Partition.checkCurrentLeaderEpoch; KIP-320",
    mutant=misreads("PartitionChangeRecord", leader=PEER_ID), symptom="leaderId: expected 101",
)  # fmt: skip
async def leader_again(broker: Broker) -> None:
    await broker.serving()
    await broker.cluster.peer()
    topic = await Topic.create(broker, PEER_ID)
    first = await topic.accepts(acks=ALL)  # A record that the next leader lacks would be truncated.
    await topic.lead(PEER_ID, broker.id)
    await topic.shown(leader_id=PEER_ID)
    await topic.lead(broker.id, PEER_ID)
    await topic.shown(leader_id=broker.id, leader_epoch=2)
    offset = await topic.accepts()
    require(offset == first + 1, "offset of the next record", first + 1, offset)
    expect(await topic.fetch(leader_epoch=1), error_code=ErrorCode.FENCED_LEADER_EPOCH)
    expect(await topic.fetch(leader_epoch=3), error_code=ErrorCode.UNKNOWN_LEADER_EPOCH)


@GROUP.case(
    "B-APP-06", Level.MUST, "the broker removes a deleted topic, and a recreated topic starts at offset 0",
    rule="After a RemoveTopicRecord, a broker must respond to Metadata and Produce for the topic with "
    "UNKNOWN_TOPIC_OR_PARTITION, and a new topic of the same name must begin at offset 0.",
    apis="Metadata v10+, Produce v3-12",
    source="ReplicaManager.applyDelta; LogManager.asyncDelete",
    mutant=misreads("RemoveTopicRecord"), symptom="expected 3 UNKNOWN_TOPIC",
)  # fmt: skip
async def deleted(broker: Broker) -> None:
    await broker.serving()
    topic = await Topic.create(broker)
    await topic.accepts()
    await topic.delete()

    async def gone() -> None:
        expect(await topic.metadata(), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        expect(await topic.produce(), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

    await broker.eventually(gone)
    again = await Topic.create(broker, name=topic.name)
    await again.shown(leader_id=broker.id)
    offset = await again.accepts()
    require(offset == 0, "offset of the first record", 0, offset)


@GROUP.case(
    "B-APP-08", Level.SHOULD, "Metadata lists the unfenced brokers and no fenced broker",
    rule="A broker's Metadata responses should list exactly the brokers that are registered and unfenced.",
    apis="Metadata",
    source="KRaftMetadataCache.getAliveBrokerNodes",
    mutant=misreads("BrokerRegistrationChangeRecord", fenced=-1), symptom="got [101, 102]",
)  # fmt: skip
async def live_brokers(broker: Broker) -> None:
    async def shows(*ids: int) -> None:
        async def check() -> None:
            shown = sorted(each.node_id for each in (await broker.client.send(MetadataRequestData())).brokers)
            require(shown == sorted(ids), "MetadataResponse.brokers", sorted(ids), shown)

        await broker.eventually(check)

    await broker.serving()
    await broker.cluster.peer()
    await shows(broker.id, PEER_ID)
    await broker.cluster.fence_peer()
    await shows(broker.id)


@GROUP.case(
    "B-APP-09", Level.MUST, "Metadata has LEADER_NOT_AVAILABLE for a leaderless partition only",
    rule="A broker's Metadata responses must have leader -1 and LEADER_NOT_AVAILABLE for a partition without a leader, "
    "and no error for the other partitions.",
    apis="Metadata v10+",
    source="KRaftMetadataCache.getPartitionMetadata",
    mutant=misreads("PartitionChangeRecord"), symptom="expected 5 LEADER_NOT_AVAILABLE",
)  # fmt: skip
async def no_leader(broker: Broker) -> None:
    await broker.serving()
    await broker.cluster.peer()
    topic, other = await Topic.create_on(broker, [PEER_ID]), await Topic.create(broker)
    await topic.shown(leader_id=PEER_ID)
    await broker.cluster.fence_peer()
    await topic.shown(leader_id=-1, error_code=ErrorCode.LEADER_NOT_AVAILABLE)
    await other.shown(leader_id=broker.id, error_code=ErrorCode.NONE)


@GROUP.case(
    "B-APP-11", Level.SHOULD, "the broker keeps sending heartbeats while it applies 200 new topics",
    rule="A broker should apply the creation and the deletion of 200 topics in one batch, and keep sending heartbeats.",
    apis="Metadata",
    source="BrokerMetadataPublisher.onMetadataUpdate",
    mutant=misreads("RemoveTopicRecord"), symptom="got 200 topics",
)  # fmt: skip
async def many_topics(broker: Broker) -> None:
    names = [f"many-{number}" for number in range(TOPICS)]
    topics = [CreatableTopic(name=name, num_partitions=1, replication_factor=1) for name in names]

    async def delete() -> None:
        states = [DeleteTopicState(name=name) for name in names]
        await broker.cluster.send(DeleteTopicsRequestData(topics=states, timeout_ms=TIMEOUT_MS))

    async def shows(wanted: int) -> None:
        found = {each.name for each in (await broker.client.send(MetadataRequestData(topics=None))).topics}
        count = len(found.intersection(names))
        require(count == wanted, "MetadataResponse.topics", f"{wanted} topics", f"{count} topics")

    await broker.serving()
    begun = broker.requests.sent("BrokerHeartbeat")[-1]
    broker.at_end(delete)
    await broker.cluster.send(CreateTopicsRequestData(topics=topics))
    await broker.eventually(partial(shows, TOPICS))
    await broker.next("BrokerHeartbeat", begun)
    await delete()
    # The broker may first have to delete the logs, which must not delay the next case.
    await broker.eventually(partial(shows, 0), broker.settings.start_timeout_s)
