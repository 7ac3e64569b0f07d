"""The reprs and derived properties of brokers, topics and partitions."""

import pytest

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import DIRECTORY_LOST, PartitionRegistration, TopicImage
from pykraft.protocol.records.register_broker_record import BrokerEndpoint, RegisterBrokerRecord


@pytest.mark.parametrize(
    ("isr", "adding", "expected"),
    [((1, 2, 3), (), False), ((1, 2), (), True), ((1, 2), (3,), False), ((1,), (3,), True)],
)
def test_a_replica_that_is_being_added_does_not_make_a_partition_under_replicated(isr, adding, expected):
    """Source: Partition.isUnderReplicated."""
    assert PartitionRegistration((1, 2, 3), isr, 1, 0, 0, adding_replicas=adding).is_under_replicated is expected


def test_a_brokers_repr_shows_its_listeners_and_only_the_flags_that_are_set():
    image, listeners = MetadataImage(), [BrokerEndpoint("SSL", "host", 9093)]
    image.apply(RegisterBrokerRecord(broker_id=1, broker_epoch=7, end_points=listeners, rack="a", fenced=True), 7, 1)
    assert repr(image.brokers[1]) == "<BrokerRegistration id=1 epoch=7 listeners=SSL://host:9093 rack=a fenced>"


def test_a_partitions_repr_shows_directory_ids_as_text_and_a_topics_repr_shows_a_partition_count():
    partition = PartitionRegistration((1,), (1,), 1, 0, 0, directories=(DIRECTORY_LOST,))
    assert "directories=('AAAAAAAAAAAAAAAAAAAAAg',)" in repr(partition)
    assert repr(TopicImage("orders", bytes(16), {0: partition, 1: partition})) == "<TopicImage orders partitions=2>"
