"""What UpdateMetadata has told a broker in ZooKeeper mode; no IO. Source: ZkMetadataCache.scala."""

from itertools import count
from typing import Final

import msgspec

from pykraft.core.image.model import BrokerRegistration, Endpoint, PartitionRegistration, TopicImage
from pykraft.core.migration.propagator import LEADER_DURING_DELETE
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataBroker, UpdateMetadataRequestData
from pykraft.protocol.uuids import ZERO_UUID, Uuid

_numbers: Final = count()


class ZkMetadata(msgspec.Struct, frozen=True):
    """The live brokers, the topics and the controller. The value never changes, so that any thread can read it."""

    brokers: dict[int, BrokerRegistration] = {}
    topics: dict[str, TopicImage] = {}
    topics_by_id: dict[Uuid, TopicImage] = {}
    controller_id: int = -1
    has_kraft_controller: bool = False
    number: int = -1
    """The number of the request among those that all brokers of the process have applied."""

    def updated(self, request: UpdateMetadataRequestData) -> ZkMetadata:
        """Return the metadata after a request. Under KRaft's controller, a topic's new id drops its old partitions."""
        topics, by_id = dict(self.topics), dict(self.topics_by_id)
        for sent in request.topic_states:
            partitions = {}
            if (old := topics.pop(sent.topic_name, None)) is not None:
                by_id.pop(old.id, None)
                if sent.topic_id in (old.id, ZERO_UUID) or not request.is_kraft_controller:
                    partitions = dict(old.partitions)
            for each in sent.partition_states:
                if each.leader == LEADER_DURING_DELETE:
                    partitions.pop(each.partition_index, None)
                else:
                    partitions[each.partition_index] = PartitionRegistration(
                        tuple(each.replicas), tuple(each.isr), each.leader, each.leader_epoch, each.zk_version
                    )
            if partitions:
                topics[sent.topic_name] = by_id[sent.topic_id] = TopicImage(sent.topic_name, sent.topic_id, partitions)
        brokers = {each.id: live_broker(each) for each in request.live_brokers}
        return ZkMetadata(brokers, topics, by_id, request.controller_id, request.is_kraft_controller, next(_numbers))


def live_broker(broker: UpdateMetadataBroker) -> BrokerRegistration:
    """Return a live broker as an image would have it."""
    listeners = tuple(
        Endpoint(each.listener, each.host, each.port, each.security_protocol) for each in broker.endpoints
    )
    return BrokerRegistration(
        broker.id,
        -1,
        ZERO_UUID,
        listeners,
        (),
        broker.rack,
        fenced=False,
        in_controlled_shutdown=False,
        is_migrating_zk_broker=False,
        directories=(),
        registration_offset=-1,
    )
