"""`pykraft log history`."""

from __future__ import annotations

import argparse
import sys
from typing import Final

import msgspec

from pykraft.answers.changes import Change, partition_texts
from pykraft.answers.history import Selection, changes_of, entries
from pykraft.answers.words import clock
from pykraft.cli.colour import Painter
from pykraft.cli.common import DONE, json_option, say
from pykraft.cli.log.common import log_argument, opened, skip_unknown_option
from pykraft.cli.log.points import window_of, window_options
from pykraft.cli.progress import Bar
from pykraft.image.fast_forward import PartitionStep
from pykraft.terminal import one_line

BLOCK_LINES: Final = 250
"""How many lines go to a pipe in one write."""
_MILLISECONDS: Final = [f".{number:03}" for number in range(1000)]
_ENCODER: Final = msgspec.json.Encoder()


def add_history(parser: argparse.ArgumentParser) -> None:
    """Arguments of `history`."""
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
    parser.set_defaults(func=run_history)


def selection_options(parser: argparse.ArgumentParser) -> None:
    """Add --topic, --partition, --broker and --config."""
    parser.add_argument("--topic", metavar="NAME", help="only changes of this topic, which may have been deleted")
    parser.add_argument("--partition", type=int, metavar="N", help="with --topic: leave out its other partitions")
    parser.add_argument(
        "--broker", type=int, metavar="ID", help="only changes of this broker, its configs and its roles in partitions"
    )
    parser.add_argument("--config", metavar="KEY", help="only changes of this config or quota")


def selection_of(options: argparse.Namespace) -> Selection:
    """Return the subjects that `selection_options` name."""
    return Selection(options.topic, options.partition, options.broker, options.config)


def run_history(options: argparse.Namespace) -> int:
    """Print the selected changes."""
    log, selection = opened(options), selection_of(options)
    is_terminal, has_changes = sys.stdout.isatty(), False
    with Bar("replay") as bar:
        # On a terminal the bar would stand between the lines.
        for entry in entries(log, selection, window_of(log, options), None if is_terminal else bar):
            has_changes = True
            print_entry(entry, as_json=options.json)
    if not has_changes:
        say("No change matches.")
    return DONE


def print_entry(entry: Change | list[PartitionStep], *, as_json: bool) -> None:
    """Print a line for each change of an entry."""
    if as_json:
        sys.stdout.write(_ENCODER.encode_lines(changes_of(entry)).decode())
    elif sys.stdout.isatty():
        paint = Painter()
        for each in changes_of(entry):
            paint.line((f"{_when(each.timestamp_ms)} {each.offset:>8}  ", "quiet"), (each.text, each.tone))
    elif isinstance(entry, Change):
        sys.stdout.write(f"{_when(entry.timestamp_ms)} {entry.offset:>8}  {one_line(entry.text)}\n")
    else:
        for first in range(0, len(entry), BLOCK_LINES):
            sys.stdout.write(_lines(entry[first : first + BLOCK_LINES]))


def _when(time_ms: int) -> str:
    return clock(time_ms, with_day=True, with_ms=True)


def _lines(steps: list[PartitionStep]) -> str:
    texts = partition_texts(steps)
    if not "".join([step[2].name for step in steps]).isprintable():
        texts = [*map(one_line, texts)]
    lines, second, shown_ms, when = [], None, None, ""
    for step, text in zip(steps, texts, strict=True):
        if step[1] != shown_ms:
            shown_ms = step[1]
            if shown_ms // 1000 != second:
                second, day_and_time = shown_ms // 1000, clock(shown_ms, with_day=True)
            when = day_and_time + _MILLISECONDS[shown_ms % 1000]
        lines.append(f"{when} {str(step[0]).rjust(8)}  {text}\n")
    return "".join(lines)
