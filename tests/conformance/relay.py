"""A relay in front of a controller that does not close connections when the controller does."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial

import trio


@asynccontextmanager
async def keeps_open(address: str) -> AsyncIterator[str]:
    """Yield the address of a relay to `address` that keeps client connections open after the server closes."""
    host, _, port = address.rpartition(":")

    async def relay(stream: trio.SocketStream) -> None:
        onward = await trio.open_tcp_stream(host, int(port))
        async with stream, onward, trio.open_nursery() as nursery:
            nursery.start_soon(_pass_on, stream, onward)
            with suppress(trio.BrokenResourceError):
                async for data in onward:
                    await stream.send_all(data)
            await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        serve = partial(trio.serve_tcp, relay, 0, host="127.0.0.1")
        listeners: list[trio.SocketListener] = await nursery.start(serve)
        yield f"127.0.0.1:{listeners[0].socket.getsockname()[1]}"
        nursery.cancel_scope.cancel()


async def _pass_on(stream: trio.SocketStream, onward: trio.SocketStream) -> None:
    with suppress(trio.BrokenResourceError):
        async for data in stream:
            await onward.send_all(data)
        await onward.send_eof()
