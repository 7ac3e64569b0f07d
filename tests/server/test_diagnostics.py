"""A diagnostic that fails is logged with its traceback, and the node goes on serving."""

import pytest
import trio

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.gate import KilledError
from pykraft.journal.journal import Journal, _Kept
from pykraft.server.announcer import Announcer
from pykraft.server.diagnostics import diagnostic_interceptor
from pykraft.server.gated_node import run_gated_node
from pykraft.server.gauges import Gauges
from pykraft.server.join_failures import JoinFailureReporter
from pykraft.server.metrics import Metrics
from pykraft.server.settings import NodeSettings
from tests.server.client import DEADLINE_S, connected, registration

HOST = "127.0.0.1"


def fail(*arguments, **keywords):
    raise RuntimeError("a bug in a diagnostic")


async def fail_later(*arguments):
    async with trio.open_nursery():
        fail()


async def fail_to_accept(self, listeners):
    async with listeners[0]:
        fail()


@pytest.mark.defect("a bug in a diagnostic")
@pytest.mark.parametrize(
    ("owner", "name", "broken"),
    [
        (JoinFailureReporter, "run", fail_later),
        (JoinFailureReporter, "note_registration", fail),
        (Announcer, "__call__", fail),
        (Metrics, "serve", fail_to_accept),
        (Metrics, "record_request", fail),
        (Gauges, "update", fail),
        (_Kept, "begin", fail),
        (_Kept, "end", fail),
        (None, "emit", fail),
        (None, "on_start", fail),
    ],
)
async def test_the_node_logs_a_failing_diagnostic_and_keeps_serving(
    owner, name, broken, tmp_path, nursery, monkeypatch, caplog
):
    send, started = trio.open_memory_channel(1)

    def on_start(node):
        send.send_nowait(node)
        if name == "on_start":
            broken()

    if owner is not None:
        monkeypatch.setattr(owner, name, broken)
    emit = broken if name == "emit" else lambda event, **fields: None
    settings = NodeSettings(tmp_path, port=0, metrics=(HOST, 0))
    nursery.start_soon(run_gated_node, ControllerConfig(), settings, None, Journal(), emit, on_start)
    with trio.fail_after(DEADLINE_S):
        node = await started.receive()
        async with connected(node) as client:
            for broker_id in (7, 8):
                assert (await client.ask(registration(node, broker_id))).error_code == 0
    assert "Traceback" in caplog.text
    assert "RuntimeError: a bug in a diagnostic" in caplog.text


@pytest.mark.parametrize("error", [OSError("the connection broke"), KilledError()])
@pytest.mark.parametrize("is_broken", [False, pytest.param(True, marks=pytest.mark.defect("a bug in a diagnostic"))])
async def test_a_diagnostic_interceptor_propagates_a_delivery_error_unchanged(error, is_broken, caplog):
    delivered = []

    async def deliver(message):
        delivered.append(message)
        raise error

    async def observe(message, deliver):
        try:
            return await deliver(message)
        finally:
            if is_broken:
                fail()

    with pytest.raises(type(error)) as raised:
        await diagnostic_interceptor("an observer", observe)("request", deliver)
    assert raised.value is error
    assert delivered == ["request"]
    assert ("Unexpected error in an observer" in caplog.text) == is_broken
