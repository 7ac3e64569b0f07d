"""The part of the cluster's metadata that belongs to one history. Other clients may change the rest at any time."""

from collections import Counter
from collections.abc import Mapping
from typing import Any, NamedTuple

from pykraft.conformance.controller.histories.generator.history import Resources
from pykraft.conformance.rows import text
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, PartitionRegistration, ResourceType
from pykraft.core.image.records import partition_record
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import Uuid, uuid_to_text


class Subject(NamedTuple):
    """Something that a request can change, such as the `partition` with the key (topic name, number)."""

    kind: str
    key: Any

    @property
    def topic(self) -> str:
        """The topic name of a subject that is a partition."""
        name: str = self.key[0]
        return name

    def __str__(self) -> str:
        if self.kind == "partition":
            return "partition {}-{}".format(*self.key)
        if self.kind == "configs":
            return f"configs of {'topic' if self.key.type == ResourceType.TOPIC else 'broker'} {self.key.name}"
        return f"{self.kind} {text(self.key)}"


def topic_configs(name: str) -> Subject:
    """Return the subject that stands for all configs of a topic."""
    return Subject("configs", ConfigResource(ResourceType.TOPIC, name))


def own_image(
    whole: MetadataImage, own: Resources, offset: int, replaced: Mapping[Subject, PartitionRegistration] | None = None
) -> MetadataImage:
    """Copy a history's resources into a new image, with the features, brokers and defaults that decisions depend on.

    The partitions in `replaced` get that state instead of the one in `whole`.
    """
    image = MetadataImage()
    image.features, image.brokers = dict(whole.features), dict(whole.brokers)
    image.zk_migration_state, image.producer_ids = whole.zk_migration_state, whole.producer_ids
    for topic in filter(None, map(whole.topics_by_name.get, own.all_topics)):
        image.apply(TopicRecord(topic.name, topic.id), offset, 0)
        for number, current in topic.partitions.items():
            state = replaced.get(Subject("partition", (topic.name, number)), current) if replaced else current
            record = partition_record(topic.id, number, state, bool(state.directories))
            record.eligible_leader_replicas = sorted(state.elr)  # pykraft's operations would correct another order.
            image.apply(record, offset, 0)
    image.configs = {
        resource: dict(configs)
        for resource, configs in whole.configs.items()
        if resource.type == ResourceType.BROKER or own.prefix in resource.name
    }
    image.acls = {key: acl for key, acl in whole.acls.items() if own.prefix in acl.resource_name}
    image.scram = {key: credential for key, credential in whole.scram.items() if own.prefix in key.user}
    image.client_quotas = {
        entity: dict(quotas)
        for entity, quotas in whole.client_quotas.items()
        if any(own.prefix in (name or "") for _, name in entity)
    }
    image.offset = image.structure_offset = offset
    return image


class State:
    """A history's metadata at one offset, from an image of `own_image`. `facts` has the value of each subject."""

    def __init__(self, image: MetadataImage, own: Resources) -> None:
        self.image = image
        self.partitions: dict[Subject, PartitionRegistration] = {}
        self.facts: dict[Subject, Any] = {}
        for broker_id in own.broker_ids:
            if broker_id in image.brokers:
                self.facts[Subject("broker", broker_id)] = image.brokers[broker_id]
        for name, topic in image.topics_by_name.items():
            self.facts[Subject("topic", name)] = topic.id
            for number, state in topic.partitions.items():
                self.partitions[Subject("partition", (name, number))] = state
        self.facts |= self.partitions
        broker_names = set(map(str, own.broker_ids))
        for resource, configs in image.configs.items():
            if configs and (resource.type != ResourceType.BROKER or resource.name in broker_names):
                self.facts[Subject("configs", resource)] = configs
        for acl, copies in Counter(image.acls.values()).items():
            self.facts[Subject("ACL", acl)] = copies
        for entity, quotas in image.client_quotas.items():
            if quotas:
                self.facts[Subject("quotas", entity)] = quotas
        for key, credential in image.scram.items():
            self.facts[Subject("credential", key)] = credential

    def differences(self, other: State) -> list[Subject]:
        """Return the subjects whose values differ, or that only one of the states has."""
        return [each for each in self.facts | other.facts if self.facts.get(each) != other.facts.get(each)]

    def is_active(self, broker_id: int) -> bool:
        """Return whether a broker is registered, unfenced and not in controlled shutdown."""
        broker = self.image.brokers.get(broker_id)
        return broker is not None and not broker.fenced and not broker.in_controlled_shutdown

    def is_online(self, partition: PartitionRegistration, broker_id: int) -> bool:
        """Return whether a registered broker has a replica of the partition in a directory that has not failed."""
        broker = self.image.brokers.get(broker_id)
        if broker is None or broker_id not in partition.replicas:
            return False
        return broker.has_online_directory(partition.directory(broker_id))

    def can_lead(self, partition: PartitionRegistration, broker_id: int) -> bool:
        """Return whether a broker is active and its replica is online, whether or not that replica is in sync."""
        return self.is_active(broker_id) and self.is_online(partition, broker_id)

    def hosted_by(self, broker_id: int) -> dict[Subject, PartitionRegistration]:
        """Return the partitions that name a broker as a replica or as an eligible leader."""
        return {key: each for key, each in self.partitions.items() if broker_id in each.replicas + each.elr}

    def of_topic(self, name: str) -> set[Subject]:
        """Return the subjects of a topic's partitions."""
        return {each for each in self.partitions if each.topic == name}

    def name_of(self, topic_id: Uuid) -> str:
        """Return the name of a topic, or its id as text if there is no such topic."""
        topic = self.image.topics_by_id.get(topic_id)
        return uuid_to_text(topic_id) if topic is None else topic.name
