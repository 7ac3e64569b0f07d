"""FindCoordinator (10): the leader of a group's partition of `__consumer_offsets`. Needs DESCRIBE on the group.

- The first request creates the topic and waits for it; Kafka responds with COORDINATOR_NOT_AVAILABLE meanwhile.
- There are no transaction or share coordinators. Their errors are ones that clients do not retry.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from enum import IntEnum
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.coordinator.records import partition_for
from pykraft.broker.groups.offsets_topic import OFFSETS_TOPIC
from pykraft.broker.metadata.metadata_cache import nodes
from pykraft.broker.registry import handles
from pykraft.broker.topic_creation import TopicCreator
from pykraft.controller.authorizer import AclOperation, AclResourceType
from pykraft.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.protocol.messages.find_coordinator_response import Coordinator, FindCoordinatorResponseData
from pykraft.server.services import RequestError

BATCHES_SINCE: Final = 4
NO_TRANSACTIONS: Final = "pykraft's brokers do not support transactions: remove transactional.id"
LIBRDKAFKA_VERSION: Final = 2
"""librdkafka retries all errors but those of authorization, for which the other clients hide the message. aiokafka
sends version 1, and kafka-python and Java's clients send later versions."""

log = logging.getLogger(__name__)


class KeyType(IntEnum):
    GROUP = 0
    TRANSACTION = 1


def _keys(context: ClientContext, request: FindCoordinatorRequestData) -> Sequence[str]:
    return request.coordinator_keys if context.api_version >= BATCHES_SINCE else [request.key]


def _response(context: ClientContext, found: list[Coordinator]) -> FindCoordinatorResponseData:
    if context.api_version >= BATCHES_SINCE:
        return FindCoordinatorResponseData(coordinators=found)
    (only,) = found
    return FindCoordinatorResponseData(0, only.error_code, only.error_message, only.node_id, only.host, only.port)


def _failed(key: str, code: ErrorCode, message: str | None) -> Coordinator:
    return Coordinator(key, -1, "", -1, code, message)


def _place_error(
    context: ClientContext, request: FindCoordinatorRequestData, error: RequestError
) -> FindCoordinatorResponseData:
    return _response(context, [_failed(key, error.code, error.message) for key in _keys(context, request)])


@handles(ApiKey.FIND_COORDINATOR, place_error=_place_error)
async def handle(context: ClientContext, request: FindCoordinatorRequestData) -> FindCoordinatorResponseData:
    if request.key_type == KeyType.TRANSACTION:
        log.warning("Rejected the transactional producer %r: %s", context.requester.client_id, NO_TRANSACTIONS)
        if context.api_version == LIBRDKAFKA_VERSION:
            raise ApiError(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, NO_TRANSACTIONS)
        raise ApiError(ErrorCode.UNSUPPORTED_VERSION, NO_TRANSACTIONS)
    if request.key_type != KeyType.GROUP:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"pykraft's brokers have no coordinator of type {request.key_type}")
    keys = _keys(context, request)
    allowed = {key for key in keys if context.authorize(AclOperation.DESCRIBE, AclResourceType.GROUP, key)}
    if allowed and OFFSETS_TOPIC not in context.image.topics_by_name:
        await context.part(TopicCreator).create(context, [OFFSETS_TOPIC])
    topic, alive = context.image.topics_by_name.get(OFFSETS_TOPIC), nodes(context.image, context.requester.listener)

    def find(key: str) -> Coordinator:
        if key not in allowed:
            return _failed(key, ErrorCode.GROUP_AUTHORIZATION_FAILED, "Group authorization failed.")
        node = None if topic is None else alive.get(topic.partitions[partition_for(key, len(topic.partitions))].leader)
        if node is None:
            return _failed(key, ErrorCode.COORDINATOR_NOT_AVAILABLE, "The coordinator is not available.")
        return Coordinator(key, node.id, node.host, node.port)

    return _response(context, [find(key) for key in keys])
