"""Raw Produce, Fetch and ListOffsets requests, for cases that clients hide. kafka-python builds the batches."""

import warnings

from pykraft.broker.storage.record_batch import decode_records, split_batches
from pykraft.core.log.batch import read_header
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.protocol.messages.list_offsets_request import (
    ListOffsetsPartition,
    ListOffsetsRequestData,
    ListOffsetsTopic,
)
from pykraft.protocol.messages.produce_request import PartitionProduceData, ProduceRequestData, TopicProduceData

LONG_MS = 50_000
"""A timeout that a passing test never reaches."""


def batch(*values, producer=(-1, -1, -1), codec=0, key=None, timestamps_ms=None):
    """Build a batch; `producer` has the producer id, its epoch and the first sequence number."""
    records = [(key, value, timestamps_ms and timestamps_ms[offset], []) for offset, value in enumerate(values)]
    return keyed_batch(records, producer=producer, codec=codec)


def keyed_batch(records, *, producer=(-1, -1, -1), codec=0, is_transactional=False):
    """Like `batch`, for records that are tuples of key, value, timestamp and headers."""
    with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
        from kafka.record.default_records import DefaultRecordBatchBuilder

    builder = DefaultRecordBatchBuilder(2, codec, is_transactional, *producer, 1 << 30)
    for offset, (key, value, timestamp_ms, headers) in enumerate(records):
        builder.append(offset, timestamp_ms, key, value, headers)
    return bytes(builder.build())


def produce_request(topic, records, acks=-1, timeout_ms=LONG_MS):
    data = TopicProduceData(topic, partition_data=[PartitionProduceData(0, records)])
    return ProduceRequestData(None, acks, timeout_ms, [data])


def produce(target, topic, records, *, via=1, version=9, **fields):
    """Send a Produce request to broker `via`, and return the result for partition 0."""
    return target.send(via, produce_request(topic, records, **fields), version).responses[0].partition_responses[0]


def fetch_request(topic, offset=0, *, max_wait_ms=0, min_bytes=1, **fields):
    wanted = FetchPartition(**{"fetch_offset": offset, "partition_max_bytes": 1 << 20} | fields)
    return FetchRequestData(
        max_wait_ms=max_wait_ms, min_bytes=min_bytes, topics=[FetchTopic(topic, partitions=[wanted])]
    )


def fetch(target, topic, offset=0, *, via=1, version=12, **fields):
    """Send a Fetch request to broker `via`, and return the result for partition 0."""
    return target.send(via, fetch_request(topic, offset, **fields), version).responses[0].partitions[0]


def values(fetched):
    """Return the values in the result of a Fetch."""
    return [record.value for each in split_batches(fetched.records or b"") for record in decode_records(each)]


def stored_headers(target, topic):
    """Return the headers of the committed batches."""
    return [
        read_header(each) for each in split_batches(fetch(target, topic, via=target.partition(topic).leader_id).records)
    ]


def list_offset(target, topic, timestamp, *, via=1, version=7, leader_epoch=-1):
    """Send a ListOffsets request to broker `via`, and return the result for partition 0."""
    wanted = ListOffsetsTopic(topic, [ListOffsetsPartition(0, leader_epoch, timestamp)])
    return target.send(via, ListOffsetsRequestData(-1, topics=[wanted]), version).topics[0].partitions[0]
