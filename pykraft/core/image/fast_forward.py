"""Replays a long range of the log quickly when only the final image is needed.

A partition changes many times in such a range. Normal replay updates the image's partition counts and its delta for
each record. Here each new state is written directly into the topic, and `flush` updates the counts and the delta once
per partition. Many partitions get the same change, so decoded changes are cached by their bytes.
"""

import struct
from collections.abc import Iterator, Sequence
from itertools import islice
from typing import Final

from msgspec.structs import replace

from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER_CHANGE, PartitionRegistration, TopicImage
from pykraft.core.image.partition_merge import SHARED_MAX, change_partition, shared
from pykraft.core.image.replay import apply_values
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.record_frame import FRAME_VERSION, decode_record, encode_record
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
"""The fixed start of an encoded PartitionChangeRecord: record header, partition id and topic id.

All its other fields are tagged, and come after these bytes.
"""
CACHED_VALUE_BYTES_MAX: Final = 256

WITHOUT_PARTITIONS: Final = frozenset(
    bytes((FRAME_VERSION, cls.API_KEY))
    for cls in (NoOpRecord, BrokerRegistrationChangeRecord, RegisterBrokerRecord, ProducerIdsRecord, ConfigRecord)
)
"""The header bytes of common record types whose replay neither reads nor changes a partition."""

_NO_OP: Final = encode_record(NoOpRecord(), 0)
_PLACES_MAX: Final = 2 * SHARED_MAX

type Row = tuple[int, int, bytes]
"""A record as (offset, a number chosen by the caller such as the timestamp, encoded value)."""
type PartitionStep = tuple[int, int, TopicImage, int, PartitionRegistration, PartitionRegistration]
"""An applied PartitionChangeRecord: (offset, mark, topic, partition id, old state, new state).

The mark is the number that the caller passed with the record, such as its timestamp.
"""
type _Place = tuple[TopicImage, dict[int, PartitionRegistration], int]
type _IsrAndLeader = tuple[tuple[int, ...] | None, int]


class FastForward:
    """Replays encoded records quickly, by deferring updates of the image's partition counts and delta to `flush`."""

    def __init__(self, image: MetadataImage) -> None:
        self._image = image
        self._before: dict[Uuid, tuple[TopicImage, dict[int, PartitionRegistration]]] = {}
        """By topic id: the topic, and the states that its changed partitions had at the last `flush`."""
        self._places: dict[bytes, _Place] = {}
        """A cache from the leading bytes of a PartitionChangeRecord (CHANGE_HEAD) to the partition that it changes."""
        # Decoded changes, keyed by the bytes after CHANGE_HEAD. The keys of `_records` also include the frame.
        self._isr_and_leader: dict[bytes, _IsrAndLeader] = {}
        self._records: dict[bytes, PartitionChangeRecord] = {}

    def apply(self, values: Sequence[bytes], offsets: Sequence[int], epoch: int) -> None:
        """Apply the encoded records of a batch. Raises ReplayError and ProtocolError as `apply_values` does."""
        image, count = self._image, len(values)
        rows = zip(offsets, range(count), values, strict=False)
        while (unapplied := self.change(rows)) is not None:
            first = unapplied[1]
            if first:
                image.offset, image.epoch = offsets[first - 1], epoch
            end = next((at for at in range(first + 1, count) if values[at][:3] in CHANGE_FRAMES), count)
            others = values[first:end]
            if self._before and not WITHOUT_PARTITIONS.issuperset([value[:2] for value in others]):
                self.flush()
            apply_values(image, others, offsets[first:end], epoch)
            if end == count:
                return
            next(islice(rows, end - first - 1, end - first - 1), None)
        if count:
            image.offset, image.epoch = offsets[-1], epoch

    def change(self, rows: Iterator[Row], steps: list[PartitionStep] | None = None) -> Row | None:
        """Apply consecutive PartitionChangeRecords from `rows`, without advancing the image's offset.

        Each change is appended to `steps`, if given. NoOpRecords are skipped. Returns the first row that has another
        record type or is invalid, or None if `rows` is exhausted. The caller must replay that row normally, which
        raises the error of an invalid record.
        """
        place_of, known, size = self._places.get, self._isr_and_leader.get, CHANGE_HEAD.size
        for offset, mark, value in rows:
            place = place_of(value[:size])
            if place is None:
                if value == _NO_OP:
                    continue
                if (place := self.place(value)) is None:
                    return offset, mark, value
            topic, partitions, number = place
            before = partitions[number]
            try:
                change = known(value[size:]) or self.decoded(value)
                if isinstance(change, tuple):
                    isr, leader = change
                    if isr is None:
                        isr = before.isr
                    if leader == NO_LEADER_CHANGE:
                        after = replace(before, isr=isr, partition_epoch=before.partition_epoch + 1)
                    else:
                        after = replace(
                            before,
                            isr=isr,
                            leader=leader,
                            leader_epoch=before.leader_epoch + 1,
                            partition_epoch=before.partition_epoch + 1,
                        )
                else:
                    after = change_partition(topic, before, change, offset)
            except ReplayError, ProtocolError:
                return offset, mark, value
            partitions[number] = after
            if steps is not None:
                steps.append((offset, mark, topic, number, before, after))
        return None

    def flush(self) -> None:
        """Update the image's partition counts and delta for the partitions that have changed since the last flush."""
        for topic, before in self._before.values():
            states = {number: topic.partitions[number] for number in before}
            topic.partitions.update(before)
            self._image.set_partitions(topic, states)
        self.forget()

    def forget(self) -> None:
        """Stop tracking the changes so far, without updating the image's counts and delta.

        Call this or `flush` whenever topics were changed other than through `apply`.
        """
        self._before.clear()
        self._places.clear()

    def place(self, value: bytes) -> _Place | None:
        """Look up the partition that an encoded PartitionChangeRecord changes, and save its old state for `flush`.

        Returns (topic, the topic's partitions, partition id), or None for another record type or an unknown partition.
        """
        if value[:3] not in CHANGE_FRAMES or len(value) <= CHANGE_HEAD.size:
            return None
        _, number, topic_id = CHANGE_HEAD.unpack_from(value)
        topic = self._image.topics_by_id.get(topic_id)
        if topic is None or number not in topic.partitions:
            return None
        self._before.setdefault(topic_id, (topic, {}))[1].setdefault(number, topic.partitions[number])
        if len(self._places) >= _PLACES_MAX:
            self._places.clear()
        place = self._places[value[: CHANGE_HEAD.size]] = topic, topic.partitions, number
        return place

    def decoded(self, value: bytes) -> _IsrAndLeader | PartitionChangeRecord:
        """Decode a PartitionChangeRecord, using a cache of earlier changes. Raises ProtocolError.

        Returns (ISR, leader) if the record changes nothing else, and otherwise the decoded record. Ignore its topic and
        partition ids: a cached record may be the same change to another partition.
        """
        tail = value[CHANGE_HEAD.size :]
        if (known := self._records.get(value[:3] + tail)) is not None:
            return known
        record = decode_record(value).message
        assert isinstance(record, PartitionChangeRecord)
        if len(self._records) + len(self._isr_and_leader) >= SHARED_MAX:
            self._records.clear()
            self._isr_and_leader.clear()
        # The size shows that there is no other field, not even one that only a later version knows.
        isr, leader = record.isr, record.leader
        if len(tail) == 1 + (0 if isr is None else 3 + 4 * len(isr)) + (0 if leader == NO_LEADER_CHANGE else 6):
            return self._isr_and_leader.setdefault(tail, (None if isr is None else shared(isr), leader))
        if len(value) <= CACHED_VALUE_BYTES_MAX:
            self._records[value[:3] + tail] = record
        return record
