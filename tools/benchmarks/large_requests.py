"""Builds valid requests of up to 2 MB, with as many elements as fit or are allowed.

The controller rejects nearly all of the elements individually.
"""

from collections.abc import Callable
from typing import Final

from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.controller.errors import PARTITIONS_NAMED_MAX
from pykraft.core.image.model import ResourceType
from pykraft.protocol.message import Message
from pykraft.protocol.messages import alter_partition_reassignments_request as reassignments
from pykraft.protocol.messages import alter_partition_request as partitions
from pykraft.protocol.messages import assign_replicas_to_dirs_request as directories
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.messages import list_partition_reassignments_request as listing
from pykraft.protocol.messages.alter_client_quotas_request import (
    AlterClientQuotasRequestData,
    EntityData,
    EntryData,
    OpData,
)
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialDeletion,
)
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData

REQUEST_BYTES: Final = 2_000_000
TOPIC: Final = "topic-0"
TIMEOUT_MS: Final = 300_000


def _elect(epoch: int) -> Message:
    return ElectLeadersRequestData(0, [TopicPartitions(TOPIC, list(range(PARTITIONS_NAMED_MAX)))], TIMEOUT_MS)


def _reassign(epoch: int) -> Message:
    moved = [reassignments.ReassignablePartition(number, None) for number in range(PARTITIONS_NAMED_MAX)]
    topics = [reassignments.ReassignableTopic(TOPIC, moved)]
    return reassignments.AlterPartitionReassignmentsRequestData(timeout_ms=TIMEOUT_MS, topics=topics)


def _list_reassignments(epoch: int) -> Message:
    topics = [listing.ListPartitionReassignmentsTopics(TOPIC, list(range(REQUEST_BYTES // 4)))]
    return listing.ListPartitionReassignmentsRequestData(TIMEOUT_MS, topics)


def _alter_partition(epoch: int) -> Message:
    changes = [partitions.PartitionData(number) for number in range(REQUEST_BYTES // 15)]
    topics = [partitions.TopicData(topic_id=bytes(16), partitions=changes)]
    return partitions.AlterPartitionRequestData(0, epoch, topics)


def _assign(epoch: int) -> Message:
    replicas = [directories.PartitionData(number) for number in range(REQUEST_BYTES // 5)]
    topics = [directories.TopicData(bytes(15) + b"t", replicas)]
    return directories.AssignReplicasToDirsRequestData(0, epoch, [directories.DirectoryData(bytes(15) + b"d", topics)])


def _heartbeat(epoch: int) -> Message:
    lost = [number.to_bytes(16) for number in range(REQUEST_BYTES // 16)]
    return BrokerHeartbeatRequestData(0, epoch, epoch, offline_log_dirs=lost)


def _create_topics(epoch: int) -> Message:
    topics = [CreatableTopic(f"{number:07}", 0, 1) for number in range(REQUEST_BYTES // 18)]
    return CreateTopicsRequestData(topics, TIMEOUT_MS)


def _delete_topics(epoch: int) -> Message:
    topics = [DeleteTopicState(f"{number:07}") for number in range(REQUEST_BYTES // 25)]
    return DeleteTopicsRequestData(topics, timeout_ms=TIMEOUT_MS)


def _create_partitions(epoch: int) -> Message:
    topics = [CreatePartitionsTopic(f"{number:07}", 2, None) for number in range(REQUEST_BYTES // 14)]
    return CreatePartitionsRequestData(topics, TIMEOUT_MS)


def _alter_configs(epoch: int) -> Message:
    changes = [configs.AlterableConfig(f"{number:07}", 0, "1") for number in range(REQUEST_BYTES // 12)]
    resource = configs.AlterConfigsResource(ResourceType.TOPIC, TOPIC, changes)
    return configs.IncrementalAlterConfigsRequestData([resource])


def _alter_configs_of_many(epoch: int) -> Message:
    change = [configs.AlterableConfig("x", 0, "1")]
    names = [f"{number:07}" for number in range(REQUEST_BYTES // 17)]
    resources = [configs.AlterConfigsResource(ResourceType.TOPIC, name, change) for name in names]
    return configs.IncrementalAlterConfigsRequestData(resources)


def _describe_configs(epoch: int) -> Message:
    resources = [
        DescribeConfigsResource(ResourceType.TOPIC, f"{number:07}", None) for number in range(REQUEST_BYTES // 11)
    ]
    return DescribeConfigsRequestData(resources)


def _create_acls(epoch: int) -> Message:
    entries = [
        AclCreation(
            AclResourceType.TOPIC,
            f"{number:07}",
            PatternType.LITERAL,
            "x",
            "*",
            AclOperation.READ,
            AclPermission.ALLOW,
        )
        for number in range(REQUEST_BYTES // 17)
    ]
    return CreateAclsRequestData(entries)


def _delete_acls(epoch: int) -> Message:
    filters = [
        DeleteAclsFilter(
            AclResourceType.TOPIC, f"{number:07}", PatternType.LITERAL, None, None, AclOperation.ANY, AclPermission.ANY
        )
        for number in range(REQUEST_BYTES // 15)
    ]
    return DeleteAclsRequestData(filters)


def _alter_quotas(epoch: int) -> Message:
    entries = [
        EntryData([EntityData("user", f"{number:07}")], [OpData("x", 1.0)]) for number in range(REQUEST_BYTES // 29)
    ]
    return AlterClientQuotasRequestData(entries)


def _alter_credentials(epoch: int) -> Message:
    deletions = [ScramCredentialDeletion(f"{number:07}", 1) for number in range(REQUEST_BYTES // 10)]
    return AlterUserScramCredentialsRequestData(deletions)


def _update_features(epoch: int) -> Message:
    updates = [FeatureUpdateKey(f"{number:07}", 1) for number in range(REQUEST_BYTES // 12)]
    return UpdateFeaturesRequestData(TIMEOUT_MS, updates)


LARGE_REQUESTS: Final[dict[str, tuple[int, Callable[[int], Message]]]] = {
    "ElectLeaders": (2, _elect),
    "AlterPartitionReassignments": (0, _reassign),
    "ListPartitionReassignments": (0, _list_reassignments),
    "AlterPartition": (3, _alter_partition),
    "AssignReplicasToDirs": (0, _assign),
    "BrokerHeartbeat": (1, _heartbeat),
    "CreateTopics": (7, _create_topics),
    "DeleteTopics": (6, _delete_topics),
    "CreatePartitions": (3, _create_partitions),
    "IncrementalAlterConfigs, one resource": (1, _alter_configs),
    "IncrementalAlterConfigs": (1, _alter_configs_of_many),
    "DescribeConfigs": (4, _describe_configs),
    "CreateAcls": (3, _create_acls),
    "DeleteAcls": (3, _delete_acls),
    "AlterClientQuotas": (1, _alter_quotas),
    "AlterUserScramCredentials": (0, _alter_credentials),
    "UpdateFeatures": (1, _update_features),
}
"""Maps each request's name to its API version and a builder function, which takes broker 0's epoch."""
