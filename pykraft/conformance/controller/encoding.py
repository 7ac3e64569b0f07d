"""C-COD: the encoding of headers and bodies, and the handling of malformed requests.

Most cases send a heartbeat of an unregistered broker, which changes no state.
"""

from collections.abc import Callable
from typing import Any, Final

from msgspec.structs import replace

from pykraft.conformance.case import (
    KEEPS_OPEN,
    FailedError,
    Group,
    Level,
    SkippedError,
    expect,
    expect_equal,
    if_possible,
    on,
)
from pykraft.conformance.controller import frames
from pykraft.conformance.controller.samples import Samples, answered_samples, error_codes_in, listed_apis, structs_in
from pykraft.conformance.controller.target import BROKER_IDS, Controller
from pykraft.conformance.rows import Comparison
from pykraft.conformance.wire import CLIENT_ID, NO_TAGS, WireConnection, framed, raw_request, unanswered
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.frame import encode_request
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.create_topics_request import CreateTopicsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData
from pykraft.protocol.messages.request_header import RequestHeaderData

GROUP: Final = Group[Controller]("C-COD", "header and body encoding", tests_listener=True)

NOT_LISTED: Final = 999, -1
"""API keys that no release has."""
HUGE: Final = b"\xff\xff\xff\xff\x07"
"""The length of a compact array or string with 2^31 - 2 elements."""
PADDING: Final = bytes(30)
UNKNOWN_TAG: Final = b"\x01\x63\x02ab"
"""A block with one tagged field, number 99, of two bytes."""
TAG_BEYOND_THE_FRAME: Final = b"\x01\x63\x7fab"
NO_RESPONSE: Final = on("BrokerHeartbeat", close=True)
UNKNOWN_FIELDS: Final = ((20, b""), (99, b"ab"), (1000, b"\xff" * 300))
"""Unknown tagged fields to send: one is empty, and one needs two bytes each for its tag and its size."""


async def heartbeat(controller: Controller) -> tuple[WireConnection, int, bytes]:
    """Open a connection, and return it with the version and encoded body of an unregistered broker's heartbeat."""
    version = controller.version(ApiKey.BROKER_HEARTBEAT)
    request = BrokerHeartbeatRequestData(broker_id=controller.random.choice(BROKER_IDS), broker_epoch=1)
    return await controller.connect(), version, request.encode(version)


async def expect_response(controller: Controller, change: Callable[[bytes], bytes] = bytes, **header: Any) -> None:
    """Send a heartbeat with a changed body or header, and expect the same error code as without the change."""
    connection, version, body = await heartbeat(controller)
    responses = []
    for data, fields in (body, {}), (change(body), header):
        request = raw_request(ApiKey.BROKER_HEARTBEAT, version, data, **{"tags": NO_TAGS, **fields})
        await connection.send_bytes(framed(request))
        responses.append(await connection.response(ApiKey.BROKER_HEARTBEAT, version, 1))
    usual, response = responses
    expect(response, error_code=usual.error_code)


async def closes(controller: Controller, key: int, version: int, body: bytes, tags: bytes = NO_TAGS) -> None:
    """Send a request and expect the controller to close the connection."""
    await frames.closes(controller, framed(raw_request(key, version, body, tags=tags)))


async def heartbeat_closes(
    controller: Controller, change: Callable[[bytes], bytes] = bytes, tags: bytes = NO_TAGS
) -> None:
    """Send a heartbeat with a changed body or header, and expect the controller to close the connection."""
    connection, version, body = await heartbeat(controller)
    await connection.send_bytes(framed(raw_request(ApiKey.BROKER_HEARTBEAT, version, change(body), tags=tags)))
    await connection.closes()
    await controller.connect()  # A process that ends closes the connection too.


@GROUP.case(
    "C-COD-01",
    Level.SHOULD,
    "a flexible request whose header lacks the tagged fields closes the connection",
    rule="When a request of a flexible version lacks the tagged fields of its header, so that the body cannot be "
    "parsed, the controller should close the connection.",
    apis="BrokerHeartbeat",
    source="RequestHeader.parse; RequestContext.parseRequest",
    mutant=KEEPS_OPEN,
)
async def old_header(controller: Controller) -> None:
    await heartbeat_closes(controller, tags=b"")


async def _expect_alike(controller: Controller, *, in_body: bool = False, **header_fields: Any) -> None:
    """Check that sample requests get the same error codes when `header_fields` are set in their headers.

    With `in_body`, unknown tagged fields are added to their bodies.
    """
    connection = await controller.connect()
    has_tags = in_body or "unknown_tagged_fields" in header_fields
    for request, version, usual in await answered_samples(controller, listed_apis(controller)):
        is_flexible = request.FLEXIBLE_FROM is not None and version >= request.FLEXIBLE_FROM
        if has_tags and not is_flexible:
            continue
        if in_body:
            for struct in structs_in(request):
                struct.unknown_tagged_fields = UNKNOWN_FIELDS
        header = replace(RequestHeaderData(request.API_KEY, version, 1, CLIENT_ID), **header_fields)
        await connection.send_bytes(framed(encode_request(header, request)))
        response = await connection.response(ApiKey(request.API_KEY), version, 1)
        expect_equal(f"errorCodes of {api_name(request.API_KEY)} v{version}", usual, error_codes_in(response))


@GROUP.case(
    "C-COD-02",
    Level.MUST,
    "a null ClientId is accepted",
    rule="A controller must handle a request whose ClientId is null like any other.",
    apis="BrokerHeartbeat",
    source="EdgeCaseRequestTest.testProduceRequestWithNullClientId",
    mutant=NO_RESPONSE,
)
async def no_client_id(controller: Controller) -> None:
    await expect_response(controller, client_id=None)
    await _expect_alike(controller, client_id=None)


@GROUP.case(
    "C-COD-03",
    Level.KAFKA,
    "a ClientId that is not valid UTF-8 is accepted",
    rule="Kafka's controller handles a request whose ClientId is not valid UTF-8 like any other.",
    apis="BrokerHeartbeat",
    source="Readable.readString",
    mutant=NO_RESPONSE,
)
async def no_utf8(controller: Controller) -> None:
    await expect_response(controller, client_id=b"\xff\xfe")


@GROUP.case(
    "C-COD-04",
    Level.MUST,
    "an unknown tagged field in the header is ignored",
    rule="A controller must skip tagged fields that it does not know in a request header, because newer brokers may "
    "send them.",
    apis="BrokerHeartbeat",
    source="Readable.readUnknownTaggedField; KIP-482",
    mutant=NO_RESPONSE,
)
async def tag_in_the_header(controller: Controller) -> None:
    await expect_response(controller, tags=UNKNOWN_TAG)
    await _expect_alike(controller, unknown_tagged_fields=((0, b"a"), *UNKNOWN_FIELDS))


@GROUP.case(
    "C-COD-05",
    Level.MUST,
    "an unknown tagged field in the body is ignored",
    rule="A controller must skip tagged fields that it does not know in a request body, because newer brokers may send "
    "them.",
    apis="BrokerHeartbeat",
    source="Readable.readUnknownTaggedField; KIP-482",
    mutant=NO_RESPONSE,
)
async def tag_in_the_body(controller: Controller) -> None:
    await expect_response(controller, lambda body: body.removesuffix(NO_TAGS) + UNKNOWN_TAG)
    await _expect_alike(controller, in_body=True)


@GROUP.case(
    "C-COD-06",
    Level.SHOULD,
    "a tagged field longer than its frame closes the connection",
    rule="When a tagged field claims more bytes than its frame has left, the controller should close the connection.",
    apis="BrokerHeartbeat",
    source="RequestContext.parseRequest",
    mutant=KEEPS_OPEN,
)
async def long_tag(controller: Controller) -> None:
    await heartbeat_closes(controller, lambda body: body.removesuffix(NO_TAGS) + TAG_BEYOND_THE_FRAME)


@GROUP.case(
    "C-COD-07",
    Level.SHOULD,
    "a truncated request body closes the connection",
    rule="When a frame ends before the last field of the request body, the controller should close the connection.",
    apis="BrokerHeartbeat",
    source="RequestContext.parseRequest",
    mutant=KEEPS_OPEN,
)
async def short_body(controller: Controller) -> None:
    await heartbeat_closes(controller, lambda body: body[:-3])


@GROUP.case(
    "C-COD-08",
    Level.KAFKA,
    "trailing bytes after the request body are ignored",
    rule="Kafka's controller ignores bytes that follow the request body in a frame, and handles the request.",
    apis="BrokerHeartbeat",
    source="AbstractRequest.parseRequest",
    mutant=NO_RESPONSE,
)
async def long_body(controller: Controller) -> None:
    await expect_response(controller, lambda body: body + b"abc")


@GROUP.case(
    "C-COD-09",
    Level.SHOULD,
    "an array longer than its frame closes the connection at once",
    rule="When an array claims more elements than its frame could hold, the controller should close the connection at "
    "once.",
    apis="CreateTopics v5+",
    source="MessageDataGenerator.generateVariableLengthReader",
    mutant=KEEPS_OPEN,
)
async def long_array(controller: Controller) -> None:
    version = controller.version(ApiKey.CREATE_TOPICS, at_least=CreateTopicsRequestData.FLEXIBLE_FROM or 0)
    await closes(controller, ApiKey.CREATE_TOPICS, version, HUGE + PADDING)


@GROUP.case(
    "C-COD-10",
    Level.SHOULD,
    "a string longer than its frame closes the connection at once",
    rule="When a string claims more bytes than its frame has left, the controller should close the connection at once.",
    apis="BrokerRegistration",
    source="Readable.readString",
    mutant=KEEPS_OPEN,
)
async def long_string(controller: Controller) -> None:
    version = controller.version(ApiKey.BROKER_REGISTRATION)
    await closes(controller, ApiKey.BROKER_REGISTRATION, version, bytes(4) + HUGE + PADDING)


@GROUP.case(
    "C-COD-11",
    Level.SHOULD,
    "null in a non-nullable string closes the connection",
    rule="When a request has null in a string that its schema does not declare nullable, the controller should close "
    "the connection.",
    apis="BrokerRegistration",
    source="MessageDataGenerator.generateVariableLengthReader",
    mutant=KEEPS_OPEN,
)
async def null_string(controller: Controller) -> None:
    version = controller.version(ApiKey.BROKER_REGISTRATION)
    broker = await controller.broker()
    body = broker.registration(cluster_id="").encode(version)
    await closes(controller, ApiKey.BROKER_REGISTRATION, version, body[:4] + b"\0" + body[5:])


@GROUP.case(
    "C-COD-12",
    Level.SHOULD,
    "an array with a negative length closes the connection",
    rule="When an array of a non-flexible version has a length below -1, the controller should close the connection.",
    apis="DeleteTopics v0-3",
    source="MessageDataGenerator.generateVariableLengthReader",
    mutant=KEEPS_OPEN,
)
async def negative_array(controller: Controller) -> None:
    version = _version_without_tags(controller)
    await closes(controller, ApiKey.DELETE_TOPICS, version, b"\xff\xff\xff\xfe" + PADDING, tags=b"")


@GROUP.case(
    "C-COD-13",
    Level.SHOULD,
    "an unknown API key closes the connection",
    rule="When a request has an API key that the controller does not know, the controller should close the connection "
    "without a response.",
    source="EdgeCaseRequestTest.testInvalidApiKeyRequest",
    mutant=KEEPS_OPEN,
)
async def unknown_api(controller: Controller) -> None:
    for key in NOT_LISTED:
        await closes(controller, key, 0, PADDING)


@GROUP.case(
    "C-COD-14",
    Level.KAFKA,
    "a broker-only API, such as Metadata, closes the connection",
    rule="Kafka's controller closes a connection that sends an API of brokers only, such as Metadata, ListOffsets or "
    "LeaderAndIsr.",
    source="ApiVersionManager.isApiEnabled",
    mutant=KEEPS_OPEN,
)
async def broker_api(controller: Controller) -> None:
    for key, version in ((ApiKey.METADATA, 9), (ApiKey.LIST_OFFSETS, 6), (ApiKey.LEADER_AND_ISR, 5)):
        await closes(controller, key, version, PADDING)


@GROUP.case(
    "C-COD-15",
    Level.SHOULD,
    "a version that ApiVersions does not list closes the connection",
    rule="When a request other than ApiVersions has a version outside the range that the controller lists, the "
    "controller should close the connection.",
    apis="BrokerHeartbeat",
    source="EdgeCaseRequestTest.testInvalidApiVersionRequest",
    mutant=KEEPS_OPEN,
)
async def unknown_version(controller: Controller) -> None:
    controller.version(ApiKey.BROKER_HEARTBEAT)
    _, highest = controller.versions[ApiKey.BROKER_HEARTBEAT]
    for version in (highest + 1, 99, -1):
        await closes(controller, ApiKey.BROKER_HEARTBEAT, version, PADDING)


@GROUP.case(
    "C-COD-16",
    Level.MUST,
    "flexible response versions have tagged fields in the header, except for ApiVersions",
    rule="A response header must have tagged fields exactly if the response's version is flexible, except that the "
    "header of an ApiVersions response never has them.",
    apis="ApiVersions, DeleteTopics v0-3",
    source="ApiKeys.responseHeaderVersion; KIP-511",
    mutant=on("ApiVersions", truncate=9),
)
async def response_headers(controller: Controller) -> None:
    connection, samples = await controller.connect(), Samples(controller)
    _version_without_tags(controller)
    for key in ApiKey.API_VERSIONS, ApiKey.DELETE_TOPICS:
        for version in controller.each_version(key):
            await connection.send(samples.request(key, version), version)


@GROUP.case(
    "C-COD-17",
    Level.MUST,
    "every version that ApiVersions lists gets a response in that version",
    rule="For every API and version that it lists in ApiVersions, a controller must send a response that decodes in "
    "that version with no byte left over. The response may be an error.",
    source="ControllerApis.handle; ApiKeys.toApiVersion",
    mutant=on("DescribeQuorum", truncate=9),
)
async def every_version(controller: Controller) -> None:
    failures: dict[str, FailedError] = {}
    samples = Samples(controller)
    with if_possible("a registered broker"):
        samples = Samples(controller, *await controller.live_brokers(1))
    for key in listed_apis(controller):
        for version in controller.each_version(key):
            try:
                await controller.send(samples.request(key, version), version)
            except FailedError as failure:
                failures[f"{api_name(key)} v{version}"] = failure
                if failure.cause == unanswered(key) and not controller.offers(key):
                    break
    if failures:
        rows = [Comparison(name, "a response", each.rows[0].actual) for name, each in failures.items()]
        causes = {each.cause for each in failures.values()}
        got = {row.field: row.actual for row in rows}
        raise FailedError(
            dict.fromkeys(got, "a response"), got, rows=rows, cause=causes.pop() if len(causes) == 1 else None
        )


@GROUP.case(
    "C-COD-18",
    Level.SHOULD,
    "a ClientId longer than its frame closes the connection",
    rule="When the ClientId of a request header claims more bytes than the frame has, the controller should close the "
    "connection.",
    apis="BrokerHeartbeat",
    source="RequestHeader.parse",
    mutant=KEEPS_OPEN,
)
async def long_client_id(controller: Controller) -> None:
    connection, version, body = await heartbeat(controller)
    request = raw_request(ApiKey.BROKER_HEARTBEAT, version, body, tags=NO_TAGS)
    size_at = request.index(CLIENT_ID.encode()) - 2
    await connection.send_bytes(framed(request[:size_at] + b"\x7f\xff" + request[size_at + 2 :]))
    await connection.closes()


def _version_without_tags(controller: Controller) -> int:
    """Return the lowest version of DeleteTopics. Raises SkippedError when that version is flexible."""
    lowest = controller.each_version(ApiKey.DELETE_TOPICS)[0]
    if lowest >= DeleteTopicsRequestData.FLEXIBLE_FROM:
        raise SkippedError("every version of DeleteTopics is flexible")
    return lowest
