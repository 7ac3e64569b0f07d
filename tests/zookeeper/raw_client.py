"""A ZooKeeper client that shows every response and watch event in its order. kazoo's classes encode the requests."""

import socket
import struct

from kazoo.protocol.serialization import Connect, ReplyHeader, Watch, write_string

WAIT_S = 60
PING, CLOSE_SESSION, SET_WATCHES = 11, -11, 101


class Plain:
    """A request that kazoo lacks. Its response stays undecoded."""

    def __init__(self, code, *parts):
        self.type, self.parts = code, parts

    def __repr__(self):
        return f"Plain({self.type}, {self.parts})"

    def serialize(self):
        return b"".join(map(encoded, self.parts))

    def deserialize(self, data, offset):
        return data[offset:]


def encoded(part):
    if isinstance(part, list):
        return encoded(len(part)) + b"".join(map(encoded, part))
    return write_string(part) if isinstance(part, str) else struct.pack("!i", part) if isinstance(part, int) else part


class RawClient:
    """A connection, with a new session or with that of the client `resumes`. `session_id` is 0 if it has expired."""

    def __init__(self, address, resumes=None, timeout_ms=WAIT_S * 1000):
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), WAIT_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._stream, self.events = self.socket.makefile("rb"), []
        self.zxid, session_id, password = (0, 0, bytes(16))
        if resumes is not None:
            self.zxid, session_id, password = resumes.zxid, resumes.session_id, resumes.password
        self.send(Connect(0, self.zxid, timeout_ms, session_id, password, False).serialize())
        if (frame := self.receive()) is None:
            self.close()
            raise ConnectionResetError
        connected, _ = Connect.deserialize(frame, 0)
        self.session_id, self.password, self.timeout_ms = connected.session_id, connected.passwd, connected.time_out

    def close(self):
        self._stream.close()
        self.socket.close()

    def send(self, frame):
        self.socket.sendall(encoded(len(frame)) + frame)

    def receive(self):
        """Return the next frame, or None if the server has closed the connection."""
        try:
            size = self._stream.read(4)
        except ConnectionResetError:
            return None
        return self._stream.read(int.from_bytes(size)) if size else None

    def ask(self, request):
        """Return the code and the body of the response. The events that precede it go to `events`."""
        self.send(encoded(-2 if request.type == PING else 1) + encoded(request.type) + request.serialize())
        while True:
            header, offset = ReplyHeader.deserialize(frame := self.receive(), 0)
            if header.xid != -1:
                self.zxid = max(self.zxid, header.zxid)
                return header.err, None if header.err or offset == len(frame) else request.deserialize(frame, offset)
            event, _ = Watch.deserialize(frame, offset)
            self.events.append((event.type, event.path))
