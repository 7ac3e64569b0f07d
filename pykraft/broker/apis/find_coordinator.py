"""FindCoordinator (10): returns the broker that coordinates a group or a transactional id.

- Needs DESCRIBE on the group or the transactional id.
- The first request creates the coordinator's topic and waits for it; Kafka responds with COORDINATOR_NOT_AVAILABLE
  meanwhile.
- There is no share coordinator. A request for one gets INVALID_REQUEST, which clients do not retry.
"""

from collections.abc import Sequence
from typing import Final

from pykraft.broker.context import ClientContext
from pykraft.broker.coordinator.records import partition_for
from pykraft.broker.groups.offsets_topic import OFFSETS_TOPIC
from pykraft.broker.metadata.metadata_cache import nodes
from pykraft.broker.registry import handles
from pykraft.broker.topic_creation import TopicCreator
from pykraft.broker.transactions.coordinator import TRANSACTIONS_TOPIC
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.protocol.messages.find_coordinator_response import Coordinator, FindCoordinatorResponseData
from pykraft.server.services import RequestError

BATCHES_SINCE: Final = 4
_KEY_TYPES: Final = {
    0: (OFFSETS_TOPIC, AclResourceType.GROUP, ErrorCode.GROUP_AUTHORIZATION_FAILED),
    1: (TRANSACTIONS_TOPIC, AclResourceType.TRANSACTIONAL_ID, ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED),
}
"""Maps each key type to the coordinator's topic, the ACL resource type and the authorization error."""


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
    if request.key_type not in _KEY_TYPES:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"pykraft's brokers have no coordinator of type {request.key_type}")
    keys, (name, resource_type, denied) = _keys(context, request), _KEY_TYPES[request.key_type]
    allowed = {key for key in keys if context.authorize(AclOperation.DESCRIBE, resource_type, key)}
    if allowed and name not in context.image.topics_by_name:
        await context.part(TopicCreator).create(None, [name])
    topic, alive = context.image.topics_by_name.get(name), nodes(context.image, context.requester.listener)

    def find(key: str) -> Coordinator:
        if key not in allowed:
            return _failed(key, denied, default_error(denied).message)
        node = None if topic is None else alive.get(topic.partitions[partition_for(key, len(topic.partitions))].leader)
        if node is None:
            return _failed(key, ErrorCode.COORDINATOR_NOT_AVAILABLE, "The coordinator is not available.")
        return Coordinator(key, node.id, node.host, node.port)

    return _response(context, [find(key) for key in keys])
