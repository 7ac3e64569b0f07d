"""Writes and reads the file of `pykraft log survey`.

It is a zip archive, whose checksums and final directory reveal a damaged or incomplete copy. The first member is the
JSON of `Survey`. The others are the node's metadata log, so every log command can read the file.
"""

import os
import socket
import zipfile
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from pykraft.common.documents import read_json
from pykraft.common.formats import check_format_version
from pykraft.common.path_checks import exists, is_file
from pykraft.core.log.files import open_private
from pykraft.core.log.meta_properties import FILE_NAME as META_PROPERTIES
from pykraft.core.log.meta_properties import MetaProperties, read_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.toolkit.log.errors import NotALogError, warn_once
from pykraft.toolkit.log.files.archives import Need
from pykraft.toolkit.log.files.locate import SURVEY_NAME, log_files, log_in, needed_files
from pykraft.toolkit.log.files.reader import Progress
from pykraft.toolkit.log.recovery.arguments import parts_of
from pykraft.toolkit.log.recovery.data_directories import read_disks, require_stopped
from pykraft.toolkit.log.recovery.errors import RecoveryError, incomplete_survey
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
            sizes = {name: path.stat().st_size if path else 0 for name, path in files.items()}
            survey = Survey(FORMAT_VERSION, disks, sizes)
            with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, compresslevel=1, strict_timestamps=False) as archive:
                archive.writestr(SURVEY_NAME, msgspec.json.encode(survey))
                for name, path in files.items():
                    if path is None:
                        archive.writestr(name, b"")
                    else:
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
        for data in map(Path.resolve, parts_of(path)):
            if exists(data / SURVEY_NAME) or not exists(data / META_PROPERTIES):
                fault = "is a survey" if exists(data / SURVEY_NAME) else f"has no {META_PROPERTIES}"
                raise RecoveryError(f"{path} {fault}: name the node's log.dirs and its metadata.log.dir")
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


def _metadata_files(directories: Sequence[Path]) -> dict[str, Path | None]:
    """Return the files of the node's metadata log by their names in the survey, with None for an empty stand-in.

    A log that lacks records only gets a warning: the node's messages still count, and `log recover` judges the log.
    """
    logs = {data: log for data in directories if (log := log_in(data))}
    if len(logs) > 1:
        raise RecoveryError(
            f"{' and '.join(map(str, logs))} each have a {METADATA_DIRECTORY}: name only the directories that the node"
            " last ran with"
        )
    files: dict[str, Path | None] = {}
    for data, log in logs.items():
        try:
            log_files(log)
        except NotALogError as error:
            warn_once(str(error))
        files[META_PROPERTIES] = data / META_PROPERTIES
        for path, need in needed_files(log).items():
            files[f"{METADATA_DIRECTORY}/{path.name}"] = path if need is Need.CONTENT else None
    return files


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
            raise incomplete_survey(directory)
    return survey
