"""AssignReplicasToDirs: a broker reports in which log directories its replicas are (KIP-858).

Source: ReplicationControlManager.handleAssignReplicasToDirs (Kafka 3.9).
"""

from pykraft.core.controller.errors import ApiError, broker_with_epoch
from pykraft.core.controller.partition_change import Election, PartitionChangeBuilder, leader_and_isr_updates
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.controller.time_slices import ENTRY_VALIDATION_US, TimeSlice, TimeSliced, in_time_slices
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration, TopicImage
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import assign_replicas_to_dirs_response as response_types
from pykraft.protocol.messages.assign_replicas_to_dirs_request import AssignReplicasToDirsRequestData
from pykraft.protocol.record_frame import ApiMessageAndVersion
from pykraft.protocol.uuids import Uuid


def assign_replicas_to_dirs(
    ctx: OperationContext, request: AssignReplicasToDirsRequestData
) -> ControllerResult[response_types.AssignReplicasToDirsResponseData]:
    """Handle AssignReplicasToDirs: record which log directory holds each of a broker's replicas.

    A replica is removed from the ISR if its directory is not in the broker's registration. Unlike Kafka 4.0 to 4.2,
    this keeps the partition's eligible leader replicas, which have all committed records regardless of their directory.

    Raises ApiError UNSUPPORTED_VERSION, STALE_BROKER_EPOCH.
    """
    image = ctx.image
    if not image.metadata_version.is_directory_assignment_supported:
        raise ApiError(
            ErrorCode.UNSUPPORTED_VERSION,
            "Directory assignment is not supported yet. It needs metadata.version 3.7-IV2 or later, not"
            f" {image.metadata_version.text}.",
        )

    def work(time_slice: TimeSlice) -> TimeSliced[response_types.AssignReplicasToDirsResponseData]:
        assigner = _DirectoryAssigner(time_slice.ctx, request)
        response = response_types.AssignReplicasToDirsResponseData()
        for directory in request.directories:
            directory_response = response_types.DirectoryData(id=directory.id)
            response.directories.append(directory_response)
            for topic_data in directory.topics:
                topic_response = response_types.TopicData(topic_id=topic_data.topic_id)
                directory_response.topics.append(topic_response)
                for data in topic_data.partitions:
                    if time_slice.is_over(ENTRY_VALIDATION_US):
                        time_slice.write(assigner.records())
                        yield
                        assigner = _DirectoryAssigner(time_slice.ctx, request)
                    code = assigner.assign(directory.id, topic_data.topic_id, data.partition_index)
                    topic_response.partitions.append(response_types.PartitionData(data.partition_index, code.value))
        time_slice.write(assigner.records())
        return response

    return in_time_slices(ctx, work, atomic=False)


class _DirectoryAssigner:
    """Assigns a broker's replicas to directories, for one time slice of a request."""

    def __init__(self, ctx: OperationContext, request: AssignReplicasToDirsRequestData) -> None:
        """Look up the requesting broker. Raises ApiError STALE_BROKER_EPOCH if its epoch is not the registered one."""
        self._ctx = ctx
        self._broker = broker_with_epoch(ctx.image, request.broker_id, request.broker_epoch)
        self._builder = PartitionChangeBuilder(ctx)
        self._records: list[ApiMessageAndVersion] = []
        self._offline: dict[tuple[Uuid, int], tuple[TopicImage, int, PartitionRegistration]] = {}

    def assign(self, directory: Uuid, topic_id: Uuid, number: int) -> ErrorCode:
        """Assign the broker's replica of a partition to a directory, and return the partition's error code."""
        found = _replica(self._ctx.image, self._broker.id, topic_id, number)
        if isinstance(found, ErrorCode):
            return found
        topic, partition = found
        assigned = {self._broker.id: directory}
        record = self._builder.build(topic.id, number, partition, Election.ONLINE, directories=assigned)
        if record is not None:
            self._records.append(record)
        if not self._broker.has_online_directory(directory):
            self._offline[topic.id, number] = topic, number, partition
        return ErrorCode.NONE

    def records(self) -> list[ApiMessageAndVersion]:
        """Return the records for the assignments of this time slice."""
        return self._records + leader_and_isr_updates(self._ctx, self._offline.values(), remove=self._broker.id)


def _replica(
    image: MetadataImage, broker_id: int, topic_id: Uuid, number: int
) -> tuple[TopicImage, PartitionRegistration] | ErrorCode:
    topic = image.topics_by_id.get(topic_id)
    if topic is None:
        return ErrorCode.UNKNOWN_TOPIC_ID
    partition = topic.partitions.get(number)
    if partition is None:
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    if broker_id not in partition.replicas:
        return ErrorCode.NOT_LEADER_OR_FOLLOWER
    return topic, partition
