"""Resolves and authorizes the topics in requests that commit, fetch or delete offsets."""

from pykraft.broker.context import ClientContext
from pykraft.core.controller.authorizer import AclOperation, AclResourceType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.uuids import ZERO_UUID, Uuid


def topic_name(context: ClientContext, name: str, topic_id: Uuid) -> str | None:
    """Return the name of a topic that a request gives by name or by id; None for an unknown id."""
    if topic_id == ZERO_UUID:
        return name
    topic = context.image.topics_by_id.get(topic_id)
    return None if topic is None else topic.name


def topic_error(context: ClientContext, operation: AclOperation, name: str | None) -> ErrorCode:
    """Return UNKNOWN_TOPIC_ID if `name` is None, TOPIC_AUTHORIZATION_FAILED without permission, and else NONE."""
    if name is None:
        return ErrorCode.UNKNOWN_TOPIC_ID
    is_allowed = context.authorize(operation, AclResourceType.TOPIC, name)
    return ErrorCode.NONE if is_allowed else ErrorCode.TOPIC_AUTHORIZATION_FAILED


def partition_error(context: ClientContext, name: str | None, index: int) -> ErrorCode:
    """Return the error code for changing a partition's committed offset: injected, unauthorized, unknown or NONE."""
    topic = context.image.topics_by_name.get(name or "")
    missing = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if topic is None or index not in topic.partitions else ErrorCode.NONE
    return context.injected_error(name, index) or topic_error(context, AclOperation.READ, name) or missing
