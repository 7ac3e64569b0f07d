"""`pykraft log history`."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Final

import msgspec

from pykraft.answers.changes import Change
from pykraft.answers.history import Selection, history
from pykraft.answers.words import clock
from pykraft.cli.colour import Painter
from pykraft.cli.common import DONE, json_option, say
from pykraft.cli.log.common import log_argument, opened, skip_unknown_option
from pykraft.cli.log.points import window_of, window_options
from pykraft.cli.progress import Bar
from pykraft.log.errors import LogError
from pykraft.terminal import one_line

BLOCK_LINES: Final = 500
"""How many lines go to a pipe in one write."""
_ENCODER: Final = msgspec.json.Encoder()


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
    log, paint = opened(options), Painter()
    selection = Selection(options.topic, options.partition, options.broker, options.config)
    is_terminal, has_changes = sys.stdout.isatty(), False
    with Bar("replay") as bar:
        # On a terminal the bar would stand between the lines.
        found = history(log, selection, window_of(log, options), None if is_terminal else bar)
        for some in _blocks(found, 1 if is_terminal else BLOCK_LINES):
            has_changes = True
            if options.json:
                sys.stdout.write(_ENCODER.encode_lines(some).decode())
            elif is_terminal:
                paint.line(
                    (f"{_when(some[0].timestamp_ms)} {some[0].offset:>8}  ", "quiet"), (some[0].text, some[0].tone)
                )
            else:
                lines = [f"{_when(each.timestamp_ms)} {each.offset:>8}  {one_line(each.text)}\n" for each in some]
                sys.stdout.write("".join(lines))
    if not has_changes:
        say("No change matches.")
    return DONE


@lru_cache(1)
def _when(time_ms: int) -> str:
    return clock(time_ms, with_day=True, with_ms=True)


def _blocks(changes: Iterable[Change], size: int) -> Iterator[list[Change]]:
    """Yield lists of `size` changes. The changes before an error are yielded before it is raised."""
    block: list[Change] = []
    try:
        for change in changes:
            block.append(change)
            if len(block) == size:
                yield block
                block = []
    except (LogError, OSError):
        if block:
            yield block
        raise
    if block:
        yield block
