"""Reads the metadata log from the disks of a local migration's controllers, when their quorum cannot serve it."""

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.errors import PykraftError
from pykraft.testing.errors import ControllerError
from pykraft.toolkit.log.recorded import open_log
from pykraft.toolkit.migration.orchestrator.decisions.waits import listed


def most_advanced_image(directories: Mapping[int, Path], written_offset: int) -> MetadataImage:
    """Read the metadata log in each voter's directory, and return the image with the highest epoch and offset.

    Raises ControllerError if committed records may be missing: either a majority of the disks is wiped, or the log ends
    before `written_offset`, the last offset written to ZooKeeper. Also raises it if the migration is finalized.
    """
    images = {}
    for node_id, directory in directories.items():
        with suppress(PykraftError, OSError):
            image = open_log(directory).image()
            if image.zk_migration_state in (ZkMigrationState.MIGRATION, ZkMigrationState.POST_MIGRATION):
                images[node_id] = image
    wiped = directories.keys() - images.keys()
    if 2 * len(wiped) > len(directories):
        raise ControllerError(f"the disk of controller {listed(wiped)} has no readable log of this migration")
    latest = max(images.values(), key=lambda image: (image.epoch, image.offset))
    if latest.zk_migration_state is ZkMigrationState.POST_MIGRATION:
        raise ControllerError("the controllers' disks show that the migration is finalized")
    if latest.offset < written_offset:
        raise ControllerError(f"the log on the controllers' disks ends before offset {written_offset} in /migration")
    return latest
