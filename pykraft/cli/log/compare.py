"""`pykraft log compare`: finds the most advanced copy of a metadata log, and where copies diverge."""

import argparse
from collections.abc import Sequence
from typing import Final

from pykraft.cli.log.common import is_live, log_argument, log_path, paths, print_json, quorum_options
from pykraft.cli.shared.colour import Painter
from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, json_option, table
from pykraft.cli.shared.wrapping import line_width
from pykraft.common.progress import Bar
from pykraft.toolkit.log.checks.copies import Copy, compare, require_compared
from pykraft.toolkit.log.files.reader import StoredLog
from pykraft.toolkit.log.records.formatting import BAD, WARN, clock

_TONES: Final = {"most-advanced": "good", "behind": "", "unknown": WARN, "diverged": BAD}


def add_compare(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log compare`."""
    parser.epilog = (
        "example: pykraft log compare controller-1 controller-2 controller-3\n"
        "With --bootstrap-controller, the committed log of the running quorum is one more copy.\n"
        "The most advanced copy has the highest last epoch, and then the highest offset. It must have all that the"
        " other copies show to be committed.\n"
        "Exit code: 0 the copies are equal or only behind, 1 they diverge, 2 error, or a copy cannot be compared."
    )
    log_argument(parser)
    others = parser.add_argument("others", type=log_path, nargs="+", metavar="LOG", help="the copies of other nodes")
    others.required = False
    quorum_options(parser)
    json_option(parser, 'print {"log", "state", "last_epoch", "last_offset", "diverges_at", …} for each copy')
    parser.set_defaults(func=run_compare)


def run_compare(options: argparse.Namespace) -> int:
    """Compare the copies of a metadata log, and print the state of each. Return 1 if any has diverged."""
    log_paths = [options.log, *(options.others or ())]
    names = [str(path) for path in log_paths]
    if not is_live(options, () if options.bootstrap_controller else log_paths) and len(log_paths) < 2:
        raise UsageError("name a second log, or give --bootstrap-controller")
    if options.bootstrap_controller:
        log_paths += paths(options, ())
        names.append(",".join(options.bootstrap_controller))
    with Bar("read") as bar:
        copies = compare([StoredLog.at(path) for path in log_paths], names, bar)
    if options.json:
        for copy in copies:
            print_json(copy)
    else:
        print_copies(copies)
    require_compared(copies)
    return CHECK_FAILED if any(copy.state == "diverged" for copy in copies) else DONE


def print_copies(copies: Sequence[Copy]) -> None:
    """Print a summary of each copy of the log, as a table if that fits the terminal."""
    cells = [
        (
            each.log,
            *("?" if value is None else value for value in (each.cluster_id, each.topics, each.partitions)),
            each.last_epoch,
            each.last_offset,
            clock(each.timestamp_ms, with_day=True),
            each.text,
        )
        for each in copies
    ]
    head = "log", "cluster id", "topics", "partitions", "last epoch", "last offset", "time (UTC)", "state"
    lines = table([head, *cells], right={2, 3, 4, 5}).split("\n")
    paint = Painter()
    if max(map(len, lines)) <= line_width():
        for line, tone in zip(lines, ("title", *(_TONES[each.state] for each in copies)), strict=True):
            paint.line((line, tone))
    else:
        for copy, row in zip(copies, cells, strict=True):
            paint.paragraph(f"{copy.log}: {copy.text}", _TONES[copy.state])
            facts = [f"{name} {value}" for name, value in zip(head[1:-1], row[1:-1], strict=True)]
            content, last_record = facts[:3], facts[3:]
            paint.paragraph("  " + ", ".join(content))
            paint.paragraph("  " + ", ".join(last_record))
    for each in copies:
        if each.assumed:
            paint.paragraph(f"Assumed for {each.log}: {each.assumed}. Its log may go on with such records.")
