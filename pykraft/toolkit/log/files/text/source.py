"""Recognises text dumps of a metadata log, converts them to binary logs, and caches the results."""

import re
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Final

from pykraft.toolkit.log.errors import NotALogError, warn_once
from pykraft.toolkit.log.files.archives import private_directory
from pykraft.toolkit.log.files.text.convert import Conversion, Original
from pykraft.toolkit.log.files.text.coverage import Coverage
from pykraft.toolkit.log.files.text.entries import BARE_RECORD, COLOUR
from pykraft.toolkit.log.files.text.excerpt import EarlyChange

SEARCHED_BYTES: Final = 1024 * 1024
"""How many bytes at the start of a file are searched for a line of a dump."""
_RECORD: Final = re.compile(
    r'baseOffset: [0-9]+\s|\| offset: [0-9]|offset: [0-9]+ CreateTime|payload:\s*\\?\{\s*"type"|tarting offset: [0-9]'
    rf'|\{{\s*"offset": ?[0-9]+,\s*"epoch"|{BARE_RECORD}'
)
_conversions: Final[dict[Path, Conversion]] = {}


def is_text(path: Path) -> bool:
    """Return whether a file contains lines of a dump, in UTF-8, UTF-16 or UTF-32. Raises OSError."""
    with path.open("rb") as file:
        text = file.read(SEARCHED_BYTES).replace(b"\0", b"").decode("latin-1")
    return _RECORD.search(COLOUR.sub("", text)) is not None


def converted(path: Path, shown: Path) -> Path:
    """Convert a text dump to a log in a temporary directory, return the directory, and warn of missing records.

    Raises NotALogError, LogError, OSError.
    """
    status = path.stat()
    return _converted(path.absolute(), shown, (status.st_ino, status.st_size, status.st_mtime_ns))


@cache  # A command may open one text several times.
def _converted(path: Path, shown: Path, _identity: tuple[int, ...]) -> Path:
    directory = private_directory() / path.name
    directory.mkdir(mode=0o700)
    conversion = _conversions[directory] = Conversion(path, shown, directory)
    for each in conversion.lacks:
        warn_once(f"{shown} is not the whole log: {each}")
    return directory


def is_from_text(root: Path) -> bool:
    """Return whether the log at `root` was converted from a text dump."""
    return root in _conversions


def require_binary(root: Path, needed_by: str) -> None:
    """Raise NotALogError if the log at `root` was converted from a text dump, which has no CRCs and may have gaps."""
    if is_from_text(root):
        raise NotALogError(
            f"{root.name} is the text of a log, and for {needed_by} the binary file is needed: name the data directory"
            " of a controller or broker"
        )


def early_changes(root: Path) -> Sequence[EarlyChange]:
    """Return the partition changes of an incomplete text dump that precede any known state of their partition."""
    return _conversions[root].early_changes if root in _conversions else ()


def coverage_of(root: Path) -> Coverage | None:
    """Return the records and gaps of a log that was converted from an incomplete text dump, otherwise None."""
    return _conversions[root].coverage if root in _conversions else None


def doubts_of(root: Path) -> tuple[str, ...]:
    """Return a sentence for each reason why the records that a text dump has may be wrong."""
    return _conversions[root].doubts if root in _conversions else ()


def original_of(root: Path) -> Original | None:
    """Return what was read from a text dump that is incomplete or in doubt, otherwise None."""
    return _conversions[root].original if root in _conversions else None


def files_as_read(root: Path) -> list[Path]:
    """Return files with only the real records of an incomplete text dump, or an empty list for any other log."""
    return _conversions[root].files_as_read if root in _conversions else []
