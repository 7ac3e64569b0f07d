"""`pykraft log stats`: counts the records and bytes of a metadata log."""

import argparse
from itertools import groupby
from typing import Final

import msgspec

from pykraft.cli.log.common import log_argument, opened
from pykraft.cli.log.points import window_of, window_options
from pykraft.cli.shared.colour import Painter
from pykraft.cli.shared.common import DONE, json_option, table
from pykraft.common.progress import Bar
from pykraft.common.wording import counted
from pykraft.toolkit.log.timeline.stats import Share, stats

TOPICS_SHOWN_MAX: Final = 20


def add_stats(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft log stats`."""
    parser.epilog = (
        "example: pykraft log stats /var/kafka/metadata --from -1h\n"
        "Bytes include batch headers. A broker's records are its registrations, state changes, configs and producer"
        " ids. A broker that was fenced more often than it shut down has crashed or lost its session. Hours are UTC."
    )
    log_argument(parser, live=True)
    window_options(parser)
    json_option(parser, 'print {"by", "name", "records", "bytes"} for the total and each type, topic, broker and hour')
    parser.set_defaults(func=run_stats)


def run_stats(options: argparse.Namespace) -> int:
    """Print the numbers of records and bytes by record type, topic, broker and hour."""
    log = opened(options)
    with Bar("read") as bar:
        total, *shares = stats(log, window_of(log, options), bar)
    if options.json:
        for share in (total, *shares):
            print(msgspec.json.encode(share).decode())
        return DONE
    paint = Painter()
    paint.line((f"{counted(total.records, 'record')}, {counted(total.bytes, 'byte')}", "title"))
    for by, group in groupby(shares, lambda share: share.by):
        found = [*group]
        shown = found[:TOPICS_SHOWN_MAX] if by == "topic" else found
        titles = (by, "records", "bytes", "share", *(("fenced", "shutdowns") if by == "broker" else ()))
        head, *rows = table([titles, *(_row(each, total) for each in shown)], right=range(1, 6)).split("\n")
        paint.line()
        paint.line((head, "title"))
        for share, row in zip(shown, rows, strict=True):
            paint.line((row, "warn" if (share.fenced or 0) > (share.shutdowns or 0) else ""))
        if len(found) > len(shown):
            paint.line((f"and {counted(len(found) - len(shown), 'more topic')} (--json lists all)", "quiet"))
    return DONE


def _row(share: Share, total: Share) -> tuple[object, ...]:
    stops = () if share.fenced is None else (share.fenced, share.shutdowns)
    return share.name, f"{share.records:,}", f"{share.bytes:,}", f"{share.bytes / total.bytes:.1%}", *stops
