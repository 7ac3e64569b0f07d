"""Replays a long stretch of a log whose intermediate states nobody reads.

A partition changes many times in such a stretch. Its states are kept aside here, so that the image updates its counts
and its delta once for each partition instead of once for each record.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Any, Final

from msgspec.structs import replace

from pykraft.image.errors import ReplayError
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.model import PartitionRegistration, TopicImage
from pykraft.image.partition_merge import SHARED_MAX, change_partition, only_isr
from pykraft.image.replay import apply_values
from pykraft.protocol.record_frame import FRAME_VERSION, decode_record
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.uuids import Uuid

CHANGE_FRAMES: Final = frozenset(
    bytes((FRAME_VERSION, PartitionChangeRecord.API_KEY, version))
    for version in range(PartitionChangeRecord.MAX_VERSION + 1)
)
CHANGE_HEAD: Final = struct.Struct(">3si16s")
"""The frame, partition and topic id of a PartitionChangeRecord. All its other fields are tagged, and follow these."""
CACHED_VALUE_BYTES_MAX: Final = 256

_WITHOUT_PARTITIONS: Final = frozenset(
    bytes((FRAME_VERSION, cls.API_KEY))
    for cls in (NoOpRecord, BrokerRegistrationChangeRecord, RegisterBrokerRecord, ProducerIdsRecord, ConfigRecord)
)
"""The frames of frequent records whose replay neither reads nor changes a partition."""


class FastForward:
    """Applies records as `apply_values` does. The partitions of the image are up to date only after `flush`."""

    def __init__(self, image: MetadataImage) -> None:
        self._image = image
        self._pending: dict[Uuid, tuple[TopicImage, dict[int, PartitionRegistration]]] = {}
        # A record and its `only_isr`, by the bytes around the ids: many partitions get the same ISR.
        self._changes: dict[bytes, tuple[PartitionChangeRecord, tuple[int, ...] | None]] = {}

    def apply(self, values: Sequence[bytes], offsets: Sequence[int], epoch: int) -> None:
        """Apply records as they stand in a batch. Raises ReplayError and ProtocolError as `apply_values` does."""
        image, done = self._image, 0
        if len(values) == 1 and values[0][:3] in CHANGE_FRAMES and self._change(values[0]):
            image.offset, image.epoch = offsets[0], epoch
            return
        for at, value in enumerate(values):
            if value[:3] in CHANGE_FRAMES:
                if done < at:
                    self._apply_others(values[done:at], offsets[done:at], epoch)
                    done = at
                if self._change(value):
                    image.offset, image.epoch, done = offsets[at], epoch, at + 1
        if done < len(values):
            self._apply_others(values[done:], offsets[done:], epoch)

    def flush(self) -> None:
        """Give the image the states that were kept aside."""
        for topic, states in self._pending.values():
            self._image.set_partitions(topic, states)
        self._pending.clear()

    def _apply_others(self, values: Sequence[bytes], offsets: Sequence[int], epoch: int) -> None:
        if self._pending and not _WITHOUT_PARTITIONS.issuperset([value[:2] for value in values]):
            self.flush()
        apply_values(self._image, values, offsets, epoch)

    def _change(self, value: bytes) -> bool:
        """Keep the state after a PartitionChangeRecord aside. Return False to leave the record to the image, which
        words the errors."""
        if not CHANGE_HEAD.size < len(value) <= CACHED_VALUE_BYTES_MAX:
            return False
        frame, number, topic_id = CHANGE_HEAD.unpack_from(value)
        pending = self._pending.get(topic_id)
        if pending is None:
            if topic_id not in self._image.topics_by_id:
                return False
            pending = self._pending[topic_id] = self._image.topics_by_id[topic_id], {}
        key = frame + value[CHANGE_HEAD.size :]
        change = self._changes.get(key)
        if change is None:
            if len(self._changes) >= SHARED_MAX:
                self._changes.clear()
            record: Any = decode_record(value).message
            change = self._changes[key] = record, only_isr(record)
        topic, states = pending
        before = states.get(number) or topic.partitions.get(number)
        if before is not None and change[1] is not None:
            states[number] = replace(before, isr=change[1], partition_epoch=before.partition_epoch + 1)
            return True
        try:
            states[number] = change_partition(topic, before, change[0], 0)
        except ReplayError:
            return False
        return True
