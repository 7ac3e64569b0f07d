"""Selects requests by the topic or the partition that they concern, whatever their API calls these fields."""

from collections.abc import Iterator
from typing import Any, Final

from pykraft.faults.errors import FaultError
from pykraft.journal.request import Request
from pykraft.protocol.api import ApiKey, api_name

WITH_PARTITIONS: Final = frozenset(
    {
        ApiKey.PRODUCE,
        ApiKey.FETCH,
        ApiKey.LIST_OFFSETS,
        ApiKey.METADATA,
        ApiKey.OFFSET_COMMIT,
        ApiKey.OFFSET_FETCH,
        ApiKey.OFFSET_DELETE,
        ApiKey.DELETE_RECORDS,
        ApiKey.OFFSET_FOR_LEADER_EPOCH,
        ApiKey.DESCRIBE_PRODUCERS,
        ApiKey.DESCRIBE_TOPIC_PARTITIONS,
        ApiKey.ADD_PARTITIONS_TO_TXN,
        ApiKey.WRITE_TXN_MARKERS,
        ApiKey.TXN_OFFSET_COMMIT,
    }
)
"""The APIs whose responses have an error for each partition."""
WITH_TOPICS: Final = WITH_PARTITIONS | {ApiKey.CREATE_TOPICS, ApiKey.DELETE_TOPICS, ApiKey.CREATE_PARTITIONS}
_GROUP_BATCHES_SINCE: Final = 8
"""The first version of OffsetFetch that has a list of groups."""


def check_selection(api: ApiKey | None, topic: object, partition: object) -> None:
    """Validate a rule's options `topic` and `partition`, and check that `api` supports them. Raises FaultError."""
    if not isinstance(topic, str) or not topic:
        hint = " with the partition" if topic is None else ""
        raise FaultError(f"topic={topic!r}: give the name of a topic{hint}")
    if partition is not None and (isinstance(partition, bool) or not isinstance(partition, int) or partition < 0):
        raise FaultError(f"partition={partition!r}: give the index of a partition, from 0")
    option, apis = ("topic", WITH_TOPICS) if partition is None else ("partition", WITH_PARTITIONS)
    if api not in apis:
        raise FaultError(
            f"{option} selects only requests of {', '.join(sorted(map(api_name, apis)))}: name one of them"
        )


def concerns(request: Request, topic: str, partition: int | None) -> bool:
    """Return whether a request covers the topic and, if given, the partition.

    A request for all topics covers any topic. The request's API must be in WITH_TOPICS. Raises ProtocolError.
    """
    topic_id = (request.sent.topic_ids or {}).get(topic)
    for entry in _topics(request):
        if entry is None or entry == topic:
            return True
        is_named = topic in (getattr(entry, "name", None), getattr(entry, "topic", None))
        if is_named or (topic_id is not None and getattr(entry, "topic_id", None) == topic_id):
            indexes = _indexes(entry)
            if partition is None or indexes is None or partition in indexes:
                return True
    return False


def named_partitions(request: Request) -> dict[str | bytes, list[int]]:
    """Return the partition indexes that a request names, by topic name or id. Raises ProtocolError.

    The result is empty for a request about all topics, and for an API that a rule cannot select by topic.
    """
    found: dict[str | bytes, list[int]] = {}
    for entry in filter(None, _topics(request)) if request.header.request_api_key in WITH_TOPICS else ():
        names = (getattr(entry, name, None) for name in ("name", "topic", "topic_id"))
        has_partitions = request.header.request_api_key in WITH_PARTITIONS
        found[next(filter(None, names), entry)] = (has_partitions and _indexes(entry)) or []
    return found


def _topics(request: Request) -> Iterator[Any]:
    """Yield each topic entry of a request, as a struct or a name. Yield None if all topics are requested."""
    message, key = request.message, request.header.request_api_key
    if key == ApiKey.PRODUCE:
        yield from message.topic_data
    elif key == ApiKey.DELETE_TOPICS:
        yield from (*message.topics, *message.topic_names)
    elif key == ApiKey.ADD_PARTITIONS_TO_TXN:
        yield from (*message.v3_and_below_topics, *(topic for each in message.transactions for topic in each.topics))
    elif key == ApiKey.WRITE_TXN_MARKERS:
        yield from (topic for each in message.markers for topic in each.topics)
    elif key == ApiKey.DESCRIBE_TOPIC_PARTITIONS or (key == ApiKey.METADATA and request.version == 0):
        yield from message.topics or [None]
    else:
        has_groups = key == ApiKey.OFFSET_FETCH and request.version >= _GROUP_BATCHES_SINCE
        for each in message.groups if has_groups else [message]:
            yield from [None] if each.topics is None else each.topics


def _indexes(entry: Any) -> list[int] | None:
    """Return the partition indexes in a request's topic entry, or None if the entry has no field for partitions."""
    if hasattr(entry, "partition_data"):
        return [each.index for each in entry.partition_data]
    if hasattr(entry, "partitions"):
        return [getattr(each, "partition", getattr(each, "partition_index", each)) for each in entry.partitions]
    return getattr(entry, "partition_indexes", None)
