"""B-APP: how a broker applies metadata, as its clients see it."""

from collections.abc import Sequence
from functools import partial
from typing import Any, Final

from pykraft.client.metadata_log import REPLICA_STATE_SINCE
from pykraft.conformance.broker.cluster import PEER_ID, SECOND_PEER_ID, TIMEOUT_MS
from pykraft.conformance.broker.feed import Feed
from pykraft.conformance.broker.lost_roles import BY_THE_CONTROLLER, check_cells
from pykraft.conformance.broker.mutants import misreads
from pykraft.conformance.broker.records import instead_of
from pykraft.conformance.broker.target import NODE_ID, Broker
from pykraft.conformance.broker.topic import ALL, Topic, by_topic, delete_topics, elect, served, split
from pykraft.conformance.case import Group, Level, defect, expect, if_possible, on, require
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.record_frame import encode_record

GROUP: Final = Group[Broker]("B-APP", "applying metadata")

TOPICS: Final = 200


@GROUP.case(
    "B-APP-01",
    Level.MUST,
    "the leader of a new partition serves Metadata, Produce and Fetch for it",
    rule="When the metadata log makes a broker the leader of a new partition, the broker must show the partition in "
    "Metadata, accept Produce for it, and return the records in Fetch.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="BrokerMetadataPublisher.onMetadataUpdate",
    mutant=misreads("PartitionRecord", leader=-1),
    symptom="leaderId",
)
async def leader(broker: Broker) -> None:
    await broker.serving()
    partitions = await Topic.create_several(broker, [[broker.id, PEER_ID]] * 2, [[broker.id]] * 2)
    for partition in partitions:
        await expect_new_leader(partition)
    await expect_new_leader(added := await partitions[-1].add_partition())
    await added.expect_in_each_produce_version(ErrorCode.NONE)
    for entry in await added.all_metadata():
        expect(added.entry_in(entry), leader_id=broker.id)
    expected = (await added.fetch()).records
    for response in await added.fetch_in_each_version():
        expect(response, error_code=ErrorCode.NONE, records=expected)
    await broker.cluster.fence_peer()
    await expect_new_leader(await Topic.create_on(broker, [PEER_ID, broker.id]))  # It is not the preferred leader.


async def expect_new_leader(partition: Topic) -> None:
    """Check that the broker's Metadata for a new partition matches the controller, and that it serves from offset 0.

    Raises FailedError.
    """

    async def check_metadata() -> None:
        state, found = await partition.state(), await partition.partition()
        expect(found, leader_id=partition.broker.id, leader_epoch=state.leader_epoch, error_code=ErrorCode.NONE)
        expect(found, replica_nodes=list(state.replicas), isr_nodes=sorted(state.isr))

    await partition.broker.eventually(check_metadata)
    await partition.continues_at(0)
    await partition.expect_serving()
    await partition.has(0, b"value")


@GROUP.case(
    "B-APP-02",
    Level.MUST,
    "after a leader change the broker rejects Produce and fetches from the new leader",
    rule="When another replica becomes the leader, a broker must reject Produce with NOT_LEADER_OR_FOLLOWER, and fetch "
    "from the new leader with the new leader epoch, its own id, and from Fetch v15 on its broker epoch.",
    apis="Metadata v10+, Produce v3-12",
    source="ReplicaManager.applyDelta; KIP-903",
    mutant=misreads("PartitionChangeRecord"),
    symptom="leaderId: expected 102",
)
async def follower(broker: Broker) -> None:
    kept, moved = split(await served(broker, [PEER_ID, SECOND_PEER_ID], [SECOND_PEER_ID, PEER_ID]))
    for leader_id in (PEER_ID, SECOND_PEER_ID, broker.id, PEER_ID):
        await elect(moved, leader_id)
        if leader_id == broker.id:
            await broker.cluster.restart_peer()  # The next leader is a new incarnation.
            continue
        for partition in moved:
            await broker.eventually(partial(expect_fetch, partition, leader_id))
            await partition.expect_produce(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    await moved[-1].expect_in_each_produce_version(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    for partition in kept:
        await partition.accepts()


async def expect_fetch(partition: Topic, leader_id: int, epoch: int | None = None) -> None:
    """Raises FailedError unless the broker has fetched from a peer in a leader epoch, by default the current one."""
    broker, epoch = partition.broker, (await partition.state()).leader_epoch if epoch is None else epoch
    fetches = [
        request
        for request in broker.requests_to_peer(leader_id)
        if any(entry.current_leader_epoch == epoch for entry in partition.fetched_in(request))
    ]
    require(fetches, f"requests to the new leader {leader_id}", f"a Fetch of {partition} at epoch {epoch}", "none")
    for fetch in fetches:
        if fetch.version >= REPLICA_STATE_SINCE:
            expect(fetch.message.replica_state, replica_id=broker.id, replica_epoch=broker.epoch)
        else:
            expect(fetch.message, replica_id=broker.id)


def _never_leads_again(record: Any, version: int) -> bytes:
    if record.leader == NODE_ID:
        record.leader = PEER_ID
    return encode_record(record, version)


@GROUP.case(
    "B-APP-03",
    Level.MUST,
    "a re-elected leader accepts Produce and rejects Fetch with other leader epochs",
    rule="A broker that becomes the leader again must continue at the next offset, and reject a Fetch with "
    "FENCED_LEADER_EPOCH for an earlier leader epoch and UNKNOWN_LEADER_EPOCH for a later one.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="Partition.makeLeader; Partition.checkCurrentLeaderEpoch; KIP-320",
    mutant=on("Fetch", change=instead_of("PartitionChangeRecord", _never_leads_again)),
    symptom="leaderId: expected 101",
)
async def leader_again(broker: Broker) -> None:
    _, moved = split(await served(broker, [PEER_ID], [PEER_ID]))
    for _round in range(2):
        for partition in moved:
            await partition.accepts(acks=ALL)  # A record that the next leader lacks would be truncated.
        await elect(moved, PEER_ID)
        ends = [await _append_at_peer(partition) for partition in moved]
        await elect(moved, broker.id)
        for partition, end in zip(moved, ends, strict=True):
            await partition.continues_at(end)
            await _expect_epoch_checks(partition)


async def _append_at_peer(partition: Topic) -> int:
    """Append a record to a partition that the peer broker leads. Return the end offset once it is committed."""
    broker = partition.broker
    replicas = (await broker.cluster.peer()).replicas
    replica = replicas.partitions[TopicPartition(partition.id, partition.index)]
    await broker.until(lambda: replica.is_leader or None, f"the peer as the leader of {partition}")
    end = replicas.append_records(replica, [(None, b"of the other leader")])
    await broker.until(partial(replica.commit_result, end), f"the replication of {partition}")
    return end


async def _expect_epoch_checks(partition: Topic) -> None:
    epoch = (await partition.state()).leader_epoch
    errors = dict.fromkeys(range(epoch), ErrorCode.FENCED_LEADER_EPOCH)
    errors |= dict.fromkeys([epoch + 1, epoch + 100], ErrorCode.UNKNOWN_LEADER_EPOCH)
    expect(await partition.fetch(leader_epoch=epoch), error_code=ErrorCode.NONE)
    for sent, error in errors.items():
        for response in await partition.fetch(0, sent, PEER_ID), *await partition.fetch_in_each_version(sent):
            expect(response, error_code=error)


@GROUP.case(
    "B-APP-06",
    Level.MUST,
    "the broker removes a deleted topic, and a recreated topic starts at offset 0",
    rule="After a RemoveTopicRecord, a broker must respond to Metadata and Produce for the topic with "
    "UNKNOWN_TOPIC_OR_PARTITION, and a new topic of the same name must begin at offset 0.",
    apis="Metadata v10+, Produce v3-12",
    source="ReplicaManager.applyDelta; LogManager.asyncDelete",
    mutant=misreads("RemoveTopicRecord"),
    symptom="expected 3 UNKNOWN_TOPIC",
)
async def deleted(broker: Broker) -> None:
    partitions = await deleted_and_recreated(broker)
    feed = await Feed.of_serving(broker)
    feed.is_frozen = True  # One response has the deletion and the creation.
    await delete_topics(partitions)
    again = await _recreate(partitions)
    feed.is_frozen = False
    # Kafka's broker shows a change in Metadata before its replicas have it, but applies changes one after another.
    await again[0].shown()
    await (await Topic.create(broker)).shown()
    await _expect_empty(again)


async def deleted_and_recreated(broker: Broker) -> list[Topic]:
    """Delete topics that the broker leads, follows or does not host, and check that they are gone.

    Recreates the topics that it hosted, and returns their partitions.
    """
    partitions = await served(broker, [], [PEER_ID])
    if partitions[1:]:
        with if_possible("a partition that the broker follows"):
            await elect(partitions[-1:], PEER_ID)
    elsewhere, kept = await Topic.create_several(broker, [[PEER_ID]], [[broker.id]])
    end = await kept.accepts() + 1
    await delete_topics([*partitions, elsewhere])
    await expect_deleted([*partitions, elsewhere])
    await kept.continues_at(end)
    again = await _recreate(partitions)
    await _expect_empty(again)
    return again


async def expect_deleted(partitions: Sequence[Topic]) -> None:
    """Wait until Metadata and Produce no longer know some partitions. Raises FailedError."""
    broker, unknown = partitions[0].broker, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    for partition in partitions:
        await broker.eventually(partition.expect_unknown)
        await broker.eventually(partial(partition.expect_produce, unknown))
    await partitions[0].expect_in_each_produce_version(unknown)
    for entry in await partitions[0].all_metadata():
        expect(entry, error_code=unknown)


async def _recreate(partitions: Sequence[Topic]) -> list[Topic]:
    broker, topics = partitions[0].broker, by_topic(partitions)
    return await Topic.create_several(
        broker, *([[broker.id]] * len(same) for same in topics), names=[same[0].name for same in topics]
    )


async def _expect_empty(partitions: Sequence[Topic]) -> None:
    for partition in partitions:
        await partition.shown(leader_id=partition.broker.id)
        await partition.continues_at(0)


@GROUP.case(
    "B-APP-08",
    Level.SHOULD,
    "Metadata lists the unfenced brokers and no fenced broker",
    rule="A broker's Metadata responses should list exactly the brokers that are registered and unfenced.",
    apis="Metadata",
    source="KRaftMetadataCache.getAliveBrokerNodes",
    mutant=misreads("BrokerRegistrationChangeRecord", fenced=-1),
    symptom="got [101, 102]",
)
async def live_brokers(broker: Broker) -> None:
    async def shows(*ids: int) -> None:
        async def check() -> None:
            shown = sorted(each.node_id for each in (await broker.client.send(MetadataRequestData())).brokers)
            require(shown == sorted(ids), "MetadataResponse.brokers", sorted(ids), shown)

        await broker.eventually(check)

    await broker.serving()
    await broker.cluster.peer()
    registered = await broker.controller.read(lambda image: set(image.brokers))
    await shows(*registered)
    await broker.cluster.fence_peer()
    await shows(*registered - {PEER_ID})


@GROUP.case(
    "B-APP-09",
    Level.MUST,
    "Metadata has LEADER_NOT_AVAILABLE for a leaderless partition only",
    rule="A broker's Metadata responses must have leader -1 and LEADER_NOT_AVAILABLE for a partition without a leader, "
    "and no error for the other partitions.",
    apis="Metadata v10+",
    source="KRaftMetadataCache.getPartitionMetadata",
    mutant=misreads("PartitionChangeRecord"),
    symptom="expected 5 LEADER_NOT_AVAILABLE",
)
async def no_leader(broker: Broker) -> None:
    await broker.serving()
    partitions = await Topic.create_several(
        broker, [[broker.id], [PEER_ID], [SECOND_PEER_ID], [PEER_ID]], [[PEER_ID, broker.id]], [[PEER_ID]]
    )
    await partitions[-1].shown(leader_id=PEER_ID)
    await broker.cluster.fence_peer()
    await partitions[3].reassign([PEER_ID, broker.id])  # A live replica that is not in the ISR.
    await partitions[-1].shown(leader_id=-1, error_code=ErrorCode.LEADER_NOT_AVAILABLE)
    await partitions[3].shown(replica_nodes=[PEER_ID, broker.id])
    for topic in by_topic(partitions):
        entries = await topic[0].all_metadata()
        for partition in topic:
            leader_id = (await partition.state()).leader
            error = ErrorCode.LEADER_NOT_AVAILABLE if leader_id < 0 else ErrorCode.NONE
            for entry in entries:
                expect(partition.entry_in(entry), leader_id=leader_id, error_code=error)
    await broker.cluster.unfence_peer()
    await partitions[-1].shown(leader_id=PEER_ID, error_code=ErrorCode.NONE)


GROUP.case(
    "B-APP-12",
    Level.MUST,
    "a former leader refuses Fetch, and Produce after a reassignment",
    rule="After a leader change, a broker that led the partition must refuse the Fetch of a follower, and any Fetch "
    "with the former leader epoch. It must refuse every Fetch for a deleted topic, and every Produce and Fetch "
    "once a reassignment has removed its replica.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="ReplicaManager.applyDelta; KIP-320; KAFKA-13198",
    mutant=defect("keeps_leading"),
    symptom="refuse a new Fetch",
)(partial(check_cells, "B-APP-12", BY_THE_CONTROLLER))

GROUP.case(
    "B-APP-13",
    Level.MUST,
    "a former leader ends the Produce and Fetch requests that wait",
    rule="When a broker loses a leadership through a leader change, a reassignment or a deletion, it must respond to "
    "a waiting Produce of that leader epoch before its timeout, with an error if its acks=all record is not "
    "replicated. It should also respond to a waiting Fetch before its MaxWaitMs.",
    apis="Fetch v9-12, Metadata v10+, Produce v3-12",
    source="ReplicaManager.applyDelta; KAFKA-9198",
    mutant=defect("leaves_producers_waiting"),
    symptom="fail a waiting Produce",
)(partial(check_cells, "B-APP-13", BY_THE_CONTROLLER))

GROUP.case(
    "B-APP-14",
    Level.SHOULD,
    "a follower stops fetching from a former leader, and for a replica that it has lost",
    rule="A broker should stop fetching a partition from a leader when another replica becomes the leader, when a "
    "reassignment removes its own replica, and when the topic is deleted. "
    "It should go on fetching its other partitions.",
    apis="Metadata v10+",
    source="ReplicaManager.applyDelta",
    mutant=defect("keeps_fetching"),
    symptom="stop fetching",
)(partial(check_cells, "B-APP-14", BY_THE_CONTROLLER))

GROUP.case(
    "B-APP-15",
    Level.SHOULD,
    "a former leader stops retrying AlterPartition",
    rule="When a broker loses a leadership through a leader change, a reassignment or a deletion, it should stop "
    "retrying an ISR change that has failed for that partition.",
    apis="Metadata v10+, Produce v3-12",
    source="Partition.submitAlterPartition",
    mutant=defect("keeps_leading"),
    symptom="stop retrying AlterPartition",
)(partial(check_cells, "B-APP-15", BY_THE_CONTROLLER))


@GROUP.case(
    "B-APP-11",
    Level.SHOULD,
    "the broker keeps sending heartbeats while it applies 200 new topics",
    rule="A broker should apply the creation and the deletion of 200 topics in one batch, and keep sending heartbeats.",
    apis="Metadata",
    source="BrokerMetadataPublisher.onMetadataUpdate",
    mutant=misreads("RemoveTopicRecord"),
    symptom="got 200 topics",
)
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
