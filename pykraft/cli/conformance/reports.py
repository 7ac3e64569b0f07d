"""`pykraft conformance matrix` and `replay`: what becomes of reports."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Final

from pykraft.cli.common import (
    CHECK_SAYS_NO,
    DONE,
    UsageError,
    client_security,
    command_config_option,
    in_trio,
    json_option,
)

SHOWN_MAX: Final = 10
"""Fields of one answer."""


def add_matrix(parser: argparse.ArgumentParser) -> None:
    """Arguments of `matrix`."""
    parser.description = (
        "Print the reports of several controllers or brokers as one table in Markdown, with what did not pass. A column"
        " has the name of its file."
    )
    parser.epilog = "example: pykraft conformance matrix kafka-3.9.json mine.json --html pages"
    parser.add_argument("reports", nargs="+", type=Path, metavar="REPORT", help="a file of --report or --json")
    parser.add_argument(
        "--html", type=Path, metavar="DIR", help="write static pages instead, with everything that was said"
    )
    parser.set_defaults(func=show_matrix)


def show_matrix(options: argparse.Namespace) -> int:
    """Print the table, or write the pages."""
    from pykraft.conformance.matrix import Matrix
    from pykraft.conformance.pages import write_pages
    from pykraft.conformance.report import load

    reports = {path.name.removesuffix(".gz").removesuffix(".json"): load(path) for path in options.reports}
    if len(reports) < len(options.reports):
        raise UsageError("two reports have the same name: rename one, as the names are those of the columns")
    matrix = Matrix(reports)
    if options.html is None:
        print(matrix.markdown(), end="")
    else:
        write_pages(matrix, options.html)
        print(options.html / "index.html")
    return DONE


def add_replay(parser: argparse.ArgumentParser) -> None:
    """Arguments of `replay`."""
    parser.description = (
        "Send again what was sent to a controller in a case, and print where its answers differ from those in the"
        " report. Exit code: 0 when none does, 1 when one does."
    )
    parser.epilog = "example: pykraft conformance replay report.json --case C-REG-07"
    parser.add_argument("report", type=Path, metavar="REPORT", help="a file of --report or --json")
    parser.add_argument("--case", required=True, metavar="ID", help="such as C-REG-07")
    parser.add_argument("--to", metavar="HOST:PORT", help="another controller (default: that of the report)")
    command_config_option(parser)
    json_option(parser, "print a JSON object for each answer")
    parser.set_defaults(func=in_trio(replay_case))


async def replay_case(options: argparse.Namespace) -> int:
    """1 when an answer differs."""
    import msgspec

    from pykraft.conformance.controller.target import Controller, Settings
    from pykraft.conformance.replay import CaseReplay
    from pykraft.conformance.report import load
    from pykraft.journal.replay import Substitutes

    report = load(options.report)
    if report.target.kind != "controller":
        raise UsageError("a broker asks by itself: judge it again instead, with --run")
    result = next((each for each in report.cases if each.id == options.case.upper()), None)
    if result is None or not result.wire:
        raise UsageError(f"{options.report} has nothing that was said in {options.case}")
    answers: list[list[str]] = []

    def show(what: str, differences: list[str]) -> None:
        answers.append(differences)
        if options.json:
            print(msgspec.json.encode({"request": what, "differences": differences}).decode(), flush=True)
        else:
            outcome = "answered differently" if differences else "as before"
            more = [f"and {len(differences) - SHOWN_MAX} more"] * (len(differences) > SHOWN_MAX)
            print("\n  ".join([f"{what}: {outcome}", *differences[:SHOWN_MAX], *more]), flush=True)

    settings = Settings([options.to or report.target.address], security=client_security(options))
    target = await Controller.find(settings)
    substitutes = Substitutes((await target.facts()).cluster_id, report.target.cluster_id)
    await CaseReplay(target.address, substitutes, settings.patience_s, show, settings.security).run(result.wire)
    return CHECK_SAYS_NO if any(answers) else DONE
