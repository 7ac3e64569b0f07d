"""Lists the accepted abbreviations of each command-line flag.

If a new flag makes an abbreviation ambiguous, keep the abbreviation working with `pykraft.cli.common.alias`.
"""

from __future__ import annotations

import argparse

from tools.public_api import Listing, commands


def listing() -> Listing:
    found: Listing = {}
    for command in (name for name, details in commands.listing().items() if details.startswith("requires")):
        parser = commands.parser_of(command.split()[1:])
        for flag, action in parser._option_string_actions.items():
            prefixes = (flag[:end] for end in range(len("--x"), len(flag)))
            if working := [each for each in prefixes if _meanings(parser, each) == [action]]:
                found[f"{command} {flag}"] = " ".join(["accepts", *working])
    return found


def _meanings(parser: argparse.ArgumentParser, word: str) -> list[argparse.Action]:
    if word in parser._option_string_actions:
        return [parser._option_string_actions[word]]
    return [match[0] for match in parser._get_option_tuples(word)]
