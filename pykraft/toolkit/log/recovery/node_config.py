"""Checks that the file given to `log survey --config` belongs to the node, and reads its retention settings."""

import os
from collections.abc import Container, Mapping
from pathlib import Path

from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import Properties
from pykraft.core.log.errors import LogStateError
from pykraft.core.log.meta_properties import MetaProperties, read_meta_properties
from pykraft.toolkit.log.errors import warn_once
from pykraft.toolkit.log.recovery.survey import CLEANUP_POLICY, RETENTION_SETTINGS, ConfigFile


def read_node_config(path: Path, metas: Mapping[Path, MetaProperties]) -> tuple[ConfigFile | None, dict[str, str]]:
    """Read a node's properties file, and return (trust level, retention settings).

    The trust level says how certain it is that the file belongs to the data directories in `metas`. Logs a warning
    unless that is confirmed, and returns (None, {}) if the file cannot be theirs. Raises ConfigError, UserFileError.
    """
    # The broker may have had another environment than this command, so no config provider is called.
    written = KafkaConfig.of_other_machine(Properties.read(path))
    config = KafkaConfig(written.known, written.known, {})
    settings = {key: config[key] for key in RETENTION_SETTINGS if key in config}
    try:
        for key in settings.keys() - {CLEANUP_POLICY}:
            config.integer(key, -1)
        contradiction = _contradiction(config, metas, written.unknown)
    except ConfigError as error:
        contradiction = f"Kafka would not start with it ({error})"
    if not any(key in written for key in ("node.id", "broker.id", "log.dirs", "log.dir", *RETENTION_SETTINGS)):
        contradiction = "it has no node.id, log.dirs or retention setting"
    if contradiction:
        warn_once(f"{path} is ignored, because {contradiction}. Survey again with the file that the node ran with")
        return None, {}
    if provided := [key for key in RETENTION_SETTINGS if key in written.unknown]:
        kind, doubt = ConfigFile.UNCONFIRMED, f"{provided[0]} comes from a config provider"
    elif unnamed := sorted(metas.keys() - _directories(config)):
        kind = ConfigFile.SAME_ID if config.node_id == metas[unnamed[0]].node_id else ConfigFile.UNCONFIRMED
        doubt = f"it does not name {unnamed[0]}"
    else:
        return ConfigFile.OWN, settings
    warn_once(
        f"the retention settings in {path} are used but not confirmed, because {doubt}. A recovery will therefore also"
        " save segments that seem to have expired"
    )
    return kind, settings


def _contradiction(config: KafkaConfig, metas: Mapping[Path, MetaProperties], provided: Container[str]) -> str | None:
    """Return why a properties file cannot belong to the node with the data directories `metas`, or None if it can.

    The `provided` keys get their values from a config provider. Raises ConfigError.
    """
    surveyed_meta = next(iter(metas.values()))
    has_id = config.node_id not in (None, -1)  # In ZooKeeper mode, a broker may have a generated id.
    if has_id and config.node_id != surveyed_meta.node_id:
        return f"it is for node {config.node_id}, and the directories are of node {surveyed_meta.node_id}"
    directories = _directories(config)
    are_all_known = not any(key in provided for key in ("log.dirs", "metadata.log.dir"))
    if are_all_known and config.log_directories and len(directories) < len(metas):
        return f"it names fewer directories than the {len(metas)} that are surveyed"
    for directory in sorted(directories - metas.keys()):
        try:
            other = read_meta_properties(directory)
        except OSError, LogStateError:
            continue
        if other is not None and other.cluster_id != surveyed_meta.cluster_id:
            return f"its directory {directory} is of another cluster"
        # With the right id, the disk may be mounted on another broker's host, which uses the same paths.
        if other is not None and other.node_id != surveyed_meta.node_id and not has_id:
            return f"its directory {directory} is of node {other.node_id}"
    return None


def _directories(config: KafkaConfig) -> set[Path]:
    names = (*config.log_directories, config.metadata_log_directory)
    return {Path(os.path.realpath(name)) for name in names if name and "\0" not in name}
