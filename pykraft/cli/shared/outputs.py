"""Refuses a command line on which an output would replace an input, before the command runs."""

import argparse
import os
import re
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from pykraft.cli.shared.common import Parser, UsageError
from pykraft.cli.shared.file_kinds import HEAD_BYTES, LOG, PROPERTIES, expected_by, kind_of
from pykraft.common.path_checks import exists, is_dir, is_file

REPLACING: Final = frozenset({"--export", "--html", "--junit-xml", "--parquet", "--report", "--svg"})
"""The options that replace an earlier file. Each other output must be new, or is a journal that is appended to."""
_IN_A_DIRECTORY: Final = {"--html": (".html", ".css", ".js"), "--parquet": (".parquet",)}
_EARLIER_OUTPUT: Final = re.compile(rb'<!doctype html>|<\?xml |<testsuite|<svg |PAR1|\{\s*"suite":')
_SEPARATORS: Final = re.compile(r"""[\s=:;"']+""")


def require_separate_outputs(parser: Parser) -> None:
    """Raise UsageError if an output is a file that the command reads, or that another of its options writes."""
    for action, text in parser.values:
        for flag in REPLACING.intersection(action.option_strings):
            others = [each for each in parser.values if each[0] is not action]
            for path in _replaced(flag, Path(text)):
                if (reason := _conflict(path, parser, others)) is not None:
                    raise UsageError(f"{flag} would replace {path}, which {reason}: name another file")


def _replaced(flag: str, path: Path) -> list[Path]:
    with suppress(OSError):  # The command itself reports a path that it cannot use.
        if is_dir(path):
            return [each for each in path.iterdir() if each.suffix in _IN_A_DIRECTORY.get(flag, ())]
        if is_file(path) or not exists(path):
            return [path]
    return []


def _conflict(output: Path, parser: Parser, others: list[tuple[argparse.Action, str]]) -> str | None:
    # An earlier page or report can be replaced also where it lies among the inputs, as after `log view .`.
    is_foreign = bool(head := _head(output)) and not _EARLIER_OUTPUT.match(head)
    for action, text in others:
        name, expected = (action.option_strings or [str(action.metavar)])[-1], expected_by(parser, action)
        if action.metavar == "COMMAND" and not is_foreign and not (head and _is_same(output, Path(text))):
            continue  # A script may mention the report without reading it.
        for path in _named_by(action, text, is_properties=expected is PROPERTIES):
            if _is_same(output, path):
                return f"{name} names too"
            if is_foreign and _is_in(output, path, with_links=expected is LOG):
                return f"is in the directory that {name} names"
    # Some inputs are found beside the named ones, such as the meta.properties of a log.
    found = kind_of(output) if is_foreign else None
    return found and f"is {found.name}"


def _named_by(action: argparse.Action, text: str, *, is_properties: bool) -> Iterator[Path]:
    """Yield the paths that an argument names, also as a word of a command or as a value in a properties file."""
    if action.metavar == "COMMAND":
        words = [text, *_SEPARATORS.split(text)]
        yield from (Path(each) for word in words for each in (word, shutil.which(word)) if each)
    elif action.type is Path or action.metavar in ("LOG", "FILE", "FILE_OR_NAME"):
        yield Path("/dev/stdin" if text == "-" else text)
        if is_properties and not text.startswith("/dev/"):
            words = _SEPARATORS.split(_head(Path(text)).decode(errors="replace"))
            yield from (Path(word) for word in words if os.path.isfile(word))


def _head(path: Path) -> bytes:
    with suppress(OSError):
        if is_file(path):  # A pipe can be read only once.
            with path.open("rb") as file:
                return file.read(HEAD_BYTES)
    return b""


def _is_same(one: Path, other: Path) -> bool:
    try:
        return one.samefile(other)
    except OSError:
        return os.path.realpath(one) == os.path.realpath(other)


def _is_in(file: Path, directory: Path, *, with_links: bool) -> bool:
    if not os.path.isdir(directory):
        return False
    if any(_is_same(each, directory) for each in (*Path(os.path.abspath(file)).parents, *file.resolve().parents)):
        return True
    below = (Path(root, name) for root, _, names in os.walk(directory) for name in names)
    return with_links and any(_is_same(file, each) for each in below)
