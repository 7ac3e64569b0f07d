"""The logic shared by OffsetCommit and TxnOffsetCommit: validate the topics and the member, then write the offsets."""

from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.coordinator import GroupCoordinator
from pykraft.broker.groups.group import Group
from pykraft.broker.groups.offsets import PartitionName
from pykraft.broker.groups.shard import Shard
from pykraft.broker.groups.topics import partition_error, topic_name
from pykraft.broker.settings import number
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue

METADATA_BYTES: Final = "offset.metadata.max.bytes"


class Transaction(NamedTuple):
    """The transaction of a TxnOffsetCommit: (producer id, epoch), and a check that raises ApiError to reject it."""

    producer: tuple[int, int]
    verify: Callable[[Shard], Awaitable[None]]


class Committer(NamedTuple):
    """The generation or member epoch of a client that commits offsets, and its transaction, if any.

    `new_errors` says whether the request's version supports the errors GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH of
    Kafka 4's coordinator.
    """

    generation: int
    new_errors: bool
    transaction: Transaction | None = None


async def commit_offsets(
    context: ClientContext, request: Any, committer: Committer, value_of: Callable[[Any], OffsetCommitValue]
) -> list[ErrorCode]:
    """Commit a request's offsets, and return each partition's error code in request order.

    Raises ApiError GROUP_AUTHORIZATION_FAILED.
    """
    if not context.authorize(AclOperation.READ, AclResourceType.GROUP, request.group_id):
        raise default_error(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    entries: list[tuple[PartitionName, OffsetCommitValue]] = []
    errors: list[ErrorCode] = []
    for topic in request.topics:
        name = topic_name(context, topic.name, topic.topic_id)
        for partition in topic.partitions:
            errors.append(partition_error(context, name, partition.partition_index))
            if name is not None and not errors[-1]:
                entries.append(((name, partition.partition_index), value_of(partition)))
    if not context.services.config.release.has_new_group_coordinator:  # A repeated partition has its last offset.
        last = dict(entries)
        entries = [(name, last[name]) for name, _ in entries]
    results = iter(await _commit(context, request, committer, entries) if entries else ())
    return [each or next(results) for each in errors]


async def _commit(
    context: ClientContext, request: Any, committer: Committer, entries: list[tuple[PartitionName, OffsetCommitValue]]
) -> list[ErrorCode]:
    """Validate the member, write the offsets, and return the error code of each entry."""
    config, transaction = context.services.config, committer.transaction
    errors = [ErrorCode.NONE] * len(entries)
    try:
        shard = context.part(GroupCoordinator).shard(request.group_id)
        if transaction is not None:
            if not config.release.has_new_group_coordinator:
                shard.create(request.group_id)
            await transaction.verify(shard)
        if error := _member_error(context, shard, request, committer, entries):
            return [error] * len(entries)
        limit = number(config, METADATA_BYTES)
        errors = [
            ErrorCode.OFFSET_METADATA_TOO_LARGE if len(each.metadata) > limit else ErrorCode.NONE for _, each in entries
        ]
        valid = {name: value for (name, value), error in zip(entries, errors, strict=True) if not error}
        await shard.offsets.commit(request.group_id, valid, transaction and transaction.producer)
    except ApiError as failure:
        return [failure.code if config.release.has_new_group_coordinator else each or failure.code for each in errors]
    return errors


def _member_error(
    context: ClientContext,
    shard: Shard,
    request: Any,
    committer: Committer,
    entries: list[tuple[PartitionName, OffsetCommitValue]],
) -> ErrorCode:
    if committer.generation >= 0 and not shard.has_group(request.group_id):
        reports_not_found = committer.new_errors and context.services.config.release.has_new_group_coordinator
        return ErrorCode.GROUP_ID_NOT_FOUND if reports_not_found else ErrorCode.ILLEGAL_GENERATION
    shard.create(request.group_id)
    member = request.member_id, request.group_instance_id, committer.generation
    with shard.changing(request.group_id) as (group, now_s):
        if isinstance(group, Group):
            return (
                group.check_transactional_commit(*member)
                if committer.transaction
                else group.check_commit(*member, now_s)
            )
        names = [name for name, _ in entries]
        if committer.transaction is None:
            return group.check_commit(request.member_id, committer.generation, names, is_old=not committer.new_errors)
        error = group.check_transactional_commit(*member, names)
        return (
            ErrorCode.ILLEGAL_GENERATION
            if error is ErrorCode.STALE_MEMBER_EPOCH and not committer.new_errors
            else error
        )
