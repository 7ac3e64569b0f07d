"""Each change reaches ZooKeeper, where ZooKeeper-mode brokers read it and a rollback finds it."""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from pykraft.conformance.case import Level, SkippedError, defect, expect, only, setting_up
from pykraft.conformance.controller.configs import SCRAM_ITERATIONS, SCRAM_SHA_256, quota
from pykraft.conformance.controller.envelope import forward, inner_response, sent
from pykraft.conformance.controller.migration.copied_metadata import acl_stores, credential_text, token_stores
from pykraft.conformance.controller.migration.mutants import omits
from pykraft.conformance.controller.migration.run import MigrationRun
from pykraft.conformance.controller.migration.steps import step
from pykraft.conformance.controller.partitions import Partition
from pykraft.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.image.model import (
    ResourceType,
    ScramCredential,
)
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from pykraft.protocol.messages.create_acls_request import AclCreation, CreateAclsRequestData
from pykraft.protocol.messages.create_delegation_token_request import CreateDelegationTokenRequestData
from pykraft.protocol.messages.create_partitions_request import (
    CreatePartitionsAssignment,
    CreatePartitionsRequestData,
    CreatePartitionsTopic,
)
from pykraft.protocol.messages.delete_acls_request import DeleteAclsFilter, DeleteAclsRequestData
from pykraft.protocol.uuids import uuid_to_text
from pykraft.zookeeper import paths

ACL_PATHS: Final = {PatternType.LITERAL: paths.ACLS_LITERAL, PatternType.PREFIXED: paths.ACLS_PREFIXED}


async def _expect_state(migration: MigrationRun, partition: Partition) -> None:
    """Wait until the partition's state znode agrees with the log. Raises FailedError."""
    state, path = await partition.state(), paths.topic_partition_state(partition.topic, 0)
    await migration.holds(path, leader=state.leader, leader_epoch=state.leader_epoch, isr=list(state.isr))


async def _expect_notification(migration: MigrationRun, prefix: str, wanted: object) -> None:
    probe = partial(migration.znodes.notifications, prefix)
    await migration.becomes(paths.parent(prefix), probe, [wanted], lambda found: wanted in found)


@step(
    "C-MIG-35", Level.MUST, "a new topic is written to ZooKeeper",
    rule="During dual write, a new topic must get a znode in /brokers/topics with its id and assignment, and each "
    "partition a state znode with its leader, leader epoch and ISR.",
    sends="CreateTopics", source="ZkTopicMigrationClient.createTopic; KIP-866", mutant=omits("Create .*/state"),
)  # fmt: skip
async def topics(migration: MigrationRun) -> None:
    partition = await migration.partition()
    topic_id = uuid_to_text(partition.topic_id)
    await migration.holds(paths.topic(partition.topic), topic_id=topic_id, partitions={"0": migration.ids})
    await _expect_state(migration, partition)


@step(
    "C-MIG-36", Level.MUST, "added partitions are written to ZooKeeper",
    rule="During dual write, a partition that CreatePartitions adds must be in the topic's znode and have a state "
    "znode.",
    sends="CreateTopics, CreatePartitions", source="ZkTopicMigrationClient.createTopicPartitions; KAFKA-15149",
    since="3.5", mutant=omits("Create .*/partitions/1.*"),
)  # fmt: skip
async def partitions(migration: MigrationRun) -> None:
    name, (first, second, _) = (await migration.partition(1)).topic, migration.ids
    request = CreatePartitionsRequestData(
        [CreatePartitionsTopic(name, 2, [CreatePartitionsAssignment([second])])], 5000
    )
    expect(only((await migration.controller.send(request)).results), error_code=ErrorCode.NONE)
    await migration.holds(paths.topic(name), partitions={"0": [first], "1": [second]})
    await migration.holds(paths.topic_partition_state(name, 1), leader=second, isr=[second])


@step(
    "C-MIG-37", Level.MUST, "changes of the ISR and of the leader are written to ZooKeeper",
    rule="During dual write, a partition's state znode must follow each change of its ISR, leader and leader epoch.",
    sends="CreateTopics, AlterPartition, AlterPartitionReassignments, ElectLeaders",
    source="ZkTopicMigrationClient.updateTopicPartitions; KIP-866", mutant=omits("SetData .*/state"),
)  # fmt: skip
async def states(migration: MigrationRun) -> None:
    partition = await migration.partition()
    expect(await partition.alter(*partition.replicas[:2]), error_code=ErrorCode.NONE)
    await _expect_state(migration, partition)
    await migration.elect_second(partition)
    await _expect_state(migration, partition)


@step(
    "C-MIG-38", Level.MUST, "a reassignment is written to ZooKeeper when it begins and when it ends",
    rule="During dual write, a topic's znode must have the adding and removing replicas of a reassignment in progress, "
    "and afterwards only the new replicas.",
    sends="CreateTopics, AlterPartition, AlterPartitionReassignments", since="3.5",
    source="ZkTopicMigrationClient.updateTopic; KAFKA-15003", mutant=omits("SetData /brokers/topics/[^/]+"),
)  # fmt: skip
async def reassignments(migration: MigrationRun) -> None:
    partition, (leader, old, new) = await migration.partition(2), await migration.replicas()
    path = paths.topic(partition.topic)
    expect(await partition.reassign(leader, new), error_code=ErrorCode.NONE)
    await migration.holds(path, adding_replicas={"0": [new.id]}, removing_replicas={"0": [old.id]})
    await partition.state()
    expect(await partition.alter(leader, old, new), error_code=ErrorCode.NONE)
    await migration.holds(path, partitions={"0": [leader.id, new.id]})


@step(
    "C-MIG-39", Level.MUST, "a deleted topic and its configs leave ZooKeeper",
    rule="During dual write, deleting a topic must delete its znodes in /brokers/topics and /config/topics.",
    sends="CreateTopics, IncrementalAlterConfigs, DeleteTopics v6+", source="ZkTopicMigrationClient.deleteTopic",
    since="3.5", mutant=omits("Delete /config/topics/.*"),
)  # fmt: skip
async def deletions(migration: MigrationRun) -> None:
    name = await configured_topic(migration)
    await migration.delete(name)
    for path in paths.topic(name), paths.topic_config(name):
        await migration.becomes(path, partial(migration.znodes.read, path), None)


async def configured_topic(migration: MigrationRun) -> str:
    """Return the name of a new topic, once ZooKeeper has its retention.ms of 1000. Raises FailedError."""
    name = (await migration.partition()).topic
    await migration.configure(name, "retention.ms", "1000")
    with setting_up("writing a topic config to ZooKeeper"):
        await migration.holds_config(paths.topic_config(name), "retention.ms", "1000")
    return name


@step(
    "C-MIG-40", Level.MUST, "topic configs are written to ZooKeeper",
    rule="During dual write, a topic's znode in /config/topics must follow each config that is set or deleted.",
    sends="CreateTopics, IncrementalAlterConfigs", source="ZkConfigMigrationClient.writeConfigs; KIP-866",
    mutant=omits("SetData /config/topics/.*"),
)  # fmt: skip
async def topic_configs(migration: MigrationRun) -> None:
    name = (await migration.partition()).topic
    for value in "1000", "2000", None:
        await migration.configure(name, "retention.ms", value)
        await migration.holds_config(paths.topic_config(name), "retention.ms", value)


@step(
    "C-MIG-41", Level.MUST, "broker configs and their cluster-wide defaults are written to ZooKeeper",
    rule="During dual write, dynamic broker configs must be written to /config/brokers, and those of the empty "
    "resource name to the znode of the default entity.",
    sends="IncrementalAlterConfigs", source="ZkConfigMigrationClient.writeConfigs; KAFKA-15374", since="3.6",
    mutant=omits("SetData /config/brokers/<default>"),
)  # fmt: skip
async def broker_configs(migration: MigrationRun) -> None:
    for broker_id in migration.ids[0], None:
        for value in "20000", None:
            await migration.configure(str(broker_id or ""), "log.cleaner.backoff.ms", value, ResourceType.BROKER)
            await migration.holds_config(paths.broker_config(broker_id), "log.cleaner.backoff.ms", value)


async def _write_quota(migration: MigrationRun, entity: Mapping[str, str | None], path: str, value: int | None) -> None:
    """Set or remove a quota, and wait until the znode at `path` below /config agrees. Raises FailedError."""
    key = "connection_creation_rate" if "ip" in entity else "consumer_byte_rate"
    response = await migration.controller.send(quota(entity, key, float(value or 0), remove=value is None))
    expect(only(response.entries), error_code=ErrorCode.NONE)
    await migration.holds_config(f"{paths.CONFIG}/{path}", key, None if value is None else str(value))


@step(
    "C-MIG-42", Level.MUST, "quotas are written to ZooKeeper, under escaped names",
    rule="During dual write, the quotas of users, client ids, their pairs, IP addresses and default entities must be "
    "written below /config, with percent-encoded names and with rates as whole numbers.",
    sends="AlterClientQuotas", source="ZkConfigMigrationClient.writeClientQuotas; KAFKA-16411", since="3.6",
    mutant=omits("SetData /config/users/.*/clients/.*"),
)  # fmt: skip
async def quotas(migration: MigrationRun) -> None:
    await _write_quota(migration, {"user": "CN=bob"}, "users/CN%3Dbob", 1000)
    await _write_quota(migration, {"user": None}, "users/<default>", 2000)
    await _write_quota(migration, {"client-id": "web"}, "clients/web", 3000)
    await _write_quota(migration, {"user": "bob", "client-id": "web"}, "users/bob/clients/web", 4000)
    await _write_quota(migration, {"ip": "192.0.2.2"}, "ips/192.0.2.2", 5000)


@step(
    "C-MIG-43", Level.MUST, "a changed config or quota is announced in /config/changes",
    rule="During dual write, a change of a config or quota must add a sequential znode with its entity_path to "
    "/config/changes, because ZooKeeper-mode brokers watch only that.",
    sends="CreateTopics, IncrementalAlterConfigs, AlterClientQuotas", source="ZkConfigMigrationClient.writeConfigs",
    since="3.5", mutant=omits("Create /config/changes/.*"),
)  # fmt: skip
async def config_changes(migration: MigrationRun) -> None:
    name = await configured_topic(migration)
    await _write_quota(migration, {"client-id": name}, f"clients/{name}", 1000)
    for path in f"topics/{name}", f"clients/{name}":
        await _expect_notification(migration, paths.CONFIG_CHANGE_PREFIX, {"version": 2, "entity_path": path})


@step(
    "C-MIG-44", Level.MUST, "SCRAM credentials are written to ZooKeeper",
    rule="During dual write, a user's znode in /config/users must follow each SCRAM credential that is set or deleted.",
    sends="AlterUserScramCredentials", source="KRaftMigrationZkWriter.handleClientQuotasDelta; KAFKA-14970",
    since="3.5", mutant=omits("SetData /config/users/.*"),
)  # fmt: skip
async def credentials(migration: MigrationRun) -> None:
    upsertion = ScramCredentialUpsertion("eve", SCRAM_SHA_256, SCRAM_ITERATIONS, b"salt", bytes(32))
    client_key, server_key = (hmac.digest(bytes(32), each, "sha256") for each in (b"Client Key", b"Server Key"))
    stored = ScramCredential(b"salt", hashlib.sha256(client_key).digest(), server_key, SCRAM_ITERATIONS)
    for request, wanted in (
        (AlterUserScramCredentialsRequestData(upsertions=[upsertion]), credential_text(stored)),
        (AlterUserScramCredentialsRequestData(deletions=[ScramCredentialDeletion("eve", SCRAM_SHA_256)]), None),
    ):
        expect(only((await migration.controller.send(request)).results), error_code=ErrorCode.NONE)
        await migration.holds_config(paths.user_config("eve"), "SCRAM-SHA-256", wanted)


async def _allow(migration: MigrationRun, name: str, pattern: PatternType, *users: str) -> None:
    """Let users read a topic, and wait until ZooKeeper has these ACLs. Raises FailedError, SkippedError."""
    for user in users:
        acl = AclCreation(AclResourceType.TOPIC, name, pattern, user, "*", AclOperation.READ, AclPermission.ALLOW)
        result = only((await migration.controller.send(CreateAclsRequestData([acl]))).results)
        if result.error_code == ErrorCode.SECURITY_DISABLED:
            raise SkippedError("this controller has no authorizer")
        expect(result, error_code=ErrorCode.NONE)
    await _expect_readers(migration, name, pattern, *users)


async def _expect_readers(migration: MigrationRun, name: str, pattern: PatternType, *users: str) -> None:
    path = f"{ACL_PATHS[pattern]}/Topic/{name}"
    wanted = [{"principal": each, "permissionType": "Allow", "operation": "Read", "host": "*"} for each in users]

    def are_wanted(found: Any) -> bool:
        entries = found if isinstance(found, list) else []
        return len(entries) == len(wanted) and all(each in entries for each in wanted)

    await migration.becomes(path, partial(migration.znodes.field, path, "acls"), wanted, are_wanted)


@step(
    "C-MIG-45", Level.MUST, "new ACLs are written to ZooKeeper and announced",
    rule="During dual write, a literal ACL must be written to /kafka-acl and announced in /kafka-acl-changes, and a "
    "prefixed one to /kafka-acl-extended and in /kafka-acl-extended-changes.",
    sends="CreateAcls v1+", source="ZkAclMigrationClient.writeResourceAcls; KAFKA-14796", since="3.5", seed=acl_stores,
    mutant=omits("Create /kafka-acl-extended-changes/.*"),
)  # fmt: skip
async def acls(migration: MigrationRun) -> None:
    for pattern in ACL_PATHS:
        await _allow(migration, "granted", pattern, "User:ann")
    await migration.becomes(
        paths.ACL_CHANGES_LITERAL, partial(migration.znodes.notifications, paths.ACL_CHANGE_PREFIX_LITERAL),
        ["TOPIC:granted"], lambda found: "TOPIC:granted" in found or "Topic:granted" in found,
    )  # fmt: skip
    change = {"version": 1, "resourceType": "TOPIC", "name": "granted", "patternType": "PREFIXED"}
    await _expect_notification(migration, paths.ACL_CHANGE_PREFIX_EXTENDED, change)


@step(
    "C-MIG-46", Level.MUST, "a deleted ACL leaves ZooKeeper, and the others of its resource stay",
    rule="During dual write, deleting an ACL must remove that entry, and no other, from the znode of its resource.",
    sends="CreateAcls v1+, DeleteAcls v1+", source="KRaftMigrationZkWriter.handleAclsDelta", since="3.6",
    seed=acl_stores, mutant=omits("Delete /kafka-acl/.*"),
)  # fmt: skip
async def deleted_acls(migration: MigrationRun) -> None:
    resource, users = ("revoked", PatternType.LITERAL), ["User:ann", "User:bob"]
    await _allow(migration, *resource, *users)
    while users:
        acl = DeleteAclsFilter(AclResourceType.TOPIC, *resource, users.pop(), None, AclOperation.ANY, AclPermission.ANY)
        response = await migration.controller.send(DeleteAclsRequestData([acl]))
        expect(only(response.filter_results), error_code=ErrorCode.NONE)
        await _expect_readers(migration, *resource, *users)


async def _write_token(migration: MigrationRun) -> str:
    """Create a delegation token, and return its id once ZooKeeper has it. Raises FailedError, SkippedError."""
    controller, key = migration.controller, ApiKey.CREATE_DELEGATION_TOKEN
    request = CreateDelegationTokenRequestData(max_lifetime_ms=-1)
    token: Any = inner_response(await forward(controller, sent(request, 2)), key, 2)
    if token.error_code == ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED:
        raise SkippedError("this controller has no delegation.token.secret.key")
    expect(token, error_code=ErrorCode.NONE)
    await migration.holds(
        paths.delegation_token(token.token_id), tokenId=token.token_id, expiryTimestamp=token.expiry_timestamp_ms,
        owner=paths.sanitize(f"{token.principal_type}:{token.principal_name}"),
    )  # fmt: skip
    return str(token.token_id)


@step(
    "C-MIG-47", Level.MUST, "delegation tokens are written to ZooKeeper",
    rule="During dual write, a new delegation token must get a znode in /delegation_token/tokens.",
    sends="Envelope, CreateDelegationToken v2", source="ZkDelegationTokenMigrationClient.writeDelegationToken",
    since="3.6", seed=token_stores, mutant=omits(".* /delegation_token/tokens/.*"),
)  # fmt: skip
async def tokens(migration: MigrationRun) -> None:
    await _write_token(migration)


@step(
    "C-MIG-48", Level.MUST, "allocated producer ids are written to ZooKeeper",
    rule="During dual write, the block in /latest_producer_id_block must not end before the last allocated producer "
    "id, so that no id is given out twice after a rollback.",
    sends="AllocateProducerIds", source="ZkMigrationClient.writeProducerId; KIP-866", since="3.5",
    mutant=omits("SetData /latest_producer_id_block"),
)  # fmt: skip
async def producer_ids(migration: MigrationRun) -> None:
    broker = migration.brokers[0]
    for _ in range(2):  # ZooKeeper may already cover the first block.
        block = await migration.controller.send(AllocateProducerIdsRequestData(broker.broker_id, broker.epoch))
        expect(block, error_code=ErrorCode.NONE)
    await migration.reaches(paths.PRODUCER_ID_BLOCK, "block_end", block.producer_id_start + block.producer_id_len - 1)


@step(
    "C-MIG-49", Level.MUST, "/migration follows the offset that has been written to ZooKeeper",
    rule="During dual write, the znode /migration must name the active controller and its epoch, and the offset and "
    "epoch in the log up to which ZooKeeper is current.",
    sends="CreateTopics", source="KRaftMigrationDriver.MetadataChangeEvent; KIP-866", since="3.5",
    mutant=defect("keeps_first_offset"),
)  # fmt: skip
async def offset(migration: MigrationRun) -> None:
    controller = migration.controller
    await controller.log.read()
    before = controller.log.end_offset
    await migration.partition()
    await migration.reaches(paths.MIGRATION, "kraft_metadata_offset", before)
    await migration.holds(
        paths.MIGRATION, kraft_controller_id=controller.quorum.leader_id,
        kraft_controller_epoch=controller.leader_epoch, kraft_metadata_epoch=controller.leader_epoch,
    )  # fmt: skip


@step(
    "C-MIG-50", Level.SHOULD, "the removal of a client id's last quota is written to ZooKeeper",
    rule="During dual write, removing the last quota of a client id should remove it from ZooKeeper, where it would "
    "otherwise stay in force for ZooKeeper-mode brokers.",
    sends="AlterClientQuotas", source="KRaftMigrationZkWriter.handleClientQuotasDelta", since="3.5",
    mutant=defect("keeps_last_quota"),
)  # fmt: skip
async def last_quota(migration: MigrationRun) -> None:
    for value in 1000, None:
        await _write_quota(migration, {"client-id": "batch"}, "clients/batch", value)


@step(
    "C-MIG-51", Level.SHOULD, "a new delegation token is announced in ZooKeeper",
    rule="During dual write, a new delegation token should be announced in /delegation_token/token_changes, or else "
    "ZooKeeper-mode brokers accept it only after a restart.",
    sends="Envelope, CreateDelegationToken v2", source="DelegationTokenManagerZk.updateToken", since="3.6",
    seed=token_stores, mutant=omits("Create /delegation_token/token_changes/.*"),
)  # fmt: skip
async def token_changes(migration: MigrationRun) -> None:
    await _expect_notification(migration, paths.DELEGATION_TOKEN_CHANGE_PREFIX, await _write_token(migration))
