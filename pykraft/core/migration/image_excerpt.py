"""A copy of the parts of an image from which the requests to ZooKeeper-mode brokers are built.

The image itself changes with the next record. An excerpt does not, so its requests can be built later, or in a thread.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Self

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import BrokerRegistration, TopicImage
from pykraft.protocol.uuids import Uuid


@dataclass(frozen=True, slots=True)
class ImageExcerpt:
    """The brokers of an image, and all or some of its partitions. The attributes are those of MetadataImage."""

    offset: int
    epoch: int
    brokers: Mapping[int, BrokerRegistration]
    leader_counts: Mapping[int, int]
    topics_by_id: Mapping[Uuid, TopicImage]

    @classmethod
    def with_all_topics(cls, image: MetadataImage) -> Self:
        """Build an excerpt with all topics and partitions of `image`."""
        topics = image.topics_by_id.values()
        return cls._of(image, {each.id: TopicImage(each.name, each.id, each.partitions.copy()) for each in topics})

    @classmethod
    def of_change(cls, image: MetadataImage, delta: MetadataDelta) -> Self:
        """Build an excerpt with the partitions that `delta` changed. `image` is the state after `delta`."""
        topics = {}
        for topic_id, change in delta.topics.items():
            if change.removed is None:
                states = image.topics_by_id[topic_id].partitions
                topics[topic_id] = TopicImage(change.name, topic_id, {each: states[each] for each in change.partitions})
        return cls._of(image, topics)

    @classmethod
    def unchanged_of_brokers(cls, image: MetadataImage, delta: MetadataDelta, broker_ids: set[int]) -> Self:
        """Copy the partitions that have a replica on one of these brokers, and that `delta` has not changed."""
        topics: dict[Uuid, TopicImage] = {}
        for topic in image.topics_by_id.values():
            changed = delta.topics[topic.id].partitions if topic.id in delta.topics else ()
            for number, state in topic.partitions.items():
                if not broker_ids.isdisjoint(state.replicas) and number not in changed:
                    topics.setdefault(topic.id, TopicImage(topic.name, topic.id, {})).partitions[number] = state
        return cls._of(image, topics)

    @classmethod
    def _of(cls, image: MetadataImage, topics: Mapping[Uuid, TopicImage]) -> Self:
        return cls(image.offset, image.epoch, dict(image.brokers), dict(image.leader_counts), topics)

    @property
    def partition_count(self) -> int:
        return sum(len(topic.partitions) for topic in self.topics_by_id.values())
