"""Sends the requests of a journal to another controller, and compares its responses with the recorded ones.

The other controller generates its own cluster id, broker epochs and topic ids, so these replace the recorded values in
later requests. A Fetch continues from the broker's position in the other controller's log, and does not wait.
"""

from collections import OrderedDict
from collections.abc import Collection
from types import TracebackType
from typing import Any, Final, NamedTuple, Self

import trio

from pykraft.core.log.batch import iter_headers
from pykraft.core.log.errors import LogError
from pykraft.core.raft.requests import describe_quorum
from pykraft.journal.compare import GIVEN_UP, comparable, differences
from pykraft.journal.request import Request, decode_response_to
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_request, encode_request
from pykraft.protocol.layout import layout
from pykraft.protocol.message import AnyStruct, Struct
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.describe_cluster_response import DescribeClusterResponseData
from pykraft.protocol.messages.describe_quorum_response import DescribeQuorumResponseData
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData
from pykraft.protocol.messages.fetch_request import FetchRequestData
from pykraft.protocol.messages.fetch_response import FetchResponseData
from pykraft.protocol.uuids import ZERO_UUID, Uuid
from pykraft.security.client import ClientSecurity
from pykraft.transport import FrameError, FrameStream, connect, open_stream

CONNECTIONS_MAX: Final = 100
"""The maximum number of open connections. Beyond it, the least recently used one is closed."""
ANSWER_TIMEOUT_S: Final = 30.0
CLIENT_ID: Final = "pykraft-replay"
NOT_SENT: Final = frozenset(
    {
        ApiKey.SASL_HANDSHAKE,
        ApiKey.SASL_AUTHENTICATE,  # Their secrets are blanked.
        ApiKey.VOTE,
        ApiKey.BEGIN_QUORUM_EPOCH,
        ApiKey.END_QUORUM_EPOCH,  # They are about the recorded quorum.
        ApiKey.FETCH_SNAPSHOT,  # The other controller has other snapshots.
    }
)
_OFFSET_MAX: Final = 2**63 - 1
_CONTROLLERS: Final = 2
"""The endpoint type that selects controllers in DescribeCluster (KIP-919)."""


class Replayed(NamedTuple):
    """A request that was sent again, and how the new response differs from the one in the journal."""

    request: Request
    differences: list[str]


class Substitutes:
    """Maps the values that the recorded controller generated to those of the controller under test."""

    def __init__(self, cluster_id: str | None, recorded_id: str | None = None) -> None:
        """Prepare to replace the cluster id in recorded requests with `cluster_id`.

        If `recorded_id` is given, only that id is replaced, so a request that had a wrong cluster id keeps it.
        """
        self._cluster_id = cluster_id
        self._recorded_id = recorded_id
        self._uuids: dict[Uuid, Uuid] = {}
        self._broker_epochs: dict[int, int] = {}

    def learn(self, recorded: Any, answered: Any) -> None:
        """Map the UUIDs and broker epochs in a recorded response to their counterparts in the new response."""
        if isinstance(recorded, list) and isinstance(answered, list):
            for pair in zip(recorded, answered, strict=False):
                self.learn(*pair)
        elif isinstance(recorded, AnyStruct) and type(recorded) is type(answered):
            for field in layout(type(recorded)):
                old, new = getattr(recorded, field.attr), getattr(answered, field.attr)
                if field.struct is not None:
                    self.learn(old, new)
                elif field.kind == "uuid" and not field.is_array and ZERO_UUID not in (old, new):
                    self._uuids[old] = new
                elif field.attr == "broker_epoch":
                    self._broker_epochs[old] = new

    def put_into(self, struct: Struct) -> None:
        """Replace the recorded ids and epochs in a request, in place, with those of the controller under test."""
        epoch = getattr(struct, "broker_epoch", None)
        for field in layout(type(struct)):
            value: Any = getattr(struct, field.attr)
            if value is None:
                continue
            if field.struct is not None:
                for each in value if field.is_array else [value]:
                    if isinstance(each, Struct):  # Structs in tagged fields are immutable, and need no change.
                        self.put_into(each)
            elif field.kind == "uuid":
                found = [self._uuids.get(each, each) for each in (value if field.is_array else [value])]
                setattr(struct, field.attr, found if field.is_array else found[0])
            elif field.attr in ("broker_epoch", "previous_broker_epoch"):
                setattr(struct, field.attr, self._broker_epochs.get(value, value))
            elif field.attr == "current_metadata_offset" and epoch in self._broker_epochs:
                # What counts is whether the broker has read its own registration, whose offset is its epoch.
                setattr(struct, field.attr, min(value - epoch + self._broker_epochs[epoch], _OFFSET_MAX))
            elif field.attr == "cluster_id" and self._cluster_id and self._recorded_id in (None, value):
                setattr(struct, field.attr, self._cluster_id)


class _Position:
    """A broker's position in the log of the controller under test."""

    def __init__(self) -> None:
        self.offset = self.epoch = self.leader_epoch = 0

    def put_into(self, request: FetchRequestData) -> None:
        request.max_wait_ms = 0
        for topic in request.topics:
            for partition in topic.partitions:
                partition.fetch_offset, partition.last_fetched_epoch = self.offset, self.epoch
                if partition.current_leader_epoch:  # Keep epoch 0: the error response supplies the real epoch.
                    partition.current_leader_epoch = self.leader_epoch

    def advance(self, response: FetchResponseData) -> None:
        for topic in response.responses:
            for partition in topic.partitions:
                self.leader_epoch = max(self.leader_epoch, partition.current_leader.leader_epoch)
                if partition.snapshot_id.epoch >= 0:  # As if the broker had read the snapshot.
                    self.offset, self.epoch = partition.snapshot_id.end_offset, partition.snapshot_id.epoch
                try:
                    for _, header in iter_headers(partition.records or b""):
                        self.offset, self.epoch = header.next_offset, header.leader_epoch
                except LogError:
                    return


class Replay:
    """Sends recorded requests to a controller, with one connection for each recorded one. Use it with `async with`."""

    def __init__(
        self, host: str, port: int, ignored: Collection[str] = (), security: ClientSecurity | None = None
    ) -> None:
        """Set up a replay against the controller at `host`:`port`. The `ignored` response fields are not compared."""
        self._address = host, port
        self._ignored = ignored
        self._security = security
        self._substitutes = Substitutes(None)
        self._streams: OrderedDict[str, trio.abc.Stream] = OrderedDict()
        self._positions: dict[int | None, _Position] = {}
        self._forwarded: dict[str, tuple[bytes, bytes | None]] = {}
        """For each connection, the request nested in its latest Envelope and the new controller's response to it."""

    async def __aenter__(self) -> Self:
        """Connect to the controller. Raises OSError if it cannot be reached."""
        self._substitutes = Substitutes(await self._cluster_id())
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for stream in self._streams.values():
            await trio.aclose_forcefully(stream)

    async def _cluster_id(self) -> str | None:
        """Return the controller's cluster id, or None before Kafka 3.7, whose controllers lack DescribeCluster."""
        request = DescribeClusterRequestData(endpoint_type=_CONTROLLERS)
        async with connect(*self._address, CLIENT_ID, security=self._security) as connection:
            try:
                with trio.fail_after(ANSWER_TIMEOUT_S):
                    return (await connection.ask(request, 1, DescribeClusterResponseData)).cluster_id or None
            except FrameError, ProtocolError, trio.BrokenResourceError, trio.TooSlowError:
                return None

    async def observers(self) -> list[int]:
        """Return the brokers and other observers that fetch from the controller, as far as it tells. Raises OSError."""
        async with connect(*self._address, CLIENT_ID, security=self._security) as connection:
            try:
                with trio.fail_after(ANSWER_TIMEOUT_S):
                    response = await connection.ask(describe_quorum(), 0, DescribeQuorumResponseData)
            except FrameError, ProtocolError, trio.BrokenResourceError, trio.TooSlowError:
                return []
        return sorted(
            each.replica_id for topic in response.topics for part in topic.partitions for each in part.observers
        )

    async def send(self, request: Request) -> Replayed | None:
        """Send a recorded request and compare the responses. Return None for a request that is skipped.

        Outgoing and unreadable requests are skipped, and so are the APIs in NOT_SENT. Requests must be passed in the
        order of the journal. Raises OSError when the controller cannot be reached.
        """
        if not request.sent.is_incoming or not request.is_readable or request.header.request_api_key in NOT_SENT:
            return None
        recorded, response = self._forwarded.pop(request.sent.peer, (None, None))
        if request.sent.frame != recorded:
            if self._must_learn_epoch(request):
                self._compared(request, await self._exchange(request.sent.peer, self._adapted(request)))
            response = await self._exchange(request.sent.peer, self._adapted(request))
        return Replayed(request, self._compared(request, response))

    def _must_learn_epoch(self, request: Request) -> bool:
        """Return whether an extra Fetch must be sent first, to learn the leader epoch of the controller under test.

        This is needed if the recorded Fetch has a leader epoch that the broker learned before the journal began.
        """
        if request.header.request_api_key != ApiKey.FETCH or self._position(request).leader_epoch:
            return False
        try:
            return any(each.current_leader_epoch > 0 for topic in request.message.topics for each in topic.partitions)
        except ProtocolError:
            return False

    def _adapted(self, request: Request) -> bytes:
        """Return a request's frame with the new controller's ids and offsets; unchanged if it cannot be decoded."""
        try:
            message: Any = decode_request(request.sent.frame).body
            if isinstance(message, EnvelopeRequestData):
                self._forwarded[request.sent.peer] = message.request_data, None
                header, _, inner = decode_request(message.request_data)
                self._substitutes.put_into(inner)
                message.request_data = encode_request(header, inner)
        except ProtocolError:
            return request.sent.frame
        self._substitutes.put_into(message)
        if isinstance(message, FetchRequestData):
            self._position(request).put_into(message)
        return encode_request(request.header, message)

    def _position(self, request: Request) -> _Position:
        return self._positions.setdefault(request.broker, _Position())

    async def _exchange(self, peer: str, frame: bytes) -> bytes | None:
        """Send a frame and return the response, or None if the connection closes or ANSWER_TIMEOUT_S passes."""
        stream = self._streams.pop(peer, None) or await open_stream(*self._address, self._security)
        frames = FrameStream(stream)
        response = None
        with trio.move_on_after(ANSWER_TIMEOUT_S):
            try:
                await frames.write(frame)
                response = await frames.read()
            except FrameError, trio.BrokenResourceError:
                pass
        if response is None:
            await trio.aclose_forcefully(stream)
            return None
        self._streams[peer] = stream
        if len(self._streams) > CONNECTIONS_MAX:
            await trio.aclose_forcefully(self._streams.popitem(last=False)[1])
        return response

    def _compared(self, request: Request, response_frame: bytes | None) -> list[str]:
        if response_frame is None:
            return [] if request.answer is None else ["no response: the connection closed or the request timed out"]
        try:
            response: Any = decode_response_to(request.header, response_frame)
        except ProtocolError as error:
            return [f"the new response cannot be decoded: {error}"]
        if isinstance(response, FetchResponseData):
            self._position(request).advance(response)
        if request.header.request_api_key == ApiKey.ENVELOPE:
            self._forwarded[request.sent.peer] = request.message.request_data, response.response_data
        if request.answer is None:
            return (
                []
                if request.unanswered in GIVEN_UP
                else [f"a response, where the journal has none: {request.unanswered}"]
            )
        try:
            recorded = request.response
        except ProtocolError:
            return ["the response in the journal cannot be decoded"]
        self._substitutes.learn(recorded, response)
        version = request.version
        old, new = (comparable(each, version, self._ignored) for each in (recorded, response))
        return list(differences(old, new))
