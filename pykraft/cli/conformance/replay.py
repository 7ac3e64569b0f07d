"""`pykraft conformance replay`: sends the recorded requests of a case again."""

import argparse
from pathlib import Path
from typing import Final

import msgspec

from pykraft.cli.shared.common import (
    CANNOT_RUN,
    CHECK_FAILED,
    DONE,
    client_security,
    command_config_option,
    in_trio,
    json_option,
)
from pykraft.common.wording import some_lines
from pykraft.conformance.replay import replay_case
from pykraft.conformance.report import load

DIFFERENCES_MAX: Final = 10
"""The most differences printed for one response."""


def add_replay(parser: argparse.ArgumentParser) -> None:
    """Add the arguments of `replay`."""
    parser.description = (
        "Send the recorded requests of a controller case again, and print where the responses differ from those in the"
        " report."
    )
    parser.epilog = "example: pykraft conformance replay report.json --case C-REG-07\n"
    parser.epilog += "Exit code: 0 when no response differs, 1 when one does, 2 when the whole case was not replayed."
    parser.add_argument("report", type=Path, metavar="REPORT", help="a file from --report or --json; may be .gz")
    parser.add_argument("--case", required=True, metavar="CASE", help="the id of the case, such as C-REG-07")
    parser.add_argument("--to", metavar="HOST:PORT", help="the controller to send to (default: the one in the report)")
    parser.add_argument(
        "--allow-brokers",
        action="store_true",
        help="register the case's brokers although the cluster has running brokers; a partition that another client"
        " creates during the replay may then never get a leader",
    )
    command_config_option(parser)
    json_option(parser, "print one JSON object for each response")
    parser.set_defaults(func=in_trio(_replay))


async def _replay(options: argparse.Namespace) -> int:
    all_differences: list[str] = []

    def show(request: str, differences: list[str]) -> None:
        all_differences.extend(differences)
        if options.json:
            print(msgspec.json.encode({"request": request, "differences": differences}).decode(), flush=True)
        else:
            outcome = "different response" if differences else "as before"
            print("\n  ".join([f"{request}: {outcome}", *some_lines(differences, DIFFERENCES_MAX)]), flush=True)

    report, security = load(options.report), client_security(options)
    is_whole = await replay_case(report, options.case, show, options.to, security, allows_brokers=options.allow_brokers)
    if all_differences:
        return CHECK_FAILED
    return DONE if is_whole else CANNOT_RUN
