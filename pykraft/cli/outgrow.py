"""`pykraft outgrow`: hands a running cluster over to other controllers, and says at every step what to do next."""

from __future__ import annotations

import argparse
import json
from typing import TYPE_CHECKING, Final

from pykraft.cli.cluster_common import addresses, node_ids
from pykraft.cli.common import CHECK_SAYS_NO, DONE, client_security, command_config_option, in_trio, json_option, say

if TYPE_CHECKING:
    from pykraft.ops.handover import ClusterFacts, Step

PAUSE_S: Final = 1.0
CONTROLLERS: Final = 3
ELECTION_S: Final = 30.0
"""For so long there may be no leader: the one that leads is removed on the way."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Arguments of `outgrow`."""
    parser.description = (
        "Hand a running cluster over from pykraft to Apache Kafka's controllers. Shows who votes, and says what to do"
        " next; with --apply it does what can be done from here, until it is your turn. Brokers go on working;"
        " pykraft may stop once they have restarted with the addresses of the new controllers."
    )
    parser.epilog = (
        "example: pykraft outgrow --bootstrap-controller localhost:9093 --leaving 1 --apply\n"
        "Exit code: 0 the others lead the cluster, 1 there is more to do, 2 error."
    )
    parser.add_argument(
        "--bootstrap-controller", type=addresses, required=True, metavar="HOST:PORT,…",
        help="controllers of the cluster, old or new ones; give several, since the leader changes",
    )  # fmt: skip
    parser.add_argument(
        "--leaving", type=node_ids, required=True, metavar="ID,…", help="node ids of the controllers that are to go"
    )
    parser.add_argument(
        "--controllers", type=int, default=CONTROLLERS, metavar="N",
        help="how many others are to lead the cluster (default: %(default)s)",
    )  # fmt: skip
    parser.add_argument("--apply", action="store_true", help="add and remove voters, and wait in between")
    command_config_option(parser)
    json_option(parser)
    parser.set_defaults(func=in_trio(run_outgrow))


async def run_outgrow(options: argparse.Namespace) -> int:
    """0 the others lead the cluster, 1 there is more to do."""
    import trio
    from msgspec.structs import replace

    from pykraft.client.quorum import AskError
    from pykraft.ops.handover import Turn, carry_out, next_step, read_facts

    security, config = client_security(options), options.command_config
    said, controllers, led_s = "", list(options.bootstrap_controller), trio.current_time()
    while True:
        try:
            facts = await read_facts(controllers, security)
        except AskError:
            if not said or trio.current_time() - led_s > ELECTION_S:
                raise
            await trio.sleep(PAUSE_S)
            continue
        led_s = trio.current_time()
        facts = replace(facts, command_config=None if config is None else str(config))
        controllers = [*options.bootstrap_controller, *facts.addresses(facts.voters)]
        step = next_step(facts, options.leaving, options.controllers)
        if not options.apply or step.turn in (Turn.YOURS, Turn.DONE):
            break
        if step.text != said:
            said = step.text
            say(step.text)
        if step.turn is Turn.OURS:
            try:
                refusal = await carry_out(controllers, step, security)
            except AskError as error:
                refusal = str(error)
            if refusal is not None:
                say(f"not now: {refusal}")
        await trio.sleep(PAUSE_S)
    if options.json:
        print(json.dumps(_as_json(facts, step), indent=1))
    else:
        _print(facts, step)
    return DONE if step.turn is Turn.DONE else CHECK_SAYS_NO


def _print(facts: ClusterFacts, step: Step) -> None:
    for what, replicas in (("voter", facts.voters), ("observer", facts.observers)):
        for node_id, replica in sorted(replicas.items()):
            role = "leader" if node_id == facts.quorum.leader_id else what
            print(f"{node_id:>6}  {role:<8}  {facts.quorum.high_watermark - replica.log_end_offset:>6} records behind")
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
