"""`pykraft log schedule`: turns a recorded incident into a schedule of faults for `pykraft chaos`."""

import argparse
import json
import sys
import tomllib

from pykraft.chaos.recorded import GAP_S, recorded_schedule
from pykraft.cli.log.common import log_argument, opened, skip_unknown_option
from pykraft.cli.log.points import window_options
from pykraft.cli.shared.argument_types import seconds
from pykraft.cli.shared.common import DONE, UsageError, json_option, say
from pykraft.common.progress import Bar
from pykraft.common.wording import counted
from pykraft.testing.clusters.from_log.shape import Shape
from pykraft.testing.clusters.from_log.source import recorded_image
from pykraft.toolkit.log.timeline import lookup


def add_schedule(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log schedule`."""
    parser.epilog = (
        "example: pykraft log schedule /var/kafka/metadata --from 03:10:00 --until 03:40:00 > night.toml\n"
        "Run it with `pykraft chaos --from-log LOG --until 03:10:00 --schedule night.toml -- COMMAND`. It has the"
        " brokers' stops and starts, failed log directories, lagging followers, elections, reassignments, and the"
        " changes of topics and their configs."
    )
    log_argument(parser, live=True)
    window_options(parser, "required: the cluster starts with the state at")
    parser.add_argument(
        "--max-gap",
        type=seconds,
        metavar="SECONDS",
        help="cut the time between two steps to this, even during an outage (default: outages keep their length, and"
        f" other time is cut to {GAP_S:g})",
    )
    skip_unknown_option(parser)
    json_option(parser, "print the schedule as one JSON object instead of TOML")
    parser.set_defaults(func=run_schedule)


def run_schedule(options: argparse.Namespace) -> int:
    """Print a schedule of faults that reproduces the events between --from and --until."""
    if options.max_gap is not None and not options.max_gap >= 0:
        raise UsageError(f"--max-gap {options.max_gap}: give 0 or more seconds")
    log = opened(options)
    if options.start is None:
        raise UsageError("give --from, a point before the incident; `pykraft log diagnose` says when it began")
    image = recorded_image(log, options.start)
    last = log.image(lookup.offset_at(log, options.until)).offset
    if last < image.offset:
        raise UsageError(f"the range is empty: {options.start} is after {options.until}")
    with Bar("replay") as bar:
        session_s = Shape(image).session_timeout_ms / 1000
        schedule = recorded_schedule(log, image.offset, last, session_s, options.max_gap, bar)
    if not schedule.steps:
        raise UsageError(f"the log has no fault or change from offset {image.offset} to {last}: give an earlier --from")
    text = schedule.to_toml()
    sys.stdout.write(json.dumps(tomllib.loads(text)) + "\n" if options.json else text)
    say(
        f"The schedule has {counted(len(schedule.steps), 'step')} and takes {schedule.duration_s:g} s, on a cluster"
        f" with --from-log and --until {image.offset}"
    )
    return DONE
