"""The periodic maintenance tasks of a controller that has lost leadership."""

from pathlib import Path

import trio
import trio.testing

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.heartbeats import SessionStarted
from pykraft.core.controller.result import ControllerResult
from pykraft.server.maintenance import run_maintenance
from tests.server.writer_harness import Harness

CHECKS_S = 100


async def test_a_former_leader_does_not_busy_loop_on_an_expired_session(
    tmp_path: Path, nursery: trio.Nursery, autojump_clock: trio.testing.MockClock
) -> None:
    harness = Harness(tmp_path)
    writer = await harness.start(nursery)
    await writer.write(lambda ctx: ControllerResult(None, session=SessionStarted(1, fenced=False)))
    writer.resign()
    checks = 0
    next_expiry_ms = writer.heartbeats.next_expiry_ms

    def count() -> int | None:
        nonlocal checks
        checks += 1
        return next_expiry_ms()

    writer.heartbeats.next_expiry_ms = count  # type: ignore[method-assign]  # to count
    nursery.start_soon(run_maintenance, writer, ControllerConfig())
    await trio.sleep(CHECKS_S)
    assert checks < 2 * CHECKS_S
