"""Builds metadata logs of dual write in which topics, configs and SCRAM users come and go."""

from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ResourceType
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.toolkit.migration.log_history.single_delta import SingleDelta
from pykraft.toolkit.migration.progress.hazards import replay_hazards


class History:
    """The records of a cluster whose broker 1 is in migration mode, with their image and their `SingleDelta`."""

    def __init__(self):
        self.records, self.image, self.delta = [], MetadataImage(), SingleDelta()
        self.add(RegisterBrokerRecord(broker_id=1, is_migrating_zk_broker=True, fenced=False))
        self.records.clear()

    def add(self, record):
        self.records.append(record)
        self.image.apply(record, self.image.offset + 1, 1)
        self.delta.add(record, self.image.offset)

    def create(self, topic):
        self.add(TopicRecord(topic, (1000 + self.image.offset).to_bytes(16)))

    def delete(self, topic):
        self.add(RemoveTopicRecord(self.image.topics_by_name[topic].id))

    def configure(self, topic, key, value):
        self.add(ConfigRecord(ResourceType.TOPIC, topic, key, value))

    def add_user(self, user, mechanism=1):
        self.add(UserScramCredentialRecord(user, mechanism, b"salt", b"stored", b"server", 4096))

    def delete_user(self, user, mechanism=1):
        self.add(RemoveUserScramCredentialRecord(user, mechanism))

    def findings(self, **options):
        """Return the severity of each finding about Kafka's replay, by id."""
        return {each.id: each.severity for each in replay_hazards(self.image, self.delta, **options)}
