"""DescribeLogDirs (35) and AlterReplicaLogDirs (34). The broker has one log directory, which is only a name.

Its size is the limit of the records that the broker stores. They need DESCRIBE and ALTER on the cluster.
Source: ReplicaManager.scala.
"""

from __future__ import annotations

from collections.abc import Callable

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.controller.authorizer import AclOperation
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import alter_replica_log_dirs_response as altered
from pykraft.protocol.messages import describe_log_dirs_response as described
from pykraft.protocol.messages.alter_replica_log_dirs_request import AlterReplicaLogDirsRequestData
from pykraft.protocol.messages.describe_log_dirs_request import DescribeLogDirsRequestData
from pykraft.server.services import RequestError


def _path(context: ClientContext) -> str:
    return context.services.setting("log.dirs") or context.services.setting("log.dir") or ""


@handles(ApiKey.DESCRIBE_LOG_DIRS, needs=AclOperation.DESCRIBE)
async def describe(
    context: ClientContext, request: DescribeLogDirsRequestData
) -> described.DescribeLogDirsResponseData:
    wanted = {(topic.topic, index) for topic in request.topics or () for index in topic.partitions}
    topics: dict[str, list[described.DescribeLogDirsPartition]] = {}
    for replica in context.services.replicas.partitions.values():
        if request.topics is None or (replica.topic, replica.index) in wanted:
            partition = described.DescribeLogDirsPartition(replica.index, replica.log.size_bytes)
            topics.setdefault(replica.topic, []).append(partition)
    replicas = context.services.replicas
    result = described.DescribeLogDirsResult(
        log_dir=_path(context),
        topics=[described.DescribeLogDirsTopic(*each) for each in topics.items()],
        total_bytes=replicas.stored_bytes_max,
        usable_bytes=max(0, replicas.stored_bytes_max - replicas.storage.used_bytes),
    )
    return described.DescribeLogDirsResponseData(results=[result])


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
    local = {(replica.topic, replica.index) for replica in context.services.replicas.partitions.values()}

    def error_of(path: str, topic: str, index: int) -> ErrorCode:
        if path != _path(context):
            return ErrorCode.LOG_DIR_NOT_FOUND
        return ErrorCode.NONE if (topic, index) in local else ErrorCode.REPLICA_NOT_AVAILABLE

    return _results(request, error_of)
