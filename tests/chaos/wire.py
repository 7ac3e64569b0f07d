"""Single requests to one broker, so that a test sees exactly what a client would."""

from pykraft.broker.storage.record_batch import decode_records, encode_batch, split_batches
from pykraft.common.address import HostPort
from pykraft.common.polling import poll
from pykraft.protocol.api import response_class
from pykraft.protocol.errors import error_name
from pykraft.protocol.messages import fetch_request, metadata_request, offset_commit_request, produce_request
from pykraft.protocol.messages.describe_log_dirs_request import DescribeLogDirsRequestData
from pykraft.protocol.messages.find_coordinator_request import FindCoordinatorRequestData
from pykraft.transport import BlockingConnection

TIMEOUT_S = 60
PATIENT = {"broker_session_timeout_ms": 600_000, "replica_lag_time_max_ms": 600_000}
"""Cluster options with timeouts so long that no session or ISR membership expires on a slow machine."""


def connect(address, client_id="test"):
    return BlockingConnection(*HostPort.parse(getattr(address, "address", address)), client_id, TIMEOUT_S)


def send(address, request, version, client_id="test"):
    with connect(address, client_id) as connection:
        return connection.ask(request, version, response_class(request.API_KEY))


def produce_request_of(values, topic="t", partition=0, acks=-1, timestamp_ms=1, timeout_ms=30_000, key=None):
    data = produce_request.PartitionProduceData(partition, encode_batch([(key, v) for v in values], timestamp_ms))
    topics = [produce_request.TopicProduceData(name=topic, partition_data=[data])]
    return produce_request.ProduceRequestData(acks=acks, timeout_ms=timeout_ms, topic_data=topics)


def produce(address, *values, **options):
    """Produce the values, and return the name of the response's error code."""
    response = send(address, produce_request_of(values, **options), 9)
    return error_name(response.responses[0].partition_responses[0].error_code)


def fetch(address, offset=0, topic="t", partition=0, client_id="test", **options):
    """Send one Fetch from `offset`, and return the record values, or the error's name if the partition has an error."""
    wanted = fetch_request.FetchPartition(partition, fetch_offset=offset, partition_max_bytes=1 << 20)
    request = fetch_request.FetchRequestData(topics=[fetch_request.FetchTopic(topic, partitions=[wanted])], **options)
    result = send(address, request, 12, client_id).responses[0].partitions[0]
    if result.error_code:
        return error_name(result.error_code)
    return [each.value for batch in split_batches(result.records) for each in decode_records(batch)]


def metadata(address, topic="t"):
    topics = [metadata_request.MetadataRequestTopic(name=topic)]
    return send(address, metadata_request.MetadataRequestData(topics, allow_auto_topic_creation=False), 9)


def directories(address):
    """Return the error code and the topics of each log directory."""
    results = send(address, DescribeLogDirsRequestData(topics=None), 4).results
    return [(each.error_code, sorted(topic.name for topic in each.topics)) for each in results]


def coordinator(address, group="g"):
    """Return the broker id of the group's coordinator, retrying while `__consumer_offsets` is still being created."""
    request = FindCoordinatorRequestData(key=group)
    return poll(lambda: send(address, request, 3).node_id, TIMEOUT_S, until=lambda each: each >= 0)


def commit(address, offset, group="g", topic="t", partition=0):
    """Commit an offset, and return the name of the response's error code."""
    m = offset_commit_request
    topics = [m.OffsetCommitRequestTopic(name=topic, partitions=[m.OffsetCommitRequestPartition(partition, offset)])]
    response = send(address, m.OffsetCommitRequestData(group_id=group, topics=topics), 8)
    return error_name(response.topics[0].partitions[0].error_code)


def state(c, topic="t", partition=0):
    return c.read(lambda image: image.topics_by_name[topic].partitions[partition])
