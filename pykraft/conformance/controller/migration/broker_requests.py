"""Checks that ZooKeeper-mode brokers learn of each change from UpdateMetadata, LeaderAndIsr and StopReplica."""

from collections.abc import Awaitable, Iterable
from functools import partial
from itertools import product
from operator import lt
from typing import Any, Final

import trio
from msgspec.structs import replace

from pykraft.broker.broker import SimulatedBroker
from pykraft.common.ports import open_listeners
from pykraft.conformance.case import (
    FailedError,
    Level,
    Mutant,
    SkippedError,
    defect,
    expect,
    if_possible,
    labelled,
    omit,
    on,
    require,
    setting_up,
)
from pykraft.conformance.controller.migration.broker_view import (
    EPOCH_DURING_DELETE,
    FULL,
    LEADER_DURING_DELETE,
    BrokerView,
)
from pykraft.conformance.controller.migration.mirror import Mirror
from pykraft.conformance.controller.migration.run import HOSTS, MigrationRun
from pykraft.conformance.controller.migration.seeds import usual_topic
from pykraft.conformance.controller.migration.steps import again, step
from pykraft.conformance.controller.migration.takeover import names_epochs
from pykraft.conformance.controller.partitions import Election, Partition, TopicPartition
from pykraft.conformance.controller.situations import States, expect_fencing_in_log, unregister
from pykraft.conformance.controller.target import assigned_topic
from pykraft.conformance.controller.topics import add_partitions, create
from pykraft.core.controller.releases import Release
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrRequestData
from pykraft.protocol.messages.stop_replica_request import StopReplicaRequestData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataRequestData
from pykraft.protocol.uuids import random_uuid
from pykraft.toolkit.migration.comparison.znode_check.facts import SENT_PARTITIONS, Aspect
from pykraft.transport import FrameError

ADDS_PARTITIONS_SINCE: Final = Release(3, 5)
"""The first Kafka release that writes added partitions to ZooKeeper.

Kafka 3.4 cannot, and then drops each change that touches such a partition (KAFKA-15149).
"""
DELETES_TOPICS_SINCE: Final = Release(3, 5)
"""The first Kafka release that removes a deleted topic from ZooKeeper during dual write."""


async def expect_sent(
    migration: MigrationRun, broker_ids: Iterable[int], kind: type, place: TopicPartition, **wanted: object
) -> None:
    """Wait until each broker's latest request of a kind for a partition has these fields. Raises FailedError."""

    async def latest(view: BrokerView) -> object:
        state = view.last_state(kind, place.topic, place.partition)
        if state is None:
            return "no request"
        found = {field: getattr(state, field) for field in wanted}
        return {field: sorted(value) if field == "isr" else value for field, value in found.items()}

    for broker_id in broker_ids:
        if broker_id in migration.views:
            field = f"{place} in {kind.__name__.removesuffix('Data')} to broker {broker_id}"
            await migration.becomes(field, partial(latest, migration.views[broker_id]), wanted)


def _with_partitions(api: str, **fields: object) -> Mutant:
    return on(api, change_request={"topic_states": {"partition_states": fields}})


async def _announces(migration: MigrationRun, *brokers: SimulatedBroker) -> str:
    """Create a topic, and return its name once these brokers have got it in UpdateMetadata. Raises FailedError."""
    name = await migration.controller.topic((await migration.replicas())[:HOSTS])

    async def uninformed() -> list[int]:
        return [
            broker.broker_id
            for broker in brokers
            if migration.views[broker.broker_id].last_state(UpdateMetadataRequestData, name, 0) is None
        ]

    await migration.becomes("brokers that lack a new topic", uninformed, [])
    return name


async def _survives(
    migration: MigrationRun, faulty: SimulatedBroker, api: str, error: ErrorCode | None, times: int
) -> None:
    """Check that a faulty broker does not block updates to the others, and gets updates again once it recovers.

    The faulty broker rejects `api` requests with `error`, or closes the connection if `error` is None.
    """
    usual, failed = faulty.answers[api], []

    def fail(request: Any, response: Any) -> Any:
        failed.append(usual(request, response))
        if error is None:
            raise FrameError("the broker closes the connection")
        return replace(response, error_code=error)

    async def failures() -> int:
        return len(failed)

    others = [broker for broker in migration.brokers[:HOSTS] if broker is not faulty]
    faulty.answers[api] = fail
    try:
        for count in range(times):
            name = await _announces(migration, *others)
            if api == "StopReplica":
                await migration.delete(name)
            await migration.poll(failures, partial(lt, count))
        await _announces(migration, *others)
    finally:
        faulty.answers[api] = usual
    await _announces(migration, faulty, *others)


@step(
    "C-MIG-10",
    Level.MUST,
    "a broker that rejects UpdateMetadata or disconnects does not block the other brokers",
    rule="When one ZooKeeper-mode broker rejects a request or closes the connection, a migrating controller must keep "
    "updating the other brokers, and reconnect to that broker.",
    sends="CreateTopics",
    source="RequestSendThread.doWork",
    mutant=on("UpdateMetadata", change_request={"topic_states": []}),
)
async def faulty_broker(migration: MigrationRun) -> None:
    first, second, third = sorted(migration.brokers[:HOSTS], key=lambda broker: broker.broker_id)
    await _survives(migration, first, "UpdateMetadata", ErrorCode.STALE_BROKER_EPOCH, 1)
    await _survives(migration, first, "UpdateMetadata", None, 4)
    await _survives(migration, second, "LeaderAndIsr", ErrorCode.STALE_CONTROLLER_EPOCH, 1)
    await _survives(migration, first, "LeaderAndIsr", None, 1)
    if migration.controller.offers(ApiKey.DELETE_TOPICS):
        await _survives(migration, third, "StopReplica", ErrorCode.UNKNOWN_SERVER_ERROR, 1)


async def _deleted_partitions(migration: MigrationRun, copied: str) -> States:
    """Delete a migrated topic, and then new topics that are being reassigned. Return their partitions' last states."""
    deletions, states = [[copied]], States()
    with if_possible("new topics"):
        a, b, c, *_ = await migration.replicas()
        partition = await migration.partition(a, b)
        deletions.append([name for name, _ in partition.indexes])
        await partition.reassign(b, c)
        await expect_sent(migration, [c.id], LeaderAndIsrRequestData, partition.places[0], adding_replicas=[c.id])
    for names in deletions:
        for name, found in (await migration.controller.image()).topics_by_name.items():
            if name in names:
                states |= {TopicPartition(name, found.id, index): state for index, state in found.partitions.items()}
        await migration.delete(*names)
    return states


@step(
    "C-MIG-09",
    Level.MUST,
    "deleting a topic sends StopReplica with DeletePartition to its replicas",
    rule="When a topic is deleted during a migration, the controller must send each replica a StopReplica with "
    "DeletePartition and LeaderEpoch -2.",
    sends="DeleteTopics v6+",
    seed=lambda migration: usual_topic("stopped", migration.ids),
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta",
    mutant=on("StopReplica", change_request={"topic_states": {"partition_states": {"delete_partition": False}}}),
)
async def deletes(migration: MigrationRun) -> None:
    for place, state in (await _deleted_partitions(migration, "stopped")).items():
        await expect_sent(
            migration,
            state.replicas,
            StopReplicaRequestData,
            place,
            delete_partition=True,
            leader_epoch=EPOCH_DURING_DELETE,
        )


@step(
    "C-MIG-26",
    Level.SHOULD,
    "the LeaderAndIsr after the copy has the type FULL",
    rule="After the copy, each unfenced ZooKeeper-mode broker should get a LeaderAndIsr of the type FULL, from which "
    "it finds its stray replicas.",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataImage; KAFKA-15605",
    since="3.6",
    mutant=on("LeaderAndIsr", change_request={"type": 0}),
)
async def full(migration: MigrationRun) -> None:
    for broker_id in migration.ids[:HOSTS]:
        types = [each.type for each in migration.views[broker_id].requests if isinstance(each, LeaderAndIsrRequestData)]
        require(FULL in types, "LeaderAndIsrRequest.type", FULL, types)


async def create_topics(migration: MigrationRun, mirror: Mirror) -> str:
    """Create topics in several ways, and check with `mirror` that each creation is propagated.

    Returns the name of a topic with three partitions of three replicas.
    """
    controller, (a, b, c, d, _) = migration.controller, await migration.replicas()
    name = controller.topic_name()
    several = (
        assigned_topic(name, [a, b, c], [c, b, a], [b, d, a]),
        assigned_topic(controller.topic_name(), *[[b], [c], [a]] * 4),
    )
    reused = controller.topic_name()
    await mirror.follows(create(controller, assigned_topic(reused, [b, a])))
    await mirror.follows(create(controller, *several))
    if controller.release >= DELETES_TOPICS_SINCE and controller.offers(ApiKey.DELETE_TOPICS):
        with if_possible("a deleted topic"):
            await mirror.follows(migration.delete(reused))
        await mirror.excuse()
        await mirror.follows(create(controller, assigned_topic(reused, [a, c], [c, b])), "a name that is used again")
    for fenced in await migration.kraft_broker(is_fenced=True):
        await mirror.follows(controller.topic([a, fenced, b], [fenced, c, a]), "a fenced replica")
    for other_mode in await migration.kraft_broker():
        await mirror.follows(controller.topics([[other_mode, a], [b, other_mode]], [[other_mode]]), "a KRaft replica")
        await other_mode.heartbeat(want_fence=True)
        await mirror.excuse()
    return name


@step(
    "C-MIG-27",
    Level.MUST,
    "a new topic is sent to its replicas in LeaderAndIsr, and to all in UpdateMetadata",
    rule="The replicas of a new partition must get its topic id and state in a LeaderAndIsr with IsKRaftController, "
    "and all ZooKeeper-mode brokers must get the state in an UpdateMetadata.",
    sends="CreateTopics",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta; KIP-866",
    mutant=_with_partitions("LeaderAndIsr", partition_epoch=9),
)
async def creates(migration: MigrationRun) -> None:
    mirror, (a, b, c, *_) = await Mirror.from_now(migration, *SENT_PARTITIONS), await migration.replicas()
    name = await create_topics(migration, mirror)
    if migration.controller.release >= ADDS_PARTITIONS_SINCE:
        await mirror.follows(add_partitions(migration.controller, name, 5, [c, a, b], [b, c, a]), "added partitions")
    for view in migration.views.values():
        for request in view.requests:
            if isinstance(request, LeaderAndIsrRequestData):
                expect(request, is_kraft_controller=True)


async def elect_leaders(migration: MigrationRun, mirror: Mirror, copied: str) -> None:
    """Change partition leaders by election and by fencing, and check with `mirror` that each change is propagated."""
    (a, b, c, *_), partition = await migration.replicas(), await migration.partition()
    await mirror.excuse()
    await mirror.follows(partition.move_leadership())
    with if_possible("a replica that is out of sync"):
        await partition.alter(b, a)
    await mirror.follows(partition.move_leadership())
    await mirror.follows((await migration.copied(copied)).move_leadership(), "a copied partition")
    for leader in await migration.kraft_broker():
        await migration.controller.topic([leader, a, b], [leader, c, a])
        lone = await migration.partition(leader, b)
        with if_possible("a lone leader"):
            await lone.alter(leader)
        await mirror.excuse()
        for change in leader.fence, leader.unfence, leader.fence:
            await mirror.follows(change(), "a fenced leader")
        if migration.controller.version(ApiKey.ELECT_LEADERS) > 0:
            await mirror.follows(lone.elect(Election.UNCLEAN), "an unclean election")


@step(
    "C-MIG-28",
    Level.MUST,
    "a new leader is sent in LeaderAndIsr and UpdateMetadata",
    rule="After a leader election, the replicas must get the new leader and leader epoch in a LeaderAndIsr, and all "
    "ZooKeeper-mode brokers in an UpdateMetadata.",
    sends="CreateTopics, AlterPartitionReassignments, ElectLeaders",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta; KIP-866",
    seed=lambda migration: usual_topic("elected", migration.ids),
    mutant=_with_partitions("UpdateMetadata", leader_epoch=0),
)
async def elects(migration: MigrationRun) -> None:
    await elect_leaders(migration, Mirror(migration, Aspect.CACHED_STATE, Aspect.LEADERSHIP), "elected")


@step(
    "C-MIG-29",
    Level.MUST,
    "a replica that a reassignment removes gets StopReplica with DeletePartition",
    rule="When a reassignment removes a replica from a ZooKeeper-mode broker, that broker must get a StopReplica with "
    "DeletePartition.",
    sends="CreateTopics, AlterPartitionReassignments",
    since="3.7",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta; KAFKA-16120",
    mutant=_with_partitions("StopReplica", delete_partition=False),
)
async def reassigns(migration: MigrationRun) -> None:
    a, b, c, d, _ = await migration.replicas()

    async def removes(partition: Partition, change: Awaitable[object]) -> None:
        before = (await partition.state()).replicas
        await change
        after = (await partition.state()).replicas
        for place in partition.places:
            await expect_sent(migration, set(before) - set(after), StopReplicaRequestData, place, delete_partition=True)
        staying = {*product(partition.places, after), *product(partition.neighbours, before)}
        stopped = [
            f"{place} on {replica}"
            for place, replica in staying
            if migration.views[replica].last_state(StopReplicaRequestData, place.topic, place.partition)
        ]
        require(not stopped, "remaining replicas that got StopReplica", "none", stopped)

    shrinking, moving = await migration.partition(a, b, c, d), await migration.partition(a, b)
    await removes(shrinking, shrinking.reassign(a, c))
    await removes(shrinking, shrinking.reassign(c))
    with setting_up("reassigning a partition"):
        await shrinking.expect_state(replicas=(c.id,))
    for added in d, c:  # The first reassignment is cancelled, and the second one completes.
        with if_possible("a reassignment in progress"):
            await moving.reassign(a, added)
            await expect_sent(
                migration, [added.id], LeaderAndIsrRequestData, moving.places[0], adding_replicas=[added.id]
            )
        if added is d:
            await removes(moving, moving.reassign(replicas=None))
        elif migration.controller.offers(ApiKey.ALTER_PARTITION):
            await removes(moving, moving.alter(a, b, c))


@step(
    "C-MIG-30",
    Level.MUST,
    "a deleted topic is sent in UpdateMetadata with the leader -2",
    rule="When a topic is deleted, every ZooKeeper-mode broker must get an UpdateMetadata in which its partitions have "
    "the Leader -2, so that clients no longer see the topic.",
    sends="CreateTopics, DeleteTopics v6+",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta",
    seed=lambda migration: usual_topic("forgotten", migration.ids),
    mutant=_with_partitions("UpdateMetadata", leader=-1),
)
async def forgets(migration: MigrationRun) -> None:
    for place in await _deleted_partitions(migration, "forgotten"):
        await expect_sent(migration, migration.ids, UpdateMetadataRequestData, place, leader=LEADER_DURING_DELETE)


async def _expect_higher_epochs(migration: MigrationRun, change: Awaitable[object]) -> None:
    """Make a change, and check that each ISR shrink reaches the partition's leader with a higher leader epoch.

    Raises FailedError.
    """

    async def all_states() -> States:
        topics = (await migration.controller.image()).topics_by_name.values()
        return {
            TopicPartition(topic.name, topic.id, index): state
            for topic in topics
            for index, state in topic.partitions.items()
        }

    before = await all_states()
    await change
    for place, state in (await all_states()).items():
        if (old := before.get(place)) and set(old.isr) - set(state.isr):
            require(
                state.leader_epoch > old.leader_epoch,
                "leader epoch after the ISR shrank",
                f"above {old.leader_epoch}",
                state.leader_epoch,
            )
            await expect_sent(
                migration,
                [state.leader],
                LeaderAndIsrRequestData,
                place,
                leader_epoch=state.leader_epoch,
                isr=sorted(state.isr),
            )


again("C-MIG-08")(names_epochs)  # A broker forgets its requests when it restarts.


@step(
    "C-MIG-31",
    Level.MUST,
    "a follower's shutdown reaches the leader with a higher leader epoch",
    rule="When the controller removes a broker from an ISR during a migration, the leader must get a LeaderAndIsr with "
    "a higher leader epoch, because a ZooKeeper-mode broker ignores any other.",
    sends="CreateTopics",
    source="PartitionChangeBuilder.triggerLeaderEpochBumpIfNeeded; KAFKA-15109",
    mutant=_with_partitions("LeaderAndIsr", leader_epoch=0),
)
async def shrinks(migration: MigrationRun) -> None:
    controller, (a, b, c, d, _) = migration.controller, await migration.replicas()
    fenced, unregistered = await migration.kraft_broker(), await migration.kraft_broker()
    partition = await migration.partition(a, b, *fenced, c, *unregistered, d)
    for broker in fenced:
        await _expect_higher_epochs(migration, broker.fence())
    for broker in unregistered:
        can_unregister = controller.offers(ApiKey.UNREGISTER_BROKER)
        await _expect_higher_epochs(migration, unregister(controller, broker) if can_unregister else broker.fence())
    if controller.offers(ApiKey.ALTER_PARTITION):
        await partition.state()
        await _expect_higher_epochs(migration, partition.alter(a, c, d))
    for stopping in migration.brokers[3], migration.brokers[2]:  # Only the second one leads partitions.
        await _expect_higher_epochs(migration, migration.restart(stopping))
    state = await partition.state()
    require(c.id not in state.isr, "ISR after a follower's shutdown", f"without {c.id}", state.isr)


@step(
    "C-MIG-59",
    Level.MUST,
    "a broker in controlled shutdown is told of the new leaders",
    rule="Until it has fenced a ZooKeeper-mode broker that is shutting down, a controller must send it each new leader "
    "in LeaderAndIsr and UpdateMetadata, as it does to the other replicas. Otherwise that broker goes on acknowledging "
    "records.",
    sends="CreateTopics",
    source="MigrationControllerChannelContext.liveOrShuttingDownBrokerIds; KAFKA-7482",
    mutant=defect("skips_stopping_brokers"),
)
async def tells_stopping_broker(migration: MigrationRun) -> None:
    controller, stopping = migration.controller, migration.brokers[3]

    def is_fenced(_: object = None) -> bool:
        registration = controller.log.image.brokers.get(stopping.broker_id)
        return registration is None or registration.fenced

    async def leads() -> bool:
        return (await partition.state()).leader == stopping.broker_id

    with setting_up("making a broker the leader of a partition"):
        a, b, _, d, _ = await migration.replicas()
        mirror = await Mirror.from_now(migration, Aspect.CACHED_STATE, Aspect.LEADERSHIP)
        partition = await migration.partition(d, a, b)
        await mirror.agrees()
        lagging = await migration.kraft_broker()
        for broker in lagging:  # A shutdown lasts until every other broker has reported the offset of its records.
            await controller.log.read()
            await broker.heartbeat(current_metadata_offset=controller.log.end_offset - 1)
    stopping.begin_shutdown()
    try:
        with setting_up("beginning a controlled shutdown"):
            await migration.becomes("the stopping broker leads", leads, False)
        with labelled(f"every live replica has to be told of the new leader while broker {d.id} shuts down"):
            await mirror.agrees(unless=is_fenced)
    except FailedError:
        if not is_fenced():
            raise
    finally:
        if is_fenced():
            omit("a lasting shutdown", SkippedError("the controller has fenced the broker"))
        with setting_up("ending a controlled shutdown"):
            for broker in lagging:
                await broker.heartbeat(want_fence=True)
            await migration.restart(stopping)


@step(
    "C-MIG-32",
    Level.MUST,
    "a restarted broker gets all metadata again",
    rule="A ZooKeeper-mode broker that has restarted must get all partitions in UpdateMetadata and its own in "
    "LeaderAndIsr, also those that have not changed.",
    sends="CreateTopics",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta",
    mutant=defect("sends_all_once"),
)
async def restarts(migration: MigrationRun) -> None:
    await migration.topic()
    for brokers in migration.brokers[2:], migration.brokers[2:3]:
        await migration.restart(*brokers)
        await Mirror(migration, *SENT_PARTITIONS, brokers=brokers).agrees()


@step(
    "C-MIG-33",
    Level.MUST,
    "a KRaft broker can join, and UpdateMetadata lists the brokers of both modes",
    rule="After the copy a controller must accept KRaft brokers, and UpdateMetadata must have the endpoints of the "
    "unfenced brokers of both modes in LiveBrokers.",
    source="MigrationPropagator.sendRPCsToBrokersFromMetadataDelta; KIP-866",
    mutant=on("UpdateMetadata", change_request={"live_brokers": {"endpoints": {"port": 1}}}),
)
async def lists_brokers(migration: MigrationRun) -> None:
    controller, mirror = migration.controller, Mirror(migration, Aspect.LIVE_BROKER)
    joined = [await controller.broker(), await controller.broker()]
    joined[1].address = "localhost", 40_009
    joined[1].vary()
    for broker in joined:
        await broker.serve()
        await expect_fencing_in_log(controller, broker, fenced=False)
        await mirror.agrees()
    with if_possible("a new topic"):
        await migration.topic()
    await mirror.agrees()
    await joined[0].fence()
    joined[0].address = "localhost", 40_010
    await joined[0].register(incarnation_id=random_uuid(controller.random))
    await joined[0].unfence()
    await expect_fencing_in_log(controller, joined[0], fenced=False)
    await mirror.agrees()
    await migration.restart(migration.brokers[-1])
    await mirror.agrees()
    for broker in joined:
        await broker.heartbeat(want_fence=True)


@step(
    "C-MIG-34",
    Level.SHOULD,
    "a KRaft broker gets no requests from the controller",
    rule="A migrating controller should not connect to KRaft brokers, which read the metadata log and reject "
    "UpdateMetadata and LeaderAndIsr.",
    sends="CreateTopics",
    source="MigrationPropagator.publishMetadata; KAFKA-14918",
    since="3.5",
    mutant=defect("sends_to_all"),
)
async def spares_kraft_brokers(migration: MigrationRun) -> None:
    broker = await migration.controller.broker()
    (listener,) = await open_listeners(broker.address[0], 0)
    async with listener:
        broker.address = listener.socket.getsockname()
        with setting_up("unfencing a broker"):
            await broker.serve()
        await migration.topic()
        await migration.pause(0.5)
        with trio.move_on_after(migration.controller.settings.quiet_s) as wait:
            await (await listener.accept()).aclose()
    await broker.heartbeat(want_fence=True)
    require(wait.cancelled_caught, "listener of a KRaft broker", "no connection", "a connection")
