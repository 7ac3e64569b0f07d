"""`pykraft journal show`, `follow` and `stats`."""

from __future__ import annotations

import argparse
import sys
from collections import Counter
from dataclasses import dataclass, field
from typing import Any

import msgspec

from pykraft.cli.common import DONE, json_option
from pykraft.cli.journal.common import filter_options, journal_argument, requests
from pykraft.journal.request import Request
from pykraft.journal.text import as_json, one_line, sender
from pykraft.protocol.errors import ProtocolError


def add_show(parser: argparse.ArgumentParser) -> None:
    """Arguments of `show`."""
    parser.epilog = (
        "example: pykraft journal show --broker 2 --error any --from 2024-05-01T12:00:00Z controller.journal\n"
        "The arrow is → for a request to the controller and ← for one that it sends."
    )
    _arguments(parser)
    parser.set_defaults(func=run_show, follow=False)


def add_follow(parser: argparse.ArgumentParser) -> None:
    """Arguments of `follow`."""
    parser.epilog = "example: pykraft journal follow --api BrokerRegistration controller.journal"
    _arguments(parser)
    parser.set_defaults(func=run_show, follow=True)


def _arguments(parser: argparse.ArgumentParser) -> None:
    journal_argument(parser)
    filter_options(parser)
    json_option(parser, "print one JSON object for each request, with the decoded messages")


def run_show(options: argparse.Namespace) -> int:
    """Print the requests."""
    encode = msgspec.json.Encoder().encode
    for request in requests(options.file, options, follow=options.follow):
        print(encode(as_json(request)).decode() if options.json else one_line(request))
        if options.follow:
            sys.stdout.flush()
    return DONE


def add_stats(parser: argparse.ArgumentParser) -> None:
    """Arguments of `stats`."""
    parser.epilog = (
        "example: pykraft journal stats --from 2024-05-01T12:00:00Z controller.journal\n"
        "Times are rounded to two digits. A Fetch waits for new records, so its time says little."
    )
    journal_argument(parser)
    filter_options(parser)
    json_option(parser, "print one JSON object for each broker and API")
    parser.set_defaults(func=run_stats)


@dataclass
class _Tally:
    """What is counted of one API of one sender; times in ms, rounded, so that they take little room."""

    errors: Counter[str] = field(default_factory=Counter)
    times: Counter[float] = field(default_factory=Counter)
    requests: int = 0
    unanswered: int = 0
    bytes: int = 0

    def add(self, request: Request) -> None:
        self.requests += 1
        self.unanswered += request.answer is None
        self.bytes += len(request.sent.frame) + len(request.answer or b"")
        try:
            self.errors.update(request.errors)
        except ProtocolError:
            self.errors["undecodable"] += 1
        if request.answer is not None and request.duration_s is not None:
            self.times[float(f"{request.duration_s * 1000:.2g}")] += 1

    def quantile(self, share: float) -> float | None:
        """The time that this share of the requests does not exceed."""
        left = share * self.times.total()
        for time_ms, count in sorted(self.times.items()):
            left -= count
            if left <= 0:
                return time_ms
        return None

    def summary(self) -> dict[str, Any]:
        return {
            "requests": self.requests,
            "errors": dict(self.errors),
            "unanswered": self.unanswered,
            "bytes": self.bytes,
            "median_ms": self.quantile(0.5),
            "p99_ms": self.quantile(0.99),
            "max_ms": self.quantile(1.0),
        }


def run_stats(options: argparse.Namespace) -> int:
    """Print what was counted."""
    tallies: dict[tuple[str, str, bool], _Tally] = {}
    for request in requests(options.file, options):
        try:
            # Clients without a broker's id have a port of their own for each connection.
            who = sender(request) if request.broker is not None else request.sent.peer.rpartition(":")[0]
            key = who, request.api, request.sent.is_incoming
        except ProtocolError:
            key = request.sent.peer.rpartition(":")[0], "no request", request.sent.is_incoming
        tallies.setdefault(key, _Tally()).add(request)
    if not options.json:
        print(f"{'':36}{'requests':>9}{'median':>9}{'99 %':>9}{'longest':>9}  ms")
    for (who, api, is_incoming), tally in sorted(tallies.items()):
        found = tally.summary()
        if options.json:
            row = {"sender": who, "api": api, "direction": "in" if is_incoming else "out", **found}
            print(msgspec.json.encode(row).decode())
            continue
        times = "".join(
            f"{'-' if found[each] is None else found[each]:>9}" for each in ("median_ms", "p99_ms", "max_ms")
        )
        errors = ", ".join(f"{count} {name}" for name, count in tally.errors.most_common())
        unanswered = f"{tally.unanswered} without answer" if tally.unanswered else ""
        rest = ", ".join(filter(None, (errors, unanswered)))
        line = f"{who} {'→' if is_incoming else '←'} {api}"
        print(f"{line:36}{tally.requests:>9}{times}  {rest}".rstrip())
    return DONE
