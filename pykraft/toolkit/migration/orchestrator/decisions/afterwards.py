"""Lists the operator's follow-up tasks after a migration stage or a rollback has finished. Pure."""

import shlex
from pathlib import Path

from pykraft.toolkit.migration.orchestrator.decisions.steps import FINALIZED, LAST_REVERSIBLE, ROLLBACK_GOAL, STAGES
from pykraft.toolkit.migration.orchestrator.plans.node_properties import BEFORE_MIGRATION
from pykraft.toolkit.migration.orchestrator.plans.plan import Plan


def left_to_do(plan: Plan, path: Path, goal: str) -> list[str]:
    """Return the operator's next actions, in order. `path` is the file of the plan."""
    agents = ["stop the agents"] if plan.agents else []
    if goal == ROLLBACK_GOAL:
        return [
            *agents,
            "resume configuration management, with the files from before the migration",
            "disable the controllers' services: a controller that starts in migration mode claims ZooKeeper again",
        ]
    if goal == FINALIZED:
        return [
            *agents,
            (
                f"give the final files ({plan.brokers.properties}, {plan.controllers.properties})"
                " to configuration management before you resume it: the old files no longer work"
            ),
            "point monitoring and tools away from ZooKeeper, then shut ZooKeeper down unless something else uses it",
            f"delete the {BEFORE_MIGRATION} files, which may hold passwords",
        ]
    name, stage = shlex.quote(str(path)), STAGES[STAGES.index(goal) + 1]
    is_window = goal == LAST_REVERSIBLE and plan.reversible_days
    when = f"{plan.reversible_days:g} days after the last restart, finalize" if is_window else "continue"
    return [
        "keep ZooKeeper running, and configuration management paused",
        f"{when} with `pykraft migration run {name} --until {stage}`",
        f"or roll back with `pykraft migration rollback {name}`",
    ]
