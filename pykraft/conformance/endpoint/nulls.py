"""Detects null response fields that a real client library rejects, although the schema allows null.

Kafka sends null in these fields only for a partition with an error. In other fields, the comparison treats null as
equal to an empty value.
"""

from collections.abc import Iterator
from typing import Final

from pykraft.conformance.endpoint.generator.defaults import JAVA, LIBRDKAFKA
from pykraft.conformance.endpoint.messages import ApiMessage, walk
from pykraft.conformance.endpoint.trees import FieldDifference

_REJECTED_BY: Final = {
    "records": LIBRDKAFKA.name,  # In Fetch.
    "eligible_leader_replicas": JAVA.name,  # Admin.describeTopics fails for these two of DescribeTopicPartitions.
    "last_known_elr": JAVA.name,
}


def rejected_nulls(response: ApiMessage, version: int) -> Iterator[FieldDifference]:
    """Yield a difference for each null field of a response that a real client rejects.

    Partitions with an error are skipped, because Kafka 3.9 sends null there too.
    """
    for partition, field, value in walk(response, version):
        if value is None and field.attr in _REJECTED_BY and not partition.error_code:
            yield FieldDifference(field.attr, "empty", None, "")


def rejecting_client(difference: FieldDifference) -> str | None:
    """Return the name of the client library that rejects this null field, or None for any other difference."""
    return _REJECTED_BY.get(difference.field) if difference.actual is None else None
