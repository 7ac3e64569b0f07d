"""C-DIR: log directories (KIP-858)."""

from __future__ import annotations

from typing import Final

from pykraft.conformance.case import (
    Group,
    Level,
    expect,
    expect_error_pairs,
    expect_errors,
    expect_rejection,
    on,
    only,
    require,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.partitions import Partition, new_partition
from pykraft.conformance.controller.registration import image_with_directories
from pykraft.conformance.controller.target import Controller
from pykraft.image.model import DIRECTORY_UNASSIGNED
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.assign_replicas_to_dirs_request import (
    AssignReplicasToDirsRequestData,
    DirectoryData,
    PartitionData,
    TopicData,
)
from pykraft.protocol.uuids import Uuid, random_uuid

GROUP: Final = Group[Controller]("C-DIR", "log directories")
ASSIGNED: Final = on("AssignReplicasToDirs", change={"directories": {"topics": {"partitions": {"error_code": "NONE"}}}})


async def broker_with_two_dirs(controller: Controller) -> tuple[Broker, Uuid, Uuid]:
    """Return an unfenced broker and its two directories. Raises SkippedError before metadata.version 3.7-IV2."""
    await image_with_directories(controller)
    broker, second = await controller.broker(), random_uuid(controller.random)
    directories = sorted((broker.directory, second))
    expect(await broker.register(log_dirs=directories), error_code=ErrorCode.NONE)
    expect(await broker.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)
    return broker, broker.directory, second


async def assign(broker: Broker, partition: Partition, directory: Uuid, index: int = 0) -> int:
    """Assign the broker's replica to a directory and return the error code.

    Raises FailedError for a top-level error.
    """
    topic = TopicData(partition.topic_id, [PartitionData(index)])
    request = AssignReplicasToDirsRequestData(broker.id, broker.epoch, [DirectoryData(directory, [topic])])
    response = await partition.controller.send(request)
    expect(response, error_code=ErrorCode.NONE)
    return int(only(only(only(response.directories).topics).partitions).error_code)


@GROUP.case(
    "C-DIR-01", Level.MUST, "AssignReplicasToDirs assigns a replica to a directory, and is idempotent",
    rule="AssignReplicasToDirs must write the directory of the sender's replica to the log, and succeed again when the "
    "broker repeats the request.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AssignReplicasToDirs, Fetch v13+",
    source="ReplicationControlManagerTest.testHandleAssignReplicasToDirs", since="3.7",
    mutant=on("AssignReplicasToDirs", change_request={"directories": []}),
)  # fmt: skip
async def assigned(controller: Controller) -> None:
    broker, _, directory = await broker_with_two_dirs(controller)
    partition = await new_partition(controller, broker)
    for _ in range(2):
        code = await assign(broker, partition, directory)
        expect_errors({"the broker's own replica": ErrorCode.NONE}, {"the broker's own replica": code})
        await partition.expect_state(directories=(directory,))


@GROUP.case(
    "C-DIR-02", Level.SHOULD, "AssignReplicasToDirs rejects an unknown partition and another broker's replica",
    rule="A controller should reject a directory assignment with UNKNOWN_TOPIC_ID for an unknown topic, "
    "UNKNOWN_TOPIC_OR_PARTITION for an unknown partition, and NOT_LEADER_OR_FOLLOWER when the sender is no "
    "replica.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AssignReplicasToDirs, Fetch v13+",
    source="ReplicationControlManagerTest.testHandleAssignReplicasToDirs", since="3.7",
    mutant=ASSIGNED,
)  # fmt: skip
async def foreign_replica(controller: Controller) -> None:
    (broker, directory, _), (other, *_) = await broker_with_two_dirs(controller), await broker_with_two_dirs(controller)
    partition = await new_partition(controller, other)
    unknown = Partition(controller, "", random_uuid(controller.random), ())
    codes = {
        "an unknown topic": (await assign(broker, unknown, directory), ErrorCode.UNKNOWN_TOPIC_ID),
        "an unknown partition": (await assign(broker, partition, directory, 1), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        "another broker's replica": (await assign(broker, partition, directory), ErrorCode.NOT_LEADER_OR_FOLLOWER),
    }
    expect_error_pairs(codes)


@GROUP.case(
    "C-DIR-03", Level.MUST, "a replica in one of the OfflineLogDirs leaves the ISR, and another replica leads",
    rule="When a heartbeat lists a directory in OfflineLogDirs, the controller must remove the directory from the "
    "registration, remove its replicas from their ISRs and elect other leaders, and leave the broker unfenced.",
    apis="BrokerRegistration, BrokerHeartbeat v1+, CreateTopics, AssignReplicasToDirs, Fetch v13+",
    source="ReplicationControlManagerTest.testHandleDirectoriesOffline", since="3.7",
    mutant=on("BrokerHeartbeat", change_request={"offline_log_dirs": []}),
)  # fmt: skip
async def offline_directory(controller: Controller) -> None:
    (broker, failed, left), (other, *_) = await broker_with_two_dirs(controller), await broker_with_two_dirs(controller)
    partition = await new_partition(controller, broker, other)
    await assign(broker, partition, failed)
    expect(await broker.heartbeat(offline_log_dirs=[failed]), error_code=ErrorCode.NONE, is_fenced=False)
    await partition.expect_state(leader=other.id, isr=(other.id,))
    found = controller.log.image.brokers[broker.id].directories
    require(
        found == (left,),
        "logDirs of the broker in the log",
        "one directory in the registration",
        f"{len(found)} directories",
    )


@GROUP.case(
    "C-DIR-04", Level.MUST, "a replica assigned to an unregistered directory leaves the ISR",
    rule="When a broker assigns a replica to a directory that is not in its registration, the controller must treat "
    "the replica as offline: remove it from the ISR and elect another leader.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AssignReplicasToDirs, Fetch v13+",
    source="ReplicationControlManager.handleAssignReplicasToDirs", since="3.7",
    mutant=on("AssignReplicasToDirs", change_request={"directories": []}),
)  # fmt: skip
async def unknown_directory(controller: Controller) -> None:
    (broker, *_), (other, *_) = await broker_with_two_dirs(controller), await broker_with_two_dirs(controller)
    partition = await new_partition(controller, broker, other)
    await assign(broker, partition, random_uuid(controller.random))
    await partition.expect_state(leader=other.id, isr=(other.id,))


@GROUP.case(
    "C-DIR-05", Level.MUST, "AssignReplicasToDirs with a wrong BrokerEpoch gets STALE_BROKER_EPOCH",
    rule="A controller must reject AssignReplicasToDirs with a top-level error when the BrokerEpoch is not the "
    "registered one. The error should be STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat, AssignReplicasToDirs, Fetch v13+",
    source="ClusterControlManager.checkBrokerEpoch", since="3.7",
    mutant=on("AssignReplicasToDirs", change={"error_code": "NONE"}),
)  # fmt: skip
async def other_broker_epoch(controller: Controller) -> None:
    broker, *_ = await broker_with_two_dirs(controller)
    request = AssignReplicasToDirsRequestData(broker.id, broker.epoch - 1, [])
    expect_rejection(await controller.send(request), ErrorCode.STALE_BROKER_EPOCH)


@GROUP.case(
    "C-DIR-06", Level.KAFKA, "a new replica gets the broker's only directory, or UNASSIGNED if there are several",
    rule="Kafka's controller gives a new replica the directory of its broker if the broker has only one, and the "
    "reserved id UNASSIGNED if it has several.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ClusterControlManager.defaultDir", since="3.7",
    mutant=on("BrokerRegistration", nth=2, change_request={"log_dirs": ["AAAAAAAAAAAAAAAAAAAAzA"]}),
)  # fmt: skip
async def default_directory(controller: Controller) -> None:
    (with_several, *_), (with_one,) = await broker_with_two_dirs(controller), await controller.live_brokers(1)
    partition = await new_partition(controller, with_several, with_one)
    await partition.expect_state(directories=(DIRECTORY_UNASSIGNED, with_one.directory))
