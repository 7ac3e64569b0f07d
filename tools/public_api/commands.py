"""Lists pykraft's commands with their flags and positional arguments, by inspecting their argparse parsers."""

from __future__ import annotations

import argparse
from functools import cache
from unittest.mock import patch

from tools.public_api import Listing


class _Help(BaseException):
    """Raised in place of printing `--help`, to capture the argument parser."""


@cache
def listing() -> Listing:
    return _command([])


def parser_of(words: list[str]) -> argparse.ArgumentParser:
    """Return the parser of `pykraft WORDS`. It is captured from `--help`, because subcommands load lazily."""
    from pykraft.cli.main import main

    def print_help(parser: argparse.ArgumentParser, *_: object) -> None:
        raise _Help(parser)

    try:
        with patch.object(argparse.ArgumentParser, "print_help", print_help):
            main([*words, "--help"])
    except _Help as shown:
        parser: argparse.ArgumentParser = shown.args[0]
        return parser
    raise AssertionError(f"pykraft {' '.join(words)} --help prints no help")


def _command(words: list[str]) -> Listing:
    """List a command with the names of its required arguments, and each argument with its arity and choices."""
    command = " ".join(["pykraft", *words])
    parser = parser_of(words)
    found: Listing = {}
    required = []
    position = 0
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for name in action.choices:
                found |= _command([*words, name])
        elif action.dest != "help":
            position += not action.option_strings
            names = _spellings(parser, action) or [f"#{position}"]
            choices = "" if action.choices is None else f" of {'|'.join(map(str, action.choices))}"
            found |= {f"{command} {name}": f"takes {_arity(action)}{choices}" for name in names}
            if action.required and action.nargs not in ("*", argparse.REMAINDER):
                required.append("|".join(names))
    required += [
        "|".join(name for action in group._group_actions for name in _spellings(parser, action))
        for group in parser._mutually_exclusive_groups
        if group.required
    ]
    return found | {command: " ".join(["requires", *sorted(required)])}


def _spellings(parser: argparse.ArgumentParser, action: argparse.Action) -> list[str]:
    """Return the flags of an action, with the aliases that `--help` does not show."""
    return sorted(flag for flag, each in parser._option_string_actions.items() if each is action)


def _arity(action: argparse.Action) -> str:
    """Return how many values an argument takes as `MIN..MAX`, followed by `repeated` for an `append` action."""
    ranges = {None: "1..1", "?": "0..1", "*": "0..inf", "+": "1..inf", argparse.REMAINDER: "0..inf"}
    arity = f"{action.nargs}..{action.nargs}" if isinstance(action.nargs, int) else ranges[action.nargs]
    return arity + " repeated" * isinstance(action, argparse._AppendAction)
