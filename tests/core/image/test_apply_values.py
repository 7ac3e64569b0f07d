"""The fast paths of replay give the same result as decoding and applying each record."""

from collections.abc import Callable
from typing import Any
from unittest.mock import patch

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pykraft.core.image import partition_merge, replay
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.replay import apply_messages, apply_values
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from tests.core.image.contents import contents, recounted
from tests.support.situations import reached

TOPIC_ID = b"an id of a topic"
TOPIC = encode_record(TopicRecord(name="t", topic_id=TOPIC_ID), 0)
PLAIN = PartitionRecord(
    partition_id=3,
    topic_id=TOPIC_ID,
    replicas=[1, 2, 3],
    isr=[1, 3],
    leader=1,
    leader_epoch=7,
    partition_epoch=9,
    directories=[bytes([n]) * 16 for n in (1, 2, 3)],
)


def long_way(values: list[bytes]) -> MetadataImage:
    image = MetadataImage()
    for offset, value in enumerate(values, 40):
        image.apply(decode_record(value).message, offset, 5)
    return image


def short_cut(values: list[bytes]) -> MetadataImage:
    image = MetadataImage()
    apply_values(image, values, range(40, 40 + len(values)), 5)
    return image


def all_at_once(values: list[bytes]) -> MetadataImage:
    image = MetadataImage()
    with patch.object(replay, "TOGETHER_MIN", 2):
        apply_messages(image, [decode_record(value).message for value in values], 40, 5)
    assert image.structure_offset == long_way(values).structure_offset
    return image


def assert_same(
    values: list[bytes], shorter: Callable[[list[bytes]], MetadataImage] = short_cut, *, preset: int = 1
) -> None:
    """Assert that the fast path `shorter` and plain replay give the same image and delta, or the same error.

    The first `preset` values are the same in every example.
    """
    outcomes: list[Any] = []
    for way in (long_way, shorter):
        try:
            image = way(values)
        except (ReplayError, ProtocolError) as error:
            reached("a record is rejected")
            outcomes.append((type(error), str(error)))
        else:
            assert {name: value for name, value in contents(image).items() if name in recounted(image)} == {
                name: {k: v for k, v in value.items() if v} if isinstance(value, dict) else value
                for name, value in recounted(image).items()
            }
            reached("several partition records apply", len(values) - preset > 1)
            outcomes.append((image.offset, image.epoch, contents(image), image.take_delta()))
    assert outcomes[0] == outcomes[1]


def partitions() -> st.SearchStrategy[PartitionRecord]:
    ids = st.lists(st.integers(-1, 4), max_size=4)
    numbers = st.integers(-(2**31), 2**31 - 1)
    return st.builds(
        PartitionRecord,
        partition_id=st.integers(0, 2),
        topic_id=st.sampled_from([TOPIC_ID, bytes(16)]),
        replicas=ids,
        isr=ids,
        removing_replicas=st.just([]) | ids,
        adding_replicas=st.just([]) | ids,
        leader=st.integers(-1, 4),
        leader_recovery_state=st.integers(0, 1),
        leader_epoch=numbers,
        partition_epoch=numbers,
        directories=st.lists(st.integers(0, 3).map(lambda n: bytes([n]) * 16), max_size=4),
        eligible_leader_replicas=st.none() | ids,
    )


@pytest.mark.reaches("a record is rejected", "several partition records apply")
@pytest.mark.integration
@settings(max_examples=300)
@given(st.lists(st.tuples(partitions(), st.integers(0, 2)), max_size=6), st.booleans())
def test_fast_replay_equals_plain_replay_for_any_partition_record(
    records: list[tuple[PartitionRecord, int]], all_fit: bool
) -> None:
    values = [TOPIC]
    for record, version in records:
        if all_fit:  # By chance, hardly any example has only records that apply.
            record.topic_id = TOPIC_ID
            record.directories = (record.directories + [bytes(16)] * 4)[: len(record.replicas)]
        if version == 0:
            record.directories = []
        if version < 2:
            record.eligible_leader_replicas = None
        values.append(encode_record(record, version))
    assert_same(values)
    assert_same(values, all_at_once)


def changes() -> st.SearchStrategy[PartitionChangeRecord]:
    ids = st.none() | st.lists(st.integers(0, 4), max_size=3)
    return st.builds(
        PartitionChangeRecord,
        partition_id=st.sampled_from([0, 0, 1, 1, 2]),
        topic_id=st.sampled_from([TOPIC_ID, TOPIC_ID, bytes(15) + b"u"]),
        isr=ids,
        leader=st.integers(-2, 4),
        replicas=ids,
        removing_replicas=ids,
        leader_recovery_state=st.integers(-1, 1),
    )


@pytest.mark.reaches("a record is rejected", "several partition records apply")
@pytest.mark.integration
@settings(max_examples=300)
@given(st.lists(changes(), max_size=8))
def test_bulk_replay_equals_plain_replay_for_partition_changes(records: list[PartitionChangeRecord]) -> None:
    """The generated records include repeated changes of one partition, and invalid changes that replay rejects."""
    other = msgspec.structs.replace(PLAIN, topic_id=bytes(15) + b"u", partition_id=0)
    before = [
        TopicRecord(name="u", topic_id=other.topic_id),
        other,
        *(msgspec.structs.replace(PLAIN, partition_id=number) for number in range(2)),
    ]
    values = [TOPIC, *(encode_record(record, 1 if record in before[1:] else 0) for record in (*before, *records))]
    assert_same(values, all_at_once, preset=1 + len(before))


@pytest.mark.parametrize("version", [0, 1])
def test_fast_replay_equals_plain_replay_for_corrupt_records(version: int) -> None:
    if version == 0:
        PLAIN.directories, kept = [], PLAIN.directories
    value = encode_record(PLAIN, version)
    if version == 0:
        PLAIN.directories = kept
    for at in range(len(value)):
        assert_same([TOPIC, value[:at]])
        for wrong in (0, 1, 2, 4, 127, 128, 255):
            assert_same([TOPIC, value[:at] + bytes([wrong]) + value[at + 1 :], value])


@pytest.mark.parametrize("version", range(PartitionRecord.MAX_VERSION + 1))
def test_every_partition_record_version_takes_the_fast_path_and_shares_equal_lists(
    version: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If this fails for a new record version, add its new field to `replay.READ`."""
    values = [TOPIC]
    for number in range(4):
        record = msgspec.structs.replace(PLAIN, partition_id=number)
        if not version:
            record.directories = []
        values.append(encode_record(record, version))
    monkeypatch.setattr(replay, "_readers", {})
    apply_values(image := MetadataImage(), values[:2], range(2), 1)
    monkeypatch.setattr(replay, "decode_record", None)
    apply_values(image, values[2:], range(2, 5), 1)
    decoded, first, second, third = image.topics_by_id[TOPIC_ID].partitions.values()
    assert decoded == first == second == third
    assert first.replicas is second.replicas
    assert first.isr is third.isr
    assert first.directories is second.directories


def test_applying_decoded_records_shares_equal_replica_isr_and_directory_tuples() -> None:
    image = MetadataImage()
    created = [msgspec.structs.replace(PLAIN, partition_id=number) for number in range(2)]
    changed = [PartitionChangeRecord(partition_id=number, topic_id=TOPIC_ID, isr=[2, 3]) for number in range(2)]
    apply_messages(image, [TopicRecord(name="t", topic_id=TOPIC_ID), *created, *changed], 0, 1)
    first, second = image.topics_by_id[TOPIC_ID].partitions.values()
    assert (first.replicas, first.isr, first.directories) == ((1, 2, 3), (2, 3), tuple(PLAIN.directories))
    assert first.replicas is second.replicas
    assert first.isr is second.isr
    assert first.directories is second.directories


def test_the_caches_that_deduplicate_replica_and_directory_lists_have_a_size_limit(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(replay, "SHARED_MAX", 8)
    monkeypatch.setattr(partition_merge, "SHARED_MAX", 8)
    values = [TOPIC]
    for number in range(50):
        directories = [bytes([number]) * 16] * 2
        record = PartitionRecord(
            partition_id=number,
            topic_id=TOPIC_ID,
            replicas=[number, 60],
            isr=[number],
            leader=number,
            directories=directories,
        )
        values.append(encode_record(record, 1))
    assert_same(values)
    assert len(replay._ints) <= 8
    assert len(replay._directories) <= 8
    assert len(partition_merge._lists) <= 8


def test_fast_replay_handles_a_partition_that_is_changed_and_then_replaced() -> None:
    change = encode_record(PartitionChangeRecord(partition_id=3, topic_id=TOPIC_ID, isr=[2], leader=2), 0)
    assert_same([TOPIC, encode_record(PLAIN, 1), change, encode_record(PLAIN, 1)])


def test_bulk_replay_handles_partition_records_that_alternate_between_topics() -> None:
    other = b"another topic id"
    records = [
        msgspec.structs.replace(PLAIN, topic_id=topic_id, partition_id=number)
        for number in range(3)
        for topic_id in (TOPIC_ID, other)
    ]
    values = [TOPIC, encode_record(TopicRecord(name="u", topic_id=other), 0)]
    values += [encode_record(record, 1) for record in records]
    assert contents(short_cut(values)) == contents(long_way(values))


def test_bulk_replay_distinguishes_equal_sized_partition_records_with_different_array_lengths() -> None:
    shapes = [([1, 2], [1, 2]), ([1, 2], [1, 2]), ([1, 2, 3], [1])]
    values = [TOPIC] + [
        encode_record(PartitionRecord(partition_id=index, topic_id=TOPIC_ID, replicas=replicas, isr=isr, leader=1), 0)
        for index, (replicas, isr) in enumerate(shapes)
    ]
    assert contents(short_cut(values)) == contents(long_way(values))
