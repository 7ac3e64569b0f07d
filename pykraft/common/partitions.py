"""Groups partitions by topic, as Kafka's messages and records list them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import AnyStr


def by_topic(partitions: Iterable[tuple[AnyStr, int]]) -> dict[AnyStr, list[int]]:
    """Return the partition indexes of each topic name or topic id. Topics and indexes are in ascending order."""
    topics: dict[AnyStr, list[int]] = {}
    for topic, index in sorted(partitions):
        topics.setdefault(topic, []).append(index)
    return topics
