"""C-REG: BrokerRegistration."""

from __future__ import annotations

from typing import Final

from msgspec.structs import astuple

from pykraft.conformance.case import (
    Group,
    Level,
    SkippedError,
    expect,
    expect_errors,
    expect_rejection,
    expect_rejections,
    on,
    require,
)
from pykraft.conformance.controller.brokers import UNUSED_PORT
from pykraft.conformance.controller.target import Controller
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.metadata_version import FEATURE_NAME
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_registration_request import Feature, Listener
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.uuids import random_uuid, uuid_to_text

GROUP: Final = Group[Controller]("C-REG", "BrokerRegistration")

ACCEPTED: Final = on("BrokerRegistration", change={"error_code": "NONE"})
REJECTED: Final = on("BrokerRegistration", nth=2, error="DUPLICATE_BROKER_REGISTRATION")
ANOTHER_EPOCH: Final = on("BrokerRegistration", nth=2, change={"broker_epoch": 7})
EPOCH: Final = "BrokerRegistrationResponse.brokerEpoch"
LOG_DIRS_SINCE_VERSION: Final = 2
UNKNOWN_FEATURE: Final = "unknown.version"
FEATURES_FROM_0_SINCE_VERSION: Final = 4
RESERVED_DIRECTORY: Final = bytes(15) + b"\x05"


async def image_with_directories(controller: Controller) -> MetadataImage:
    """Return the metadata image. Raises SkippedError when the metadata.version has no log directories."""
    if not (await controller.image()).metadata_version.is_directory_assignment_supported:
        raise SkippedError("metadata.version is below 3.7-IV2")
    return controller.log.image


@GROUP.case(
    "C-REG-01", Level.MUST, "a new broker gets a BrokerEpoch above all earlier ones",
    rule="A controller must accept the registration of a new broker, and give it a BrokerEpoch that is higher than "
    "every epoch that it has given before.",
    apis="BrokerRegistration",
    source="ClusterControlManager.registerBroker",
    mutant=on("BrokerRegistration", change={"broker_epoch": 7}),
)  # fmt: skip
async def new_broker(controller: Controller) -> None:
    first, second = await controller.fenced_broker(), await controller.fenced_broker()
    require(0 <= first.epoch < second.epoch, EPOCH, f"above {first.epoch}", second.epoch)


@GROUP.case(
    "C-REG-02", Level.MUST, "a registration with a wrong ClusterId gets INCONSISTENT_CLUSTER_ID",
    rule="A controller must reject a registration whose ClusterId is empty or of another cluster. The response should "
    "have INCONSISTENT_CLUSTER_ID and BrokerEpoch -1.",
    apis="BrokerRegistration",
    source="ClusterControlManagerTest.testRegistrationWithIncorrectClusterId",
    mutant=ACCEPTED,
)  # fmt: skip
async def another_cluster(controller: Controller) -> None:
    broker = await controller.broker()
    for cluster_id in (uuid_to_text(random_uuid(controller.random)), ""):
        response = await broker.register(cluster_id=cluster_id)
        expect_rejection(response, ErrorCode.INCONSISTENT_CLUSTER_ID, broker_epoch=-1)


@GROUP.case(
    "C-REG-03", Level.MUST, "a broker that does not support the finalized metadata.version gets UNSUPPORTED_VERSION",
    rule="A controller must reject a registration when the broker's range of metadata.version does not include the "
    "finalized level. The error should be UNSUPPORTED_VERSION.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManagerTest.testRegistrationWithUnsupportedMetadataVersion",
    mutant=ACCEPTED,
)  # fmt: skip
async def other_metadata_version(controller: Controller) -> None:
    level = (await controller.image()).metadata_version.value
    others = [each for each in controller.features if each.name != FEATURE_NAME]
    codes, broker = {}, await controller.broker()
    for lowest, highest in ((level + 1, level + 1), (1, level - 1)):
        response = await broker.register(features=[Feature(FEATURE_NAME, lowest, highest), *others])
        codes[f"levels {lowest} to {highest}, finalized {level}"] = response.error_code
    expect_rejections(codes, ErrorCode.UNSUPPORTED_VERSION)


@GROUP.case(
    "C-REG-04", Level.KAFKA, "a registration without Features is rejected",
    rule="Kafka's controller rejects a registration without Features: with UNSUPPORTED_VERSION up to 3.9, and with "
    "INVALID_REGISTRATION from 4.0 on.",
    apis="BrokerRegistration",
    source="ClusterControlManager.registerBroker",
    mutant=ACCEPTED,
)  # fmt: skip
async def no_features(controller: Controller) -> None:
    is_named = controller.release.requires_metadata_version
    wanted = ErrorCode.INVALID_REGISTRATION if is_named else ErrorCode.UNSUPPORTED_VERSION
    expect(await (await controller.broker()).register(features=[]), error_code=wanted)


async def with_feature(controller: Controller, lowest: int) -> int:
    """Register a broker that supports an unknown feature from level `lowest` on, and return the error code."""
    broker = await controller.broker()
    return (await broker.register(features=[*controller.features, Feature(UNKNOWN_FEATURE, lowest, 2)])).error_code


@GROUP.case(
    "C-REG-05", Level.KAFKA, "since 3.8 a broker must support level 0 of a feature that is not finalized",
    rule="From 3.8 on, Kafka's controller rejects a registration with UNSUPPORTED_VERSION when it has a feature that "
    "is not finalized and whose range excludes level 0. Earlier releases accept it.",
    apis="BrokerRegistration",
    source="ClusterControlManager.processRegistrationFeature",
    mutant=on("BrokerRegistration", error="INVALID_REQUEST"),
)  # fmt: skip
async def feature_from_level_1(controller: Controller) -> None:
    is_checked = controller.release.checks_features_without_level
    wanted = ErrorCode.UNSUPPORTED_VERSION if is_checked else ErrorCode.NONE
    expect_errors({UNKNOWN_FEATURE: wanted}, {UNKNOWN_FEATURE: await with_feature(controller, 1)})


@GROUP.case(
    "C-REG-06", Level.MUST, "a registration with an unknown feature whose range includes level 0 is accepted",
    rule="A controller must accept a registration with a feature that it does not know if the feature's range includes "
    "level 0, because newer brokers list such features.",
    apis="BrokerRegistration v4+",
    source="ClusterControlManager.processRegistrationFeature", since="3.9",
    mutant=on("BrokerRegistration", error="UNSUPPORTED_VERSION"),
)  # fmt: skip
async def feature_of_newer_brokers(controller: Controller) -> None:
    controller.version(ApiKey.BROKER_REGISTRATION, at_least=FEATURES_FROM_0_SINCE_VERSION)
    expect_errors({UNKNOWN_FEATURE: ErrorCode.NONE}, {UNKNOWN_FEATURE: await with_feature(controller, 0)})


@GROUP.case(
    "C-REG-07", Level.MUST, "a second incarnation of an active broker gets DUPLICATE_BROKER_REGISTRATION",
    rule="While a broker has a valid session, a controller must reject a registration of the same BrokerId with "
    "another IncarnationId, and keep the first incarnation unfenced. The error should be "
    "DUPLICATE_BROKER_REGISTRATION.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ClusterControlManager.registerBroker; KIP-631",
    mutant=on("BrokerRegistration", nth=2, change={"error_code": "NONE"}),
)  # fmt: skip
async def another_incarnation(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    response = await broker.register(incarnation_id=random_uuid(controller.random))
    expect_rejection(response, ErrorCode.DUPLICATE_BROKER_REGISTRATION, broker_epoch=-1)
    expect(await broker.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)


@GROUP.case(
    "C-REG-08", Level.KAFKA, "re-registering an active incarnation affects its epoch and fencing as in the release",
    rule="When an unfenced broker registers again with the same IncarnationId, Kafka 3.9 and later keep its epoch and "
    "leave it unfenced, 3.7 and 3.8 give it a new epoch, and earlier releases also fence it.",
    apis="BrokerRegistration, BrokerHeartbeat, Fetch v13+",
    source="ClusterControlManagerTest.testReRegistrationAndBrokerEpoch",
    mutant=ANOTHER_EPOCH,
)  # fmt: skip
async def live_broker_again(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    epoch, release = broker.epoch, controller.release
    expect(await broker.register(), error_code=ErrorCode.NONE)
    if release.keeps_epoch_of_same_incarnation:
        require(broker.epoch == epoch, EPOCH, epoch, broker.epoch)
    else:
        require(broker.epoch > epoch, EPOCH, f"above {epoch}", broker.epoch)
    is_fenced = (await controller.registration(broker)).fenced
    require(
        is_fenced != release.keeps_state_of_same_incarnation,
        "registered broker's",
        {"fenced": not is_fenced},
        {"fenced": is_fenced},
    )


@GROUP.case(
    "C-REG-09", Level.KAFKA, "a fenced broker that re-registers with the same IncarnationId keeps its epoch",
    rule="When a fenced broker registers again with the same IncarnationId, Kafka's controller responds with the "
    "BrokerEpoch that the broker already has.",
    apis="BrokerRegistration",
    source="ClusterControlManagerTest.testReRegistrationAndBrokerEpoch", since="3.9",
    mutant=ANOTHER_EPOCH,
)  # fmt: skip
async def fenced_broker_again(controller: Controller) -> None:
    broker = await controller.broker()
    first = await broker.register()
    expect(first, error_code=ErrorCode.NONE)
    expect(await broker.register(), error_code=ErrorCode.NONE, broker_epoch=first.broker_epoch)


@GROUP.case(
    "C-REG-10", Level.MUST, "a new incarnation replaces one that never sent a heartbeat, with a higher epoch",
    rule="A controller must let a new incarnation replace a registration that never sent a heartbeat, and give it a "
    "higher BrokerEpoch.",
    apis="BrokerRegistration",
    source="ClusterControlManager.registerBroker",
    mutant=ANOTHER_EPOCH,
)  # fmt: skip
async def replaces_inactive_incarnation(controller: Controller) -> None:
    broker = await controller.fenced_broker()
    epoch = broker.epoch
    broker.restart()
    expect(await broker.register(), error_code=ErrorCode.NONE)
    require(broker.epoch > epoch, EPOCH, f"above {epoch}", broker.epoch)


@GROUP.case(
    "C-REG-11", Level.KAFKA, "a new incarnation can register right after a controlled shutdown",
    rule="Up to 3.9, Kafka's controller accepts a new incarnation of a broker as soon as it has told the previous one "
    "ShouldShutDown.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.hasValidSession; KAFKA-19047", until="3.9",
    mutant=REJECTED,
)  # fmt: skip
async def back_after_shutdown(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    expect(await broker.heartbeat(want_shut_down=True), should_shut_down=True)
    broker.restart()
    expect(await broker.register(), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-REG-12", Level.MUST, "a heartbeat of a replaced incarnation gets STALE_BROKER_EPOCH",
    rule="Once a new incarnation of a broker has registered, a controller must reject heartbeats with the previous "
    "BrokerEpoch. The error should be STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ClusterControlManager.checkBrokerEpoch",
    mutant=on("BrokerHeartbeat", change={"error_code": "NONE"}),
)  # fmt: skip
async def replaced(controller: Controller) -> None:
    broker = await controller.fenced_broker()
    epoch = broker.epoch
    broker.restart()
    expect(await broker.register(), error_code=ErrorCode.NONE)
    expect_rejection(await broker.heartbeat(broker_epoch=epoch), ErrorCode.STALE_BROKER_EPOCH)


@GROUP.case(
    "C-REG-13", Level.MUST, "without a migration, IsMigratingZkBroker gets BROKER_ID_NOT_REGISTERED",
    rule="A controller that does not migrate from ZooKeeper must reject a registration that has IsMigratingZkBroker. "
    "The error should be BROKER_ID_NOT_REGISTERED.",
    apis="BrokerRegistration v1+",
    source="BrokerRegistrationRequestTest.testRegisterZkWithKRaftMigrationDisabled",
    mutant=ACCEPTED,
)  # fmt: skip
async def zookeeper_mode(controller: Controller) -> None:
    if controller.is_migrating:
        raise SkippedError("this controller migrates a cluster from ZooKeeper")
    response = await (await controller.broker()).register(is_migrating_zk_broker=True)
    expect_rejection(response, ErrorCode.BROKER_ID_NOT_REGISTERED)


@GROUP.case(
    "C-REG-14", Level.MUST, "missing, reserved or duplicate ids in LogDirs get INVALID_REGISTRATION",
    rule="From metadata.version 3.7-IV2 on, a controller must reject a registration when LogDirs is empty, or has a "
    "reserved id, an id twice, or an id of another broker. The error should be INVALID_REGISTRATION.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManagerTest.testRegisterWithDuplicateDirectoryId", since="3.7",
    mutant=ACCEPTED,
)  # fmt: skip
async def wrong_directories(controller: Controller) -> None:
    await image_with_directories(controller)
    other, broker = await controller.fenced_broker(), await controller.broker()
    wrong = {
        "no directory": [],
        "a reserved id": [RESERVED_DIRECTORY],
        "a duplicate id": [broker.directory, broker.directory],
        "another broker's id": [other.directory],
    }
    codes = {label: (await broker.register(log_dirs=directories)).error_code for label, directories in wrong.items()}
    expect_rejections(codes, ErrorCode.INVALID_REGISTRATION)


@GROUP.case(
    "C-REG-15", Level.KAFKA, "from metadata.version 3.7-IV2 on, versions without LogDirs get INVALID_REGISTRATION",
    rule="From metadata.version 3.7-IV2 on, Kafka's controller rejects BrokerRegistration v0 and v1, which have no "
    "LogDirs, with INVALID_REGISTRATION.",
    apis="BrokerRegistration v0-1, Fetch v13+",
    source="ClusterControlManager.registerBroker", since="3.7",
    mutant=ACCEPTED,
)  # fmt: skip
async def without_directories(controller: Controller) -> None:
    await image_with_directories(controller)
    versions = [each for each in controller.each_version(ApiKey.BROKER_REGISTRATION) if each < LOG_DIRS_SINCE_VERSION]
    broker = await controller.broker()
    codes = {f"v{version}": (await broker.register(version)).error_code for version in versions or [0]}
    expect_errors(dict.fromkeys(codes, ErrorCode.INVALID_REGISTRATION), codes)


@GROUP.case(
    "C-REG-16", Level.MUST, "the metadata log has the fields of a registration as the broker sent them",
    rule="A controller must write a broker's IncarnationId, listeners, features, rack and log directories to the "
    "metadata log unchanged, including ports above 32767 and text outside ASCII.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManager.registerBroker",
    mutant=on("BrokerRegistration", change_request={"rack": "r"}),
)  # fmt: skip
async def recorded(controller: Controller) -> None:
    listeners = [Listener("A", "host-a", 65_535, 0), Listener("B", "::1", UNUSED_PORT, 3)]
    broker = await controller.broker()
    expect(await broker.register(listeners=listeners, rack="r/ä"), error_code=ErrorCode.NONE)
    registration = await controller.registration(broker)
    has_directories = controller.log.image.metadata_version.is_directory_assignment_supported
    wanted = {
        "incarnation_id": broker.incarnation,
        "listeners": {(each.name, each.host, each.port, each.security_protocol) for each in listeners},
        "features": {(each.name, each.min_supported_version, each.max_supported_version) for each in broker.features},
        "rack": "r/ä",
        "is_migrating_zk_broker": False,
        "in_controlled_shutdown": False,
        "directories": (broker.directory,) if has_directories else (),
    }
    found = {name: getattr(registration, name) for name in wanted}
    for name in ("listeners", "features"):
        found[name] = set(map(astuple, found[name]))
    require(found == wanted, "registered broker's", wanted, found)


@GROUP.case(
    "C-REG-17", Level.MUST, "RegisterBrokerRecord has the new epoch, Fenced, and a version that fits metadata.version",
    rule="The RegisterBrokerRecord of a new broker must have the BrokerEpoch of the response, Fenced set, and the "
    "record version that belongs to the finalized metadata.version.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManagerTest.testRegisterBrokerRecordVersion",
    mutant=on("BrokerRegistration", change={"broker_epoch": 7}),
)  # fmt: skip
async def register_broker_record(controller: Controller) -> None:
    await controller.log.read()
    broker = await controller.fenced_broker()
    for record in await controller.log.read():
        if isinstance(record.message, RegisterBrokerRecord) and record.message.broker_id == broker.id:
            expect(record.message, broker_epoch=broker.epoch, fenced=True)
            version = controller.log.image.metadata_version.register_broker_record_version
            require(record.version == version, "version of RegisterBrokerRecord", version, record.version)
            return
    require(False, "metadata log", "a RegisterBrokerRecord", "none")


@GROUP.case(
    "C-REG-18", Level.KAFKA, "no listeners, a duplicate listener, and the controller's own node id are all accepted",
    rule="Kafka's controller accepts a registration that has no listeners, the same listener twice, or the node id of "
    "the controller itself, as in combined mode.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManager.registerBroker",
    mutant=on("BrokerRegistration", error="INVALID_REGISTRATION"),
)  # fmt: skip
async def odd_but_accepted(controller: Controller) -> None:
    listener = Listener("A", "127.0.0.1", UNUSED_PORT, 0)
    for listeners in ([], [listener, listener]):
        expect(await (await controller.broker()).register(listeners=listeners), error_code=ErrorCode.NONE)
    if controller.quorum.leader_id not in (await controller.image()).brokers:
        combined = await controller.broker()
        combined.id = controller.quorum.leader_id
        expect(await combined.register(), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-REG-19", Level.MUST, "of two concurrent registrations with one BrokerId, only one gets a valid epoch",
    rule="When two incarnations of one BrokerId register at the same time, the controller must accept heartbeats only "
    "with the higher of the two epochs. The other should get STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ClusterControlManager.checkBrokerEpoch",
    mutant=on("BrokerHeartbeat", change={"error_code": "NONE"}),
)  # fmt: skip
async def at_the_same_time(controller: Controller) -> None:
    broker = await controller.broker()
    requests = [broker.registration(incarnation_id=random_uuid(controller.random)) for _ in range(2)]
    responses = await controller.send_concurrently(*requests)
    for response in (each for each in responses if each.error_code):
        expect_rejection(response, ErrorCode.DUPLICATE_BROKER_REGISTRATION)
    loser, winner = sorted(each.broker_epoch for each in responses)
    broker.epoch = winner
    expect_rejection(await broker.heartbeat(broker_epoch=loser), ErrorCode.STALE_BROKER_EPOCH)
    expect(await broker.heartbeat(), error_code=ErrorCode.NONE, is_fenced=False)


@GROUP.case(
    "C-REG-20", Level.MUST, "a registration can be retried after its response was lost",
    rule="A controller must accept the same registration a second time and then unfence the broker, because a broker "
    "retries when the response is lost.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ClusterControlManager.registerBroker",
    mutant=REJECTED,
)  # fmt: skip
async def response_was_lost(controller: Controller) -> None:
    broker = await controller.broker()
    await broker.register()
    await broker.serve()
