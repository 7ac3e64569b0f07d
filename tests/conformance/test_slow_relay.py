"""The relay of B-FLT-02 splits a response, and does not hold it back for long on a busy machine."""

from unittest import mock

import pytest

from pykraft.conformance.broker import unreliable_connection


@pytest.mark.parametrize(
    ("pause_s", "size", "sizes"),
    [(0.001, 100, [1] * 20 + [79, 1]), (0.06, 100, [1] * 4 + [95, 1]), (0.001, 21, [1] * 21), (0.001, 2, [1, 1])],
)
async def test_fewer_bytes_are_sent_singly_if_the_pauses_take_long(autojump_clock, monkeypatch, pause_s, size, sizes):
    monkeypatch.setattr(unreliable_connection, "PIECE_INTERVAL_S", pause_s)
    stream, data = mock.AsyncMock(), bytes(range(size))
    await unreliable_connection._send_in_pieces(stream, data)
    pieces = [call.args[0] for call in stream.send_all.call_args_list]
    assert (b"".join(pieces), list(map(len, pieces))) == (data, sizes)
