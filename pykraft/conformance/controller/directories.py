"""C-DIR: log directories (KIP-858)."""

from typing import Final

from pykraft.conformance.case import (
    Group,
    Level,
    expect,
    expect_all,
    expect_equal,
    expect_error_pairs,
    expect_rejections,
    on,
    only,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.partitions import Partition, new_partition, partition_with_twins
from pykraft.conformance.controller.registration import image_with_directories
from pykraft.conformance.controller.rejections import error_codes
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.situations import expect_fencing_in_log, unregistered_senders
from pykraft.conformance.controller.target import Controller
from pykraft.core.image.model import DIRECTORY_LOST, DIRECTORY_UNASSIGNED
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.assign_replicas_to_dirs_request import (
    AssignReplicasToDirsRequestData,
    DirectoryData,
    PartitionData,
    TopicData,
)
from pykraft.protocol.uuids import Uuid, random_uuid

GROUP: Final = Group[Controller]("C-DIR", "log directories", runs=in_rounds)
ASSIGNED: Final = on("AssignReplicasToDirs", change={"directories": {"topics": {"partitions": {"error_code": "NONE"}}}})


async def broker_with_dirs(controller: Controller, count: int = 2) -> tuple[Broker, list[Uuid]]:
    """Return an unfenced broker and its directories. Raises SkippedError before metadata.version 3.7-IV2."""
    await image_with_directories(controller)
    broker = await controller.broker()
    directories = sorted(random_uuid(controller.random) for _ in range(count))
    expect(await broker.register(log_dirs=directories), error_code=ErrorCode.NONE)
    await broker.unfence()
    return broker, directories


async def assign(broker: Broker, *assignments: tuple[Partition, Uuid]) -> None:
    """Assign the broker's replicas to directories. Raises FailedError if an assignment is rejected."""
    codes = await assignment_errors(broker, *assignments)
    expect_all({f"assignment {number}": code for number, code in enumerate(codes, 1)}, ErrorCode.NONE)


async def assignment_errors(broker: Broker, *assignments: tuple[Partition, Uuid]) -> list[int]:
    """Assign the broker's replicas to directories, and return an error code for each. Raises FailedError."""
    directories: dict[Uuid, DirectoryData] = {}
    names = {}
    for partition, directory in assignments:
        topics = directories.setdefault(directory, DirectoryData(directory)).topics
        for (name, topic_id), indexes in partition.indexes.items():
            topics.append(TopicData(topic_id, [PartitionData(index) for index in indexes]))
            names[topic_id] = name
    request = AssignReplicasToDirsRequestData(broker.id, broker.epoch, list(directories.values()))
    response = await assignments[0][0].send(request)
    results = {
        (names.get(topic.topic_id, "unknown"), result.partition_index): result
        for directory in response.directories
        for topic in directory.topics
        for result in topic.partitions
    }
    return [partition.result(results).error_code for partition, _ in assignments]


@GROUP.case(
    "C-DIR-01",
    Level.MUST,
    "AssignReplicasToDirs assigns a replica to a directory, and is idempotent",
    rule="AssignReplicasToDirs must write the directory of the sender's replica to the log, and succeed again when the "
    "broker repeats the request.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AssignReplicasToDirs, Fetch v13+",
    source="ReplicationControlManagerTest.testHandleAssignReplicasToDirs",
    since="3.7",
    mutant=on("AssignReplicasToDirs", change_request={"directories": []}),
)
async def assigned(controller: Controller) -> None:
    (broker, directories), (other,) = await broker_with_dirs(controller), await controller.live_brokers(1)
    led, followed = await new_partition(controller, broker, other), await new_partition(controller, other, broker)
    of_follower, of_leader = [(await partition.state()).directory(other.id) for partition in (led, followed)]
    for first, second in directories, directories, directories[::-1]:
        codes = await assignment_errors(broker, (led, first), (followed, second))
        expect_all(dict(zip(("as leader", "as follower"), codes, strict=True)), ErrorCode.NONE)
        await led.expect_state(directories=(first, of_follower))
        await followed.expect_state(directories=(of_leader, second))


@GROUP.case(
    "C-DIR-02",
    Level.SHOULD,
    "AssignReplicasToDirs rejects an unknown partition and another broker's replica",
    rule="A controller should reject a directory assignment with UNKNOWN_TOPIC_ID for an unknown topic, "
    "UNKNOWN_TOPIC_OR_PARTITION for an unknown partition, and NOT_LEADER_OR_FOLLOWER when the sender is no "
    "replica.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AssignReplicasToDirs, Fetch v13+",
    source="ReplicationControlManagerTest.testHandleAssignReplicasToDirs",
    since="3.7",
    mutant=ASSIGNED,
)
async def foreign_replica(controller: Controller) -> None:
    (broker, (directory, _)), (other, _) = await broker_with_dirs(controller), await broker_with_dirs(controller)
    partition = await new_partition(controller, other)
    cases = {
        "an unknown topic": (Partition(controller, "", random_uuid(controller.random), ()), ErrorCode.UNKNOWN_TOPIC_ID),
        "an unknown partition": (partition.at(1), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        "another broker's replica": (partition, ErrorCode.NOT_LEADER_OR_FOLLOWER),
    }
    expect_error_pairs(
        {
            label: (only(await assignment_errors(broker, (named, directory))), code)
            for label, (named, code) in cases.items()
        }
    )


@GROUP.case(
    "C-DIR-03",
    Level.MUST,
    "a replica in one of the OfflineLogDirs leaves the ISR, and another replica leads",
    rule="When a heartbeat lists a directory in OfflineLogDirs, the controller must remove the directory from the "
    "registration, remove its replicas from their ISRs and elect other leaders, and leave the broker unfenced.",
    apis="BrokerRegistration, BrokerHeartbeat v1+, CreateTopics, AssignReplicasToDirs, Fetch v13+",
    source="ReplicationControlManagerTest.testHandleDirectoriesOffline",
    since="3.7",
    mutant=on("BrokerHeartbeat", change_request={"offline_log_dirs": []}),
)
async def offline_directory(controller: Controller) -> None:
    (broker, directories), (other,) = await broker_with_dirs(controller, 4), await controller.live_brokers(1)
    layouts = (broker, other), (other, broker), (broker, other), (broker, other)
    partitions = [await partition_with_twins(controller, *replicas) for replicas in layouts]
    assignments = list(zip(partitions, directories, strict=True))
    await assign(broker, *assignments)
    for count in 1, 3:  # A broker keeps listing the directories that failed earlier.
        failed = directories[:count]
        expect(await broker.heartbeat(offline_log_dirs=failed), error_code=ErrorCode.NONE, is_fenced=False)
        for partition, directory in assignments:
            if directory in failed:
                await partition.expect_state(leader=other.id, isr=(other.id,))
            else:
                await partition.expect_state(leader=partition.replicas[0].id, isr=(broker.id, other.id))
        found = sorted((await controller.registration(broker)).directories)
        expect_equal("logDirs of the broker in the log", directories[count:], found)
        await expect_fencing_in_log(controller, broker, fenced=False)


@GROUP.case(
    "C-DIR-04",
    Level.MUST,
    "a replica assigned to an unregistered directory leaves the ISR",
    rule="When a broker assigns a replica to a directory that is not in its registration, the controller must treat "
    "the replica as offline: remove it from the ISR and elect another leader.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, AssignReplicasToDirs, Fetch v13+",
    source="ReplicationControlManager.handleAssignReplicasToDirs",
    since="3.7",
    mutant=on("AssignReplicasToDirs", change_request={"directories": []}),
)
async def unknown_directory(controller: Controller) -> None:
    broker, (own, *_) = await broker_with_dirs(controller, 1 if controller.is_varied else 2)
    (other,) = await controller.live_brokers(1)
    sound = await partition_with_twins(controller, broker, other)
    offline = [
        (await partition_with_twins(controller, broker, other), random_uuid(controller.random)),
        (await partition_with_twins(controller, other, broker), random_uuid(controller.random)),
        (await partition_with_twins(controller, broker, other), other.directory),
        (await partition_with_twins(controller, broker, other), DIRECTORY_LOST),
    ]
    await assign(broker, (sound, own), *offline)
    await sound.expect_state(leader=broker.id, isr=(broker.id, other.id))
    for partition, _ in offline:
        await partition.expect_state(leader=other.id, isr=(other.id,))


@GROUP.case(
    "C-DIR-05",
    Level.MUST,
    "AssignReplicasToDirs with a wrong BrokerEpoch gets STALE_BROKER_EPOCH",
    rule="A controller must reject AssignReplicasToDirs with a top-level error when the BrokerEpoch is not the "
    "registered one. The error should be STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat, AssignReplicasToDirs, Fetch v13+",
    source="ClusterControlManager.checkBrokerEpoch",
    since="3.7",
    mutant=on("AssignReplicasToDirs", change={"error_code": "NONE"}),
)
async def other_broker_epoch(controller: Controller) -> None:
    broker, (directory, _) = await broker_with_dirs(controller)
    senders = {label: (broker.id, epoch) for label, epoch in broker.wrong_epochs().items()}
    directories = []
    if controller.is_varied:
        partition, fenced = await new_partition(controller, broker), await controller.fenced_broker()
        directories.append(DirectoryData(directory, [TopicData(partition.topic_id, [PartitionData(partition.index)])]))
        senders |= {f"fenced broker with {label}": (fenced.id, epoch) for label, epoch in fenced.wrong_epochs().items()}
    senders |= await unregistered_senders(controller)
    requests = {label: AssignReplicasToDirsRequestData(*sender, directories) for label, sender in senders.items()}
    expect_rejections(await error_codes(controller, requests), ErrorCode.STALE_BROKER_EPOCH)


@GROUP.case(
    "C-DIR-06",
    Level.KAFKA,
    "a new replica gets the broker's only directory, or UNASSIGNED if there are several",
    rule="Kafka's controller gives a new replica the directory of its broker if the broker has only one, and the "
    "reserved id UNASSIGNED if it has several.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ClusterControlManager.defaultDir",
    since="3.7",
    mutant=on("BrokerRegistration", nth=2, change_request={"log_dirs": ["AAAAAAAAAAAAAAAAAAAAzA"]}),
)
async def default_directory(controller: Controller) -> None:
    (with_several, *_), (with_one,) = await broker_with_dirs(controller), await controller.live_brokers(1)
    partition = await new_partition(controller, with_several, with_one)
    await partition.expect_state(directories=(DIRECTORY_UNASSIGNED, with_one.directory))
