"""C-MIG: the migration from ZooKeeper (KIP-866).

A cluster migrates only once, so all cases check one migration. Its cluster has a topic and three ZooKeeper-mode
brokers, which register one after the other.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeAlias

import trio

from pykraft.broker.broker import SimulatedBroker, SimulatedBrokerError
from pykraft.common.address import HostPort
from pykraft.common.polling import async_poll
from pykraft.conformance.case import (
    Case,
    FailedError,
    Group,
    Level,
    Option,
    SkippedError,
    expect,
    on,
    only,
    require,
)
from pykraft.conformance.controller.observation import Failures, Observation
from pykraft.conformance.controller.target import BROKER_IDS, Controller
from pykraft.conformance.controller.topics import create, topic
from pykraft.image.metadata_version import FEATURE_NAME
from pykraft.migration.propagator import EPOCH_DURING_DELETE
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.broker_registration_request import Feature, Listener
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.stop_replica_request import StopReplicaRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.transport import FrameError
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import CONTROLLER_EPOCH, cluster_znodes
from pykraft.zookeeper.ops import get_data, require_applied
from pykraft.zookeeper.port import Create, ZooKeeperPort

GROUP: Final = Group[Controller]("C-MIG", "migration from ZooKeeper")

BROKERS: Final = 3
STEP_TIMEOUT_FACTOR: Final = 4
"""The timeout of a migration step, as a multiple of the response timeout."""
QUIET_PERIODS: Final = 5
TOPICS: Final = 3
SENT_TO_BROKERS: Final = ("UpdateMetadata", "LeaderAndIsr", "StopReplica")


class StuckError(FailedError):
    """A step has timed out, so the migration cannot continue."""


class MigrationRun:
    """A ZooKeeper-mode cluster, and the requests that its brokers receive from the migrating controller."""

    def __init__(self, controller: Controller, zookeeper: ZooKeeperPort, nursery: trio.Nursery) -> None:
        self.controller = controller
        self.topic = controller.topic_name()
        self.brokers: list[SimulatedBroker] = []
        self.received: dict[int, list[Any]] = {}
        """The requests to each broker, oldest first."""
        self._zookeeper = zookeeper
        self._nursery = nursery

    async def fill(self) -> None:
        """Write the znodes of a ZooKeeper-mode cluster."""
        ids = [self.controller.random.choice(BROKER_IDS) for _ in range(BROKERS)]
        cluster_id = await self.controller.cluster_id()
        for broker_id in ids:
            received = self.received[broker_id] = []
            handlers: dict[str, Any] = dict.fromkeys(SENT_TO_BROKERS, partial(_keep, received))
            broker = SimulatedBroker(
                broker_id,
                cluster_id,
                HostPort.parse(self.controller.address),
                release=str(self.controller.release),
                kind="zookeeper",
                fetches=False,
                answers=handlers,
            )
            self.brokers.append(broker)
        znodes = cluster_znodes(cluster_id, ids, {self.topic: 1})
        ops = [Create(path, data) for path, data in znodes.items() if await get_data(self._zookeeper, path) is None]
        require_applied("filling ZooKeeper", ops, await self._zookeeper.multi(ops))

    async def start(self, *brokers: SimulatedBroker) -> None:
        """Start brokers with the migration enabled. Raises StuckError unless they can register."""

        async def serve(broker: SimulatedBroker) -> None:
            with suppress(SimulatedBrokerError):  # The broker has counted the errors, which the check below reports.
                await broker.serve()

        for broker in brokers:
            self._nursery.start_soon(serve, broker)

        async def rejected() -> object:
            return [f"{broker.broker_id}: {dict(broker.refusals)}" for broker in brokers if broker.epoch < 0]

        await self.until(rejected, lambda found: not found, f"{len(brokers)} registered brokers")

    async def until(
        self, probe: Callable[[], Awaitable[object]], accepts: Callable[[Any], object], wanted: object
    ) -> None:
        """Poll `probe` until `accepts` is true for its result. Raises StuckError with the last result."""
        timeout_s = self.controller.settings.timeout_s
        found = await async_poll(probe, timeout_s * STEP_TIMEOUT_FACTOR, until=accepts, interval_s=timeout_s / 100)
        if not accepts(found):
            raise StuckError(wanted, found, "migration", cause=f"the migration does not get to {wanted}")

    async def znode(self, path: str) -> Any:
        """Return the JSON of a znode, or None when the znode does not exist."""
        found = await get_data(self._zookeeper, path)
        return None if found is None or found.data is None else json.loads(found.data)


def _keep(received: list[Message], request: Any, usual: Any) -> Any:
    received.append(request)
    return usual


Step: TypeAlias = Callable[[MigrationRun], Awaitable[None]]
STEPS: Final[list[tuple[Case[Controller], Step]]] = []


async def migrate(controller: Controller) -> Failures:
    """Run all steps that apply to the release. Only a StuckError ends the migration early."""
    assert controller.settings.zookeeper is not None, "the case needs --zookeeper"
    if controller.release.advertises_migration_readiness and not controller.is_migrating:
        raise SkippedError("this controller runs without zookeeper.metadata.migration.enable")
    failures: dict[str, FailedError | SkippedError | None] = {}
    end: FailedError | None = None
    async with controller.settings.zookeeper() as zookeeper, trio.open_nursery() as nursery:
        migration = MigrationRun(controller, zookeeper, nursery)
        for case, run_step in STEPS:
            failures[case.id] = end
            try:
                if end is None and case.applies_to(controller.release):
                    controller.require_apis(case)
                    await run_step(migration)
            except (FailedError, SkippedError) as failure:
                failures[case.id] = failure
                end = failure if isinstance(failure, StuckError) else None
        nursery.cancel_scope.cancel()
    return failures


MIGRATION: Final = Observation(migrate, only_once=True)


def step(case_id: str, level: Level, title: str, **options: Any) -> Callable[[Step], Step]:
    """Add the decorated function as a case, and as the next step of the migration."""

    def add(run_step: Step) -> Step:
        async def check(controller: Controller) -> None:
            await MIGRATION.check(controller, case_id)

        GROUP.case(case_id, level, title, until="3.9", needs=Option.ZOOKEEPER, **options)(check)
        STEPS.append((GROUP.cases[-1], run_step))
        return run_step

    return add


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
    "C-MIG-06", Level.MUST, "the controller claims /controller only after all ZooKeeper-mode brokers have registered",
    rule="A migrating controller must leave the znode /controller alone until all ZooKeeper-mode brokers have "
    "registered. Then it must claim /controller, increase /controller_epoch by one, and record its log offset in "
    "/migration.",
    apis="BrokerRegistration v1+, BrokerHeartbeat, Fetch v13+",
    source="KRaftMigrationDriver.areZkBrokersReadyForMigration; "
    "KafkaZkClient.tryRegisterKRaftControllerAsActiveController",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=True, nth=4, error="BROKER_ID_NOT_REGISTERED"),
)  # fmt: skip
async def takes_over(migration: MigrationRun) -> None:
    """Register the last broker."""
    await trio.sleep(migration.controller.settings.quiet_s * QUIET_PERIODS)
    found = await migration.znode(paths.CONTROLLER)
    require(found["kraftControllerEpoch"] == -1, paths.CONTROLLER, "no claim while a broker is unregistered", found)
    await migration.start(migration.brokers[0])
    leader_id = migration.controller.quorum.leader_id
    await migration.until(
        partial(migration.znode, paths.CONTROLLER),
        lambda found: found and found["brokerid"] == leader_id and found["kraftControllerEpoch"] > 0,
        f"{paths.CONTROLLER} of node {leader_id} with a kraftControllerEpoch",
    )
    epoch = await migration.znode(paths.CONTROLLER_EPOCH)
    require(epoch == CONTROLLER_EPOCH + 1, paths.CONTROLLER_EPOCH, CONTROLLER_EPOCH + 1, epoch)
    await migration.until(
        partial(migration.znode, paths.MIGRATION),
        lambda found: found and found["kraft_metadata_offset"] > 0,
        f"{paths.MIGRATION} with a kraft_metadata_offset above 0",
    )


@step(
    "C-MIG-07", Level.MUST, "each broker gets an UpdateMetadata with the migrated topics before any LeaderAndIsr",
    rule="The first request of a migrating controller to each ZooKeeper-mode broker must be an UpdateMetadata with "
    "IsKRaftController and the migrated topics, and a LeaderAndIsr must follow.",
    apis="BrokerRegistration v1+, BrokerHeartbeat, Fetch v13+",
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
    apis="BrokerRegistration v1+, BrokerHeartbeat, Fetch v13+",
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
    "C-MIG-10", Level.MUST, "a broker that rejects UpdateMetadata or disconnects does not block the other brokers",
    rule="When one ZooKeeper-mode broker rejects a request or closes the connection, a migrating controller must keep "
    "updating the other brokers, and reconnect to that broker.",
    apis="BrokerRegistration v1+, BrokerHeartbeat, CreateTopics, Fetch v13+",
    source="RequestSendThread.doWork",
    mutant=on("UpdateMetadata", change_request={"topic_states": []}),
)  # fmt: skip
async def faulty_broker(migration: MigrationRun) -> None:
    """Create topics while one broker rejects a request and closes the connection at the next."""
    controller, faulty = migration.controller, migration.brokers[0]
    usual, faults = faulty.answers["UpdateMetadata"], ["reject", "close"]

    def faulty_handler(request: Any, response: Any) -> Any:
        fault = faults.pop(0) if faults else None
        if fault == "close":
            raise FrameError("the broker closes the connection")
        response.error_code = ErrorCode.STALE_BROKER_EPOCH if fault else ErrorCode.NONE
        return usual(request, response)

    faulty.answers["UpdateMetadata"] = faulty_handler
    names = [controller.topic_name() for _ in range(TOPICS)]
    for name in names:
        expect((await create(controller, topic(name)))[name], error_code=ErrorCode.NONE)

    async def unknown() -> object:
        wanted = {broker.broker_id: names[-1:] if broker is faulty else names for broker in migration.brokers}
        known = {broker.broker_id: {name for name, _ in broker.leaders} for broker in migration.brokers}
        return {broker_id: missing for broker_id in wanted if (missing := set(wanted[broker_id]) - known[broker_id])}

    await migration.until(unknown, lambda found: not found, "no broker that lacks a new topic")


@step(
    "C-MIG-09", Level.MUST, "deleting a topic sends StopReplica with DeletePartition to its replicas",
    rule="When a topic is deleted during a migration, the controller must send each replica a StopReplica with "
    "DeletePartition and LeaderEpoch -2.",
    apis="BrokerRegistration v1+, BrokerHeartbeat, DeleteTopics v6+, Fetch v13+",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta",
    mutant=on("StopReplica", change_request={"topic_states": {"partition_states": {"delete_partition": False}}}),
)  # fmt: skip
async def deletes(migration: MigrationRun) -> None:
    """Delete the topic."""
    request = DeleteTopicsRequestData([DeleteTopicState(name=migration.topic)], timeout_ms=5000)

    async def delete() -> object:
        return only((await migration.controller.send(request)).responses).error_code

    await migration.until(delete, lambda code: code == ErrorCode.NONE, "error code 0 from DeleteTopics")

    async def stopped() -> object:
        return [
            (state.delete_partition, state.leader_epoch)
            for received in migration.received.values()
            for request in received
            if isinstance(request, StopReplicaRequestData)
            for each in request.topic_states
            for state in each.partition_states
        ]

    wanted = [(True, EPOCH_DURING_DELETE)] * BROKERS
    await migration.until(
        stopped, lambda found: found == wanted, f"StopReplica with (DeletePartition, LeaderEpoch) {wanted}"
    )
