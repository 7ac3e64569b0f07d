"""`pykraft journal show`, `follow` and `stats`."""

import argparse
import sys

import msgspec

from pykraft.cli.journal.common import filter_options, journal_argument, listed_requests, search_of
from pykraft.cli.shared.colour import Painter
from pykraft.cli.shared.common import DONE, json_option, table
from pykraft.cli.shared.pipes import only_prints
from pykraft.journal.stats import tally
from pykraft.journal.text import as_json, line_parts


def add_show(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft journal show`."""
    parser.epilog = (
        "example: pykraft journal show --broker 2 --error any --from 2024-05-01T12:00:00Z controller.journal\n"
        "→ marks a request to the controller, ← a request from the controller."
    )
    _arguments(parser)
    parser.set_defaults(func=only_prints(run_show), follow=False)


def add_follow(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft journal follow`."""
    parser.epilog = "example: pykraft journal follow --api BrokerRegistration controller.journal"
    _arguments(parser)
    parser.set_defaults(func=only_prints(run_show), follow=True)


def _arguments(parser: argparse.ArgumentParser) -> None:
    journal_argument(parser)
    filter_options(parser)
    json_option(parser, "print one JSON object for each request, with the decoded messages")


def run_show(options: argparse.Namespace) -> int:
    """Print the journal's requests that match the filters, one per line."""
    encode, painter = msgspec.json.Encoder().encode, Painter()
    for request in listed_requests(options, search_of(options), follow=options.follow):
        if options.json:
            print(encode(as_json(request)).decode())
        else:
            painter.line(*line_parts(request))
        if options.follow:
            sys.stdout.flush()
    return DONE


def add_stats(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft journal stats`."""
    parser.epilog = (
        "example: pykraft journal stats --from 2024-05-01T12:00:00Z controller.journal\n"
        "Latencies are rounded to two significant digits. Fetch latency includes the wait for new records."
    )
    journal_argument(parser)
    filter_options(parser)
    json_option(parser, "print one JSON object for each broker and API")
    parser.set_defaults(func=run_stats)


def run_stats(options: argparse.Namespace) -> int:
    """Print a row for each sender and API."""
    rows: list[tuple[object, ...]] = [("", "REQUESTS", "MEDIAN-MS", "P99-MS", "MAX-MS", "ERRORS")]
    for (who, api, is_incoming), counts in tally(listed_requests(options, search_of(options))).items():
        summary = counts.summary()
        if options.json:
            row = {"sender": who, "api": api, "direction": "in" if is_incoming else "out", **summary}
            print(msgspec.json.encode(row).decode())
        times = ["-" if summary[each] is None else summary[each] for each in ("median_ms", "p99_ms", "max_ms")]
        errors = [*counts.errors.most_common(), ("without response", counts.unanswered)]
        text = ", ".join(f"{count} {name}" for name, count in errors if count)
        rows.append((f"{who} {'→' if is_incoming else '←'} {api}", counts.requests, *times, text))
    if not options.json:
        print(table(rows, right=range(1, 5)))
    return DONE
