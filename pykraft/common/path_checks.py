"""Tells what is at a path, and raises OSError if the system does not say.

The methods of `Path` with the same names return False for every error. A file in a directory that the user may not
search would then count as missing, and a configuration or a replica would be left out without a word.
"""

import errno
import stat
from pathlib import Path
from typing import Final

_NOTHING_THERE: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


def exists(path: Path) -> bool:
    return _mode(path) is not None


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_mode(path) or 0)


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_mode(path) or 0)


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # No file can have this name.
        return None
    except OSError as error:
        if error.errno in _NOTHING_THERE:
            return None
        raise
