"""Rejects the requests with which an admin client would change the metadata of a replay."""

from typing import Final, NoReturn

from pykraft.core.controller.errors import ApiError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.server.registry import handler
from pykraft.server.services import Handler, RequestContext, RequestError

NO_CHANGES: Final = "This is a recorded metadata log, which takes no changes."
CHANGES: Final = (
    ApiKey.CREATE_TOPICS,
    ApiKey.DELETE_TOPICS,
    ApiKey.CREATE_PARTITIONS,
    ApiKey.CREATE_ACLS,
    ApiKey.DELETE_ACLS,
    ApiKey.ALTER_CONFIGS,
    ApiKey.INCREMENTAL_ALTER_CONFIGS,
    ApiKey.ALTER_CLIENT_QUOTAS,
    ApiKey.ALTER_USER_SCRAM_CREDENTIALS,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS,
    ApiKey.ELECT_LEADERS,
    ApiKey.UPDATE_FEATURES,
    ApiKey.UNREGISTER_BROKER,
)


def read_only_handler(key: ApiKey) -> Handler:
    """Return the handler of an API for a replayed log.

    Admin APIs that change metadata get POLICY_VIOLATION, which clients do not retry. Other APIs use the controller's
    handler.
    """
    if key is ApiKey.DELETE_TOPICS:
        return handler(key)._replace(handle=_reject, place_error=_place_with_message)
    return handler(key)._replace(handle=_reject) if key in CHANGES else handler(key)


async def _reject(context: object, request: object) -> NoReturn:
    raise ApiError(ErrorCode.POLICY_VIOLATION, NO_CHANGES)


def _place_with_message(context: RequestContext, request: object, error: RequestError) -> object:
    """Build a DeleteTopics error response with the error message. The normal handler omits it, as Kafka does."""
    response = handler(ApiKey.DELETE_TOPICS).place_error(context, request, error)
    for topic in response.responses:
        topic.error_message = error.message
    return response
