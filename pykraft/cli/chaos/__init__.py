"""`pykraft chaos`: runs an application against a cluster with faults, and reports problems such as lost records."""

import argparse
import logging
import os
from pathlib import Path

lazy import trio

from pykraft.chaos.evidence import KINDS
from pykraft.cli.cluster import cluster_options, prepare
from pykraft.cli.controller import key_value
from pykraft.cli.shared.argument_types import seconds
from pykraft.cli.shared.common import UsageError, json_option, list_ungrouped_last
from pykraft.common.path_checks import is_dir
lazy from pykraft.chaos.schedule import load_schedule
lazy from pykraft.cli.chaos.process import run_all
lazy from pykraft.cli.shared.pipes import children_never_lose_their_reader

SHIPPED = Path(__file__).parents[2] / "chaos" / "schedules"
RUNS_MAX = 1000
_NEED_SECURITY = ("{java_properties}", "{librdkafka_properties}")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft chaos`."""
    parser.usage = "%(prog)s [options] [--seed N | --schedule FILE_OR_NAME] -- COMMAND [ARGUMENT ...]"
    parser.description = (
        "Start a cluster, run COMMAND against it, and put the cluster through a schedule of faults. Then heal the"
        " cluster, let the application catch up, end it with SIGTERM, and report records that were lost, duplicated,"
        " reordered or skipped, clients that stalled, and transactions that were left open. For a service, it"
        " writes an input and reports what is missing from the output. Each kind of finding has passed, has failed, or"
        " was not checked.\n"
        "With --schedule migration, the cluster begins in ZooKeeper mode and migrates to KRaft while COMMAND works."
        " With --mode zookeeper, a seed mixes its faults with that migration. ZooKeeper's address is then in"
        " KAFKA_ZOOKEEPER_CONNECT and {zookeeper_connect}.\n"
        "COMMAND finds the cluster in KAFKA_BOOTSTRAP_SERVERS, or as {bootstrap_servers} in its arguments. With"
        " --security, the files with its settings are in KAFKA_JAVA_PROPERTIES and KAFKA_LIBRDKAFKA_PROPERTIES, or"
        " {java_properties} and {librdkafka_properties}. Topics default to three replicas and min.insync.replicas=2. A"
        " seed fixes the faults, not the application's timing.\n"
        "Exit code: 0 no finding, 1 a finding, 2 an error or no verdict: no record moved, no fault took effect, the"
        " cluster did not heal, a migration did not end, or the output could not be compared."
    )
    parser.epilog = (
        "example: pykraft chaos --topic orders:3 --seed 1 -- python app.py\n"
        "example: pykraft chaos --schedule migration -- ./app\n"
        "example: pykraft chaos --schedule lost-responses -- java -jar app.jar --brokers {bootstrap_servers}\n"
        "example: pykraft chaos --topic orders:3 --input orders --output-topic invoices --restarts 2 -- ./billing\n"
        "example: pykraft chaos --runs 5 --allow duplicated --junit-xml chaos.xml -- ./app\n\n"
        f"Shipped schedules: {', '.join(sorted(each.stem for each in SHIPPED.glob('*.toml')))}"
    )
    parser.add_argument("command", nargs="+", metavar="COMMAND", help="the application and its arguments, after --")
    group = parser.add_argument_group("the run")
    option, one_of = group.add_argument, group.add_mutually_exclusive_group().add_argument
    one_of("--seed", type=int, metavar="N", help="draw the faults from this seed (default: a random one)")
    one_of("--schedule", metavar="FILE_OR_NAME", help="take the faults from a TOML file, or a shipped schedule")
    option("--duration", type=seconds, metavar="SECONDS", help="the time of faults (default: 30, or the schedule's)")
    option("--runs", type=int, default=1, metavar="N", help="try N seeds in a row, each on a new cluster (default: 1)")
    option("--recreate-topics", action="store_true", help="let a seed also delete a topic and create it again")
    option(
        "--allow",
        action="append",
        default=[],
        choices=KINDS,
        metavar="KIND",
        help=f"accept findings of a kind: {', '.join(KINDS)}; can be repeated",
    )
    option(
        "--catch-up",
        type=seconds,
        default=60.0,
        metavar="SECONDS",
        help="a client that does not advance for this long after the healing has stalled (default: 60)",
    )
    option(
        "--start-timeout",
        type=seconds,
        default=60.0,
        metavar="SECONDS",
        help="wait this long for the application's first Produce or Fetch (default: 60)",
    )
    option(
        "--strict",
        action=argparse.BooleanOptionalAction,
        default=True,
        help="fail for records that were sent and never stored (the default); --no-strict allows `abandoned`",
    )
    option(
        "--restarts",
        type=int,
        default=0,
        metavar="N",
        help="end the application N times while it works, by SIGKILL and SIGTERM in turn, and start it again",
    )
    option(
        "--instances",
        type=int,
        default=1,
        metavar="N",
        help="run COMMAND N times, with PYKRAFT_INSTANCE from 1 to N. Restarts then roll, and a seed pauses one",
    )
    option(
        "--grace-period",
        type=seconds,
        default=10.0,
        metavar="SECONDS",
        help="the time between SIGTERM and SIGKILL (default: 10)",
    )
    option("--junit-xml", dest="junit", type=Path, metavar="FILE", help="write the verdict as JUnit XML")
    option("--html", type=Path, metavar="FILE", help="write the page of the first run with a finding, or of the last")
    option = parser.add_argument_group("a service's input and output").add_argument
    option(
        "--input",
        metavar="TOPIC",
        help="write records with unique tokens until the healing, and more to test for a hang",
    )
    option(
        "--input-value", metavar="TEXT", help="the records' value, with {id} or {uuid} for the token (default: {id})"
    )
    option("--input-file", type=Path, metavar="FILE", help="take the value from a file, byte for byte, as for Avro")
    option("--input-key", metavar="TEXT", help="the records' key, which may have the token too (default: no key)")
    option(
        "--input-header",
        action="append",
        default=[],
        type=key_value,
        metavar="NAME=TEXT",
        help="a header of the records, which may have the token too; can be repeated",
    )
    option("--input-rate", type=float, metavar="N", help="records in a second, such as 0.5 (default: 10)")
    option(
        "--output-topic",
        action="append",
        metavar="TOPIC",
        help="look for the tokens in this topic's committed records; can be repeated, as for a dead-letter topic",
    )
    option(
        "--output-command",
        metavar="COMMAND",
        help="look for the tokens in the lines that this shell command prints; it runs several times",
    )
    option("--exactly-once", action="store_true", help="report a token in several records or lines as `repeated`")
    json_option(parser, "print the verdict as one JSON object; the application's stdout goes to stderr")
    cluster_options(parser, port=0)
    list_ungrouped_last(parser, "the cluster, and other options")
    parser.set_defaults(func=run)


def run(options: argparse.Namespace) -> int:
    """Run the user's application against each fault schedule, and return the exit code for the result."""
    if not 1 <= options.runs <= RUNS_MAX:
        raise UsageError(f"--runs {options.runs}: give 1 to {RUNS_MAX}")
    if options.schedule is not None and options.recreate_topics:
        raise UsageError("--recreate-topics is for a seed: add a step `recreate_topic` to the schedule instead")
    if not options.security and any(name in word for word in options.command for name in _NEED_SECURITY):
        raise UsageError(f"{' and '.join(_NEED_SECURITY)} are the settings of --security: add that option")
    for path in filter(None, (options.junit, options.html)):
        if is_dir(path) or not is_dir(path.parent):
            raise UsageError(f"{path} cannot be written: give a file in a directory that exists")
    schedule = None if options.schedule is None else load_schedule(options.schedule)
    if schedule is not None and schedule.stages:
        if options.mode == "kraft":
            raise UsageError(f"{schedule.name} migrates from ZooKeeper: leave out --mode kraft")
        options.mode = "zookeeper"
    prepare(options)
    if not options.has_zookeeper and any("{zookeeper_connect}" in word for word in options.command):
        raise UsageError("{zookeeper_connect} needs ZooKeeper: add --schedule migration, or --mode zookeeper")
    if "PYKRAFT_LOG" not in os.environ:  # A killed broker that returns within its session is refused at first.
        logging.getLogger("pykraft.server.refusals").setLevel(logging.ERROR)
    with children_never_lose_their_reader():
        return trio.run(run_all, options, schedule)
