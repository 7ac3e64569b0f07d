"""Runs a migration for a CLI command, and serves its HTTP control interface."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractContextManager, ExitStack
from operator import attrgetter
from pathlib import Path

import trio

from pykraft.faults.plan import planned_rules
from pykraft.testing.http.brokers import BROKERS
from pykraft.testing.http.kafka_controllers import OF_KAFKA
from pykraft.testing.http.migration import DRIVING, DrivenMigration
from pykraft.testing.http.records import RECORDS
from pykraft.testing.http.routes import Routes
from pykraft.testing.http.serve import STANDARD, ControlInterface, described
from pykraft.testing.migration.handle import KafkaMigration

type Ready = Mapping[str, object]
"""The fields of the event `ready`."""


def migration_tables(*, has_pykraft: bool = True) -> list[Routes]:
    """Return the route tables of a `DrivenMigration`, under pykraft's controllers or Apache Kafka's."""
    of_controllers = [*STANDARD] if has_pykraft else [*STANDARD, OF_KAFKA]
    return described(
        *(each.of(attrgetter("migration.controller")) for each in of_controllers),
        *(each.of(attrgetter("migration")) for each in (BROKERS, RECORDS)),
        DRIVING,
    )


async def run_migration(
    start: AbstractContextManager[tuple[KafkaMigration, Ready]],
    control: ControlInterface | None,
    fault_plan: Path | None,
    use: Callable[[KafkaMigration, Ready], Awaitable[None]],
) -> None:
    """Start a migration's nodes by entering `start`, and stop them when `use` returns. Raises PykraftError."""
    stack = ExitStack()
    try:
        migration, ready = await trio.to_thread.run_sync(stack.enter_context, start)
        driven = DrivenMigration(migration, str(ready["zookeeper"]), str(ready["cluster_id"]))
        if driven.has_pykraft:
            stack.callback(migration.controller.rules.clear)  # A command only warns of rules that never fired.
            stack.enter_context(planned_rules(fault_plan, migration.controller.rules))
        stack.callback(driven.end_steps)
        async with trio.open_nursery() as nursery:
            if control is not None:
                nursery.start_soon(control.serve_tables, driven, migration_tables(has_pykraft=driven.has_pykraft))
            await use(migration, {**ready, **({} if control is None else control.reported)})
            nursery.cancel_scope.cancel()
    finally:
        with trio.CancelScope(shield=True):
            await trio.to_thread.run_sync(stack.close)
