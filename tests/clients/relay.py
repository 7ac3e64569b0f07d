"""A TCP relay that cuts off Kafka connections by their client id, to give real brokers network faults."""

import re
import select
import socket
import threading
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer

from pykraft.lab.ports import HOST
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.frame import decode_request_header

READ_BYTES = 65_536


@contextmanager
def relay(port, blocked):
    """Yield an address that leads to `port`, and closes the connections of the brokers whose ids are in `blocked`.

    The first number in the client id of a broker's connection is its id: `2`, `raft-client-2`, `broker-2-fetcher-0`.
    """

    class Handler(BaseRequestHandler):
        def handle(self):
            with suppress(OSError, ProtocolError), socket.create_connection((HOST, port)) as onward:
                for each in (self.request, onward):
                    each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                size = self.request.recv(4, socket.MSG_WAITALL)
                frame = self.request.recv(int.from_bytes(size), socket.MSG_WAITALL)
                number = re.search(r"\d+", decode_request_header(frame)[0].client_id or "")
                broker_id = number and int(number[0])
                other = {self.request: onward, onward: self.request}
                source, data = self.request, size + frame
                while data and broker_id not in blocked:
                    other[source].sendall(data)
                    source = select.select(list(other), [], [])[0][0]
                    data = source.recv(READ_BYTES)

    with ThreadingTCPServer((HOST, 0), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"{HOST}:{server.server_address[1]}"
        finally:
            server.shutdown()
