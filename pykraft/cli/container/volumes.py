"""Chooses the data directory in the container image."""

import logging
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from pykraft.config.errors import ConfigError
from pykraft.core.log.meta_properties import FILE_NAME

log = logging.getLogger(__name__)

MOUNTS: Final = Path("/proc/self/mountinfo")
OWN: Final = "data"
VOLUMES: Final = {
    "var/lib/kafka/data": ("var/lib/kafka/data", "var/lib/kafka"),
    "bitnami/kafka/data": ("bitnami/kafka/data", "bitnami/kafka", "bitnami"),
    "tmp/kafka-logs": ("tmp/kafka-logs",),
    "tmp/kraft-combined-logs": ("tmp/kraft-combined-logs",),
}
"""The default data directories of Kafka's images, each with the paths at which its volume may be mounted."""


def data_directory(root: Path, configured: str | None) -> Path:
    """Choose the container's data directory.

    A `configured` directory is used, unless it is unformatted while /data holds a cluster, in which case /data is used.
    Without one, the choice is a default directory that holds a cluster, else one in a mounted volume, else /data.

    Raises ConfigError if it must choose between several clusters, or if this user cannot write to the directory.
    """
    own = root / OWN
    if configured is None:
        formatted = [root / each for each in (OWN, *VOLUMES) if _is_formatted(root / each)]
        if len(formatted) > 1:
            raise ConfigError(f"{formatted[0]} and {formatted[1]} both hold a cluster: choose one with KAFKA_LOG_DIRS")
        mounted = [root / each for each, paths in VOLUMES.items() if any(_is_mounted(root / at) for at in paths)]
        directory = (*formatted, *mounted, own)[0]
    elif _is_formatted(own) and not _is_formatted(Path(configured)):
        log.warning(
            "Continuing the cluster in %s, since the configured %s is new. --data chooses either", own, configured
        )
        directory = own
    else:
        directory = Path(configured)
    _check_writable(directory)
    return directory


def _is_mounted(directory: Path) -> bool:
    """Return whether a directory is a mount point, including same-filesystem bind mounts, which `ismount` misses."""
    with suppress(OSError):
        if any(line.split()[4] == bytes(directory) for line in MOUNTS.read_bytes().splitlines()):
            return True
    return os.path.ismount(directory)


def _is_formatted(directory: Path) -> bool:
    return os.path.exists(directory / FILE_NAME)


def _check_writable(directory: Path) -> None:
    existing = next(each for each in (directory, *directory.absolute().parents) if os.path.exists(each))
    for path in (existing, directory / FILE_NAME):
        if os.path.exists(path) and not os.access(path, os.W_OK):
            raise ConfigError(_why_not_writable(path, directory))


def _why_not_writable(path: Path, directory: Path) -> str:
    """Explain why this user cannot write to `path`, which the data directory needs, and say what to change."""
    if os.statvfs(path).f_flag & os.ST_RDONLY:
        return f"{path} is on a read-only file system: mount a writable volume at {directory}"
    owner = path.stat().st_uid
    if owner == os.getuid():
        return f"the mode of {path} forbids its owner, user {owner}, to write: run `chmod u+w` on it"
    return (
        f"{path} belongs to user {owner}, and this container runs as user {os.getuid()}: add `user:"
        f' "{owner}"` to the service (--user {owner} for docker run), or change the owner of the volume'
    )
