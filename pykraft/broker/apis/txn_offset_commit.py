"""TxnOffsetCommit (28): stores offsets that take effect when the producer's transaction commits.

Needs WRITE on the transactional id, and READ on the group and on the topic.
"""

from collections.abc import Iterator
from functools import partial
from itertools import repeat
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.groups.commits import Committer, Transaction, commit_offsets
from pykraft.broker.groups.injected import raise_injected
from pykraft.broker.groups.shard import Shard
from pykraft.broker.groups.writer import coordinator_errors
from pykraft.broker.registry import handles
from pykraft.broker.transactions.coordinator import authorize_transactional_id
from pykraft.broker.transactions.verifier import Verifier
from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import default_error
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import txn_offset_commit_response as r
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue
from pykraft.protocol.messages.txn_offset_commit_request import (
    TxnOffsetCommitRequestData,
    TxnOffsetCommitRequestPartition,
)
from pykraft.server.services import RequestError

LOAD_IN_PROGRESS_SINCE: Final = 2
"""The first version that can get COORDINATOR_LOAD_IN_PROGRESS; older producers get COORDINATOR_NOT_AVAILABLE."""
ABORTABLE_SINCE: Final = 4
ADDS_PARTITION_SINCE: Final = 5
GROUP_NOT_FOUND_SINCE: Final = 6
_NO_SEQUENCE: Final = -1


def _response(
    context: ClientContext, request: TxnOffsetCommitRequestData, errors: Iterator[ErrorCode]
) -> r.TxnOffsetCommitResponseData:
    """Return the response with an error for each partition, in the order of the request."""
    if context.api_version < LOAD_IN_PROGRESS_SINCE:
        loading = ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        errors = (ErrorCode.COORDINATOR_NOT_AVAILABLE if each is loading else each for each in errors)
    response = r.TxnOffsetCommitResponseData()
    for topic in request.topics:
        results = [r.TxnOffsetCommitResponsePartition(each.partition_index, next(errors)) for each in topic.partitions]
        response.topics.append(
            r.TxnOffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=results)
        )
    return response


def _place_error(
    context: ClientContext, request: TxnOffsetCommitRequestData, error: RequestError
) -> r.TxnOffsetCommitResponseData:
    return _response(context, request, repeat(error.code))


@handles(ApiKey.TXN_OFFSET_COMMIT, place_error=_place_error, injects=True)
async def handle(context: ClientContext, request: TxnOffsetCommitRequestData) -> r.TxnOffsetCommitResponseData:
    raise_injected(context, request)
    authorize_transactional_id(context, AclOperation.WRITE, request.transactional_id)
    now_ms = context.services.replicas.wall_time_ms()

    def value_of(each: TxnOffsetCommitRequestPartition) -> OffsetCommitValue:
        metadata = each.committed_metadata or ""
        return OffsetCommitValue(each.committed_offset, each.committed_leader_epoch, metadata, now_ms)

    transaction = Transaction((request.producer_id, request.producer_epoch), partial(_verify, context, request))
    committer = Committer(request.generation_id, context.api_version >= GROUP_NOT_FOUND_SINCE, transaction)
    return _response(context, request, iter(await commit_offsets(context, request, committer, value_of)))


async def _verify(context: ClientContext, request: TxnOffsetCommitRequestData, shard: Shard) -> None:
    """Raise ApiError unless the group's partition of `__consumer_offsets` is part of the producer's transaction."""
    errors = await context.part(Verifier).verify(
        request.transactional_id,
        (request.producer_id, request.producer_epoch),
        {shard.partition.replica: _NO_SEQUENCE},
        adds=context.api_version >= ADDS_PARTITION_SINCE,
        knows_abortable=context.api_version >= ABORTABLE_SINCE,
    )
    with coordinator_errors():
        if (error := next(iter(errors.values()), None)) is not None:
            raise error
    if not shard.partition.is_loaded:
        raise default_error(ErrorCode.NOT_COORDINATOR)
