"""`pykraft log history`."""

from __future__ import annotations

import argparse
import sys

import msgspec

from pykraft.answers.history import Selection, history
from pykraft.answers.words import clock
from pykraft.cli.colour import Painter
from pykraft.cli.common import DONE, json_option, say
from pykraft.cli.log.common import log_argument, opened, skip_unknown_option
from pykraft.cli.log.points import window_of, window_options
from pykraft.cli.progress import Bar


def add_history(parser: argparse.ArgumentParser) -> None:
    """Arguments of `history`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft log history /var/kafka/metadata --topic orders --partition 7\n"
        "  pykraft log history /var/kafka/metadata --broker 3 --from -10m\n"
        "Each line has the UTC time, the offset and the change. A change must match all filters. Secrets are hidden."
    )
    log_argument(parser)
    parser.add_argument("--topic", metavar="NAME", help="only changes of this topic, which may have been deleted")
    parser.add_argument("--partition", type=int, metavar="N", help="with --topic: leave out its other partitions")
    parser.add_argument(
        "--broker", type=int, metavar="ID", help="only changes of this broker, its configs and its roles in partitions"
    )
    parser.add_argument("--config", metavar="KEY", help="only changes of this config or quota")
    window_options(parser)
    skip_unknown_option(parser)
    json_option(parser, 'print {"kind", "text", "offset", "timestamp_ms", "old", "new", …} for each change')
    parser.set_defaults(func=run_history)


def run_history(options: argparse.Namespace) -> int:
    """Print the selected changes."""
    log, paint, encode = opened(options), Painter(), msgspec.json.Encoder().encode
    selection = Selection(options.topic, options.partition, options.broker, options.config)
    change = None
    with Bar("replay") as bar:
        # On a terminal the bar would stand between the lines.
        for change in history(log, selection, window_of(log, options), None if sys.stdout.isatty() else bar):
            if options.json:
                sys.stdout.write(encode(change).decode() + "\n")
            else:
                when = clock(change.timestamp_ms, with_day=True, with_ms=True)
                paint.line((f"{when} {change.offset:>8}  ", "quiet"), (change.text, change.tone))
    if change is None:
        say("No change matches.")
    return DONE
