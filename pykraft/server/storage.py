"""The data directory of a controller: formatted on first start, checked and recovered on every start."""

import logging
from pathlib import Path
from random import Random

import msgspec

from pykraft.common.progress import Bar
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.log.checkpoint import DAMAGED_SUFFIX, checkpoint_name
from pykraft.core.log.meta_properties import MetaProperties, read_meta_properties, write_meta_properties
from pykraft.core.log.metadata_log import LogConfig, MetadataLog
from pykraft.errors import PykraftError
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.uuids import Uuid, random_uuid, uuid_from_text, uuid_to_text

log = logging.getLogger(__name__)


class StorageError(PykraftError):
    """A data directory that cannot be used as configured; the message says why and what to do."""


class Storage(msgspec.Struct, frozen=True):
    """An open data directory: its cluster id, its directory id and its metadata log."""

    cluster_id: str
    directory_id: Uuid
    log: MetadataLog


def open_storage(
    directory: Path,
    config: ControllerConfig,
    cluster_id: str | None,
    rng: Random,
    *,
    truncate_damaged: bool = False,
    is_alone: bool = True,
    directory_id: Uuid | None = None,
) -> Storage:
    """Open the data directory of node `config.node_id`, and format it if it is new.

    With `truncate_damaged`, a damaged log is truncated before the damage. A new directory gets `directory_id` if one is
    given. `cluster_id` defaults to the id in the directory. A new directory requires it, unless the node `is_alone`, in
    which case the default is a random id.

    Raises LogError (ForeignDirectoryError for the directory of another node or cluster), StorageError, OSError.
    """
    if cluster_id is not None:
        check_cluster_id(cluster_id)
    if METADATA_DIRECTORY in (resolved := directory.resolve()).parts and read_meta_properties(directory) is None:
        parent = Path(*resolved.parts[: resolved.parts.index(METADATA_DIRECTORY)])
        raise StorageError(
            f"{directory} is in the metadata log of another data directory, and is not formatted: give {parent}, which"
            " a controller changes, or use `pykraft log serve` to replay the log unchanged"
        )
    with Bar("Checking the metadata log") as bar:
        opened = MetadataLog.open(
            directory,
            LogConfig(config.metadata_log_segment_bytes, config.metadata_log_segment_ms),
            truncate_damaged=truncate_damaged,
            progress=bar,
        )
    try:
        properties = _properties(directory, config.node_id, cluster_id, opened, rng, directory_id, is_alone=is_alone)
    except BaseException:
        opened.close()
        raise
    _report(opened)
    assert properties.cluster_id is not None
    assert properties.directory_id is not None
    return Storage(properties.cluster_id, properties.directory_id, opened)


def _report(opened: MetadataLog) -> None:
    recovery = opened.recovery
    torn, behind = recovery.torn_tail, recovery.started_over_at
    if torn is not None:
        log.warning("%s: cut %d bytes of an append that was not finished: %s", torn.path, torn.size, torn.reason)
    if recovery.left_out is not None:
        log.warning(
            "%s: left out everything from offset %d on, and kept it in files *%s: %s. Restart the brokers that read it",
            opened.directory,
            recovery.left_out.offset,
            DAMAGED_SUFFIX,
            recovery.left_out.reason,
        )
    if behind is not None:
        log.warning(
            "%s: the log ended before the snapshot %s: it was removed and continues after the snapshot",
            opened.directory,
            checkpoint_name(behind),
        )
    for damage in recovery.damaged:
        log.warning(
            "%s is corrupt at byte %d: %s; it is not needed and was renamed",
            damage.path,
            damage.position,
            damage.reason,
        )


def _properties(
    directory: Path,
    node_id: int,
    cluster_id: str | None,
    opened: MetadataLog,
    rng: Random,
    directory_id: Uuid | None,
    *,
    is_alone: bool,
) -> MetaProperties:
    properties = read_meta_properties(directory)
    if properties is None:
        if opened.end_offset > 0:
            raise StorageError(
                f"{directory} has a metadata log but no meta.properties: restore that file, or give another directory"
            )
        if cluster_id is None and not is_alone:
            raise StorageError(
                f"{directory} is new, and this controller is one of several: give all the same --cluster-id"
            )
        cluster_id = cluster_id or uuid_to_text(random_uuid(rng))
        properties = MetaProperties(cluster_id, node_id, directory_id or random_uuid(rng), version=1)
        write_meta_properties(directory, properties)
        log.info("Formatting %s with cluster id %s and node id %d.", directory, properties.cluster_id, node_id)
        return properties
    properties.check(directory, cluster_id=cluster_id, node_id=node_id)
    if properties.directory_id is None:
        properties = MetaProperties(properties.cluster_id, properties.node_id, random_uuid(rng), properties.version)
        write_meta_properties(directory, properties)
    return properties


def check_cluster_id(text: str) -> None:
    """Raise StorageError for an empty, unprintable or padded cluster id.

    It need not be a UUID: some old ZooKeeper clusters have other ids, which brokers accept.
    """
    try:
        uuid_from_text(text)
    except ValueError:
        if not text or not text.isprintable() or text != text.strip():
            raise StorageError(f"cluster id {text!r}: give the id that the brokers have") from None
