"""Derives from the metadata log the min.insync.replicas that a partition's leader enforces."""

from typing import Final, NamedTuple

from pykraft.core.controller.configs.topic_values import topic_integer
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import (
    BrokerRegistration,
    ConfigResource,
    ControllerRegistration,
    PartitionRegistration,
    ResourceType,
)

MIN_ISR: Final = "min.insync.replicas"


class MinIsr(NamedTuple):
    """A value of min.insync.replicas; `is_assumed` if the log does not have the setting."""

    value: int
    is_assumed: bool


class MinIsrSettings:
    """Looks up and caches min.insync.replicas.

    Call `forget` after the config changes. `static` is the value assumed for the brokers' server.properties.
    """

    def __init__(self, static: int) -> None:
        self._static = MinIsr(static, True)
        self.highest: dict[str, int] = {}
        """For each topic, the highest min.insync.replicas that any leader would apply. `configured` fills it."""
        self._topics: dict[str, MinIsr | None] = {}
        self._brokers: dict[str, MinIsr] | None = None

    def clear(self) -> None:
        """Clear the cached values."""
        self.highest, self._topics, self._brokers = {}, {}, None

    def forget(self, resource: ConfigResource) -> None:
        """Clear the cached values that depend on the config of one topic or broker, or of the cluster."""
        if resource.type == ResourceType.TOPIC:
            self._topics.pop(resource.name, None)
            self.highest.pop(resource.name, None)
        else:
            self.clear()

    def configured(self, topic: str, leader: int, image: MetadataImage) -> MinIsr:
        """Return min.insync.replicas from the topic, else the leader, else the cluster, else the assumed value."""
        if self._brokers is None:
            resources = (each for each in image.configs if each.type == ResourceType.BROKER)
            self._brokers = {"": self._static} | {
                each.name: own for each in resources if (own := _setting(image, each))
            }
        if topic not in self._topics:
            own = self._topics[topic] = _setting(image, ConfigResource(ResourceType.TOPIC, topic))
            self.highest[topic] = (own or max(self._brokers.values())).value
        return self._topics[topic] or self._brokers.get(str(leader)) or self._brokers[""]

    def effective(self, topic: str, state: PartitionRegistration, image: MetadataImage) -> int:
        """Return the size of ISR below which the partition's leader rejects writes with acks=all."""
        value = self.configured(topic, state.leader, image).value
        if value <= len(state.replicas):
            return value
        return oldest_release(image, state.leader).effective_min_isr(value, len(state.replicas))


def highest_level(node: BrokerRegistration | ControllerRegistration | None) -> MetadataVersion | None:
    """Return the highest known metadata.version that a node supports, or None if it has registered none."""
    level = next((each.max_version for each in node.features if each.name == FEATURE_NAME), 0) if node else 0
    return MetadataVersion(min(level, max(MetadataVersion))) if level > 0 else None


def oldest_release(image: MetadataImage, broker: int) -> Release:
    """Return the oldest Kafka release that a broker may be running. This is exact except in ZooKeeper mode."""
    return Release.of_metadata_version(highest_level(image.brokers.get(broker)) or image.metadata_version)


def _setting(image: MetadataImage, resource: ConfigResource) -> MinIsr | None:
    value = topic_integer(image.configs.get(resource, {}), MIN_ISR)
    return None if value is None else MinIsr(value, False)
