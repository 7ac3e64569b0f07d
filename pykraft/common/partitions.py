"""Groups partitions by topic, as Kafka's messages and records list them."""

from collections.abc import Iterable


def by_topic[Topic: (str, bytes)](partitions: Iterable[tuple[Topic, int]]) -> dict[Topic, list[int]]:
    """Return the partition indexes of each topic name or topic id. Topics and indexes are in ascending order."""
    topics: dict[Topic, list[int]] = {}
    for topic, index in sorted(partitions):
        topics.setdefault(topic, []).append(index)
    return topics
