"""Creates a data directory whose metadata log appears whole or not at all."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from pykraft.common.path_checks import exists, is_dir
from pykraft.core.log.errors import LogError
from pykraft.core.log.files import sync_directory, sync_file
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY


def require_new(target: Path) -> None:
    """Raise LogError unless `target` is missing or an empty directory, such as a new disk. Raises OSError."""
    if os.path.lexists(target) and (not is_dir(target) or {*os.listdir(target)} - {"lost+found"}):
        raise LogError(f"{target} exists and is not an empty directory: name a new one")


@contextmanager
def new_log_directory(target: Path) -> Iterator[Path]:
    """Yield a staging directory for a new log, and durably rename it to `target`/__cluster_metadata-0 afterwards.

    On an error, the staging directory is removed, and so is `target` if it is new. Raises LogError, OSError.
    """
    require_new(target)
    is_new, part = not exists(target), target / f"{METADATA_DIRECTORY}.part"
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    part.mkdir(mode=0o700)
    try:
        yield part
        for path in part.iterdir():
            with path.open("rb") as file:
                sync_file(file.fileno(), path)
        sync_directory(part)
        part.rename(target / METADATA_DIRECTORY)
    except BaseException:
        shutil.rmtree(part, ignore_errors=True)
        if is_new:
            with suppress(OSError):
                target.rmdir()
        raise
    sync_directory(target)
