"""ZooKeeper-mode brokers learn of each change from UpdateMetadata, LeaderAndIsr and StopReplica."""

from __future__ import annotations

from typing import Any, Final

import trio

from pykraft.conformance.case import Level, Mutant, defect, expect, on, require, setting_up
from pykraft.conformance.controller.migration.run import MigrationRun
from pykraft.conformance.controller.migration.steps import step
from pykraft.conformance.controller.partitions import Partition
from pykraft.conformance.controller.topics import create, topic
from pykraft.migration.propagator import EPOCH_DURING_DELETE, RequestType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.messages.stop_replica_request import StopReplicaRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.transport import FrameError

TOPICS: Final = 3
LEADER_DURING_DELETE: Final = -2
"""Source: LeaderAndIsr.scala."""


async def expect_sent(migration: MigrationRun, broker_id: int, kind: type, name: str, **wanted: object) -> None:
    """Wait until a broker's latest request of a kind for a topic has these partition fields. Raises FailedError."""

    async def latest() -> object:
        requests: list[Any] = [each for each in migration.received[broker_id] if type(each) is kind]
        topics = [each for request in requests for each in request.topic_states if each.topic_name == name]
        states = [state for each in topics for state in each.partition_states]
        return {field: getattr(states[-1], field) for field in wanted} if states else "no request"

    await migration.becomes(f"partition in {kind.__name__.removesuffix('Data')}", latest, wanted)


async def expect_informed(migration: MigrationRun, partition: Partition, *broker_ids: int) -> None:
    """Wait until these brokers, or all, have been sent the partition's state in the log. Raises FailedError."""
    state = await partition.state()
    wanted = {"leader": state.leader, "leader_epoch": state.leader_epoch}
    lists = {"isr": list(state.isr), "replicas": list(state.replicas)}
    for broker_id in broker_ids or migration.ids:
        await expect_sent(migration, broker_id, UpdateMetadataRequestData, partition.topic, **wanted, **lists)
        if broker_id in state.replicas:
            await expect_sent(
                migration, broker_id, LeaderAndIsrRequestData, partition.topic, **wanted, **lists,
                partition_epoch=state.partition_epoch,
            )  # fmt: skip


def _with_partitions(api: str, **fields: object) -> Mutant:
    return on(api, change_request={"topic_states": {"partition_states": fields}})


@step(
    "C-MIG-10", Level.MUST, "a broker that rejects UpdateMetadata or disconnects does not block the other brokers",
    rule="When one ZooKeeper-mode broker rejects a request or closes the connection, a migrating controller must keep "
    "updating the other brokers, and reconnect to that broker.",
    sends="CreateTopics",
    source="RequestSendThread.doWork",
    mutant=on("UpdateMetadata", change_request={"topic_states": []}),
)  # fmt: skip
async def faulty_broker(migration: MigrationRun) -> None:
    """Create topics while one broker rejects a request and closes the connection at the next."""
    controller, faulty = migration.controller, migration.brokers[0]
    usual, faults = faulty.answers["UpdateMetadata"], ["reject", "close"]

    def faulty_handler(request: Any, response: Any) -> Any:
        fault = faults.pop(0) if faults else None
        if fault == "close":
            raise FrameError("the broker closes the connection")
        response.error_code = ErrorCode.STALE_BROKER_EPOCH if fault else ErrorCode.NONE
        return usual(request, response)

    faulty.answers["UpdateMetadata"] = faulty_handler
    names = [controller.topic_name() for _ in range(TOPICS)]
    for name in names:
        expect((await create(controller, topic(name)))[name], error_code=ErrorCode.NONE)

    async def unknown() -> object:
        wanted = {broker.broker_id: names[-1:] if broker is faulty else names for broker in migration.brokers}
        known = {broker.broker_id: {name for name, _ in broker.leaders} for broker in migration.brokers}
        return {broker_id: missing for broker_id in wanted if (missing := set(wanted[broker_id]) - known[broker_id])}

    await migration.becomes("brokers that lack a new topic", unknown, "none", lambda found: not found)


@step(
    "C-MIG-09", Level.MUST, "deleting a topic sends StopReplica with DeletePartition to its replicas",
    rule="When a topic is deleted during a migration, the controller must send each replica a StopReplica with "
    "DeletePartition and LeaderEpoch -2.",
    sends="DeleteTopics v6+",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta",
    mutant=on("StopReplica", change_request={"topic_states": {"partition_states": {"delete_partition": False}}}),
)  # fmt: skip
async def deletes(migration: MigrationRun) -> None:
    """Delete the topic."""
    await migration.delete(migration.topic)
    for broker_id in migration.ids:
        await expect_sent(
            migration, broker_id, StopReplicaRequestData, migration.topic,
            delete_partition=True, leader_epoch=EPOCH_DURING_DELETE,
        )  # fmt: skip


@step(
    "C-MIG-26", Level.SHOULD, "the LeaderAndIsr after the copy has the type FULL",
    rule="After the copy, each unfenced ZooKeeper-mode broker should get a LeaderAndIsr of the type FULL, from which "
    "it finds its stray replicas.",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataImage; KAFKA-15605", since="3.6",
    mutant=on("LeaderAndIsr", change_request={"type": 0}),
)  # fmt: skip
async def full(migration: MigrationRun) -> None:
    for broker_id in migration.ids[1:]:  # The first broker may have been fenced until after the copy.
        types = [each.type for each in migration.received[broker_id] if isinstance(each, LeaderAndIsrRequestData)]
        require(RequestType.FULL in types, "LeaderAndIsrRequest.type", int(RequestType.FULL), types)


@step(
    "C-MIG-27", Level.MUST, "a new topic is sent to its replicas in LeaderAndIsr, and to all in UpdateMetadata",
    rule="The replicas of a new partition must get its topic id and state in a LeaderAndIsr with IsKRaftController, "
    "and all ZooKeeper-mode brokers must get the state in an UpdateMetadata.",
    sends="CreateTopics", source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta; KIP-866",
    mutant=_with_partitions("LeaderAndIsr", partition_epoch=9),
)  # fmt: skip
async def creates(migration: MigrationRun) -> None:
    partition = await migration.partition(2)
    await expect_informed(migration, partition)
    for request in (each for each in migration.received[migration.ids[0]] if isinstance(each, LeaderAndIsrRequestData)):
        expect(request, is_kraft_controller=True)
        for state in (each for each in request.topic_states if each.topic_name == partition.topic):
            expect(state, topic_id=partition.topic_id)


@step(
    "C-MIG-28", Level.MUST, "a new leader is sent in LeaderAndIsr and UpdateMetadata",
    rule="After a leader election, the replicas must get the new leader and leader epoch in a LeaderAndIsr, and all "
    "ZooKeeper-mode brokers in an UpdateMetadata.",
    sends="CreateTopics, AlterPartitionReassignments, ElectLeaders",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta; KIP-866",
    mutant=_with_partitions("UpdateMetadata", leader_epoch=0),
)  # fmt: skip
async def elects(migration: MigrationRun) -> None:
    partition = await migration.partition(2)
    await migration.elect_second(partition)
    await expect_informed(migration, partition)


@step(
    "C-MIG-29", Level.MUST, "a replica that a reassignment removes gets StopReplica with DeletePartition",
    rule="When a reassignment removes a replica from a ZooKeeper-mode broker, that broker must get a StopReplica with "
    "DeletePartition.",
    sends="CreateTopics, AlterPartitionReassignments", since="3.7",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta; KAFKA-16120",
    mutant=_with_partitions("StopReplica", delete_partition=False),
)  # fmt: skip
async def reassigns(migration: MigrationRun) -> None:
    partition = await migration.partition()
    expect(await partition.reassign(*partition.replicas[:2]), error_code=ErrorCode.NONE)
    await expect_sent(migration, migration.ids[2], StopReplicaRequestData, partition.topic, delete_partition=True)


@step(
    "C-MIG-30", Level.MUST, "a deleted topic is sent in UpdateMetadata with the leader -2",
    rule="When a topic is deleted, every ZooKeeper-mode broker must get an UpdateMetadata in which its partitions have "
    "the Leader -2, so that clients no longer see the topic.",
    sends="CreateTopics, DeleteTopics v6+", source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta",
    mutant=_with_partitions("UpdateMetadata", leader=-1),
)  # fmt: skip
async def forgets(migration: MigrationRun) -> None:
    name = (await migration.partition(1)).topic
    await migration.delete(name)
    for broker_id in migration.ids:
        await expect_sent(migration, broker_id, UpdateMetadataRequestData, name, leader=LEADER_DURING_DELETE)


@step(
    "C-MIG-31", Level.MUST, "a follower's shutdown reaches the leader with a higher leader epoch",
    rule="When the controller removes a broker from an ISR during a migration, the leader must get a LeaderAndIsr with "
    "a higher leader epoch, because a ZooKeeper-mode broker ignores any other.",
    sends="CreateTopics", source="PartitionChangeBuilder.triggerLeaderEpochBumpIfNeeded; KAFKA-15109",
    mutant=_with_partitions("LeaderAndIsr", leader_epoch=0),
)  # fmt: skip
async def shrinks(migration: MigrationRun) -> None:
    partition, follower = await migration.partition(), migration.brokers[2]
    await migration.shut_down(follower)
    await migration.start(follower)
    epoch = (await partition.state()).leader_epoch
    require(epoch > 0, "leader epoch after the ISR shrank", "above 0", epoch)
    await expect_informed(migration, partition, migration.ids[0])


@step(
    "C-MIG-32", Level.MUST, "a restarted broker gets all metadata again",
    rule="A ZooKeeper-mode broker that has restarted must get all partitions in UpdateMetadata and its own in "
    "LeaderAndIsr, also those that have not changed.",
    sends="CreateTopics", source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta",
    mutant=defect("sends_all_once"),
)  # fmt: skip
async def restarts(migration: MigrationRun) -> None:
    partitions, broker = [await migration.partition(1), await migration.partition()], migration.brokers[2]
    await migration.shut_down(broker)
    migration.received[broker.broker_id].clear()
    await migration.start(broker)
    for partition in partitions:
        await expect_informed(migration, partition, broker.broker_id)


@step(
    "C-MIG-33", Level.MUST, "a KRaft broker can join, and UpdateMetadata lists the brokers of both modes",
    rule="After the copy a controller must accept KRaft brokers, and UpdateMetadata must have the endpoints of the "
    "unfenced brokers of both modes in LiveBrokers.",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta; KIP-866",
    mutant=on("UpdateMetadata", change_request={"live_brokers": {"endpoints": {"port": 1}}}),
)  # fmt: skip
async def lists_brokers(migration: MigrationRun) -> None:
    (joined,) = await migration.controller.live_brokers(1)
    wanted = {str(each.broker_id): [each.port] for each in migration.brokers} | {str(joined.id): [joined.address[1]]}

    async def ports() -> object:
        updates = [each for each in migration.received[migration.ids[0]] if type(each) is UpdateMetadataRequestData]
        live = updates[-1].live_brokers if updates else []
        found = {str(each.id): [endpoint.port for endpoint in each.endpoints] for each in live}
        return {broker_id: found.get(broker_id) for broker_id in wanted}

    await migration.becomes("ports in UpdateMetadata of broker", ports, wanted)
    await joined.heartbeat(want_fence=True)


@step(
    "C-MIG-34", Level.SHOULD, "a KRaft broker gets no requests from the controller",
    rule="A migrating controller should not connect to KRaft brokers, which read the metadata log and reject "
    "UpdateMetadata and LeaderAndIsr.",
    sends="CreateTopics", source="MigrationPropagator.publishMetadata; KAFKA-14918", since="3.5",
    mutant=defect("sends_to_all"),
)  # fmt: skip
async def spares_kraft_brokers(migration: MigrationRun) -> None:
    broker = await migration.controller.broker()
    (listener,) = await trio.open_tcp_listeners(0, host=broker.address[0])
    async with listener:
        broker.address = listener.socket.getsockname()
        with setting_up("unfencing a broker"):
            await broker.serve()
        await migration.partition()
        await migration.pause()
        with trio.move_on_after(migration.controller.settings.quiet_s) as wait:
            await (await listener.accept()).aclose()
    await broker.heartbeat(want_fence=True)
    require(wait.cancelled_caught, "listener of a KRaft broker", "no connection", "a connection")
