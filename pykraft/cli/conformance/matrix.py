"""`pykraft conformance matrix`: compares several reports."""

import argparse
from pathlib import Path

import msgspec

from pykraft.cli.shared.common import DONE, UsageError, json_option
from pykraft.conformance import reference
from pykraft.conformance.catalog import all_groups
from pykraft.conformance.matrix import Matrix
from pykraft.conformance.pages import write_pages
from pykraft.conformance.report import load


def add_matrix(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `matrix`."""
    parser.description = (
        "Compare the reports of several controllers or brokers in a Markdown table, which lists the cases that did not"
        " pass everywhere. Each column is named after its report's file."
    )
    parser.epilog = "example: pykraft conformance matrix mine.json --against kafka-3.9.1 --html pages"
    option = parser.add_argument
    option("reports", nargs="+", type=Path, metavar="REPORT", help="a file from --report or --json; may be .gz")
    option(
        "--against",
        action="append",
        default=[],
        choices=[*reference.names(), reference.ALL],
        metavar="NAME",
        help="add a column with the results of an Apache Kafka release, which come with pykraft: %(choices)s;"
        " can be repeated",
    )
    option("--html", type=Path, metavar="DIR", help="write HTML pages instead, with all requests and responses")
    json_option(parser, "print one JSON object for each case, with its verdict in each report")
    parser.set_defaults(func=_print_matrix)


def _print_matrix(options: argparse.Namespace) -> int:
    reports = {path.name.removesuffix(".gz").removesuffix(".json"): load(path) for path in options.reports}
    if len(reports) < len(options.reports):
        raise UsageError("two reports have the same file name, which names their column: rename one")
    added = reference.comparable(options.against, reports.values())
    if taken := sorted(reports.keys() & added.keys()):
        raise UsageError(f"{taken[0]} names both a report's file and a column of --against: rename the file")
    matrix = Matrix(reports | added, all_groups(), added)
    if options.html is not None:
        write_pages(matrix, options.html)
    if options.json:
        for row in matrix.verdicts():
            print(msgspec.json.encode(row).decode())
    else:
        print(matrix.markdown().rstrip() if options.html is None else options.html / "index.html")
    return DONE
