"""`pykraft log diagnose`."""

from __future__ import annotations

import argparse
from typing import Final

import msgspec

from pykraft.cli.colour import Painter
from pykraft.cli.common import CHECK_FAILED, DONE, UsageError, json_option, say
from pykraft.cli.log.common import log_argument, opened, skip_unknown_option
from pykraft.cli.log.points import window_of, window_options
from pykraft.cli.progress import Bar
from pykraft.log_tools.diagnosis import KINDS, Diagnosis, Problem, diagnose
from pykraft.log_tools.formatting import clock, counted

TOPICS_SHOWN_MAX: Final = 10
PARTITIONS_SHOWN_MAX: Final = 12
"""Of one topic."""


def add_diagnose(parser: argparse.ArgumentParser) -> None:
    """Arguments of `diagnose`."""
    parser.epilog = (
        "example: pykraft log diagnose /var/kafka/metadata --topic orders\n"
        f"Finds: {', '.join(KINDS)}. Times are UTC.\n"
        "Exit code: 0 nothing is wrong, 1 something is wrong, 2 error."
    )
    log_argument(parser, live=True)
    parser.add_argument("--topic", metavar="NAME", help="only problems of this topic and of the brokers that hold it")
    window_options(parser, "ignore unclean elections and flapping before")
    parser.add_argument(
        "--min-insync-replicas", type=int, default=1, metavar="N",
        help="min.insync.replicas in the brokers' server.properties, which is not in the log (default: 1)",
    )  # fmt: skip
    skip_unknown_option(parser)
    json_option(parser, 'print {"kind", "offset", "text", "repair", …} for each partition or broker')
    parser.set_defaults(func=run_diagnose)


def run_diagnose(options: argparse.Namespace) -> int:
    """Print the problems of the cluster."""
    if options.min_insync_replicas < 1:
        raise UsageError("--min-insync-replicas must be at least 1")
    log = opened(options)
    with Bar("replay") as bar:
        found = diagnose(log, window_of(log, options), options.topic, options.min_insync_replicas, bar)
    if found.offset < 0:
        raise UsageError(f"{options.log or log.root} has no records to diagnose")
    if options.json:
        for finding in found.findings():
            print(msgspec.json.encode(finding).decode())
        if found.assumed:
            say(_assumption(found))
    else:
        _print(found)
    return CHECK_FAILED if found.problems else DONE


def _print(found: Diagnosis) -> None:
    paint = Painter()
    verdict = counted(len(found.problems), "problem") if found.problems else "Nothing is wrong"
    when = f", {clock(found.timestamp_ms, with_day=True)} UTC" if found.timestamp_ms > 0 else ""
    paint.line((f"{verdict} at offset {found.offset}{when}.", "title" if found.problems else "good"))
    for problem in found.problems:
        paint.line((problem.text, KINDS[problem.kind]))
        if len(problem.members) > 1:
            paint.line((f"  Partitions: {_partitions(problem)}", ""))
        paint.line((f"  Repair: {problem.repair}", ""))
    if found.assumed:
        paint.line((_assumption(found), "quiet"))


def _assumption(found: Diagnosis) -> str:
    return f"Assumed {found.assumed} where the log has no value; --min-insync-replicas sets the brokers' static value."


def _partitions(problem: Problem) -> str:
    topics = problem.topics()
    names = [
        f"{topic}-{','.join(map(str, numbers))}"
        if len(numbers) <= PARTITIONS_SHOWN_MAX
        else f"{topic} ({len(numbers)})"
        for topic, numbers in topics[:TOPICS_SHOWN_MAX]
    ]
    left = len(topics) - len(names)
    return " ".join(names) + (f" and {counted(left, 'more topic')} (--json lists all)" if left else "")
