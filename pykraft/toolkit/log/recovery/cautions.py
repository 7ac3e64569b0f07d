"""Determines the additional warnings that `log recover` prints with its report; no IO."""

from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.protocol.uuids import Uuid
from pykraft.toolkit.log.recovery.differences import served_differences
from pykraft.toolkit.log.recovery.plan import Plan
from pykraft.toolkit.log.recovery.retention import retentions
from pykraft.toolkit.log.recovery.survey import ConfigFile, Disk, Replica


class Cautions(NamedTuple):
    """The conditions that add warnings to the output of a recovery."""

    assumed_retention: list[int]
    """The brokers that lack old messages which may simply have expired, but whose retention is unconfirmed.

    The recovery backs up such messages as a precaution.
    """
    may_drop_markers: bool
    """Whether the cluster uses transactions and a broker's release can lose transaction markers (KAFKA-20734)."""


def cautions(image: MetadataImage, disks: Sequence[Disk], plan: Plan) -> Cautions:
    """Return the warnings for a recovery plan: assumed retention settings, and the risk of lost transaction markers.

    `image` is the metadata that results from the plan.
    """
    return Cautions(_assumed_retention(image, disks, plan), _may_drop_markers(image))


def _assumed_retention(image: MetadataImage, disks: Sequence[Disk], plan: Plan) -> list[int]:
    retention = retentions(image, disks)
    by_partition = defaultdict[tuple[Uuid | None, int], list[Replica]](list)
    for copy in retention:
        by_partition[copy.topic_id, copy.partition].append(copy)
    with_own_file = {disk.node_id for disk in disks if disk.config_file is ConfigFile.OWN}
    brokers = set()
    for copies in by_partition.values():
        if any(copy in plan.moved or copy in plan.copied for copy in copies):
            for copy in copies:
                confirmed, likely, _ = retention[copy]
                missing = (run for holder in copies for _, run, _ in served_differences(holder, copy, confirmed))
                lacks_beginning = any(copy.deleted_before <= run.first < copy.start_offset for run in missing)
                is_time_assumed = confirmed.expired_before_ms != likely.expired_before_ms
                if lacks_beginning and (is_time_assumed or copy.broker not in with_own_file):
                    brokers.add(copy.broker)
    return sorted(brokers)


def _may_drop_markers(image: MetadataImage) -> bool:
    if "__transaction_state" not in image.topics_by_name:
        return False
    # The brokers may be newer than the cluster's metadata.version.
    features = [feature for broker in image.brokers.values() for feature in broker.features]
    level = max(
        [image.metadata_version, *(feature.max_version for feature in features if feature.name == FEATURE_NAME)]
    )
    newest = max(version for version in MetadataVersion if version <= level)
    return Release.of_metadata_version(newest).drops_markers_of_offline_partitions
