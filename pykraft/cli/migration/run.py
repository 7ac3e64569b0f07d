"""`pykraft migration run` and `rollback`: migrate the cluster of a plan, and roll the migration back."""

import argparse
import json
import shlex
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Final

import trio

from pykraft.cli.migration.terminal import interruptible, say_with_time
from pykraft.cli.shared.argument_types import seconds
from pykraft.cli.shared.common import CANNOT_RUN, CHECK_FAILED, DONE, in_trio, json_option, say
from pykraft.common.imports import import_ahead
from pykraft.errors import is_expected, root_causes
from pykraft.toolkit.migration.orchestrator.agents import AgentsCluster
from pykraft.toolkit.migration.orchestrator.cluster import PlannedCluster
from pykraft.toolkit.migration.orchestrator.decisions.afterwards import left_to_do
from pykraft.toolkit.migration.orchestrator.decisions.steps import GOALS, LAST_REVERSIBLE, ROLLBACK_GOAL, STAGES
from pykraft.toolkit.migration.orchestrator.migrate import load_cluster, load_files, migrate
from pykraft.toolkit.migration.orchestrator.plans.plan import Plan
from pykraft.toolkit.migration.orchestrator.runner import (
    TIMEOUT_S,
    ApprovalRequest,
    ApprovalScope,
    DryRun,
    Outcome,
    RunResult,
    dry_run,
)

FINALIZE_CONFIRMATION: Final = "finalize"
ROLLED_BACK: Final = "rolled back: a ZooKeeper-mode broker is the controller again"


def add_run_options(parser: argparse.ArgumentParser, timeout_s: float, until: str | None = None) -> None:
    """Add the arguments PLAN.toml, --timeout and --json. If `until` is given, add --until with that default."""
    parser.add_argument("plan", type=Path, metavar="PLAN.toml", help="a plan from `pykraft migration plan`")
    if until is not None:
        parser.add_argument(
            "--until",
            choices=STAGES,
            default=until,
            metavar="STAGE",
            help=f"stop after this stage: {' | '.join(STAGES)} (default: %(default)s)",
        )
    parser.add_argument(
        "--timeout",
        type=seconds,
        default=timeout_s,
        metavar="SECONDS",
        help="give up if the cluster is not ready for the next step within this time, or if a step keeps failing for"
        " this long (default: %(default)g)",
    )
    json_option(parser)


def _add_shared(parser: argparse.ArgumentParser, until: str | None) -> None:
    add_run_options(parser, TIMEOUT_S, until)
    parser.add_argument(
        "--dry-run", action="store_true", help="only print the changes, their commands, and any reason to wait"
    )
    parser.add_argument(
        "--approve",
        choices=list(map(str, ApprovalScope)),
        default=str(ApprovalScope.EACH),
        help="ask for approval before each node, before each stage, or never (default: %(default)s)",
    )
    parser.set_defaults(func=in_trio(_run))


def add_run(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Migrate the cluster of a plan with rolling restarts. For each node, the command shows the changed settings,"
        " backs up the server.properties, and restarts the node once all nodes are up and no partition is"
        " under-replicated. Ctrl-C lets a restart that has begun end. Run the command again to resume.\n"
        f"The stages are {', '.join(STAGES)}. By default the command stops before finalizing, so that a rollback is"
        " still possible. Finalizing always asks for approval."
    )
    parser.epilog = (
        "example: pykraft migration run PLAN.toml --until dual-write --approve stage\n"
        "Exit code: 0 the stage is reached, 1 timed out, refused, not approved or differs, 2 error or interrupted."
    )
    _add_shared(parser, LAST_REVERSIBLE)


def add_rollback(parser: argparse.ArgumentParser) -> None:
    parser.description = (
        "Roll back a migration that is not finalized: restart the brokers in migration mode, stop the KRaft"
        " controllers, let a broker become the controller again, and restart the brokers in ZooKeeper mode."
        " Afterwards, `pykraft migration run` begins a new attempt."
    )
    parser.epilog = (
        f"example: {parser.prog} PLAN.toml --approve never\n"
        "Exit code: 0 rolled back, 1 timed out, not approved or refused, 2 error or interrupted."
    )
    _add_shared(parser, None)
    parser.set_defaults(until=ROLLBACK_GOAL)


async def _run(options: argparse.Namespace) -> int:
    cluster, code = load_cluster(options.plan), CANNOT_RUN
    await load_files(cluster)
    if options.dry_run:
        async with cluster.opened():
            found = await dry_run(cluster, GOALS[options.until])
        if text := _dry_run_json(found) if options.json else str(found):
            print(text)
        return CHECK_FAILED if found.waiting_for else DONE
    import_ahead()
    try:
        async with cluster.opened(), interruptible(cluster.nodes.values()):
            result = await migrate(
                cluster,
                options.until,
                reporter=say_with_time,
                approver=prompt,
                scope=ApprovalScope(options.approve),
                timeout_s=options.timeout,
            )
            _print_result(options, cluster.plan, result)
            code = DONE if result.reached else CHECK_FAILED
            if result.outcome in (Outcome.REACHED, Outcome.REFUSED):
                return code
    except Exception as error:
        if not all(map(is_expected, root_causes(error))):
            error.add_note(_last_line(options, cluster))
            raise
        for cause in root_causes(error):
            say(f"pykraft migration: {' '.join(str(cause).splitlines())}")
    say_with_time(_last_line(options, cluster))
    return code


def _print_result(options: argparse.Namespace, plan: Plan, result: RunResult) -> None:
    left = left_to_do(plan, options.plan, options.until) if result.reached else []
    if options.json:
        print(result_json(result, left_to_do=left), flush=True)
    elif result.reached:
        print(ROLLED_BACK if options.until == ROLLBACK_GOAL else f"{options.until} is reached")
        print("\n  - ".join(["Left to do:", *left]))


def _last_line(options: argparse.Namespace, cluster: PlannedCluster) -> str:
    """Return the final message of an unfinished migration: which nodes may be down, and how to resume."""
    is_rollback, plan = options.until == ROLLBACK_GOAL, str(options.plan)
    arguments = ["rollback", plan] if is_rollback else ["run", plan, "--until", options.until]
    arguments += [] if options.approve == ApprovalScope.EACH else ["--approve", options.approve]
    down, state = cluster.may_be_down(), cluster.state
    kind = "broker" if is_rollback else "node"  # A rollback stops the controllers on purpose.
    summary = f"{', '.join(down)} may be down" if down else f"this run has left no {kind} down"
    if is_rollback:
        summary += f". {cluster.about_controller()}"
    elif state is not None and state.has_no_controller:
        summary += ", and the cluster may have no controller"
    if isinstance(cluster, AgentsCluster):
        summary += "; the agents keep their goal"
    return f"stopped: {summary}. Continue with: {shlex.join(['pykraft', 'migration', *arguments])}"


async def prompt(request: ApprovalRequest) -> bool:
    """Ask for approval on the terminal."""
    word = FINALIZE_CONFIRMATION if request.is_irreversible else "yes"
    say(f"{'This cannot be rolled back. ' if request.is_irreversible else ''}Type {word} to continue:")
    return (await trio.to_thread.run_sync(sys.stdin.readline, abandon_on_cancel=True)).strip().lower() == word


def result_json(result: RunResult, **more: object) -> str:
    """Return the --json output of a run or a rehearsal."""
    stages = [asdict(totals) | {"stage": name} for name, totals in result.phases.items()]
    return json.dumps({"reached": result.reached, "stages": stages, "outcome": result.outcome, **more})


def _dry_run_json(found: DryRun) -> str:
    changes = [
        {
            "stage": phase,
            "node_id": node.node_id,
            "kind": node.kind,
            "mode": mode.name.lower(),
            "settings": settings,
            "commands": [each._asdict() for each in commands],
        }
        for phase, node, mode, settings, commands in found.changes
    ]
    return json.dumps({"changes": changes, "waiting_for": found.waiting_for, "warnings": found.warnings})
