"""The controller waits for the ZooKeeper-mode brokers, claims ZooKeeper, and introduces itself to the brokers."""

from __future__ import annotations

from functools import partial
from typing import Final

from pykraft.conformance.case import Level, defect, expect, on, require
from pykraft.conformance.controller.migration.run import MigrationRun
from pykraft.conformance.controller.migration.steps import step
from pykraft.conformance.controller.topics import create, topic
from pykraft.controller.releases import Release
from pykraft.image.metadata_version import FEATURE_NAME
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_registration_request import Feature, Listener
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import CONTROLLER_EPOCH
from pykraft.zookeeper.ops import get_data

WAITS_SINCE: Final = Release(3, 5)
"""Kafka 3.4 waits only for brokers with replicas, so it has stopped waiting before the suite fills ZooKeeper."""


@step(
    "C-MIG-03", Level.MUST, "a KRaft broker is rejected until the metadata is copied",
    rule="Until it has copied the metadata from ZooKeeper, a migrating controller must reject the registration of a "
    "KRaft broker.",
    apis="BrokerRegistration",
    source="ClusterControlManager.registerBroker; KAFKA-14805", since="3.5",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=False, change={"error_code": "NONE"}),
)  # fmt: skip
async def before_a_broker(migration: MigrationRun) -> None:
    """Register a KRaft broker."""
    broker = await migration.controller.broker()
    code = (await broker.register()).error_code
    require(code, "BrokerRegistrationResponse.errorCode", "an error", code)


@step(
    "C-MIG-04", Level.MUST, "CreateTopics gets NOT_CONTROLLER until the metadata is copied",
    rule="Until it has copied the metadata from ZooKeeper, a migrating controller must reject CreateTopics with "
    "NOT_CONTROLLER.",
    apis="CreateTopics",
    source="BrokerRegistrationRequestTest.testNoMetadataChangesInPreMigrationMode", since="3.5",
    mutant=on("CreateTopics", change={"topics": {"error_code": "NONE"}}),
)  # fmt: skip
async def before_a_topic(migration: MigrationRun) -> None:
    """Create a topic."""
    name = migration.controller.topic_name()
    expect((await create(migration.controller, topic(name)))[name], error_code=ErrorCode.NOT_CONTROLLER)


@step(
    "C-MIG-02", Level.KAFKA, "a ZooKeeper-mode broker without the inter-broker listener gets INVALID_REGISTRATION",
    rule="Kafka's controller rejects a ZooKeeper-mode broker with INVALID_REGISTRATION when the registration lacks the "
    "inter-broker listener, to which the controller has to connect.",
    apis="BrokerRegistration v1+, Fetch v13+",
    source="ClusterControlManager.registerBroker; KAFKA-16468", since="3.9",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=True, change={"error_code": "NONE"}),
)  # fmt: skip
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
    "C-MIG-01", Level.MUST, "ZooKeeper-mode brokers can register with IsMigratingZkBroker",
    rule="A controller that is configured to migrate must accept the registration of a ZooKeeper-mode broker, which "
    "has IsMigratingZkBroker.",
    apis="BrokerRegistration v1+, BrokerHeartbeat",
    source="BrokerRegistrationRequestTest.testRegisterZkWithKRaftMigrationEnabled",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=True, error="BROKER_ID_NOT_REGISTERED"),
)  # fmt: skip
async def registers(migration: MigrationRun) -> None:
    """Register all brokers but one."""
    await migration.fill()
    await migration.start(*migration.brokers[1:])


@step(
    "C-MIG-11", Level.MUST, "the controller waits for a broker that is down and has replicas",
    rule="A migrating controller must leave the znode /controller alone while a broker that is in the assignment of a "
    "topic has not registered, even if that broker is not in /brokers/ids.",
    source="KRaftMigrationDriver.areZkBrokersReadyForMigration; KIP-866", since=str(WAITS_SINCE),
    mutant=defect("ignores_assignments"),
)  # fmt: skip
async def waits_for_replicas(migration: MigrationRun) -> None:
    await migration.pause()
    found = await migration.znodes.field(paths.CONTROLLER, "kraftControllerEpoch")
    require(found == -1, f"kraftControllerEpoch in {paths.CONTROLLER}", "-1 while a broker is unregistered", found)


@step(
    "C-MIG-06", Level.MUST, "the controller claims /controller only after all ZooKeeper-mode brokers have registered",
    rule="A migrating controller must leave the znode /controller alone until all ZooKeeper-mode brokers have "
    "registered. Then it must claim /controller, increase /controller_epoch by one, and record its log offset in "
    "/migration.",
    source="KRaftMigrationDriver.areZkBrokersReadyForMigration; "
    "KafkaZkClient.tryRegisterKRaftControllerAsActiveController",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=True, nth=4, error="BROKER_ID_NOT_REGISTERED"),
)  # fmt: skip
async def takes_over(migration: MigrationRun) -> None:
    """Register the last broker."""

    async def are_unfenced() -> bool:
        return not any(each.fenced for each in migration.brokers[1:])

    await migration.controller.repeat(are_unfenced, bool)  # Only these are sure to get the requests after the copy.
    znodes = migration.znodes
    await znodes.write({paths.broker_id(migration.ids[0]): {}})
    await migration.pause()
    early = await znodes.field(paths.CONTROLLER, "kraftControllerEpoch")
    await migration.controller.log.read()  # Later, a snapshot could hide the records of the copy.
    await migration.start(migration.brokers[0])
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
    require(epoch == CONTROLLER_EPOCH + 1, paths.CONTROLLER_EPOCH, CONTROLLER_EPOCH + 1, epoch)


def _is_positive(znode: object, field: str) -> bool:
    return isinstance(znode, dict) and isinstance(znode.get(field), int) and znode[field] > 0


@step(
    "C-MIG-07", Level.MUST, "each broker gets an UpdateMetadata with the migrated topics before any LeaderAndIsr",
    rule="The first request of a migrating controller to each ZooKeeper-mode broker must be an UpdateMetadata with "
    "IsKRaftController and the migrated topics, and a LeaderAndIsr must follow.",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataImage; KAFKA-14656",
    mutant=on("UpdateMetadata", change_request={"is_kraft_controller": False}),
)  # fmt: skip
async def sends_metadata(migration: MigrationRun) -> None:
    """Check the first requests to each broker."""

    async def partitions() -> object:
        return [list(broker.partitions) for broker in migration.brokers]

    await migration.until(partitions, all, "a LeaderAndIsr of the topic to every broker")
    for received in migration.received.values():
        first = received[0]
        require(
            isinstance(first, UpdateMetadataRequestData),
            "first request to a broker",
            "UpdateMetadata",
            type(first).__name__,
        )
        expect(first, is_kraft_controller=True, controller_id=migration.controller.quorum.leader_id)
        names = [each.topic_name for each in first.topic_states]
        require(migration.topic in names, "UpdateMetadataRequest.topicStates", f"topic {migration.topic}", names)


@step(
    "C-MIG-08", Level.MUST, "requests to brokers have the incremented ControllerEpoch and a valid BrokerEpoch",
    rule="Each request to a ZooKeeper-mode broker must have the value that the controller wrote to the znode "
    "/controller_epoch as ControllerEpoch, and either the epoch of that broker's KRaft registration or -1 as "
    "BrokerEpoch.",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataImage",
    mutant=on("UpdateMetadata", change_request={"controller_epoch": CONTROLLER_EPOCH}),
)  # fmt: skip
async def names_epochs(migration: MigrationRun) -> None:
    """Check the epochs by which brokers reject the requests of earlier controllers."""
    require(all(migration.received.values()), "requests of the controller", "requests to every broker", "none")
    for broker in migration.brokers:
        for request in migration.received[broker.broker_id]:
            expect(request, controller_epoch=CONTROLLER_EPOCH + 1)
            require(
                request.broker_epoch in (-1, broker.epoch),
                "brokerEpoch of a request",
                f"{broker.epoch} or -1",
                request.broker_epoch,
            )


@step(
    "C-MIG-12", Level.MUST, "the claimed /controller is persistent and has the quorum's epoch",
    rule="The znode /controller of a migrating controller must have its leader epoch as kraftControllerEpoch, and must "
    "be persistent, so that no broker becomes the controller when a ZooKeeper session ends.",
    source="KafkaZkClient.tryRegisterKRaftControllerAsActiveController; KIP-866", mutant=defect("claims_ephemerally"),
)  # fmt: skip
async def claims_persistently(migration: MigrationRun) -> None:
    await migration.holds(paths.CONTROLLER, kraftControllerEpoch=migration.controller.leader_epoch)
    found = await get_data(migration.znodes.port, paths.CONTROLLER)
    require(found and not found.stat.ephemeral_owner, paths.CONTROLLER, "a persistent znode", "an ephemeral znode")


@step(
    "C-MIG-13", Level.SHOULD, "metadata.version cannot be updated during a migration",
    rule="A migrating controller should reject UpdateFeatures for metadata.version, as ZooKeeper-mode brokers stay "
    "at their inter.broker.protocol.version.",
    sends="UpdateFeatures v1+", source="FeatureControlManager.updateMetadataVersion; KIP-866", since="3.5",
    mutant=on("UpdateFeatures", change={"error_code": "NONE", "results": {"error_code": "NONE"}}),
)  # fmt: skip
async def keeps_metadata_version(migration: MigrationRun) -> None:
    """Ask for the current level, because the brokers' registrations rule out every other one anyway."""
    update = FeatureUpdateKey(FEATURE_NAME, int((await migration.controller.image()).metadata_version))
    response = await migration.controller.send(UpdateFeaturesRequestData(feature_updates=[update], validate_only=True))
    code = response.error_code or any(each.error_code for each in response.results)
    require(code, "UpdateFeaturesResponse.results[].errorCode", "an error", ErrorCode.NONE)
