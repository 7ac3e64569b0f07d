"""`pykraft outgrow`: hands a running cluster over to other controllers, and prints the next step."""

import argparse
import json
from typing import Final

from pykraft.cli.shared.cluster_common import addresses, node_ids
from pykraft.cli.shared.common import (
    CHECK_FAILED,
    DONE,
    UsageError,
    client_security,
    command_config_option,
    in_trio,
    json_option,
    say,
    table,
)
from pykraft.client.handover import ClusterFacts, Step, Turn, hand_over
from pykraft.common.imports import import_ahead

CONTROLLERS: Final = 3


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `outgrow`."""
    parser.description = (
        "Hand a running cluster over from pykraft to Apache Kafka's controllers. Prints the voters, the observers and"
        " the next step. With --execute it adds and removes voters until the handover is done or a manual step is"
        " next. Brokers keep running. Give them the addresses of the new controllers in a rolling restart, then stop"
        " pykraft."
    )
    parser.epilog = (
        "example: pykraft outgrow --bootstrap-controller localhost:9093 --leaving 1 --execute\n"
        "Exit code: 0 the handover is done, 1 steps remain, 2 error."
    )
    parser.add_argument(
        "--bootstrap-controller",
        type=addresses,
        required=True,
        metavar="HOST:PORT,…",
        help="old or new controllers of the cluster; give several, since the leader changes",
    )
    parser.add_argument(
        "--leaving", type=node_ids, required=True, metavar="ID,…", help="node ids of the controllers to remove"
    )
    parser.add_argument(
        "--controllers",
        type=int,
        default=CONTROLLERS,
        metavar="N",
        help="number of voters after the handover (default: %(default)s)",
    )
    parser.add_argument("--execute", action="store_true", help="add and remove voters, and wait for each change")
    command_config_option(parser)
    json_option(parser)
    parser.set_defaults(func=in_trio(run_outgrow))


async def run_outgrow(options: argparse.Namespace) -> int:
    """Print or execute the next steps of the handover. Return 0 if it is done, 1 if steps remain."""
    if options.controllers < 1:
        raise UsageError(f"--controllers {options.controllers}: a quorum needs at least 1 voter")
    if options.execute:
        import_ahead()
    facts, step = await hand_over(
        options.bootstrap_controller,
        options.leaving,
        options.controllers,
        execute=options.execute,
        report=say,
        security=client_security(options),
        command_config=options.command_config,
    )
    if options.json:
        print(json.dumps(_as_json(facts, step), indent=1))
    else:
        _print(facts, step)
    return DONE if step.turn is Turn.DONE else CHECK_FAILED


def _print(facts: ClusterFacts, step: Step) -> None:
    quorum = facts.quorum
    rows = [
        (node_id, "leader" if node_id == quorum.leader_id else role, quorum.high_watermark - replica.log_end_offset)
        for role, replicas in (("voter", facts.voters), ("observer", facts.observers))
        for node_id, replica in sorted(replicas.items())
    ]
    print(table([("NODE", "STATUS", "LAG"), *rows], right={0, 2}))
    print(step.text)
    for command in step.commands:
        print(f"    {command}")


def _as_json(facts: ClusterFacts, step: Step) -> dict[str, object]:
    return {
        "turn": step.turn,
        "next": step.text,
        "commands": step.commands,
        "leader_id": facts.quorum.leader_id,
        "voters": sorted(facts.voters),
        "observers": sorted(facts.observers),
    }
