"""Sample requests for each API and version. They change nothing, and most get responses with non-empty arrays."""

from collections.abc import Iterable, Iterator
from typing import Any, Final

from msgspec.structs import replace

from pykraft.client.metadata_log import fetch_snapshot_request
from pykraft.conformance.case import if_possible
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.configs import SCRAM_SHA_256, quota_changes
from pykraft.conformance.controller.quorum_requests import begin_epoch, describe_request, end_epoch, vote
from pykraft.conformance.controller.target import BROKER_IDS, Controller, deletion_by_name
from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.image.model import ResourceType
from pykraft.protocol.api import ApiKey, api_name, request_class
from pykraft.protocol.layout import layout
from pykraft.protocol.message import Message
from pykraft.protocol.messages import (
    alter_configs_request,
    alter_partition_request,
    assign_replicas_to_dirs_request,
    incremental_alter_configs_request,
)
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialDeletion,
)
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.create_partitions_request import CreatePartitionsRequestData, CreatePartitionsTopic
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.messages.describe_acls_request import DescribeAclsRequestData
from pykraft.protocol.messages.describe_configs_request import DescribeConfigsRequestData, DescribeConfigsResource
from pykraft.protocol.messages.describe_user_scram_credentials_request import (
    DescribeUserScramCredentialsRequestData,
    UserName,
)
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.messages.fetch_response import SnapshotId
from pykraft.protocol.messages.list_partition_reassignments_request import (
    ListPartitionReassignmentsRequestData,
    ListPartitionReassignmentsTopics,
)
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData
from pykraft.protocol.uuids import random_uuid, uuid_to_text

LEFT_OUT: Final = frozenset({ApiKey.CONTROLLER_REGISTRATION})
"""The APIs without a sample request. A ControllerRegistration cannot be undone before Kafka 4.4."""
CORRELATION_IDS: Final = (0, -1, 2**31 - 1, -(2**31), 70_000, 70_000, 0)


def listed_apis(controller: Controller) -> list[ApiKey]:
    """Return the APIs that the controller lists, and for which there is a sample."""
    return [key for key in ApiKey if key not in LEFT_OUT and controller.versions.latest_usable(key) is not None]


def structs_in(struct: Any) -> Iterator[Any]:
    """Yield a message and all structs in its arrays."""
    yield struct
    for array in (field.attr for field in layout(type(struct)) if field.struct is not None and field.is_array):
        for entry in getattr(struct, array) or ():
            yield from structs_in(entry)


def error_codes_in(response: Message) -> list[int]:
    """Return all error codes of a response, sorted, because its entries may have any order."""
    return sorted(struct.error_code for struct in structs_in(response) if hasattr(struct, "error_code"))


class Samples:
    """Builds requests that name unknown topics and nodes, or another cluster. `sender` is a registered broker."""

    def __init__(self, controller: Controller, sender: Broker | None = None) -> None:
        self._controller = controller
        self._names = [controller.topic_name(), controller.topic_name()]
        self._topic_id = random_uuid(controller.random)
        self._unknown_id = controller.random.choice(BROKER_IDS)
        self._other_cluster = uuid_to_text(random_uuid(controller.random))
        self._sender = (sender.id, sender.epoch) if sender else (self._unknown_id, 1)

    def request(self, key: int, version: int) -> Message:
        """Build the request of an API for a version."""
        request = (
            self._quorum_request(key) or self._topic_request(key, version) or self._config_or_security_request(key)
        )
        if request is not None:
            return request
        unknown = dict.fromkeys(("broker_id", "controller_id", "voter_id"), self._unknown_id) | {
            "cluster_id": self._other_cluster
        }
        kind = request_class(key)
        return kind(**{name: value for name, value in unknown.items() if name in kind.__struct_fields__})

    def _quorum_request(self, key: int) -> Message | None:
        cluster_id, node_id, epoch = self._other_cluster, self._unknown_id, self._controller.log.leader_epoch
        requests: dict[int, Message] = {
            ApiKey.API_VERSIONS: ApiVersionsRequestData(client_software_name="pykraft", client_software_version="1"),
            ApiKey.VOTE: vote(cluster_id=cluster_id, last_offset_epoch=0, candidate_epoch=1, candidate_id=node_id),
            ApiKey.BEGIN_QUORUM_EPOCH: begin_epoch(cluster_id=cluster_id, leader_id=node_id),
            ApiKey.END_QUORUM_EPOCH: end_epoch(cluster_id=cluster_id, leader_id=node_id),
            ApiKey.FETCH_SNAPSHOT: replace(fetch_snapshot_request(epoch, SnapshotId(1, 1), 0), cluster_id=cluster_id),
            ApiKey.DESCRIBE_QUORUM: describe_request(),
        }
        return requests.get(key)

    def _topic_request(self, key: int, version: int) -> Message | None:
        names, topic_id, isr, dirs = (
            self._names,
            self._topic_id,
            alter_partition_request,
            assign_replicas_to_dirs_request,
        )
        can_validate = version > 0
        creations = [CreatableTopic(names[0], 0, 1), CreatableTopic(names[1], 2 if can_validate else 0, 1)]
        directory = dirs.DirectoryData(
            topic_id, [dirs.TopicData(topic_id, [dirs.PartitionData(0), dirs.PartitionData(1)])]
        )
        requests: dict[int, Message] = {
            ApiKey.CREATE_TOPICS: CreateTopicsRequestData(creations, validate_only=can_validate),
            ApiKey.DELETE_TOPICS: deletion_by_name(names, version),
            ApiKey.CREATE_PARTITIONS: CreatePartitionsRequestData(
                [CreatePartitionsTopic(name, 2, None) for name in names], 5000
            ),
            ApiKey.ELECT_LEADERS: ElectLeadersRequestData(0, [TopicPartitions(name, [0, 1]) for name in names]),
            ApiKey.ALTER_PARTITION_REASSIGNMENTS: AlterPartitionReassignmentsRequestData(
                topics=[ReassignableTopic(name, [ReassignablePartition(0, [self._unknown_id])]) for name in names]
            ),
            ApiKey.LIST_PARTITION_REASSIGNMENTS: ListPartitionReassignmentsRequestData(
                topics=[ListPartitionReassignmentsTopics(name, [0]) for name in names]
            ),
            ApiKey.ALTER_PARTITION: isr.AlterPartitionRequestData(
                *self._sender, [isr.TopicData(names[0], topic_id, [isr.PartitionData(0), isr.PartitionData(1)])]
            ),
            ApiKey.ASSIGN_REPLICAS_TO_DIRS: dirs.AssignReplicasToDirsRequestData(*self._sender, [directory]),
        }
        return requests.get(key)

    def _config_or_security_request(self, key: int) -> Message | None:
        names, old, new = self._names, alter_configs_request, incremental_alter_configs_request
        acl_filter = (
            AclResourceType.TOPIC,
            names[0],
            PatternType.LITERAL,
            None,
            None,
            AclOperation.ANY,
            AclPermission.ANY,
        )
        nameless_acl = AclCreation(
            AclResourceType.TOPIC,
            "",
            PatternType.LITERAL,
            f"User:{names[0]}",
            "*",
            AclOperation.READ,
            AclPermission.ALLOW,
        )
        own_config = DescribeConfigsResource(
            ResourceType.BROKER, str(self._controller.quorum.leader_id), ["node.id", "process.roles"]
        )
        requests: dict[int, Message] = {
            ApiKey.DESCRIBE_CONFIGS: DescribeConfigsRequestData(
                [own_config, DescribeConfigsResource(ResourceType.TOPIC, names[0], None)]
            ),
            ApiKey.ALTER_CONFIGS: old.AlterConfigsRequestData(
                [
                    old.AlterConfigsResource(ResourceType.TOPIC, name, [old.AlterableConfig("retention.ms", "1")])
                    for name in names
                ],
                validate_only=True,
            ),
            ApiKey.INCREMENTAL_ALTER_CONFIGS: new.IncrementalAlterConfigsRequestData(
                [
                    new.AlterConfigsResource(ResourceType.TOPIC, name, [new.AlterableConfig("retention.ms", 0, "1")])
                    for name in names
                ],
                validate_only=True,
            ),
            ApiKey.ALTER_CLIENT_QUOTAS: quota_changes([{"user": name} for name in names], {"producer_byte_rate": None}),
            ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS: DescribeUserScramCredentialsRequestData(
                [UserName(name) for name in names]
            ),
            ApiKey.ALTER_USER_SCRAM_CREDENTIALS: AlterUserScramCredentialsRequestData(
                [ScramCredentialDeletion(name, SCRAM_SHA_256) for name in names]
            ),
            ApiKey.DESCRIBE_ACLS: DescribeAclsRequestData(*acl_filter),
            ApiKey.CREATE_ACLS: CreateAclsRequestData([nameless_acl]),
            ApiKey.DELETE_ACLS: DeleteAclsRequestData([DeleteAclsFilter(*acl_filter)]),
            ApiKey.UPDATE_FEATURES: UpdateFeaturesRequestData(feature_updates=[FeatureUpdateKey(names[0], -1)]),
        }
        return requests.get(key)


async def answered_samples(controller: Controller, keys: Iterable[ApiKey]) -> list[tuple[Message, int, list[int]]]:
    """Send a harmless request in each version of these APIs, and return each with its version and error codes.

    If a request gets no valid response, it and the later versions of its API are left out.
    """
    samples, answered = Samples(controller), []
    for key in filter(controller.offers, keys):
        with if_possible(api_name(key)):  # C-COD-17 reports a missing response.
            for version in controller.each_version(key):
                request = samples.request(key, version)
                answered.append((request, version, error_codes_in(await controller.send(request, version))))
    return answered
