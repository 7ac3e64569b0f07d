"""Brokers and topics as clients see them through one listener; no IO. Source: KRaftMetadataCache.scala."""

from collections.abc import Callable, Collection
from typing import NamedTuple

from pykraft.common.topic_names import topic_name_problem
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration
from pykraft.protocol.errors import ErrorCode


class Node(NamedTuple):
    """A broker and the address of its listener."""

    id: int
    host: str
    port: int
    rack: str | None
    is_fenced: bool


def nodes(image: MetadataImage, listener: str, *, with_fenced: bool = False) -> dict[int, Node]:
    """Return the brokers that have the listener, by id. Fenced ones are left out unless `with_fenced` is set."""
    return {
        broker_id: Node(broker_id, endpoint.host, endpoint.port, broker.rack, broker.fenced)
        for broker_id, broker in sorted(image.brokers.items())
        if (endpoint := broker.listener(listener)) is not None and (with_fenced or not broker.fenced)
    }


def controller_id(
    alive: Collection[int], own_id: int, draw: Callable[[Collection[int]], int | None] | None = None
) -> int:
    """Return the broker id to report to clients as the controller, to which they send admin requests.

    The optional function `draw` picks it from `alive`. The fallback is `own_id` if that broker is alive, else the
    lowest id in `alive`, else -1.
    """
    if draw is not None and (drawn := draw(alive)) is not None:
        return drawn
    return own_id if own_id in alive else min(alive, default=-1)


def offline_replicas(image: MetadataImage, alive: Collection[int], partition: PartitionRegistration) -> list[int]:
    """Return the replicas whose broker is not alive, or whose log directory is offline."""
    return [
        replica
        for replica, directory in zip(partition.replicas, partition.all_directories(), strict=True)
        if replica not in alive or not image.brokers[replica].has_online_directory(directory)
    ]


def missing_topic_error(name: str) -> ErrorCode:
    """Return the error for a topic that does not exist."""
    is_valid = topic_name_problem(name) is None
    return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if is_valid else ErrorCode.INVALID_TOPIC_EXCEPTION
