"""A minimal ZooKeeper server stub that simulates old servers and servers that reject the client."""

import struct
from collections import Counter

import trio

CONNECT_ANSWER = struct.pack("!iiqi16s", 0, 6_000, 0x1234, 16, b"p" * 16)
BAD_ARGUMENTS = -8
PING, CLOSE, GET_DATA, AUTH, MULTI, MULTI_READ, SASL = 11, -11, 4, 100, 14, 22, 102
NO_NODE, UNIMPLEMENTED, AUTH_FAILED = -101, -6, -115
CHECK_APPLIED = struct.pack("!iBiiBi", 13, 0, 0, -1, 1, -1)
STAT_BYTES = struct.pack("!qqqqiiiqiiq", *([0] * 11))


class StubServer:
    """Serves `data` like ZooKeeper 3.5, which responds to a multiRead with UNIMPLEMENTED and closes the connection.

    The first `refusals` authentication attempts are rejected. Each multi must consist of one check. The first
    `multis_answered` multis get a response, and the next one closes the connection, as does any SASL request. The next
    `hang_ups` connections are closed without a session.

    `asked` counts the requests by type, and `multis_seen` counts the multis on each connection.
    """

    def __init__(self, data: dict[str, bytes], *, refusals: int = 0, multis_answered: int = 0) -> None:
        self.data = data
        self.refusals = refusals
        self.multis_answered = multis_answered
        self.multis_seen: list[int] = []
        self.asked: Counter[int] = Counter()
        self.hang_ups = 0
        self.multi_read_code = UNIMPLEMENTED
        self.port = 0

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.port}"

    async def serve(self, task_status: trio.TaskStatus[None]) -> None:
        """Run until cancelled."""
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        self.port = listener.socket.getsockname()[1]
        task_status.started()
        await trio.serve_listeners(self._talk, [listener])

    async def _talk(self, stream: trio.SocketStream) -> None:
        frames = _Frames(stream)
        if await frames.read() is None:
            return
        if self.hang_ups:
            self.hang_ups -= 1
            return
        await frames.write(CONNECT_ANSWER)
        self.multis_seen.append(0)
        while (frame := await frames.read()) is not None:
            xid, kind = struct.unpack_from("!ii", frame)
            self.asked[kind] += 1
            code, body, stay = self._handle_request(kind, frame)
            if not stay and kind in (MULTI, SASL):
                return
            await frames.write(struct.pack("!iqi", xid, 1, code) + body)
            if not stay:
                return

    def _handle_request(self, kind: int, frame: bytes) -> tuple[int, bytes, bool]:
        """Handle a request. Return the result code, the response body and whether the connection stays open."""
        if kind == MULTI_READ:
            return self.multi_read_code, b"", self.multi_read_code == BAD_ARGUMENTS
        if kind == MULTI:
            self.multis_seen[-1] += 1
            self.multis_answered -= 1
            return 0, CHECK_APPLIED, self.multis_answered >= 0
        if kind == SASL:
            return AUTH_FAILED, b"", False
        if kind == AUTH:
            self.refusals -= 1
            return (AUTH_FAILED, b"", False) if self.refusals >= 0 else (0, b"", True)
        if kind == GET_DATA:
            (size,) = struct.unpack_from("!i", frame, 8)
            found = self.data.get(frame[12 : 12 + size].decode())
            if found is None:
                return NO_NODE, b"", True
            return 0, struct.pack("!i", len(found)) + found + STAT_BYTES, True
        return 0, b"", kind != CLOSE


class _Frames:
    """Reads and writes frames with a 4-byte length prefix on a stream."""

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream = stream
        self._buffer = b""

    async def read(self) -> bytes | None:
        while len(self._buffer) < 4 or len(self._buffer) < 4 + struct.unpack("!i", self._buffer[:4])[0]:
            more = await self._stream.receive_some()
            if not more:
                return None
            self._buffer += more
        (size,) = struct.unpack("!i", self._buffer[:4])
        frame, self._buffer = self._buffer[4 : 4 + size], self._buffer[4 + size :]
        return frame

    async def write(self, frame: bytes) -> None:
        await self._stream.send_all(struct.pack("!i", len(frame)) + frame)
