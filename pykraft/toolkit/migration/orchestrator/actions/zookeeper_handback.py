"""Hands ZooKeeper back from the KRaft controllers to the brokers, in a rollback."""

from __future__ import annotations

import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from itertools import islice
from typing import Final

import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.client.zk_reader import PARTITIONS_PER_READ_MAX, read_topics
from pykraft.common.polling import async_poll
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration import claim_record, refused_logs
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.protocol.uuids import uuid_to_text
from pykraft.toolkit.migration.log_history.leaders_log import LeadersLog
from pykraft.toolkit.migration.orchestrator.progress import Reporter
from pykraft.toolkit.migration.progress.next_steps import BEFORE_BROKER_RESTART
from pykraft.toolkit.migration.progress.status_facts import status_facts
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.ops import get_data, get_data_many, require_applied
from pykraft.zookeeper.port import DataResult, Delete, Op, SetData, ZooKeeperPort, failed_index, request_bytes

RAISE_ATTEMPTS_MAX: Final = 10
WRITES_PER_MULTI_MAX: Final = 1_000
REPORT_INTERVAL_S: Final = 10.0
WRITTEN_TIMEOUT_S: Final = 5.0
FOLLOW_INTERVAL_S: Final = 0.2
UNKNOWN_EPOCHS: Final = (
    "the metadata log could not be read before the controllers stopped, so brokers may know higher partition epochs"
    " than ZooKeeper and ignore new leaders: if partitions stay under-replicated, restart each of their brokers by"
    f" hand, but {BEFORE_BROKER_RESTART}"
)


class ZooKeeperHandback:
    """Returns the controller role to the ZooKeeper-mode brokers during a rollback.

    First, each partition state znode's version must be raised to the partition epoch in the metadata log. The log
    cannot be read once the controllers have stopped, and another process may finish the rollback. So the versions are
    raised before each controller stops, and once more at the end, from the last image that this process has read.
    """

    def __init__(self) -> None:
        self._image: MetadataImage | None = None

    async def prepare(self, port: ZooKeeperPort, log: LeadersLog, report: Reporter) -> bool:
        """Raise the state znodes' versions before a controller stops. Return False if the log cannot be read."""
        try:
            # A write that is still in flight would take the version past the epoch.
            read = partial(status_facts, log, port)
            status = await async_poll(read, WRITTEN_TIMEOUT_S, until=lambda status: not status.unwritten)
        except NodeRequestError:
            return False
        self._image = status.image
        await raise_state_versions(port, status.image, report)
        return True

    async def follow(self, log: LeadersLog) -> None:
        """Poll the metadata log until cancelled, to have the latest image when a controller has stopped."""
        while True:
            with suppress(NodeRequestError):
                self._image = (await log.read())[1]
            await trio.sleep(FOLLOW_INTERVAL_S)

    async def release(self, port: ZooKeeperPort, report: Reporter, *, is_prepared: bool) -> list[str]:
        """Delete the KRaft controllers' znodes so that a broker becomes the controller, and return warnings.

        `is_prepared` means that some process has already raised the state znodes' versions.
        """
        image = self._image if is_prepared else None
        if image is not None:
            await raise_state_versions(port, image, report)
        await release(port)
        self._image = None
        return [] if is_prepared else [UNKNOWN_EPOCHS]


async def raise_state_versions(port: ZooKeeperPort, image: MetadataImage, report: Reporter) -> None:
    """Write each partition's state znode again, unchanged, until its version has reached the partition epoch.

    Kafka's controller writes a znode once for several changes. ZooKeeper's controller takes the version for the
    partition epoch, and brokers ignore its decisions while they know a higher one (Partition.scala). Every write is
    conditional, so a KRaft controller may be writing too. Raises ZooKeeperError.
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
        behind = list((await _behind(port, image)).items())
        if not behind:
            return
        left = sum(len(versions) for _, versions in behind)
        for start in range(0, len(behind), PARTITIONS_PER_READ_MAX):
            await _raise(port, dict(behind[start : start + PARTITIONS_PER_READ_MAX]), on_written)
    raise ZooKeeperError("the versions of partition state znodes stay behind their partition epochs: check their ACLs")


async def _behind(port: ZooKeeperPort, image: MetadataImage) -> dict[str, range]:
    """Map each partition state znode whose version is below the partition epoch to `range(version, epoch)`."""
    found = {}
    async for topics in read_topics(port, sorted(image.topics_by_name), PlainPasswords(), strict=False):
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


async def release(port: ZooKeeperPort) -> None:
    """Delete the stopped KRaft quorum's /controller znode, so that a ZooKeeper-mode broker becomes the controller.

    Also raises /controller_epoch to at least the KRaft epoch. KRaft controllers write their own epochs into partition
    states, and a ZooKeeper-mode controller elects no leader for a state with a later epoch than its own (KAFKA-20488).

    Also deletes /migration, or the next migration would skip the copy (KAFKA-17146), and the znodes with which pykraft
    detects outdated metadata logs. Raises ZooKeeperError, ZnodeError.
    """
    found = {path: await get_data(port, path) for path in (paths.MIGRATION, refused_logs.PATH, claim_record.PATH)}
    ops: list[Op] = [Delete(path, znode.stat.version) for path, znode in found.items() if znode is not None]
    held = await get_data(port, paths.CONTROLLER)
    if held is not None and (holder := znodes.decode_controller(held.data)).is_kraft:
        counted = await get_data(port, paths.CONTROLLER_EPOCH)
        assert counted is not None  # a claim writes both
        epoch = max(znodes.decode_controller_epoch(counted.data), holder.kraft_controller_epoch or 0)
        ops.append(SetData(paths.CONTROLLER_EPOCH, znodes.encode_controller_epoch(epoch), counted.stat.version))
        ops.append(Delete(paths.CONTROLLER, held.stat.version))
    require_applied("releasing", ops, await port.multi(ops))
