"""A proxy for a local Kafka cluster that advertises its own ports to clients and can inject a fault."""

import socket
import threading
import time
from collections import deque
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import Any

from pykraft.common.address import HostPort
from pykraft.conformance.endpoint.messages import walk
from pykraft.conformance.wire import framed
from pykraft.protocol.api import ApiKey as K
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_request, decode_response, encode_response


@dataclass
class Call:
    """A request that passes through the proxy, and its `response`, which a fault may set or change.

    `request` is None if the API version is unknown.
    """

    link: Link
    frame: bytes
    key: int
    version: int
    request: Any = None
    response: Any = None

    def encoded_response(self):
        return encode_response(self.key, self.version, int.from_bytes(self.frame[4:8], signed=True), self.response)


def unchanged(_call):
    pass


@dataclass(frozen=True)
class Fault:
    """A proxy defect: `before` may alter a request and `after` its response, or raise ConnectionError to disconnect."""

    before: Any = unchanged
    after: Any = unchanged
    latency_s: float = 0
    reads_once: bool = False
    """Whether the proxy wrongly assumes that a frame's size prefix arrives in a single read."""


class Link:
    """A client connection and the matching broker connection. `ports` maps broker ports to proxy ports."""

    def __init__(self, client, address, ports, fault):
        self.ports = ports
        self.open_calls = deque()
        self.answered = []
        self._client = client
        self._address = address
        self._fault = fault
        self._is_bare = False
        """Whether the next frames are a raw SASL/PLAIN token and its response, which have no Kafka header."""

    def serve(self):
        with self._client, suppress(OSError), socket.create_connection(self._address) as self._broker:
            for side in self._client, self._broker:
                side.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            responses = threading.Thread(target=self._pump, args=(self._broker, self._on_response), daemon=True)
            responses.start()
            self._pump(self._client, self._on_request)
            responses.join()

    def _pump(self, source, handle):
        try:
            with suppress(OSError), source.makefile("rb") as stream:
                while len(size := stream.read1(4) if self._fault.reads_once else stream.read(4)) == 4:
                    if len(frame := stream.read(int.from_bytes(size))) == int.from_bytes(size):
                        handle(frame)
        finally:
            for side in self._client, self._broker:
                with suppress(OSError):
                    side.shutdown(socket.SHUT_RDWR)

    def _on_request(self, frame):
        if self._is_bare:
            self._broker.sendall(framed(frame))
            return
        call = Call(self, frame, int.from_bytes(frame[:2]), int.from_bytes(frame[2:4]))
        with suppress(ProtocolError):
            call.request = decode_request(frame).body
        self._fault.before(call)
        if call.response is not None:
            self._client.sendall(framed(call.encoded_response()))
            return
        if getattr(call.request, "acks", None) != 0:
            self.open_calls.append(call)
        self._broker.sendall(framed(call.frame))

    def _on_response(self, frame):
        time.sleep(self._fault.latency_s)
        if self._is_bare:
            self._is_bare = False
            self._client.sendall(framed(frame))
            return
        call = self.open_calls[0]
        self._is_bare = (call.key, call.version) == (K.SASL_HANDSHAKE, 0)
        is_in_version_0 = call.key == K.API_VERSIONS and any(frame[4:6])
        if call.request is not None and not is_in_version_0:
            call.response = decode_response(frame, call.key, call.version).body
            change(call.response, call.version, "port", lambda port: self.ports.get(port, port))
            self._fault.after(call)
            frame = call.encoded_response()
        self.answered.append(self.open_calls.popleft().key)
        self._client.sendall(framed(frame))


def change(message, version, name, function):
    """Replace the value of each field with this name, at any depth."""
    for struct, field, value in list(walk(message, version)):
        if field.attr == name:
            setattr(struct, name, function(value))


@contextmanager
def proxied(servers, fault):
    """Yield the address of a proxy for the brokers at `servers`."""

    def accept(listener, address):
        while not ended.is_set():
            with suppress(TimeoutError):
                link = Link(listener.accept()[0], address, ports, fault)
                threading.Thread(target=link.serve, daemon=True).start()

    ports = {}
    ended = threading.Event()
    with ExitStack() as stack:
        for address in map(HostPort.parse, servers.split(",")):
            listener = stack.enter_context(socket.create_server((address.host, 0)))
            listener.settimeout(0.1)
            ports[address.port] = listener.getsockname()[1]
            thread = threading.Thread(target=accept, args=(listener, address))
            thread.start()
            stack.callback(thread.join)
        stack.callback(ended.set)
        yield f"{address.host}:{ports[address.port]}"
