"""Words the errors of `log survey` and `log recover` in terms of the user's command line."""

import argparse
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from pykraft.errors import PykraftError
from pykraft.toolkit.log.origins import shown_path, shown_text
from pykraft.toolkit.log.recovery.errors import RecoveryError, SeveralInputsError

ENTRIES_SHOWN_MAX: Final = 200


@contextmanager
def with_the_users_paths(options: argparse.Namespace) -> Iterator[None]:
    """Raise each expected error as a RecoveryError without temporary paths, and with the command for a folder."""
    try:
        yield
    except SeveralInputsError as error:
        raise RecoveryError(f"{shown_text(str(error))}. {_advice(error, options.command_line)}") from error
    except (PykraftError, OSError) as error:
        raise RecoveryError(shown_text(str(error))) from error


def _advice(error: SeveralInputsError, words: list[str]) -> str:
    if not 0 < len(error.entries) <= ENTRIES_SHOWN_MAX or shown_path(error.argument) != error.argument:
        return "Name each survey and each data directory by its own path"
    entries = [str(each) for each in error.entries]
    named = [each for word in words for each in (entries if word and Path(word) == error.argument else [word])]
    return f"Name its entries, and leave out only those that belong to no node: {shlex.join(['pykraft', *named])}"
