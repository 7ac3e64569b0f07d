"""A proxy between brokers and controllers that passes every request and response through the fault injection gate."""

import logging
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

import trio
from msgspec.structs import replace

from pykraft.common.accept import serve_connections
from pykraft.gate import Gate, NoResponseError
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import (
    decode_request,
    decode_request_header,
    decode_response,
    encode_request,
    encode_response,
)
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData
from pykraft.protocol.messages.envelope_response import EnvelopeResponseData
from pykraft.security.client import ClientSecurity
from pykraft.server.dispatch import error_response
from pykraft.server.network.connection import BadRequestError
from pykraft.server.network.listener import bind
from pykraft.server.settings import WILDCARD_HOSTS
from pykraft.toolkit.proxy.controller_addresses import Address, ControllerAddresses
from pykraft.transport import FrameError, FrameStream, KafkaRequest, broker_of, open_stream

log = logging.getLogger(__name__)


class Route(NamedTuple):
    """A listening address of the proxy, and the controller to which it forwards. Port 0 listens on a free port."""

    listen: Address
    controller: Address


class _RejectedEnvelopeError(Exception):
    """The Envelope request itself was rejected, so there is no response to the request inside it."""

    def __init__(self, response: bytes) -> None:
        super().__init__("the Envelope was rejected")
        self.response = response


async def run_proxy(
    routes: Sequence[Route],
    gate: Gate,
    security: ClientSecurity | None = None,
    *,
    task_status: trio.TaskStatus[list[Address]] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Forward requests until cancelled. `task_status` receives the addresses that brokers should connect to.

    `security` applies to the connections to the controllers; the proxy itself listens in plaintext. Raises ListenError.
    """
    async with trio.open_nursery() as nursery:
        bound = [await bind(*route.listen) for route in routes]
        reached = [
            (route.listen[0], sockets[0].socket.getsockname()[1]) for route, sockets in zip(routes, bound, strict=True)
        ]
        controllers = [route.controller for route in routes]
        proxy = _Proxy(gate, dict(zip(controllers, reached, strict=True)), security)
        for controller, sockets in zip(controllers, bound, strict=True):
            nursery.start_soon(serve_connections, partial(proxy.connect, controller), sockets)
        task_status.started(reached)


class _Proxy:
    """Serves the proxy's connections. `reached` maps each controller's real address to the proxy address for it."""

    def __init__(self, gate: Gate, reached: Mapping[Address, Address], security: ClientSecurity | None) -> None:
        self._security = security
        self._gate = gate
        self._reached = reached
        self._addresses: dict[str, ControllerAddresses] = {}

    async def connect(self, controller: Address, stream: trio.SocketStream) -> None:
        """Serve a connection that is meant for a controller."""
        async with stream:
            peer = "a client"
            try:
                host, port = stream.socket.getpeername()[:2]
                peer = f"{host}:{port}"
                addresses = self._addresses_for(stream.socket.getsockname()[0])
                async with await open_stream(*controller, self._security) as onward:
                    await _Connection(stream, onward, peer, self._gate, addresses).serve()
            except (BadRequestError, FrameError, ProtocolError) as error:
                log.warning("%s: connection closed: %s", peer, error)
            except (OSError, trio.BrokenResourceError) as error:
                log.info("%s: connection to the controller %s:%d lost: %s", peer, *controller, error)
            except Exception:
                log.exception("%s: connection closed: unexpected error", peer)

    def _addresses_for(self, own_host: str) -> ControllerAddresses:
        """Return the address rewriter for a client that reached the proxy at `own_host`.

        Where the proxy listens on a wildcard address, the client is given `own_host` instead.
        """
        if own_host not in self._addresses:
            self._addresses[own_host] = ControllerAddresses(
                {
                    controller: (own_host if host in WILDCARD_HOSTS else host, port)
                    for controller, (host, port) in self._reached.items()
                }
            )
        return self._addresses[own_host]


class _Connection:
    """A broker's connection to the proxy, paired with the proxy's connection to the controller."""

    def __init__(
        self, stream: trio.abc.Stream, onward: trio.abc.Stream, peer: str, gate: Gate, addresses: ControllerAddresses
    ) -> None:
        self._client, self._controller = FrameStream(stream), FrameStream(onward)
        self._peer = peer
        self._gate = gate
        self._addresses = addresses

    async def serve(self) -> None:
        """Forward the broker's requests until it disconnects. As in Kafka, they are handled one at a time."""
        while (frame := await self._client.read()) is not None:
            request = KafkaRequest(frame, self._peer, is_incoming=True)
            try:
                response = await self._gate.pass_on(request, self._deliver, is_incoming=True)
            except NoResponseError as fault:
                await self._client.break_off(fault)
                return
            await self._client.write(response)

    async def _deliver(self, request: KafkaRequest) -> bytes:
        if request.error:
            return error_response(request)
        header = decode_request_header(request.frame)[0]
        if header.request_api_key != ApiKey.ENVELOPE:
            return await self._exchange(request.frame)
        envelope = decode_request(request.frame).body
        assert isinstance(envelope, EnvelopeRequestData)

        async def deliver_inner(inner: KafkaRequest) -> bytes:
            if inner.error is ErrorCode.NOT_CONTROLLER:  # Brokers retry only if the Envelope has this error.
                raise _RejectedEnvelopeError(error_response(replace(request, error=inner.error)))
            if inner.error:
                return error_response(inner)
            envelope.request_data = inner.frame
            response = await self._exchange(encode_request(header, envelope))
            body: Any = decode_response(response, ApiKey.ENVELOPE, header.request_api_version).body
            if body.response_data is None:
                raise _RejectedEnvelopeError(response)
            data: bytes = body.response_data
            return data

        forwarded = KafkaRequest(envelope.request_data, self._peer, True, broker_of(header.client_id))
        try:
            data = await self._gate.pass_on(forwarded, deliver_inner, is_incoming=True)
        except _RejectedEnvelopeError as rejected:
            return rejected.response
        wrapped = EnvelopeResponseData(response_data=data, error_code=ErrorCode.NONE)
        return encode_response(ApiKey.ENVELOPE, header.request_api_version, header.correlation_id, wrapped)

    async def _exchange(self, frame: bytes) -> bytes:
        """Send a request to the controller, and return its response with the addresses rewritten.

        Raises trio.BrokenResourceError if the controller closes the connection.
        """
        await self._controller.write(self._addresses.asked(frame))
        response = await self._controller.read()
        if response is None:
            raise trio.BrokenResourceError("the controller closed the connection")
        return self._addresses.replaced(frame, response)
