"""Tests that the async API of a test controller works under both asyncio and trio."""

import asyncio
import time
from functools import partial

import pytest
import trio

from pykraft.testing import AsyncController, ControllerError, async_controller, async_simulated_brokers, in_thread


async def use(c: AsyncController) -> None:
    """Exercise the async handle's rules, waits and restart, under asyncio or trio."""
    refused = c.on("BrokerHeartbeat", broker=2, error="NOT_CONTROLLER")
    async with async_simulated_brokers(c, wait=False) as [broker]:
        request = await c.wait_request("BrokerRegistration", broker=2)
        assert request.response.error_code == 0
        await refused.wait()
        assert [each.broker for each in refused.requests] == [2]
        assert await c.wait(lambda image: 2 in image.brokers and not image.brokers[2].fenced)
        await c.fence(2)
        await c.restart()
        await in_thread(broker.shut_down)
    assert await c.read(lambda image: list(image.brokers)) == [2]
    with pytest.raises(ControllerError, match=r"no event .* within 0\.01 s"):
        await c.wait_event("migration_copied", timeout_s=0.01)


def test_the_async_handle_works_under_asyncio() -> None:
    async def main() -> None:
        async with async_controller() as c:
            await use(c)

    asyncio.run(main())


async def test_the_async_handle_works_under_trio() -> None:
    async with async_controller() as c:
        await use(c)


def test_a_cancelled_wait_does_not_delay_shutdown() -> None:
    async def with_asyncio() -> None:
        async with async_controller() as c:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(c.wait_event("migration_copied", timeout_s=60), 0.01)

    async def with_trio() -> None:
        async with async_controller() as c:
            with trio.move_on_after(0.01):
                await c.wait_event("migration_copied", timeout_s=60)

    for run in (partial(asyncio.run, with_asyncio()), partial(trio.run, with_trio)):
        begun_s = time.monotonic()
        run()
        assert time.monotonic() - begun_s < 30
