"""`pykraft journal diff`: compares the requests and responses in two journals."""

import argparse

import msgspec

from pykraft.cli.journal.common import (
    filter_options,
    ignore_option,
    journal_argument,
    print_fields,
    requests,
    search_of,
    shortened,
)
from pykraft.cli.shared.common import CHECK_FAILED, DONE, UsageError, json_option
from pykraft.journal.compare import Difference, compare, differences, summarize


def add_diff(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `pykraft journal diff`."""
    parser.description = (
        "Compare each broker's requests and responses in two journals. Order and repetitions are ignored, and so are"
        " values that differ in every run: random ids, epochs, offsets, times, addresses and records."
    )
    parser.epilog = (
        "example: pykraft journal diff --api BrokerRegistration kafka.journal pykraft.journal\n"
        "Exit code: 0 equal, 1 different, 2 error, a filter matches nothing, or entries are missing."
    )
    journal_argument(parser, "first")
    journal_argument(parser, "second")
    filter_options(parser)
    ignore_option(parser)
    json_option(parser, "print one JSON object for each difference")
    parser.set_defaults(func=run_diff)


def run_diff(options: argparse.Namespace) -> int:
    """Print the differences between two journals."""
    names = [str(options.first), str(options.second)]
    search = search_of(options)
    runs = [summarize(requests(path, search), options.ignore) for path in (options.first, options.second)]
    code = DONE
    for difference in compare(*runs):
        code = CHECK_FAILED
        if options.json:
            found = difference._asdict()
            found["only_in"] = None if difference.only_in is None else names[difference.only_in]
            print(msgspec.json.encode(found).decode())
        else:
            _print(difference, names)
    if code == DONE:
        search.require_proof("cannot tell whether the journals are equal")
        if not any(runs):
            raise UsageError("nothing was compared: no selected request has a recorded response")
    return code


def _print(difference: Difference, names: list[str]) -> None:
    sender, is_incoming, api, version, request, only_in, responses = difference
    print(f"{sender} {'→' if is_incoming else '←'} {api} v{version} {shortened(request)}")
    if only_in is not None:
        print(f"  only in {names[only_in]}")
    elif len(responses[0]) == len(responses[1]) == 1:
        print_fields(list(differences(responses[0][0], responses[1][0])))
    else:
        for name, only in zip(names, responses, strict=True):
            for each in only:
                print(f"  only in {name}: {shortened(each)}")
