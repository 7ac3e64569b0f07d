"""`pykraft scenario`: reproduces known migration failures."""

import argparse
import json
import logging
import sys
from typing import Final

from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, add_subcommands, json_option, table
from pykraft.cli.shared.wrapping import wrapped
from pykraft.rehearsal.scenarios.cluster import scenario_cluster
from pykraft.rehearsal.scenarios.scenario import ScenarioError, ScenarioRun, ScenarioStep, scenarios

SUBCOMMANDS: Final = {
    "list": ("scenario:add_list", "list the scenarios"),
    "run": ("scenario:add_run", "run a scenario and print its steps"),
}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the subcommands of `scenario`."""
    parser.description = (
        "Reproduce known failures of ZooKeeper to KRaft migrations: how Apache Kafka's controller behaves, the"
        " symptoms, and the fix. By default brokers and ZooKeeper are simulated, so a scenario takes seconds and needs"
        " no Java."
    )
    parser.epilog = "example: pykraft scenario run wait-for-broker"
    add_subcommands(parser, SUBCOMMANDS)


def add_list(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft scenario list`."""
    parser.epilog = "example: pykraft scenario list"
    json_option(parser, "print a JSON object for each scenario")
    parser.set_defaults(func=show_list)


def add_run(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft scenario run`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft scenario run remigrate-with-stale-znode\n"
        "  pykraft scenario run wait-for-broker --release 3.9.1\n"
        "Exit code: 0 the scenario ran as expected, 1 an expectation failed, 2 error."
    )
    parser.add_argument("name", metavar="NAME", help="a name from `pykraft scenario list`")
    parser.add_argument(
        "--release",
        metavar="RELEASE",
        help="use real brokers and ZooKeeper of this Kafka release, 3.4 to 3.9; needs Java and takes about a minute"
        " (default: simulate them)",
    )
    json_option(parser, "print a JSON object for each step")
    parser.set_defaults(func=run)


def show_list(options: argparse.Namespace) -> int:
    """Print the name and title of each scenario."""
    found = scenarios()
    if options.json:
        for name, scenario in found.items():
            print(json.dumps({"name": name, "title": scenario.title, "only_simulated": scenario.only_simulated}))
    else:
        notes = {name: f" Simulated brokers only: {s.only_simulated}." for name, s in found.items() if s.only_simulated}
        rows = table((name, scenario.title + notes.get(name, "")) for name, scenario in found.items())
        title_column = max(map(len, found)) + 2
        for row in rows.splitlines():
            print(*wrapped(row, title_column), sep="\n")
    return DONE


def run(options: argparse.Namespace) -> int:
    """Run a scenario and print its steps as they come."""
    found = scenarios()
    scenario = found.get(options.name)
    if scenario is None:
        raise UsageError(f"there is no scenario {options.name}; there are {', '.join(found)}")

    if options.release and scenario.only_simulated:
        raise UsageError(f"{options.name} has simulated brokers only: {scenario.only_simulated}")

    def show(step: ScenarioStep) -> None:
        if options.json:
            print(json.dumps({"time_s": round(step.time_s, 3), "who": step.who, "what": step.what}), flush=True)
        else:
            print(f"{step.time_s:6.1f} s  {step.who}: {step.what}", flush=True)

    logging.getLogger("pykraft").setLevel(logging.CRITICAL)  # The steps show what matters of the controller's log.
    if not options.json:
        print(f"{scenario.title}\n\nApache Kafka: {scenario.kafka}\n")
    try:
        with scenario_cluster(options.release) as cluster:
            scenario.run(ScenarioRun(show, cluster))
    except ScenarioError as error:
        print(error, file=sys.stderr if options.json else sys.stdout)
        return CHECK_FAILED
    if not options.json:
        print(f"\nFix: {scenario.ends}")
    return DONE
