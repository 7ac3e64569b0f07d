"""A request and its response, as tests, fault rules and journals see them. Frames are decoded on first use."""

from contextvars import ContextVar
from functools import cached_property
from typing import Any, Final, Generic, TypeVar, cast

import msgspec

from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ProtocolError, error_name
from pykraft.protocol.frame import decode_request, decode_request_header, decode_response
from pykraft.protocol.message import Message, Struct
from pykraft.protocol.messages.request_header import RequestHeaderData
from pykraft.transport import KafkaRequest, broker_of

RequestT = TypeVar("RequestT", default=Any)
ResponseT = TypeVar("ResponseT", default=Any)


class Request(msgspec.Struct, Generic[RequestT, ResponseT], eq=False, dict=True):
    """A request that a node received or sent. The type parameters are the classes of `message` and `response`.

    `time_ms` is the time of arrival in ms since 1970. `answer` is the response frame, None while there is no response,
    and `duration_s` is the response time. `unanswered` says why there will never be a response. `records` has the first
    and last offset of each run of records that the request wrote. `number` is the request's position in its journal.
    `node_id` is the node that received or sent the request, if known, and `at_standby` tells that this node was a
    controller other than the active one.
    """

    sent: KafkaRequest
    time_ms: int
    answer: bytes | None = None
    duration_s: float | None = None
    records: list[tuple[int, int]] = msgspec.field(default_factory=list)
    unanswered: str | None = None
    number: int = 0
    node_id: int | None = None
    at_standby: bool = False

    def __repr__(self) -> str:
        if not self.is_readable:
            return f"<{self.summary} from {self.sent.peer}>"
        return f"<{self.summary}, v{self.version}: {', '.join([outcome(self), *self.faults])}>"

    @property
    def faults(self) -> list[str]:
        """The descriptions of the fault rules that fired on this request."""
        return self.sent.faults

    @cached_property
    def header(self) -> RequestHeaderData:
        """The decoded request header. Raises ProtocolError."""
        return decode_request_header(self.sent.frame)[0]

    @property
    def api(self) -> str:
        """Kafka's name of the API, such as `BrokerHeartbeat`."""
        return api_name(self.header.request_api_key)

    @property
    def is_readable(self) -> bool:
        """Whether the frame begins with the header of a known API."""
        try:
            return self.header is not None
        except ProtocolError:
            return False

    @property
    def summary(self) -> str:
        """The API and the broker, such as `BrokerHeartbeat of broker 2` or `Produce at broker 1`."""
        if not self.is_readable:
            return "unreadable request"
        if not self.sent.is_incoming:  # Without an addressee, `broker` is the controller that sends the request.
            return self.api if self.sent.broker_id is None else f"{self.api} to broker {self.sent.broker_id}"
        way = "at" if is_at_broker(self) else "of"
        return self.api if self.broker is None else f"{self.api} {way} broker {self.broker}"

    @property
    def version(self) -> int:
        return self.header.request_api_version

    @property
    def client_id(self) -> str | None:
        return self.header.client_id

    @cached_property
    def message(self) -> RequestT:
        """The decoded request, one of `pykraft.protocol.messages`. Raises ProtocolError.

        For an incremental Fetch that a simulated broker has received, the message lists all partitions of the fetch
        session, including those that the frame omits.
        """
        message = decode_request(self.sent.frame).body
        if self.sent.complete is not None:
            self.sent.complete(message)
        return cast("RequestT", message)

    @property
    def response(self) -> ResponseT:
        """The decoded response, None while there is none. Raises ProtocolError."""
        return cast("ResponseT", None if self.answer is None else decode_response_to(self.header, self.answer))

    @cached_property
    def broker(self) -> int | None:
        """The id of the broker that sent, forwarded or receives the request. None for other clients."""
        if self.sent.broker_id is not None:
            return self.sent.broker_id
        if self.header.request_api_key in _NAMES_ITS_BROKER:
            try:
                return _named_broker(self.message)
            except ProtocolError:
                return None
        return broker_of(self.client_id)

    @property
    def errors(self) -> list[str]:
        """The distinct error names anywhere in the response, such as `NOT_CONTROLLER`. Raises ProtocolError."""
        return list(dict.fromkeys(error_names(self.response)))


current_request: Final[ContextVar[Request | None]] = ContextVar("current_request", default=None)
"""The journal entry of the request that is being handled, so that handlers can add to it. None outside a request."""

_NAMES_ITS_BROKER = frozenset(
    {
        ApiKey.BROKER_REGISTRATION,
        ApiKey.BROKER_HEARTBEAT,
        ApiKey.FETCH,
        ApiKey.ALTER_PARTITION,
        ApiKey.ALLOCATE_PRODUCER_IDS,
        ApiKey.ASSIGN_REPLICAS_TO_DIRS,
    }
)


def is_at_broker(request: Request) -> bool:
    """Return whether the request was received by a broker of `pykraft cluster`, as opposed to a controller."""
    return request.sent.is_incoming and request.node_id is not None and request.sent.broker_id == request.node_id


def has_succeeded(request: Request) -> bool:
    """Whether the request has a response that can be decoded and has no error."""
    try:
        return request.answer is not None and not request.errors
    except ProtocolError:
        return False


def outcome(request: Request) -> str:
    """Describe a request's result: `ok`, the names of its errors, or the reason why it has no response."""
    if request.answer is None:
        return f"no response: {request.unanswered}" if request.unanswered else "no response yet"
    try:
        return ", ".join(request.errors) or "ok"
    except ProtocolError as error:
        return f"a response that cannot be decoded: {error}"


def _named_broker(message: Any) -> int | None:
    """Return the broker id or replica id in a request, or None if it is negative, as in a consumer's Fetch."""
    if hasattr(message, "broker_id"):
        named: int = message.broker_id
    else:
        named = message.replica_state.replica_id if message.replica_id < 0 else message.replica_id
    return named if named >= 0 else None


def decode_response_to(header: RequestHeaderData, frame: bytes) -> Message:
    """Decode the response to a request with this header. Raises ProtocolError."""
    return decode_response_to_with_version(header, frame)[0]


def decode_response_to_with_version(header: RequestHeaderData, frame: bytes) -> tuple[Message, int]:
    """Decode the response to a request with this header, and return it with its version. Raises ProtocolError."""
    key, version = header.request_api_key, header.request_api_version
    try:
        return decode_response(frame, key, version).body, version
    except ProtocolError:
        if key != ApiKey.API_VERSIONS:
            raise
        # A request with an unsupported version gets a version 0 response (KIP-511).
        return decode_response(frame, key, 0).body, 0


def error_names(value: object) -> list[str]:
    """Return the name of each error anywhere in a message or a list of structs."""
    if isinstance(value, list):
        return [error for each in value for error in error_names(each)]
    if not isinstance(value, Struct):
        return []
    found = []
    for name in value.__struct_fields__:
        inner = getattr(value, name)
        if name in ("error_code", "partition_error_code"):
            if inner:
                found.append(error_name(inner))
        elif isinstance(inner, list | Struct):
            found += error_names(inner)
    return found
