"""The file `partition.metadata`, which holds the topic id of the metadata log.

Kafka: `storage/internals/checkpoint/PartitionMetadataFile.java`.
"""

from pathlib import Path

from pykraft.core.log.errors import LogStateError
from pykraft.core.log.files import read_state_file, replace_file

FILE_NAME = "partition.metadata"
_TEXT = "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAAAQ"


def check_topic(directory: Path) -> None:
    """Check that `partition.metadata` has the metadata topic's id, or create it. Raises `LogStateError`, OSError."""
    path = directory / FILE_NAME
    text = read_state_file(path)
    if text is None:
        replace_file(path, _TEXT)
        return
    if text.split() != _TEXT.split():
        raise LogStateError(path, f"holds {text[:100]!r}, not the topic id of the metadata log")
