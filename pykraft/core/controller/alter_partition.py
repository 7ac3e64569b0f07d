"""AlterPartition: a leader changes its ISR.

Source: ReplicationControlManager.alterPartition and validateAlterPartitionData (Kafka 3.9; the checks and their order
are the same since 3.4).
"""

from typing import Final

from pykraft.core.controller.errors import broker_with_epoch
from pykraft.core.controller.partition_change import PartitionChangeBuilder
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.time_slices import ENTRY_VALIDATION_US, TimeSlice, TimeSliced, in_time_slices
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER_CHANGE, LeaderRecoveryState, PartitionRegistration, TopicImage
from pykraft.core.image.partition_merge import merge_partition
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_partition_response as response_types
from pykraft.protocol.messages.alter_partition_request import (
    AlterPartitionRequestData,
    BrokerState,
    PartitionData,
    TopicData,
)
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord

TOPIC_IDS_SINCE_VERSION: Final = 2
BROKER_EPOCHS_SINCE_VERSION: Final = 3
UNKNOWN_BROKER_EPOCH: Final = -1
"""The broker epoch of an ISR member whose epoch the leader does not know: it is not checked."""


def alter_partition(
    ctx: OperationContext, request: AlterPartitionRequestData, api_version: int
) -> ControllerResult[response_types.AlterPartitionResponseData]:
    """Handle AlterPartition: apply a leader's ISR changes, each of which succeeds or fails independently.

    A new ISR can complete a reassignment. Raises ApiError STALE_BROKER_EPOCH.
    """

    def work(time_slice: TimeSlice) -> TimeSliced[response_types.AlterPartitionResponseData]:
        broker_with_epoch(time_slice.ctx.image, request.broker_id, request.broker_epoch)
        builder = PartitionChangeBuilder(time_slice.ctx)
        response = response_types.AlterPartitionResponseData()
        for topic_data in request.topics:
            topic_response = response_types.TopicData(topic_name=topic_data.topic_name, topic_id=topic_data.topic_id)
            response.topics.append(topic_response)
            for data in topic_data.partitions:
                if time_slice.is_over(ENTRY_VALIDATION_US):
                    yield
                    broker_with_epoch(time_slice.ctx.image, request.broker_id, request.broker_epoch)
                    builder = PartitionChangeBuilder(time_slice.ctx)
                topic = _topic(time_slice.ctx.image, topic_data, api_version)
                if topic is None:
                    by_id = api_version >= TOPIC_IDS_SINCE_VERSION
                    code = ErrorCode.UNKNOWN_TOPIC_ID if by_id else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                    topic_response.partitions.append(_refused(data, code))
                    continue
                partition = topic.partitions.get(data.partition_index)
                isr = _new_isr(data, api_version)
                code = _check(time_slice.ctx.image, request.broker_id, partition, data, isr, api_version)
                if partition is None or code is not ErrorCode.NONE:
                    topic_response.partitions.append(_refused(data, code))
                    continue
                topic_response.partitions.append(_alter(builder, topic, partition, data, isr, api_version, time_slice))
        return response

    return in_time_slices(ctx, work, atomic=False)


def _topic(image: MetadataImage, data: TopicData, api_version: int) -> TopicImage | None:
    if api_version >= TOPIC_IDS_SINCE_VERSION:
        return image.topics_by_id.get(data.topic_id)
    return image.topics_by_name.get(data.topic_name)


def _new_isr(data: PartitionData, api_version: int) -> list[BrokerState]:
    if api_version >= BROKER_EPOCHS_SINCE_VERSION:
        return data.new_isr_with_epochs
    return [BrokerState(broker_id, UNKNOWN_BROKER_EPOCH) for broker_id in data.new_isr]


def _refused(data: PartitionData, code: ErrorCode) -> response_types.PartitionData:
    return response_types.PartitionData(partition_index=data.partition_index, error_code=code.value)


def _check(
    image: MetadataImage,
    broker_id: int,
    partition: PartitionRegistration | None,
    data: PartitionData,
    isr: list[BrokerState],
    api_version: int,
) -> ErrorCode:
    """Validate one partition's ISR change, and return the error code of the first failed check, or NONE."""
    code = ErrorCode.NONE
    if partition is None:
        code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    elif data.leader_epoch > partition.leader_epoch or data.partition_epoch > partition.partition_epoch:
        # The leader has read newer metadata than this controller, which therefore is no longer the active one.
        code = ErrorCode.NOT_CONTROLLER
    elif data.leader_epoch < partition.leader_epoch:
        code = ErrorCode.FENCED_LEADER_EPOCH
    elif broker_id != partition.leader:
        code = ErrorCode.INVALID_REQUEST
    elif data.partition_epoch < partition.partition_epoch:
        code = ErrorCode.INVALID_UPDATE_VERSION
    elif not _is_possible(partition, data, isr):
        code = ErrorCode.INVALID_REQUEST
    elif not all(_is_eligible(image, member) for member in isr):
        by_id = api_version >= TOPIC_IDS_SINCE_VERSION
        code = ErrorCode.INELIGIBLE_REPLICA if by_id else ErrorCode.OPERATION_NOT_ATTEMPTED
    return code


def _is_possible(partition: PartitionRegistration, data: PartitionData, isr: list[BrokerState]) -> bool:
    members = [member.broker_id for member in isr]
    if len(set(members)) != len(members) or not set(members) <= set(partition.replicas):
        return False
    if partition.leader not in members:
        return False
    if data.leader_recovery_state not in LeaderRecoveryState.__members__.values():
        return False
    if data.leader_recovery_state == LeaderRecoveryState.RECOVERED:
        return True
    return len(members) == 1 and partition.leader_recovery_state == LeaderRecoveryState.RECOVERING


def _is_eligible(image: MetadataImage, member: BrokerState) -> bool:
    broker = image.brokers.get(member.broker_id)
    return (
        broker is not None
        and not broker.fenced
        and not broker.in_controlled_shutdown
        and member.broker_epoch in (UNKNOWN_BROKER_EPOCH, broker.epoch)
    )


def _alter(
    builder: PartitionChangeBuilder,
    topic: TopicImage,
    partition: PartitionRegistration,
    data: PartitionData,
    isr: list[BrokerState],
    api_version: int,
    time_slice: TimeSlice,
) -> response_types.PartitionData:
    record = builder.build(
        topic.id,
        data.partition_index,
        partition,
        builder.election(topic.name),
        isr=tuple(member.broker_id for member in isr),
        leader_recovery_state=data.leader_recovery_state,
    )
    after = partition
    if record is not None:
        time_slice.write([record])
        change = record.message
        assert isinstance(change, PartitionChangeRecord)
        after = merge_partition(partition, change)
        if change.leader not in (NO_LEADER_CHANGE, partition.leader):
            # The new ISR completed a reassignment that leaves the sender out.
            by_id = api_version >= TOPIC_IDS_SINCE_VERSION
            return _refused(data, ErrorCode.NEW_LEADER_ELECTED if by_id else ErrorCode.FENCED_LEADER_EPOCH)
    return response_types.PartitionData(
        partition_index=data.partition_index,
        leader_id=after.leader,
        leader_epoch=after.leader_epoch,
        isr=list(after.isr),
        leader_recovery_state=after.leader_recovery_state,
        partition_epoch=after.partition_epoch,
    )
