"""Tells which input an argument of `log recover` or `log survey` is.

One argument is one input, and no folder is searched: a search passes over what it does not recognise, and a recovery
then plans without that node's messages.
"""

import re
from pathlib import Path
from typing import Final

from pykraft.common.path_checks import is_dir, is_file
from pykraft.core.log.files import LOCK_NAME
from pykraft.core.log.meta_properties import FILE_NAME as META_PROPERTIES
from pykraft.core.log.meta_properties import read_meta_properties
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.toolkit.log.errors import NotALogError
from pykraft.toolkit.log.files.archives import Need, Wanted, is_archive
from pykraft.toolkit.log.files.locate import (
    PARTITION_DIRECTORY,
    SURVEY_NAME,
    archive_of,
    head_of,
    log_in,
    need_of,
    on_disk,
    walk,
)
from pykraft.toolkit.log.origins import is_copy
from pykraft.toolkit.log.recovery.errors import SeveralInputsError, incomplete_survey

_REPLICA_FILE: Final = re.compile(r"\d{20}\.(index|timeindex|log\.swap)")
_TIME_INDEX_ENTRY_BYTES: Final = 12
_FIRST_NAME_POSITION: Final = 30
"""Where a zip archive has the name of its first member."""


def parts_of(argument: Path) -> list[Path]:
    """Return the data directories of the one node that an argument names, or its survey or log, unpacked.

    Raises SeveralInputsError for any other folder or archive, and PykraftError or OSError if it cannot be read.
    """
    top = _unpacked(argument)
    if not is_dir(top):
        return [top]
    parts = _entries(top)
    if parts == [top]:
        return parts
    if parts and is_copy(top):
        metas = [read_meta_properties(each) if is_dir(each) else None for each in parts]
        if all(metas) and len({meta.node_id for meta in metas if meta}) == 1:
            return parts
        if len(parts) == 1 and not _may_be_an_input(parts[0]):
            return parts
    raise SeveralInputsError(argument, [argument / each.relative_to(top) for each in parts])


def _entries(top: Path) -> list[Path]:
    """Return the data directories, the logs and the files in a folder that may be inputs, or `top` if it is one."""
    entries = []
    for directory, below, names in walk(top):
        files = [directory / name for name in names]
        is_log = log_in(directory) is not None and {*below} <= {METADATA_DIRECTORY, "lost+found"}
        if META_PROPERTIES in names or SURVEY_NAME in names or directory.name == METADATA_DIRECTORY:
            is_input = True
        else:
            is_input = is_log and not any(map(_may_be_an_input, files))
        if is_input:
            below.clear()
        entries += [directory] if is_input else files
    return entries


def _may_be_an_input(path: Path) -> bool:
    """Return whether a file that no log needs is a survey or an archive, or is blank as after a failed copy."""
    if not is_file(path) or path.name == LOCK_NAME or re.match(r"\d{20}", path.name):
        return False
    head = head_of(path)
    if need_of(path.name, head) is not Need.NOTHING:
        return False
    return not any(head) or (is_archive(head) and is_dir(_unpacked(path)))


def _unpacked(path: Path) -> Path:
    if archive := archive_of(path):  # Resolve links, so that two names of one archive give one copy.
        path = archive.resolve() / path.relative_to(archive)
    try:
        return on_disk(path, Wanted(_need_of_node, PARTITION_DIRECTORY.fullmatch))
    except NotALogError as error:
        is_survey = archive and head_of(archive).startswith(SURVEY_NAME.encode(), _FIRST_NAME_POSITION)
        if is_survey and error.__cause__ is not None and not isinstance(error.__cause__, OSError):
            raise incomplete_survey(path) from error
        raise


def _need_of_node(name: str, head: bytes) -> Need:
    """Return how much a recovery needs of an archive's member. Links and blank files may stand for a missing input."""
    if name.endswith(".timeindex") and head.endswith(bytes(_TIME_INDEX_ENTRY_BYTES)):
        return Need.NAME  # It is preallocated: 10 MiB that tell nothing.
    if _REPLICA_FILE.fullmatch(name) or is_archive(head) or need_of(name, head) is Need.CONTENT:
        return Need.CONTENT
    return Need.NOTHING if any(head) else Need.NAME
