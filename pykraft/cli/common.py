"""Shared by the commands: how they run and end, their help, and reading a server.properties."""

from __future__ import annotations

import argparse
import io
import logging
import os
import sys
from collections.abc import Awaitable, Callable, Container, Iterable, Mapping, Sequence
from importlib import import_module
from itertools import zip_longest
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from pykraft.address import AddressError, HostPort
from pykraft.errors import PykraftError, is_expected, root_causes

if TYPE_CHECKING:
    from pykraft.security.client import ClientSecurity

DONE: Final = 0
CHECK_SAYS_NO: Final = 1
CANNOT_RUN: Final = 2

LEVELS: Final = ("DEBUG", "INFO", "WARNING", "ERROR")
"""What PYKRAFT_LOG can be."""


class UsageError(PykraftError):
    """Arguments that do not work; the message names some that do."""


def run(name: str, command: Callable[[], int]) -> int:
    """Run a command; its exit code. An expected error is printed in one line; a closed pipe ends it silently."""
    _open_closed_streams()
    if isinstance(sys.stdout, io.TextIOWrapper):
        # Kafka's names are UTF-8 in every locale, and a file name can be any bytes.
        sys.stdout.reconfigure(encoding="utf-8", errors="backslashreplace")
    try:
        code = command()
        sys.stdout.flush()
    except BrokenPipeError:
        # Python flushes stdout again when it exits.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        return DONE
    except (Exception, KeyboardInterrupt, BaseExceptionGroup) as error:
        causes = root_causes(error)
        if any(isinstance(cause, KeyboardInterrupt) for cause in causes):
            return CANNOT_RUN
        if not all(map(is_expected, causes)):
            raise
        for cause in causes:
            say(f"pykraft {name}: {' '.join(str(cause).splitlines())}")
        return CANNOT_RUN
    return code


def _open_closed_streams() -> None:
    """Give a command that was started without stdin, stdout or stderr an empty one, before a file takes its place."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            os.open(os.devnull, os.O_RDWR)  # the lowest number that is free
            setattr(sys, name, open(number, "r" if name == "stdin" else "w", closefd=False))  # noqa: SIM115 - stays


def set_up_logging() -> None:
    """Log to stderr, from the level of PYKRAFT_LOG on, unless the program that called `main` has set up logging.

    Raises UsageError.
    """
    from pykraft.server.events import LogHandler

    level = os.environ.get("PYKRAFT_LOG", "INFO")
    if level.upper() not in LEVELS:
        raise UsageError(f"PYKRAFT_LOG={level}: use one of {', '.join(LEVELS)}")
    if not logging.getLogger().handlers:
        stream = open(sys.stderr.fileno(), "wb", buffering=0, closefd=False)  # noqa: SIM115 - open until the end
        logging.basicConfig(handlers=[LogHandler(stream)], level=level.upper())


class HelpFormatter(argparse.HelpFormatter):
    """Wraps each line of a text by itself, but no example and no indented line, so that they can be copied."""

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        fill = super()._fill_text
        lines = text.splitlines()
        return "\n".join(line if line.startswith(("example", " ")) else fill(line, width, indent) for line in lines)


class Parser(argparse.ArgumentParser):
    """The parser of every command. Formats help with `HelpFormatter` and resolves abbreviations as `alias` promises."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        self.formatter_class = HelpFormatter

    def _get_option_tuples(self, option_string: str) -> Any:
        matches = super()._get_option_tuples(option_string)
        renamed = {action for flag, action in self._option_string_actions.items() if flag not in action.option_strings}
        older = [match for match in matches if match[0] not in renamed or match[1] not in match[0].option_strings]
        return list({match[0]: match for match in older or matches}.values())


def alias(parser: argparse.ArgumentParser, flag: str, *old_spellings: str) -> None:
    """Accept earlier spellings of `flag`, which the parser already has. Help and completion show only `flag`.

    An abbreviation that matches both `flag` and another flag of the command keeps meaning the other flag, so renaming
    a flag breaks no command line. If a new flag makes an abbreviation ambiguous, list the abbreviation here.
    """
    actions = parser._option_string_actions
    actions.update(dict.fromkeys(old_spellings, actions[flag]))


class LateParser(Parser):
    """The parser of a subcommand, which gets its arguments from its module when it is first asked to parse."""

    source: tuple[str, str] | None = None
    """The module and the name of its function that adds the arguments, until they are added."""

    def load(self) -> None:
        """Import the module and add the arguments, unless that was done."""
        if self.source is not None:
            (module, function), self.source = self.source, None
            getattr(import_module(f"pykraft.cli.{module}"), function)(self)

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        self.load()
        return super().parse_known_args(args, namespace)


def add_subcommands(parser: argparse.ArgumentParser, subcommands: Mapping[str, tuple[str, str]]) -> None:
    """Subcommands by name, each with its module in pykraft.cli, which has `add_NAME(parser)`, and what it does."""
    actions = parser.add_subparsers(
        dest="action", required=True, metavar="|".join(subcommands), parser_class=LateParser
    )
    for name, (module, summary) in subcommands.items():
        subparser = actions.add_parser(name, help=summary, description=f"{summary[0].upper()}{summary[1:]}.")
        subparser.source = module, f"add_{name}"


def in_trio(command: Callable[[argparse.Namespace], Awaitable[int]]) -> Callable[[argparse.Namespace], int]:
    """The `func` of an asynchronous command."""

    def run_it(options: argparse.Namespace) -> int:
        import trio

        return trio.run(command, options)

    return run_it


def say(text: str) -> None:
    """Print a line on stderr."""
    print(text, file=sys.stderr, flush=True)


def table(rows: Iterable[Sequence[object]], *, right: Container[int] = ()) -> str:
    """Return the rows as lines of columns, two spaces apart. `right` has the indexes of the right-aligned columns."""
    cells = [[str(cell) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip_longest(*cells, fillvalue="")]
    return "\n".join(
        "  ".join(f"{cell:{'>' if at in right else '<'}{widths[at]}}" for at, cell in enumerate(row)).rstrip()
        for row in cells
    )


def json_option(parser: argparse.ArgumentParser, help_: str = "print one JSON object") -> None:
    """--json."""
    parser.add_argument("--json", action="store_true", help=help_)


def command_config_option(parser: argparse.ArgumentParser) -> None:
    """--command-config."""
    parser.add_argument(
        "--command-config", type=Path, metavar="FILE",
        help="Kafka's settings for clients, for listeners with TLS or SASL: security.protocol, ssl.…, sasl.…",
    )  # fmt: skip


def client_security(options: argparse.Namespace) -> ClientSecurity | None:
    """What --command-config says; None for PLAINTEXT. Raises UsageError, SecurityError."""
    if options.command_config is None:
        return None
    from pykraft.security.client import ClientSecurity

    return ClientSecurity.of_client(load_properties(options.command_config))


def host_port(text: str) -> HostPort:
    """An argument HOST:PORT; an IPv6 address may be in brackets."""
    try:
        return HostPort.parse(text)
    except AddressError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def load_properties(path: Path) -> dict[str, str]:
    """A server.properties; UsageError."""
    from javaproperties import InvalidUEscapeError, load

    try:
        with path.open("rb") as file:
            return dict(load(file))
    except (OSError, InvalidUEscapeError) as error:
        raise UsageError(f"{path} cannot be read: {error}") from error
