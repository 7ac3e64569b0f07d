"""The command `pykraft`: finds the subcommand and imports its module only.

Exit code: 0 success, 1 the check failed, 2 wrong arguments or an error.
"""

from __future__ import annotations

import argparse
import sys
from collections.abc import Collection, Sequence
from importlib import import_module
from typing import Any, Final

from pykraft import __version__
from pykraft.cli.common import Parser, run
from pykraft.errors import MissingExtraError

COMMANDS: Final = {
    "conformance": "judge a controller or a broker of any make",
    "controller": "run a KRaft controller",
    "faults": "change the fault rules of a running controller, and see what it was asked",
    "lab": "run real Kafka clusters on this machine, and a whole migration",
    "journal": "print, count and compare what was said to and by a controller",
    "log": "print, check, compare, edit, export and serve a recorded metadata log",
    "migration": "conduct a migration from ZooKeeper and the way back, or check it at every stage",
    "outgrow": "hand a running cluster over to Apache Kafka's controllers",
    "protocol": "decode and encode Kafka's messages, records and frames",
    "record": "write a journal of what brokers and any controller say, as a proxy between them",
    "scenario": "play what goes wrong when clusters migrate, and how it ends well",
    "simulate": "play quorums of controllers under faults, on a virtual clock",
    "zk": "print the contents of ZooKeeper, or how they differ from the metadata log",
}
"""Each is a module of pykraft.cli with `add_arguments(parser)`, which sets `func`: from options to an exit code."""

CLUSTER_ID: Final = "--cluster-id"
"""Takes the next word as it is. An id can begin with `-`, and argparse would take it for another option."""

SHELLS: Final = ("bash", "zsh", "tcsh", "fish")


class _PrintCompletion(argparse.Action):
    def __call__(self, parser: argparse.ArgumentParser, namespace: object, shell: Any, option: object = None) -> None:
        from pykraft.cli.completion import completion_script  # needs every command

        try:
            print(completion_script(make_parser(COMMANDS), shell))
        except MissingExtraError as error:
            parser.error(str(error))
        parser.exit()


def make_parser(commands: Collection[str]) -> argparse.ArgumentParser:
    """The parser of `pykraft` with these commands; without any it lists all, but none has arguments."""
    parser = Parser(
        prog="pykraft",
        description="A KRaft controller you can start in a test, and tools for metadata logs and migrations.",
        epilog="example: pykraft controller --listen 127.0.0.1:9093 --data ./pykraft-data\n"
        "Exit code: 0 success, 1 the check failed, 2 wrong arguments or an error.",
    )
    parser.add_argument("--version", action="version", version=f"pykraft {__version__}")
    parser.add_argument(
        "--print-completion", action=_PrintCompletion, choices=SHELLS, metavar="SHELL",
        help=f"print the completion script for {', '.join(SHELLS)}; bash loads it from"
        " ~/.local/share/bash-completion/completions/pykraft",
    )  # fmt: skip
    subparsers = parser.add_subparsers(title="commands", metavar="COMMAND", required=True)
    for name in commands or COMMANDS:
        subparser = subparsers.add_parser(name, help=COMMANDS[name])
        if commands:
            import_module(f"pykraft.cli.{name}").add_arguments(subparser)
    return parser


def parse(given: Sequence[str]) -> argparse.Namespace:
    """The options of a command line, with `func`. Ends the process when they are wrong."""
    words = list(given)
    if CLUSTER_ID in words[:-1]:
        at = words.index(CLUSTER_ID)
        words[at : at + 2] = [f"{CLUSTER_ID}={words[at + 1]}"]
    return make_parser([name for name in given[:1] if name in COMMANDS]).parse_args(words)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command; its exit code."""
    given = list(sys.argv[1:] if arguments is None else arguments)
    chosen = next((word for word in given if not word.startswith("-")), "")

    def command() -> int:
        options = parse(given)
        code: int = options.func(options)
        return code

    return run(chosen, command)
