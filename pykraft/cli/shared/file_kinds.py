"""Detects the kind of an input file, so that an error can point out that the user passed the wrong kind."""

import argparse
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from pykraft.cli.shared.common import Parser

HEAD_BYTES: Final = 1 << 16
"""How much of a file is read to recognise it."""


class FileKind(NamedTuple):
    """A type of input file. `mark` is a regex for its first bytes, and `origin` says how to obtain such a file."""

    name: str
    mark: bytes
    origin: str = ""


_TOML_TABLE: Final = rb"(?m)^\[\[?(%b)[\].]"
LOG: Final = FileKind("a metadata log", rb"(?s)\A\0.{15}\x02|\ADumping ")
"""Recognises a metadata log. It has no `origin` advice, since the log readers' errors explain how to obtain a log."""
JOURNAL: Final = FileKind(
    "a journal", rb'\A\{"type": ?"journal"', "`pykraft record` and the option --journal write a journal"
)
REPORT: Final = FileKind(
    "a conformance report", rb'\A\{\s*"suite":', "`pykraft conformance controller --report FILE` writes a report"
)
RAW_DUMP: Final = FileKind("a raw ZooKeeper dump", rb'\A\{\s*"/', "`pykraft zk dump --raw` writes a raw dump")
MIGRATION_PLAN: Final = FileKind(
    "a migration plan",
    _TOML_TABLE % b"brokers|controllers",
    "`pykraft migration plan` writes a plan from the brokers' properties files",
)
FAULT_PLAN: Final = FileKind(
    "a fault plan",
    _TOML_TABLE % b"on|on_zookeeper|on_disk|crash",
    'a fault plan is a TOML file of rules, each with lines such as [[on]], api = "Fetch" and delay_s = 1',
)
SCHEDULE: Final = FileKind(
    "a schedule for `pykraft chaos --schedule`",
    _TOML_TABLE % b"step",
    'a schedule is a TOML file of steps, each with lines such as [[step]], at_s = 1 and fault = "kill"',
)
PROPERTIES: Final = FileKind(
    "a properties file",
    rb"(?m)^[a-z]+(\.[a-z]+)+ ?= ?[^\s\"'\[]",
    "a properties file has Kafka's settings as lines of KEY=VALUE",
)
_KINDS: Final = (
    LOG,
    JOURNAL,
    REPORT,
    RAW_DUMP,
    FileKind("a ZooKeeper dump that was made without --raw", rb'\A\{"path":'),
    FileKind("the text log of a server", rb"\A\[\d{4}-\d\d-\d\d \d\d:\d\d:\d\d,\d+\] [A-Z]+ "),
    MIGRATION_PLAN,
    FAULT_PLAN,
    SCHEDULE,
    PROPERTIES,
)
"""The known kinds of files, in the order in which their patterns are tried."""
_EXPECTED: Final = {
    "LOG": LOG,
    "PLAN.toml": MIGRATION_PLAN,
    "REPORT": REPORT,
    "server.properties": PROPERTIES,
    "--faults": FAULT_PLAN,
    "--schedule": SCHEDULE,
    "--dump": RAW_DUMP,
    "--from-log": LOG,
    "--properties": PROPERTIES,
    "--command-config": PROPERTIES,
    "--zk-tls-config-file": PROPERTIES,
}


def expected_by(parser: argparse.ArgumentParser, action: argparse.Action) -> FileKind | None:
    """Return the FileKind that a command-line argument expects, or None if it expects no known kind."""
    command = parser.prog.split()[1:]
    if not action.option_strings:
        if command == ["migration", "plan"]:  # It writes its PLAN.
            return None
        if command[:1] == ["journal"]:
            return JOURNAL
        if command == ["log", "dump"]:
            return LOG
    return _EXPECTED.get(action.option_strings[-1] if action.option_strings else str(action.metavar))


def about_mistaken_properties(parser: Parser) -> Iterator[str]:
    """Yield a warning for each argument that expects a properties file but was given another kind of file.

    The mistake would otherwise go unnoticed, because any text parses as properties.
    """
    for text, found, expected in _wrong_files(parser):
        if expected is PROPERTIES:
            yield f"{text} is {found.name}, but is read as {PROPERTIES.name}; {PROPERTIES.origin}"


def about_wrong_files(parser: Parser) -> Iterator[str]:
    """Yield a hint for each file of the wrong kind, for a failed command's error. Properties arguments are skipped."""
    for text, found, expected in _wrong_files(parser):
        if expected is not PROPERTIES:
            yield f"{text} is {found.name}; {expected.origin}" if expected.origin else f"{text} is {found.name}"


def _wrong_files(parser: Parser) -> Iterator[tuple[str, FileKind, FileKind]]:
    """Yield the path, the actual kind and the expected kind of each file argument that is of the wrong kind."""
    for action, text in parser.values:
        can_be_read_twice = os.path.isfile(text) and not text.startswith("/dev/")
        if can_be_read_twice and (expected := expected_by(parser, action)):
            found = kind_of(Path(text), likeliest=expected)
            if found is not None and found is not expected:
                yield text, found, expected


def kind_of(path: Path, likeliest: FileKind = LOG) -> FileKind | None:
    """Return the kind of a regular file, or None if it is of no known kind or cannot be read.

    If a text file matches several kinds, `likeliest` takes precedence.
    """
    try:
        with path.open("rb") as file:
            head = file.read(HEAD_BYTES)
    except OSError:
        return None
    kinds = [LOG] if b"\0" in head else [likeliest, *_KINDS]  # An archive can contain a text of any kind.
    return next((kind for kind in kinds if re.search(kind.mark, head)), None)
