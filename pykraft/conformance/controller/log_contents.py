"""C-LOG: the contents of the metadata log. The log is read from its start, so it has the records of all other cases."""

from __future__ import annotations

import base64
from collections.abc import Mapping, Sequence
from functools import cache
from typing import Final

from pykraft.client.metadata_log import fetch_request
from pykraft.conformance.case import Group, Level, Mutant, SkippedError, expect, on, require
from pykraft.conformance.controller.metadata_log import Record
from pykraft.conformance.controller.quorum_requests import fetch, first_batch
from pykraft.conformance.controller.target import Controller
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.image.model import NO_LEADER
from pykraft.log.batch import ControlRecordType, encode_batch
from pykraft.protocol.api import record_versions, releases
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.register_controller_record import RegisterControllerRecord
from pykraft.protocol.records.topic_record import TopicRecord

GROUP: Final = Group[Controller]("C-LOG", "metadata log contents")

TOPICS: Final = 3
EMPTY: Final = on("Fetch", change={"responses": {"partitions": {"records": ""}}})


def log_with(*records: Message) -> Mutant:
    """Return a mutant whose log is one batch with these records, in version 0."""
    values = [encode_record(record, 0) for record in records]
    batch = encode_batch(values, base_offset=0, leader_epoch=1, timestamp_ms=0)
    partition = {"records": base64.b64encode(batch).decode(), "high_watermark": len(records)}
    return on("Fetch", change={"responses": {"partitions": partition}})


async def records_of(controller: Controller) -> list[Record]:
    """Return all committed records. Raises FailedError."""
    await controller.log.read()
    return controller.log.records


async def wait_for_record(controller: Controller, kind: type[Message]) -> None:
    """Wait until a new record of this type is committed. Raises FailedError."""

    def has_one(records: Sequence[Record]) -> bool:
        return any(isinstance(each.message, kind) for each in records)

    await controller.log.read()
    records = await controller.repeat(controller.log.read, has_one)
    require(has_one(records), f"a {kind.__name__}", f"none within {controller.settings.timeout_s:g} s")


@GROUP.case(
    "C-LOG-01", Level.MUST, "every batch and record can be decoded, and their offsets are contiguous",
    source="DefaultRecordBatch; RecordsIterator.readRecord", mutant=on("Fetch", corrupt="crc"),
)  # fmt: skip
async def can_be_read(controller: Controller) -> None:
    require(await records_of(controller), "records", "none")


@GROUP.case(
    "C-LOG-03", Level.MUST, "every leader epoch begins with a LeaderChangeMessage",
    source="LeaderState.appendLeaderChangeMessageAndBootstrapRecords", mutant=log_with(NoOpRecord()),
)  # fmt: skip
async def leader_changes(controller: Controller) -> None:
    await controller.log.read()
    log, leaders = controller.log, dict[int, int]()
    for batch in log.control_batches:
        if batch.control_types[0] == ControlRecordType.LEADER_CHANGE:
            leaders[batch.header.base_offset] = LeaderChangeMessage.decode(batch.values[0], 0).leader_id
    epoch = 0 if log.snapshot is None else log.snapshot.epoch
    for header in log.batches:
        if header.leader_epoch > epoch:
            epoch, offset = header.leader_epoch, header.base_offset
            require(offset in leaders, f"a LeaderChangeMessage at offset {offset}, where epoch {epoch} begins", "none")
    if leaders and epoch == controller.quorum.leader_epoch:
        leader_id = leaders[max(leaders)]
        require(leader_id == controller.quorum.leader_id, f"leader {controller.quorum.leader_id}", leader_id)


@GROUP.case(
    "C-LOG-04", Level.MUST, "the first metadata record is the FeatureLevelRecord of metadata.version",
    source="ActivationRecordsGenerator.recordsForEmptyLog", mutant=log_with(NoOpRecord()),
)  # fmt: skip
async def begins_with_version(controller: Controller) -> None:
    messages = [each.message for each in (await records_of(controller))[:2]]
    require(messages, "records", "none")
    first = messages[1] if isinstance(messages[0], BeginTransactionRecord) else messages[0]
    require(isinstance(first, FeatureLevelRecord), "a FeatureLevelRecord", first)
    expect(first, name=FEATURE_NAME)


@GROUP.case(
    "C-LOG-05", Level.MUST, "the current epoch gets a metadata record, which brokers wait for to catch up",
    source="MetadataLoader.stillNeedToCatchUp", mutant=EMPTY,
)  # fmt: skip
async def follows_on_the_leader(controller: Controller) -> None:
    await controller.log.read()
    if not controller.log.records or controller.log.records[-1].epoch < controller.quorum.leader_epoch:
        await wait_for_record(controller, Message)


@GROUP.case(
    "C-LOG-06", Level.MUST, "no record type or version is newer than the finalized metadata.version",
    source="MetadataVersion",
    mutant=log_with(FeatureLevelRecord(FEATURE_NAME, MetadataVersion.IBP_3_4_IV0), RegisterControllerRecord()),
)  # fmt: skip
async def versions(controller: Controller) -> None:
    level = None
    for record in await records_of(controller):
        if isinstance(record.message, FeatureLevelRecord) and record.message.name == FEATURE_NAME:
            level = MetadataVersion(record.message.feature_level)
        if level is not None:
            name = type(record.message).__name__
            lowest, highest = _record_versions(level).get(name, (0, -1))
            is_known = lowest <= record.version <= highest
            wanted = f"{name} v{lowest} to v{highest}, for {level.text}"
            require(is_known, wanted, f"v{record.version} at offset {record.offset}")


@cache
def _record_versions(level: MetadataVersion) -> Mapping[str, tuple[int, int]]:
    """Return the version range of each record type in the release of this metadata.version."""
    patch = next((each for each in releases() if each.startswith(f"{level.release}.")), releases()[0])
    return record_versions(patch)


@GROUP.case(
    "C-LOG-07", Level.MUST, "the topics of one CreateTopics are in one batch, each with its partitions in order",
    source="ReplicationControlManager.createTopics", mutant=EMPTY,
)  # fmt: skip
async def created_together(controller: Controller) -> None:
    await controller.live_brokers(1)
    await controller.log.read()
    names = [controller.topic_name() for _ in range(TOPICS)]
    request = CreateTopicsRequestData([CreatableTopic(name, 2, 1) for name in names], timeout_ms=5000)
    for topic in (await controller.send(request)).topics:
        expect(topic, error_code=ErrorCode.NONE)
    found: dict[str, list[int]] = {name: [] for name in names}
    offsets = []
    for record in await controller.log.read():
        if isinstance(partition := record.message, PartitionRecord):
            topic = controller.log.image.topics_by_id.get(partition.topic_id)
            if topic is not None and topic.name in found:
                _expect_initial_state(partition)
                found[topic.name].append(partition.partition_id)
                offsets.append(record.offset)
    wanted = {name: [0, 1] for name in names}
    require(found == wanted, wanted, found)
    ends = [each.next_offset for each in controller.log.batches if min(offsets) < each.next_offset <= max(offsets)]
    require(not ends, f"one batch from offset {min(offsets)} to {max(offsets)}", f"batches that end at {ends}")


def _expect_initial_state(partition: PartitionRecord) -> None:
    """Raises FailedError unless the record has the state of a new partition."""
    initial = {"leader_epoch": 0, "partition_epoch": 0, "leader_recovery_state": 0}
    expect(partition, isr=partition.replicas, removing_replicas=[], adding_replicas=[], **initial)
    require(partition.leader in partition.replicas, f"a leader among {partition.replicas}", partition.leader)


@GROUP.case(
    "C-LOG-08", Level.MUST, "every BeginTransactionRecord is followed by the end or abort of the transaction",
    source="KIP-868", since="3.6", mutant=log_with(BeginTransactionRecord("never ends")),
)  # fmt: skip
async def transactions(controller: Controller) -> None:
    await controller.repeat(controller.log.read, lambda _: not controller.log.image.in_transaction)
    image = controller.log.image
    require(not image.in_transaction, "an ended transaction", f"one open since offset {image.transaction_start_offset}")


@GROUP.case(
    "C-LOG-09", Level.MUST, "every partition leader is in the ISR, and every ISR member is a replica",
    source="PartitionRegistration.merge",
    mutant=log_with(TopicRecord("t", bytes(16)), PartitionRecord(replicas=[1, 2], isr=[1], leader=2)),
)  # fmt: skip
async def leaders_in_sync(controller: Controller) -> None:
    image = MetadataImage()
    for record in await records_of(controller):
        image.apply(record.message, record.offset, record.epoch)
        if isinstance(record.message, PartitionRecord | PartitionChangeRecord):
            partition = image.partition(record.message.topic_id, record.message.partition_id)
            assert partition is not None
            is_led = partition.leader == NO_LEADER or partition.leader in partition.isr
            is_sound = is_led and set(partition.isr) <= set(partition.replicas)
            require(is_sound, "leader in ISR, and ISR within replicas", f"{partition} at {record.offset}")


@GROUP.case(
    "C-LOG-10", Level.MUST, "records refer only to existing topics, partitions, brokers and broker epochs",
    source="ClusterControlManager.replayRegistrationChange",
    mutant=log_with(RegisterBrokerRecord(broker_id=1, broker_epoch=5), FenceBrokerRecord(1, 4)),
)  # fmt: skip
async def known_to_the_log(controller: Controller) -> None:
    require(await records_of(controller), "records", "none")


@GROUP.case(
    "C-LOG-11", Level.KAFKA, "an idle controller writes a NoOpRecord periodically",
    source="QuorumControllerTest.testNoOpRecordWriteAfterTimeout", mutant=EMPTY,
)  # fmt: skip
async def idle(controller: Controller) -> None:
    if await records_of(controller) and not controller.log.image.metadata_version.is_no_op_record_supported:
        raise SkippedError("metadata.version is below 3.3-IV1")
    await wait_for_record(controller, NoOpRecord)


@GROUP.case(
    "C-LOG-12", Level.MUST, "committed batches are unchanged when they are fetched again",
    source="KafkaMetadataLog.appendAsLeader", mutant=on("Fetch", nth=2, corrupt="epoch"),
)  # fmt: skip
async def read_again(controller: Controller) -> None:
    await controller.log.read()
    batches = controller.log.batches
    if len(batches) < 2:
        raise SkippedError("the log has fewer than two batches after the snapshot")
    for number in {1, len(batches) // 2, len(batches) - 1}:
        before, batch = batches[number - 1], batches[number]
        request = fetch_request(controller.log.leader_epoch, batch.base_offset, before.leader_epoch)
        partition = await fetch(controller, request)
        if partition.snapshot_id.epoch < 0:  # A snapshot may have replaced the batch meanwhile.
            found = first_batch(partition)
            require(found == batch, batch, found)
