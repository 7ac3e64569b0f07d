"""Tests `LeanSocketStream`: large frames, closed connections, and yielding to other tasks between sends."""

import pytest
import trio
import trio.testing

from pykraft.broker.socket_stream import LeanSocketStream
from pykraft.transport import FrameStream


def connected():
    return [LeanSocketStream(trio.SocketStream(each)) for each in trio.socket.socketpair()]


def test_a_frame_larger_than_the_buffers_arrives_whole_and_a_closed_peer_is_noticed():
    async def main():
        one, other = connected()
        frame = bytes(range(256)) * 20_000
        async with one, other, trio.open_nursery() as nursery:
            nursery.start_soon(FrameStream(one).write, frame)
            assert await FrameStream(other).read() == frame
            await one.aclose()
            assert await FrameStream(other).read() is None
            with pytest.raises(trio.BrokenResourceError):
                await other.send_all(b"x")

    trio.run(main)


def test_consecutive_sends_yield_to_the_event_loop():
    async def main():
        one, other = connected()
        async with one, other:
            await other.send_all(b"two requests")
            await one.receive_some()
            await one.send_all(b"first response")
            with trio.testing.assert_checkpoints():
                await one.send_all(b"second response")

    trio.run(main)
