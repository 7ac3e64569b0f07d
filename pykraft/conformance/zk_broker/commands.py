"""The controller requests that cases send to a ZooKeeper-mode broker, and the checks of their responses."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, Final, NamedTuple

from pykraft.broker.state import HOST
from pykraft.conformance.broker.cluster import PEER_ID
from pykraft.conformance.broker.duties import NOT_SERVED
from pykraft.conformance.broker.target import NODE_ID
from pykraft.conformance.broker.topic import Topic, by_topic, served
from pykraft.conformance.case import expect, expect_errors, labelled, require, setting_up
from pykraft.conformance.zk_broker.target import ZkBroker
from pykraft.core.migration.propagator import RequestType
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.leader_and_isr_request import (
    LeaderAndIsrLiveLeader,
    LeaderAndIsrPartitionState,
    LeaderAndIsrRequestData,
    LeaderAndIsrTopicState,
)
from pykraft.protocol.messages.stop_replica_request import (
    StopReplicaPartitionState,
    StopReplicaRequestData,
    StopReplicaTopicState,
)
from pykraft.protocol.messages.update_metadata_request import (
    UpdateMetadataBroker,
    UpdateMetadataEndpoint,
    UpdateMetadataPartitionState,
    UpdateMetadataRequestData,
    UpdateMetadataTopicState,
)

LEADER_EPOCH: Final = 7


class Role(NamedTuple):
    """A partition's state for LeaderAndIsr or UpdateMetadata. By default the broker under test leads.

    The default partition epoch differs from the leader epoch.
    """

    leader_epoch: int = LEADER_EPOCH
    leader: int = NODE_ID
    replicas: Sequence[int] = (PEER_ID, NODE_ID)
    isr: Sequence[int] = (NODE_ID,)
    partition_epoch: int = 3


def following(leader_epoch: int) -> Role:
    """Return a partition state in which the peer broker leads and the broker under test follows."""
    return Role(leader_epoch, PEER_ID, isr=(PEER_ID, NODE_ID))


def _state_fields(partition: Topic, role: Role) -> dict[str, Any]:
    lists = {"replicas": list(role.replicas), "isr": list(role.isr)}
    return {"partition_index": partition.index, "leader": role.leader, "leader_epoch": role.leader_epoch, **lists}


def leader_and_isr(roles: Mapping[Topic, Role], live: Sequence[UpdateMetadataBroker]) -> LeaderAndIsrRequestData:
    """Build an incremental LeaderAndIsr."""

    def state(partition: Topic) -> LeaderAndIsrPartitionState:
        role = roles[partition]
        return LeaderAndIsrPartitionState(**_state_fields(partition, role), partition_epoch=role.partition_epoch)

    topics = [LeaderAndIsrTopicState(same[0].name, same[0].id, list(map(state, same))) for same in by_topic(roles)]
    leaders = [LeaderAndIsrLiveLeader(node.id, node.endpoints[0].host, node.endpoints[0].port) for node in live]
    return LeaderAndIsrRequestData(type=RequestType.INCREMENTAL, topic_states=topics, live_leaders=leaders)


def update_metadata(roles: Mapping[Topic, Role], live: Sequence[UpdateMetadataBroker]) -> UpdateMetadataRequestData:
    """Build an incremental UpdateMetadata."""

    def state(partition: Topic) -> UpdateMetadataPartitionState:
        role = roles[partition]
        return UpdateMetadataPartitionState(**_state_fields(partition, role), zk_version=role.partition_epoch)

    topics = [UpdateMetadataTopicState(same[0].name, same[0].id, list(map(state, same))) for same in by_topic(roles)]
    return UpdateMetadataRequestData(type=RequestType.INCREMENTAL, topic_states=topics, live_brokers=list(live))


def stop_replica(stops: Mapping[Topic, tuple[int, bool]]) -> StopReplicaRequestData:
    """Build a StopReplica with the LeaderEpoch and the DeletePartition of each partition."""
    topics = [
        StopReplicaTopicState(same[0].name, [StopReplicaPartitionState(part.index, *stops[part]) for part in same])
        for same in by_topic(stops)
    ]
    return StopReplicaRequestData(topic_states=topics)


def live_broker(broker_id: int, port: int, rack: str | None = None) -> UpdateMetadataBroker:
    """Return an entry of LiveBrokers."""
    return UpdateMetadataBroker(broker_id, endpoints=[UpdateMetadataEndpoint(port, HOST, "PLAINTEXT")], rack=rack)


async def assign(
    broker: ZkBroker,
    label: str,
    roles: Mapping[Topic, Role],
    errors: Mapping[Topic, int] | None = None,
    **fields: object,
) -> None:
    """Send LeaderAndIsr. Raises FailedError unless each partition gets its code in `errors`, by default NONE."""
    response = await broker.command(leader_and_isr(roles, broker.live_brokers), **fields)
    expect(response, error_code=ErrorCode.NONE)
    names = {partition.id: partition.name for partition in roles}
    found = [(names.get(topic.topic_id), entry) for topic in response.topics for entry in topic.partition_errors]
    _expect_partition_errors(label, roles, errors or {}, found)


async def stop(
    broker: ZkBroker, label: str, stops: Mapping[Topic, tuple[int, bool]], errors: Mapping[Topic, int] | None = None
) -> None:
    """Send StopReplica. Raises FailedError unless each partition gets its code in `errors`, by default NONE."""
    response = await broker.command(stop_replica(stops))
    expect(response, error_code=ErrorCode.NONE)
    found = [(entry.topic_name, entry) for entry in response.partition_errors]
    _expect_partition_errors(label, stops, errors or {}, found)


def _expect_partition_errors(
    label: str, sent: Iterable[Topic], errors: Mapping[Topic, int], found: Iterable[tuple[str | None, Any]]
) -> None:
    expect_errors(
        {f"{label}, {partition}": errors.get(partition, ErrorCode.NONE) for partition in sent},
        {f"{label}, {name}-{entry.partition_index}": entry.error_code for name, entry in found},
    )


async def led(broker: ZkBroker, *, is_one_enough: bool = False) -> list[Topic]:
    """Create partitions with one record each, and make the broker their leader in LEADER_EPOCH. Raises FailedError."""
    await broker.serving()
    await broker.cluster.peer()
    with setting_up("making the broker a leader"):
        if is_one_enough:
            partitions = [await Topic.create(broker)]
            await partitions[0].accepts()
        else:
            partitions = await served(broker)
        await assign(broker, "newer LeaderEpoch", dict.fromkeys(partitions, Role()))
    return partitions


async def expect_leading(partitions: Iterable[Topic], leader_epoch: int = LEADER_EPOCH) -> None:
    """Raises FailedError unless the broker still has the first record of each partition, and leads it in that epoch."""
    for partition in partitions:
        response = await partition.produce()
        expect(response, error_code=ErrorCode.NONE)
        require(response.base_offset > 0, f"replica {partition}", "a replica with its records", "an empty replica")
        fetched = await partition.fetch(leader_epoch=leader_epoch)
        expect(fetched, error_code=ErrorCode.NONE)
        await partition.has(response.base_offset, b"value")  # It is committed, so the ISR is unchanged.


async def expect_not_served(partitions: Iterable[Topic]) -> None:
    """Raises FailedError if the broker serves Produce or Fetch for a partition."""
    for partition in partitions:
        await partition.expect_produce(NOT_SERVED)
        expect(await partition.fetch(), error_code=NOT_SERVED)


async def expect_stale_epochs_rejected(
    broker: ZkBroker, *requests: Any, unchanged: Callable[[], Awaitable[None]]
) -> None:
    """Check that the broker rejects `requests` with a stale BrokerEpoch or ControllerEpoch.

    Repeats the check after LeaderAndIsr, StopReplica and UpdateMetadata have each raised the ControllerEpoch. Raises
    FailedError.
    """
    live, epoch = broker.live_brokers, broker.epoch or 0

    async def expect_rejection(label: str, error: ErrorCode, **fields: object) -> None:
        for request in requests:
            expect_errors({label: error}, {label: (await broker.command(request, **fields)).error_code})

    stale_broker = partial(expect_rejection, "stale BrokerEpoch", ErrorCode.STALE_BROKER_EPOCH)
    stale_controller = partial(expect_rejection, "stale ControllerEpoch", ErrorCode.STALE_CONTROLLER_EPOCH)
    await stale_broker(broker_epoch=epoch - 1)
    await stale_broker(broker_epoch=0)
    await stale_controller(controller_epoch=0)
    former = broker.controller_epoch - 1
    await stale_controller(controller_epoch=former)
    await stale_controller(controller_epoch=former, controller_id=broker.id, is_kraft_controller=False, broker_epoch=-1)
    await stale_broker(broker_epoch=epoch - 1, controller_epoch=broker.controller_epoch + 1)
    await unchanged()
    for raising in (leader_and_isr({}, live), stop_replica({}), update_metadata({}, live)):
        await broker.raise_controller_epoch(raising)
        await stale_controller(controller_epoch=broker.controller_epoch - 1)
    await stale_broker(broker_epoch=epoch - 1)
    await unchanged()


async def expect_newer_epochs_applied(
    broker: ZkBroker, change: Callable[[int], Awaitable[Any]], applied: Callable[[int], Awaitable[None]]
) -> None:
    """Check that the broker applies requests whose BrokerEpoch or ControllerEpoch is above its own.

    `change` builds a request, and `applied` checks its effect. Both get a leader epoch that rises with each request.
    Raises FailedError.
    """

    async def send(request: Any, ahead: int = 0) -> None:
        expect(await broker.command(request, broker_epoch=(broker.epoch or 0) + ahead), error_code=ErrorCode.NONE)

    async def attempt(leader_epoch: int, sender: Callable[[Any], Awaitable[None]]) -> None:
        with setting_up("preparing a request"):
            request = await change(leader_epoch)
        await sender(request)
        await applied(leader_epoch)

    with setting_up("sending a request with the broker's own epochs"):
        await attempt(LEADER_EPOCH + 1, send)
    with labelled("the broker has to apply a request with a BrokerEpoch above its own"):
        await attempt(LEADER_EPOCH + 2, partial(send, ahead=1))
    with labelled("the broker has to apply a request with its own BrokerEpoch and a higher ControllerEpoch"):
        await attempt(LEADER_EPOCH + 3, broker.raise_controller_epoch)
