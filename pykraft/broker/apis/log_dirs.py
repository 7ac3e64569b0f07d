"""DescribeLogDirs (35) and AlterReplicaLogDirs (34), which need DESCRIBE and ALTER on the cluster.

A log directory is only a name and an id. Its reported size is the broker's storage limit. Source: ReplicaManager.scala.
"""

from collections.abc import Callable
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_replica_log_dirs_response as altered
from pykraft.protocol.messages import describe_log_dirs_response as described
from pykraft.protocol.messages.alter_replica_log_dirs_request import AlterReplicaLogDirsRequestData
from pykraft.protocol.messages.describe_log_dirs_request import DescribeLogDirsRequestData
from pykraft.protocol.uuids import Uuid
from pykraft.server.services import RequestError

_MOVED_NAME_CHARACTERS_MAX: Final = 215
"""The maximum length of the `topic-partition` name of a replica that is moved to another log directory.

During the move, Kafka adds a 40-character suffix to the directory name, which is limited to 255 characters.
"""


def directory_paths(context: ClientContext) -> dict[str, Uuid]:
    """Return a mapping from each path in log.dirs to its directory id."""
    services = context.services
    return dict(zip(services.config.properties.names("log.dirs"), services.log_dirs.ids, strict=True))


@handles(ApiKey.DESCRIBE_LOG_DIRS, needs=AclOperation.DESCRIBE)
async def describe(
    context: ClientContext, request: DescribeLogDirsRequestData
) -> described.DescribeLogDirsResponseData:
    topics = context.image.topics_by_name
    named = (each for each in request.topics or () if each.topic in topics)
    wanted = (TopicPartition(topics[each.topic].id, index) for each in named for index in each.partitions)
    replicas, log_dirs = context.services.replicas, context.services.log_dirs
    by_directory: dict[Uuid, dict[str, list[described.DescribeLogDirsPartition]]] = {each: {} for each in log_dirs.ids}
    for key, directory in (log_dirs.placement() if request.topics is None else log_dirs.placement_of(wanted)).items():
        replica = replicas.partitions[key]
        partition = described.DescribeLogDirsPartition(replica.index, replica.log.size_bytes)
        by_directory[directory].setdefault(replica.topic, []).append(partition)

    def result(path: str, directory: Uuid) -> described.DescribeLogDirsResult:
        if directory in log_dirs.offline:
            return described.DescribeLogDirsResult(error_code=ErrorCode.KAFKA_STORAGE_ERROR, log_dir=path)
        return described.DescribeLogDirsResult(
            log_dir=path,
            topics=[described.DescribeLogDirsTopic(*each) for each in by_directory[directory].items()],
            total_bytes=replicas.stored_bytes_max,
            usable_bytes=max(0, replicas.stored_bytes_max - replicas.storage.used_bytes),
        )

    return described.DescribeLogDirsResponseData(results=[result(*each) for each in directory_paths(context).items()])


def _results(
    request: AlterReplicaLogDirsRequestData, error_of: Callable[[str, str, int], ErrorCode]
) -> altered.AlterReplicaLogDirsResponseData:
    topics: dict[str, list[altered.AlterReplicaLogDirPartitionResult]] = {}
    for directory in request.dirs:
        for topic in directory.topics:
            topics.setdefault(topic.name, []).extend(
                altered.AlterReplicaLogDirPartitionResult(index, error_of(directory.path, topic.name, index))
                for index in topic.partitions
            )
    return altered.AlterReplicaLogDirsResponseData(
        results=[altered.AlterReplicaLogDirTopicResult(*each) for each in topics.items()]
    )


def _place_error(
    context: object, request: AlterReplicaLogDirsRequestData, error: RequestError
) -> altered.AlterReplicaLogDirsResponseData:
    return _results(request, lambda *_: error.code)


@handles(ApiKey.ALTER_REPLICA_LOG_DIRS, place_error=_place_error, needs=AclOperation.ALTER)
async def alter(
    context: ClientContext, request: AlterReplicaLogDirsRequestData
) -> altered.AlterReplicaLogDirsResponseData:
    paths, log_dirs = directory_paths(context), context.services.log_dirs
    local = {(each.topic, each.index): key for key, each in context.services.replicas.partitions.items()}
    placement, moved = log_dirs.placement(), dict[TopicPartition, Uuid]()

    def error_of(path: str, topic: str, index: int) -> ErrorCode:
        if len(f"{topic}-{index}") > _MOVED_NAME_CHARACTERS_MAX:
            return ErrorCode.INVALID_TOPIC_EXCEPTION
        if path not in paths:
            return ErrorCode.LOG_DIR_NOT_FOUND
        key = local.get((topic, index))
        if paths[path] in log_dirs.offline or (key is not None and placement[key] in log_dirs.offline):
            return ErrorCode.KAFKA_STORAGE_ERROR
        if key is None:
            return ErrorCode.REPLICA_NOT_AVAILABLE
        moved[key] = paths[path]
        return ErrorCode.NONE

    response = _results(request, error_of)
    log_dirs.move(moved)
    return response
