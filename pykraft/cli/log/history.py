"""`pykraft log history`: prints the changes in a metadata log."""

import argparse
import sys
from typing import Final

import msgspec

from pykraft.cli.log.common import log_argument, opened, skip_unknown_option
from pykraft.cli.log.points import window_of, window_options
from pykraft.cli.shared.colour import Painter
from pykraft.cli.shared.common import DONE, json_option, say
from pykraft.cli.shared.pipes import only_prints
from pykraft.common.progress import Bar
from pykraft.core.image.fast_forward import PartitionStep
from pykraft.toolkit.log.records.formatting import clock
from pykraft.toolkit.log.timeline.changes import Change, changes_of, lines_of
from pykraft.toolkit.log.timeline.history import Selection, entries

_ENCODER: Final = msgspec.json.Encoder()


def add_history(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log history`."""
    parser.epilog = (
        "examples:\n"
        "  pykraft log history /var/kafka/metadata --topic orders --partition 7\n"
        "  pykraft log history /var/kafka/metadata --broker 3 --from -10m\n"
        "Each line has the UTC time, the offset and the change. A change must match all filters. Secrets are hidden."
    )
    log_argument(parser, live=True)
    selection_options(parser)
    window_options(parser)
    skip_unknown_option(parser)
    json_option(parser, 'print {"kind", "text", "offset", "timestamp_ms", "old", "new", …} for each change')
    parser.set_defaults(func=only_prints(run_history))


def selection_options(parser: argparse.ArgumentParser) -> None:
    """Add --topic, --partition, --broker and --config."""
    parser.add_argument("--topic", metavar="NAME", help="only changes of this topic, which may have been deleted")
    parser.add_argument("--partition", type=int, metavar="N", help="with --topic: leave out its other partitions")
    parser.add_argument(
        "--broker", type=int, metavar="ID", help="only changes of this broker, its configs and its roles in partitions"
    )
    parser.add_argument("--config", metavar="KEY", help="only changes of this config or quota")


def selection_of(options: argparse.Namespace) -> Selection:
    """Return the filter given by --topic, --partition, --broker and --config."""
    return Selection(options.topic, options.partition, options.broker, options.config)


def run_history(options: argparse.Namespace) -> int:
    """Print the selected changes."""
    log, selection = opened(options), selection_of(options)
    is_terminal, has_changes = sys.stdout.isatty(), False
    with Bar("replay") as bar:
        # On a terminal the bar would stand between the lines.
        progress = None if is_terminal else bar
        for entry in entries(log, selection, window_of(log, options), progress):
            has_changes = True
            print_entry(entry, as_json=options.json)
    if not has_changes:
        say("No change matches.")
    return DONE


def print_entry(entry: Change | list[PartitionStep], *, as_json: bool) -> None:
    """Print one line, as text or JSON, for each metadata change in an entry of the log's history."""
    if as_json:
        sys.stdout.write(_ENCODER.encode_lines(changes_of(entry)).decode())
    elif sys.stdout.isatty():
        paint = Painter()
        for each in changes_of(entry):
            when = clock(each.timestamp_ms, with_day=True, with_ms=True)
            paint.line((f"{when} {each.offset:>8}  ", "quiet"), (each.text, each.tone))
    else:
        sys.stdout.write(lines_of(entry))
