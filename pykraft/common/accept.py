"""Accepts connections without using up the process's file descriptors."""

import errno
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Final

import trio

from pykraft.common.address import HostPort
from pykraft.common.descriptors import DESCRIPTORS_RESERVED, is_reserved
from pykraft.common.forks import not_inherited

log = logging.getLogger(__name__)

LIMIT_NAME: Final = "RLIMIT_NOFILE, see ulimit -n"
RETRY_INTERVAL_S: Final = 0.1
CLOSING_TURNS_MAX: Final = 20
"""Turns of the event loop that a cancelled connection gets to close its socket. It needs two or three."""
_EXHAUSTED: Final = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS)

type Handler = Callable[[trio.SocketStream], Awaitable[object]]
type MakeRoom = Callable[[str, str], bool]
"""A callback that closes another connection to admit a new one, or logs why it cannot and returns False.

Its arguments are the new peer and the name of the limit that was reached.
"""


def _reject(peer: str, limit: str) -> bool:
    log.warning("%s: connection rejected: too many files are open (%s)", peer, limit)
    return False


async def serve_connections(
    handler: Handler,
    listeners: Sequence[trio.SocketListener],
    make_room: MakeRoom = _reject,
    reserved: int = DESCRIPTORS_RESERVED,
) -> None:
    """Run `handler` for each connection until cancelled, like `trio.serve_listeners`.

    The `reserved` highest file descriptors are kept free. A connection that gets one of them is moved to a descriptor
    that `make_room` frees, or else closed.
    """

    async def handle(stream: trio.SocketStream) -> None:
        with not_inherited(stream.socket):
            await handler(stream)

    async def accept_all(listener: trio.SocketListener) -> None:
        not_inherited(listener.socket)
        async with listener:
            while True:
                stream = await _accept(listener)
                if not is_reserved(stream.socket.fileno(), reserved):
                    nursery.start_soon(handle, stream)
                elif (moved := await _move_below_reserve(stream, make_room, reserved)) is not None:
                    nursery.start_soon(handle, moved)

    async with trio.open_nursery() as nursery:
        for listener in listeners:
            nursery.start_soon(accept_all, listener)


async def _accept(listener: trio.SocketListener) -> trio.SocketStream:
    """Return the next connection. While other code of the process holds all descriptors, warn once and retry."""
    has_warned = False
    while True:
        try:
            return await listener.accept()
        except OSError as error:
            if error.errno not in _EXHAUSTED:
                raise
            if not has_warned:
                log.warning("New connections have to wait: %s (%s)", error.strerror, LIMIT_NAME)
                has_warned = True
        await trio.sleep(RETRY_INTERVAL_S)


async def _move_below_reserve(
    stream: trio.SocketStream, make_room: MakeRoom, reserved: int
) -> trio.SocketStream | None:
    """Move a connection from a reserved file descriptor to a lower one, by closing another connection.

    Always closes `stream`. Returns the new stream, or None if no descriptor could be freed.
    """
    with stream.socket, suppress(OSError):  # The peer may have reset the connection.
        peer = str(HostPort(*stream.socket.getpeername()[:2]))
        if make_room(peer, LIMIT_NAME):
            for _ in range(CLOSING_TURNS_MAX):
                await trio.lowlevel.checkpoint()
                copy = stream.socket.dup()
                if not is_reserved(copy.fileno(), reserved):
                    return trio.SocketStream(copy)
                copy.close()
            _reject(peer, LIMIT_NAME)
    return None
