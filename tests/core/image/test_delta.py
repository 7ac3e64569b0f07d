"""Tests splitting a `MetadataDelta` into smaller parts, and merging deltas."""

import pytest

from pykraft.core.image.delta import MetadataDelta, TopicDelta
from pykraft.core.image.model import PartitionRegistration, TopicImage

KEPT, GROWN, GONE = (bytes(15) + bytes([number]) for number in (1, 2, 3))


def change() -> MetadataDelta:
    """Return a delta that changes seven partitions, creates a topic with four, and deletes a topic with five."""
    state = PartitionRegistration((1,), (1,), leader=1, leader_epoch=0, partition_epoch=0)
    gone = TopicImage("gone", GONE, dict.fromkeys(range(5), state))
    return MetadataDelta(
        features={"metadata.version": 20},
        topics={
            KEPT: TopicDelta("kept", existed=True, partitions=dict.fromkeys(range(7), state)),
            GONE: TopicDelta("gone", existed=True, removed=gone),
            GROWN: TopicDelta("grown", existed=False, partitions=dict.fromkeys(range(4))),
        },
    )


@pytest.mark.parametrize("partitions_max", [1, 2, 3, 4, 7, 16, 100])
def test_the_parts_of_a_split_delta_merge_back_into_the_original(partitions_max: int) -> None:
    parts = list(change().parts(partitions_max))
    whole = MetadataDelta()
    for part in parts:
        counts = [
            len(topic.removed.partitions if topic.removed else topic.partitions) for topic in part.topics.values()
        ]
        assert sum(counts) <= max(partitions_max, 5)
        whole.merge(part)
    assert whole == change()
    assert sum(GROWN in part.topics for part in parts) == 1
    assert [part.features for part in parts if part.features] == [parts[0].features]
    assert (len(parts) == 1) == (partitions_max >= 16)


@pytest.mark.parametrize("existed", [True, False])
def test_a_merged_delta_keeps_a_topic_deletion_only_if_the_topic_existed_before_the_first_delta(existed: bool) -> None:
    merged = MetadataDelta(topics={GONE: TopicDelta("gone", existed=existed, partitions={4: None})})
    deletion = change().topics[GONE]
    merged.merge(MetadataDelta(topics={GONE: deletion}))
    assert [topic.removed for topic in merged.topics.values()] == ([deletion.removed] if existed else [])
