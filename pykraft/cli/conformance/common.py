"""Shared by the commands that judge: which cases run, and what becomes of their results."""

from __future__ import annotations

import argparse
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from pykraft.cli.common import UsageError, json_option

if TYPE_CHECKING:
    from pykraft.conformance.case import Group
    from pykraft.conformance.judge import Output
    from pykraft.conformance.runner import Choice

EXIT_CODES = "Exit code: 0 when no case failed, 1 when one did, 2 when it could not be judged."


def run_options(parser: argparse.ArgumentParser, patience_s: float, silence_s: float) -> None:
    """The options that all judging commands have, with the defaults of two of them."""
    option = parser.add_argument
    option("--run", action="append", default=[], metavar="CASE",
           help="only this case, such as C-REG-07, or group, such as C-REG; can be repeated")  # fmt: skip
    option("--skip", action="append", default=[], metavar="CASE", help="not this case or group; can be repeated")
    option("--like-kafka", metavar="RELEASE", help="it has to be like this release of Apache Kafka, such as 3.9")
    option("--strict", action="store_true", help="a missed SHOULD is a failure, not a warning")
    option("--patience", type=float, default=patience_s, metavar="S",
           help="within this time comes what must (default: %(default)g)")  # fmt: skip
    option("--silence", type=float, default=silence_s, metavar="S",
           help="nothing came if it did not within this time (default: %(default)g)")  # fmt: skip
    option("--known-failures", type=Path, metavar="FILE",
           help="ids of cases that are expected to fail; one that passes is a failure. Default: those of Apache"
           " Kafka if it looks like one of its releases, where one that passes is fine")  # fmt: skip
    option("--rewrite-known", action="store_true", help="write the failures of this run to --known-failures")
    option("-v", "--verbose", action="store_true", help="print cases that passed or were skipped, too")
    option("--report", type=Path, metavar="FILE", help="write what --json prints, for `pykraft conformance matrix`")
    option("--junit-xml", type=Path, metavar="FILE", help="write a report for CI systems")
    json_option(parser, "print the report as one JSON object; all else goes to stderr")


def chosen(options: argparse.Namespace, groups: Sequence[Group[Any]]) -> Choice:
    """The cases that the options ask for. Raises ChoiceError, UsageError and UnknownMetadataVersionError."""
    from pykraft.conformance.case import Option
    from pykraft.conformance.runner import Choice
    from pykraft.controller.releases import Release

    if options.rewrite_known and options.known_failures is None:
        raise UsageError("--rewrite-known needs --known-failures FILE")
    choice = Choice(
        run=options.run,
        skip=options.skip,
        like_kafka=None if options.like_kafka is None else Release.from_text(options.like_kafka),
        strict=options.strict,
        allowed=[each for each in Option if getattr(options, each.name.lower(), None)],
    )
    choice.require(groups)
    return choice


def output(options: argparse.Namespace) -> Output:
    """What becomes of the results."""
    from pykraft.conformance.judge import Output

    return Output(
        verbose=options.verbose, json=options.json, junit_xml=options.junit_xml, report=options.report,
        known_failures=options.known_failures, rewrite_known=options.rewrite_known,
    )  # fmt: skip
