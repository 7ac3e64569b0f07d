"""The file `meta.properties`: which cluster and node a data directory belongs to.

Kafka: `metadata/properties/MetaProperties.java`, `MetaPropertiesEnsemble.java`. Version 0 was written in
ZooKeeper mode and has `broker.id`, version 1 has `node.id`; unknown keys are ignored.
"""

from pathlib import Path

import msgspec

from pykraft.common.user_files import UserFileError
from pykraft.config.errors import ConfigError
from pykraft.config.properties import Properties, properties_text
from pykraft.core.log.errors import LogStateError
from pykraft.core.log.files import replace_file
from pykraft.protocol.uuids import Uuid, uuid_from_text, uuid_to_text

FILE_NAME = "meta.properties"


class ForeignDirectoryError(LogStateError):
    """The directory belongs to another cluster or another node."""


class MetaProperties(msgspec.Struct, frozen=True):
    """The content of `meta.properties`, with None for a missing key. `node_id` is `broker.id` in version 0."""

    cluster_id: str | None
    node_id: int | None
    directory_id: Uuid | None = None
    version: int = 1

    def check(self, directory: Path, *, cluster_id: str | None, node_id: int) -> None:
        """Raise `ForeignDirectoryError` unless the directory belongs to the given cluster and node.

        With `cluster_id` None any cluster id passes. A file of version 0 is checked like one of version 1, because a
        migrated node keeps its directory.
        """
        path = directory / FILE_NAME
        if self.cluster_id is None:
            raise ForeignDirectoryError(path, "has no cluster.id: format the directory")
        if cluster_id is not None and self.cluster_id != cluster_id:
            reason = f"belongs to cluster {self.cluster_id}, this node is in cluster {cluster_id}: "
            raise ForeignDirectoryError(path, reason + "give the node another directory or the right cluster id")
        if self.node_id != node_id:
            owner = "no node" if self.node_id is None else f"node {self.node_id}"
            reason = f"belongs to {owner}, this is node {node_id}: "
            raise ForeignDirectoryError(path, reason + "give the node another directory or the right node.id")


def read_meta_properties(directory: Path) -> MetaProperties | None:
    """Read `meta.properties` in `directory`, or return None if it is missing. Raises `LogStateError`, OSError."""
    path = directory / FILE_NAME
    try:
        found = Properties.read(path)
    except (ConfigError, UserFileError) as error:
        if isinstance(error.__cause__, FileNotFoundError):
            return None
        if isinstance(error.__cause__, OSError):
            raise error.__cause__ from None
        raise LogStateError(path, f"is not a properties file: {error}") from error
    version = _integer(path, found, "version") or 0
    if version not in (0, 1):
        raise LogStateError(path, f"has version {version}, 0 and 1 are known")
    directory_id = found.get("directory.id")
    try:
        uuid = None if directory_id is None else uuid_from_text(directory_id)
    except ValueError as error:
        raise LogStateError(path, f"has a bad directory.id: {error}") from error
    node_id = _integer(path, found, "node.id" if version else "broker.id")
    return MetaProperties(found.get("cluster.id"), node_id, uuid, version)


def write_meta_properties(directory: Path, properties: MetaProperties) -> None:
    """Replace `meta.properties` atomically and durably. Raises OSError."""
    rows: list[tuple[str, str]] = [("version", str(properties.version))]
    if properties.cluster_id is not None:
        rows.append(("cluster.id", properties.cluster_id))
    if properties.node_id is not None:
        rows.append(("node.id" if properties.version else "broker.id", str(properties.node_id)))
    if properties.directory_id is not None:
        rows.append(("directory.id", uuid_to_text(properties.directory_id)))
    replace_file(directory / FILE_NAME, properties_text(dict(rows)))


def _integer(path: Path, found: Properties, key: str) -> int | None:
    value = found.get(key)
    if value is None:
        return None
    try:
        return int(value)
    except ValueError:
        raise LogStateError(path, f"has {key}={value}, which is not a number") from None
