"""TCP proxies that inject network faults into the connections of real brokers and ZooKeeper clients."""

import re
import select
import socket
import struct
import threading
import time
from contextlib import contextmanager, suppress
from itertools import chain
from queue import SimpleQueue
from socketserver import BaseRequestHandler, ThreadingTCPServer

from pykraft.lab.ports import HOST
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_request_header

READ_BYTES = 65_536
WATCH_EVENT_XID = -1
WRITE_CODES = 1, 2, 5, 14, 15
"""ZooKeeper's operation codes of create, delete, setData, multi and create2."""


def relay(port, blocked):
    """Yield the address of a proxy to `port` that closes the connections of the brokers whose ids are in `blocked`.

    A broker is identified by the first number in its client id: `2`, `raft-client-2`, `broker-2-fetcher-0`.
    """

    def serve(client, onward):
        size = client.recv(4, socket.MSG_WAITALL)
        frame = client.recv(int.from_bytes(size), socket.MSG_WAITALL)
        number = re.search(r"\d+", decode_request_header(frame)[0].client_id or "")
        broker_id = number and int(number[0])
        for target, data in chain([(onward, size + frame)], _traffic(client, onward)):
            if broker_id in blocked:
                return
            target.sendall(data)

    return _listening(port, serve)


def relayed(port, is_cut):
    """Yield the address of a proxy to `port`. A connection used while `is_cut` is set stops forwarding for good."""

    def serve(client, onward):
        traffic = _traffic(client, onward)
        while not is_cut.is_set():
            target, data = next(traffic, (None, None))
            if target is None:
                return
            target.sendall(data)
        while client.recv(READ_BYTES):
            pass

    return _listening(port, serve)


def watchless_zookeeper(port, on_request):
    """Yield the address of a proxy to the ZooKeeper at `port`, which drops the events of watches.

    `on_request` gets the operation code and the body of each request that follows the handshake.
    """

    def serve(client, onward):
        unread, has_connected = {client: b"", onward: b""}, False
        for target, data in _traffic(client, onward):
            unread[target] += data
            while len(unread[target]) >= (end := 4 + int.from_bytes(unread[target][:4])):
                frame, unread[target] = unread[target][:end], unread[target][end:]
                xid, code = struct.unpack_from(">ii", frame, 4)
                if target is onward and has_connected:
                    on_request(code, frame[12:])
                has_connected = True
                if xid != WATCH_EVENT_XID:
                    target.sendall(frame)

    return _listening(port, serve)


def slow_zookeeper(port, delay_s_of):
    """Yield the address of a proxy to the ZooKeeper at `port`, which delays each write by `delay_s_of(frame)` seconds.

    The requests of a connection keep their order, and arrive even if their client has gone meanwhile.
    """

    def send(waiting, onward):
        with suppress(OSError):
            for due_s, frame in iter(waiting.get, None):
                time.sleep(max(0, due_s - time.monotonic()))
                onward.sendall(frame)

    def serve(client, onward):
        waiting, unread = SimpleQueue(), b""
        (sender := threading.Thread(target=send, args=(waiting, onward), daemon=True)).start()
        try:
            for target, data in _traffic(client, onward):
                if target is client:
                    client.sendall(data)
                    continue
                unread += data
                while len(unread) >= (end := 4 + int.from_bytes(unread[:4])):
                    frame, unread = unread[:end], unread[end:]
                    is_write = int.from_bytes(frame[8:12]) in WRITE_CODES
                    waiting.put((time.monotonic() + (delay_s_of(frame) if is_write else 0), frame))
        finally:
            waiting.put(None)
            sender.join()

    return _listening(port, serve)


def _traffic(client, onward):
    """Yield (destination socket, data) for each read from either socket, until one of them is closed."""
    other = {client: onward, onward: client}
    while True:
        source = select.select(list(other), [], [])[0][0]
        if not (data := source.recv(READ_BYTES)):
            return
        yield other[source], data


@contextmanager
def _listening(port, serve):
    class Handler(BaseRequestHandler):
        def handle(self):
            with suppress(OSError, ProtocolError), socket.create_connection((HOST, port)) as onward:
                for each in (self.request, onward):
                    each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                serve(self.request, onward)

    with ThreadingTCPServer((HOST, 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"{HOST}:{server.server_address[1]}"
        finally:
            server.shutdown()
