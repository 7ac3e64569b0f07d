"""C-ENV: Envelope, in which brokers forward the requests of clients."""

from itertools import cycle
from typing import Any, Final

from pykraft.conformance.case import (
    FailedError,
    Group,
    Level,
    SkippedError,
    expect,
    expect_errors,
    if_possible,
    omit,
    on,
    only,
)
from pykraft.conformance.controller.api_versions import FORWARDED
from pykraft.conformance.controller.samples import CORRELATION_IDS, answered_samples
from pykraft.conformance.controller.target import Controller, deletion_by_name
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_response, encode_request
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.default_principal_data import DefaultPrincipalData
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData
from pykraft.protocol.messages.envelope_response import EnvelopeResponseData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.request_header import RequestHeaderData

GROUP: Final = Group[Controller]("C-ENV", "Envelope (forwarding)", tests_listener=True)
ACCEPTED: Final = on("Envelope", change={"error_code": "NONE"})
PRINCIPAL: Final = bytes(2) + DefaultPrincipalData(type="User", name="a").encode(0)
"""A serialized principal: a version, followed by DefaultPrincipalData (DefaultKafkaPrincipalBuilder)."""
ANONYMOUS: Final = bytes(2) + DefaultPrincipalData(type="User", name="ANONYMOUS").encode(0)
"""The serialized User:ANONYMOUS. On a PLAINTEXT listener, this is the suite's own principal and has its permissions."""
ADDRESS: Final = bytes((127, 0, 0, 1))
CORRELATION_ID: Final = 77
UNKNOWN_VERSION: Final = 99
UNKNOWN_API: Final = 999


def forwarded_request(
    request: bytes, principal: bytes | None = PRINCIPAL, address: bytes = ADDRESS
) -> EnvelopeRequestData:
    """Wrap the frame of a client's request, without its size prefix, in an Envelope."""
    return EnvelopeRequestData(request, principal, address)


async def forward(
    controller: Controller, request: bytes, principal: bytes | None = PRINCIPAL, address: bytes = ADDRESS
) -> EnvelopeResponseData:
    """Send a client's request frame to the controller in an Envelope, and return the Envelope response."""
    envelope: EnvelopeResponseData = await controller.send(forwarded_request(request, principal, address))
    return envelope


def client_frame(request: Message, version: int, correlation_id: int = CORRELATION_ID) -> bytes:
    """Return the frame of a client's request, without its size prefix."""
    return encode_request(RequestHeaderData(request.API_KEY, version, correlation_id, "a client"), request)


def deletion(controller: Controller, version: int) -> bytes:
    """Return the frame of a DeleteTopics request for a topic that does not exist."""
    return client_frame(deletion_by_name([controller.topic_name()], version), version)


def inner_response(
    envelope: EnvelopeResponseData, key: ApiKey, version: int, correlation_id: int = CORRELATION_ID
) -> Any:
    """Return the response inside an Envelope response. Raises FailedError."""
    expect(envelope, error_code=ErrorCode.NONE)
    try:
        header, _, body = decode_response(envelope.response_data or b"", key, version)
    except ProtocolError as error:
        raise FailedError(
            f"a response in v{version}, without a size prefix", str(error), "EnvelopeResponse.responseData"
        ) from error
    expect(header, correlation_id=correlation_id)
    return body


async def _expect_deletion(controller: Controller, name: str, version: int, error_code: ErrorCode) -> None:
    """Forward the deletion of a topic, and raise FailedError unless the topic's result has `error_code`.

    If an authorizer denies the deletion to both principals, only the form of the response is checked.
    """
    for principal in PRINCIPAL, ANONYMOUS:
        envelope = await forward(controller, client_frame(deletion_by_name([name], version), version), principal)
        result = only(inner_response(envelope, ApiKey.DELETE_TOPICS, version).responses)
        if result.error_code != ErrorCode.TOPIC_AUTHORIZATION_FAILED or not await _has_authorizer(controller):
            expect(result, error_code=error_code)
            return
    omit("a permitted deletion", SkippedError("authorizer.class.name denies it to User:a and User:ANONYMOUS"))


async def _has_authorizer(controller: Controller) -> bool:
    """Return whether DescribeAcls shows an authorizer, without which a controller must not deny a request."""
    samples = await answered_samples(controller, [ApiKey.DESCRIBE_ACLS])
    return any(ErrorCode.SECURITY_DISABLED not in error_codes for _, _, error_codes in samples)


async def _expect_inner_responses(controller: Controller, *, of_newest_versions: bool) -> None:
    """Send each admin API in an Envelope, and raise FailedError if the inner response is malformed.

    `of_newest_versions` selects either the newest version of each API or all of its older versions.
    """
    samples = await answered_samples(controller, [key for key in FORWARDED if key in controller.versions])
    correlation_ids = cycle(CORRELATION_IDS if of_newest_versions else [CORRELATION_ID])
    for request, version, _ in samples:
        if (version == controller.version(request.API_KEY)) == of_newest_versions:
            correlation_id = next(correlation_ids)
            envelope = await forward(controller, client_frame(request, version, correlation_id))
            inner_response(envelope, ApiKey(request.API_KEY), version, correlation_id)


@GROUP.case(
    "C-ENV-01",
    Level.MUST,
    "the ResponseData of an Envelope is the client's response, with its CorrelationId",
    rule="A controller must handle the request inside an Envelope, and return the response in ResponseData, with a "
    "header that has the inner CorrelationId and without a size prefix.",
    apis="Envelope, DeleteTopics",
    source="EnvelopeUtils.handleEnvelopeRequest; RequestContext.buildResponseEnvelopePayload",
    mutant=on("DeleteTopics", change={"responses": {"error_code": "NONE"}}),
)
async def forwarded(controller: Controller) -> None:
    version = controller.version(ApiKey.DELETE_TOPICS)
    await _expect_deletion(controller, controller.topic_name(), version, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    await _expect_inner_responses(controller, of_newest_versions=True)
    name = None
    with if_possible("a topic"):
        name = await controller.topic(await controller.live_brokers(1))
    if name is not None:
        for code in ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
            await _expect_deletion(controller, name, version, code)


@GROUP.case(
    "C-ENV-02",
    Level.SHOULD,
    "an unreadable RequestPrincipal gets PRINCIPAL_DESERIALIZATION_FAILURE",
    rule="A controller should reject an Envelope whose RequestPrincipal is null, truncated or of an unknown version "
    "with PRINCIPAL_DESERIALIZATION_FAILURE.",
    apis="Envelope, DeleteTopics",
    source="EnvelopeUtils.parseForwardedPrincipal",
    mutant=ACCEPTED,
)
async def principals(controller: Controller) -> None:
    request = deletion(controller, controller.version(ApiKey.DELETE_TOPICS))
    principals = {"null": None, "unknown version": b"\0\x63" + PRINCIPAL[2:], "truncated": PRINCIPAL[:-3]}
    found = {label: (await forward(controller, request, each)).error_code for label, each in principals.items()}
    expect_errors(dict.fromkeys(principals, ErrorCode.PRINCIPAL_DESERIALIZATION_FAILURE), found)


@GROUP.case(
    "C-ENV-03",
    Level.SHOULD,
    "a ClientHostAddress that has neither 4 nor 16 bytes gets INVALID_REQUEST",
    rule="A controller should accept an IPv6 address as ClientHostAddress, and reject an address that has neither 4 "
    "nor 16 bytes with INVALID_REQUEST.",
    apis="Envelope, DeleteTopics",
    source="EnvelopeUtils.parseForwardedClientAddress",
    mutant=ACCEPTED,
)
async def addresses(controller: Controller) -> None:
    request = deletion(controller, controller.version(ApiKey.DELETE_TOPICS))
    found = {
        f"{size} bytes": (await forward(controller, request, PRINCIPAL, bytes(size - 1) + b"\1")).error_code
        for size in (3, 16)
    }
    expect_errors({"3 bytes": ErrorCode.INVALID_REQUEST, "16 bytes": ErrorCode.NONE}, found)


@GROUP.case(
    "C-ENV-04",
    Level.SHOULD,
    "unparsable RequestData gets UNSUPPORTED_VERSION, and the connection stays open",
    rule="A controller should respond with UNSUPPORTED_VERSION to an Envelope whose RequestData is empty, truncated, "
    "or of an unknown API or version, and should not close the broker's connection.",
    apis="Envelope, DeleteTopics",
    source="EnvelopeUtils.parseForwardedRequestHeader; EnvelopeUtils.parseForwardedRequest",
    mutant=ACCEPTED,
)
async def unreadable(controller: Controller) -> None:
    version = controller.version(ApiKey.DELETE_TOPICS)
    request = deletion(controller, version)
    requests = {
        "empty": b"",
        "truncated header": request[:6],
        "truncated body": request[:-5],
        "an unknown version": request[:2] + UNKNOWN_VERSION.to_bytes(2, "big") + request[4:],
        "an unknown API": UNKNOWN_API.to_bytes(2, "big") + request[2:],
    }
    found = {label: (await forward(controller, each)).error_code for label, each in requests.items()}
    expect_errors(dict.fromkeys(requests, ErrorCode.UNSUPPORTED_VERSION), found)


@GROUP.case(
    "C-ENV-05",
    Level.SHOULD,
    "an Envelope with an API that is not forwardable gets INVALID_REQUEST",
    rule="A controller should reject an Envelope with INVALID_REQUEST when the request inside is of an API that "
    "brokers do not forward, such as Fetch, ApiVersions or Envelope.",
    apis="Envelope, Fetch v13+",
    source="EnvelopeUtils.handleEnvelopeRequest",
    mutant=ACCEPTED,
)
async def not_forwardable(controller: Controller) -> None:
    requests = {
        "Fetch": client_frame(FetchRequestData(), controller.version(ApiKey.FETCH)),
        "ApiVersions": client_frame(ApiVersionsRequestData(), 0),
        "Envelope": client_frame(EnvelopeRequestData(client_host_address=ADDRESS), 0),
    }
    found = {label: (await forward(controller, each)).error_code for label, each in requests.items()}
    expect_errors(dict.fromkeys(requests, ErrorCode.INVALID_REQUEST), found)


@GROUP.case(
    "C-ENV-06",
    Level.MUST,
    "a forwarded request of an old version gets a response in that version",
    rule="The response inside an Envelope must have the version of the forwarded request and the header that belongs "
    "to it, also for a version that is not flexible.",
    apis="Envelope, DeleteTopics v1",
    source="RequestHeader.toResponseHeader",
    mutant=on("DeleteTopics", change={"responses": {"error_code": "NONE"}}),
)
async def old_client(controller: Controller) -> None:
    version = controller.version(ApiKey.DELETE_TOPICS, exactly=1)
    await _expect_deletion(controller, controller.topic_name(), version, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    await _expect_inner_responses(controller, of_newest_versions=False)
