"""Raises the versions of the partitions' state znodes to their partition epochs, for a rollback."""

import math
from collections.abc import Callable, Collection
from itertools import islice
from typing import Final

import trio

from pykraft.client.zk_reader import PARTITIONS_PER_READ_MAX, read_topics
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.protocol.uuids import uuid_to_text
from pykraft.toolkit.migration.orchestrator.progress import Reporter
from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import get_data_many
from pykraft.zookeeper.port import DataResult, Op, SetData, ZooKeeperPort, failed_index, request_bytes

RAISE_ATTEMPTS_MAX: Final = 10
WRITES_PER_MULTI_MAX: Final = 1_000
REPORT_INTERVAL_S: Final = 10.0


async def raise_state_versions(
    port: ZooKeeperPort, image: MetadataImage, topics: Collection[str], report: Reporter
) -> list[str]:
    """Write each state znode of `topics` again, unchanged, until its version has reached the partition epoch.

    Kafka's controller writes a znode once for several changes. ZooKeeper's controller takes the version for the
    partition epoch, and brokers ignore its decisions while they know a higher one (Partition.scala). Every write is
    conditional, so a KRaft controller may be writing too. Returns the paths of the znodes that stay behind. Raises
    ZooKeeperError.
    """
    left, reported_s = 0, -math.inf

    def on_written(count: int) -> None:
        nonlocal left, reported_s
        left -= count
        if left >= WRITES_PER_MULTI_MAX and trio.current_time() >= reported_s + REPORT_INTERVAL_S:
            report(
                f"raising the versions of partition state znodes to their partition epochs: {left:,} writes are left"
            )
            reported_s = trio.current_time()

    for _attempt in range(RAISE_ATTEMPTS_MAX):
        behind = list((await _behind(port, image, topics)).items())
        if not behind:
            return []
        left = sum(len(versions) for _, versions in behind)
        for start in range(0, len(behind), PARTITIONS_PER_READ_MAX):
            await _raise(port, dict(behind[start : start + PARTITIONS_PER_READ_MAX]), on_written)
    return list(await _behind(port, image, topics))


async def _behind(port: ZooKeeperPort, image: MetadataImage, names: Collection[str]) -> dict[str, range]:
    """Map each partition state znode whose version is below the partition epoch to `range(version, epoch)`."""
    found = {}
    async for topics in read_topics(port, sorted(names), PlainPasswords(), strict=False):
        for name, held in topics.items():
            topic = image.topics_by_name.get(name)
            if topic is None or held.assignment is None or held.assignment.topic_id != uuid_to_text(topic.id):
                continue
            for number, version in held.partition_epochs.items():
                if number in topic.partitions and version < (epoch := topic.partitions[number].partition_epoch):
                    found[paths.topic_partition_state(name, number)] = range(version, epoch)
    return found


async def _raise(port: ZooKeeperPort, behind: dict[str, range], on_written: Callable[[int], None]) -> None:
    """Rewrite each znode unchanged until it has reached its target version.

    The multi requests are built one at a time, because a recovered log may have partition epochs that are 100,000
    ahead.
    """
    results = zip(behind, await get_data_many(port, list(behind)), strict=True)
    held = {path: found for path, found in results if isinstance(found, DataResult)}
    ops = (
        SetData(path, found.data, version)
        for path, found in held.items()
        for version in range(found.stat.version, behind[path].stop)
    )
    chroot = port.session.chroot
    largest = max((request_bytes([SetData(path, found.data, 0)], chroot) for path, found in held.items()), default=1)
    size = max(1, min(WRITES_PER_MULTI_MAX, port.request_bytes_max // largest))
    while multi := list[Op](islice(ops, size)):
        if failed_index(await port.multi(multi)) is not None:
            return  # The controller has written meanwhile: the caller reads again.
        on_written(len(multi))
