"""Builds the first records of a new log from the checkpoint that Kafka writes when it formats a directory.

Up to Kafka 4.3 that file is bootstrap.checkpoint. From 4.4 on (KIP-1170) it is the snapshot at offset 0, in which
earlier releases store only the voters of a dynamic quorum.
Source: metadata/src/main/java/org/apache/kafka/metadata/bootstrap/BootstrapDirectory.java and
.../controller/ActivationRecordsGenerator.java.
"""

import logging
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from pykraft.common.path_checks import exists
from pykraft.core.controller.activation import activation_records
from pykraft.core.controller.releases import Release
from pykraft.core.controller.result import ControllerResult, OperationContext
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.log.checkpoint import BOOTSTRAP_NAME, checkpoint_name, read_checkpoint
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from pykraft.protocol.record_frame import ApiMessageAndVersion, decode_record
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.server.storage import StorageError

log = logging.getLogger(__name__)

FORMATTED: Final = OffsetAndEpoch(0, 0)
"""The id of the snapshot that formatting a directory creates."""


def activate(ctx: OperationContext, directory: Path) -> ControllerResult[None]:
    """Return the records that a controller writes when it becomes active.

    In a new log they include those of the bootstrap checkpoint, if there is one. Raises ActivationError, StorageError
    for an unknown metadata.version, CorruptLogError, OSError.
    """
    if ctx.image.features:
        return activation_records(ctx)
    for path in (directory / METADATA_DIRECTORY / checkpoint_name(FORMATTED), directory / BOOTSTRAP_NAME):
        bootstrap = [decode_record(value) for value in read_checkpoint(path)] if exists(path) else []
        if bootstrap:
            break
    else:
        return activation_records(ctx)
    version = _metadata_version(path, bootstrap)
    if version is not None:
        log.info("Beginning the log as %s says, at metadata.version %s.", path, version.text)
        ctx = replace(ctx, config=replace(ctx.config, metadata_version=version))
    return activation_records(ctx, _others(path, bootstrap, ctx.config.release))


def _others(path: Path, records: Sequence[ApiMessageAndVersion], release: Release) -> list[ApiMessageAndVersion]:
    """Return the bootstrap records other than metadata.version, dropping unsupported features with a warning."""
    supported = {feature.name: feature for feature in release.features}
    kept = []
    for record in records:
        message = record.message
        if _is_metadata_version(record):
            continue
        if isinstance(message, FeatureLevelRecord):
            known = supported.get(message.name)
            if known is None or not known.min_version <= message.feature_level <= known.max_version:
                log.warning(
                    "%s sets %s %d, which this controller does not support: it stays off.",
                    path,
                    message.name,
                    message.feature_level,
                )
                continue
        kept.append(record)
    return kept


def _metadata_version(path: Path, records: Sequence[ApiMessageAndVersion]) -> MetadataVersion | None:
    for message, _ in records:
        if isinstance(message, FeatureLevelRecord) and message.name == FEATURE_NAME:
            if message.feature_level not in MetadataVersion.__members__.values():
                raise StorageError(
                    f"{path} sets metadata.version {message.feature_level}; this controller knows up to"
                    f" {max(MetadataVersion).value}: format the directory for an earlier release"
                )
            return MetadataVersion(message.feature_level)
    return None


def _is_metadata_version(record: ApiMessageAndVersion) -> bool:
    return isinstance(record.message, FeatureLevelRecord) and record.message.name == FEATURE_NAME
