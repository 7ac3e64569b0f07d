"""Compares the Metadata of a broker that follows a replay with the image of the recorded log."""

from pykraft.core.log.batch import ControlRecordType
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.metadata_response import MetadataResponseData
from pykraft.protocol.messages.voters_record import VotersRecord
from pykraft.transport import BlockingConnection

WAIT_S = 90


def metadata_at(port):
    with BlockingConnection("127.0.0.1", port, "test", WAIT_S) as connection:
        found = connection.ask(
            MetadataRequestData(topics=None, allow_auto_topic_creation=False), 12, MetadataResponseData
        )
    partitions = {
        (topic.name, topic.topic_id, p.partition_index): (p.leader_id, p.leader_epoch, p.replica_nodes, p.isr_nodes)
        for topic in found.topics
        for p in topic.partitions
    }
    return {each.node_id: each.rack for each in found.brokers}, partitions


def metadata_of(image):
    """Return the brokers and partitions that Metadata should show for an image. A fenced leader appears as -1."""
    alive = {key: each.rack for key, each in image.brokers.items() if not each.fenced}
    return alive, {
        (topic.name, topic.id, n): (p.leader if p.leader in alive else -1, p.leader_epoch, [*p.replicas], [*p.isr])
        for topic in image.topics_by_id.values()
        for n, p in topic.partitions.items()
    }


def follow(replay, log, ports):
    """Step through a replay, and assert after each step that every broker's Metadata matches the log's image.

    Return the changes of each step.
    """
    steps = []
    while changes := replay.step(wait_for=ports, timeout_s=WAIT_S):
        steps.append(changes)
        for broker_id, port in ports.items():
            assert metadata_at(port) == metadata_of(log.image(replay.offset)), (broker_id, replay.offset)
    return steps


def voter_sets(log):
    """Return the voters of each VotersRecord in a log's snapshots and segments."""
    snapshots = (batch for each in log.reader.checkpoints for batch in log.reader.snapshot_batches(each.path))
    return [
        VotersRecord.decode(value, 0).voters
        for batch in (*snapshots, *(each.batch for each in log.reader.batches()))
        for kind, value in zip(batch.control_types, batch.values, strict=False)
        if kind == ControlRecordType.KRAFT_VOTERS
    ]
