"""Reads the state that a cluster is to start with: from a log, a running quorum, or a raw ZooKeeper dump."""

import os
import tempfile
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final

from pykraft.common.address import AddressError, HostPort
from pykraft.common.blocking import run_blocking
from pykraft.common.path_checks import exists, is_file
from pykraft.config.errors import ConfigError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.testing.clusters.from_log.excerpt import RecordedState, completed
from pykraft.toolkit.log.files.reader import Point, Progress, StoredLog
from pykraft.toolkit.log.files.text.source import coverage_of
from pykraft.toolkit.log.recorded import RecordedLog
from pykraft.toolkit.log.timeline.until import end_of_topic_creation, image_at, warn_of_open_transaction
lazy from pykraft.client.live_log import LiveLog
lazy from pykraft.client.log_copy import LogCopy
lazy from pykraft.security.client import ClientSecurity
lazy from pykraft.testing.clusters.from_log.zookeeper_dump import image_of_dump

type LogSource = str | os.PathLike[str] | RecordedLog
"""A path that `pykraft.open_log` accepts, an already opened log, or the `HOST:PORT,…` of running controllers."""

_HEAD_BYTES: Final = 1024
_GZIP_ONLY: Final = 16 + zlib.MAX_WBITS


def recorded_image(source: LogSource | StoredLog | MetadataImage, until: Point | None = None) -> MetadataImage:
    """Return the metadata image of a recorded cluster at `until`. See `recorded_state` for the arguments."""
    return recorded_state(source, until).image


def recorded_state(
    source: LogSource | StoredLog | MetadataImage,
    until: Point | None = None,
    *,
    skip_unknown: bool = False,
    security: ClientSecurity | None = None,
    progress: Progress | None = None,
) -> RecordedState:
    """Return the metadata of a log at `until` (by default at its end), or the metadata in a ZooKeeper dump.

    The records of an unfinished metadata transaction are excluded. A topic that is being created at `until` gets all
    its partitions. Raises ConfigError, LogError, NodeRequestError, ZnodeError, OSError.
    """
    if isinstance(source, MetadataImage) or (isinstance(source, str | os.PathLike) and _is_dump(Path(source))):
        if until is not None:
            raise ConfigError(f"until {until}: {source} is one state and has no history; leave the point out")
        if isinstance(source, MetadataImage):
            return RecordedState(source)
        return RecordedState(run_blocking(image_of_dump, Path(source)))
    with tempfile.TemporaryDirectory(prefix="pykraft-") as directory:
        log = opened(source, Path(directory), skip_unknown=skip_unknown, security=security)
        image = image_at(log, until, progress=progress)
        if until is not None:
            warn_of_open_transaction(image, image.offset)
            if not image.in_transaction and (end := end_of_topic_creation(log, image.offset)) > image.offset:
                log.advance(image, end)
        if image.in_transaction and image.last_stable_offset >= 0:
            image = log.image(image.last_stable_offset)
        return completed(image, coverage_of(log.root))


def opened(
    source: LogSource | StoredLog,
    directory: Path,
    *,
    skip_unknown: bool = False,
    security: ClientSecurity | None = None,
) -> StoredLog:
    """Open a metadata log. If `source` is a running quorum, first copy its log into the empty `directory`.

    Raises the same errors as `recorded_state`.
    """
    if isinstance(source, StoredLog):
        return source
    if isinstance(source, RecordedLog):
        return source.reader
    if not isinstance(source, str | os.PathLike):
        raise ConfigError(f"{source!r} is not a log: give its path, or the HOST:PORT of a running controller")
    if not (isinstance(source, str) and (addresses := controller_addresses(source))):
        return StoredLog.at(Path(source), skip_unknown=skip_unknown)
    live = LiveLog(addresses, security, LogCopy(directory, has_history=True))
    run_blocking(live.catch_up)
    return StoredLog.at(live.copy.directory, skip_unknown=skip_unknown)


def controller_addresses(text: str) -> list[str]:
    """Parse `text` as `HOST:PORT,…`. Return an empty list if it has another form or is a file path."""
    try:
        return [] if "/" in text or exists(Path(text)) else [str(HostPort.parse(each)) for each in text.split(",")]
    except AddressError:
        return []


def _is_dump(path: Path) -> bool:
    """Return whether a file starts like a ZooKeeper dump, either raw (`{"/`) or typed (`{"path":"/`)."""
    if not is_file(path):
        return False
    with path.open("rb") as file:
        head = file.read(_HEAD_BYTES)
    with suppress(zlib.error):
        head = zlib.decompressobj(_GZIP_ONLY).decompress(head, _HEAD_BYTES)
    head = head.translate(None, b" \t\r\n\0\xff\xfe\xef\xbb\xbf")  # any Unicode
    return head.startswith((b'{"/', b'{"path":"/'))
