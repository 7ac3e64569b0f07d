"""B-REG: the registration of a broker."""

from __future__ import annotations

from typing import Final

from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.case import Group, Level, SkippedError, expect, on, require
from pykraft.image.metadata_version import FEATURE_NAME
from pykraft.journal.request import Request
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.uuids import ZERO_UUID, uuid_to_text

GROUP: Final = Group[Broker]("B-REG", "BrokerRegistration")

EPOCH: Final = 2**40
RESERVED_IDS_MAX: Final = 100
"""Lower directory ids are reserved (DirectoryId.java)."""


def metadata_version_ranges(registration: BrokerRegistrationRequestData) -> list[tuple[int, int]]:
    """Return each range of metadata.version that a registration lists."""
    features = [each for each in registration.features if each.name == FEATURE_NAME]
    return [(each.min_supported_version, each.max_supported_version) for each in features]


@GROUP.case(
    "B-REG-01", Level.MUST, "BrokerRegistration has ClusterId, BrokerId, IncarnationId and a metadata.version range",
    rule="A broker's registration must have its node id, the ClusterId of its storage, a random IncarnationId, and a "
    "range of metadata.version that includes the cluster's level.",
    source="BrokerLifecycleManager.sendBrokerRegistration",
    mutant=on("BrokerRegistration", change_request={"cluster_id": "another"}), symptom="clusterId",
)  # fmt: skip
async def request(broker: Broker) -> None:
    registration = (await broker.registering()).message
    expect(registration, broker_id=broker.id, cluster_id=broker.controller.cluster_id)
    require(
        registration.incarnation_id != ZERO_UUID,
        "BrokerRegistrationRequest.incarnationId",
        "a random IncarnationId",
        "the zero UUID",
    )
    level = await broker.controller.read(lambda image: image.metadata_version)
    ranges = metadata_version_ranges(registration)
    includes = any(lowest <= level <= highest for lowest, highest in ranges)
    require(
        includes, "BrokerRegistrationRequest.features", f"a range of {FEATURE_NAME} that includes {int(level)}", ranges
    )


@GROUP.case(
    "B-REG-02", Level.MUST, "BrokerRegistration has the client listeners and no controller listener",
    rule="A broker's registration must have at least one listener, and none that is named in "
    "controller.listener.names.",
    source="BrokerServer.startup",
    mutant=on("BrokerRegistration", change_request={"listeners": {"name": "CONTROLLER"}}), symptom="got [CONTROLLER]",
)  # fmt: skip
async def listeners(broker: Broker) -> None:
    names = [each.name for each in (await broker.registering()).message.listeners]
    require(
        names and "CONTROLLER" not in names,
        "BrokerRegistrationRequest.listeners",
        "listeners, but not CONTROLLER",
        names,
    )


@GROUP.case(
    "B-REG-03", Level.MUST, "BrokerRegistration has unique, unreserved ids in LogDirs",
    rule="A broker's registration must have the id of each of its log directories in LogDirs, none twice and none of "
    "the 100 reserved ids.",
    source="BrokerLifecycleManagerTest.testRegistrationIncludesDirs; KIP-858", since="3.7",
    mutant=on("BrokerRegistration", change_request={"log_dirs": []}), symptom="logDirs",
)  # fmt: skip
async def log_directories(broker: Broker) -> None:
    ids = (await broker.registering()).message.log_dirs
    are_free = all(int.from_bytes(each) >= RESERVED_IDS_MAX for each in ids)
    require(
        ids and are_free and len(set(ids)) == len(ids),
        "BrokerRegistrationRequest.logDirs",
        "unique, unreserved ids",
        list(map(uuid_to_text, ids)),
    )


@GROUP.case(
    "B-REG-06", Level.MUST, "the broker retries its registration after NOT_CONTROLLER, with the same IncarnationId",
    rule="A broker must retry its registration after NOT_CONTROLLER, with the same IncarnationId.",
    source="NodeToControllerRequestThread.handleResponse",
    mutant=gives_up("BrokerRegistration", "NOT_CONTROLLER"), symptom="expected BrokerRegistration",
)  # fmt: skip
async def not_controller(broker: Broker) -> None:
    await broker.registering()
    rejected = await broker.fired(broker.on("BrokerRegistration", error="NOT_CONTROLLER"))
    again = await broker.next("BrokerRegistration", rejected)
    expect(again.message, incarnation_id=rejected.message.incarnation_id)


@GROUP.case(
    "B-REG-07", Level.SHOULD, "the broker retries its registration after transient errors",
    rule="A broker should retry its registration after REQUEST_TIMED_OUT, UNKNOWN_SERVER_ERROR and other transient "
    "errors.",
    source="BrokerLifecycleManager.scheduleNextCommunicationAfterFailure",
    mutant=gives_up("BrokerRegistration", "UNKNOWN_SERVER_ERROR"), symptom="expected BrokerRegistration",
)  # fmt: skip
async def other_errors(broker: Broker) -> None:
    await broker.registering()
    for error in ("REQUEST_TIMED_OUT", "UNKNOWN_SERVER_ERROR", "COORDINATOR_LOAD_IN_PROGRESS"):
        rejected = await broker.fired(broker.on("BrokerRegistration", error=error))
        await broker.next("BrokerRegistration", rejected)


@GROUP.case(
    "B-REG-09", Level.MUST, "heartbeats have all 64 bits of the assigned BrokerEpoch",
    rule="A broker must keep the BrokerEpoch of the registration response as a 64-bit number, and send it unchanged in "
    "its heartbeats.",
    source="BrokerLifecycleManager.sendBrokerHeartbeat",
    mutant=on("BrokerHeartbeat", change_request={"broker_epoch": 0}), symptom="brokerEpoch",
)  # fmt: skip
async def long_epoch(broker: Broker) -> None:
    def change(_: Request, response: BrokerRegistrationResponseData) -> None:
        response.broker_epoch = EPOCH

    await broker.registering()
    broker.on("BrokerRegistration", change=change)
    expect((await broker.next("BrokerHeartbeat")).message, broker_epoch=EPOCH)
    await broker.kill()  # The controller has registered another epoch.


@GROUP.case(
    "B-REG-08", Level.KAFKA, "the broker exits after initial.broker.registration.timeout.ms without a registration",
    rule="Kafka's broker exits when no registration has been accepted within initial.broker.registration.timeout.ms.",
    source="BrokerLifecycleManagerTest.testRegistrationTimeout",
    mutant=on("BrokerRegistration", change={"error_code": "NONE"}), symptom="expected an exit",
)  # fmt: skip
async def never_registered(broker: Broker) -> None:
    if not broker.settings.process.sees_end:
        raise SkippedError("the exit of the broker cannot be observed with --attach")
    timeout_s = broker.settings.timeout_s
    await broker.restart(initial_broker_registration_timeout_ms=int(timeout_s * 300))
    broker.on("BrokerRegistration", error="INCONSISTENT_CLUSTER_ID", times=None)
    await broker.exits(timeout_s)


@GROUP.case(
    "B-REG-04", Level.MUST, "the broker has a new IncarnationId after each restart",
    rule="A broker must choose a new IncarnationId each time its process starts.",
    source="BrokerLifecycleManager.incarnationId",
    mutant=on("BrokerRegistration", change_request={"incarnation_id": "AAAAAAAAAAAAAAAAAAAAAQ"}),
    symptom="incarnationId",
)  # fmt: skip
async def incarnations(broker: Broker) -> None:
    await broker.registering()
    if len(broker.incarnations) == 1:
        await broker.restart()
    earlier, latest = broker.incarnations[-2:]
    require(earlier != latest, "BrokerRegistrationRequest.incarnationId", "a new IncarnationId", uuid_to_text(latest))


@GROUP.case(
    "B-REG-05", Level.MUST, "the broker retries after DUPLICATE_BROKER_REGISTRATION until it is registered",
    rule="A broker must keep retrying its registration after DUPLICATE_BROKER_REGISTRATION, which it gets until the "
    "session of its previous incarnation has expired.",
    source="BrokerLifecycleManager.BrokerRegistrationResponseEvent; KIP-631",
    mutant=gives_up("BrokerRegistration", "DUPLICATE_BROKER_REGISTRATION"), symptom="request 3",
)  # fmt: skip
async def duplicate(broker: Broker) -> None:
    await broker.registering()
    await broker.fired(broker.on("BrokerRegistration", error="DUPLICATE_BROKER_REGISTRATION", times=3), 3)
    await broker.starting()
