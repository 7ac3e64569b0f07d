"""`pykraft simulate`: quorums of controllers under faults, on a virtual clock."""

import argparse
import json
from typing import Final

from pykraft.cli.shared.common import CHECK_FAILED, DONE, json_option
from pykraft.common.progress import Bar
from pykraft.common.wording import counted
from pykraft.simulator.seeds import SCENARIOS, play_all

SEEDS: Final = range(1, 1001)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft simulate`."""
    parser.description = (
        "Simulate quorums of one to five controllers on a virtual clock, with crashes, pauses, slow disks and network"
        " partitions, and check after every step that no committed record is lost. A seed always reproduces the same"
        " run. With --scenario migration the controllers also migrate a cluster from a failing ZooKeeper, and"
        " ZooKeeper and the brokers must end up consistent with the metadata log. With --scenario replication,"
        " brokers replicate under faults, and no acknowledged message may be lost without an unclean election."
        " With --scenario transactions, no aborted record may be read, and no transaction may be partial or hang."
        " With --scenario backups, migrating controllers get the disks of backups and of earlier attempts, and"
        " ZooKeeper may lose no topic."
    )
    parser.epilog = (
        "example: pykraft simulate --scenario migration --seeds 1..100\n"
        "Exit code: 0 all seeds passed, 1 a seed failed, 2 error."
    )
    parser.add_argument(
        "--scenario", choices=SCENARIOS, default="quorum", help="scenario to run (default: %(default)s)"
    )
    parser.add_argument(
        "--seeds", type=_seeds, default=SEEDS, metavar="FIRST[..LAST]", help="seeds to run (default: 1..1000)"
    )
    json_option(parser, "print a JSON object for each seed that fails")
    parser.set_defaults(func=simulate)


def _seeds(text: str) -> range:
    first, dots, last = text.partition("..")
    if not first.isdecimal() or (dots and not last.isdecimal()) or int(last or first) < int(first):
        raise argparse.ArgumentTypeError(f"{text!r} is neither a seed such as 17 nor a range such as 1..1000")
    return range(int(first), int(last or first) + 1)


def simulate(options: argparse.Namespace) -> int:
    """Run the simulation once for each seed, and print the trace of each run that fails."""
    failed, again = 0, f"pykraft simulate --scenario {options.scenario} --seeds"
    with Bar("simulate") as bar:
        for number, outcome in enumerate(play_all(options.scenario, options.seeds), 1):
            bar(number, len(options.seeds))
            if outcome.failure is not None:
                failed += 1
                report = "\n".join([*outcome.trace, f"seed {outcome.seed}: {outcome.failure}"])
                text = f"{report}\nagain: {again} {outcome.seed}\n"
                print(json.dumps(outcome._asdict()) if options.json else text, flush=True)
    if not options.json:
        print(f"{counted(len(options.seeds), 'seed')}, {failed} failed")
    return CHECK_FAILED if failed else DONE
