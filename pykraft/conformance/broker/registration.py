"""B-REG: the registration of a broker."""

from collections.abc import Callable
from typing import Final

import trio

from pykraft.conformance.broker.directories import stored_directory_id
from pykraft.conformance.broker.mutants import gives_up
from pykraft.conformance.broker.needed_settings import SHORT_REGISTRATION_TIMEOUT
from pykraft.conformance.broker.redirects import registration_at_next_leader
from pykraft.conformance.broker.target import RESPONSE_TIMEOUT_S, RETRIES, Broker
from pykraft.conformance.case import Group, Level, SkippedError, expect, on, require
from pykraft.core.image.metadata_version import FEATURE_NAME
from pykraft.journal.request import Request
from pykraft.protocol.messages.broker_registration_request import BrokerRegistrationRequestData
from pykraft.protocol.messages.broker_registration_response import BrokerRegistrationResponseData
from pykraft.protocol.uuids import uuid_to_text

GROUP: Final = Group[Broker]("B-REG", "BrokerRegistration")

EPOCH: Final = 0x7123_4567_89AB_CDEF
"""A broker epoch that needs a 64-bit integer: neither a narrower one nor a float can hold it."""
DIRECTORIES: Final = 3
SESSION_QUIET_PERIODS: Final = 2.5
"""How long the previous incarnation's session lasts in case B-REG-05, in multiples of `Settings.quiet_s`."""
RESERVED_IDS_MAX: Final = 100
"""Directory ids below this number are reserved (DirectoryId.java)."""


def metadata_version_ranges(registration: BrokerRegistrationRequestData) -> list[tuple[int, int]]:
    """Return each range of metadata.version that a registration lists."""
    features = [each for each in registration.features if each.name == FEATURE_NAME]
    return [(each.min_supported_version, each.max_supported_version) for each in features]


async def registrations(broker: Broker) -> list[BrokerRegistrationRequestData]:
    """Reject the broker's registration with two different errors, and return all registrations since its start."""
    await broker.registering()
    async with broker.if_possible():
        for error in ("NOT_CONTROLLER", "DUPLICATE_BROKER_REGISTRATION"):
            if not any(error in sent.errors for sent in broker.requests.sent("BrokerRegistration")):
                await broker.retried("BrokerRegistration", error=error)
    return [sent.message for sent in broker.requests.sent("BrokerRegistration")]


async def _across_a_restart(broker: Broker, check: Callable[[BrokerRegistrationRequestData], None]) -> None:
    """Check the BrokerRegistration requests of the broker's current and earlier incarnations.

    Restarts the broker if it is in its first incarnation, unless the user controls its process (--attach).
    """
    check((await broker.registering()).message)  # A mistake that shows at once should not cost a restart.
    if len(broker.incarnations) == 1 and broker.settings.process.sees_end:
        await broker.restart()
    for registration in [*await registrations(broker), *(first.message for first in broker.incarnations)]:
        check(registration)


def _expect_new_incarnation_ids(broker: Broker) -> None:
    ids = [uuid_to_text(first.message.incarnation_id) for first in broker.incarnations]
    require(len(set(ids)) == len(ids), "BrokerRegistrationRequest.incarnationId", "a new id at each start", ids)


@GROUP.case(
    "B-REG-01",
    Level.MUST,
    "BrokerRegistration has ClusterId, BrokerId, IncarnationId and a metadata.version range",
    rule="A broker's registration must have its node id, the ClusterId of its storage, a random IncarnationId, and a "
    "range of metadata.version that includes the cluster's level.",
    source="BrokerLifecycleManager.sendBrokerRegistration",
    mutant=on("BrokerRegistration", change_request={"cluster_id": "another"}),
    symptom="clusterId",
)
async def request(broker: Broker) -> None:
    level = await broker.controller.read(lambda image: image.metadata_version)

    def check(registration: BrokerRegistrationRequestData) -> None:
        expect(registration, broker_id=broker.id, cluster_id=broker.controller.cluster_id)
        chosen = registration.incarnation_id
        require(bytes(8) not in chosen, "BrokerRegistrationRequest.incarnationId", "a random id", uuid_to_text(chosen))
        ranges = metadata_version_ranges(registration)
        includes = any(lowest <= level <= highest for lowest, highest in ranges)
        require(
            includes,
            "BrokerRegistrationRequest.features",
            f"a range of {FEATURE_NAME} that includes {int(level)}",
            ranges,
        )

    await _across_a_restart(broker, check)
    _expect_new_incarnation_ids(broker)


@GROUP.case(
    "B-REG-02",
    Level.MUST,
    "BrokerRegistration has the client listeners and no controller listener",
    rule="A broker's registration must have at least one listener, and none that is named in "
    "controller.listener.names.",
    source="BrokerServer.startup",
    mutant=on("BrokerRegistration", change_request={"listeners": {"name": "CONTROLLER"}}),
    symptom="got [CONTROLLER]",
)
async def listeners(broker: Broker) -> None:
    def check(registration: BrokerRegistrationRequestData) -> None:
        names = [listener.name.upper() for listener in registration.listeners]
        is_right = names and "CONTROLLER" not in names
        require(is_right, "BrokerRegistrationRequest.listeners", "listeners, but not CONTROLLER", names)

    await _across_a_restart(broker, check)


@GROUP.case(
    "B-REG-03",
    Level.MUST,
    "BrokerRegistration has unique, unreserved ids in LogDirs",
    rule="A broker's registration must have the id of each of its log directories in LogDirs, none twice and none of "
    "the 100 reserved ids.",
    source="BrokerLifecycleManagerTest.testRegistrationIncludesDirs; KIP-858",
    since="3.7",
    mutant=on("BrokerRegistration", change_request={"log_dirs": []}),
    symptom="logDirs",
)
async def log_directories(broker: Broker) -> None:
    def check(registration: BrokerRegistrationRequestData) -> None:
        ids, count = registration.log_dirs, len(broker.log_dirs)
        field, texts = "BrokerRegistrationRequest.logDirs", list(map(uuid_to_text, ids))
        are_free = all(int.from_bytes(directory) >= RESERVED_IDS_MAX for directory in ids)
        require(are_free and len(set(ids)) == len(ids) == count, field, f"{count} unique, unreserved ids", texts)
        for stored in filter(None, map(stored_directory_id, broker.log_dirs)):
            require(stored in ids, field, f"{uuid_to_text(stored)}, as in meta.properties", texts)

    for registration in await registrations(broker):
        check(registration)
    async with broker.if_possible():
        await broker.restart(log_dirs=",".join(str(broker.new_directory()) for _ in range(DIRECTORIES)))
    for sent in broker.requests.sent("BrokerRegistration"):
        check(sent.message)


@GROUP.case(
    "B-REG-06",
    Level.MUST,
    "the broker retries its registration after NOT_CONTROLLER, with the same IncarnationId",
    rule="A broker must retry its registration after NOT_CONTROLLER, with the same IncarnationId, and at the new "
    "leader if the quorum has elected another voter.",
    source="NodeToControllerRequestThread.handleResponse",
    mutant=gives_up("BrokerRegistration", "NOT_CONTROLLER"),
    symptom="expected BrokerRegistration",
)
async def not_controller(broker: Broker) -> None:
    first = await broker.registering()
    await broker.retried("BrokerRegistration", RETRIES, error="NOT_CONTROLLER")
    for again in broker.requests.sent("BrokerRegistration"):
        expect(again.message, incarnation_id=first.message.incarnation_id)
    # An attached broker is not restarted for this.
    if broker.settings.process.sees_end and (moved := await registration_at_next_leader(broker)):
        expect(moved.message, incarnation_id=broker.incarnations[-1].message.incarnation_id)


@GROUP.case(
    "B-REG-07",
    Level.SHOULD,
    "the broker retries its registration after transient errors",
    rule="A broker should retry its registration after REQUEST_TIMED_OUT, UNKNOWN_SERVER_ERROR and other transient "
    "errors.",
    source="BrokerLifecycleManager.scheduleNextCommunicationAfterFailure",
    mutant=gives_up("BrokerRegistration", "UNKNOWN_SERVER_ERROR"),
    symptom="expected BrokerRegistration",
)
async def other_errors(broker: Broker) -> None:
    await broker.registering()
    for error in ("REQUEST_TIMED_OUT", "UNKNOWN_SERVER_ERROR"):
        rejected = await broker.fired(broker.on("BrokerRegistration", error=error))
        await broker.next("BrokerRegistration", rejected)


@GROUP.case(
    "B-REG-09",
    Level.MUST,
    "heartbeats have all 64 bits of the assigned BrokerEpoch",
    rule="A broker must keep the BrokerEpoch of the registration response as a 64-bit number, and send it unchanged in "
    "its heartbeats.",
    source="BrokerLifecycleManager.sendBrokerHeartbeat",
    mutant=on("BrokerHeartbeat", change_request={"broker_epoch": 0}),
    symptom="brokerEpoch",
)
async def long_epoch(broker: Broker) -> None:
    assigned: list[int] = []

    def change(_: Request, response: BrokerRegistrationResponseData) -> None:
        assigned.append(response.broker_epoch)
        response.broker_epoch = EPOCH

    def restore(request: Request) -> None:
        request.message.broker_epoch, request.message.want_shut_down = assigned[-1], False

    await broker.registering()
    broker.on("BrokerHeartbeat", change_request=restore, times=None)
    broker.on("BrokerRegistration", change=change, times=None)
    expect((await broker.next("BrokerHeartbeat")).message, broker_epoch=EPOCH)
    async with broker.if_possible():
        await broker.next("BrokerHeartbeat", want_fence=False)
        await broker.serving()
        await broker.retried("BrokerHeartbeat", error="NOT_CONTROLLER")
        await broker.stop()
        await broker.next("BrokerHeartbeat", want_shut_down=True)
    for heartbeat in broker.requests.sent("BrokerHeartbeat"):
        expect(heartbeat.message, broker_epoch=EPOCH)
    await broker.kill()  # The controller has registered another epoch.


@GROUP.case(
    "B-REG-08",
    Level.KAFKA,
    "the broker exits after initial.broker.registration.timeout.ms without a registration",
    rule="Kafka's broker exits when no registration has been accepted within initial.broker.registration.timeout.ms.",
    source="BrokerLifecycleManagerTest.testRegistrationTimeout",
    mutant=on("BrokerRegistration", change={"error_code": "NONE"}),
    symptom="expected an exit",
)
async def never_registered(broker: Broker) -> None:
    if not broker.settings.process.sees_end:
        raise SkippedError("the exit of the broker cannot be observed with --attach")
    key, timeout_s = SHORT_REGISTRATION_TIMEOUT.key, broker.settings.timeout_s
    await broker.restart(**{key: round((SHORT_REGISTRATION_TIMEOUT.kraft or 0) * timeout_s / RESPONSE_TIMEOUT_S)})
    broker.on("BrokerRegistration", error="INCONSISTENT_CLUSTER_ID", times=None)
    with broker.depending_on(key):
        await broker.exits(timeout_s)


@GROUP.case(
    "B-REG-04",
    Level.MUST,
    "the broker has a new IncarnationId after each restart",
    rule="A broker must choose a new IncarnationId each time its process starts.",
    source="BrokerLifecycleManager.incarnationId",
    mutant=on("BrokerRegistration", change_request={"incarnation_id": "AAAAAAAAAAAAAAAAAAAAAQ"}),
    symptom="incarnationId",
)
async def incarnations(broker: Broker) -> None:
    async with broker.if_possible():
        await broker.shut_down()
    await broker.restart()
    if len(broker.incarnations) == 2:  # No earlier case has killed the broker.
        await broker.restart()
    _expect_new_incarnation_ids(broker)


@GROUP.case(
    "B-REG-05",
    Level.MUST,
    "the broker retries after DUPLICATE_BROKER_REGISTRATION until it is registered",
    rule="A broker must keep retrying its registration after DUPLICATE_BROKER_REGISTRATION, which it gets until the "
    "session of its previous incarnation has expired.",
    source="BrokerLifecycleManager.BrokerRegistrationResponseEvent; KIP-631",
    mutant=gives_up("BrokerRegistration", "DUPLICATE_BROKER_REGISTRATION"),
    symptom="BrokerRegistration request 2 of 3",
)
async def duplicate(broker: Broker) -> None:
    await broker.registering()
    rule = broker.on("BrokerRegistration", error="DUPLICATE_BROKER_REGISTRATION", times=None)
    await broker.fired(rule, 3)
    await trio.sleep(SESSION_QUIET_PERIODS * broker.settings.quiet_s)
    rule.remove()
    await broker.registered_but_fenced()
