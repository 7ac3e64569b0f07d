"""C-SNP: FetchSnapshot, for brokers that are far behind."""

from __future__ import annotations

from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from pykraft.conformance.case import Group, Level, SkippedError, expect, expect_errors, on, only, require
from pykraft.conformance.controller.metadata_log import (
    AFTER_FIRST_RECORD,
    MetadataLog,
    fetch_request,
    metadata_partition,
    snapshot_piece_request,
)
from pykraft.conformance.controller.quorum_requests import describe, fetch, leads_to_the_leader
from pykraft.conformance.controller.target import Controller
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import BrokerRegistration, ControllerRegistration
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.messages.fetch_snapshot_request import FetchSnapshotRequestData
from pykraft.protocol.uuids import random_uuid, uuid_to_text

GROUP: Final = Group[Controller]("C-SNP", "FetchSnapshot")

PIECES: Final = 5
COMPARED_MAX: Final = 100_000
ENDPOINTS_SINCE_VERSION: Final = 1
NOWHERE: Final = SnapshotId(end_offset=2**40, epoch=1)
ACCEPTED: Final = on("FetchSnapshot", change={"error_code": "NONE", "topics": {"partitions": {"error_code": "NONE"}}})


async def latest(controller: Controller) -> SnapshotId:
    """The snapshot that a new broker is sent to. Raises SkippedError when there is none."""
    for offset in (0, 1):  # Releases before 3.9 send the log from offset 0, if it is there.
        partition = await fetch(controller, fetch_request(controller.log.leader_epoch, offset, 0))
        if partition.snapshot_id.epoch >= 0:
            return partition.snapshot_id
    raise SkippedError("this controller has written no snapshot yet")


async def error_of(controller: Controller, request: FetchSnapshotRequestData) -> int:
    """The error of the partition, or of the whole answer."""
    answer = await controller.ask(request)
    error: int = answer.error_code or only(only(answer.topics).partitions).error_code
    return error


@GROUP.case(
    "C-SNP-01", Level.MUST, "a replica of another cluster is refused",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotRequestClusterIdValidation", mutant=ACCEPTED,
)  # fmt: skip
async def another_cluster(controller: Controller) -> None:
    request = snapshot_piece_request(controller.log.leader_epoch, NOWHERE, 0)
    request.cluster_id = uuid_to_text(random_uuid(controller.random))
    expect(await controller.ask(request), error_code=ErrorCode.INCONSISTENT_CLUSTER_ID)


@GROUP.case(
    "C-SNP-02", Level.SHOULD, "who asks for a snapshot that is gone learns that it is",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotRequestMissingSnapshot", mutant=ACCEPTED,
)  # fmt: skip
async def missing(controller: Controller) -> None:
    request = snapshot_piece_request(controller.log.leader_epoch, NOWHERE, 0)
    found = {"a snapshot that is gone": await error_of(controller, request)}
    expect_errors(dict.fromkeys(found, ErrorCode.SNAPSHOT_NOT_FOUND), found)


@GROUP.case(
    "C-SNP-03", Level.SHOULD, "another epoch, another topic and another partition get their own errors",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotRequestWithOlderEpoch", mutant=ACCEPTED,
)  # fmt: skip
async def wrong_requests(controller: Controller) -> None:
    epoch = (await describe(controller)).leader_epoch
    wanted = {
        "an earlier epoch": ErrorCode.FENCED_LEADER_EPOCH,
        "a later epoch": ErrorCode.UNKNOWN_LEADER_EPOCH,
        "another topic": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        "another partition": ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
    requests = {what: snapshot_piece_request(epoch, NOWHERE, 0) for what in wanted}
    requests["an earlier epoch"].topics[0].partitions[0].current_leader_epoch -= 1
    requests["a later epoch"].topics[0].partitions[0].current_leader_epoch += 1
    requests["another topic"].topics[0].name = "another"
    requests["another partition"].topics[0].partitions[0].partition = 1
    expect_errors(wanted, {what: await error_of(controller, request) for what, request in requests.items()})


@GROUP.case(
    "C-SNP-05", Level.MUST, "a snapshot read in pieces is the one read at once",
    source="KafkaRaftClientSnapshotTest.testPartialFetchSnapshotRequestAsLeader",
    mutant=on("FetchSnapshot", nth=2, change={"topics": {"partitions": {"position": 0}}}),
)  # fmt: skip
async def in_pieces(controller: Controller) -> None:
    snapshot = await latest(controller)
    whole = await controller.log.read_snapshot(snapshot)
    pieces = await controller.log.read_snapshot(snapshot, len(whole) // PIECES)
    require(pieces == whole, f"the same {len(whole)} bytes", f"{len(pieces)} others")


@GROUP.case(
    "C-SNP-06", Level.SHOULD, "a position outside of the snapshot is refused",
    source="KafkaRaftClientSnapshotTest.testFetchSnapshotRequestWithInvalidPosition", mutant=ACCEPTED,
)  # fmt: skip
async def outside(controller: Controller) -> None:
    snapshot = await latest(controller)
    size = len(await controller.log.read_snapshot(snapshot))
    positions = {"its size": size, "-1": -1}
    codes = {
        what: await error_of(controller, snapshot_piece_request(controller.log.leader_epoch, snapshot, position))
        for what, position in positions.items()
    }
    expect_errors(dict.fromkeys(positions, ErrorCode.POSITION_OUT_OF_RANGE), codes)


@GROUP.case(
    "C-SNP-07", Level.MUST, "a replica that has loaded the snapshot goes on from its end",
    source="KafkaRaftClientSnapshotTest.testFetchRequestAtLogStartOffsetWithValidEpoch",
    mutant=on("Fetch", nth=2, change={"responses": {"partitions": {"snapshot_id": {"end_offset": 1, "epoch": 1}}}}),
)  # fmt: skip
async def goes_on(controller: Controller) -> None:
    snapshot = await latest(controller)
    request = fetch_request(controller.log.leader_epoch, snapshot.end_offset, snapshot.epoch)
    answer = await fetch(controller, request)
    expect(answer, error_code=ErrorCode.NONE)
    require(answer.snapshot_id.epoch < 0 and answer.diverging_epoch.epoch < 0, "what follows on it", answer)


@GROUP.case(
    "C-SNP-08", Level.MUST, "a snapshot has the same metadata as the records that it stands for",
    source="SnapshotEmitter; MetadataImage.write",
    mutant=on("FetchSnapshot", change={"topics": {"partitions": {"unaligned_records": "", "size": 0}}}),
)  # fmt: skip
async def same_metadata(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    await controller.topic([broker])
    snapshot, epoch = await latest(controller), controller.log.leader_epoch
    log, loaded = MetadataLog(controller.ask, epoch, AFTER_FIRST_RECORD), MetadataLog(controller.ask, epoch)
    if snapshot.end_offset > COMPARED_MAX:
        raise SkippedError(f"it stands for more than {COMPARED_MAX} records")
    await log.read()
    if log.snapshot is not None or not log.records:
        raise SkippedError("the records that it stands for are gone")
    replayed = MetadataImage()
    for record in log.records:
        if record.offset < snapshot.end_offset:
            replayed.apply(record.message, record.offset, record.epoch)
    await loaded.load(snapshot)
    wanted, found = _contents(replayed), _contents(loaded.image)
    different = [part for part in wanted if wanted[part] != found[part]]
    require(not different, *({part: contents[part] for part in different} for contents in (wanted, found)))


def _in_order(node: BrokerRegistration | ControllerRegistration) -> BrokerRegistration | ControllerRegistration:
    """Kafka keeps the features and listeners of a node in hash maps: a snapshot may have them in another order."""
    name = attrgetter("name")
    return replace(
        node, features=tuple(sorted(node.features, key=name)), listeners=tuple(sorted(node.listeners, key=name))
    )


def _contents(image: MetadataImage) -> dict[str, object]:
    """What an image has of a cluster; a snapshot has neither the offsets of registrations nor who got producer ids."""
    return {
        "features": image.features,
        "brokers": {key: replace(_in_order(each), registration_offset=0) for key, each in image.brokers.items()},
        "controllers": {key: _in_order(each) for key, each in image.controllers.items()},
        "topics": image.topics_by_name,
        "configs": {key: configs for key, configs in image.configs.items() if configs},
        "quotas": image.client_quotas,
        "producer ids": image.producer_ids.next_producer_id,
        "ACLs": image.acls,
        "SCRAM credentials": image.scram,
        "delegation tokens": image.delegation_tokens,
    }


@GROUP.case(
    "C-SNP-09", Level.MUST, "a piece of a snapshot comes with the leader and its address",
    source="RaftUtil.singletonFetchSnapshotResponse; KIP-853",
    mutant=on("FetchSnapshot", change={"topics": {"partitions": {"current_leader": {"leader_id": -1}}}}),
)  # fmt: skip
async def names_the_leader(controller: Controller) -> None:
    request = snapshot_piece_request(controller.log.leader_epoch, await latest(controller), 0)
    answer = await controller.ask(request)
    leader = metadata_partition(answer.topics).current_leader
    expect(leader, leader_id=controller.quorum.leader_id, leader_epoch=controller.log.leader_epoch)
    if controller.version(ApiKey.FETCH_SNAPSHOT) >= ENDPOINTS_SINCE_VERSION:
        await leads_to_the_leader(controller, answer.node_endpoints)
