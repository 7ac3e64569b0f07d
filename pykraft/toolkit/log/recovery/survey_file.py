"""Writes and reads the file of `pykraft log survey`.

It is a zip archive, whose checksums and final directory reveal a damaged or incomplete copy. The first member is the
JSON of `Survey`. The others are the node's metadata log, so every log command can read the file.
"""

from __future__ import annotations

import os
import socket
import zipfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from pykraft.common.documents import read_json
from pykraft.common.formats import check_format_version
from pykraft.common.path_checks import exists, is_dir, is_file
from pykraft.core.log.files import open_private
from pykraft.core.log.meta_properties import FILE_NAME as META_PROPERTIES
from pykraft.core.log.meta_properties import MetaProperties, read_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.locate import CHECKPOINT_NAME, SEGMENT_NAME, SURVEY_NAME, begins_as_survey, with_replicas
from pykraft.toolkit.log.files.reader import Progress
from pykraft.toolkit.log.recovery.data_directories import (
    data_directories,
    read_disks,
    require_stopped,
    searched_directories,
    unreadable_input,
)
from pykraft.toolkit.log.recovery.errors import RecoveryError
from pykraft.toolkit.log.recovery.node_config import read_node_config
from pykraft.toolkit.log.recovery.survey import Disk

FORMAT_VERSION: Final = 1


class Survey(msgspec.Struct, frozen=True):
    """The JSON part of a `log survey` archive: one node's disks, and the sizes of the archive's other `files`."""

    format: int
    disks: list[Disk]
    files: dict[str, int]


class _Versioned(msgspec.Struct):
    format: object = None


def write_survey(paths: Sequence[Path], target: Path, config: Path | None, progress: Progress | None) -> Survey:
    """Scan a stopped node's data directories, and write the summary and its metadata log to the new file `target`.

    `config` is the node's properties file, if available. Raises PykraftError, OSError.
    """
    if os.path.lexists(target):
        raise RecoveryError(f"{target} exists: name a new file")
    metas = _directories_of_one_node(paths, target)
    files = _metadata_files([*metas])
    config_file, settings = (None, {}) if config is None else read_node_config(config, metas)
    with open(target, "xb", opener=open_private) as file:
        try:
            host = socket.gethostname()
            disks = [
                replace(disk, host=host, settings=settings, config_file=config_file)
                for disk in read_disks(metas, progress)
            ]
            survey = Survey(FORMAT_VERSION, disks, {name: path.stat().st_size for name, path in files.items()})
            with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, compresslevel=1, strict_timestamps=False) as archive:
                archive.writestr(SURVEY_NAME, msgspec.json.encode(survey))
                for name, path in files.items():
                    archive.write(path, name)
            for data in metas:  # A supervisor may have started the node meanwhile.
                require_stopped(data, str(data))
            file.flush()
            os.fsync(file.fileno())
        except BaseException:
            target.unlink()
            raise
    return survey


def _directories_of_one_node(paths: Sequence[Path], target: Path) -> dict[Path, MetaProperties]:
    metas = {}
    for path in paths:
        os.listdir(path)  # Says why a directory cannot be read.
        found = [*data_directories(path.resolve())]
        if not found:
            raise RecoveryError(f"{path} has no {META_PROPERTIES}: name the node's log.dirs and its metadata.log.dir")
        for data in found:
            if target.resolve().is_relative_to(data):
                raise RecoveryError(f"{target} is inside {data}, which must not change: name a file elsewhere")
            require_stopped(data, str(data))
            meta = read_meta_properties(data)
            if meta is None or meta.node_id is None:
                raise RecoveryError(f"{data / META_PROPERTIES} has no node.id: restore that file")
            metas[data] = meta
    if len({meta.node_id for meta in metas.values()}) > 1:
        owners = ", ".join(f"{data} is of node {meta.node_id}" for data, meta in metas.items())
        raise RecoveryError(f"{owners}: write one survey for each node")
    return metas


def _metadata_files(directories: Sequence[Path]) -> dict[str, Path]:
    """Return the files of the node's metadata log by their names in the archive."""
    files: dict[str, Path] = {}
    for data in directories:
        log = data / METADATA_DIRECTORY
        names = sorted(os.listdir(log)) if is_dir(log) else []
        wanted = [name for name in names if SEGMENT_NAME.fullmatch(name) or CHECKPOINT_NAME.fullmatch(name)]
        if not wanted:
            continue
        if files:
            raise RecoveryError(
                f"{files[META_PROPERTIES].parent} and {data} both have a {METADATA_DIRECTORY}: name only the"
                " directories that the node last ran with"
            )
        if "quorum-state" in names:
            wanted.append("quorum-state")
        files[META_PROPERTIES] = data / META_PROPERTIES
        files |= {f"{METADATA_DIRECTORY}/{name}": log / name for name in wanted}
    return files


def unpack(path: Path) -> Path:
    """Unpack an archive or survey to a temporary path; return other paths unchanged. Raises PykraftError, OSError."""
    try:
        found = with_replicas(path)
    except NotALogError as error:
        if begins_as_survey(path) and error.__cause__ is not None and not isinstance(error.__cause__, OSError):
            raise _incomplete(path) from error
        raise
    is_compressed_survey = found != path and begins_as_survey(found)
    return unpack(found) if is_compressed_survey else found


def read_survey(directory: Path) -> Survey | None:
    """Read an unpacked `log survey` file, or return None if the directory has none. Raises PykraftError, OSError."""

    def decode(data: bytes) -> Survey:
        check_format_version(msgspec.json.decode(data, type=_Versioned).format, FORMAT_VERSION, str(directory))
        return msgspec.json.decode(data, type=Survey)

    if not exists(directory / SURVEY_NAME):
        return None
    survey = read_json(directory / SURVEY_NAME, "a survey", decode)
    for name, size_bytes in survey.files.items():
        if not is_file(directory / name) or (directory / name).stat().st_size != size_bytes:
            raise _incomplete(directory)
    return survey


def surveys_below(top: Path) -> Iterator[Path]:
    """Yield the `log survey` files in or below `top`, without searching Kafka's data directories."""
    for directory, names in searched_directories(top):
        if META_PROPERTIES in names:
            continue
        for name in sorted(names):
            try:
                if begins_as_survey(directory / name):
                    yield directory / name
            except OSError as error:  # Only its owner can read a survey.
                raise unreadable_input(directory / name, error) from error


def _incomplete(path: Path) -> RecoveryError:
    return RecoveryError(f"the survey {path} is cut short or damaged: copy it again, or repeat `pykraft log survey`")
