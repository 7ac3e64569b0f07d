"""Helpers for running trio background tasks for the duration of an `async with` block."""

from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager

import trio

from pykraft.errors import root_causes


@asynccontextmanager
async def background_tasks() -> AsyncIterator[trio.Nursery]:
    """Open a nursery whose tasks are cancelled at the end of the block.

    A single error is raised without a group, even if the block is cancelled at the same moment. A caller that handles
    the error gets the cancellation at its next checkpoint.
    """
    try:
        async with trio.open_nursery() as nursery:
            yield nursery
            nursery.cancel_scope.cancel()
        return
    except BaseExceptionGroup as group:
        errors = [each for each in root_causes(group) if not isinstance(each, trio.Cancelled)]
        if len(errors) != 1 or not isinstance(errors[0], Exception):
            raise
    raise errors[0]  # Outside the handler, so that the error keeps its own context.


async def keep_open(
    connection: AbstractAsyncContextManager[object], task_status: trio.TaskStatus[object] = trio.TASK_STATUS_IGNORED
) -> None:
    """Open a connection, hand it to the caller of `Nursery.start`, and keep it open until the task is cancelled."""
    async with connection as opened:
        task_status.started(opened)
        await trio.sleep_forever()
