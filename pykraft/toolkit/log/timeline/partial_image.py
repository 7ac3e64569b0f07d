"""A metadata image with placeholders for the values that a trimmed log no longer shows."""

from typing import Any, Final

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MINIMUM_VERSION, MetadataVersion
from pykraft.core.image.model import (
    Acl,
    ConfigResource,
    DelegationToken,
    PartitionRegistration,
    ResourceType,
    TopicImage,
)
from pykraft.core.image.partition_tallies import PartitionKey
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.uuids import ZERO_UUID, Uuid

UNKNOWN: Final = -(2**40)
"""The placeholder for a broker id, an epoch, a feature level or a quota. An unknown list of brokers contains it."""
UNKNOWN_TEXT: Final = "\ud800"
"""The placeholder for a config's value. No record can hold it, since it is not valid UTF-8."""
UNKNOWN_INCARNATION: Final = b"unknown"
UNKNOWN_ACL: Final = Acl(UNKNOWN, "", UNKNOWN, "", "", UNKNOWN, UNKNOWN)
UNKNOWN_TOKEN: Final = DelegationToken("", "?", "?", (), UNKNOWN, UNKNOWN, UNKNOWN)


def is_unknown(value: object) -> bool:
    """Return whether a number, a text or a list of brokers is a placeholder."""
    return UNKNOWN in value if isinstance(value, tuple) else value in (UNKNOWN, UNKNOWN_TEXT)


def is_partial(state: PartitionRegistration) -> bool:
    """Return whether a partition's state may have placeholders. Its epochs then count up from UNKNOWN."""
    return state.partition_epoch < UNKNOWN // 2


class PartialImage(MetadataImage):
    """An image in which each placeholder stays until a record replaces it. Its partition counts are meaningless."""

    def __init__(self) -> None:
        super().__init__()
        self.replicas_known_from: dict[PartitionKey, int] = {}
        """For each partition, the offset at which its ISR and its assignment lose their last placeholder."""
        self.configs_known_from: dict[tuple[ConfigResource, str], int] = {}
        """For each config, the offset at which its placeholder is replaced."""
        self.created_topic_ids: set[Uuid] = set()
        """The ids of the topics that the replayed records have created."""

    @property
    def metadata_version(self) -> MetadataVersion:
        """The finalized metadata.version, or the lowest one while it is unknown."""
        return MetadataVersion(max(self.features.get(FEATURE_NAME, UNKNOWN), MINIMUM_VERSION))

    def add_topic_name(self, name: str) -> None:
        """Make a topic name known. The id is unknown if the topic is deleted before the snapshot."""
        self.topics_by_name.setdefault(name, TopicImage(name, ZERO_UUID, {}))

    def apply(self, record: Any, offset: int, epoch: int) -> None:
        """Replay a record. A new topic replaces a namesake whose deletion was missed for lack of its id."""
        if isinstance(record, TopicRecord):
            self.created_topic_ids.add(record.topic_id)
            namesake = self.topics_by_name.get(record.name)
            if namesake is not None and namesake.id == ZERO_UUID:
                del self.topics_by_name[record.name]
                self.configs.pop(ConfigResource(ResourceType.TOPIC, record.name), None)
        super().apply(record, offset, epoch)
