"""The APIs that create, renew, expire and describe delegation tokens.

Only clients that have authenticated without a token may use them. Source: KafkaApis.scala.
"""

from typing import Any, Final, cast

from pykraft.broker.context import ClientContext
from pykraft.broker.metadata_barrier import MetadataBarrier
from pykraft.broker.registry import handles
from pykraft.core.controller.authorizer import NODE_PRINCIPAL, AclOperation, AclResourceType
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.tokens import token_hmac
from pykraft.core.image.model import DelegationToken
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.describe_delegation_token_response import (
    DescribedDelegationToken,
    DescribedDelegationTokenRenewer,
    DescribeDelegationTokenResponseData,
)
from pykraft.security.settings import ANONYMOUS
from pykraft.server.services import RequestError

_REQUESTER_SINCE: Final = 3


def _place_error(context: ClientContext, request: Message, error: RequestError) -> Message:
    response: Any = response_class(context.api_key)()
    response.error_code = error.code
    for name in ("issue_timestamp_ms", "expiry_timestamp_ms", "max_timestamp_ms"):
        if hasattr(response, name):
            setattr(response, name, -1)
    if context.api_key is ApiKey.CREATE_DELEGATION_TOKEN:
        kind, name = _parts(context.requester.principal)
        owner = getattr(request, "owner_principal_name", None)
        response.principal_type = getattr(request, "owner_principal_type", None) or kind if owner else kind
        response.principal_name = owner or name
        if context.api_version >= _REQUESTER_SINCE:
            response.token_requester_principal_type, response.token_requester_principal_name = kind, name
    return cast("Message", response)


def _check_authenticated(context: ClientContext) -> None:
    requester = context.requester
    if requester.token_authenticated or requester.principal in (ANONYMOUS, NODE_PRINCIPAL):
        raise ApiError(
            ErrorCode.DELEGATION_TOKEN_REQUEST_NOT_ALLOWED, "The client has no password or certificate of its own."
        )


@handles(
    ApiKey.CREATE_DELEGATION_TOKEN,
    ApiKey.RENEW_DELEGATION_TOKEN,
    ApiKey.EXPIRE_DELEGATION_TOKEN,
    place_error=_place_error,
    settings=["delegation.token.master.key"],
)
async def handle_change(context: ClientContext, request: Message) -> Any:
    _check_authenticated(context)
    response = await context.forward()
    await context.part(MetadataBarrier).wait()
    return response


@handles(ApiKey.DESCRIBE_DELEGATION_TOKEN, place_error=_place_error)
async def handle_describe(context: ClientContext, request: Any) -> Message:
    _check_authenticated(context)
    if not (secret_key := context.services.config.delegation_token_secret_key):
        raise ApiError(ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED, "Set delegation.token.secret.key.")
    owners = None if request.owners is None else {f"{e.principal_type}:{e.principal_name}" for e in request.owners}
    tokens = [
        DescribedDelegationToken(
            *_parts(each.owner),
            *(_parts(each.requester) if context.api_version >= _REQUESTER_SINCE else ("", "")),
            each.issue_timestamp_ms,
            each.expiration_timestamp_ms,
            each.max_timestamp_ms,
            each.token_id,
            token_hmac(secret_key, each.token_id),
            [DescribedDelegationTokenRenewer(*_parts(renewer)) for renewer in each.renewers],
        )
        for each in context.image.delegation_tokens.values()
        if _is_described(context, each, owners)
    ]
    return DescribeDelegationTokenResponseData(tokens=tokens)


def _is_described(context: ClientContext, token: DelegationToken, owners: set[str] | None) -> bool:
    """Return whether a DescribeDelegationToken response should include a token.

    The client must be allowed to see the token. Unless `owners` is None, it must contain the token's owner, its
    requester or one of its renewers.
    """
    parties = {token.owner, token.requester, *token.renewers}
    if owners is not None and owners.isdisjoint(parties):
        return False
    return (
        context.requester.principal in parties
        or context.authorize(AclOperation.DESCRIBE, AclResourceType.DELEGATION_TOKEN, token.token_id)
        or context.authorize(AclOperation.DESCRIBE_TOKENS, AclResourceType.USER, token.owner)
    )


def _parts(principal: str) -> tuple[str, str]:
    kind, _, name = principal.partition(":")
    return kind, name
