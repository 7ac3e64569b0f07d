"""Turns a request frame into a response frame: decode, call the handler, build any error response, encode.

The errors that close a connection follow core/.../network/SocketServer.scala and
clients/.../requests/RequestContext.java.
"""

import logging
from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple, cast

from msgspec.structs import replace

from pykraft.core.controller.authorizer import AuthorizerNotReadyError
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.result import Requester
from pykraft.gate import NoResponseError
from pykraft.protocol.api import ApiKey, request_class
from pykraft.protocol.errors import DecodeError, EncodeError, ErrorCode, ProtocolError, UnsupportedVersionError
from pykraft.protocol.frame import decode_request_header, encode_response
from pykraft.protocol.message import Struct
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.server.network.connection import BadRequestError, Connection
from pykraft.server.registry import handler
from pykraft.server.scheduler import SMALL_REQUEST_BYTES_MAX, is_large_request
from pykraft.server.services import RequestContext, RequestError, Services
from pykraft.server.shortened import shortened
from pykraft.server.worker_threads import LARGE_REQUESTS
from pykraft.transport import KafkaRequest

log = logging.getLogger(__name__)

ERROR_MESSAGE_MAX: Final = 1_000
_ELECTION_APIS: Final = frozenset({ApiKey.VOTE, ApiKey.BEGIN_QUORUM_EPOCH, ApiKey.END_QUORUM_EPOCH})
_QUORUM_APIS: Final = _ELECTION_APIS | {ApiKey.FETCH, ApiKey.FETCH_SNAPSHOT, ApiKey.DESCRIBE_QUORUM}
_NO_SUPER_USER: Final = (
    "Rejected %s from %s: %s. If that is a voter, add its principal to super.users on every controller."
)


class EncodedResponse(NamedTuple):
    """A response as a message and as an encoded frame, with the request-level error code."""

    response: Any
    frame: bytes
    error: ErrorCode

    @property
    def throttle_time_ms(self) -> int:
        """How long the client must wait before its next request; 0 for responses that have no such field."""
        return getattr(self.response, "throttle_time_ms", 0)


async def handle_request(services: Services, request: KafkaRequest, connection: Connection) -> EncodedResponse:
    """Return the response to a request. Raises BadRequestError where Kafka closes the connection."""
    frame = request.frame
    is_large_request.set(len(frame) > SMALL_REQUEST_BYTES_MAX)
    header, position = request_header(frame)
    key, version = ApiKey(header.request_api_key), header.request_api_version
    requester = connection.requester(header.client_id)
    if connection.login is not None and (error := connection.check_authenticated(key, services.now_ms())):
        request = replace(request, error=error)
    versions = services.apis.get(key) or services.unlisted_apis.get(key)
    if versions is None:
        raise BadRequestError(f"{key.name} is not offered on a controller listener; send it to a broker")
    if not versions[0] <= version <= versions[1] and key is not ApiKey.API_VERSIONS:
        raise BadRequestError(
            f"{key.name} version {version}, this controller has {versions[0]} to {versions[1]}; send ApiVersions first"
        )
    if key is ApiKey.API_VERSIONS and not versions[0] <= version <= versions[1]:
        body: Any = None
    else:
        try:
            body = await decode_body(services, frame, position, key, version)
        except ProtocolError as error:
            raise BadRequestError(
                f"{key.name} version {version} cannot be decoded ({error}); the sender's codec is at fault"
            ) from error
    context = RequestContext(services, key, version, requester, connection.peer, connection.login)
    handling = handle_decoded(context, header.correlation_id, body, request)
    del body  # It can be large, and nobody needs it when the response is encoded.
    return await handling


async def decode_body(services: Services, frame: bytes, position: int, key: ApiKey, version: int) -> Any:
    """Decode and validate the request body that begins at `position`. Raises ProtocolError.

    Trailing bytes are ignored, as in Kafka (AbstractRequest.parseRequest).
    """
    check_body = services.handler(key).check_body

    def decode() -> Any:
        try:
            body = request_class(key).decode(memoryview(frame)[position:], version)
        except DecodeError:
            body, _ = request_class(key).decode_prefix(frame, version, position)
        if check_body is not None:
            check_body(body, version)
        return body

    return await _in_thread_if_large(decode)


async def _in_thread_if_large[T](run: Callable[[], T]) -> T:
    """Call `run` directly if the current request is small, and otherwise in the worker thread for large requests."""
    return await LARGE_REQUESTS.run(run) if is_large_request.get() else run()


def request_header(frame: bytes) -> tuple[RequestHeaderData, int]:
    """Decode a request's header, and return it with the position of the body. Raises BadRequestError."""
    try:
        header, _, position = decode_request_header(frame)
    except UnsupportedVersionError as error:
        raise BadRequestError(f"{error}; is this a Kafka client?") from error
    except DecodeError as error:
        raise BadRequestError(f"no request header ({error}); is this a Kafka client?") from error
    return header, position


async def handle_decoded(
    context: RequestContext, correlation_id: int, body: Any, request: KafkaRequest
) -> EncodedResponse:
    """Authorize and handle the decoded `body` of `request`, and encode the response.

    A request-level error, raised or already set in `request`, is reported as Kafka's getErrorResponse does.
    """
    services = context.services
    handle, place_error, _, needed, _ = services.handler(context.api_key)
    code, rejected = ErrorCode.NONE, None
    try:
        if request.error:
            raise ApiError(request.error, _injected(request.error))
        if needed is not None:
            context.check_cluster_operation(needed)
        response = await handle(context, body)
    except ApiError as error:
        code = error.code
        rejected = RequestError(error.code, error.message)
    except AuthorizerNotReadyError as error:
        rejected = _not_ready(context, error)
        code = rejected.code
    except BadRequestError, NoResponseError:
        raise
    except Exception:
        log.exception("Unexpected error handling request %s from %s", context.api_key.name, context.requester)
        code = ErrorCode.UNKNOWN_SERVER_ERROR
        rejected = RequestError(code, None)
    if rejected is not None:
        response = await _in_thread_if_large(partial(place_error, context, body, rejected))
    version = context.api_version
    if context.api_key is ApiKey.API_VERSIONS and body is None:
        version = 0
    del body

    def encode() -> bytes:
        try:
            return encode_response(context.api_key, version, correlation_id, response)
        except EncodeError:
            # An error text can quote a value of the request that leaves no room for the rest of it.
            shorten_error_messages(response)
            return encode_response(context.api_key, version, correlation_id, response)

    return EncodedResponse(response, await _in_thread_if_large(encode), code)


def _not_ready(context: RequestContext, error: AuthorizerNotReadyError) -> RequestError:
    """Return the error for a request that cannot be authorized yet, and warn once if the request is a voter's.

    Kafka's error is UNKNOWN_SERVER_ERROR, which a broker would pass on to the client whose request it forwards. A node
    that has not loaded the log is not the active controller, so outside the quorum's APIs the error says that instead.
    """
    warned = context.services.logged_warnings
    if context.api_key in _ELECTION_APIS and _NO_SUPER_USER not in warned:
        warned.add(_NO_SUPER_USER)
        log.warning(_NO_SUPER_USER, context.api_key.name, context.peer, error)
    is_of_quorum = context.api_key in _QUORUM_APIS and not context.requester.forwarded
    return RequestError(ErrorCode.UNKNOWN_SERVER_ERROR if is_of_quorum else ErrorCode.NOT_CONTROLLER, f"{error}.")


def _injected(error: ErrorCode) -> str:
    return f"{error.name} was injected by a fault rule."


def error_response(request: KafkaRequest) -> bytes:
    """Build the response frame with which a proxy injects the error code `request.error`. Raises BadRequestError."""
    header, position = request_header(request.frame)
    key, version = ApiKey(header.request_api_key), header.request_api_version
    try:
        body = request_class(key).decode(request.frame[position:], version)
    except ProtocolError as error:
        raise BadRequestError(f"{key.name} version {version} cannot be decoded: {error}") from error
    # No handler places errors with more than the API and its version.
    context = RequestContext(cast("Services", None), key, version, Requester(client_id=header.client_id), request.peer)
    response = handler(key).place_error(context, body, RequestError(request.error, _injected(request.error)))
    return encode_response(key, version, header.correlation_id, response)


def shorten_error_messages(message: object) -> None:
    """Leave out the middle of every error message in a response that has more than ERROR_MESSAGE_MAX characters."""
    if isinstance(message, list):
        for each in message:
            shorten_error_messages(each)
    elif isinstance(message, Struct):
        for name in message.__struct_fields__:
            value = getattr(message, name)
            if name == "error_message" and isinstance(value, str):
                setattr(message, name, shortened(value, ERROR_MESSAGE_MAX))
            else:
                shorten_error_messages(value)
