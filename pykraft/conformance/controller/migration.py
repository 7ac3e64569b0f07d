"""C-MIG: the migration from ZooKeeper (KIP-866).

A cluster migrates once. So one migration is judged for all cases: of three brokers in ZooKeeper mode with a topic, of
which ZooKeeper knows and which register one after the other.
"""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final, TypeAlias

import trio

from pykraft.conformance.case import Case, FailedError, Group, Level, Option, SkippedError, expect, on, only, require
from pykraft.conformance.controller.observation import Failures, Observation
from pykraft.conformance.controller.target import BROKER_IDS, Controller
from pykraft.conformance.controller.topics import create, topic
from pykraft.fakes.broker.broker import Answer, SimulatedBroker, SimulatedBrokerError
from pykraft.image.metadata_version import FEATURE_NAME
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.broker_registration_request import Feature, Listener
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.stop_replica_request import StopReplicaRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.transport import FrameError
from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import get_data, require_applied
from pykraft.zookeeper.port import Create, ZooKeeperPort

GROUP: Final = Group[Controller]("C-MIG", "migration from ZooKeeper")

BROKERS: Final = 3
CONTROLLER_EPOCH: Final = 4
"""Of the controller in ZooKeeper mode that has led so far."""
DELETED: Final = -2
"""The leader, or its epoch, of a partition that is being deleted. Source: LeaderAndIsr.scala."""
PATIENCE: Final = 4
"""The steps of a migration may take so many times as long as an answer."""
SILENCES: Final = 5
TOPICS: Final = 3
SENT_TO_BROKERS: Final = ("UpdateMetadata", "LeaderAndIsr", "StopReplica")


class StuckError(FailedError):
    """What must come does not, so that the migration does not go on."""


class Migration:
    """A cluster in ZooKeeper mode, and what its brokers receive from the controller that migrates it."""

    def __init__(self, controller: Controller, zookeeper: ZooKeeperPort, nursery: trio.Nursery) -> None:
        self.controller = controller
        self.topic = controller.topic_name()
        self.brokers: list[SimulatedBroker] = []
        self.received: dict[int, list[Any]] = {}
        """The requests to each broker, oldest first."""
        self._zookeeper = zookeeper
        self._nursery = nursery

    async def fill(self) -> None:
        """Write what brokers and a controller in ZooKeeper mode leave there."""
        ids = [self.controller.random.choice(BROKER_IDS) for _ in range(BROKERS)]
        host, _, port = self.controller.address.rpartition(":")
        cluster_id = await self.controller.cluster_id()
        for broker_id in ids:
            received = self.received[broker_id] = []
            answers: dict[str, Answer] = dict.fromkeys(SENT_TO_BROKERS, partial(_keep, received))
            broker = SimulatedBroker(
                broker_id,
                cluster_id,
                (host, int(port)),
                release=str(self.controller.release),
                kind="zookeeper",
                fetches=False,
                answers=answers,
            )
            self.brokers.append(broker)
        leader = {"version": 2, "brokerid": ids[0], "timestamp": "1", "kraftControllerEpoch": -1}
        topic_id = uuid_to_text(random_uuid(self.controller.random))
        state = {"version": 1, "leader": ids[0], "leader_epoch": 1, "controller_epoch": CONTROLLER_EPOCH, "isr": ids}
        znodes: dict[str, object] = {
            "/cluster": None,
            "/cluster/id": {"version": "1", "id": cluster_id},
            "/config": None,
            **{f"/config/{kind}": None for kind in ("topics", "brokers", "clients", "users", "ips", "changes")},
            "/admin": None,
            "/admin/delete_topics": None,
            "/isr_change_notification": None,
            paths.CONTROLLER_EPOCH: CONTROLLER_EPOCH,
            paths.CONTROLLER: leader,
            "/brokers": None,
            paths.BROKER_IDS: None,
            **{f"{paths.BROKER_IDS}/{broker_id}": {} for broker_id in ids},
            paths.BROKER_TOPICS: None,
            paths.topic(self.topic): {"version": 3, "topic_id": topic_id, "partitions": {"0": ids}},
            f"{paths.topic(self.topic)}/partitions": None,
            paths.topic_partition(self.topic, 0): None,
            paths.topic_partition_state(self.topic, 0): state,
        }
        ops = [
            Create(path, None if value is None else json.dumps(value).encode())
            for path, value in znodes.items()
            if await get_data(self._zookeeper, path) is None
        ]
        require_applied("filling ZooKeeper", ops, await self._zookeeper.multi(ops))

    async def start(self, *brokers: SimulatedBroker) -> None:
        """Restart brokers for the migration. Raises StuckError unless they can register."""

        async def serve(broker: SimulatedBroker) -> None:
            with suppress(SimulatedBrokerError):  # `refusals` say why it cannot go on.
                await broker.serve()

        for broker in brokers:
            self._nursery.start_soon(serve, broker)

        async def refused() -> object:
            return [f"{broker.broker_id}: {dict(broker.refusals)}" for broker in brokers if broker.epoch < 0]

        await self.until(refused, lambda found: not found, f"{len(brokers)} brokers that are registered")

    async def until(
        self, look: Callable[[], Awaitable[object]], is_right: Callable[[Any], object], wanted: object
    ) -> None:
        """Wait for something. Raises StuckError with what there was at last."""
        found: object = None
        with trio.move_on_after(self.controller.settings.patience_s * PATIENCE):
            while True:
                found = await look()
                if is_right(found):
                    return
                await trio.sleep(self.controller.settings.patience_s / 100)
        raise StuckError(wanted, found)

    async def znode(self, path: str) -> Any:
        """What ZooKeeper has there, None when there is no such znode."""
        found = await get_data(self._zookeeper, path)
        return None if found is None or found.data is None else json.loads(found.data)


def _keep(received: list[Message], request: Any, usual: Any) -> Any:
    received.append(request)
    return usual


Step: TypeAlias = Callable[[Migration], Awaitable[None]]
STEPS: Final[list[tuple[Case[Controller], Step]]] = []


async def migrate(controller: Controller) -> Failures:
    """Take all steps of this release. One that fails does not end the migration, unless it is stuck there."""
    assert controller.settings.zookeeper is not None, "the option gives it"
    if controller.release.advertises_migration_readiness and not controller.is_migrating:
        raise SkippedError("this controller runs without zookeeper.metadata.migration.enable")
    failures: dict[str, FailedError | None] = {}
    end: FailedError | None = None
    async with controller.settings.zookeeper() as zookeeper, trio.open_nursery() as nursery:
        migration = Migration(controller, zookeeper, nursery)
        for case, take in STEPS:
            failures[case.id] = end
            try:
                if end is None and case.applies_to(controller.release):
                    await take(migration)
            except FailedError as failure:
                failures[case.id] = failure
                end = failure if isinstance(failure, StuckError) else None
        nursery.cancel_scope.cancel()
    return failures


MIGRATION: Final = Observation(migrate, only_once=True)


def step(case_id: str, level: Level, title: str, **words: Any) -> Callable[[Step], Step]:
    """Add the function below as a case, and as the next step of the migration."""

    def add(take: Step) -> Step:
        async def judge(controller: Controller) -> None:
            await MIGRATION.judge(controller, case_id)

        GROUP.case(case_id, level, title, until="3.9", needs=Option.ZOOKEEPER, **words)(judge)
        STEPS.append((GROUP.cases[-1], take))
        return take

    return add


@step(
    "C-MIG-03", Level.MUST, "a broker in KRaft mode has to wait until the metadata is copied",
    source="ClusterControlManager.registerBroker; KAFKA-14805",
    since="3.5", mutant=on("BrokerRegistration", is_migrating_zk_broker=False, change={"error_code": "NONE"}),
)  # fmt: skip
async def before_a_broker(migration: Migration) -> None:
    """A broker in KRaft mode registers."""
    broker = await migration.controller.broker()
    expect(await broker.register(), error_code=ErrorCode.BROKER_ID_NOT_REGISTERED)


@step(
    "C-MIG-04", Level.MUST, "nobody creates a topic before the metadata is copied",
    source="BrokerRegistrationRequestTest.testNoMetadataChangesInPreMigrationMode",
    since="3.5", mutant=on("CreateTopics", change={"topics": {"error_code": "NONE"}}),
)  # fmt: skip
async def before_a_topic(migration: Migration) -> None:
    """Somebody creates a topic."""
    name = migration.controller.topic_name()
    expect((await create(migration.controller, topic(name)))[name], error_code=ErrorCode.NOT_CONTROLLER)


@step(
    "C-MIG-02", Level.KAFKA, "a broker without the inter-broker listener of the controller is refused",
    source="ClusterControlManager.registerBroker; KAFKA-16468",
    since="3.9", mutant=on("BrokerRegistration", is_migrating_zk_broker=True, change={"error_code": "NONE"}),
)  # fmt: skip
async def without_listener(migration: Migration) -> None:
    """A broker in ZooKeeper mode registers without the listener that the controller connects to."""
    controller = migration.controller
    await controller.log.read()
    level = int(controller.log.image.metadata_version)
    answer = await (await controller.broker()).register(
        is_migrating_zk_broker=True,
        features=[Feature(FEATURE_NAME, level, level)],
        listeners=[Listener("ANOTHER", "127.0.0.1", 9)],
    )
    expect(answer, error_code=ErrorCode.INVALID_REGISTRATION)


@step(
    "C-MIG-01", Level.MUST, "brokers in ZooKeeper mode can register",
    source="BrokerRegistrationRequestTest.testRegisterZkWithKRaftMigrationEnabled",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=True, error="BROKER_ID_NOT_REGISTERED"),
)  # fmt: skip
async def registers(migration: Migration) -> None:
    """All brokers but one register."""
    await migration.fill()
    await migration.start(*migration.brokers[1:])


@step(
    "C-MIG-06", Level.MUST, "the controller takes over when all brokers of ZooKeeper have registered, not before",
    source="KRaftMigrationDriver; KafkaZkClient.tryRegisterKRaftControllerAsActiveController",
    mutant=on("BrokerRegistration", is_migrating_zk_broker=True, nth=4, error="BROKER_ID_NOT_REGISTERED"),
)  # fmt: skip
async def takes_over(migration: Migration) -> None:
    """The last broker registers."""
    await trio.sleep(migration.controller.settings.silence_s * SILENCES)
    found = await migration.znode(paths.CONTROLLER)
    require(found["kraftControllerEpoch"] == -1, "the controller in ZooKeeper mode, as one broker is missing", found)
    await migration.start(migration.brokers[0])
    leader_id = migration.controller.quorum.leader_id
    await migration.until(
        partial(migration.znode, paths.CONTROLLER),
        lambda found: found and found["brokerid"] == leader_id and found["kraftControllerEpoch"] > 0,
        f"{paths.CONTROLLER} of node {leader_id} with a kraftControllerEpoch",
    )
    epoch = await migration.znode(paths.CONTROLLER_EPOCH)
    require(epoch == CONTROLLER_EPOCH + 1, f"{paths.CONTROLLER_EPOCH} {CONTROLLER_EPOCH + 1}", epoch)
    await migration.until(
        partial(migration.znode, paths.MIGRATION),
        lambda found: found and found["kraft_metadata_offset"] > 0,
        f"{paths.MIGRATION} with the offset of what was copied",
    )


@step(
    "C-MIG-07", Level.MUST, "a broker is sent all metadata before it leads or follows",
    source="KAFKA-14656",
    mutant=on("UpdateMetadata", change_request={"is_kraft_controller": False}),
)  # fmt: skip
async def informs(migration: Migration) -> None:
    """Each broker is sent what there is."""

    async def partitions() -> object:
        return [list(broker.partitions) for broker in migration.brokers]

    await migration.until(partitions, all, "a LeaderAndIsr of the topic to every broker")
    for received in migration.received.values():
        first = received[0]
        require(isinstance(first, UpdateMetadataRequestData), "UpdateMetadata before all else", type(first).__name__)
        expect(first, is_kraft_controller=True, controller_id=migration.controller.quorum.leader_id)
        names = [each.topic_name for each in first.topic_states]
        require(migration.topic in names, f"topic {migration.topic} in it", names)


@step(
    "C-MIG-08", Level.MUST, "requests to brokers have the next controller epoch",
    source="MigrationPropagator",
    mutant=on("UpdateMetadata", change_request={"controller_epoch": CONTROLLER_EPOCH}),
)  # fmt: skip
async def names_epochs(migration: Migration) -> None:
    """What brokers go by, to refuse the requests of earlier controllers."""
    require(all(migration.received.values()), "requests to every broker", "none")
    for broker in migration.brokers:
        for request in migration.received[broker.broker_id]:
            expect(request, controller_epoch=CONTROLLER_EPOCH + 1)
            require(
                request.broker_epoch in (-1, broker.epoch), f"broker epoch {broker.epoch} or -1", request.broker_epoch
            )


@step(
    "C-MIG-10", Level.MUST, "a broker that refuses a request or closes the connection keeps no other waiting",
    source="ControllerChannelManager (RequestSendThread)",
    mutant=on("UpdateMetadata", change_request={"topic_states": []}),
)  # fmt: skip
async def goes_on(migration: Migration) -> None:
    """One broker refuses a request, and closes the connection at the next, while topics are created."""
    controller, faulty = migration.controller, migration.brokers[0]
    usual, troubles = faulty.answers["UpdateMetadata"], ["refuse", "close"]

    def answer(request: Any, response: Any) -> Any:
        trouble = troubles.pop(0) if troubles else None
        if trouble == "close":
            raise FrameError("the broker closes the connection")
        response.error_code = ErrorCode.STALE_BROKER_EPOCH if trouble else ErrorCode.NONE
        return usual(request, response)

    faulty.answers["UpdateMetadata"] = answer
    names = [controller.topic_name() for _ in range(TOPICS)]
    for name in names:
        expect((await create(controller, topic(name)))[name], error_code=ErrorCode.NONE)

    async def unknown() -> object:
        wanted = {broker.broker_id: names[-1:] if broker is faulty else names for broker in migration.brokers}
        known = {broker.broker_id: {name for name, _ in broker.leaders} for broker in migration.brokers}
        return {broker_id: missing for broker_id in wanted if (missing := set(wanted[broker_id]) - known[broker_id])}

    await migration.until(unknown, lambda found: not found, "all brokers are sent the topics")


@step(
    "C-MIG-09", Level.MUST, "brokers delete the replicas of a topic that is deleted",
    source="MigrationPropagator",
    mutant=on("StopReplica", change_request={"topic_states": {"partition_states": {"delete_partition": False}}}),
)  # fmt: skip
async def deletes(migration: Migration) -> None:
    """Somebody deletes the topic."""
    request = DeleteTopicsRequestData([DeleteTopicState(name=migration.topic)], timeout_ms=5000)

    async def delete() -> object:
        return only((await migration.controller.ask(request)).responses).error_code

    await migration.until(delete, lambda code: code == ErrorCode.NONE, "the topic is deleted")

    async def stopped() -> object:
        return [
            (state.delete_partition, state.leader_epoch)
            for received in migration.received.values()
            for request in received
            if isinstance(request, StopReplicaRequestData)
            for each in request.topic_states
            for state in each.partition_states
        ]

    wanted = [(True, DELETED)] * BROKERS
    await migration.until(stopped, lambda found: found == wanted, f"StopReplica with deletions: {wanted}")
