"""The metadata log has all that ZooKeeper held before the migration."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Mapping
from functools import partial
from typing import Final

from pykraft.conformance.case import Level, SkippedError, defect, require
from pykraft.conformance.controller.configs import SCRAM_SHA_256
from pykraft.conformance.controller.migration.mutants import miscopies
from pykraft.conformance.controller.migration.run import MigrationRun
from pykraft.conformance.controller.migration.steps import step
from pykraft.conformance.controller.partitions import Partition
from pykraft.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.image.model import (
    Acl,
    ConfigResource,
    DelegationToken,
    ResourceType,
    ScramCredential,
    ScramKey,
    ZkMigrationState,
)
from pykraft.protocol.uuids import uuid_to_text
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import CONTROLLER_EPOCH

LEADER_EPOCH: Final = 7
LAST_PRODUCER_ID: Final = 41_999
RESOURCE_TYPES: Final = ("Topic", "Group", "Cluster", "TransactionalId", "DelegationToken", "User")
CREDENTIAL: Final = ScramCredential(b"salt", b"s" * 32, b"k" * 32, 8192)
TOKEN: Final = DelegationToken("Y29waWVkLXRva2VuLTAwMQ", "User:a", "User:b", ("User:c",), 1, 2**43, 2**42)
COPIED: Final = frozenset({
    "TopicRecord", "PartitionRecord", "ConfigRecord", "ClientQuotaRecord", "UserScramCredentialRecord",
    "AccessControlEntryRecord", "DelegationTokenRecord", "ProducerIdsRecord",
})  # fmt: skip
QUOTAS: Final = {
    "users/ann": (("user", "ann"),),
    "clients/app": (("client-id", "app"),),
    "users/ann/clients/app": (("client-id", "app"), ("user", "ann")),
    "ips/192.0.2.1": (("ip", "192.0.2.1"),),
    "users/CN%3Dann": (("user", "CN=ann"),),
    "clients/<default>": (("client-id", None),),
}
"""Entities by their path below /config."""


def _config(values: Mapping[str, str]) -> object:
    return {"version": 1, "config": values}


def _topic_id(name: str) -> bytes:
    return name.encode().ljust(16, b"-")


def _topic(name: str, migration: MigrationRun, **assignment: object) -> dict[str, object]:
    """Return the znodes of a topic whose second replica leads, and whose first one is out of sync."""
    ids, topic_id = migration.ids, uuid_to_text(_topic_id(name))
    state = {"leader": ids[1], "leader_epoch": LEADER_EPOCH, "controller_epoch": CONTROLLER_EPOCH, "isr": ids[1:]}
    return {
        paths.topic(name): {"version": 3, "topic_id": topic_id, "partitions": {"0": ids}, **assignment},
        paths.topic_config(name): _config({}),
        paths.topic_partition_state(name, 0): {"version": 1, **state},
    }


def _expect_copy(subject: str, wanted: object, found: object) -> None:
    require(found == wanted, f"{subject} in the log", wanted, found)


async def _partition(migration: MigrationRun, name: str) -> Partition:
    """Return the partition of a copied topic. Raises FailedError unless the topic has kept its id."""
    found = (await migration.controller.image()).topics_by_name.get(name)
    _expect_copy(f"id of topic {name}", uuid_to_text(_topic_id(name)), uuid_to_text(found.id) if found else None)
    return Partition(migration.controller, name, _topic_id(name), ())


@step(
    "C-MIG-14", Level.MUST, "topics are copied with their ids, replicas, leaders, ISRs and epochs",
    rule="The copy must keep the id of each topic, and the replicas, leader, ISR and leader epoch of each partition. "
    "The partition epoch must be the version of the partition's state znode.",
    source="ZkMigrationClient.migrateTopics; KIP-866", seed=partial(_topic, "copied"),
    mutant=miscopies("PartitionRecord", partition_epoch=0),
)  # fmt: skip
async def topics(migration: MigrationRun) -> None:
    ids, partition = tuple(migration.ids), await _partition(migration, "copied")
    await partition.expect_state(replicas=ids, isr=ids[1:], leader=ids[1], leader_epoch=LEADER_EPOCH, partition_epoch=1)


def _moving_topic(migration: MigrationRun) -> Mapping[str, object]:
    ids = migration.ids
    return _topic("moving", migration, adding_replicas={"0": ids[:1]}, removing_replicas={"0": ids[2:]})


@step(
    "C-MIG-15", Level.MUST, "a reassignment in progress is copied",
    rule="The copy must keep the adding and removing replicas of a partition that is being reassigned.",
    source="ZkMigrationClient.migrateTopics", seed=_moving_topic,
    mutant=miscopies("PartitionRecord", removing_replicas=[]),
)  # fmt: skip
async def reassignments(migration: MigrationRun) -> None:
    ids, partition = tuple(migration.ids), await _partition(migration, "moving")
    await partition.expect_state(replicas=ids, adding_replicas=ids[:1], removing_replicas=ids[2:])


@step(
    "C-MIG-16", Level.MUST, "a topic that is marked for deletion is not copied, and leaves ZooKeeper",
    rule="A migrating controller must not copy a topic that is in /admin/delete_topics, and must delete both the mark "
    "and the topic's znode.",
    source="ZkTopicMigrationClient.iterateTopics; KAFKA-15605", since="3.6",
    seed=lambda migration: _topic("marked", migration) | {paths.delete_topic("marked"): None},
    mutant=defect("ignores_deletion_marks"),
)  # fmt: skip
async def pending_deletions(migration: MigrationRun) -> None:
    names = (await migration.controller.image()).topics_by_name
    require("marked" not in names, "metadata log", "no topic that is marked for deletion", "the topic")
    for path in paths.delete_topic("marked"), paths.topic("marked"):
        await migration.becomes(path, partial(migration.znodes.read, path), None)


@step(
    "C-MIG-17", Level.MUST, "topic configs are copied",
    rule="The copy must have the configs of each topic in /config/topics.",
    source="ZkMigrationClient.migrateTopics; KIP-866", mutant=miscopies("ConfigRecord"),
)  # fmt: skip
async def topic_configs(migration: MigrationRun) -> None:
    found = dict((await migration.controller.image()).topic_configs(migration.topic))
    _expect_copy("topic config", {"retention.ms": "3600000"}, found)


@step(
    "C-MIG-18", Level.MUST, "broker configs and their cluster-wide defaults are copied",
    rule="The copy must have the dynamic configs in /config/brokers, and those of the default entity under the empty "
    "resource name.",
    source="ZkMigrationClient.migrateBrokerConfigs; KAFKA-15374", mutant=miscopies("ConfigRecord", value="1"),
    seed=lambda migration: {
        paths.broker_config(migration.ids[1]): _config({"log.retention.ms": "7200000"}),
        paths.broker_config(None): _config({"log.retention.ms": "9000000"}),
    },
)  # fmt: skip
async def broker_configs(migration: MigrationRun) -> None:
    configs = (await migration.controller.image()).configs
    for name, value in (str(migration.ids[1]), "7200000"), ("", "9000000"):
        found = configs.get(ConfigResource(ResourceType.BROKER, name), {}).get("log.retention.ms")
        _expect_copy(f"log.retention.ms of broker {name!r}", value, found)


def _quota_key(path: str) -> str:
    return "connection_creation_rate" if path.startswith("ips/") else "producer_byte_rate"


@step(
    "C-MIG-19", Level.MUST, "quotas are copied, with unescaped names and null for the default entity",
    rule="The copy must have the quotas of users, client ids, their pairs and IP addresses. Names must lose the "
    "percent-encoding of their znodes, and the name of a default entity must be null.",
    source="ZkMigrationClient.migrateClientQuotas; KAFKA-16222; KAFKA-16411", since="3.6",
    seed=lambda _: {f"{paths.CONFIG}/{path}": _config({_quota_key(path): "5000"}) for path in QUOTAS},
    mutant=defect("keeps_names_escaped"),
)  # fmt: skip
async def quotas(migration: MigrationRun) -> None:
    copied = {frozenset(key): dict(each) for key, each in (await migration.controller.image()).client_quotas.items()}
    for path, entity in QUOTAS.items():
        _expect_copy(f"quota of {path}", {_quota_key(path): 5000.0}, copied.get(frozenset(entity)))


def credential_text(credential: ScramCredential) -> str:
    """Return a SCRAM credential as a user's config has it. Source: ScramCredentialUtils.credentialToString."""
    keys = (f"{name}={b64encode(getattr(credential, name)).decode()}" for name in ("salt", "stored_key", "server_key"))
    return f"{','.join(keys)},iterations={credential.iterations}"


@step(
    "C-MIG-20", Level.MUST, "SCRAM credentials are copied",
    rule="The copy must have the salt, stored key, server key and iterations of each SCRAM credential in "
    "/config/users.",
    source="ZkMigrationClient.migrateClientQuotas; KAFKA-14859", since="3.5",
    seed=lambda _: {paths.user_config("sam"): _config({"SCRAM-SHA-256": credential_text(CREDENTIAL)})},
    mutant=miscopies("UserScramCredentialRecord", server_key=CREDENTIAL.stored_key),
)  # fmt: skip
async def credentials(migration: MigrationRun) -> None:
    found = (await migration.controller.image()).scram.get(ScramKey(SCRAM_SHA_256, "sam"))
    _expect_copy("credential of user sam", credential_text(CREDENTIAL), credential_text(found) if found else None)


def acl_stores(_: MigrationRun) -> dict[str, object]:
    """Return the empty znodes that the authorizer of a ZooKeeper-mode broker creates."""
    stores = [paths.acl_resource_type(pattern, each) for pattern in paths.PatternType for each in RESOURCE_TYPES]
    return dict.fromkeys([*stores, paths.ACL_CHANGES_LITERAL, paths.ACL_CHANGES_EXTENDED])


def _acls(migration: MigrationRun) -> Mapping[str, object]:
    allow = {"principal": "User:ann", "permissionType": "Allow", "operation": "Read", "host": "*"}
    deny = {"principal": "User:sam", "permissionType": "Deny", "operation": "Write", "host": "192.0.2.1"}
    return acl_stores(migration) | {
        f"{paths.ACLS_LITERAL}/Topic/secured": {"version": 1, "acls": [allow, deny]},
        f"{paths.ACLS_PREFIXED}/Group/secured": {"version": 1, "acls": [allow]},
    }


@step(
    "C-MIG-21", Level.MUST, "literal and prefixed ACLs are copied",
    rule="The copy must have each entry in /kafka-acl and /kafka-acl-extended, with its pattern type, host and "
    "permission.",
    source="ZkMigrationClient.migrateAcls; KAFKA-14796", since="3.5", seed=_acls,
    mutant=miscopies("AccessControlEntryRecord", pattern_type=PatternType.LITERAL),
)  # fmt: skip
async def acls(migration: MigrationRun) -> None:
    allow = "User:ann", "*", AclOperation.READ, AclPermission.ALLOW
    deny = "User:sam", "192.0.2.1", AclOperation.WRITE, AclPermission.DENY
    wanted = [
        Acl(AclResourceType.TOPIC, "secured", PatternType.LITERAL, *allow),
        Acl(AclResourceType.TOPIC, "secured", PatternType.LITERAL, *deny),
        Acl(AclResourceType.GROUP, "secured", PatternType.PREFIXED, *allow),
    ]
    found = (await migration.controller.image()).acls.values()
    _expect_copy("ACLs", wanted, sorted(found, key=lambda acl: (acl.resource_type, acl.principal)))


def token_stores(_: MigrationRun) -> dict[str, object]:
    """Return the empty znodes that a ZooKeeper-mode broker with delegation tokens creates."""
    return dict.fromkeys([paths.DELEGATION_TOKENS, paths.DELEGATION_TOKEN_CHANGES])


def _tokens(migration: MigrationRun) -> Mapping[str, object]:
    token = {
        "version": 3, "owner": "User%3Aa", "tokenRequester": "User%3Ab", "renewers": ["User%3Ac"],
        "issueTimestamp": TOKEN.issue_timestamp_ms, "maxTimestamp": TOKEN.max_timestamp_ms,
        "expiryTimestamp": TOKEN.expiration_timestamp_ms, "tokenId": TOKEN.token_id,
    }  # fmt: skip
    return token_stores(migration) | {paths.delegation_token(TOKEN.token_id): token}


@step(
    "C-MIG-22", Level.MUST, "delegation tokens are copied",
    rule="The copy must have the owner, requester, renewers and timestamps of each delegation token.",
    source="ZkMigrationClient.migrateDelegationTokens", since="3.6", seed=_tokens,
    mutant=miscopies("DelegationTokenRecord", renewers=[]),
)  # fmt: skip
async def tokens(migration: MigrationRun) -> None:
    _expect_copy("delegation token", TOKEN, (await migration.controller.image()).delegation_tokens.get(TOKEN.token_id))


def _producer_ids(migration: MigrationRun) -> Mapping[str, object]:
    block = {"block_start": str(LAST_PRODUCER_ID - 999), "block_end": str(LAST_PRODUCER_ID)}
    return {paths.PRODUCER_ID_BLOCK: {"version": 1, "broker": migration.ids[1], **block}}


@step(
    "C-MIG-23", Level.MUST, "producer ids continue after the last block in ZooKeeper",
    rule="After the copy, the next producer id must be beyond the end of the block in /latest_producer_id_block, which "
    "a broker is still using.",
    source="ZkMigrationClient.migrateProducerId; KAFKA-15552", since="3.5", seed=_producer_ids,
    mutant=miscopies("ProducerIdsRecord", next_producer_id=LAST_PRODUCER_ID),
)  # fmt: skip
async def producer_ids(migration: MigrationRun) -> None:
    found = (await migration.controller.image()).producer_ids.next_producer_id
    require(found > LAST_PRODUCER_ID, "ProducerIdsRecord.nextProducerId", f"above {LAST_PRODUCER_ID}", found)


@step(
    "C-MIG-24", Level.MUST, "the log has the migration state MIGRATION after the copy",
    rule="The copy must end with a ZkMigrationStateRecord of the state MIGRATION, from which the other controllers "
    "learn that it is complete.",
    source="QuorumController.MigrationRecordConsumer; KIP-866", since="3.5",
    mutant=defect("serves_another_state"),
)  # fmt: skip
async def state(migration: MigrationRun) -> None:
    found = (await migration.controller.image()).zk_migration_state
    _expect_copy("migration state", ZkMigrationState.MIGRATION.name, found.name)


@step(
    "C-MIG-25", Level.MUST, "the copy is one metadata transaction",
    rule="All copied records must be between one BeginTransactionRecord and its EndTransactionRecord, so that a "
    "failover during the copy leaves no partial metadata.",
    source="QuorumController.MigrationRecordConsumer; KIP-868", since="3.6", mutant=defect("has_no_transaction"),
)  # fmt: skip
async def transaction(migration: MigrationRun) -> None:
    log = migration.controller.log
    await log.read()
    copied = [each.offset for each in log.records if type(each.message).__name__ in COPIED]
    require(copied, "metadata log", "copied records", "none")
    if log.snapshot is not None and copied[0] < log.snapshot.end_offset:
        raise SkippedError("the copy is only in a snapshot")
    names = {each.offset: type(each.message).__name__ for each in log.records}
    markers = {offset: name for offset, name in names.items() if name.endswith("TransactionRecord")}
    found = [name for offset, name in markers.items() if offset < copied[0]][-1:]
    found += [name for offset, name in markers.items() if copied[0] < offset < copied[-1]]
    found += [name for offset, name in markers.items() if offset > copied[-1]][:1]
    _expect_copy("markers around the copy", ["BeginTransactionRecord", "EndTransactionRecord"], found)
