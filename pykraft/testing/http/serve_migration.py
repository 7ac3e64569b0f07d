"""Runs a migration for a CLI command, and serves its HTTP control interface."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path

import trio

from pykraft.faults.plan import planned_rules
from pykraft.testing.http.serve import ControlInterface
from pykraft.testing.migration.handle import KafkaMigration

type Ready = Mapping[str, object]
"""The fields of the event `ready`."""


async def run_migration(
    start: AbstractContextManager[tuple[KafkaMigration, Ready]],
    control: ControlInterface | None,
    fault_plan: Path | None,
    use: Callable[[KafkaMigration, Ready], Awaitable[None]],
) -> None:
    """Start a migration's nodes by entering `start`, and stop them when `use` returns. Raises PykraftError."""
    nodes = ExitStack()
    try:
        migration, ready = await trio.to_thread.run_sync(nodes.enter_context, start)
        with planned_rules(fault_plan, migration.controller.rules):
            async with trio.open_nursery() as nursery:
                if control is not None:
                    nursery.start_soon(control.serve, migration.controller)
                await use(migration, {**ready, **({} if control is None else control.reported)})
                nursery.cancel_scope.cancel()
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(nodes.close)
