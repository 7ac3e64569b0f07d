"""`pykraft migration`: checks a migration from ZooKeeper to KRaft at every step, or conducts it (`migration_run`).

A migration is finalized as in Apache Kafka: a controller that starts without zookeeper.metadata.migration.enable
writes POST_MIGRATION. `finalize` first checks that no broker would be cut off; a controller of pykraft refuses such a
start by itself.
"""

from __future__ import annotations

import argparse
import json
from collections.abc import Mapping
from contextlib import nullcontext
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from pykraft.cli.cluster_common import (
    image_options,
    node_ids,
    read_image,
    zookeeper,
    zookeeper_option,
    zookeeper_security,
)
from pykraft.cli.common import (
    CHECK_SAYS_NO,
    DONE,
    UsageError,
    client_security,
    in_trio,
    json_option,
    load_properties,
    say,
)
from pykraft.cli.migration import agent as migration_agent
from pykraft.cli.migration import rehearse as migration_rehearse
from pykraft.cli.migration import run as migration_run
from pykraft.errors import is_expected
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY

if TYPE_CHECKING:
    from pykraft.image.metadata_image import MetadataImage
    from pykraft.ops.status import Stage, StatusFacts

ACTIONS: Final = ("preflight", "status", "wait", "finalize", "plan", "rehearse", "run", "back", "agent")
UNKNOWN: Final = 2
WAIT_TIMEOUT_S: Final = 600.0
WAIT_PAUSE_S: Final = 1.0
FINALIZE_TIMEOUT_S: Final = 120.0
STAGES: Final = (
    "quorum", "controllers", "brokers", "reassignments", "copy", "dual-write", "kraft-brokers", "finalized",
)  # fmt: skip


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Arguments of `migration`."""
    parser.description = (
        "Conduct a migration from ZooKeeper to KRaft, or check it at every step. Works with the controllers of pykraft"
        " and of Apache Kafka."
    )
    parser.epilog = "example: pykraft migration status --bootstrap-controller localhost:9093 --zookeeper localhost:2181"
    actions = parser.add_subparsers(dest="action", required=True, metavar="|".join(ACTIONS))
    _add_preflight(actions)
    _add_status(actions)
    _add_wait(actions)
    _add_finalize(actions)
    migration_run.add_plan(actions)
    migration_rehearse.add_rehearse(actions)
    migration_run.add_run(actions)
    migration_run.add_back(actions)
    migration_agent.add_agent(actions)


# -- preflight ---------------------------------------------------------------------------------------------------


def _add_preflight(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "preflight", help="check whether a migration can begin",
        description="Check whether a migration can begin. Reads ZooKeeper and the server.properties of brokers and"
        " controllers, and prints every unmet requirement with what to change. Changes nothing.",
        epilog="example: pykraft migration preflight --zookeeper localhost:2181/kafka --properties broker-*.properties"
        " controller.properties\n"
        "Exit code: 0 it can begin, perhaps with warnings, 1 it cannot, 2 error.",
    )  # fmt: skip
    zookeeper_option(parser, required=False)
    parser.add_argument(
        "--properties", type=Path, nargs="+", default=[], action="extend", metavar="FILE",
        help="server.properties of brokers and of controllers",
    )  # fmt: skip
    json_option(parser)
    parser.set_defaults(func=in_trio(run_preflight))


async def run_preflight(options: argparse.Namespace) -> int:
    """0 a migration can begin, 1 it cannot."""
    import msgspec

    from pykraft.ops import zk_survey as survey
    from pykraft.ops.preflight import Finding, Severity, check_zookeeper
    from pykraft.ops.preflight_properties import check_properties

    if options.zookeeper is None and not options.properties:
        raise UsageError("nothing to check: give --zookeeper, --properties, or both")
    findings: list[Finding] = []
    facts = None
    if options.zookeeper is not None:
        async with zookeeper(options) as port:
            findings, facts = check_zookeeper(await survey.survey(port, zookeeper_security(options)))
    files = {str(path): load_properties(path) for path in options.properties}
    findings += check_properties(files, facts, options.zookeeper)
    blockers = sum(finding.severity is Severity.BLOCKER for finding in findings)
    if options.json:
        print(json.dumps({"ready": not blockers, "findings": msgspec.to_builtins(findings)}, indent=1))
    else:
        for finding in findings:
            print(f"{finding.severity.upper()} {finding.code}: {finding.subject} {finding.problem}")
            print(f"    {finding.remedy}")
        checked = f"{options.zookeeper or 'no ZooKeeper'} and {len(files)} properties files"
        print(f"{blockers} blockers, {len(findings) - blockers} warnings in {checked}")
    return CHECK_SAYS_NO if blockers else DONE


# -- status and wait ---------------------------------------------------------------------------------------------


def _status_options(parser: argparse.ArgumentParser) -> None:
    image_options(parser, data=False)
    zookeeper_option(parser, required=False)
    parser.add_argument(
        "--brokers", type=node_ids, default=frozenset(), metavar="ID,…", help="brokers that must be registered"
    )
    parser.add_argument(
        "--max-lag", type=int, default=None, metavar="RECORDS",
        help="how many records ZooKeeper may be behind the metadata log before dual-write is blocked (default: 1000)",
    )  # fmt: skip
    json_option(parser)


def _add_status(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "status", help="show the state of every stage of a migration",
        description="Show the state of every stage of a migration, and the reason:\n"
        f"{', '.join(STAGES)}.\n"
        "A stage is done, waiting (for an earlier stage, or for you), blocked (it needs a repair) or unknown.",
        epilog="example: pykraft migration status --bootstrap-controller localhost:9093 --zookeeper localhost:2181"
        " --json\n"
        "Exit code: 0 on track or complete, 1 a stage is blocked, 2 unknown or an error.",
    )  # fmt: skip
    _status_options(parser)
    parser.set_defaults(func=in_trio(run_status))


async def run_status(options: argparse.Namespace) -> int:
    """0 on track or complete, 1 blocked, 2 unknown."""
    from pykraft.ops.status import verdict

    facts = await _status_facts(options)
    found = _stages(facts)
    if options.json:
        print(json.dumps(_status_json(facts, found), indent=1))
    else:
        for stage in found:
            print(f"{stage.stage:<14} {stage.state.upper():<8} {stage.detail}")
            for step in stage.steps:
                print(f"{'':<24}{step}")
        print(verdict(found))
    return {"blocked": CHECK_SAYS_NO, "unknown": UNKNOWN}.get(verdict(found), DONE)


def _stages(facts: StatusFacts) -> list[Stage]:
    from msgspec.structs import replace

    from pykraft.ops.status import StageState, stages

    return [
        replace(stage, detail=f"{stage.detail}: give --zookeeper") if stage.state is StageState.UNKNOWN else stage
        for stage in stages(facts)
    ]


def _status_json(facts: StatusFacts, found: list[Stage]) -> dict[str, Any]:
    import msgspec

    from pykraft.ops.status import metrics, verdict

    image, stored = facts.image, None if facts.zookeeper is None else facts.zookeeper.migration
    modes = {
        mode: sorted(id_ for id_, broker in image.brokers.items() if broker.is_migrating_zk_broker is zk)
        for mode, zk in (("zk", True), ("kraft", False))
    }
    return {
        "verdict": verdict(found),
        "zk_migration_state": image.zk_migration_state.name,
        "metadata_version": image.metadata_version.text,
        "leader_id": facts.leader_id,
        "log_offset": image.offset,
        "voter_lags": {str(voter): lag for voter, lag in facts.voters.items()},
        "brokers": modes,
        "zookeeper_offset": None if stored is None else stored.kraft_metadata_offset,
        "dual_write_lag": None if stored is None else facts.unwritten,
        "metrics": metrics(facts),
        "stages": msgspec.to_builtins(found),
    }


async def _status_facts(options: argparse.Namespace) -> StatusFacts:
    from pykraft.ops.status import DUAL_WRITE_LAG_MAX
    from pykraft.ops.status_facts import LeadersLog, status_facts

    log = LeadersLog(options.bootstrap_controller, client_security(options))
    lag_max = DUAL_WRITE_LAG_MAX if options.max_lag is None else options.max_lag
    async with nullcontext() if options.zookeeper is None else zookeeper(options) as port:
        return await status_facts(log, port, expected=options.brokers, lag_max=lag_max)


def _add_wait(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "wait", help="wait until a stage is done",
        description="Wait until a stage is done. Prints the reason for waiting to stderr whenever it changes.",
        epilog="example: pykraft migration wait --stage dual-write --bootstrap-controller localhost:9093 --zookeeper"
        " localhost:2181\n"
        "Exit code: 0 done, 1 not done within the timeout, 2 error.",
    )  # fmt: skip
    parser.add_argument("--stage", required=True, choices=STAGES, metavar="STAGE", help=" | ".join(STAGES))
    parser.add_argument(
        "--timeout",
        type=float,
        default=WAIT_TIMEOUT_S,
        metavar="SECONDS",
        help="wait at most this long (default: %(default)g)",
    )
    _status_options(parser)
    parser.set_defaults(func=in_trio(run_wait))


async def run_wait(options: argparse.Namespace) -> int:
    """0 the stage is done, 1 it was not within the time."""
    import trio

    from pykraft.ops.status import StageState

    deadline_s = trio.current_time() + options.timeout
    printed = ""
    while True:
        facts, found, text = None, [], ""
        try:
            with trio.move_on_at(deadline_s):
                facts = await _status_facts(options)
            found = [] if facts is None else _stages(facts)
        except Exception as error:
            if not is_expected(error):
                raise
            text = f"unknown: {error}"
        wanted = next((stage for stage in found if stage.stage == options.stage), None)
        if wanted is not None:
            hindrance = next((stage for stage in found if stage.state is StageState.BLOCKED), wanted)
            text = "\n    ".join([f"{hindrance.stage} {hindrance.state}: {hindrance.detail}", *hindrance.steps])
        if wanted is not None and wanted.state is StageState.DONE:
            assert facts is not None
            print(
                json.dumps(_status_json(facts, found), indent=1) if options.json else f"{wanted.stage}: {wanted.detail}"
            )
            return DONE
        if text and text != printed:
            printed = text
            say(text)
        if trio.current_time() >= deadline_s:
            break
        await trio.sleep(min(WAIT_PAUSE_S, max(0.0, deadline_s - trio.current_time())))
    say(f"{options.stage} was not done within {options.timeout:g} s: {printed or 'nothing answered'}")
    return CHECK_SAYS_NO


# -- finalize ----------------------------------------------------------------------------------------------------


def _add_finalize(actions: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    parser = actions.add_parser(
        "finalize", help="finalize a migration, or check whether that is possible",
        description="Finalize a migration. This cannot be undone, so it first checks that the copy is complete, that no"
        " broker is registered in ZooKeeper mode and that no partition is being reassigned.\n"
        "With --data, the data directory of a stopped pykraft controller, it then finalizes: it starts the controller"
        " where no broker reaches it, without zookeeper.metadata.migration.enable, until POST_MIGRATION is in the"
        " log.\n"
        "With --bootstrap-controller it only checks. Finalize by restarting the controllers without that key.\n"
        "/controller stays in ZooKeeper, as with Apache Kafka: it prevents a broker that is started in ZooKeeper mode"
        " by mistake from becoming a controller.",
        epilog="example: pykraft migration finalize --data ./pykraft-data\n"
        "Exit code: 0 finalized, or possible, 1 not possible yet, 2 error.",
    )  # fmt: skip
    image_options(parser)
    parser.add_argument("--force", action="store_true", help="finalize with brokers registered in ZooKeeper mode")
    parser.add_argument("--delete-controller", action="store_true", help="then delete /controller from --zookeeper")
    zookeeper_option(parser, required=False)
    json_option(parser)
    parser.set_defaults(func=in_trio(run_finalize))


async def run_finalize(options: argparse.Namespace) -> int:
    """0 finalized, or possible, 1 not possible yet."""
    from pykraft.image.model import ZkMigrationState
    from pykraft.ops.status import finalize_gates

    if options.delete_controller and options.zookeeper is None:
        raise UsageError("--delete-controller needs --zookeeper")
    image = await read_image(options)
    gates = [] if image.zk_migration_state is ZkMigrationState.POST_MIGRATION else finalize_gates(image)
    may = not gates or (options.force and image.zk_migration_state is ZkMigrationState.MIGRATION)
    if may and options.data is not None and image.zk_migration_state is ZkMigrationState.MIGRATION:
        await _start_without_flag(options.data, options.force)
        image = await read_image(options)
    done = image.zk_migration_state is ZkMigrationState.POST_MIGRATION
    deleted = await _delete_controller(options) if done and options.delete_controller else None
    _report_finalize(options, image, gates, deleted, done=done)
    return DONE if may else CHECK_SAYS_NO


def _report_finalize(
    options: argparse.Namespace, image: MetadataImage, gates: list[str], deleted: str | None, *, done: bool
) -> None:
    if options.json:
        print(json.dumps({
            "finalized": done, "zk_migration_state": image.zk_migration_state.name, "gates": gates,
            "forced": bool(gates) and options.force, "controller": deleted,
        }, indent=1))  # fmt: skip
        return
    for gate in gates:
        print(f"{'forced past' if options.force else 'refused'}: {gate}")
    if done:
        print("finalized: start the controllers without zookeeper.metadata.migration.enable and zookeeper.connect")
    elif not gates or options.force:
        print(
            "ready: restart each controller without zookeeper.metadata.migration.enable and zookeeper.connect; the"
            " first one that leads finalizes the migration"
        )
    if deleted is not None:
        print(deleted)


async def _start_without_flag(directory: Path, force: bool) -> None:
    """Let the controller of a stopped node's directory lead once. Raises the errors of its start."""
    import trio

    from pykraft.controller.activation import FINALIZE_FORCE
    from pykraft.controller.configs.controller_config import ControllerConfig
    from pykraft.log.meta_properties import read_meta_properties
    from pykraft.log.quorum_state import read_quorum_state
    from pykraft.server.node import NodeSettings, run_node

    properties = read_meta_properties(directory)
    if properties is None:
        raise UsageError(f"{directory} has no meta.properties: name the data directory of a controller")
    state = read_quorum_state(directory / METADATA_DIRECTORY)
    if state is not None and len(state.current_voters or ()) > 1:
        raise UsageError(
            f"{directory} belongs to one of several voters: restart each without zookeeper.metadata.migration.enable"
        )
    given: Mapping[str, str] = {"node.id": str(properties.node_id), FINALIZE_FORCE: str(force).lower()}
    config, settings = ControllerConfig.from_properties(given), NodeSettings(directory, port=0)
    try:
        with trio.fail_after(FINALIZE_TIMEOUT_S):
            async with trio.open_nursery() as nursery:
                await nursery.start(run_node, config, settings, lambda event, **fields: None)
                nursery.cancel_scope.cancel()
    except ExceptionGroup as errors:  # not except*: before Python 3.11.4 that puts what is raised in it into a group
        from pykraft.errors import root_causes

        raise root_causes(errors)[0] from None


async def _delete_controller(options: argparse.Namespace) -> str:
    """Delete the `/controller` of a KRaft controller; returns what was done."""
    from pykraft.zookeeper import paths
    from pykraft.zookeeper.ops import get_data, require_applied
    from pykraft.zookeeper.port import Delete
    from pykraft.zookeeper.znodes import decode_controller

    async with zookeeper(options) as port:
        found = await get_data(port, paths.CONTROLLER)
        if found is None:
            return "/controller did not exist"
        holder = decode_controller(found.data)
        if not holder.is_kraft:
            return f"/controller was not deleted: broker {holder.broker_id} is the controller, in ZooKeeper mode"
        ops = [Delete(paths.CONTROLLER, found.stat.version)]
        require_applied("deleting", ops, await port.multi(ops))
    return f"/controller of KRaft controller {holder.broker_id} is deleted"
