"""Checks that the metadata log has everything that ZooKeeper held before the migration."""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from pykraft.conformance.case import Level, SkippedError, defect, expect_equal, require
from pykraft.conformance.controller.migration.acl_requests import COPIED
from pykraft.conformance.controller.migration.expectations import expect_none
from pykraft.conformance.controller.migration.mutants import miscopies
from pykraft.conformance.controller.migration.run import MigrationRun
from pykraft.conformance.controller.migration.seeds import (
    AMPLE,
    LONG_MAX,
    acl_znodes,
    acls_of_each_kind,
    client_entities,
    config_znode,
    similar_acls,
    token_znodes,
    topic_znodes,
    usual_partitions,
    usual_topic,
)
from pykraft.conformance.controller.migration.steps import step
from pykraft.conformance.controller.migration.takeover import copied_offsets
from pykraft.core.controller.authorizer import PatternType
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import DelegationToken, ScramCredential, ZkMigrationState
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.migration.comparison.znode_check.facts import (
    TOPICS,
    Aspect,
    Key,
    credential_text,
    differences,
    entity_path,
    escaped,
    of_log,
)
from pykraft.toolkit.migration.comparison.znode_check.zookeeper_facts import of_zookeeper
from pykraft.zookeeper import paths

LAST_PRODUCER_ID: Final = 2**32 + 41_499
PRODUCER_ID_BLOCK_SIZE: Final = 2500
MARKED: Final = ("__marked", "marked", "marked.too")
MANY_ACLS: Final = 250
"""A number of ACLs above zookeeper.metadata.migration.min.batch.size, so that migrating them takes several batches."""


async def _copy(migration: MigrationRun) -> MetadataImage:
    """Return the metadata image as copied from ZooKeeper, ignoring later partition changes and topic deletions."""
    log, image = migration.controller.log, MetadataImage()
    await log.read()
    for record in log.records:
        if not isinstance(record.message, PartitionChangeRecord | RemoveTopicRecord):
            with suppress(ReplayError):  # C-LOG-10 reports it.
                image.apply(record.message, record.offset, record.epoch)
    return image


def _is_of_marked_topic(key: Key) -> bool:
    return any(name in key[1] for name in MARKED)


async def _expect_copy(migration: MigrationRun, *aspects: Aspect) -> None:
    """Check that the log has these kinds of metadata as ZooKeeper had them before the migration. Raises FailedError."""
    wanted = {key: value for key, value in migration.seeded.items() if key[0] in aspects}
    found = differences(wanted, of_log(await _copy(migration), aspects))
    expect_none({key: values for key, values in found.items() if not _is_of_marked_topic(key)}, "the log's")


async def _expect_copied_and_kept(migration: MigrationRun, aspect: Aspect) -> None:
    """Check that one kind of metadata was copied to the log, and still reads the same in ZooKeeper.

    Raises FailedError.
    """
    await _expect_copy(migration, aspect)
    wanted = {key: value for key, value in migration.seeded.items() if key[0] is aspect}
    expect_none(differences(wanted, await of_zookeeper(migration.znodes, [aspect])), "ZooKeeper's")


@step(
    "C-MIG-14",
    Level.MUST,
    "topics are copied with their ids, replicas, leaders, ISRs and epochs",
    rule="The copy must keep the id of each topic, and the replicas, leader, ISR and leader epoch of each partition. "
    "The partition epoch must be the version of the partition's state znode.",
    source="ZkMigrationClient.migrateTopics; KIP-866",
    mutant=miscopies("PartitionRecord", partition_epoch=0),
)
async def topics(migration: MigrationRun) -> None:
    await _expect_copy(migration, *TOPICS, Aspect.PARTITION_EPOCH)


def _moving_topic(migration: MigrationRun) -> Mapping[str, object]:
    a, b, c, *_ = migration.ids
    partitions = [([a, b], a, [a, b]), ([a, b, c], b, [b, c]), ([a, b, c], a, [a, b]), ([a, b, c], b, [b, c])]
    adding, removing = {"1": [a], "2": [b, c]}, {"1": [c], "3": [b, c]}
    return {
        **topic_znodes("moving", partitions, {}, adding_replicas=adding, removing_replicas=removing),
        **topic_znodes("growing", partitions[2:3], {}, adding_replicas={"0": [c]}, removing_replicas={}),
        **topic_znodes("shrinking", partitions[3:], {}, adding_replicas={}, removing_replicas={"0": [b, c]}),
    }


@step(
    "C-MIG-15",
    Level.MUST,
    "a reassignment in progress is copied",
    rule="The copy must keep the adding and removing replicas of a partition that is being reassigned.",
    source="ZkMigrationClient.migrateTopics",
    seed=_moving_topic,
    mutant=miscopies("PartitionRecord", removing_replicas=[]),
)
async def reassignments(migration: MigrationRun) -> None:
    await _expect_copy(migration, Aspect.REASSIGNMENT)


def _marked_topics(migration: MigrationRun) -> Mapping[str, object]:
    znodes: dict[str, object] = dict.fromkeys(map(paths.delete_topic, MARKED))
    for name in MARKED[1:]:
        znodes |= usual_topic(name, migration.ids)
    return znodes | topic_znodes(MARKED[0], usual_partitions(migration.ids)[:1], {})


@step(
    "C-MIG-16",
    Level.MUST,
    "a topic that is marked for deletion is not copied, and leaves ZooKeeper",
    rule="A migrating controller must not copy a topic that is in /admin/delete_topics, and must delete both the mark "
    "and the topic's znode.",
    source="ZkTopicMigrationClient.iterateTopics; KAFKA-15605",
    since="3.6",
    seed=_marked_topics,
    mutant=defect("ignores_deletion_marks"),
)
async def pending_deletions(migration: MigrationRun) -> None:
    copied = of_log(await _copy(migration), (Aspect.TOPIC_ID, Aspect.TOPIC_CONFIG))
    expect_none({key: (None, value) for key, value in copied.items() if _is_of_marked_topic(key)}, "the log's")
    for name in MARKED:
        for path in paths.delete_topic(name), paths.topic(name):
            await migration.becomes(path, partial(migration.znodes.read, path), None)


@step(
    "C-MIG-17",
    Level.MUST,
    "topic configs are copied",
    rule="The copy must have the configs of each topic in /config/topics.",
    source="ZkMigrationClient.migrateTopics; KIP-866",
    mutant=miscopies("ConfigRecord"),
)
async def topic_configs(migration: MigrationRun) -> None:
    await _expect_copy(migration, Aspect.TOPIC_CONFIG)


def _broker_configs(migration: MigrationRun) -> Mapping[str, object]:
    """Return broker config znodes, including an empty one, the defaults, and one of a broker that
    has left the cluster.
    """
    znodes = {paths.broker_config(migration.ids[0]): config_znode({})}
    for number, broker_id in enumerate((*migration.ids[1:], 0, None), 1):
        configs = {
            "log.retention.ms": f"{number}200000",
            "log.cleanup.policy": "compact,delete",
            "listener.name.plaintext.max.connections": str(AMPLE + number),
        }
        if broker_id is not None:
            configs["leader.replication.throttled.rate"] = f"{number}000"
        znodes[paths.broker_config(broker_id)] = config_znode(configs)
    return znodes


@step(
    "C-MIG-18",
    Level.MUST,
    "broker configs and their cluster-wide defaults are copied",
    rule="The copy must have the dynamic configs in /config/brokers, and those of the default entity under the empty "
    "resource name.",
    source="ZkMigrationClient.migrateBrokerConfigs; KAFKA-15374",
    mutant=miscopies("ConfigRecord", value="1"),
    seed=_broker_configs,
)
async def broker_configs(migration: MigrationRun) -> None:
    await _expect_copy(migration, Aspect.BROKER_CONFIG)


def _quotas(_: MigrationRun) -> Mapping[str, object]:
    quotas = {
        entity_path(entity): {
            "producer_byte_rate": str(AMPLE + number),
            "consumer_byte_rate": str(2**33 + number),
            "request_percentage": f"{AMPLE + number}.3",
            "controller_mutation_rate": f"{AMPLE + number}.5",
        }
        for number, entity in enumerate(client_entities("ann", "app"), 1)
    }
    for number, address in enumerate(("192.0.2.1", "192.0.2.9", None), 1):
        quotas[entity_path({"ip": address})] = {"connection_creation_rate": str(AMPLE + 100 + number)}
    quotas |= {  # As programs other than Kafka's tools spell them.
        "clients/app:1": {"producer_byte_rate": str(LONG_MAX)},
        "clients/a+b*~%2f": {"consumer_byte_rate": "+07000", "request_percentage": "1.25e2"},
    }
    return {f"{paths.CONFIG}/{path}": config_znode(values) for path, values in quotas.items()}


@step(
    "C-MIG-19",
    Level.MUST,
    "quotas are copied, with unescaped names and null for the default entity",
    rule="The copy must have the quotas of users, client ids, their pairs and IP addresses. Names must lose the "
    "percent-encoding of their znodes, and the name of a default entity must be null. Afterwards a broker must "
    "read the same quotas in ZooKeeper, in any order of the znodes, also where a name is not percent-encoded.",
    source="ZkMigrationClient.migrateClientQuotas; KAFKA-16222; KAFKA-16411",
    since="3.6",
    seed=_quotas,
    mutant=defect("keeps_names_escaped"),
)
async def quotas(migration: MigrationRun) -> None:
    await _expect_copied_and_kept(migration, Aspect.QUOTA)


def _credentials(migration: MigrationRun) -> Mapping[str, object]:
    rng = migration.controller.random

    def credential(bits: int) -> dict[str, str]:
        salt, size = b"\xfb\xff\xfe" + rng.randbytes(23), bits // 8  # The salt's Base64 has `+`, `/` and `=`.
        return {
            f"SCRAM-SHA-{bits}": credential_text(
                ScramCredential(salt, rng.randbytes(size), rng.randbytes(size), rng.randrange(4097, 16_384))
            )
        }

    users = {
        "sam": credential(256),
        "sue": credential(512),
        "tom": credential(256) | {"producer_byte_rate": "7000"} | credential(512),
    }
    if migration.controller.release.migrates_entity_names:
        users[escaped("CN=uma x@y")] = credential(256)
        users["alice@example.com"] = credential(512)  # A program other than Kafka's tools may not escape a name.
    return {f"{paths.CONFIG_USERS}/{name}": config_znode(values) for name, values in users.items()}


@step(
    "C-MIG-20",
    Level.MUST,
    "SCRAM credentials are copied",
    rule="The copy must have the salt, stored key, server key and iterations of each SCRAM credential in "
    "/config/users. Afterwards a broker must read the same credentials there, in any order of the znodes, also where "
    "a name is not percent-encoded.",
    source="ZkMigrationClient.migrateClientQuotas; KAFKA-14859",
    since="3.5",
    seed=_credentials,
    mutant=miscopies("UserScramCredentialRecord", server_key=bytes(32)),
)
async def credentials(migration: MigrationRun) -> None:
    await _expect_copied_and_kept(migration, Aspect.CREDENTIAL)


@step(
    "C-MIG-21",
    Level.MUST,
    "literal and prefixed ACLs are copied",
    rule="The copy must have each entry in /kafka-acl and /kafka-acl-extended, with its pattern type, host and "
    "permission. Afterwards a broker must read the same ACLs there, for every name that ZooKeeper allows.",
    source="ZkMigrationClient.migrateAcls; KAFKA-14796",
    since="3.5",
    seed=lambda _: acl_znodes(acls_of_each_kind(COPIED)),
    mutant=miscopies("AccessControlEntryRecord", pattern_type=PatternType.LITERAL),
)
async def acls(migration: MigrationRun) -> None:
    await _expect_copied_and_kept(migration, Aspect.ACL)


def _tokens(_: MigrationRun) -> Mapping[str, object]:
    return token_znodes(
        [
            DelegationToken("Y29waWVkLXRva2VuLTAwMQ", "User:a", "User:b", ("User:c",), 1, 2**43, 2**42),
            DelegationToken(
                "Y29waWVkLXRva2VuLTAwMg",
                "User:CN=d e",
                "User:f@g",
                ("User:CN=d e", "User:h", "Group:i"),
                2**40 + 1,
                2**43 + 2,
                2**42 + 3,
            ),
            DelegationToken("Y29waWVkLXRva2VuLTAwMw", "User:a", "User:a", (), 4, 2**43 + 5, 2**42 + 6),
        ]
    )


@step(
    "C-MIG-22",
    Level.MUST,
    "delegation tokens are copied",
    rule="The copy must have the owner, requester, renewers and timestamps of each delegation token.",
    source="ZkMigrationClient.migrateDelegationTokens",
    since="3.6",
    seed=_tokens,
    mutant=miscopies("DelegationTokenRecord", renewers=[]),
)
async def tokens(migration: MigrationRun) -> None:
    await _expect_copy(migration, Aspect.TOKEN)


def _producer_ids(_: MigrationRun) -> Mapping[str, object]:
    block = {"block_start": str(LAST_PRODUCER_ID + 1 - PRODUCER_ID_BLOCK_SIZE), "block_end": str(LAST_PRODUCER_ID)}
    return {paths.PRODUCER_ID_BLOCK: {"version": 1, "broker": 0, **block}}


@step(
    "C-MIG-23",
    Level.MUST,
    "producer ids continue after the last block in ZooKeeper",
    rule="After the copy, the next producer id must be beyond the end of the block in /latest_producer_id_block, which "
    "a broker is still using.",
    source="ZkMigrationClient.migrateProducerId; KAFKA-15552",
    since="3.5",
    seed=_producer_ids,
    mutant=miscopies("ProducerIdsRecord", next_producer_id=LAST_PRODUCER_ID),
)
async def producer_ids(migration: MigrationRun) -> None:
    found = (await migration.controller.image()).producer_ids.next_producer_id
    require(found > LAST_PRODUCER_ID, "ProducerIdsRecord.nextProducerId", f"above {LAST_PRODUCER_ID}", found)


@step(
    "C-MIG-24",
    Level.MUST,
    "the log has the migration state MIGRATION after the copy",
    rule="The copy must end with a ZkMigrationStateRecord of the state MIGRATION, from which the other controllers "
    "learn that it is complete.",
    source="QuorumController.MigrationRecordConsumer; KIP-866",
    since="3.5",
    mutant=defect("serves_another_state"),
)
async def state(migration: MigrationRun) -> None:
    found, log = (await migration.controller.image()).zk_migration_state, migration.controller.log
    expect_equal("migration state in the log", ZkMigrationState.MIGRATION.name, found.name)
    last_copied = max(copied_offsets(log), default=0)
    for record in log.records:
        if isinstance(record.message, ZkMigrationStateRecord) and record.message.zk_migration_state == found:
            require(
                record.offset >= last_copied,
                "offset of the ZkMigrationStateRecord",
                f"after the copy, which ends at {last_copied}",
                record.offset,
            )


def _many_records(_: MigrationRun) -> Mapping[str, object]:
    acl = similar_acls("crowded", PatternType.LITERAL)[0]
    return acl_znodes(replace(acl, principal=f"User:{number}") for number in range(MANY_ACLS))


@step(
    "C-MIG-25",
    Level.MUST,
    "the copy is one metadata transaction",
    rule="All copied records must be between one BeginTransactionRecord and its EndTransactionRecord, so that a "
    "failover during the copy leaves no partial metadata.",
    source="QuorumController.MigrationRecordConsumer; KIP-868",
    since="3.6",
    mutant=defect("has_no_transaction"),
    seed=_many_records,
)
async def transaction(migration: MigrationRun) -> None:
    log = migration.controller.log
    await log.read()
    copied = copied_offsets(log)
    require(copied, "metadata log", "copied records", "none")
    if log.snapshot is not None and copied[0] < log.snapshot.end_offset:
        raise SkippedError("the copy is only in a snapshot")
    names = {each.offset: type(each.message).__name__ for each in log.records}
    markers = {offset: name for offset, name in names.items() if name.endswith("TransactionRecord")}
    found = [name for offset, name in markers.items() if offset < copied[0]][-1:]
    found += [name for offset, name in markers.items() if copied[0] < offset < copied[-1]]
    found += [name for offset, name in markers.items() if offset > copied[-1]][:1]
    expect_equal("markers around the copy in the log", ["BeginTransactionRecord", "EndTransactionRecord"], found)
