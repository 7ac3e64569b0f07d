"""Shared by all commands: the parser, exit codes, error reporting, output and common flags.

Every command pays for the imports of this module, so those that only some commands need are inside the functions.
"""

import argparse
import logging
import os
import re
import sys
from collections.abc import Awaitable, Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from importlib import import_module
from itertools import zip_longest
from pathlib import Path
from typing import Any, Final, NoReturn

lazy import trio

from pykraft.cli.shared import usage_advice
from pykraft.cli.shared.termination import terminated_as_interrupted
from pykraft.common.address import AddressError, HostPort
from pykraft.common.terminal import GuardedBytes, guarded_output, one_line
from pykraft.config.kafka_config import KafkaConfig
from pykraft.errors import PykraftError, is_expected, root_causes
lazy from pykraft.security.client import ClientSecurity
lazy from pykraft.server.events import LogHandler

DONE: Final = 0
CHECK_FAILED: Final = 1
CANNOT_RUN: Final = 2

LEVELS: Final = ("DEBUG", "INFO", "WARNING", "ERROR")
"""The log levels that PYKRAFT_LOG accepts."""
ADDRESS_PREFIX: Final = re.compile(r"\w+://|\d+@")
"""Matches the `NAME://` or `ID@` before an address in `listeners` or `controller.quorum.voters`."""


class UsageError(PykraftError):
    """Invalid arguments. The message says which arguments would work."""


def run(name: str, command: Callable[[], int], describe: Callable[[BaseException], str] = str) -> int:
    """Run a command and return its exit code. An expected error is described in one line; a closed pipe is no error."""
    _open_closed_streams()
    with guarded_output(), _log_levels_restored():
        if name != "log":
            return _run(name, command, describe)
        with terminated_as_interrupted():  # Its private copies of logs hold secrets.
            return _run(name, command, describe)


def _run(name: str, command: Callable[[], int], describe: Callable[[BaseException], str]) -> int:
    try:
        code = command()
        sys.stdout.flush()
    except (Exception, KeyboardInterrupt, BaseExceptionGroup) as error:
        causes = root_causes(error)
        if any(isinstance(cause, KeyboardInterrupt) for cause in causes):
            return CANNOT_RUN
        if not all(map(is_expected, causes)):
            raise
        for cause in causes:
            say(f"pykraft {name}: {' '.join(describe(cause).splitlines())}")
        return CANNOT_RUN
    return code


@contextmanager
def _log_levels_restored() -> Iterator[None]:
    """Restore pykraft's log levels after the block, so that a command does not change them for `main`'s caller."""

    def loggers() -> list[logging.Logger]:
        known = logging.root.manager.loggerDict.copy().items()
        return [
            each for name, each in known if name.partition(".")[0] == "pykraft" and isinstance(each, logging.Logger)
        ]

    levels = {each: each.level for each in loggers()}
    try:
        yield
    finally:
        for each in loggers():
            if each.level != (level := levels.get(each, logging.NOTSET)):
                each.setLevel(level)


def _open_closed_streams() -> None:
    """Open /dev/null for a closed stdin, stdout or stderr, so that no later file gets that descriptor."""
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        if getattr(sys, name) is None:
            os.open(os.devnull, os.O_RDWR)  # the lowest number that is free
            setattr(sys, name, open(number, "r" if name == "stdin" else "w", closefd=False))  # noqa: SIM115 - open until the end


def set_up_logging() -> None:
    """Send log output to stderr at the level in PYKRAFT_LOG, unless logging is already configured.

    Raises UsageError for an unknown level.
    """
    level = os.environ.get("PYKRAFT_LOG", "INFO")
    if level.upper() not in LEVELS:
        raise UsageError(f"PYKRAFT_LOG={level}: use one of {', '.join(LEVELS)}")
    if not logging.getLogger().handlers:
        stream = open(sys.stderr.fileno(), "wb", buffering=0, closefd=False)  # noqa: SIM115 - open until the end
        logging.basicConfig(handlers=[LogHandler(GuardedBytes(stream))], level=level.upper())


class HelpFormatter(argparse.HelpFormatter):
    """Wraps help line by line, and leaves examples and indented lines intact so that they can be copied."""

    def _fill_text(self, text: str, width: int, indent: str) -> str:
        fill = super()._fill_text
        lines = text.splitlines()
        return "\n".join(line if line.startswith(("example", " ")) else fill(line, width, indent) for line in lines)


class Parser(argparse.ArgumentParser):
    """The parser of every command: lists subcommands when none is given, and suggests fixes for misspellings."""

    def __init__(self, **settings: Any) -> None:
        settings["color"] = False  # `guarded_output` would escape the colours.
        super().__init__(**settings)
        self.formatter_class = HelpFormatter
        self.source: str | None = None
        """The `module:function` in pykraft.cli that adds this parser's arguments; None once they are added."""
        self.words: Sequence[str] = ()
        """The part of the command line that this parser got."""
        self.values: list[tuple[argparse.Action, str]] = []
        """The parsed values as they were typed, each with its argparse action."""

    def load(self) -> None:
        """Add this subcommand's arguments on first use, by importing and calling the function that `source` names."""
        if self.source is not None:
            (module, function), self.source = self.source.split(":"), None
            getattr(import_module(f"pykraft.cli.{module}"), function)(self)

    def chosen(self) -> Parser:
        """Return the parser of the subcommand that was parsed; this parser if it has no subcommands."""
        for action, text in self.values:
            if isinstance(action, argparse._SubParsersAction):
                command: Parser = action.choices[text]
                return command.chosen()
        return self

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        self.load()
        self.words, self.values = sys.argv[1:] if args is None else args, []
        if self._subparsers is not None and not self.words:
            self.exit(CANNOT_RUN, self.format_help())
        options, unknown = super().parse_known_args(args, namespace)
        if unknown:  # Reported here, with the usage and the flags of the subcommand instead of those of `pykraft`.
            self.error(usage_advice.about_surplus(self, self.words, unknown))
        return options, unknown

    def error(self, message: str) -> NoReturn:
        """Print the usage, the error message and advice, and exit.

        If the command line has an unknown flag, report that flag instead of `message`.
        """
        raised = sys.exception()  # argparse passes on only the text of its ArgumentError.
        error = raised if isinstance(raised, argparse.ArgumentError) else argparse.ArgumentError(None, message)
        given = [action for action, _ in self.values]
        missing = [action for action in self._actions if action.required and action not in given]
        if unknown := usage_advice.unknown_options(self, self.words):
            error, missing = unknown, []
        self.print_usage(sys.stderr)
        self.exit(CANNOT_RUN, "".join(f"{line}\n" for line in usage_advice.error_lines(self, error, missing)))

    def _get_value(self, action: argparse.Action, arg_string: str) -> Any:
        self.values.append((action, arg_string))
        try:
            return super()._get_value(action, arg_string)
        except argparse.ArgumentError as error:
            raise usage_advice.invalid_value(action, arg_string, error) from None

    def _check_value(self, action: argparse.Action, value: Any) -> None:
        if action.choices is not None and value not in action.choices:
            raise usage_advice.invalid_choice(self, action, str(value), self.words)


def list_ungrouped_last(parser: argparse.ArgumentParser, title: str) -> None:
    """Move the options that are in no group to the end of the help, under `title`."""
    parser._optionals.title = title
    parser._action_groups.sort(key=lambda group: group is parser._optionals)


def add_commands(parser: argparse.ArgumentParser, summaries: Mapping[str, str]) -> dict[str, Parser]:
    """Add a subcommand for each name and summary, and return their parsers. `options.action` is the chosen name."""
    add = parser.add_subparsers(title="commands", dest="action", required=True, metavar="COMMAND", parser_class=Parser)
    return {
        name: add.add_parser(name, help=summary, description=f"{summary[0].upper()}{summary[1:]}.")
        for name, summary in summaries.items()
    }


def add_subcommands(parser: argparse.ArgumentParser, subcommands: Mapping[str, tuple[str, str]]) -> None:
    """Add subcommands whose modules are imported only when they are used.

    `subcommands` maps each name to (`MODULE:FUNCTION` in pykraft.cli, summary). The function receives the subcommand's
    parser and adds its arguments.
    """
    for name, command in add_commands(parser, {name: summary for name, (_, summary) in subcommands.items()}).items():
        command.source = subcommands[name][0]


def group_commands(parser: argparse.ArgumentParser, groups: Mapping[str, Container[str]]) -> None:
    """List the subcommands in the help under these headings, before the options, instead of in one list."""
    [commands] = (each for each in parser._actions if isinstance(each, argparse._SubParsersAction))
    others = [group for group in parser._action_groups if commands not in group._group_actions]
    parser._action_groups = []
    for title, names in groups.items():
        parser.add_argument_group(title)._group_actions = [a for a in commands._choices_actions if a.dest in names]
    parser._action_groups += others


def in_trio(command: Callable[[argparse.Namespace], Awaitable[int]]) -> Callable[[argparse.Namespace], int]:
    """Turn an async command into a blocking function that runs it with `trio.run`."""

    def run_it(options: argparse.Namespace) -> int:
        return trio.run(command, options)

    return run_it


def say(text: str) -> None:
    """Print a line on stderr."""
    print(text, file=sys.stderr, flush=True)


def table(rows: Iterable[Sequence[object]], *, right: Container[int] = ()) -> str:
    """Return the rows as lines of columns, two spaces apart. `right` has the indexes of the right-aligned columns."""
    cells = [[one_line(str(cell)) for cell in row] for row in rows]
    widths = [max(map(len, column)) for column in zip_longest(*cells, fillvalue="")]
    return "\n".join(
        "  ".join(f"{cell:{'>' if at in right else '<'}{widths[at]}}" for at, cell in enumerate(row)).rstrip()
        for row in cells
    )


def json_option(parser: argparse.ArgumentParser, help_: str = "print one JSON object") -> None:
    """Add --json."""
    parser.add_argument("--json", action="store_true", help=help_)


def command_config_option(parser: argparse.ArgumentParser) -> None:
    """Add --command-config."""
    parser.add_argument(
        "--command-config",
        type=Path,
        metavar="FILE",
        help="Kafka client properties for a TLS or SASL listener: security.protocol, ssl.*, sasl.*",
    )


def client_security(options: argparse.Namespace) -> ClientSecurity | None:
    """Return the security settings of --command-config; None for PLAINTEXT. Raises PykraftError."""
    if options.command_config is None:
        return None
    return ClientSecurity.of_client(KafkaConfig.read(options.command_config))


def host_port(text: str) -> HostPort:
    """Parse an argument HOST:PORT. An IPv6 address may be in brackets."""
    if prefix := ADDRESS_PREFIX.match(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not HOST:PORT: leave out {prefix[0]}")
    try:
        return HostPort.parse(text)
    except AddressError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
