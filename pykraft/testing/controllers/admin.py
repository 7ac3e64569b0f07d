"""Builds the admin requests of a test's set-up, and hands them to a controller's handlers.

Each function imports its messages itself, because most tests need none of them.
"""

import hashlib
import os
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import asdict

from pykraft.config.setting_text import setting_texts
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS, REPLICATION_QUOTAS
from pykraft.core.controller.errors import DEFAULT_MESSAGES, ApiError
from pykraft.core.controller.result import Requester
from pykraft.core.controller.scram import ITERATIONS_MIN, ScramMechanism
from pykraft.core.image.model import ResourceType
from pykraft.faults.errors import FaultError, check_broker_id, unknown
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.message import Message, Struct
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialUpsertion,
)
from pykraft.protocol.messages.create_partitions_request import (
    CreatePartitionsAssignment,
    CreatePartitionsRequestData,
    CreatePartitionsTopic,
)
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)
from pykraft.security.scram import SALT_BYTES
from pykraft.server.node import Node
from pykraft.server.services import SuperUserContext

TIMEOUT_MS: Final = 30_000
_SET, _DELETE = 0, 1
"""The operations of IncrementalAlterConfigs."""


def create_topic(
    name: str,
    partitions: int | None,
    replication_factor: int | None,
    configs: Mapping[str, object] | None,
    assignments: Sequence[Sequence[int]] | None,
) -> Message:
    """Build a CreateTopics request. Raises FaultError."""
    if assignments is not None and (partitions, replication_factor) != (None, None):
        raise FaultError("assignments decide the partitions and the replication factor: give only one or the other")
    topic = CreatableTopic(
        name,
        -1 if partitions is None else partitions,
        -1 if replication_factor is None else replication_factor,
        [CreatableReplicaAssignment(*each) for each in enumerate(_assignments(assignments) or ())],
        [CreatableTopicConfig(*each) for each in _texts({} if configs is None else configs).items()],
    )
    return CreateTopicsRequestData([topic], TIMEOUT_MS)


def delete_topic(name: str) -> Message:
    """Build a DeleteTopics request."""
    return DeleteTopicsRequestData([DeleteTopicState(name)], timeout_ms=TIMEOUT_MS)


def create_partitions(topic: str, count: int, assignments: Sequence[Sequence[int]] | None) -> Message:
    """Build a CreatePartitions request. Raises FaultError."""
    checked = _assignments(assignments)
    new_assignments = None if checked is None else [CreatePartitionsAssignment(each) for each in checked]
    return CreatePartitionsRequestData([CreatePartitionsTopic(topic, count, new_assignments)], TIMEOUT_MS)


def alter_configs(configs: Mapping[str, object], topic: str | None, broker: int | str | None) -> Message:
    """Build an IncrementalAlterConfigs request. Raises FaultError."""
    texts = _texts(configs)
    if (topic is None) == (broker is None):
        raise FaultError("give either topic=NAME, broker=ID or broker='default'")
    if not texts:
        raise FaultError("configs is empty: give at least one key")
    if topic is not None:
        resource = AlterConfigsResource(ResourceType.TOPIC, topic)
    else:
        if broker != "default":
            check_broker_id(broker)
        _check_broker_keys(key for key, value in texts.items() if value is not None)
        resource = AlterConfigsResource(ResourceType.BROKER, "" if broker == "default" else str(broker))
    resource.configs = [AlterableConfig(key, _DELETE if text is None else _SET, text) for key, text in texts.items()]
    return IncrementalAlterConfigsRequestData([resource])


def reassign(topic: str, partition: int, replicas: Sequence[int] | None) -> Message:
    """Build an AlterPartitionReassignments request. Raises FaultError."""
    moved = ReassignablePartition(partition, None if replicas is None else _broker_ids(replicas))
    return AlterPartitionReassignmentsRequestData(TIMEOUT_MS, topics=[ReassignableTopic(topic, [moved])])


def elect_leader(topic: str, partition: int, *, unclean: bool) -> Message:
    """Build an ElectLeaders request."""
    return ElectLeadersRequestData(int(unclean), [TopicPartitions(topic, [partition])], TIMEOUT_MS)


def set_scram_passwords(passwords: Mapping[str, str]) -> list[Message]:
    """Return the requests that give users their passwords, one for each SCRAM mechanism."""

    def upsertion(mechanism: ScramMechanism, user: str) -> ScramCredentialUpsertion:
        salt = os.urandom(SALT_BYTES)
        salted = hashlib.pbkdf2_hmac(mechanism.digest, passwords[user].encode(errors="replace"), salt, ITERATIONS_MIN)
        return ScramCredentialUpsertion(user, mechanism, ITERATIONS_MIN, salt, salted)

    return [
        AlterUserScramCredentialsRequestData(upsertions=[upsertion(mechanism, user) for user in passwords])
        for mechanism in ScramMechanism
    ]


async def execute(node: Node, request: Message) -> None:
    """Handle a request as a super user, bypassing fault rules and the journal.

    Raises ApiError for any error in the response, and FaultError if the request cannot be encoded.
    """
    key = ApiKey(request.API_KEY)
    version = node.services.apis[key][1]
    try:
        request = request.decode(request.encode(version), version)  # Handlers rely on the codec's checks.
    except ProtocolError as error:
        raise FaultError(str(error)) from None
    context = SuperUserContext(node.services, key, version, Requester(client_id="pykraft", forwarded=True), "test")
    raise_errors(await node.services.handler(key).handle(context, request))


def raise_errors(part: Any) -> None:
    """Raise ApiError for the first error code anywhere in a response."""
    if isinstance(part, Struct):
        fields = asdict(part)
        if code := ErrorCode(fields.get("error_code", 0)):
            raise ApiError(code, fields.get("error_message") or DEFAULT_MESSAGES.get(code, ""))
        part = [*fields.values()]
    if isinstance(part, list):
        for each in part:
            raise_errors(each)


def _texts(configs: Mapping[str, object]) -> dict[str, str | None]:
    """Convert config values to strings in Kafka's notation. Raises FaultError unless `configs` is a mapping."""
    if not isinstance(configs, Mapping):
        raise FaultError(f"configs={configs!r}: give a dict, such as {{'retention.ms': 60000}}")
    return setting_texts(configs)


def _check_broker_keys(keys: Iterable[str]) -> None:
    """Raise FaultError for a key that is not a known broker config. Kafka would store it without any effect."""
    known = [*BROKER_CONFIGS, *REPLICATION_QUOTAS]
    for key in keys:
        if key not in known and not str(key).startswith("listener.name."):
            raise unknown("broker config", key, known)


def _assignments(assignments: object) -> list[list[int]] | None:
    if assignments is None:
        return None
    if not isinstance(assignments, Sequence) or not assignments:
        raise FaultError(f"assignments={assignments!r}: give each partition's broker ids, such as [[2, 3], [3, 2]]")
    if any(isinstance(each, int) for each in assignments):
        raise FaultError(f"assignments={assignments!r}: give a list of broker ids for each partition, such as [[2, 3]]")
    return [_broker_ids(each) for each in assignments]


def _broker_ids(replicas: object) -> list[int]:
    if not isinstance(replicas, Sequence):
        raise FaultError(f"replicas={replicas!r}: give a list of broker ids for a partition, such as [2, 3]")
    for each in replicas:
        check_broker_id(each, "replica")
    return list(replicas)
