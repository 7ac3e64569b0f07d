"""Runs the cases of C-MIG as the steps of one migration."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any, Final, NamedTuple

import trio

from pykraft.conformance.case import Case, FailedError, Group, Level, Option, SkippedError, collected_omissions
from pykraft.conformance.controller.migration.acl_requests import delete_cluster_acls
from pykraft.conformance.controller.migration.mirror import note_reported
from pykraft.conformance.controller.migration.preconditions import is_configured_to_migrate, require_unused
from pykraft.conformance.controller.migration.run import MigrationRun, Seed, StuckError
from pykraft.conformance.controller.observation import Failures, Observation, Omissions
from pykraft.conformance.controller.target import Controller

GROUP: Final = Group[Controller](
    "C-MIG",
    "migration from ZooKeeper",
    require_target=require_unused,
    rerun_needs="a new controller and an empty ZooKeeper",
)
TAKEOVER_APIS: Final = "BrokerRegistration v1+, BrokerHeartbeat, Fetch v13+"

type Check = Callable[[MigrationRun], Awaitable[None]]


class MigrationCheck(NamedTuple):
    """One step of the migration: its case, its check, and the znodes that must exist before the migration begins."""

    case: Case[Controller]
    check: Check
    seed: Seed | None


STEPS: Final[list[MigrationCheck]] = []


async def migrate(controller: Controller, omissions: Omissions) -> Failures:
    """Run the migration steps that apply to the controller's release, and return each case's failure or None.

    Raises SkippedError if the controller cannot begin a migration.
    """
    assert controller.settings.zookeeper is not None, "the case needs --zookeeper"
    await require_unused(controller)
    if not is_configured_to_migrate(controller):
        raise SkippedError("this controller runs without zookeeper.metadata.migration.enable")
    steps = [each for each in STEPS if each.case.applies_to(controller.release)]
    steps = [each for each in steps if not each.case.deposes or controller.settings.is_selected(each.case)]
    async with controller.settings.zookeeper() as zookeeper, trio.open_nursery() as nursery:
        migration = MigrationRun(controller, zookeeper, nursery, [each.seed for each in steps if each.seed])
        try:
            failures = await _run_steps(migration, steps, omissions)
        finally:
            await delete_cluster_acls(migration)
        nursery.cancel_scope.cancel()
    return failures


async def _run_steps(migration: MigrationRun, steps: Sequence[MigrationCheck], omissions: Omissions) -> Failures:
    """Run the steps in order, and return each case's failure or None.

    A StuckError, or a fault that keeps the brokers from starting, ends the migration early.
    """
    controller = migration.controller
    failures: dict[str, FailedError | SkippedError | None] = {}
    end: FailedError | SkippedError | None = None
    for case, check, *_ in steps:
        failures.setdefault(case.id, end)
        migration.is_required = case.level is Level.MUST
        try:
            if end is None and failures[case.id] is None:
                controller.require_apis(case)
                with collected_omissions(omissions[case.id]):
                    await check(migration)
        except StuckError as stuck:
            failures[case.id] = stuck
            end = FailedError(stuck.expected, stuck.got, stuck.field, cause=stuck.cause)
            end.step = "migrating"
        except (FailedError, SkippedError) as failure:
            failures[case.id] = failure
            if isinstance(failure, FailedError) and migration.is_required:
                migration.has_failed = True
                await note_reported(migration)
            if isinstance(failure, SkippedError) and failure.cause and not migration.brokers:
                end = failure  # Without the cluster id, no broker can start.
    return failures


MIGRATION: Final = Observation(migrate, only_once=True)


def step(
    case_id: str, level: Level, title: str, *, sends: str = "", seed: Seed | None = None, **options: Any
) -> Callable[[Check], Check]:
    """Register the decorated function as a case and as the next migration step.

    `sends` names the APIs that it needs besides TAKEOVER_APIS.
    """
    options.setdefault("apis", f"{TAKEOVER_APIS}, {sends}")

    def add(run_step: Check) -> Check:
        async def check(controller: Controller) -> None:
            await MIGRATION.check(controller, case_id)

        GROUP.case(case_id, level, title, until="3.9", needs=Option.ZOOKEEPER, **options)(check)
        STEPS.append(MigrationCheck(GROUP.cases[-1], run_step, seed))
        return run_step

    return add


def again(case_id: str) -> Callable[[Check], Check]:
    """Return a decorator that appends a migration step whose result counts for the existing case `case_id`."""

    def add(run_step: Check) -> Check:
        STEPS.append(MigrationCheck(next(case for case in GROUP if case.id == case_id), run_step, None))
        return run_step

    return add
