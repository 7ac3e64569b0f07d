"""`pykraft journal diff`."""

from __future__ import annotations

import argparse
from collections.abc import Iterator
from typing import Any, Final

import msgspec

from pykraft.cli.common import CHECK_SAYS_NO, DONE, json_option
from pykraft.cli.journal.common import filter_options, ignore_option, journal_argument, requests, shortened
from pykraft.journal.compare import Difference, compare, differences, summarize

SHOWN_MAX: Final = 10
"""Fields of one answer."""


def add_diff(parser: argparse.ArgumentParser) -> None:
    """Arguments of `diff`."""
    parser.description = (
        "Compare two runs by what each broker asked and how it was answered. How often and in which order does not"
        " count, nor what differs in each run: ids that are drawn, epochs, offsets, times, addresses, records."
    )
    parser.epilog = (
        "example: pykraft journal diff --api BrokerRegistration kafka.journal pykraft.journal\n"
        "Exit code: 0 no difference, 1 there are some, 2 error."
    )
    journal_argument(parser, "first")
    journal_argument(parser, "second")
    filter_options(parser)
    ignore_option(parser)
    json_option(parser, "print one JSON object for each difference")
    parser.set_defaults(func=run_diff)


def run_diff(options: argparse.Namespace) -> int:
    """0 when nothing differs."""
    names = [str(options.first), str(options.second)]
    runs = [summarize(requests(path, options), options.ignore) for path in (options.first, options.second)]
    code = DONE
    for difference in compare(*runs):
        code = CHECK_SAYS_NO
        if options.json:
            found = difference._asdict()
            found["only_in"] = None if difference.only_in is None else names[difference.only_in]
            print(msgspec.json.encode(found).decode())
        else:
            print("\n".join(_lines(difference, names)))
    return code


def _lines(difference: Difference, names: list[str]) -> Iterator[str]:
    sender, is_incoming, api, version, request, only_in, answers = difference
    asked = f"{sender} {'→' if is_incoming else '←'} {api} v{version} {shortened(request)}"
    if only_in is not None:
        yield f"{asked}\n  only in {names[only_in]}"
        return
    yield asked
    if len(answers[0]) == len(answers[1]) == 1:
        found: list[Any] = list(differences(answers[0][0], answers[1][0]))
        yield from (f"  {each}" for each in found[:SHOWN_MAX])
        if len(found) > SHOWN_MAX:
            yield f"  and {len(found) - SHOWN_MAX} more"
        return
    for name, only in zip(names, answers, strict=True):
        yield from (f"  only in {name}: {shortened(each)}" for each in only)
