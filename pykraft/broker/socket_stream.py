"""A stream over a connected socket that needs fewer turns of the event loop than trio's, for the brokers' traffic."""

import os
from functools import partial
from typing import Final

import trio

from pykraft.transport import RECEIVE_BYTES_MAX

READS_IN_ONE_TURN_MAX: Final = 4
_read, _write = partial(os.read), partial(os.write)  # pyfakefs would replace the functions themselves.


class LeanSocketStream(trio.abc.Stream):
    """A socket stream that yields to the event loop only once for a read and the send that follows it.

    It waits for readability before it reads, since the data has usually not arrived yet. trio's own stream needs an
    extra event loop iteration per frame, and one Produce with acks=all involves five frames on three connections.
    """

    def __init__(self, stream: trio.SocketStream) -> None:
        self._stream, self._socket = stream, stream.socket
        self._full_reads = 0
        self._has_waited = False
        """Whether a read has yielded since the last send. If not, the next send yields, to be fair to other tasks."""

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        if self._has_waited:
            await trio.lowlevel.checkpoint_if_cancelled()
        else:
            await trio.lowlevel.checkpoint()
        self._has_waited = False
        rest = data
        while rest:
            try:
                sent = _write(self._socket.fileno(), rest)
                rest = memoryview(rest)[sent:] if sent < len(rest) else b""
            except BlockingIOError:
                await trio.lowlevel.wait_writable(self._socket)
            except OSError as error:
                raise trio.BrokenResourceError(f"socket connection broken: {error}") from error

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        max_bytes = max_bytes or RECEIVE_BYTES_MAX
        while True:
            if not self._full_reads:
                await trio.lowlevel.wait_readable(self._socket)
                self._has_waited = True
            try:
                data = _read(self._socket.fileno(), max_bytes)
            except BlockingIOError:
                self._full_reads = 0
            except OSError as error:
                raise trio.BrokenResourceError(f"socket connection broken: {error}") from error
            else:
                self._full_reads = (self._full_reads + 1) % READS_IN_ONE_TURN_MAX if len(data) == max_bytes else 0
                return data

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def aclose(self) -> None:
        await self._stream.aclose()
