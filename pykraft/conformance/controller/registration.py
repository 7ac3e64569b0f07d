"""C-REG: BrokerRegistration."""

from itertools import product
from typing import Any, Final

from msgspec.structs import astuple, replace

from pykraft.conformance.case import (
    Group,
    Level,
    SkippedError,
    expect,
    expect_equal,
    expect_errors,
    expect_rejection,
    expect_rejections,
    expect_success,
    if_possible,
    on,
    recommended,
    require,
    setting_up,
)
from pykraft.conformance.controller.brokers import UNUSED_PORT, WISHES, Broker
from pykraft.conformance.controller.rejections import error_codes, other_cluster_ids, rejects
from pykraft.conformance.controller.rounds import in_rounds
from pykraft.conformance.controller.situations import unfenced_brokers, unregister
from pykraft.conformance.controller.target import LOG_DIRS_SINCE_VERSION, Controller
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData, Feature, Listener
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.uuids import random_uuid

GROUP: Final = Group[Controller]("C-REG", "BrokerRegistration", runs=in_rounds)

ACCEPTED: Final = on("BrokerRegistration", change={"error_code": "NONE"})
REJECTED: Final = on("BrokerRegistration", nth=2, error="DUPLICATE_BROKER_REGISTRATION")
ANOTHER_EPOCH: Final = on("BrokerRegistration", nth=2, change={"broker_epoch": 7})
EPOCH: Final = "BrokerRegistrationResponse.brokerEpoch"
UNKNOWN_FEATURE: Final = "unknown.version"
FEATURES_FROM_0_SINCE_VERSION: Final = 4
RESERVED_DIRECTORIES: Final = (0, 1, 2, 5, 99)
"""A sample of the reserved directory ids, which are the first hundred. Source: DirectoryId.reserved."""


async def image_with_directories(controller: Controller) -> MetadataImage:
    """Return the metadata image. Raises SkippedError when the metadata.version has no log directories."""
    if not (await controller.image()).metadata_version.is_directory_assignment_supported:
        raise SkippedError("metadata.version is below 3.7-IV2")
    return controller.log.image


async def _brokers_to_register(controller: Controller) -> list[Broker]:
    """Return the brokers whose registration is to be tested: by default, one new broker.

    The richer set-up (`controller.is_varied`) adds an already registered broker and a restarted broker.
    """
    brokers = [await controller.broker()]
    if controller.is_varied:
        brokers += await controller.fenced_brokers(2)
        brokers[-1].incarnation = random_uuid(controller.random)
    return brokers


@GROUP.case(
    "C-REG-01",
    Level.MUST,
    "a new broker gets a BrokerEpoch above all earlier ones of its id",
    rule="A controller must accept the registration of a new broker, and give it a BrokerEpoch that is higher than "
    "every epoch that it has given to that BrokerId before. It should also be higher than those of other brokers.",
    apis="BrokerRegistration",
    source="ClusterControlManager.registerBroker",
    mutant=on("BrokerRegistration", change={"broker_epoch": 7}),
)
async def new_broker(controller: Controller) -> None:
    latest = await controller.fenced_broker()
    brokers = [await controller.broker() for _ in controller.tried_versions(ApiKey.BROKER_REGISTRATION)]
    brokers.sort(key=lambda broker: -broker.id)
    for broker, version in zip(brokers, controller.tried_versions(ApiKey.BROKER_REGISTRATION), strict=True):
        expect(await broker.register(version), error_code=ErrorCode.NONE)
        require(broker.epoch >= 0, EPOCH, "0 or above", broker.epoch)
        with recommended():
            require(broker.epoch > latest.epoch, EPOCH, f"above {latest.epoch}", broker.epoch)
        latest, first_epoch = broker, broker.epoch
        if controller.is_varied:
            with if_possible("a broker that was unregistered"):
                await unregister(controller, broker)
        await broker.restart_if_accepted()
        if broker.previous_epoch >= 0:
            require(broker.epoch > first_epoch, EPOCH, f"above {first_epoch}", broker.epoch)


@GROUP.case(
    "C-REG-02",
    Level.MUST,
    "a registration with a wrong ClusterId gets INCONSISTENT_CLUSTER_ID",
    rule="A controller must reject a registration whose ClusterId is empty or of another cluster. The response should "
    "have INCONSISTENT_CLUSTER_ID and BrokerEpoch -1.",
    apis="BrokerRegistration",
    source="ClusterControlManagerTest.testRegistrationWithIncorrectClusterId",
    mutant=ACCEPTED,
)
async def another_cluster(controller: Controller) -> None:
    for broker, cluster_id in product(await _brokers_to_register(controller), await other_cluster_ids(controller)):
        request = broker.registration(cluster_id=cluster_id)
        await rejects(controller, request, ErrorCode.INCONSISTENT_CLUSTER_ID, broker_epoch=-1)


@GROUP.case(
    "C-REG-03",
    Level.MUST,
    "a broker that does not support the finalized metadata.version gets UNSUPPORTED_VERSION",
    rule="A controller must reject a registration when the broker's range of metadata.version does not include the "
    "finalized level. The error should be UNSUPPORTED_VERSION.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManagerTest.testRegistrationWithUnsupportedMetadataVersion",
    mutant=ACCEPTED,
)
async def other_metadata_version(controller: Controller) -> None:
    level = (await controller.image()).metadata_version.value
    others = [each for each in controller.features if each.name != FEATURE_NAME]
    for broker in await _brokers_to_register(controller):
        requests = {}
        for lowest, highest in (level + 1, level + 1), (1, level - 1), (level + 1, level + 9), (level - 1, level - 1):
            feature = Feature(FEATURE_NAME, lowest, highest)
            features = [*others, feature] if controller.is_varied else [feature, *others]
            requests[f"levels {lowest} to {highest}, finalized {level}"] = broker.registration(features=features)
        expect_rejections(await error_codes(controller, requests), ErrorCode.UNSUPPORTED_VERSION)


@GROUP.case(
    "C-REG-04",
    Level.KAFKA,
    "a registration without Features is rejected",
    rule="Kafka's controller rejects a registration without Features: with UNSUPPORTED_VERSION up to 3.9, and with "
    "INVALID_REGISTRATION from 4.0 on.",
    apis="BrokerRegistration",
    source="ClusterControlManager.registerBroker",
    mutant=ACCEPTED,
)
async def no_features(controller: Controller) -> None:
    is_named = controller.release.requires_metadata_version
    wanted = ErrorCode.INVALID_REGISTRATION if is_named else ErrorCode.UNSUPPORTED_VERSION
    expect(await (await controller.broker()).register(features=[]), error_code=wanted)


async def with_feature(controller: Controller, lowest: int) -> int:
    """Register a broker that supports an unknown feature from level `lowest` on, and return the error code."""
    broker = await controller.broker()
    return (await broker.register(features=[*controller.features, Feature(UNKNOWN_FEATURE, lowest, 2)])).error_code


@GROUP.case(
    "C-REG-05",
    Level.KAFKA,
    "since 3.8 a broker must support level 0 of a feature that is not finalized",
    rule="From 3.8 on, Kafka's controller rejects a registration with UNSUPPORTED_VERSION when it has a feature that "
    "is not finalized and whose range excludes level 0. Earlier releases accept it.",
    apis="BrokerRegistration",
    source="ClusterControlManager.processRegistrationFeature",
    mutant=on("BrokerRegistration", error="INVALID_REQUEST"),
)
async def feature_from_level_1(controller: Controller) -> None:
    is_checked = controller.release.checks_features_without_level
    wanted = ErrorCode.UNSUPPORTED_VERSION if is_checked else ErrorCode.NONE
    expect_errors({UNKNOWN_FEATURE: wanted}, {UNKNOWN_FEATURE: await with_feature(controller, 1)})


@GROUP.case(
    "C-REG-06",
    Level.MUST,
    "a registration with an unknown feature whose range includes level 0 is accepted",
    rule="A controller must accept a registration with a feature that it does not know if the feature's range includes "
    "level 0, because newer brokers list such features.",
    apis="BrokerRegistration v4+",
    source="ClusterControlManager.processRegistrationFeature",
    since="3.9",
    mutant=on("BrokerRegistration", error="UNSUPPORTED_VERSION"),
)
async def feature_of_newer_brokers(controller: Controller) -> None:
    controller.version(ApiKey.BROKER_REGISTRATION, at_least=FEATURES_FROM_0_SINCE_VERSION)
    expect_errors({UNKNOWN_FEATURE: ErrorCode.NONE}, {UNKNOWN_FEATURE: await with_feature(controller, 0)})
    unknown = [Feature(f"unknown-{highest}", 0, highest) for highest in (0, 1, 32_767)]
    for broker in await _brokers_to_register(controller):
        expect(await broker.register(features=[*unknown, *controller.features]), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-REG-07",
    Level.MUST,
    "a second incarnation of an active broker gets DUPLICATE_BROKER_REGISTRATION",
    rule="While a broker has a valid session, a controller must reject a registration of the same BrokerId with "
    "another IncarnationId, and keep the first incarnation unfenced. The error should be "
    "DUPLICATE_BROKER_REGISTRATION.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ClusterControlManager.registerBroker; KIP-631",
    mutant=on("BrokerRegistration", nth=2, change={"error_code": "NONE"}),
)
async def another_incarnation(controller: Controller) -> None:
    brokers = await unfenced_brokers(controller)
    for broker in brokers:
        variants: list[dict[str, Any]] = [{}]
        if controller.is_varied:
            elsewhere = {
                "listeners": [Listener("PLAINTEXT", "localhost", UNUSED_PORT)],
                "log_dirs": [random_uuid(controller.random)],
            }
            variants += [elsewhere, {"previous_broker_epoch": broker.epoch}]
        for fields in variants:
            request = broker.registration(incarnation_id=random_uuid(controller.random), **fields)
            await rejects(controller, request, ErrorCode.DUPLICATE_BROKER_REGISTRATION, broker_epoch=-1)
    await brokers[0].unfence()


@GROUP.case(
    "C-REG-08",
    Level.KAFKA,
    "re-registering an active incarnation affects its epoch and fencing as in the release",
    rule="When an unfenced broker registers again with the same IncarnationId, Kafka 3.9 and later keep its epoch and "
    "leave it unfenced, 3.7 and 3.8 give it a new epoch, and earlier releases also fence it.",
    apis="BrokerRegistration, BrokerHeartbeat, Fetch v13+",
    source="ClusterControlManagerTest.testReRegistrationAndBrokerEpoch",
    mutant=ANOTHER_EPOCH,
)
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
    "C-REG-09",
    Level.KAFKA,
    "a fenced broker that re-registers with the same IncarnationId keeps its epoch",
    rule="When a fenced broker registers again with the same IncarnationId, Kafka's controller responds with the "
    "BrokerEpoch that the broker already has.",
    apis="BrokerRegistration",
    source="ClusterControlManagerTest.testReRegistrationAndBrokerEpoch",
    since="3.9",
    mutant=ANOTHER_EPOCH,
)
async def fenced_broker_again(controller: Controller) -> None:
    broker = await controller.broker()
    first = await broker.register()
    expect(first, error_code=ErrorCode.NONE)
    expect(await broker.register(), error_code=ErrorCode.NONE, broker_epoch=first.broker_epoch)


@GROUP.case(
    "C-REG-10",
    Level.MUST,
    "a new incarnation replaces one that never sent a heartbeat, with a higher epoch",
    rule="A controller must let a new incarnation replace a registration that never sent a heartbeat, and give it a "
    "higher BrokerEpoch.",
    apis="BrokerRegistration",
    source="ClusterControlManager.registerBroker",
    mutant=ANOTHER_EPOCH,
)
async def replaces_inactive_incarnation(controller: Controller) -> None:
    await _expect_replaceable(controller, await controller.fenced_broker())
    if controller.is_varied:
        for broker in await _brokers_with_earlier_heartbeats(controller):
            await _expect_replaceable(controller, broker)


async def _brokers_with_earlier_heartbeats(controller: Controller) -> list[Broker]:
    """Return registered brokers that have sent heartbeats only in an earlier incarnation."""
    brokers = []
    with if_possible("a broker id with an earlier session"):
        restarted, removed = await controller.live_brokers(2)
        await restarted.fence()
        await restarted.restart_if_accepted()
        if restarted.previous_epoch >= 0:
            brokers.append(restarted)
        await removed.fence()
        await unregister(controller, removed)
        await removed.restart_if_accepted()
        if removed.previous_epoch >= 0:
            brokers.append(removed)
    return brokers


async def _expect_replaceable(controller: Controller, broker: Broker) -> None:
    """Register two further incarnations of a broker, the second on another host. Raises FailedError."""
    elsewhere = {
        "listeners": [Listener("PLAINTEXT", "localhost", UNUSED_PORT)],
        "log_dirs": [random_uuid(controller.random)],
    }
    for fields in {}, elsewhere:
        await broker.reincarnate(**fields)
        require(broker.epoch > broker.previous_epoch, EPOCH, f"above {broker.previous_epoch}", broker.epoch)


@GROUP.case(
    "C-REG-11",
    Level.KAFKA,
    "a new incarnation can register right after a controlled shutdown",
    rule="Up to 3.9, Kafka's controller accepts a new incarnation of a broker as soon as it has told the previous one "
    "ShouldShutDown.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="BrokerHeartbeatManager.hasValidSession; KAFKA-19047",
    until="3.9",
    mutant=REJECTED,
)
async def back_after_shutdown(controller: Controller) -> None:
    (broker,) = await controller.live_brokers(1)
    expect(await broker.heartbeat(want_shut_down=True), should_shut_down=True)
    broker.restart()
    expect(await broker.register(), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-REG-12",
    Level.MUST,
    "a heartbeat of a replaced incarnation gets STALE_BROKER_EPOCH",
    rule="Once a new incarnation of a broker has registered, a controller must reject heartbeats with the previous "
    "BrokerEpoch. The error should be STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ClusterControlManager.checkBrokerEpoch",
    mutant=on("BrokerHeartbeat", change={"error_code": "NONE"}),
)
async def replaced(controller: Controller) -> None:
    broker = await controller.fenced_broker()
    epochs = broker.epoch, broker.previous_epoch
    await broker.reincarnate()
    for _ in "before the new incarnation's first heartbeat", "after it":
        for epoch, flags in product(epochs, WISHES):
            await rejects(
                controller, broker.heartbeat_request(broker_epoch=epoch, **flags), ErrorCode.STALE_BROKER_EPOCH
            )
        expect_success(await broker.heartbeat())


@GROUP.case(
    "C-REG-13",
    Level.MUST,
    "without a migration, IsMigratingZkBroker gets BROKER_ID_NOT_REGISTERED",
    rule="A controller that does not migrate from ZooKeeper must reject a registration that has IsMigratingZkBroker. "
    "The error should be BROKER_ID_NOT_REGISTERED.",
    apis="BrokerRegistration v1+",
    source="BrokerRegistrationRequestTest.testRegisterZkWithKRaftMigrationDisabled",
    mutant=ACCEPTED,
)
async def zookeeper_mode(controller: Controller) -> None:
    if controller.is_migrating:
        raise SkippedError("this controller migrates a cluster from ZooKeeper")
    for broker in await _brokers_to_register(controller):
        request = broker.registration(is_migrating_zk_broker=True)
        await rejects(controller, request, ErrorCode.BROKER_ID_NOT_REGISTERED)
        if level := controller.finalized.get(FEATURE_NAME):  # A ZooKeeper-mode broker supports exactly one level.
            request.features = [Feature(FEATURE_NAME, level, level)]
            await rejects(controller, request, ErrorCode.BROKER_ID_NOT_REGISTERED)


@GROUP.case(
    "C-REG-14",
    Level.MUST,
    "missing, reserved or duplicate ids in LogDirs get INVALID_REGISTRATION",
    rule="From metadata.version 3.7-IV2 on, a controller must reject a registration when LogDirs is empty, or has a "
    "reserved id, an id twice, or an id of another broker. The error should be INVALID_REGISTRATION.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManagerTest.testRegisterWithDuplicateDirectoryId",
    since="3.7",
    mutant=ACCEPTED,
)
async def wrong_directories(controller: Controller) -> None:
    await image_with_directories(controller)
    others = await controller.fenced_brokers(2)
    if controller.is_varied:
        with if_possible("an unfenced broker"):
            await others[1].unfence()
    bad_ids = {f"the reserved id {number}": number.to_bytes(16) for number in RESERVED_DIRECTORIES}
    for other in others:
        for number, directory in enumerate(other.registration().log_dirs, 1):
            bad_ids[f"id {number} of broker {other.id}"] = directory
    for broker in await _brokers_to_register(controller):
        own, second = broker.directory, random_uuid(controller.random)
        wrong = {"no directory": [], "a duplicate id": [own, own], "a duplicate id apart": [own, second, own]}
        for label, bad in bad_ids.items():
            wrong[label] = [own, bad, second] if controller.is_varied else [bad]
        requests = {label: broker.registration(log_dirs=directories) for label, directories in wrong.items()}
        expect_rejections(await error_codes(controller, requests), ErrorCode.INVALID_REGISTRATION)


@GROUP.case(
    "C-REG-15",
    Level.KAFKA,
    "from metadata.version 3.7-IV2 on, versions without LogDirs get INVALID_REGISTRATION",
    rule="From metadata.version 3.7-IV2 on, Kafka's controller rejects BrokerRegistration v0 and v1, which have no "
    "LogDirs, with INVALID_REGISTRATION.",
    apis="BrokerRegistration v0-1, Fetch v13+",
    source="ClusterControlManager.registerBroker",
    since="3.7",
    mutant=ACCEPTED,
)
async def without_directories(controller: Controller) -> None:
    await image_with_directories(controller)
    versions = [each for each in controller.each_version(ApiKey.BROKER_REGISTRATION) if each < LOG_DIRS_SINCE_VERSION]
    broker = await controller.broker()
    codes = {f"v{version}": (await broker.register(version)).error_code for version in versions or [0]}
    expect_errors(dict.fromkeys(codes, ErrorCode.INVALID_REGISTRATION), codes)


async def _expect_recorded(controller: Controller, broker: Broker, request: BrokerRegistrationRequestData) -> None:
    registration = await controller.registration(broker)
    has_directories = controller.log.image.metadata_version.is_directory_assignment_supported
    wanted = {
        "incarnation_id": request.incarnation_id,
        "listeners": {(each.name, each.host, each.port, each.security_protocol) for each in request.listeners},
        "features": {(each.name, each.min_supported_version, each.max_supported_version) for each in request.features},
        "rack": request.rack,
        "is_migrating_zk_broker": False,
        "in_controlled_shutdown": False,
        "directories": sorted(request.log_dirs) if has_directories else [],
    }
    found = {name: getattr(registration, name) for name in wanted}
    found["directories"] = sorted(registration.directories)
    for name in ("listeners", "features"):
        found[name] = set(map(astuple, found[name]))
    expect_equal("registered broker's", wanted, found)


@GROUP.case(
    "C-REG-16",
    Level.MUST,
    "the metadata log has the fields of a registration as the broker sent them",
    rule="A controller must write a broker's IncarnationId, listeners, features, rack and log directories to the "
    "metadata log unchanged, including ports above 32767 and text outside ASCII.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManager.registerBroker",
    mutant=on("BrokerRegistration", change_request={"rack": "r"}),
)
async def recorded(controller: Controller) -> None:
    listeners = [
        Listener("A", "host-a", 65_535, 0),
        Listener("B", "::1", UNUSED_PORT, 3),
        Listener("zürich", "Höst-東.invalid", 32_768, 2),
        Listener("D", "host-a", 40_000, 0),
    ]
    features = [replace(each, max_supported_version=each.max_supported_version + 3) for each in controller.features]
    if controller.version(ApiKey.BROKER_REGISTRATION) >= FEATURES_FROM_0_SINCE_VERSION:
        features.append(Feature(UNKNOWN_FEATURE, 0, 2))
    directories = [random_uuid(controller.random) for _ in range(4)]
    broker = await controller.broker()
    first: dict[str, Any] = {"listeners": listeners, "rack": "R/ä 東", "log_dirs": directories}
    expect(await broker.register(**first), error_code=ErrorCode.NONE)
    await _expect_recorded(controller, broker, broker.registration(**first))
    if controller.is_varied:
        later_incarnations: list[dict[str, Any]] = [{"rack": None}, {"rack": "", "features": features}]
        for fields in later_incarnations:
            with setting_up("registering a broker"):
                await broker.reincarnate(**fields)
            await _expect_recorded(controller, broker, broker.registration(**fields))
        return
    newer = await controller.broker()
    if not (await newer.register(features=features)).error_code:  # C-REG-06 reports a rejection.
        await _expect_recorded(controller, newer, newer.registration(features=features))


@GROUP.case(
    "C-REG-17",
    Level.MUST,
    "RegisterBrokerRecord has the new epoch, Fenced, and a version that fits metadata.version",
    rule="The RegisterBrokerRecord of a new broker must have the BrokerEpoch of the response, Fenced set, and the "
    "record version that belongs to the finalized metadata.version.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManagerTest.testRegisterBrokerRecordVersion",
    mutant=on("BrokerRegistration", change={"broker_epoch": 7}),
)
async def register_broker_record(controller: Controller) -> None:
    await controller.log.read()
    brokers = await controller.fenced_brokers(2)
    records = {
        record.message.broker_id: record
        for record in await controller.log.read()
        if isinstance(record.message, RegisterBrokerRecord)
    }
    version = controller.log.image.metadata_version.register_broker_record_version
    for broker in brokers:
        require(broker.id in records, "metadata log", "a RegisterBrokerRecord", "none")
        expect(records[broker.id].message, broker_epoch=broker.epoch, fenced=True)
        expect_equal("version of RegisterBrokerRecord", version, records[broker.id].version)


@GROUP.case(
    "C-REG-18",
    Level.KAFKA,
    "no listeners, a duplicate listener, and the controller's own node id are all accepted",
    rule="Kafka's controller accepts a registration that has no listeners, the same listener twice, or the node id of "
    "the controller itself, as in combined mode.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManager.registerBroker",
    mutant=on("BrokerRegistration", error="INVALID_REGISTRATION"),
)
async def odd_but_accepted(controller: Controller) -> None:
    listener = Listener("A", "127.0.0.1", UNUSED_PORT, 0)
    for listeners in ([], [listener, listener]):
        expect(await (await controller.broker()).register(listeners=listeners), error_code=ErrorCode.NONE)
    if controller.quorum.leader_id not in (await controller.image()).brokers:
        combined = await controller.broker()
        combined.id = controller.quorum.leader_id
        expect(await combined.register(), error_code=ErrorCode.NONE)


@GROUP.case(
    "C-REG-19",
    Level.MUST,
    "of two concurrent registrations with one BrokerId, only one gets a valid epoch",
    rule="When two incarnations of one BrokerId register at the same time, the controller must accept heartbeats only "
    "with the higher of the two epochs. The other should get STALE_BROKER_EPOCH.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ClusterControlManager.checkBrokerEpoch",
    mutant=on("BrokerHeartbeat", change={"error_code": "NONE"}),
)
async def at_the_same_time(controller: Controller) -> None:
    broker = await controller.broker()
    requests = [broker.registration(incarnation_id=random_uuid(controller.random)) for _ in range(2)]
    responses = await controller.send_concurrently(*requests)
    for response in (each for each in responses if each.error_code):
        expect_rejection(response, ErrorCode.DUPLICATE_BROKER_REGISTRATION)
    loser, winner = sorted(each.broker_epoch for each in responses)
    broker.epoch = winner
    for flags in WISHES:
        await rejects(controller, broker.heartbeat_request(broker_epoch=loser, **flags), ErrorCode.STALE_BROKER_EPOCH)
        await broker.unfence()


@GROUP.case(
    "C-REG-20",
    Level.MUST,
    "a registration can be retried after its response was lost",
    rule="A controller must accept the same registration a second time and then unfence the broker, because a broker "
    "retries on a new connection when the response is lost.",
    apis="BrokerRegistration, BrokerHeartbeat",
    source="ClusterControlManager.registerBroker",
    mutant=REJECTED,
)
async def response_was_lost(controller: Controller) -> None:
    broker = await controller.broker()
    expect_success(await broker.register())
    if controller.is_varied:
        await controller.fenced_broker()
        await controller.disconnect()
        expect(await broker.register(), error_code=ErrorCode.NONE)
    await controller.disconnect()
    await broker.serve()
    if controller.is_varied:  # A retry can also arrive late, while the broker has a session.
        await controller.disconnect()
        await broker.serve()


@GROUP.case(
    "C-REG-21",
    Level.MUST,
    "a broker whose range of metadata.version begins or ends at the finalized level is accepted",
    rule="A controller must accept a registration whose range of metadata.version includes the finalized level, also "
    "if that level is the lowest or the highest of the range.",
    apis="BrokerRegistration, Fetch v13+",
    source="ClusterControlManager.processRegistrationFeature; VersionRange.contains",
    mutant=on("BrokerRegistration", error="UNSUPPORTED_VERSION"),
)
async def bounds_of_metadata_version(controller: Controller) -> None:
    level = (await controller.image()).metadata_version.value
    others = [each for each in controller.features if each.name != FEATURE_NAME]
    codes = {}
    for lowest, highest in (1, level), (level, level + 1), (level, level):
        features = [Feature(FEATURE_NAME, lowest, highest), *others]
        response = await (await controller.broker()).register(features=features)
        codes[f"levels {lowest} to {highest}, finalized {level}"] = response.error_code
    expect_errors(dict.fromkeys(codes, ErrorCode.NONE), codes)
