"""Finds the source znode of a migrated record that cannot be encoded because a value does not fit its field."""

from collections.abc import Iterable, Sequence
from typing import Final

from pykraft.core.image.model import ResourceType as ConfigType
from pykraft.core.migration import client_entities
from pykraft.protocol.errors import EncodeError
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import ApiMessageAndVersion, encode_record
from pykraft.protocol.records.access_control_entry_record import AccessControlEntryRecord
from pykraft.protocol.records.client_quota_record import ClientQuotaRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.delegation_token_record import DelegationTokenRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.producer_ids_record import ProducerIdsRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.protocol.uuids import Uuid
from pykraft.zookeeper import paths
from pykraft.zookeeper.acl_znodes import AclResource, ResourceType
from pykraft.zookeeper.paths import PatternType
from pykraft.zookeeper.znodes import ZnodeError

_KEY_CHARS_MAX: Final = 100


def unwritable(batch: Iterable[ApiMessageAndVersion], error: EncodeError) -> ZnodeError | EncodeError:
    """Return a ZnodeError that names the source znode of the batch's first unencodable record, or else `error`.

    The batch must contain whole entities, such as a topic with its partitions.
    """
    topics: dict[Uuid, str] = {}
    for message, version in batch:
        if isinstance(message, TopicRecord):
            topics[message.topic_id] = message.name
        try:
            encode_record(message, version)
        except EncodeError as found:
            path = znode_of(message, topics)
            if path is not None:
                return _too_large(path, message, found)
    return error


def require_encodable(records: Sequence[ApiMessageAndVersion]) -> None:
    """Check that migrated records can be encoded. Raises ZnodeError with the source znode of one that cannot."""
    try:
        for message, version in records:
            message.encode(version)
    except EncodeError as error:
        raise unwritable(records, error) from None


def _too_large(path: str, message: Message, error: EncodeError) -> ZnodeError:
    value, remedy = "a value", "correct it"
    if isinstance(message, ConfigRecord):
        value, remedy = f"a value of {message.name[:_KEY_CHARS_MAX]}", "shorten or delete it with kafka-configs"
        if message.name.endswith(".throttled.replicas"):
            remedy = "remove the throttle (kafka-reassign-partitions --verify, or kafka-configs), or set it to *"
    return ZnodeError(path, f"has {value} that does not fit a metadata record ({error})", remedy)


def znode_of(message: Message, topics: dict[Uuid, str]) -> str | None:
    """Name the znode that a migrated record came from, for an error message, or return None if it is unknown.

    For a PartitionRecord, the text names two possible paths. `topics` maps topic ids to names.
    """
    match message:
        case TopicRecord():
            return paths.topic(message.name)
        case PartitionRecord():
            name = topics[message.topic_id]
            return f"{paths.topic(name)} or {paths.topic_partition_state(name, message.partition_id)}"
        case ConfigRecord() if message.resource_type == ConfigType.TOPIC:
            return paths.topic_config(message.resource_name)
        case ConfigRecord():
            return f"{paths.CONFIG_BROKERS}/{message.resource_name or paths.DEFAULT_ENTITY}"
        case ClientQuotaRecord():
            return client_entities.entity_path(tuple((each.entity_type, each.entity_name) for each in message.entity))
        case UserScramCredentialRecord():
            return paths.user_config(message.name)
        case ProducerIdsRecord():
            return paths.PRODUCER_ID_BLOCK
        case AccessControlEntryRecord():
            pattern = PatternType(message.pattern_type)
            return AclResource(ResourceType(message.resource_type), message.resource_name, pattern).path
        case DelegationTokenRecord():
            return paths.delegation_token(message.token_id)
    return None
