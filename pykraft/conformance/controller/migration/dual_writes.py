"""Checks that each change reaches ZooKeeper, where ZooKeeper-mode brokers read it and a rollback finds it."""

from collections.abc import Awaitable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from msgspec.structs import replace

from pykraft.conformance.case import (
    Level,
    SkippedError,
    concurrently,
    defect,
    expect,
    if_possible,
    on,
    require,
    setting_up,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.configs import (
    SCRAM_ITERATIONS,
    SCRAM_SHA_256,
    SCRAM_SHA_512,
    ConfigOperation,
    Edit,
    edit_configs,
    replace_configs,
    set_quotas,
)
from pykraft.conformance.controller.envelope import ANONYMOUS, PRINCIPAL, client_frame, forward, inner_response
from pykraft.conformance.controller.migration.acl_requests import WRITTEN, create_acls, delete_acls
from pykraft.conformance.controller.migration.broker_requests import ADDS_PARTITIONS_SINCE, create_topics, elect_leaders
from pykraft.conformance.controller.migration.mirror import Mirror
from pykraft.conformance.controller.migration.mutants import omits
from pykraft.conformance.controller.migration.run import MigrationRun, Seed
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
from pykraft.conformance.controller.target import assigned_topic
from pykraft.conformance.controller.topics import CONFIGS, add_partitions, config_entries, create
from pykraft.core.controller.authorizer import AclResourceType, PatternType
from pykraft.core.image.model import Acl, ConfigResource, ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.allocate_producer_ids_request import AllocateProducerIdsRequestData
from pykraft.protocol.messages.alter_user_scram_credentials_request import (
    AlterUserScramCredentialsRequestData,
    ScramCredentialDeletion,
    ScramCredentialUpsertion,
)
from pykraft.protocol.messages.create_delegation_token_request import (
    CreatableRenewers,
    CreateDelegationTokenRequestData,
)
from pykraft.toolkit.migration.comparison.znode_check.broker_readings import (
    announced_entity,
    announced_resource,
    resource_text,
)
from pykraft.toolkit.migration.comparison.znode_check.facts import DEFAULT, DUAL_WRITTEN, TOPICS, Aspect, entity_path
from pykraft.zookeeper import paths

TOKEN_OWNER_SINCE_VERSION: Final = 3


def _copied(name: str) -> Seed:
    return lambda migration: usual_topic(name, migration.ids)


async def _expect_notification(
    migration: MigrationRun, prefix: str, change: Awaitable[object], *wanted: object
) -> None:
    """Await `change`, then wait for a change notification znode for each of `wanted`. Raises FailedError."""
    read = announced_entity if prefix == paths.CONFIG_CHANGE_PREFIX else announced_resource
    earlier = len(await migration.znodes.notifications(prefix))
    await change

    async def new() -> list[Any]:
        return list(map(read, (await migration.znodes.notifications(prefix))[earlier:]))

    def has_all(found: list[Any]) -> bool:
        return all(subject in found for subject in wanted)

    await migration.becomes(f"new znodes in {paths.parent(prefix)}", new, list(wanted), has_all)


@step(
    "C-MIG-35",
    Level.MUST,
    "a new topic is written to ZooKeeper",
    rule="During dual write, a new topic must get a znode in /brokers/topics with its id and assignment, and each "
    "partition a state znode with its leader, leader epoch and ISR.",
    sends="CreateTopics",
    source="ZkTopicMigrationClient.createTopic; KIP-866",
    mutant=omits("Create .*/state"),
)
async def topics(migration: MigrationRun) -> None:
    mirror, replicas = await Mirror.from_now(migration, *TOPICS), await migration.replicas()
    await create_topics(migration, mirror)
    entry = assigned_topic(migration.controller.topic_name(), replicas[:2], replicas[1:3])
    entry.configs = config_entries(CONFIGS)
    await mirror.follows(create(migration.controller, entry), "a topic with configs")


@step(
    "C-MIG-36",
    Level.MUST,
    "added partitions are written to ZooKeeper",
    rule="During dual write, a partition that CreatePartitions adds must be in the topic's znode and have a state "
    "znode.",
    sends="CreateTopics, CreatePartitions",
    source="ZkTopicMigrationClient.createTopicPartitions; KAFKA-15149",
    since=str(ADDS_PARTITIONS_SINCE),
    mutant=omits("Create .*/partitions/1.*"),
    seed=_copied("grown"),
)
async def partitions(migration: MigrationRun) -> None:
    name, (a, b, c, *_) = await migration.topic(), await migration.replicas()
    mirror, add = await Mirror.from_now(migration, *TOPICS), partial(add_partitions, migration.controller)
    await mirror.follows(add(name, 2, [b, c]))
    await mirror.follows(add(name, 11, *[[c, a], [b, a], [a, c]] * 3))
    fenced = await migration.kraft_broker(is_fenced=True) or [c]
    await mirror.follows(add("grown", 5, [b, a, c], [*fenced, b, a]), "a copied topic")


@step(
    "C-MIG-37",
    Level.MUST,
    "changes of the ISR and of the leader are written to ZooKeeper",
    rule="During dual write, a partition's state znode must follow each change of its ISR, leader and leader epoch.",
    sends="CreateTopics, AlterPartition, AlterPartitionReassignments, ElectLeaders",
    source="ZkTopicMigrationClient.updateTopicPartitions; KIP-866",
    mutant=omits("SetData .*/state"),
    seed=_copied("changed"),
)
async def states(migration: MigrationRun) -> None:
    partition = await migration.partition()
    (a, b, c), mirror = partition.replicas, await Mirror.from_now(migration, Aspect.STATE)
    for isr in (a, b), (a, c), (a,), (a, b, c):
        await mirror.follows(partition.alter(*isr))
    await mirror.follows(partition.alter(a, b))
    await mirror.follows(partition.reassign(a, b), "a change of only the leader epoch")
    await elect_leaders(migration, mirror, "changed")


@step(
    "C-MIG-38",
    Level.MUST,
    "a reassignment is written to ZooKeeper when it begins and when it ends",
    rule="During dual write, a topic's znode must have the adding and removing replicas of a reassignment in progress, "
    "and afterwards only the new replicas.",
    sends="CreateTopics, AlterPartition, AlterPartitionReassignments",
    since="3.5",
    source="ZkTopicMigrationClient.updateTopic; KAFKA-15003",
    mutant=omits("SetData /brokers/topics/[^/]+"),
)
async def reassignments(migration: MigrationRun) -> None:
    a, b, c, d, _ = await migration.replicas()
    partition = await migration.partition(a, b)
    neighbour, mirror = partition.at(0), await Mirror.from_now(migration, Aspect.ASSIGNMENT, Aspect.REASSIGNMENT)
    await mirror.follows(partition.reassign(a, c))
    await mirror.follows(neighbour.reassign(c, d))
    await partition.state()
    await mirror.follows(partition.alter(a, b, c))
    await mirror.follows(neighbour.reassign(replicas=None), "a cancelled reassignment")
    await mirror.follows(partition.reassign(a, c, d))  # Completing this reassignment changes no replicas.
    await partition.state()
    await mirror.follows(partition.alter(a, c, d))
    for target in (d, a, c), (d, a):
        await mirror.follows(partition.reassign(*target), "a reassignment that completes at once")


def _doomed_topics(migration: MigrationRun) -> Mapping[str, object]:
    return usual_topic("doomed", migration.ids) | topic_znodes("doomed.bare", usual_partitions(migration.ids) * 4, {})


@step(
    "C-MIG-39",
    Level.MUST,
    "a deleted topic and its configs leave ZooKeeper",
    rule="During dual write, deleting a topic must delete its znodes in /brokers/topics and /config/topics.",
    sends="CreateTopics, IncrementalAlterConfigs, DeleteTopics v6+",
    source="ZkTopicMigrationClient.deleteTopic",
    since="3.5",
    mutant=omits("Delete /config/topics/.*"),
    seed=_doomed_topics,
)
async def deletions(migration: MigrationRun) -> None:
    first, emptied, bare = await configured_topic(migration), await configured_topic(migration), await migration.topic()
    await migration.configure(emptied, "retention.ms", None)
    mirror = await Mirror.from_now(migration, Aspect.TOPIC_ID, Aspect.TOPIC_CONFIG)
    copied = (await migration.controller.image()).topics_by_name.keys() & {"doomed", "doomed.bare"}
    for names in [first], [bare, emptied, *sorted(copied)]:
        await mirror.follows(migration.delete(*names))
        for path in *map(paths.topic, names), *map(paths.topic_config, names):
            await migration.becomes(path, partial(migration.znodes.read, path), None)


async def configured_topic(migration: MigrationRun) -> str:
    """Return the name of a new topic, once ZooKeeper has its retention.ms of 1000. Raises FailedError."""
    name = await migration.topic()
    await migration.configure(name, "retention.ms", "1000")
    with setting_up("writing a topic config to ZooKeeper"):
        await migration.holds_config(paths.topic_config(name), "retention.ms", "1000")
    return name


def _edits(first: str, second: str, third: str) -> list[list[Edit]]:
    """Return a series of config edits: set three numeric configs, change one, delete one, then delete the rest."""
    return [
        [(first, ConfigOperation.SET, "1000")],
        [(second, ConfigOperation.SET, "20000"), (third, ConfigOperation.SET, "30000")],
        [(first, ConfigOperation.SET, "2000")],
        [(second, ConfigOperation.DELETE, None)],
        [(first, ConfigOperation.DELETE, None), (third, ConfigOperation.DELETE, None)],
    ]


TOPIC_KEYS: Final = ("retention.ms", "retention.bytes", "flush.ms")


BROKER_KEYS: Final = ("log.cleaner.backoff.ms", "log.retention.bytes", "log.flush.interval.ms")


@step(
    "C-MIG-40",
    Level.MUST,
    "topic configs are written to ZooKeeper",
    rule="During dual write, a topic's znode in /config/topics must follow each config that is set or deleted.",
    sends="CreateTopics, IncrementalAlterConfigs",
    source="ZkConfigMigrationClient.writeConfigs; KIP-866",
    mutant=omits("SetData /config/topics/.*"),
    seed=_copied("configured"),
)
async def topic_configs(migration: MigrationRun) -> None:
    controller, mirror = migration.controller, await Mirror.from_now(migration, Aspect.TOPIC_CONFIG)
    resources = [
        ConfigResource(ResourceType.TOPIC, name)
        for name in (await migration.topic(), "configured", await migration.topic())
    ]
    for edits in _edits(*TOPIC_KEYS):
        await mirror.follows(edit_configs(controller, resources, *edits))
    await mirror.follows(replace_configs(controller, resources, CONFIGS), "AlterConfigs")
    entry = assigned_topic(controller.topic_name(), (await migration.replicas())[:1])
    entry.configs = config_entries(CONFIGS)
    await mirror.follows(create(controller, entry), "a topic with configs")


@step(
    "C-MIG-41",
    Level.MUST,
    "broker configs and their cluster-wide defaults are written to ZooKeeper",
    rule="During dual write, dynamic broker configs must be written to /config/brokers, and those of the empty "
    "resource name to the znode of the default entity.",
    sends="IncrementalAlterConfigs",
    source="ZkConfigMigrationClient.writeConfigs; KAFKA-15374",
    since="3.6",
    mutant=omits("SetData /config/brokers/<default>"),
)
async def broker_configs(migration: MigrationRun) -> None:
    mirror = await Mirror.from_now(migration, Aspect.BROKER_CONFIG)
    ids = [*migration.ids[:2], *(broker.id for broker in await migration.kraft_broker(is_fenced=True))]
    resources = [ConfigResource(ResourceType.BROKER, name) for name in (*map(str, ids), "")]
    for edits in _edits(*BROKER_KEYS):
        await mirror.follows(edit_configs(migration.controller, resources, *edits))
    await mirror.follows(replace_configs(migration.controller, resources, {}), "AlterConfigs")


@step(
    "C-MIG-42",
    Level.MUST,
    "quotas are written to ZooKeeper, under escaped names",
    rule="During dual write, the quotas of users, client ids, their pairs, IP addresses and default entities must be "
    "written below /config, with percent-encoded names and with rates as whole numbers that a broker can "
    "parse, up to Long.MAX_VALUE.",
    sends="AlterClientQuotas",
    source="ZkConfigMigrationClient.writeClientQuotas; KAFKA-16411",
    since="3.6",
    mutant=omits("SetData /config/users/.*/clients/.*"),
    seed=lambda _: {paths.user_config("exempt"): config_znode({"producer_byte_rate": str(LONG_MAX)})},
)
async def quotas(migration: MigrationRun) -> None:
    controller, mirror = migration.controller, await Mirror.from_now(migration, Aspect.QUOTA)
    changes: list[Mapping[str, float | None]] = [
        {"consumer_byte_rate": AMPLE},
        {"producer_byte_rate": 2**34 + 1, "request_percentage": AMPLE + 12.5},
        {"consumer_byte_rate": 2 * AMPLE, "controller_mutation_rate": AMPLE + 2.5},
        {"producer_byte_rate": None},
    ]
    for values in changes:
        await mirror.follows(set_quotas(controller, client_entities("bob", "web"), values))
    small = {"consumer_byte_rate": 1000, "request_percentage": 12.5, "controller_mutation_rate": 0.5}
    await mirror.follows(set_quotas(controller, [{"user": controller.prefix}], small))
    for values in {"request_percentage": 1e-4}, {"consumer_byte_rate": LONG_MAX}:
        await mirror.follows(set_quotas(controller, [{"user": "exempt"}], values))
    for rate in AMPLE, 2 * AMPLE:
        await mirror.follows(
            set_quotas(controller, [{"ip": "192.0.2.2"}, {"ip": None}], {"connection_creation_rate": rate})
        )


@step(
    "C-MIG-43",
    Level.MUST,
    "a changed config or quota is announced in /config/changes",
    rule="During dual write, a change of a config or quota must add a sequential znode that names its entity to "
    "/config/changes, because ZooKeeper-mode brokers watch only that.",
    sends="CreateTopics, IncrementalAlterConfigs, AlterClientQuotas",
    source="ZkConfigMigrationClient.writeConfigs",
    since="3.5",
    mutant=omits("Create /config/changes/.*"),
)
async def config_changes(migration: MigrationRun) -> None:
    controller, name = migration.controller, await migration.topic()

    async def announces(change: Awaitable[object], entity_paths: Iterable[str]) -> None:
        await _expect_notification(migration, paths.CONFIG_CHANGE_PREFIX, change, *entity_paths)

    entities: list[Mapping[str, str | None]] = [{"client-id": name}, {"user": name}]
    broker_names = [str(migration.ids[2])]
    if controller.release.migrates_entity_names:
        entities, broker_names = client_entities("cy", name), [*broker_names, ""]
    for kind, directory, names, keys in (
        (ResourceType.TOPIC, "topics", [name, await migration.topic()], TOPIC_KEYS),
        (ResourceType.BROKER, "brokers", broker_names, BROKER_KEYS),
    ):
        resources = [ConfigResource(kind, resource) for resource in names]
        for edits in _edits(*keys):
            await announces(
                edit_configs(controller, resources, *edits),
                [f"{directory}/{resource or DEFAULT}" for resource in names],
            )
    changes: list[Mapping[str, float | None]] = [
        {"producer_byte_rate": AMPLE + 1, "consumer_byte_rate": AMPLE + 1},
        {"producer_byte_rate": AMPLE + 2},
        {"producer_byte_rate": None},
    ]
    for values in changes:
        await announces(set_quotas(controller, entities, values), map(entity_path, entities))
    await announces(set_quotas(controller, [{"ip": "192.0.2.3"}], {"connection_creation_rate": 9}), ["ips/192.0.2.3"])
    if controller.offers(ApiKey.ALTER_USER_SCRAM_CREDENTIALS):
        await announces(set_credentials(migration, ["dee"], SCRAM_SHA_256, SCRAM_ITERATIONS), ["users/dee"])


async def set_credentials(
    migration: MigrationRun, users: Sequence[str], mechanism: int, iterations: int | None
) -> None:
    """Set new SCRAM credentials for the users, or delete theirs if `iterations` is None. Raises FailedError."""
    request, rng = AlterUserScramCredentialsRequestData(), migration.controller.random
    for user in users:
        if iterations is None:
            request.deletions.append(ScramCredentialDeletion(user, mechanism))
        else:
            request.upsertions.append(
                ScramCredentialUpsertion(user, mechanism, iterations, rng.randbytes(26), rng.randbytes(32 * mechanism))
            )
    for result in (await migration.controller.send(request)).results:
        expect(result, error_code=ErrorCode.NONE)


@step(
    "C-MIG-44",
    Level.MUST,
    "SCRAM credentials are written to ZooKeeper",
    rule="During dual write, a user's znode in /config/users must follow each SCRAM credential that is set or deleted.",
    sends="AlterUserScramCredentials",
    source="KRaftMigrationZkWriter.handleClientQuotasDelta; KAFKA-14970",
    since="3.5",
    mutant=omits("SetData /config/users/.*"),
)
async def credentials(migration: MigrationRun) -> None:
    controller, mirror = migration.controller, await Mirror.from_now(migration, Aspect.CREDENTIAL, Aspect.QUOTA)
    users = ["eve", "fay", "CN=gil x@y"] if controller.release.migrates_entity_names else ["eve", "fay"]
    await mirror.follows(set_credentials(migration, users, SCRAM_SHA_256, SCRAM_ITERATIONS))
    with if_possible("a user with a quota"):  # The quota shares the user's znode.
        await set_quotas(controller, [{"user": "fay"}], {"producer_byte_rate": 1000})
        await migration.holds_config(paths.user_config("fay"), "producer_byte_rate", "1000")
    await mirror.agrees(unless=lambda key: key[0] is Aspect.QUOTA)
    await mirror.excuse()
    for mechanism, iterations in (
        (SCRAM_SHA_512, 8192),
        (SCRAM_SHA_256, 5000),
        (SCRAM_SHA_256, None),
        (SCRAM_SHA_512, None),
    ):
        await mirror.follows(set_credentials(migration, users, mechanism, iterations))


def _announcement(acl: Acl) -> str:
    return resource_text(PatternType(acl.pattern_type).name, AclResourceType(acl.resource_type).name, acl.resource_name)


@step(
    "C-MIG-45",
    Level.MUST,
    "new ACLs are written to ZooKeeper and announced",
    rule="During dual write, a literal ACL must be written to /kafka-acl and announced in /kafka-acl-changes, and a "
    "prefixed one to /kafka-acl-extended and in /kafka-acl-extended-changes.",
    sends="CreateAcls v1+",
    source="ZkAclMigrationClient.writeResourceAcls; KAFKA-14796",
    since="3.5",
    seed=lambda _: acl_znodes(),
    mutant=omits("Create /kafka-acl-extended-changes/.*"),
)
async def acls(migration: MigrationRun) -> None:
    mirror = await Mirror.from_now(migration, Aspect.ACL)
    for pattern, prefix in (
        (PatternType.LITERAL, paths.ACL_CHANGE_PREFIX_LITERAL),
        (PatternType.PREFIXED, paths.ACL_CHANGE_PREFIX_EXTENDED),
    ):
        first = similar_acls(WRITTEN, pattern)[0]
        present = {first, *(await migration.controller.image()).acls.values()}
        others = [acl for acl in acls_of_each_kind(WRITTEN) if acl.pattern_type == pattern and acl not in present]
        for new in [first], others:
            await _expect_notification(
                migration, prefix, mirror.follows(create_acls(migration, *new)), *map(_announcement, new)
            )


@step(
    "C-MIG-46",
    Level.MUST,
    "a deleted ACL leaves ZooKeeper, and the others of its resource stay",
    rule="During dual write, deleting an ACL must remove that entry, and no other, from the znode of its resource.",
    sends="CreateAcls v1+, DeleteAcls v1+",
    source="KRaftMigrationZkWriter.handleAclsDelta",
    since="3.6",
    seed=lambda _: acl_znodes(similar_acls("revoked", PatternType.PREFIXED)),
    mutant=omits("Delete /kafka-acl/.*"),
)
async def deleted_acls(migration: MigrationRun) -> None:
    literal, prefixed = (similar_acls("revoked", pattern) for pattern in (PatternType.LITERAL, PatternType.PREFIXED))
    of_group = [replace(acl, resource_type=AclResourceType.GROUP) for acl in literal[:2]]
    mirror = await Mirror.from_now(migration, Aspect.ACL)
    with setting_up("writing ACLs to ZooKeeper"):
        await mirror.follows(create_acls(migration, *literal, *prefixed, *of_group))
    for deleted in (
        literal[:1],
        prefixed[:1],
        [*literal[3:], prefixed[4], of_group[0]],
        literal[1:2],
        literal[2:3],
        prefixed[1:4],
    ):
        await mirror.follows(delete_acls(migration, *deleted))


async def create_token(migration: MigrationRun, *renewers: str) -> str:
    """Create a delegation token, and return its id. Raises FailedError, SkippedError.

    With several renewers, the token is also requested on behalf of another owner, if the API version allows that.
    """
    controller, key = migration.controller, ApiKey.CREATE_DELEGATION_TOKEN
    request = CreateDelegationTokenRequestData(
        renewers=[CreatableRenewers("User", name) for name in renewers],
        max_lifetime_ms=len(renewers) * 86_400_000 or -1,
    )
    version = controller.version(key) if len(renewers) > 1 else 2
    if version >= TOKEN_OWNER_SINCE_VERSION:
        request.owner_principal_type, request.owner_principal_name = "User", "CN=owner"
    token = inner_response(
        await forward(controller, client_frame(request, version), ANONYMOUS if len(renewers) > 1 else PRINCIPAL),
        key,
        version,
    )
    if token.error_code == ErrorCode.DELEGATION_TOKEN_AUTH_DISABLED:
        raise SkippedError("this controller has no delegation.token.secret.key")
    expect(token, error_code=ErrorCode.NONE)
    return str(token.token_id)


@step(
    "C-MIG-47",
    Level.MUST,
    "delegation tokens are written to ZooKeeper",
    rule="During dual write, a new delegation token must get a znode in /delegation_token/tokens.",
    sends="Envelope, CreateDelegationToken v2",
    source="ZkDelegationTokenMigrationClient.writeDelegationToken",
    since="3.6",
    seed=lambda _: token_znodes(),
    mutant=omits(".* /delegation_token/tokens/.*"),
)
async def tokens(migration: MigrationRun) -> None:
    mirror = await Mirror.from_now(migration, Aspect.TOKEN)
    await mirror.follows(create_token(migration))
    await mirror.follows(create_token(migration, "ann"))
    await mirror.follows(create_token(migration, "ann", "CN=bob x"), "a token for another owner")


async def allocate_producer_ids(migration: MigrationRun, broker: Broker) -> range:
    """Return a new block of producer ids. Raises FailedError."""
    block = await migration.controller.send(AllocateProducerIdsRequestData(broker.id, broker.epoch))
    expect(block, error_code=ErrorCode.NONE)
    return range(block.producer_id_start, block.producer_id_start + block.producer_id_len)


@step(
    "C-MIG-48",
    Level.MUST,
    "allocated producer ids are written to ZooKeeper",
    rule="During dual write, the block in /latest_producer_id_block must not end before the last allocated producer "
    "id, so that no id is given out twice after a rollback.",
    sends="AllocateProducerIds",
    source="ZkMigrationClient.writeProducerId; KIP-866",
    since="3.5",
    mutant=omits("SetData /latest_producer_id_block"),
)
async def producer_ids(migration: MigrationRun) -> None:
    (a, b, *_), other_mode = await migration.replicas(), await migration.kraft_broker(is_fenced=True)
    # Each broker asks several times in a row, because ZooKeeper may be a block ahead.
    for senders in [a], [a], [a], [b], [b], other_mode, other_mode, [a, b] * 3:
        if blocks := await concurrently(*(partial(allocate_producer_ids, migration, broker) for broker in senders)):
            await migration.reaches(paths.PRODUCER_ID_BLOCK, "block_end", max(block.stop for block in blocks) - 1)


async def _expect_offset(migration: MigrationRun) -> None:
    """Wait until /migration names the active controller and has a current offset. Raises FailedError.

    The offset must reach the log's last record of a type that a migration copies, such as a ConfigRecord.
    """
    controller = migration.controller
    await controller.log.read()
    await migration.reaches(paths.MIGRATION, "kraft_metadata_offset", max(copied_offsets(controller.log), default=0))
    found = int(await migration.znodes.field(paths.MIGRATION, "kraft_metadata_offset"))
    await controller.log.read()
    require(
        found <= controller.log.end_offset,
        f"kraft_metadata_offset in {paths.MIGRATION}",
        f"an offset of the log, at most {controller.log.end_offset}",
        found,
    )
    await migration.holds(
        paths.MIGRATION,
        kraft_controller_id=controller.quorum.leader_id,
        kraft_controller_epoch=controller.leader_epoch,
        kraft_metadata_epoch=controller.leader_epoch,
    )


@step(
    "C-MIG-49",
    Level.MUST,
    "/migration follows the offset that has been written to ZooKeeper",
    rule="During dual write, the znode /migration must name the active controller and its epoch, and the offset and "
    "epoch in the log up to which ZooKeeper is current.",
    sends="CreateTopics",
    source="KRaftMigrationDriver.MetadataChangeEvent; KIP-866",
    since="3.5",
    mutant=defect("keeps_first_offset"),
)
async def offset(migration: MigrationRun) -> None:
    name = await migration.topic()
    await _expect_offset(migration)
    for change in (
        partial(migration.configure, name, "retention.ms", "1000"),
        partial(set_quotas, migration.controller, [{"user": name}], {"producer_byte_rate": 1}),
    ):
        with if_possible("changes of configs and quotas"):
            await change()
        await _expect_offset(migration)


@step(
    "C-MIG-57",
    Level.MUST,
    "after the dual writes, all of ZooKeeper has the metadata of the log",
    rule="Once the changes of a migrating controller are written, ZooKeeper must have exactly the topics, assignments, "
    "partition states, configs, quotas, credentials, ACLs and delegation tokens of the metadata log.",
    sends="CreateTopics",
    source="KRaftMigrationZkWriter.handleDelta; KIP-866",
    since="3.6",
    mutant=omits("Create .*/partitions/2/state"),
)
async def all_of_zookeeper(migration: MigrationRun) -> None:
    await migration.partition()
    await Mirror(migration, *DUAL_WRITTEN).agrees(unless=lambda key: key[0] in migration.reported)


@step(
    "C-MIG-58",
    Level.MUST,
    "after the dual writes, each ZooKeeper-mode broker knows the metadata of the log",
    rule="The requests to each ZooKeeper-mode broker must add up to the metadata log: exactly its partitions with "
    "their states, all unfenced brokers, and the leader, leader epoch and replicas of each partition that the broker "
    "hosts.",
    sends="CreateTopics",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta; KIP-866",
    mutant=on("UpdateMetadata", change_request={"live_brokers": {"endpoints": {"host": "localhost"}}}),
)
async def all_brokers(migration: MigrationRun) -> None:
    await migration.topic()
    mirror = Mirror(migration, Aspect.CACHED_STATE, Aspect.LIVE_BROKER, Aspect.LEADERSHIP)
    await mirror.agrees(unless=lambda key: key[0] in migration.reported)


@step(
    "C-MIG-50",
    Level.SHOULD,
    "the removal of a client id's last quota is written to ZooKeeper",
    rule="During dual write, removing the last quota of a client id should remove it from ZooKeeper, where it would "
    "otherwise stay in force for ZooKeeper-mode brokers.",
    sends="AlterClientQuotas",
    source="KRaftMigrationZkWriter.handleClientQuotasDelta",
    since="3.5",
    mutant=defect("keeps_last_quota"),
)
async def last_quota(migration: MigrationRun) -> None:
    for rate in 1000, None:
        await set_quotas(migration.controller, [{"client-id": "batch"}], {"consumer_byte_rate": rate})
        await migration.holds_config(
            paths.client_config("batch"), "consumer_byte_rate", None if rate is None else str(rate)
        )


@step(
    "C-MIG-51",
    Level.SHOULD,
    "a new delegation token is announced in ZooKeeper",
    rule="During dual write, a new delegation token should be announced in /delegation_token/token_changes, or else "
    "ZooKeeper-mode brokers accept it only after a restart.",
    sends="Envelope, CreateDelegationToken v2",
    source="DelegationTokenManagerZk.updateToken",
    since="3.6",
    seed=lambda _: token_znodes(),
    mutant=omits("Create /delegation_token/token_changes/.*"),
)
async def token_changes(migration: MigrationRun) -> None:
    token_id, prefix = await create_token(migration), paths.DELEGATION_TOKEN_CHANGE_PREFIX
    probe = partial(migration.znodes.notifications, prefix)
    await migration.becomes(paths.parent(prefix), probe, [token_id], lambda found: token_id in found)
