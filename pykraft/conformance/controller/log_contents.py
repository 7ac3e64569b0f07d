"""C-LOG: the contents of the metadata log. These cases run last, so that they also see the other cases' records."""

import base64
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import cache
from itertools import chain, cycle, pairwise
from typing import Final
from weakref import WeakSet

from pykraft.client.metadata_log import fetch_request
from pykraft.common.wording import and_more, listed
from pykraft.conformance.case import (
    FailedError,
    Group,
    Level,
    Mutant,
    SkippedError,
    above,
    expect,
    expect_equal,
    if_possible,
    on,
    one_of,
    recommended,
    require,
)
from pykraft.conformance.controller.metadata_log import AFTER_FIRST_RECORD, LOG, UNREADABLE, MetadataLog, Record
from pykraft.conformance.controller.quorum_requests import fetch, first_batch
from pykraft.conformance.controller.situations import begin_shutdown
from pykraft.conformance.controller.snapshots import COMPARED_MAX, latest
from pykraft.conformance.controller.target import Controller, assigned_topic
from pykraft.conformance.controller.topics import CONFIGS, config_entries, create, topic
from pykraft.conformance.controller.workload import write_all_kinds
from pykraft.conformance.rows import Comparison
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import NO_LEADER, ResourceType
from pykraft.core.log.batch import (
    CRC_START,
    HEADER_SIZE,
    ControlRecordType,
    batch_crc,
    encode_batch,
    read_header,
    whole_batches,
)
from pykraft.core.log.irregular import Irregularity
from pykraft.protocol.api import ApiKey, record_versions, releases
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.protocol.records.fence_broker_record import FenceBrokerRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.register_controller_record import RegisterControllerRecord
from pykraft.protocol.records.topic_record import TopicRecord

GROUP: Final = Group[Controller]("C-LOG", "metadata log contents")

_exercised: Final = WeakSet[Controller]()
"""The controllers on which `records_of` has already created and removed its sample metadata."""

TIMESTAMP_DELTA_AT: Final = 2
OFFSET_DELTA_AT: Final = 3
"""The byte position of the offset delta in a short record, after its length, attributes and timestamp delta."""
EMPTY: Final = on("Fetch", change={"responses": {"partitions": {"records": ""}}})
MANY_PARTITIONS: Final = 150
REFETCHED_MAX: Final = 30


def log_with(*records: Message, byte: int = 0, value: int | None = None) -> Mutant:
    """Return a fault rule that replaces the fetched log with one batch of these records, in version 0.

    If `value` is given, it overwrites position `byte` of the first record.
    """
    values = [encode_record(record, 0) for record in records]
    batch = bytearray(encode_batch(values, base_offset=0, leader_epoch=1, timestamp_ms=0))
    if value is not None:
        batch[HEADER_SIZE + byte] = value
        batch[CRC_START - 4 : CRC_START] = batch_crc(bytes(batch), 0, len(batch)).to_bytes(4)
    partition = {"records": base64.b64encode(batch).decode(), "high_watermark": len(records)}
    return on("Fetch", change={"responses": {"partitions": partition}})


async def expect_regular(controller: Controller, *kinds: Irregularity) -> None:
    """Check that the metadata log shows none of these deviations from what Kafka writes.

    Otherwise raises a FailedError that lists the result for each kind.
    """
    require(await records_of(controller), "metadata log", "records", "none")
    log, rows = controller.log, []
    for kind in kinds:
        more = f", {and_more(log.counts[kind] - 1)}" * (log.counts[kind] > 1)
        actual = log.irregularities.get(kind, kind.regular) + more
        rows.append(Comparison(kind.field, kind.regular, actual, kind in log.irregularities))
    if found := {row.field: row for row in rows if row.differs}:
        raise FailedError(
            {field: row.expected for field, row in found.items()},
            {field: row.actual for field, row in found.items()},
            rows=rows,
            cause=f"the metadata log is irregular: {listed(found)}",
        )


async def records_of(controller: Controller) -> list[Record]:
    """Return the committed records. The first call creates and removes many kinds of metadata. Raises FailedError."""
    await controller.log.read()
    if controller not in _exercised:
        _exercised.add(controller)
        await write_all_kinds(controller)
        await controller.remove_created()
        await controller.log.read()
    return controller.log.records


async def wait_for_record(controller: Controller, kind: type[Message]) -> None:
    """Wait until a new record of this type is committed. Raises FailedError."""

    def has_one(records: Sequence[Record]) -> bool:
        return any(isinstance(each.message, kind) for each in records)

    await controller.log.read()
    records = await controller.repeat(controller.log.read, has_one)
    require(
        has_one(records),
        "new records in the log",
        f"a {kind.__name__}",
        f"none within {controller.settings.timeout_s:g} s",
    )


@GROUP.case(
    "C-LOG-01",
    Level.MUST,
    "every batch and record can be decoded, and their offsets are contiguous",
    rule="Every batch of the metadata log must have magic 2, a correct CRC and records that decode. It must begin at "
    "the offset after the previous batch, and its leader epoch must not be lower.",
    apis="Fetch v13+",
    source="DefaultRecordBatch.ensureValid; RecordsIterator.readBatch",
    mutant=on("Fetch", corrupt="crc"),
)
async def can_be_read(controller: Controller) -> None:
    require(await records_of(controller), "metadata log", "records", "none")


def _leader_in(value: bytes) -> int:
    """Return the leader of a LeaderChangeMessage, which begins with its version. Raises FailedError."""
    try:
        return LeaderChangeMessage.decode(value, int.from_bytes(value[:2])).leader_id
    except ProtocolError as error:
        raise FailedError("a message that can be decoded", str(error), "LeaderChangeMessage") from error


@GROUP.case(
    "C-LOG-03",
    Level.SHOULD,
    "every leader epoch begins with a LeaderChangeMessage",
    rule="The first batch of each leader epoch should be a control batch that begins with a LeaderChangeMessage "
    "naming that epoch's leader.",
    apis="Fetch v13+",
    source="LeaderState.appendStartOfEpochControlRecords",
    mutant=log_with(NoOpRecord()),
)
async def leader_changes(controller: Controller) -> None:
    await controller.log.read()
    log, leaders = controller.log, dict[int, int]()
    for batch in log.control_batches:
        if batch.control_types[0] == ControlRecordType.LEADER_CHANGE:
            leaders[batch.header.base_offset] = _leader_in(batch.values[0])
    epoch = 0 if log.snapshot is None else log.snapshot.epoch
    for header in log.batches:
        if header.leader_epoch > epoch:
            epoch, offset = header.leader_epoch, header.base_offset
            require(
                offset in leaders,
                "first batch of an epoch",
                f"a LeaderChangeMessage at offset {offset}, where epoch {epoch} begins",
                "none",
            )
    if leaders and epoch == controller.quorum.leader_epoch:
        leader_id = leaders[max(leaders)]
        require(
            leader_id == controller.quorum.leader_id,
            "LeaderChangeMessage.leaderId",
            controller.quorum.leader_id,
            leader_id,
        )


async def _beginnings(controller: Controller) -> list[Sequence[Record]]:
    """Read the metadata in up to three ways, and return a list of records for each.

    The ways are: as a new broker would, from the latest snapshot, and from the start of the log.
    """
    await controller.log.read()
    found: list[Sequence[Record]] = [controller.log.records]
    with suppress(SkippedError):
        snapshot, loaded = await latest(controller), MetadataLog(controller.send, controller.log.leader_epoch)
        with if_possible("the snapshot"):
            await loaded.load(snapshot)
            found.append(loaded.records)
            if snapshot.end_offset <= COMPARED_MAX:
                log = MetadataLog(controller.send, controller.log.leader_epoch, AFTER_FIRST_RECORD)
                if await log.read():
                    found.append(log.records)
    return found


@GROUP.case(
    "C-LOG-04",
    Level.MUST,
    "the first metadata record is the FeatureLevelRecord of metadata.version",
    rule="The first metadata record of a log or snapshot must be the FeatureLevelRecord of metadata.version. Only a "
    "BeginTransactionRecord may precede it.",
    apis="Fetch v13+",
    source="ActivationRecordsGenerator.recordsForEmptyLog",
    mutant=log_with(NoOpRecord()),
)
async def begins_with_version(controller: Controller) -> None:
    for records in await _beginnings(controller):
        messages = [each.message for each in records[:2]]
        require(messages, "metadata log", "records", "none")
        first = messages[-1] if isinstance(messages[0], BeginTransactionRecord) else messages[0]
        require(
            isinstance(first, FeatureLevelRecord), "first metadata record", "a FeatureLevelRecord", type(first).__name__
        )
        expect(first, name=FEATURE_NAME)


@GROUP.case(
    "C-LOG-05",
    Level.MUST,
    "the current epoch gets a metadata record, which brokers wait for to catch up",
    rule="A quorum leader must commit a metadata record in its epoch even when nothing happens. A starting Kafka "
    "broker publishes no metadata while the log has only control records.",
    apis="Fetch v13+",
    source="MetadataLoader.stillNeedToCatchUp",
    mutant=EMPTY,
)
async def follows_on_the_leader(controller: Controller) -> None:
    await controller.log.read()
    if not controller.log.records or controller.log.records[-1].epoch < controller.quorum.leader_epoch:
        await wait_for_record(controller, Message)


@GROUP.case(
    "C-LOG-06",
    Level.MUST,
    "no record type or version is newer than the finalized metadata.version",
    rule="The log must have no record type or record version that the Kafka release of the finalized metadata.version "
    "cannot read.",
    apis="Fetch v13+",
    source="MetadataVersion.registerBrokerRecordVersion; MetadataVersion.partitionRecordVersion",
    mutant=log_with(FeatureLevelRecord(FEATURE_NAME, MetadataVersion.IBP_3_4_IV0), RegisterControllerRecord()),
)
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
            require(is_known, "record version", wanted, f"v{record.version} at offset {record.offset}")


@cache
def _record_versions(level: MetadataVersion) -> Mapping[str, tuple[int, int]]:
    """Return the version range of each record type in the release of this metadata.version."""
    patch = next((each for each in releases() if each.startswith(f"{level.release}.")), releases()[0])
    return record_versions(patch)


@GROUP.case(
    "C-LOG-07",
    Level.MUST,
    "each topic of a CreateTopics is in one batch with all its partitions",
    rule="A new topic must be written in one batch, with a PartitionRecord for each partition that has no negative "
    "epoch, and every replica in the ISR whose broker is neither fenced nor shutting down. Both epochs should be 0, "
    "the partitions should be in the order of their indexes, and all topics of a request should share the batch.",
    apis="BrokerRegistration, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="ReplicationControlManager.createTopics",
    mutant=EMPTY,
)
async def created_together(controller: Controller) -> None:
    a, b, fenced = await controller.brokers(live=2, fenced=1)
    inactive = [fenced]
    with if_possible("a broker in controlled shutdown"):
        (leaving,) = await controller.live_brokers(1)
        await begin_shutdown(controller, leaving)
        inactive.append(leaving)
    manual = assigned_topic(controller.topic_name(), [*inactive, a, b], [a, b, *inactive], [b, *inactive, a])
    manual.assignments.reverse()
    topics = [
        topic(controller.topic_name(), 2),
        manual,
        topic(controller.topic_name(), MANY_PARTITIONS, 3, configs=config_entries(CONFIGS)),
        topic(controller.topic_name(), 12, 2),
    ]
    wanted = {entry.name: list(range(len(entry.assignments) or entry.num_partitions)) for entry in topics}
    await controller.log.read()
    await create(controller, *topics)
    found: dict[str, list[int]] = {name: [] for name in wanted}
    names, offsets = {}, {name: list[int]() for name in wanted}
    for record in await controller.log.read():
        match message := record.message:
            case TopicRecord() if message.name in wanted:
                names[message.topic_id] = message.name
                offsets[message.name].append(record.offset)
            case PartitionRecord() if message.topic_id in names:
                _expect_initial_state(message, controller.log.image)
                found[names[message.topic_id]].append(message.partition_id)
                offsets[names[message.topic_id]].append(record.offset)
            case ConfigRecord() if message.resource_name in wanted:
                offsets[message.resource_name].append(record.offset)
    expect_equal("partition indexes of topic", wanted, {name: sorted(indexes) for name, indexes in found.items()})
    for name in wanted:
        _expect_one_batch(controller, f"batches of topic {name}", offsets[name])
    with recommended():
        expect_equal("partition indexes of topic", wanted, found)
        _expect_one_batch(controller, "batches of the request", list(chain.from_iterable(offsets.values())))


def _expect_one_batch(controller: Controller, field: str, offsets: Sequence[int]) -> None:
    ends = [each.next_offset for each in controller.log.batches if min(offsets) < each.next_offset <= max(offsets)]
    require(
        not ends,
        field,
        f"one batch from offset {min(offsets)} to {max(offsets)}",
        f"batches that end at {ends}",
    )


def _expect_initial_state(partition: PartitionRecord, image: MetadataImage) -> None:
    """Raises FailedError unless the record has the state of a new partition."""
    inactive = {broker.id for broker in image.brokers.values() if broker.fenced or broker.in_controlled_shutdown}
    isr = [replica for replica in partition.replicas if replica not in inactive]
    initial = {"leader_epoch": above(-1), "partition_epoch": above(-1), "leader_recovery_state": 0}
    expect(partition, leader=one_of(*isr), removing_replicas=[], adding_replicas=[], **initial)
    expect_equal("PartitionRecord.isr", sorted(isr), sorted(partition.isr))
    with recommended():
        expect(partition, leader_epoch=0, partition_epoch=0)


@GROUP.case(
    "C-LOG-08",
    Level.MUST,
    "every BeginTransactionRecord is followed by the end or abort of the transaction",
    rule="Every BeginTransactionRecord must soon be followed by an EndTransactionRecord or AbortTransactionRecord, "
    "because brokers apply nothing in between.",
    apis="Fetch v13+",
    source="MetadataBatchLoader.replay; KIP-868",
    since="3.6",
    mutant=log_with(BeginTransactionRecord("never ends")),
)
async def transactions(controller: Controller) -> None:
    await records_of(controller)
    await controller.repeat(controller.log.read, lambda _: not controller.log.image.in_transaction)
    image = controller.log.image
    require(
        not image.in_transaction,
        "metadata transaction",
        "an ended transaction",
        f"one open since offset {image.transaction_start_offset}",
    )


@GROUP.case(
    "C-LOG-09",
    Level.MUST,
    "every partition leader is in the ISR, and every ISR member is a replica",
    rule="After every PartitionRecord and PartitionChangeRecord, the partition's leader must be -1 or in the ISR, and "
    "every ISR member must be a replica.",
    apis="Fetch v13+",
    source="PartitionChangeBuilder.tryElection; ReplicationControlManager.validateAlterPartitionData",
    mutant=log_with(TopicRecord("t", bytes(16)), PartitionRecord(replicas=[1, 2], isr=[1], leader=2)),
)
async def leaders_in_sync(controller: Controller) -> None:
    image = MetadataImage()
    for record in await records_of(controller):
        try:
            image.apply(record.message, record.offset, record.epoch)
        except ReplayError:  # C-LOG-10 reports it.
            continue
        if isinstance(record.message, PartitionRecord | PartitionChangeRecord):
            partition = image.partition(record.message.topic_id, record.message.partition_id)
            assert partition is not None
            is_led = partition.leader == NO_LEADER or partition.leader in partition.isr
            is_sound = is_led and set(partition.isr) <= set(partition.replicas)
            require(
                is_sound,
                f"{type(record.message).__name__} in the log",
                "leader in ISR, and ISR within replicas",
                f"leader {partition.leader}, ISR {partition.isr}, replicas {partition.replicas}"
                f" at offset {record.offset}",
            )


@GROUP.case(
    "C-LOG-10",
    Level.MUST,
    "records refer only to existing topics, partitions, brokers and broker epochs",
    rule="A record must refer only to topics, partitions and brokers that earlier records have created, and to a "
    "broker only with its registered epoch.",
    apis="Fetch v13+",
    source="ClusterControlManager.replayRegistrationChange",
    mutant=log_with(RegisterBrokerRecord(broker_id=1, broker_epoch=5), FenceBrokerRecord(1, 4)),
)
async def known_to_the_log(controller: Controller) -> None:
    try:
        await expect_regular(controller, Irregularity.REPLAY)
    except FailedError as failure:
        if failure.cause != UNREADABLE and (kind := controller.log.first_unreplayable):
            failure.cause, failure.suspects = None, [kind]
        raise
    log, epochs, topics = controller.log, dict[int, int](), set[str]()
    for record in log.records:  # A broker replays these references without an error.
        is_after_snapshot = log.snapshot is None or record.offset >= log.snapshot.end_offset
        match message := record.message:
            case RegisterBrokerRecord():
                epochs[message.broker_id] = message.broker_epoch
            case TopicRecord():
                topics.add(message.name)
            case ProducerIdsRecord() if is_after_snapshot and message.broker_epoch >= 0:  # A migration copies -1.
                expect(message, broker_epoch=epochs.get(message.broker_id))
            case ConfigRecord(resource_type=ResourceType.TOPIC) if (
                is_after_snapshot and message.resource_name.startswith(controller.prefix)
            ):
                require(
                    message.resource_name in topics,
                    f"ConfigRecord at offset {record.offset}",
                    "an earlier TopicRecord",
                    "none",
                )


@GROUP.case(
    "C-LOG-11",
    Level.KAFKA,
    "an idle controller writes a NoOpRecord periodically",
    rule="An idle Kafka controller appends a NoOpRecord every metadata.max.idle.interval.ms, which is 500 ms by "
    "default.",
    apis="Fetch v13+",
    source="QuorumControllerTest.testNoOpRecordWriteAfterTimeout",
    mutant=EMPTY,
)
async def idle(controller: Controller) -> None:
    if await records_of(controller) and not controller.log.image.metadata_version.is_no_op_record_supported:
        raise SkippedError("metadata.version is below 3.3-IV1")
    await wait_for_record(controller, NoOpRecord)


@GROUP.case(
    "C-LOG-12",
    Level.MUST,
    "committed batches are unchanged when they are fetched again",
    rule="A batch below the high watermark must have the same offset, leader epoch, timestamps and CRC whenever it is "
    "fetched.",
    apis="Fetch v13+",
    source="KafkaMetadataLog.read",
    mutant=on("Fetch", nth=2, corrupt="epoch"),
)
async def read_again(controller: Controller) -> None:
    await controller.log.read()
    log = controller.log
    if len(log.batches) < 2:
        raise SkippedError("the log has fewer than two batches after the snapshot")
    known, pairs = {batch.base_offset: batch for batch in log.batches}, list(pairwise(log.batches))
    # The first response has most of the log. The others begin at a control batch, or near the log's end.
    starts = [pairs[0], *[pair for pair in pairs if pair[1].is_control][-3:], *pairs[-REFETCHED_MAX::3], pairs[-1]]
    positions = [(batch, batch.base_offset, before.leader_epoch) for before, batch in starts]
    inside = [(batch, batch.base_offset + 1, batch.leader_epoch) for batch in log.batches if batch.record_count > 1]
    versions = cycle(controller.each_version(ApiKey.FETCH, LOG.lowest))
    for (batch, offset, last_epoch), version in zip([*positions, *inside[-2:]], versions, strict=False):
        partition = await fetch(controller, fetch_request(log.leader_epoch, offset, last_epoch), version)
        if partition.snapshot_id.epoch < 0:  # A snapshot may have replaced the batch meanwhile.
            if offset == batch.base_offset:
                expect_equal("refetched batch's", batch, first_batch(partition))
            data, position = whole_batches(partition.records or b""), 0
            while (
                position + HEADER_SIZE <= len(data)
                and (header := read_header(data, position)).base_offset < log.end_offset
            ):
                expect_equal("refetched batch's", known.get(header.base_offset), header)
                position += header.size


@GROUP.case(
    "C-LOG-13",
    Level.MUST,
    "no record has a timestamp delta or headers, and no metadata record has a key",
    rule="Every record of the metadata log must have a timestamp delta of 0 and no headers, and only control records "
    "may have a key. Kafka's brokers cannot read any other log.",
    apis="Fetch v13+",
    source="RecordsIterator.readRecord; RecordsIterator.decodeDataRecord",
    mutant=log_with(NoOpRecord(), byte=TIMESTAMP_DELTA_AT, value=2),
)
async def accepted_by_kafka(controller: Controller) -> None:
    await expect_regular(controller, *(kind for kind in Irregularity if kind.is_rejected))


@GROUP.case(
    "C-LOG-14",
    Level.SHOULD,
    "batches and records have the offset deltas, attributes and sizes that Kafka writes",
    rule="A record's offset delta should be its index in the batch, its attributes should be 0, and batches should be "
    "uncompressed and have no unused bytes. Kafka's brokers read a log that differs in this, but other tools may "
    "not.",
    apis="Fetch v13+",
    source="BatchBuilder.appendRecord; BatchBuilder.writeRecord",
    mutant=log_with(NoOpRecord(), byte=OFFSET_DELTA_AT, value=2),
)
async def as_kafka_writes(controller: Controller) -> None:
    tolerated = (kind for kind in Irregularity if not kind.is_rejected and kind is not Irregularity.REPLAY)
    await expect_regular(controller, *tolerated)
