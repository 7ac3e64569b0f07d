"""`pykraft conformance list`: prints the test cases."""

import argparse

import msgspec

from pykraft.cli.shared.common import DONE, json_option
from pykraft.conformance.catalog import all_groups


def add_list(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `list`."""
    parser.description = (
        "Print the id, level and title of every test case. Levels: MUST (a failure breaks brokers or clients, or loses"
        " data), SHOULD (a warning unless --strict), KAFKA (the exact behaviour of one release; needs --release)."
    )
    parser.epilog = "example: pykraft conformance list"
    json_option(
        parser, "print one JSON object for each case, with its rule, source, releases, and needed APIs and flags"
    )
    parser.set_defaults(func=_print_cases)


def _print_cases(options: argparse.Namespace) -> int:
    for case in (case for group in all_groups() for case in group):
        facts = {"id": case.id, "level": case.level, "title": case.title, "source": case.source}
        more = {
            "rule": case.rule,
            "since": str(case.since),
            "until": case.until and str(case.until),
            "apis": [str(each) for each in case.apis],
            "option": case.needs,
            "options": case.options,
        }
        print(
            msgspec.json.encode(facts | more).decode() if options.json else f"{case.id:<9} {case.level:<6} {case.title}"
        )
    return DONE
