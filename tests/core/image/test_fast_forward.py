"""Fast-forwarding gives the same image as plain replay, and reverting a diff restores the earlier image."""

from random import Random

import pytest

from pykraft.core.image import fast_forward
from pykraft.core.image.difference import difference
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.record_frame import encode_record
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from tests.core.image.contents import contents
from tests.support.profile import seeds
from tests.support.situations import reached

A, B, C = (letter * 16 for letter in (b"a", b"b", b"c"))


def topic(topic_id):
    partitions = [
        PartitionRecord(partition_id=n, topic_id=topic_id, replicas=[1, 2], isr=[1, 2], leader=1) for n in (0, 1)
    ]
    return [TopicRecord(name=topic_id.decode(), topic_id=topic_id), *partitions]


def replayed(records):
    image = MetadataImage()
    for offset, record in enumerate(records):
        image.apply(record, offset, 1)
    return image


def random_record(rng):
    change = PartitionChangeRecord(
        partition_id=rng.randrange(2),
        topic_id=A,
        isr=rng.choice([None, [1], [2, 1]]),
        leader=rng.choice([-2, -1, 2]),
        replicas=rng.choice([None, None, [2, 1], list(range(300))]),
    )
    return rng.choices([change, NoOpRecord(), ConfigRecord(4, "", "k", "v"), topic(A)[1]], [6, 1, 1, 1])[0]


@pytest.mark.reaches("an empty batch", "a partition is replaced after a change")
@pytest.mark.parametrize("cache_max", [1, 1000])
@pytest.mark.parametrize("seed", seeds(1, nightly=20))
def test_fast_forward_gives_the_same_image_as_record_by_record_replay(seed, cache_max, monkeypatch):
    monkeypatch.setattr(fast_forward, "_PLACES_MAX", cache_max)
    monkeypatch.setattr(fast_forward, "SHARED_MAX", cache_max)
    rng, records = Random(seed), topic(A)
    image = replayed(records)
    forward = fast_forward.FastForward(image)
    for _ in range(200):
        batch = [random_record(rng) for _ in range(rng.randrange(6))]
        reached("an empty batch", not batch)
        reached(
            "a partition is replaced after a change",
            topic(A)[1] in batch and isinstance(batch[0], PartitionChangeRecord),
        )
        forward.apply([encode_record(record, 0) for record in batch], range(len(records), len(records) + len(batch)), 1)
        records += batch
        assert image.offset == len(records) - 1
    forward.flush()
    assert contents(image) == contents(replayed(records))


@pytest.mark.parametrize(("topic_id", "number"), [(B, 0), (A, 2)])
def test_a_change_to_an_unknown_partition_raises_replay_error_with_the_record_offset(topic_id, number):
    image = replayed(topic(A))
    batch = [
        PartitionChangeRecord(partition_id=0, topic_id=A),
        PartitionChangeRecord(partition_id=number, topic_id=topic_id),
    ]
    with pytest.raises(ReplayError, match="offset 4"):
        fast_forward.FastForward(image).apply([encode_record(record, 0) for record in batch], [3, 4], 1)
    assert image.offset == 3


@pytest.mark.parametrize(
    "later",
    [
        topic(C),
        [RemoveTopicRecord(topic_id=B)],
        [PartitionChangeRecord(partition_id=1, topic_id=A, leader=2)],
        [ConfigRecord(4, "", "k", "v")],
        [ProducerIdsRecord(1, 1, 1000)],
        [ZkMigrationStateRecord(zk_migration_state=2)],
    ],
)
def test_the_difference_of_two_images_is_the_delta_of_the_records_between_them(later):
    before, after = replayed(topic(A) + topic(B)), replayed(topic(A) + topic(B))
    after.take_delta()
    for record in later:
        after.apply(record, after.offset + 1, 1)
    delta = difference(before, after)
    assert delta.topics.keys() == after.take_delta().topics.keys()
    after.revert(delta)
    assert contents(after) == contents(before)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [({"leader": 2}, (None, 2)), ({"isr": [1]}, ((1,), -2)), ({"isr": [2], "leader": 2}, ((2,), 2))],
)
def test_a_change_of_only_isr_and_leader_takes_the_fast_path(fields, expected):
    forward = fast_forward.FastForward(replayed(topic(A)))
    value = encode_record(PartitionChangeRecord(partition_id=0, topic_id=A, **fields), 0)
    assert forward.decoded(value) == expected
    assert forward.change(iter([(3, 0, value)])) is None


@pytest.mark.parametrize(
    ("damaged", "error"),
    [
        (encode_record(PartitionChangeRecord(1, A, replicas=[]), 0), ReplayError),
        (encode_record(PartitionChangeRecord(1, A, isr=[2]), 0)[:-1], ProtocolError),
    ],
    ids=["no replicas", "cut short"],
)
def test_fast_forward_applies_the_earlier_changes_before_raising_at_an_invalid_one(damaged, error):
    image, shrink = replayed(topic(A)), PartitionChangeRecord(0, A, isr=[1])
    with pytest.raises(error):
        fast_forward.FastForward(image).apply([encode_record(shrink, 0), damaged], [3, 4], 1)
    assert (image.offset, contents(image)) == (3, contents(replayed([*topic(A), shrink])))


def test_fast_forward_reports_the_partition_state_before_and_after_each_change():
    records = [PartitionChangeRecord(1, A, leader=2), NoOpRecord(), PartitionChangeRecord(1, A, leader=-1)]
    rows = ((offset, offset * 100, encode_record(record, 0)) for offset, record in enumerate(records, 3))
    steps = []
    assert fast_forward.FastForward(replayed(topic(A))).change(rows, steps) is None
    assert [
        (offset, mark, changed.id, number, before.leader, after.leader)
        for offset, mark, changed, number, before, after in steps
    ] == [(3, 300, A, 1, 1, 2), (5, 500, A, 1, 2, -1)]
