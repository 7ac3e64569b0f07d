"""Inspects encoded records without decoding them, to find their types and the records that create one topic."""

from collections.abc import Sequence
from typing import Final

from pykraft.protocol.records.clear_elr_record import ClearElrRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord

KIND: Final = slice(1, 2)
"""The slice of an encoded metadata record that holds its type (its API key)."""
TOPIC_KIND: Final = bytes([TopicRecord.API_KEY])
CLEAR_ELR_KIND: Final = bytes([ClearElrRecord.API_KEY])
_PARTITION_KIND: Final = bytes([PartitionRecord.API_KEY])
_CONFIG_KIND: Final = bytes([ConfigRecord.API_KEY])
_FIRST_FIELD: Final = 3
"""The position of the topic's name in a TopicRecord, and in a ClearElrRecord, which has no other field."""


def new_partitions(values: Sequence[bytes], topic: int, stop: int) -> range:
    """Return the indexes, below `stop`, of the PartitionRecords for the TopicRecord at `values[topic]`.

    Skips the ConfigRecords in between, and the ClearElrRecord that Kafka writes after min.insync.replicas if ELR is on.
    """
    first = topic + 1
    while first < stop and (values[first][KIND] == _CONFIG_KIND or _clears_elr_of(values[first], values[topic])):
        first += 1
    end = first
    while end < stop and values[end][KIND] == _PARTITION_KIND:
        end += 1
    return range(first, end)


def _clears_elr_of(value: bytes, topic: bytes) -> bool:
    return value[KIND] == CLEAR_ELR_KIND and topic.startswith(value[_FIRST_FIELD:-1], _FIRST_FIELD)
