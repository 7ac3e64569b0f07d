"""The data directory of a controller: formatted on first start, checked and recovered on every start."""

from __future__ import annotations

import gc
import logging
import sys
from collections.abc import Callable
from itertools import repeat
from pathlib import Path
from random import Random
from typing import Final

import msgspec

from pykraft.common import collector, real_time
from pykraft.common.terminal import show_status
from pykraft.controller.configs.controller_config import ControllerConfig
from pykraft.errors import PykraftError
from pykraft.image.delta import MetadataDelta
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.replay import apply_values
from pykraft.log.batch import Batch
from pykraft.log.checkpoint import DAMAGED_SUFFIX, checkpoint_name, iter_checkpoint
from pykraft.log.epochs import OffsetAndEpoch
from pykraft.log.meta_properties import MetaProperties, read_meta_properties, write_meta_properties
from pykraft.log.metadata_log import LogConfig, MetadataLog
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.uuids import Uuid, random_uuid, uuid_from_text, uuid_to_text

log = logging.getLogger(__name__)

PROGRESS_AFTER_S: Final = 2.0
PROGRESS_INTERVAL_S: Final = 0.2
FROZEN_PARTITIONS_MIN: Final = 10_000
"""From this many partitions on, the image is excluded from garbage collection, to avoid pauses at any time."""


class StorageError(PykraftError):
    """A data directory that cannot be used as configured; the message says why and what to do."""


class Storage(msgspec.Struct, frozen=True):
    """An open data directory: who it belongs to, and its log."""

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
    """Open `directory` as that of node `config.node_id`, and format it when it is new.

    With `truncate_damaged`, a damaged log ends before the damage. A new directory gets `directory_id` if one is given,
    and needs a `cluster_id` unless the node `is_alone`.
    With `cluster_id` None it is that of the directory, or a random one for a new directory. Raises LogError (its
    subclass ForeignDirectoryError for the directory of another node or cluster), StorageError, OSError.
    """
    if cluster_id is not None:
        _check_cluster_id(cluster_id)
    if METADATA_DIRECTORY in (resolved := directory.resolve()).parts and read_meta_properties(directory) is None:
        parent = Path(*resolved.parts[: resolved.parts.index(METADATA_DIRECTORY)])
        raise StorageError(
            f"{directory} is in the metadata log of another data directory, and is not formatted: give {parent}, which"
            " a controller changes, or use `pykraft log serve` to replay the log unchanged"
        )
    opened = MetadataLog.open(
        directory,
        LogConfig(config.metadata_log_segment_bytes, config.metadata_log_segment_ms),
        truncate_damaged=truncate_damaged,
        progress=Progress(f"Checking the log in {directory}"),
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


def _check_cluster_id(text: str) -> None:
    """Kafka expects the 22 characters of a UUID; some old ZooKeeper clusters have other ids, which brokers accept."""
    try:
        uuid_from_text(text)
    except ValueError:
        if not text or not text.isprintable() or text != text.strip():
            raise StorageError(f"cluster id {text!r}: give the id that the brokers have") from None


def replay(opened: MetadataLog, delta_from: int | None = None, *, end_offset: int | None = None) -> MetadataImage:
    """The image from the latest snapshot and the log after it, up to `end_offset` if given; its delta starts after
    offset `delta_from`, the last one of a batch, and is empty without it.

    Raises CorruptLogError, ProtocolError, ReplayError.
    """
    image = MetadataImage()
    collects = gc.isenabled()
    # Loading creates many objects and no garbage: a collection would only take time.
    gc.disable()
    try:
        snapshot = opened.latest_snapshot
        start_offset = opened.start_offset
        # That of everything before offset 0 has no metadata yet, but what the log is to begin with: see bootstrap.py.
        if snapshot is not None and snapshot.offset > 0:
            start_offset = _load_snapshot(image, opened, snapshot)
        image.take_delta()
        progress = Progress("Loading the metadata log")
        for batch in opened.iter_batches(start_offset, progress=progress, skip_no_ops=end_offset is None):
            if end_offset is not None and batch.header.next_offset > end_offset:
                break
            apply_batch(image, batch)
            if delta_from is None or image.offset <= delta_from:
                image.take_delta()
        if image.partition_count >= FROZEN_PARTITIONS_MIN:
            collector.freeze()
    finally:
        if collects:
            gc.enable()
    return image


class GrownImage:
    """A publisher that excludes an image from garbage collection again when its partitions have doubled: a collection
    that looks at 100 000 new ones takes 0.1 s."""

    def __init__(self) -> None:
        self._freeze_at = FROZEN_PARTITIONS_MIN

    def __call__(self, image: MetadataImage, delta: MetadataDelta) -> None:
        if image.partition_count >= self._freeze_at:
            collector.freeze()
            self._freeze_at = 2 * image.partition_count


def _load_snapshot(image: MetadataImage, opened: MetadataLog, snapshot: OffsetAndEpoch) -> int:
    """Apply a snapshot and return the offset after it. All of its records have its last offset, as in Kafka."""
    last_offset = snapshot.offset - 1
    log.info("Loading snapshot %s.", checkpoint_name(snapshot))
    for batch in iter_checkpoint(opened.directory / checkpoint_name(snapshot)):
        if not batch.header.is_control:
            apply_values(image, batch.values, repeat(last_offset), snapshot.epoch)
            image.take_delta()
    image.offset, image.epoch = last_offset, snapshot.epoch
    return snapshot.offset


def apply_batch(image: MetadataImage, batch: Batch) -> None:
    """Apply one batch of the log; a control record only moves the offset."""
    header = batch.header
    if header.is_control:
        image.offset, image.epoch = header.next_offset - 1, header.leader_epoch
    else:
        apply_values(image, batch.values, range(header.base_offset, header.next_offset), header.leader_epoch)


class Progress:
    """Shows on a terminal, after PROGRESS_AFTER_S seconds, how much of a file is done."""

    def __init__(self, what: str, clock: Callable[[], float] = real_time.monotonic) -> None:
        self._what = what
        self._clock = clock
        self._next_s = clock() + PROGRESS_AFTER_S
        self._visible = sys.stderr.isatty()
        self._shown = False

    def __call__(self, done: int, total: int) -> None:
        ends = done >= total
        if not self._visible or (self._clock() < self._next_s and not (ends and self._shown)):
            return
        self._next_s = self._clock() + PROGRESS_INTERVAL_S
        self._shown = True
        show_status(sys.stderr, f"{self._what}: {100 * done // max(total, 1)} % of {total >> 20} MiB")
        if ends:
            sys.stderr.write("\n")
