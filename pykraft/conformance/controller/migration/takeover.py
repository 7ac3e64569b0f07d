"""Checks that the controller waits for the ZooKeeper-mode brokers, claims ZooKeeper, and sends them its metadata."""

import math
from functools import partial
from itertools import product
from typing import Final

from pykraft.common.polling import async_poll
from pykraft.conformance.case import Level, above, defect, expect, if_possible, on, one_of, require
from pykraft.conformance.controller.metadata_log import MetadataLog
from pykraft.conformance.controller.migration.broker_view import partition_states
from pykraft.conformance.controller.migration.expectations import expect_none
from pykraft.conformance.controller.migration.mirror import Mirror
from pykraft.conformance.controller.migration.run import HOSTS, MigrationRun
from pykraft.conformance.controller.migration.steps import again, step
from pykraft.conformance.controller.quorum_requests import log_end
from pykraft.conformance.controller.situations import unregister
from pykraft.conformance.controller.topics import create, creation_results, topic
from pykraft.conformance.rows import matches
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_registration_request import Feature, Listener
from pykraft.protocol.messages.create_topics_request import CreatableReplicaAssignment, CreatableTopic
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.protocol.uuids import random_uuid
from pykraft.toolkit.migration.comparison.znode_check.facts import SENT_PARTITIONS, Aspect, of_log
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import CONTROLLER_EPOCH
from pykraft.zookeeper.ops import get_data

WAITS_SINCE: Final = Release(3, 5)
"""The first Kafka release in which the suite can see the controller wait for all brokers to register.

Kafka 3.4 waits only for brokers with replicas, so it has stopped waiting before the suite fills ZooKeeper.
"""
PROBE_S: Final = 0.02
COPIED: Final = frozenset(
    {
        "TopicRecord",
        "PartitionRecord",
        "ConfigRecord",
        "ClientQuotaRecord",
        "UserScramCredentialRecord",
        "AccessControlEntryRecord",
        "DelegationTokenRecord",
        "ProducerIdsRecord",
    }
)


@step(
    "C-MIG-03",
    Level.MUST,
    "a KRaft broker is rejected until the metadata is copied",
    rule="Until it has copied the metadata from ZooKeeper, a migrating controller must reject the registration of a "
    "KRaft broker.",
    apis="BrokerRegistration",
    source="ClusterControlManager.registerBroker; KAFKA-14805",
    since="3.5",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=False, change={"error_code": "NONE"}),
)
async def before_a_broker(migration: MigrationRun) -> None:
    """Check that a KRaft broker's registration and its retry are rejected in each version before the migration."""
    controller = migration.controller
    for version in controller.usable_versions(ApiKey.BROKER_REGISTRATION):
        broker = await controller.broker()
        for _ in range(2):
            code = (await broker.register(version)).error_code
            require(code, "BrokerRegistrationResponse.errorCode", "an error", code)
            broker.vary()


@step(
    "C-MIG-04",
    Level.MUST,
    "CreateTopics gets NOT_CONTROLLER until the metadata is copied",
    rule="Until it has copied the metadata from ZooKeeper, a migrating controller must reject CreateTopics with "
    "NOT_CONTROLLER.",
    apis="CreateTopics",
    source="BrokerRegistrationRequestTest.testNoMetadataChangesInPreMigrationMode",
    since="3.5",
    mutant=on("CreateTopics", change={"topics": {"error_code": "NONE"}}),
)
async def before_a_topic(migration: MigrationRun) -> None:
    """Check that CreateTopics gets NOT_CONTROLLER before the migration, in each version and also with ValidateOnly."""
    controller = migration.controller
    manual = CreatableTopic(controller.topic_name(), -1, -1, [CreatableReplicaAssignment(0, migration.ids[:1] or [1])])
    for version in controller.each_version(ApiKey.CREATE_TOPICS):
        for topics, validate_only in product(
            ([topic(controller.topic_name())], [manual], [topic("bare"), manual]), {False, version > 0}
        ):
            for result in (
                await creation_results(controller, *topics, version=version, validate_only=validate_only)
            ).values():
                expect(result, error_code=ErrorCode.NOT_CONTROLLER)


@step(
    "C-MIG-02",
    Level.KAFKA,
    "a ZooKeeper-mode broker without the inter-broker listener gets INVALID_REGISTRATION",
    rule="Kafka's controller rejects a ZooKeeper-mode broker with INVALID_REGISTRATION when the registration lacks the "
    "inter-broker listener, to which the controller has to connect.",
    apis="BrokerRegistration v1+, Fetch v13+",
    source="ClusterControlManager.registerBroker; KAFKA-16468",
    since="3.9",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=True, change={"error_code": "NONE"}),
)
async def without_listener(migration: MigrationRun) -> None:
    """Register a ZooKeeper-mode broker without the listener that the controller connects to."""
    controller = migration.controller
    level = int((await controller.image()).metadata_version)
    response = await (await controller.broker()).register(
        is_migrating_zk_broker=True,
        features=[Feature(FEATURE_NAME, level, level)],
        listeners=[Listener("ANOTHER", "127.0.0.1", 9)],
    )
    expect(response, error_code=ErrorCode.INVALID_REGISTRATION)


@step(
    "C-MIG-01",
    Level.MUST,
    "ZooKeeper-mode brokers can register with IsMigratingZkBroker",
    rule="A controller that is configured to migrate must accept the registration of a ZooKeeper-mode broker, which "
    "has IsMigratingZkBroker.",
    apis="BrokerRegistration v1+, BrokerHeartbeat",
    source="BrokerRegistrationRequestTest.testRegisterZkWithKRaftMigrationEnabled",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=True, error="BROKER_ID_NOT_REGISTERED"),
)
async def registers(migration: MigrationRun) -> None:
    """Fill ZooKeeper, and start and register the three brokers that are in /brokers/ids."""
    await migration.fill()
    await migration.start(*migration.brokers[:HOSTS])


@step(
    "C-MIG-11",
    Level.MUST,
    "the controller waits for a broker that is down and has replicas",
    rule="A migrating controller must leave the znode /controller alone while a broker that is in the assignment of a "
    "topic has not registered, even if that broker is not in /brokers/ids.",
    source="KRaftMigrationDriver.areZkBrokersReadyForMigration; KIP-866",
    since=str(WAITS_SINCE),
    mutant=defect("ignores_assignments"),
)
async def waits_for_replicas(migration: MigrationRun) -> None:
    await migration.pause()
    found = await migration.znodes.field(paths.CONTROLLER, "kraftControllerEpoch")
    require(found == -1, f"kraftControllerEpoch in {paths.CONTROLLER}", "-1 while a broker is unregistered", found)


@again("C-MIG-03")
async def no_broker_while_waiting(migration: MigrationRun) -> None:
    """Check that KRaft brokers are still rejected, also with the id of a ZooKeeper-mode broker, registered or not.

    A background task then retries a registration while the metadata is copied.
    """
    await before_a_broker(migration)
    controller = migration.controller
    broker = await controller.broker()
    for broker_id in migration.ids[HOSTS : HOSTS + 1]:
        code = (await broker.register(broker_id=broker_id)).error_code
        require(code, "BrokerRegistrationResponse.errorCode", "an error", code)
    await _expect_no_change_of_mode(migration)

    async def accepted_at() -> int:
        await async_poll(broker.register, math.inf, until=lambda found: not found.error_code, interval_s=PROBE_S)
        return await controller.registration_offset(broker) or (await log_end(controller))[0]

    migration.meanwhile("a KRaft broker", accepted_at)


async def _expect_no_change_of_mode(migration: MigrationRun) -> None:
    """Check that a registered ZooKeeper-mode broker cannot restart as a KRaft broker.

    This takes a further broker without a session, because any controller rejects the id of a running broker.
    """
    controller = migration.controller
    broker = await controller.broker()
    with if_possible("a stopped ZooKeeper-mode broker"):
        controller.version(ApiKey.UNREGISTER_BROKER)  # Without this API, the broker would join the migration.
        level = int((await controller.image()).metadata_version)
        response = await broker.register(is_migrating_zk_broker=True, features=[Feature(FEATURE_NAME, level, level)])
        expect(response, error_code=ErrorCode.NONE)
    if broker.epoch < 0:
        return
    code = (await broker.register(incarnation_id=random_uuid(controller.random))).error_code
    with if_possible("the removal of a broker"):
        await unregister(controller, broker)
    require(code, "BrokerRegistrationResponse.errorCode", "an error", code)


@again("C-MIG-04")
async def no_topic_while_waiting(migration: MigrationRun) -> None:
    """Check that CreateTopics is still rejected, and retry it in the background while the metadata is copied.

    The retries use ValidateOnly, so that they change no metadata.
    """
    await before_a_topic(migration)
    controller, name = migration.controller, migration.controller.topic_name()

    async def accepted_at() -> int:
        version = controller.version(ApiKey.CREATE_TOPICS, at_least=1)
        validate = partial(create, controller, topic(name), version=version, validate_only=True)
        await async_poll(validate, math.inf, until=lambda found: not found[name].error_code, interval_s=PROBE_S)
        return (await log_end(controller))[0]

    migration.meanwhile("CreateTopics", accepted_at)


@step(
    "C-MIG-06",
    Level.MUST,
    "the controller claims /controller only after all ZooKeeper-mode brokers have registered",
    rule="A migrating controller must leave the znode /controller alone until all ZooKeeper-mode brokers have "
    "registered. Then it must claim /controller, increase /controller_epoch, and record its log offset in "
    "/migration.",
    source="KRaftMigrationDriver.areZkBrokersReadyForMigration; "
    "KafkaZkClient.tryRegisterKRaftControllerAsActiveController",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=True, nth=5, error="BROKER_ID_NOT_REGISTERED"),
)
async def takes_over(migration: MigrationRun) -> None:
    """Register the last two brokers, and check that the controller takes over /controller only after both.

    The first of them was down and hosts a replica. The second hosts none, and is known only from /brokers/ids.
    """

    async def are_unfenced() -> bool:
        return not any(each.fenced for each in migration.brokers[:-1])

    znodes = migration.znodes
    await znodes.write({paths.broker_id(broker_id): {} for broker_id in migration.ids[HOSTS:]})
    await migration.pause(0.5)  # The controller may be in a check that has read /brokers/ids already.
    await migration.start(migration.brokers[HOSTS])
    await migration.pause()
    await migration.controller.repeat(are_unfenced, bool)  # Only these are sure to get the requests after the copy.
    early = await znodes.field(paths.CONTROLLER, "kraftControllerEpoch")
    await migration.controller.log.read()  # Later, a snapshot could hide the records of the copy.
    await migration.start(migration.brokers[-1])
    leader_id = migration.controller.quorum.leader_id
    await migration.until(
        partial(znodes.read, paths.CONTROLLER),
        lambda found: _is_positive(found, "kraftControllerEpoch") and found.get("brokerid") == leader_id,
        f"{paths.CONTROLLER} of node {leader_id} with a kraftControllerEpoch",
    )
    await migration.until(
        partial(znodes.read, paths.MIGRATION),
        lambda found: _is_positive(found, "kraft_metadata_offset"),
        f"{paths.MIGRATION} with a kraft_metadata_offset above 0",
    )
    if migration.controller.release >= WAITS_SINCE:
        require(early == -1, f"kraftControllerEpoch in {paths.CONTROLLER}", "-1 while a broker is unregistered", early)
    epoch = await znodes.read(paths.CONTROLLER_EPOCH)
    require(matches(above(CONTROLLER_EPOCH), epoch), paths.CONTROLLER_EPOCH, above(CONTROLLER_EPOCH), epoch)
    offset = await znodes.field(paths.MIGRATION, "kraft_metadata_offset")
    await migration.controller.log.read()
    log = migration.controller.log
    last_copied = 0 if log.snapshot else max(copied_offsets(log), default=0)
    require(
        last_copied <= offset <= log.end_offset,
        f"kraft_metadata_offset in {paths.MIGRATION}",
        f"{last_copied} to {log.end_offset}",
        offset,
    )


def copied_offsets(log: MetadataLog) -> list[int]:
    """Return the offsets of the records whose types a migration copies from ZooKeeper."""
    return [record.offset for record in log.records if type(record.message).__name__ in COPIED]


async def _expect_accepted_after_copy(migration: MigrationRun, probe: str) -> None:
    offset, log = migration.probes.get(probe, -1), migration.controller.log
    was_accepted = isinstance(offset, int) and offset >= 0
    if was_accepted and await migration.controller.image_if_served() is not None and log.snapshot is None:
        last_copied = max(copied_offsets(log), default=0)
        require(
            offset > last_copied,
            probe,
            f"rejected until the copy ends at offset {last_copied}",
            f"accepted at offset {offset}",
        )


again("C-MIG-03")(partial(_expect_accepted_after_copy, probe="a KRaft broker"))
again("C-MIG-04")(partial(_expect_accepted_after_copy, probe="CreateTopics"))


def _is_positive(znode: object, field: str) -> bool:
    return isinstance(znode, dict) and isinstance(znode.get(field), int) and znode[field] > 0


@step(
    "C-MIG-07",
    Level.MUST,
    "each broker gets an UpdateMetadata with the migrated topics before any LeaderAndIsr",
    rule="The first request of a migrating controller to each ZooKeeper-mode broker must be an UpdateMetadata with "
    "IsKRaftController and the migrated topics, and a LeaderAndIsr must follow.",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataImage; KAFKA-14656",
    mutant=on("UpdateMetadata", change_request={"is_kraft_controller": False}),
)
async def sends_metadata(migration: MigrationRun) -> None:
    """Check that each broker gets the migrated partitions, first in UpdateMetadata and then in LeaderAndIsr."""

    async def partitions() -> object:
        return [list(broker.partitions) for broker in migration.brokers[:HOSTS]]

    await migration.until(partitions, all, "a LeaderAndIsr of the topic to every broker")
    mirror = Mirror(migration, *SENT_PARTITIONS)
    found = await migration.poll(mirror.differences, lambda left: all(sent for _, sent in left.values()))
    # The request for an election since the copy may still be on its way.
    states = of_log(migration.controller.log.image, [Aspect.STATE])
    elected = tuple(f"{key[1]} " for key, state in states.items() if state != migration.seeded.get(key))
    expect_none({key: pair for key, pair in found.items() if not pair[1] or not key[1].startswith(elected)}, "last")
    await begins_with_metadata(migration)


async def begins_with_metadata(migration: MigrationRun) -> None:
    """Check that each broker's first request is an UpdateMetadata with all migrated partitions.

    Only the requests since the broker's start or the last quorum election count.
    """
    image = await migration.controller.image()
    copied = {subject for _, subject in of_log(image, [Aspect.STATE]).keys() & migration.seeded.keys()}
    for first in (view.requests[0] for view in migration.views.values() if view.requests):
        require(
            isinstance(first, UpdateMetadataRequestData),
            "first request to a broker",
            "UpdateMetadata",
            type(first).__name__,
        )
        expect(first, is_kraft_controller=True, controller_id=migration.controller.quorum.leader_id)
        sent = {
            f"{name}-{state.partition_index}" for name, states in partition_states(first).items() for state in states
        }
        require(sent >= copied, "partitions that the first UpdateMetadata lacks", "none", copied - sent)


@step(
    "C-MIG-08",
    Level.MUST,
    "requests to brokers have the incremented ControllerEpoch and a valid BrokerEpoch",
    rule="Each request to a ZooKeeper-mode broker must have the value that the controller wrote to the znode "
    "/controller_epoch as ControllerEpoch, and either the epoch of that broker's KRaft registration or -1 as "
    "BrokerEpoch.",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataImage",
    mutant=on("UpdateMetadata", change_request={"controller_epoch": CONTROLLER_EPOCH}),
)
async def names_epochs(migration: MigrationRun) -> None:
    """Check the ControllerEpoch and the BrokerEpoch in the controller's requests to ZooKeeper-mode brokers."""
    require(any(view.requests for view in migration.views.values()), "requests of the controller", "some", "none")
    written = await migration.znodes.read(paths.CONTROLLER_EPOCH)
    for broker in migration.brokers:
        view = migration.views[broker.broker_id]
        if not view.requests and view.last_stale_request is not None:
            expect(view.last_stale_request, broker_epoch=one_of(broker.epoch, -1))
        for request in view.requests:
            expect(request, controller_epoch=written, broker_epoch=one_of(broker.epoch, -1))


@step(
    "C-MIG-12",
    Level.MUST,
    "the claimed /controller is persistent and has the quorum's epoch",
    rule="The znode /controller of a migrating controller must have its leader epoch as kraftControllerEpoch, and must "
    "be persistent, so that no broker becomes the controller when a ZooKeeper session ends.",
    source="KafkaZkClient.tryRegisterKRaftControllerAsActiveController; KIP-866",
    mutant=defect("claims_ephemerally"),
)
async def claims_persistently(migration: MigrationRun) -> None:
    await migration.holds(paths.CONTROLLER, kraftControllerEpoch=migration.controller.leader_epoch)
    found = await get_data(migration.znodes.port, paths.CONTROLLER)
    require(found and not found.stat.ephemeral_owner, paths.CONTROLLER, "a persistent znode", "an ephemeral znode")


@step(
    "C-MIG-13",
    Level.SHOULD,
    "metadata.version cannot be updated during a migration",
    rule="A migrating controller should reject UpdateFeatures for metadata.version, as ZooKeeper-mode brokers stay "
    "at their inter.broker.protocol.version.",
    sends="UpdateFeatures v1+",
    source="FeatureControlManager.updateMetadataVersion; KIP-866",
    since="3.5",
    mutant=on("UpdateFeatures", change={"error_code": "NONE", "results": {"error_code": "NONE"}}),
)
async def keeps_metadata_version(migration: MigrationRun) -> None:
    """Check that UpdateFeatures for metadata.version is rejected.

    It requests the current level, because the brokers' registrations rule out every other one anyway.
    """
    update = FeatureUpdateKey(FEATURE_NAME, int((await migration.controller.image()).metadata_version))
    response = await migration.controller.send(UpdateFeaturesRequestData(feature_updates=[update], validate_only=True))
    code = response.error_code or any(each.error_code for each in response.results)
    require(code, "UpdateFeaturesResponse.results[].errorCode", "an error", ErrorCode.NONE)


@again("C-MIG-01")
async def registers_later(migration: MigrationRun) -> None:
    """Check that ZooKeeper-mode brokers can register during dual write: in each version, twice, and after a restart."""
    controller = migration.controller
    if (image := await controller.image_if_served()) is None:
        return
    level = int(image.metadata_version)
    for version in controller.usable_versions(ApiKey.BROKER_REGISTRATION, at_least=1):
        broker = await controller.broker()
        broker.is_migrating_zk_broker, broker.features = True, [Feature(FEATURE_NAME, level, level)]
        broker.vary()
        for _ in range(2):
            expect(await broker.register(version), error_code=ErrorCode.NONE)
        await broker.reincarnate()
        with if_possible("the removal of a broker"):
            await unregister(controller, broker)
