"""B-REG: the registration of a broker."""

from __future__ import annotations

from typing import Final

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
    source="BrokerLifecycleManagerTest.testSuccessfulRegistration",
    mutant=on("BrokerRegistration", change_request={"cluster_id": "another"}),
)  # fmt: skip
async def request(broker: Broker) -> None:
    registration = (await broker.registering()).message
    expect(registration, broker_id=broker.id, cluster_id=broker.controller.cluster_id)
    require(registration.incarnation_id != ZERO_UUID, "a random IncarnationId", "the zero UUID")
    level = await broker.controller.read(lambda image: image.metadata_version)
    ranges = metadata_version_ranges(registration)
    includes = any(lowest <= level <= highest for lowest, highest in ranges)
    require(includes, f"a range of {FEATURE_NAME} that includes {int(level)}", ranges)


@GROUP.case(
    "B-REG-02", Level.MUST, "BrokerRegistration has the client listeners and no controller listener",
    source="BrokerServer.startup",
    mutant=on("BrokerRegistration", change_request={"listeners": {"name": "CONTROLLER"}}),
)  # fmt: skip
async def listeners(broker: Broker) -> None:
    names = [each.name for each in (await broker.registering()).message.listeners]
    require(names and "CONTROLLER" not in names, "listeners, but not CONTROLLER", names)


@GROUP.case(
    "B-REG-03", Level.MUST, "BrokerRegistration has unique, unreserved ids in LogDirs",
    source="BrokerLifecycleManagerTest.testRegistrationIncludesDirs; KIP-858", since="3.7",
    mutant=on("BrokerRegistration", change_request={"log_dirs": []}),
)  # fmt: skip
async def log_directories(broker: Broker) -> None:
    ids = (await broker.registering()).message.log_dirs
    are_free = all(int.from_bytes(each) >= RESERVED_IDS_MAX for each in ids)
    require(ids and are_free and len(set(ids)) == len(ids), "unique, unreserved ids", list(map(uuid_to_text, ids)))


@GROUP.case(
    "B-REG-06", Level.MUST, "the broker retries its registration after NOT_CONTROLLER, with the same IncarnationId",
    source="NodeToControllerRequestThread.handleResponse", mutant=on("BrokerRegistration", nth=2, drop=True),
)  # fmt: skip
async def not_controller(broker: Broker) -> None:
    await broker.registering()
    rejected = await broker.fired(broker.on("BrokerRegistration", error="NOT_CONTROLLER"))
    again = await broker.next("BrokerRegistration", rejected)
    expect(again.message, incarnation_id=rejected.message.incarnation_id)


@GROUP.case(
    "B-REG-07", Level.SHOULD, "the broker retries its registration after transient errors",
    source="BrokerLifecycleManager.scheduleNextCommunicationAfterFailure",
    mutant=on("BrokerRegistration", nth=3, drop=True),
)  # fmt: skip
async def other_errors(broker: Broker) -> None:
    await broker.registering()
    for error in ("REQUEST_TIMED_OUT", "UNKNOWN_SERVER_ERROR", "COORDINATOR_LOAD_IN_PROGRESS"):
        rejected = await broker.fired(broker.on("BrokerRegistration", error=error))
        await broker.next("BrokerRegistration", rejected)


@GROUP.case(
    "B-REG-09", Level.MUST, "heartbeats have all 64 bits of the assigned BrokerEpoch",
    source="BrokerHeartbeatRequest.json", mutant=on("BrokerHeartbeat", change_request={"broker_epoch": 0}),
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
    source="BrokerLifecycleManagerTest.testRegistrationTimeout",
    mutant=on("BrokerRegistration", change={"error_code": "NONE"}),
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
    source="BrokerLifecycleManager.incarnationId",
    mutant=on("BrokerRegistration", change_request={"incarnation_id": "AAAAAAAAAAAAAAAAAAAAAQ"}),
)  # fmt: skip
async def incarnations(broker: Broker) -> None:
    await broker.registering()
    if len(broker.incarnations) == 1:
        await broker.restart()
    earlier, latest = broker.incarnations[-2:]
    require(earlier != latest, "a new IncarnationId", uuid_to_text(latest))


@GROUP.case(
    "B-REG-05", Level.MUST, "the broker retries after DUPLICATE_BROKER_REGISTRATION until it is registered",
    source="BrokerLifecycleManager.BrokerRegistrationResponseEvent; KIP-631",
    mutant=on("BrokerRegistration", nth=3, drop=True),
)  # fmt: skip
async def duplicate(broker: Broker) -> None:
    await broker.registering()
    await broker.fired(broker.on("BrokerRegistration", error="DUPLICATE_BROKER_REGISTRATION", times=3), 3)
    await broker.starting()
