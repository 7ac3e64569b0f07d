"""Set-ups that several cases share: brokers in each state, and partitions in which a broker has each role."""

from collections.abc import Collection

from pykraft.conformance.case import (
    above,
    expect,
    expect_equal,
    expect_success,
    if_possible,
    one_of,
    require,
    setting_up,
)
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.partitions import (
    Election,
    Partition,
    TopicPartition,
    expect_partition,
    new_partition,
    partition_with_twins,
)
from pykraft.conformance.controller.target import Controller
from pykraft.core.image.model import NO_LEADER, PartitionRegistration
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData

States = dict[TopicPartition, PartitionRegistration]


async def begin_shutdown(controller: Controller, broker: Broker) -> None:
    """Put an unfenced broker into controlled shutdown, where it stays until its next heartbeat. Raises FailedError."""
    await controller.topic([broker])  # A broker that leads nothing may stop at once.
    with setting_up("beginning a controlled shutdown"):
        response = await broker.heartbeat(want_shut_down=True)
        expect(response, error_code=ErrorCode.NONE, is_fenced=False, should_shut_down=False)


async def unfenced_brokers(controller: Controller) -> list[Broker]:
    """Return a new unfenced broker. The richer set-up (`controller.is_varied`) adds one in controlled shutdown."""
    if not controller.is_varied:
        return await controller.live_brokers(1)
    *brokers, leaving = await controller.brokers(live=2, fenced=0, has_restarted=True)
    with if_possible("a broker in controlled shutdown"):
        await begin_shutdown(controller, leaving)
        brokers.append(leaving)
    return brokers


async def fenced_brokers(controller: Controller) -> list[Broker]:
    """Create and return fenced brokers: by default, one that was never unfenced.

    The richer set-up (`controller.is_varied`) adds a broker that was fenced as the last member of an ISR.
    """
    if not controller.is_varied:
        return await controller.fenced_brokers(1)
    *brokers, former_leader = await controller.fenced_brokers(2)
    with if_possible("a broker that is fenced again"):
        await former_leader.unfence()
        await controller.topic([former_leader])
        await former_leader.fence()
        await expect_fencing_in_log(controller, former_leader, fenced=True)
        brokers.append(former_leader)
    return brokers


async def registered_brokers(controller: Controller) -> list[Broker]:
    """Return a new unfenced broker. The richer set-up (`controller.is_varied`) adds a stopping and a fenced one."""
    brokers = await unfenced_brokers(controller)
    if controller.is_varied:
        brokers.append(await controller.fenced_broker())
    return brokers


async def unregistered_senders(controller: Controller) -> dict[str, tuple[int, int]]:
    """Return (broker id, broker epoch) pairs of unregistered brokers, keyed by a description."""
    unknown = await controller.broker()
    senders = {"unregistered broker": (unknown.id, 0), "unregistered broker with epoch -1": (unknown.id, -1)}
    if controller.is_varied:
        with if_possible("a broker that was unregistered"):
            removed, other = await controller.live_brokers(2)
            senders["unregistered broker with another one's epoch"] = unknown.id, other.epoch
            await unregister(controller, removed)
            senders["broker that was unregistered"] = removed.id, removed.epoch
    return senders


async def unregister(controller: Controller, broker: Broker) -> None:
    """Send UnregisterBroker. Raises FailedError."""
    expect(await controller.send(UnregisterBrokerRequestData(broker.id)), error_code=ErrorCode.NONE)


async def expect_fencing_in_log(controller: Controller, broker: Broker, *, fenced: bool) -> None:
    """Raise FailedError unless the broker's state in the metadata log matches `fenced`. Does nothing without a log."""
    if controller.serves_log:
        found = (await controller.registration(broker)).fenced
        expect_equal("the broker is fenced in the metadata log", fenced, found)


async def states_with(controller: Controller, broker: Broker) -> States:
    """Return all partition states of the suite's topics that have a replica on this broker."""
    states: States = {}
    for name, topic in (await controller.image()).topics_by_name.items():
        is_on_broker = any(broker.id in state.replicas for state in topic.partitions.values())
        if is_on_broker and name.startswith(controller.prefix):
            states |= {TopicPartition(name, topic.id, index): state for index, state in topic.partitions.items()}
    return states


async def share_partitions(controller: Controller, broker: Broker, other: Broker) -> list[Broker]:
    """Create a partition that `broker` leads and `other` follows. Returns the unfenced brokers besides `broker`.

    The richer set-up (`controller.is_varied`) adds partitions that `broker` leads as a non-preferred replica, follows,
    has joined by a reassignment, or does not host. Some of their other replicas are out of sync or fenced.
    """
    await (await new_partition(controller, broker, other)).state()
    others = [other]
    if controller.is_varied:
        with if_possible("replicas that are out of sync"):
            third, lagging, fenced = await controller.brokers(live=1, fenced=2)
            others.append(third)
            await controller.topic(
                [third, lagging, fenced, other],
                [broker, lagging, fenced, other],
                [fenced, broker, third, other],
                [other, lagging, broker, third],
                [lagging, fenced, broker, third],
            )
            await lagging.unfence()
            others.append(lagging)
        with if_possible("a reassigned partition"):
            moved = await partition_with_twins(controller, other)
            expect_success(await moved.reassign(broker, other))
            await moved.state()
            expect(await moved.alter(other, broker), error_code=ErrorCode.NONE)
            expect(
                await moved.elect(Election.PREFERRED), error_code=one_of(ErrorCode.NONE, ErrorCode.ELECTION_NOT_NEEDED)
            )
    return others


async def expect_left_isrs(controller: Controller, broker: Broker, before: States) -> None:
    """Raise FailedError unless the broker has left every ISR, and only the partitions that it led have new leaders."""
    after = await states_with(controller, broker)
    for place, old in before.items():
        require(place in after, "metadata log", f"partition {place} with broker {broker.id}", "no such partition")
        isr = [member for member in old.isr if member != broker.id]
        if old.leader == broker.id:
            expect_partition(after[place], leader=one_of(*isr), isr=isr, leader_epoch=above(old.leader_epoch))
        else:
            expect_partition(after[place], leader=old.leader, isr=isr)
        expect_partition(after[place], replicas=old.replicas)


def expect_leaderless(state: PartitionRegistration, candidates: Collection[int]) -> None:
    """Raises FailedError unless a partition has no leader, and one of these brokers can become its leader."""
    can_recover = state.leader == NO_LEADER and set(candidates).intersection(state.isr + state.elr)
    wanted = f"no leader, and {' or '.join(map(str, sorted(candidates)))} in the ISR or ELR"
    found = f"leader {state.leader}, ISR {list(state.isr)}, ELR {list(state.elr)}"
    require(can_recover, "partition in the log", wanted, found)


async def last_member_partitions(controller: Controller) -> tuple[Broker, list[Partition]]:
    """Create an unfenced broker and partitions whose ISR has only that broker, and return both.

    If `controller.is_varied`, some partitions have further replicas, which are fenced, never were in sync, or have left
    the ISR.
    """
    if not controller.is_varied:
        (broker,) = await controller.live_brokers(1)
        return broker, [await new_partition(controller, broker)]
    broker, lagging, fenced = await controller.brokers(live=1, fenced=2)
    partitions = [await new_partition(controller, broker)]
    with if_possible("replicas that are out of sync"):
        partition = await new_partition(controller, lagging, broker, fenced)
        await lagging.unfence()
        await partition.expect_state(leader=broker.id, isr=[broker.id])
        partitions.append(partition)
    with if_possible("an ISR that has shrunk"):
        partition = await partition_with_twins(controller, broker, lagging)
        expect(await partition.alter(broker), error_code=ErrorCode.NONE)
        await partition.expect_state(isr=[broker.id], elr=())
        partitions.append(partition)
    return broker, partitions
