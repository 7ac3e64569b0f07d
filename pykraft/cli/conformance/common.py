"""The arguments that the conformance suites share."""

import argparse
import math
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

import trio

from pykraft.cli.shared import argument_types
from pykraft.cli.shared.colour import Painter
from pykraft.cli.shared.common import CANNOT_RUN, UsageError, in_trio, json_option
from pykraft.cli.shared.termination import ending_on_request
from pykraft.conformance.case import Group, Option
from pykraft.conformance.known import KnownFailures
from pykraft.conformance.runner import Selection, Target
from pykraft.conformance.suite import Output
from pykraft.conformance.terminal import Line
from pykraft.core.controller.releases import Release

EXIT_CODES: Final = (
    "Exit code: 0 without a failure, 1 with one, 2 when the tests could not run or were interrupted, or all, or all of"
    " one --case, were skipped."
)


def add_run_options(parser: argparse.ArgumentParser, group: str, timeout_s: float, quiet_s: float) -> None:
    """Add the arguments that the conformance suites share.

    `group` is the case group that the help uses as an example. `timeout_s` and `quiet_s` are the defaults of --timeout
    and --quiet-period.
    """
    option = parser.add_argument
    option(
        "--case",
        action="append",
        default=[],
        metavar="CASE",
        help=f"run only this case, such as {group}-07, or group, such as {group}; can be repeated",
    )
    option("--skip", action="append", default=[], metavar="CASE", help="skip this case or group; can be repeated")
    option(
        "--release",
        metavar="RELEASE",
        help="the Kafka release to match exactly, such as 3.9; adds the cases of level KAFKA",
    )
    option(
        "--strict",
        action="store_true",
        help="fail instead of warning if a SHOULD case fails, or a known failure passes",
    )
    option(
        "--timeout",
        type=seconds,
        default=timeout_s,
        metavar="SECONDS",
        help="response timeout: the longest wait for an expected message (default: %(default)g)",
    )
    option(
        "--quiet-period",
        type=seconds,
        default=quiet_s,
        metavar="SECONDS",
        help="how long a case waits to confirm that nothing is sent (default: %(default)g)",
    )
    add_report_options(
        parser,
        "file with the ids of expected failures, one per line; a listed case that passes gets a warning, and fails"
        " the run with --strict. Without the file, an Apache Kafka target uses a built-in list, whose cases"
        " may also pass",
        "also print passed and skipped cases, and every failure with its requests and responses",
    )


def add_report_options(parser: argparse.ArgumentParser, known_help: str, verbose_help: str) -> None:
    """Add the options for reports, verbosity and known failures."""
    option = parser.add_argument
    option("--known-failures", type=Path, metavar="FILE", help=known_help)
    option("--rewrite-known", action="store_true", help="write the failures of this run to --known-failures")
    option("-v", "--verbose", action="store_true", help=verbose_help)
    option("--report", type=Path, metavar="FILE", help="write the JSON report, for the commands matrix and replay")
    option("--junit-xml", type=Path, metavar="FILE", help="write a JUnit XML report, for CI systems")
    json_option(parser, "print the report as one JSON object; all other output goes to stderr")


def seconds(text: str) -> float:
    """Parse a duration argument."""
    if not 0 <= (value := argument_types.seconds(text)) < math.inf:
        raise argparse.ArgumentTypeError(f"{text!r} is not a number of seconds from 0, such as 2.5")
    return value


def selection[T: Target](options: argparse.Namespace, groups: Sequence[Group[T]]) -> Selection:
    """Return the selected cases. Raises SelectionError and UnknownMetadataVersionError."""
    selected = Selection(
        run=options.case,
        skip=options.skip,
        release=None if options.release is None else Release.from_text(options.release),
        strict=options.strict,
        allowed=[each for each in Option if getattr(options, each.name.lower(), None)],
    )
    selected.require(groups)
    return selected


def output(options: argparse.Namespace) -> Output:
    """Build the output settings from the options.

    The known-failures file is read now, so that a bad file raises before the target is contacted.
    """
    if options.rewrite_known and options.known_failures is None:
        raise UsageError("--rewrite-known needs --known-failures FILE")
    if options.known_failures is not None:
        KnownFailures.of_file(options.known_failures, rewrite=options.rewrite_known, warn=False)  # The run warns.
    return Output(
        verbose=options.verbose,
        json=options.json,
        junit_xml=options.junit_xml,
        report=options.report,
        known_failures=options.known_failures,
        rewrite_known=options.rewrite_known,
        show=_paint,
    )


@contextmanager
def reporting(kind: str, results: Output, request_end: Callable[[], object]) -> Iterator[None]:
    """Show the progress of the suite for a `kind` of target, and call `request_end` at Ctrl-C or SIGTERM.

    A run that ends for that reason before it has a report of its own gets one that says so.
    """
    is_requested = False

    def note_request() -> None:
        nonlocal is_requested
        is_requested = True
        request_end()

    with ending_on_request(note_request), results.status.kept_current():
        try:
            yield
        finally:
            if is_requested and not results.is_written:
                results.write_unbegun(kind)


def interruptible(
    kind: str, test: Callable[[argparse.Namespace, Output], Awaitable[int]]
) -> Callable[[argparse.Namespace], int]:
    """Return a command that runs `test` in trio. Ctrl-C or SIGTERM cancels it, so that its cases clean up."""

    async def run(options: argparse.Namespace) -> int:
        results, scope = output(options), trio.CancelScope()
        with reporting(kind, results, partial(trio.lowlevel.current_trio_token().run_sync_soon, scope.cancel)), scope:
            return await test(options, results)
        return CANNOT_RUN

    return in_trio(run)


def _paint(lines: Iterable[Line]) -> None:
    painter = Painter()
    for line in lines:
        painter.line(*line)


def given(options: argparse.Namespace, *flags: str) -> list[str]:
    """Convert the `flags` that are set back into command-line arguments, to build a command that repeats the run."""
    values = {flag: _value(options, flag) for flag in flags}
    arguments: list[str] = []
    for flag, value in values.items():
        if value is not None:
            arguments += flag, ",".join(value) if isinstance(value, list) else str(value)
    return arguments


def changed(options: argparse.Namespace, defaults: Mapping[str, float]) -> list[str]:
    """Convert the flags whose values differ from their `defaults` back into command-line arguments."""
    return given(options, *(flag for flag, default in defaults.items() if _value(options, flag) != default))


def _value(options: argparse.Namespace, flag: str) -> object:
    return getattr(options, flag.removeprefix("--").replace("-", "_"))
