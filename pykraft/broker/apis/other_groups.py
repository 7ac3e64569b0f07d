"""The APIs of share groups (KIP-932) and Streams groups (KIP-1071): rejected, as by a Kafka that has them turned off.

The five APIs of the share coordinator, which only brokers send, close the connection.
"""

from typing import Any

from pykraft.broker.context import ClientContext
from pykraft.broker.registry import handles
from pykraft.broker.unsupported import REJECTED_APIS
from pykraft.core.controller.errors import ApiError
from pykraft.gate import NoResponseError
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.layout import layout
from pykraft.protocol.message import Message
from pykraft.server.services import RequestError


def _place_error(context: ClientContext, request: Any, error: RequestError) -> Any:
    """Build an error response: with a top-level error code if the API has one, else with an error for each group."""
    response: Any = response_class(context.api_key)
    structs: dict[str, Any] = {field.attr: field.struct for field in layout(response)}
    rejection = {"error_code": error.code, "error_message": error.message}
    if "error_code" in structs:
        return response(**rejection)
    if "groups" not in structs:
        raise NoResponseError(closes=True)
    group_ids = request.group_ids if hasattr(request, "group_ids") else [group.group_id for group in request.groups]
    return response(groups=[structs["groups"](group_id=group_id, **rejection) for group_id in group_ids])


@handles(*REJECTED_APIS, place_error=_place_error)
async def handle(context: ClientContext, request: Message) -> Message:
    raise ApiError(ErrorCode.UNSUPPORTED_VERSION, f"pykraft's brokers do not support {REJECTED_APIS[context.api_key]}")
