"""B-DIR: brokers with several log directories."""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import trio

from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.duties import LED
from pykraft.conformance.broker.lost_roles import BY_THE_CONTROLLER, Loss
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.replicas import freeze_isrs
from pykraft.conformance.broker.target import RETRIES, Broker, BrokerStage
from pykraft.conformance.broker.topic import Topic
from pykraft.conformance.case import Group, Level, SkippedError, defect, expect, labelled, on, require, setting_up
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.protocol.messages.describe_log_dirs_request import DescribeLogDirsRequestData
from pykraft.protocol.uuids import Uuid, uuid_to_text

GROUP: Final = Group[Broker]("B-DIR", "multiple log directories (JBOD)")

DIRECTORIES: Final = 2


async def serve_with_two_dirs(broker: Broker) -> list[Uuid]:
    """Bring the broker to SERVING with two log directories, and return their ids. Raises FailedError."""
    if broker.stage is not BrokerStage.SERVING or len(_directories(broker)) != DIRECTORIES:
        await broker.restart(log_dirs=",".join(str(broker.new_directory()) for _ in range(DIRECTORIES)))
    await broker.serving()
    ids = _directories(broker)
    require(
        len(ids) == DIRECTORIES,
        "BrokerRegistrationRequest.logDirs",
        f"{DIRECTORIES} log directories",
        list(map(uuid_to_text, ids)),
    )
    return ids


def _directories(broker: Broker) -> list[Uuid]:
    found: list[Uuid] = broker.requests.sent("BrokerRegistration")[-1].message.log_dirs
    return found


def stored_directory_id(directory: Path) -> Uuid | None:
    """Return the id that the broker has written to a directory's meta.properties, if it has."""
    stored = read_meta_properties(directory)
    return None if stored is None else stored.directory_id


async def are_assigned(broker: Broker, partitions: Sequence[Topic], ids: list[Uuid]) -> None:
    """Wait until the controller has each replica assigned to a directory in `ids`.

    The assignment must agree with the broker's DescribeLogDirs. Raises FailedError.
    """

    async def check() -> None:
        assigned = {str(partition): (await partition.state()).directory(broker.id) for partition in partitions}
        for name, found in assigned.items():
            require(
                found in ids,
                f"directory of the replica {name}",
                f"one of {list(map(uuid_to_text, ids))}",
                uuid_to_text(found),
            )
        described = await broker.client.send_if_listed(DescribeLogDirsRequestData(topics=None))
        for result in described.results if described else ():
            held = {f"{topic.name}-{part.partition_index}" for topic in result.topics for part in topic.partitions}
            if names := sorted(held & assigned.keys()):
                path = Path(result.log_dir)
                directory = (path in broker.log_dirs and stored_directory_id(path)) or assigned[names[0]]
                at_controller = sorted(name for name, found in assigned.items() if found == directory)
                require(at_controller == names, f"replicas that are assigned to {path}", names, at_controller)

    await broker.eventually(check)


@GROUP.case(
    "B-DIR-01",
    Level.MUST,
    "the broker sends AssignReplicasToDirs for a new replica",
    rule="A broker with several log directories must tell the controller the directory of each new replica, with an "
    "AssignReplicasToDirs that has its BrokerEpoch.",
    source="AssignmentsManager.onAssignment; KIP-858",
    since="3.7",
    mutant=on("AssignReplicasToDirs", change_request={"directories": {"id": "AAAAAAAAAAAAAAAAAAAAAg"}}),
    symptom="directory of the replica",
)
async def assigns_replica(broker: Broker) -> None:
    ids = await serve_with_two_dirs(broker)
    partitions = await Topic.create_several(broker, [[broker.id]] * 3, [[PEER_ID, broker.id], [broker.id, PEER_ID]])
    expect((await broker.next("AssignReplicasToDirs")).message, broker_epoch=broker.epoch)
    await are_assigned(broker, partitions, ids)
    partitions += [await partitions[-1].add_partition(), await Topic.create(broker)]
    await are_assigned(broker, partitions, ids)
    for request in broker.requests.sent("AssignReplicasToDirs"):
        expect(request.message, broker_epoch=broker.epoch)


@GROUP.case(
    "B-DIR-02",
    Level.MUST,
    "the broker retries AssignReplicasToDirs after NOT_CONTROLLER",
    rule="A broker must send an AssignReplicasToDirs again after NOT_CONTROLLER.",
    source="AssignmentsManager.handleResponse; KIP-858",
    since="3.7",
    mutant=gives_up("AssignReplicasToDirs", "NOT_CONTROLLER"),
    symptom="directory of the replica",
)
async def not_controller(broker: Broker) -> None:
    ids = await serve_with_two_dirs(broker)
    for times in (1, RETRIES):
        rejected = broker.on("AssignReplicasToDirs", error="NOT_CONTROLLER", times=times)
        partitions = await Topic.create_several(broker, [[broker.id]] * 2, [[broker.id]] * 2)
        await broker.fired(rejected, times)
        await are_assigned(broker, partitions, ids)


@GROUP.case(
    "B-DIR-04",
    Level.SHOULD,
    "the broker stops retrying AssignReplicasToDirs for a replica that it has lost",
    rule="Once a topic is deleted, or a reassignment has removed its replica, a broker should stop retrying "
    "AssignReplicasToDirs for that partition, because the controller will never accept it.",
    apis="Metadata v10+",
    source="Assignment.valid; KAFKA-17190",
    since="3.7",
    mutant=defect("repeats_assignments"),
    symptom="stop retrying AssignReplicasToDirs",
)
async def lost_replica(broker: Broker) -> None:
    losses = Loss.DELETION, Loss.REASSIGNMENT
    with setting_up("taking replicas from the broker before they are assigned"):
        ids = await serve_with_two_dirs(broker)
        freeze_isrs(broker)
        held = broker.on("AssignReplicasToDirs", hold=True, close=True, times=None)
        partitions = await Topic.create_several(broker, *[[LED]] * len(losses))
        await broker.until(lambda: held.requests or None, "AssignReplicasToDirs")
        for loss, partition in zip(losses, partitions, strict=True):
            await partition.shown()
            await BY_THE_CONTROLLER[loss]([partition])
        held.remove()
    # Retries may back off for long, but a new assignment takes them along. The first one flushes those in flight.
    with setting_up("assigning a further replica"):
        await are_assigned(broker, [await Topic.create(broker)], ids)
        latest = broker.requests.latest
        await are_assigned(broker, [await Topic.create(broker)], ids)
    await trio.sleep(broker.settings.quiet_s)
    requests = broker.requests.sent("AssignReplicasToDirs", latest)
    named = {
        topic.topic_id for each in requests for directory in each.message.directories for topic in directory.topics
    }
    for loss, partition in zip(losses, partitions, strict=True):
        with labelled(f"after {loss}, the broker has to stop retrying AssignReplicasToDirs"):
            require(partition.id not in named, f"requests for {partition}", "no more", "further requests")


@GROUP.case(
    "B-DIR-03",
    Level.SHOULD,
    "the broker reports a failed directory in OfflineLogDirs and keeps using the other one",
    rule="When one of its log directories fails, a broker should list that directory in the OfflineLogDirs of its "
    "heartbeats, and keep serving from the others.",
    apis="Produce v3-12",
    source="BrokerLifecycleManagerTest.testAlwaysSendsAccumulatedOfflineDirs; KIP-858",
    since="3.7",
    mutant=on("BrokerHeartbeat", change_request={"offline_log_dirs": []}),
    symptom="OfflineLogDirs",
)
async def offline_directory(broker: Broker) -> None:
    ids = await serve_with_two_dirs(broker)
    failing = broker.log_dirs[-1]
    if not any(failing.iterdir()):
        raise SkippedError("the broker's log directories are on another machine")
    failing.rename(failing.with_suffix(".failed"))  # At once, because the broker may be deleting replicas in it.
    failing.write_bytes(b"")  # A file in place of the directory makes every write fail.
    for _ in range(DIRECTORIES):
        await Topic.create(broker)  # New partitions go to the directory that has the fewest.

    def reported() -> list[Uuid] | None:
        return (
            next((each.message.offline_log_dirs for each in broker.requests.sent("BrokerHeartbeat")[-1:]), None) or None
        )

    offline = await broker.until(reported, "a heartbeat with OfflineLogDirs")
    require(
        len(offline) == 1 and offline[0] in ids,
        "BrokerHeartbeatRequest.offlineLogDirs",
        f"one of {list(map(uuid_to_text, ids))}",
        list(map(uuid_to_text, offline)),
    )
    await (await Topic.create(broker)).accepts()
    await broker.kill()
