"""Envelope (58): v0. A broker forwards a client's request, with the client's principal.

- Validates in Kafka's order: the principal (PRINCIPAL_DESERIALIZATION_FAILURE), the client address (INVALID_REQUEST),
  the inner header (UNSUPPORTED_VERSION), whether the inner API may be forwarded (INVALID_REQUEST), and the inner body
  (UNSUPPORTED_VERSION). These errors are set on the Envelope, whose response data is then null.
- Errors of the inner request are inside the response data. Only NOT_CONTROLLER, and NOT_LEADER_OR_FOLLOWER from
  DescribeQuorum, fail the Envelope with NOT_CONTROLLER, so that the broker retries.
- Fault rules also see the inner request, as a request of the forwarding broker.
- Needs CLUSTER_ACTION on the cluster.
Source: EnvelopeUtils.scala, RequestChannel.scala (shouldReturnNotController).
"""

from ipaddress import ip_address
from typing import Any

from msgspec.structs import replace

from pykraft.core.controller.authorizer import AclOperation
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.result import Requester
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode, ProtocolError, UnsupportedVersionError
from pykraft.protocol.messages.default_principal_data import DefaultPrincipalData
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData
from pykraft.protocol.messages.envelope_response import EnvelopeResponseData
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.server.dispatch import decode_body, handle_decoded, request_header
from pykraft.server.network.connection import BadRequestError
from pykraft.server.registry import handles
from pykraft.server.services import RequestContext, Services
from pykraft.transport import KafkaRequest, broker_of


@handles(ApiKey.ENVELOPE, needs=AclOperation.CLUSTER_ACTION)
async def handle(context: RequestContext, request: EnvelopeRequestData) -> EnvelopeResponseData:
    principal = _principal(request.request_principal)
    try:
        host = str(ip_address(request.client_host_address))
    except ValueError as error:
        raise ApiError(ErrorCode.INVALID_REQUEST, "Failed to parse client address from envelope") from error

    async def handle_inner(inner: KafkaRequest) -> bytes:
        return await _handle_inner(context, inner, principal, host)

    forwarded = KafkaRequest(request.request_data, context.peer, True, broker_of(context.requester.client_id))
    return EnvelopeResponseData(
        response_data=await context.services.gate.pass_on(forwarded, handle_inner, is_incoming=True)
    )


async def _handle_inner(
    context: RequestContext, request: KafkaRequest, principal: DefaultPrincipalData, host: str
) -> bytes:
    """Handle a forwarded request and return its response frame. Raises ApiError for an error of the Envelope."""
    try:
        header, position = request_header(request.frame)
    except BadRequestError as error:
        raise ApiError(ErrorCode.UNSUPPORTED_VERSION, "Failed to parse request header from envelope") from error
    key = ApiKey(header.request_api_key)
    services = context.services
    if key not in services.apis or not services.handler(key).forwardable:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"API {key.name} is not enabled or is not eligible for forwarding")
    body = await _inner_body(services, header, request.frame, position)
    requester = Requester(
        principal=f"{principal.type}:{principal.name}",
        client_host=host,
        client_id=header.client_id,
        forwarded=True,
        token_authenticated=principal.token_authenticated,
        listener=context.requester.listener,
    )
    inner = replace(context, api_key=key, api_version=header.request_api_version, requester=requester)
    response, frame, code = await handle_decoded(inner, header.correlation_id, body, request)
    if code is ErrorCode.NOT_CONTROLLER or (key is ApiKey.DESCRIBE_QUORUM and _not_leader(response)):
        raise ApiError(ErrorCode.NOT_CONTROLLER, "this node is not the active controller")
    return frame


def _not_leader(response: DescribeQuorumResponseData) -> bool:
    codes = (partition.error_code for topic in response.topics for partition in topic.partitions)
    return ErrorCode.NOT_LEADER_OR_FOLLOWER in codes


def _principal(data: bytes | None) -> DefaultPrincipalData:
    """Decode the forwarded principal, as DefaultKafkaPrincipalBuilder serializes it. Raises ApiError."""
    try:
        if data is None or len(data) < 2:
            raise ValueError("no version")
        return DefaultPrincipalData.decode(data[2:], int.from_bytes(data[:2], "big", signed=True))
    except ValueError as error:
        raise ApiError(
            ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE, "Failed to deserialize client principal from envelope"
        ) from error


async def _inner_body(services: Services, header: RequestHeaderData, frame: bytes, position: int) -> Any:
    key, version = ApiKey(header.request_api_key), header.request_api_version
    offered = services.apis[key]
    try:
        if not offered[0] <= version <= offered[1]:
            raise UnsupportedVersionError(f"{key.name} is offered in versions {offered[0]} to {offered[1]}")
        return await decode_body(services, frame, position, key, version)
    except ProtocolError as error:
        raise ApiError(
            ErrorCode.UNSUPPORTED_VERSION, f"Failed to parse forwarded request {key.name} version {version}"
        ) from error
