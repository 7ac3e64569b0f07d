"""`pykraft log compare`."""

from __future__ import annotations

import argparse
from typing import Final

import msgspec

from pykraft.answers.copies import compare
from pykraft.answers.words import BAD, WARN, clock
from pykraft.cli.colour import Painter
from pykraft.cli.common import CHECK_FAILED, DONE, json_option, say, table
from pykraft.cli.log.common import log_argument, log_path
from pykraft.cli.progress import Bar
from pykraft.replay.recorded import RecordedLog

_TONES: Final = {"most-advanced": "good", "behind": "", "unknown": WARN, "diverged": BAD}


def add_compare(parser: argparse.ArgumentParser) -> None:
    """Arguments of `compare`."""
    parser.epilog = (
        "example: pykraft log compare controller-1 controller-2 controller-3\n"
        "The most advanced copy has the highest last epoch, and then the highest offset.\n"
        "Exit code: 0 the copies are equal or only behind, 1 they diverge, 2 error."
    )
    log_argument(parser)
    parser.add_argument("others", type=log_path, nargs="+", metavar="LOG", help="the copies of other nodes")
    json_option(parser, 'print {"log", "state", "last_epoch", "last_offset", "diverges_at", …} for each copy')
    parser.set_defaults(func=run_compare)


def run_compare(options: argparse.Namespace) -> int:
    """Print the state of each copy."""
    paths = options.log, *options.others
    with Bar("read") as bar:
        copies = compare([RecordedLog.at(path) for path in paths], [str(path) for path in paths], bar)
    if options.json:
        for copy in copies:
            print(msgspec.json.encode(copy).decode())
    else:
        cells = [
            (each.log, each.last_epoch, each.last_offset, clock(each.timestamp_ms, with_day=True), each.text)
            for each in copies
        ]
        lines = table([("log", "last epoch", "last offset", "time (UTC)", "state"), *cells], right={1, 2}).split("\n")
        paint = Painter()
        for line, tone in zip(lines, ("title", *(_TONES[each.state] for each in copies)), strict=True):
            paint.line((line, tone))
    for copy in copies:
        if copy.state == "unknown":
            say(f"warning: {copy.log} {copy.text}")
    return CHECK_FAILED if any(copy.state == "diverged" for copy in copies) else DONE
