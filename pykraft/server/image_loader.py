"""Builds a node's image from its log, in slices between which the event loop serves the quorum.

Source: metadata/.../image/loader/MetadataLoader.java.
"""

import logging
from collections.abc import Callable, Generator, Sequence
from contextlib import closing
from itertools import repeat
from typing import Final, Protocol

import trio

from pykraft.common import collector
from pykraft.common.progress import Bar
from pykraft.core.controller.configs.unsupported import drop_unsupported_configs
from pykraft.core.controller.releases import Release
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.replay import apply_values
from pykraft.core.log.batch import Batch
from pykraft.core.log.checkpoint import checkpoint_name, iter_checkpoint
from pykraft.core.log.epochs import OffsetAndEpoch
from pykraft.core.log.errors import OffsetOutOfRangeError
from pykraft.core.log.metadata_log import MetadataLog

log = logging.getLogger(__name__)

SLICE_RECORDS: Final = 1_000
"""The number of records to apply before yielding to other tasks, which takes about 10 ms.

It is small because a concurrent request needs a dozen turns of the event loop.
"""

type _Steps = Generator[int]
"""A generator that applies records step by step, and yields the number of records in each step."""


class ImageListener(Protocol):
    """A subscriber to the metadata image. `load` receives each newly loaded image, and `update` each change."""

    def load(self, image: MetadataImage) -> None: ...

    def update(self, image: MetadataImage, delta: MetadataDelta) -> None: ...


class ImageLoader:
    """Loads the image of one node, and applies further committed records to it.

    The writer calls it under its lock. Every `end_offset` must be committed: the quorum may truncate the rest of the
    log meanwhile. All methods raise CorruptLogError, ProtocolError and ReplayError.
    """

    def __init__(self, opened: MetadataLog, release: Release, followers: Sequence[ImageListener]) -> None:
        self._log = opened
        self._release = release
        self._followers = followers
        self._has_loaded = False

    async def catch_up(self, image: MetadataImage, publish: Callable[[], None], end_offset: int) -> MetadataImage:
        """Apply the records before `end_offset` to `image`, calling `publish` now and then between batches.

        Returns `image`, which must have only committed records. Returns a newly loaded image instead on the first call,
        or if the log no longer has the records that follow `image`.
        """
        if not self._has_loaded or image.offset + 1 < self._log.start_offset:
            return await self.reload(end_offset)
        if image.offset + 1 >= end_offset:
            return image
        slices = _Slices()
        try:
            for batch in self._log.iter_batches(image.offset + 1, skip_no_ops=True, end_offset=end_offset):
                for count in _apply_batch(image, batch):
                    if slices.is_full(count):
                        if image.offset + 1 == batch.header.next_offset:
                            publish()
                        await trio.lowlevel.checkpoint()
        except OffsetOutOfRangeError:
            return await self.reload(end_offset)  # The leader's snapshot has replaced the log meanwhile.
        return image

    async def take_over(self, image: MetadataImage, publish: Callable[[], None], end_offset: int) -> MetadataImage:
        """Bring the image up to `end_offset` when this node becomes the leader, and return it.

        Configs that the emulated Kafka release does not support are dropped, as they are from a newly loaded image.
        """
        current = await self.catch_up(image, publish, end_offset)
        if current is image:
            drop_unsupported_configs(current, self._release)
        return current

    async def reload(self, end_offset: int, delta_from: int | None = None) -> MetadataImage:
        """Load and return a new image. Unless `delta_from` is given, also call `load` on each `ImageListener`.

        If a transaction is open, the listeners get the image from before it, since they would not be told of an abort.
        With `delta_from`, they instead get the changes after that offset later, as a delta.
        """
        image = stable = await self.load(end_offset, delta_from)
        if delta_from is None:
            if image.transaction_start_offset is not None:
                stable = await self.load(image.transaction_start_offset)
            for follower in self._followers:
                follower.load(stable)
        self._has_loaded = True
        return image

    async def load(self, end_offset: int, delta_from: int | None = None) -> MetadataImage:
        """Build an image from the snapshot and the log, like `replay`, but yield to other tasks regularly.

        Configs that the configured Kafka release does not support are dropped.
        """
        while True:
            image, snapshot, slices = MetadataImage(), self._log.latest_snapshot, _Slices()
            try:
                with closing(_load(image, self._log, snapshot, delta_from, end_offset)) as steps:
                    for count in steps:
                        if slices.is_full(count):
                            await trio.lowlevel.checkpoint()
            except OffsetOutOfRangeError, FileNotFoundError:
                if self._log.latest_snapshot == snapshot:
                    raise
                log.info("A newer snapshot has replaced the files that were being loaded.")
            else:
                drop_unsupported_configs(image, self._release)
                return image


class _Slices:
    """Counts the applied records, so that loading can yield to other tasks after every SLICE_RECORDS records."""

    def __init__(self) -> None:
        self._count = 0

    def is_full(self, count: int) -> bool:
        """Count `count` more records. Return True, and start a new slice, once SLICE_RECORDS is reached."""
        self._count += count
        if self._count < SLICE_RECORDS:
            return False
        self._count = 0
        return True


def replay(opened: MetadataLog, delta_from: int | None = None, *, end_offset: int | None = None) -> MetadataImage:
    """Build the image from the latest snapshot and the log after it, up to `end_offset` if given.

    The image's delta has the changes after `delta_from`, which must be the last offset of a batch; without it, the
    delta is empty. This blocks, so a running voter must not call it. Raises CorruptLogError, ProtocolError,
    ReplayError.
    """
    image = MetadataImage()
    for _ in _load(image, opened, opened.latest_snapshot, delta_from, end_offset):
        pass
    return image


def _load(
    image: MetadataImage,
    opened: MetadataLog,
    snapshot: OffsetAndEpoch | None,
    delta_from: int | None,
    end_offset: int | None,
) -> _Steps:
    with collector.paused(), Bar("Loading the metadata log") as bar:
        # The snapshot at offset 0 holds bootstrap records, not committed metadata: see bootstrap.py.
        if snapshot is not None and snapshot.offset > 0:
            yield from _apply_snapshot(image, opened, snapshot)
        for batch in opened.iter_batches(image.offset + 1, progress=bar, skip_no_ops=True, end_offset=end_offset):
            yield from _apply_batch(image, batch)
            if delta_from is None or image.offset <= delta_from:
                image.take_delta()


def _apply_snapshot(image: MetadataImage, opened: MetadataLog, snapshot: OffsetAndEpoch) -> _Steps:
    """Apply a snapshot to the image in slices. As in Kafka, all its records get the snapshot's last offset."""
    last_offset = snapshot.offset - 1
    log.info("Loading snapshot %s.", checkpoint_name(snapshot))
    for batch in iter_checkpoint(opened.directory / checkpoint_name(snapshot)):
        if batch.header.is_control:
            continue
        for first in range(0, len(batch.values), SLICE_RECORDS):
            values = batch.values[first : first + SLICE_RECORDS]
            apply_values(image, values, repeat(last_offset), snapshot.epoch)
            image.take_delta()
            yield len(values)
    image.offset, image.epoch = last_offset, snapshot.epoch


def _apply_batch(image: MetadataImage, batch: Batch) -> _Steps:
    """Apply a batch to the image in slices. A control batch only updates the offset and epoch."""
    header = batch.header
    if header.is_control:
        image.offset, image.epoch = header.next_offset - 1, header.leader_epoch
        yield 1
        return
    for first in range(0, len(batch.values), SLICE_RECORDS):
        values = batch.values[first : first + SLICE_RECORDS]
        apply_values(image, values, range(header.base_offset + first, header.next_offset), header.leader_epoch)
        yield len(values)
