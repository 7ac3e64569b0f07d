"""`pykraft --print-completion SHELL`: a script with which a shell completes commands, options and paths."""

import argparse
from collections.abc import Iterator
from pathlib import Path

lazy import shtab

from pykraft.cli.log.common import log_path
from pykraft.cli.shared.common import Parser
from pykraft.errors import require_extra


def completion_script(parser: argparse.ArgumentParser, shell: str) -> str:
    """Return the script for a shell, given a parser with all commands. Raises MissingExtraError without shtab."""
    require_extra("shtab", "completion", "--print-completion")
    load_all(parser)
    for command in (parser, *subparsers(parser)):
        for argument in command._actions:
            if argument.type in (Path, log_path):
                argument.complete = (  # type: ignore[attr-defined]  # shtab's attribute
                    shtab.DIRECTORY if argument.metavar == "DIR" else shtab.FILE
                )
    return shtab.complete(parser, shell)


def load_all(parser: argparse.ArgumentParser) -> None:
    """Load the arguments of every subcommand; normally only the subcommand that is run is loaded."""
    for each in subparsers(parser):
        if isinstance(each, Parser):
            each.load()


def subparsers(parser: argparse.ArgumentParser) -> Iterator[argparse.ArgumentParser]:
    """Yield all commands below a parser, each before its subcommands."""
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for each in action.choices.values():
                yield each
                yield from subparsers(each)
