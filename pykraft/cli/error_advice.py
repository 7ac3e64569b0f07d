"""Adds advice to the error of a command that has begun to run, if the error quotes an argument of a wrong form."""

from __future__ import annotations

import argparse
import errno
import os
import re
from collections.abc import Iterator
from pathlib import Path

from pykraft.cli.common import Parser
from pykraft.cli.file_kinds import FAULT_PLAN, LOG, MIGRATION_PLAN, SCHEDULE, FileKind, expected_by, kind_of
from pykraft.cli.usage_advice import about_abbreviation, about_commas, about_timestamp


def advised(parser: Parser, message: str) -> str:
    """Return an error's message with advice, if there is any. `parser` has parsed the arguments of the command."""
    advice = (each for action, text in parser.values for each in _advice(parser, action, text, message))
    if "did you mean" in message:  # Only a TOML file of another kind outweighs that: its keys can look like slips.
        other_kinds = tuple(f"this file is {kind.name}" for kind in (MIGRATION_PLAN, FAULT_PLAN, SCHEDULE))
        advice = (each for each in advice if each.startswith(other_kinds))
    return f"{message.removesuffix('.')}; {first}" if (first := next(advice, None)) else message


def _advice(parser: Parser, action: argparse.Action, text: str, message: str) -> Iterator[str]:
    around_comma = re.search(r"[\w.-]+, ?[\w./-]+", text)  # An error may quote only a part of KEY=VALUE.
    two_settings = re.match(r"([a-z.]+)=.*, ?[a-z]+(\.[a-z]+)+=", text)  # It quotes no value that may be a secret.
    quoted = two_settings[1] if two_settings else around_comma and around_comma[0]
    if quoted and quoted.lower() in message.lower() and (advice := about_commas(action, text)):
        yield advice
    prefix = re.match(r"\w+://|\d+@", text)  # as in `listeners` and in `controller.quorum.voters`
    if prefix and prefix[0] in message and str(action.metavar).startswith(("HOST:PORT", "CONNECT")):
        yield f"give the address without {prefix[0]}"
    if "--topic" in action.option_strings and "The target replication factor" in message:
        yield "give a topic no more replicas than there are brokers"
    if (advice := about_timestamp(action, text)) and text.rpartition("@")[2] in message:
        yield advice
    if not text or not re.search(rf"(?<![\w./-]){re.escape(text.rstrip('/'))}(?![\w/-]|\.\w)", message):
        return
    if action.nargs in ("+", "*") and action.metavar == "COMMAND" and " " in text and "cannot be run" in message:
        yield "give the command and its arguments as separate words, without quotes around them"
    yield from filter(None, (about_abbreviation(parser, action, word) for word in parser.words))
    if (expected := expected_by(parser, action)) and text != "-":
        yield from _about_file(parser, expected, text, message)
    if action.metavar == "FILE" and os.strerror(errno.EISDIR) in message:
        yield "give the name of a file instead"


def _about_file(parser: Parser, expected: FileKind, text: str, message: str) -> Iterator[str]:
    remedy = re.search(r"`.*`|.*", expected.origin)  # its command, if it has one
    origin = [] if remedy and remedy[0] in message else [expected.origin]
    if os.path.isfile(text):
        found = kind_of(Path(text))
        if found is not None and found is not expected:
            yield "; ".join([f"this file is {found.name}", *origin])
        elif found is None and expected is not LOG and f"{text} is not " in message:
            yield from origin
    elif not os.path.exists(text):
        is_address = re.fullmatch(r"[\w.-]+:\d+(,.*)?", text)
        if is_address and expected is LOG and parser.has_option("--bootstrap-controller"):
            yield f"for running controllers, write --bootstrap-controller {text}"
        else:
            yield "; ".join(["check the path", *origin])
    elif os.path.isdir(text) and expected is not LOG:
        yield from origin
