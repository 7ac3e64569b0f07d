"""Generates the requests that change partitions: ISR changes, elections and reassignments."""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from pykraft.conformance.controller.histories.generator.history import TIMEOUT_MS, UNKNOWN_PARTITION, History, Partition
from pykraft.core.controller.alter_partition import (
    BROKER_EPOCHS_SINCE_VERSION,
    TOPIC_IDS_SINCE_VERSION,
    UNKNOWN_BROKER_EPOCH,
)
from pykraft.core.controller.election import ElectionType
from pykraft.core.image.model import LeaderRecoveryState, PartitionRegistration, TopicImage
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages import alter_partition_reassignments_request as reassignment
from pykraft.protocol.messages import alter_partition_request as alteration
from pykraft.protocol.messages import list_partition_reassignments_request as listing
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions

RECOVERY_SINCE_VERSION: Final = 1
ELECTION_TYPES_SINCE_VERSION: Final = 1
FIXED_FACTOR_SINCE_VERSION: Final = 1
UNKNOWN_ELECTION_TYPE: Final = 5
ISR_MISTAKES: Final = 12
"""The number of mistakes among which `any_invalid_isr_change` takes turns."""


def _by_topic[T](entries: Iterable[tuple[Partition, T]]) -> list[tuple[TopicImage, list[T]]]:
    """Group the entries of a request by the topic of their partition, keeping their order."""
    grouped: dict[str, tuple[TopicImage, list[T]]] = {}
    for partition, entry in entries:
        grouped.setdefault(partition.topic.name, (partition.topic, []))[1].append(entry)
    return list(grouped.values())


def _with_unknown(history: History, partitions: list[Partition]) -> list[Partition]:
    """Return the partitions in random order, sometimes with one that does not exist or whose topic is gone."""
    if not partitions or history.chance(0.75):
        return history.shuffled(partitions)
    gone = TopicImage(f"{history.own.prefix}unknown", history.deleted_topic_id, {})
    unknown = [partitions[0]._replace(number=UNKNOWN_PARTITION), partitions[0]._replace(topic=gone)]
    return history.shuffled([*partitions, history.rng.choice(unknown)])


def proposing(partition: Partition, isr: Iterable[int], *, is_recovering: bool = False) -> Partition:
    """Return a partition with the state that its leader asks for."""
    state = replace(partition.state, isr=tuple(dict.fromkeys(isr)), leader_recovery_state=int(is_recovering))
    return partition._replace(state=state)


async def alter(history: History, sender: int, proposals: Sequence[Partition], stale_broker: int | None = None) -> None:
    """Send AlterPartition with the proposed states. The request has an earlier broker epoch for `stale_broker`."""
    epochs = {each.id: each.epoch for each in history.brokers()}
    if stale_broker in epochs:
        epochs[stale_broker] -= 1
    is_recovering = any(each.state.leader_recovery_state for each in proposals)
    oldest = RECOVERY_SINCE_VERSION if is_recovering else 0
    version = history.version(ApiKey.ALTER_PARTITION, oldest if stale_broker is None else BROKER_EPOCHS_SINCE_VERSION)
    if sender not in epochs or version < oldest:
        return

    def entry(number: int, state: PartitionRegistration) -> alteration.PartitionData:
        data = alteration.PartitionData(number, state.leader_epoch, partition_epoch=state.partition_epoch)
        data.leader_recovery_state = state.leader_recovery_state
        if version < BROKER_EPOCHS_SINCE_VERSION:
            data.new_isr = list(state.isr)
        else:
            known = {} if stale_broker is None and history.chance(0.15) else epochs
            data.new_isr_with_epochs = [
                alteration.BrokerState(each, known.get(each, UNKNOWN_BROKER_EPOCH)) for each in state.isr
            ]
        return data

    topics = []
    for topic, entries in _by_topic((each, entry(each.number, each.state)) for each in proposals):
        if version >= TOPIC_IDS_SINCE_VERSION:
            topics.append(alteration.TopicData(topic_id=topic.id, partitions=entries))
        else:
            topics.append(alteration.TopicData(topic_name=topic.name, partitions=entries))
    await history.send(alteration.AlterPartitionRequestData(sender, epochs[sender], topics), version)


async def change_isrs(
    history: History,
    partitions: Sequence[Partition],
    followers: Callable[[PartitionRegistration], Iterable[int]],
    *,
    is_recovering: bool = False,
) -> None:
    """Let the leader of each partition ask for an ISR of itself and the `followers` of the partition's state."""
    for leader in history.own.broker_ids:
        proposals = [
            proposing(each, [leader, *followers(each.state)], is_recovering=is_recovering)
            for each in partitions
            if each.state.leader == leader
        ]
        if proposals:
            await alter(history, leader, proposals)


async def catch_up(history: History, partitions: Sequence[Partition]) -> None:
    """Bring every active replica of the partitions into the ISR."""

    def able(state: PartitionRegistration) -> list[int]:
        return [each for each in online_replicas(history, state) if each in history.active_ids()]

    await change_isrs(history, [each for each in partitions if set(able(each.state)) != set(each.state.isr)], able)


def online_replicas(history: History, state: PartitionRegistration) -> list[int]:
    """Return the replicas that are not in a failed directory. No real leader proposes another one for the ISR."""
    online = []
    for replica in state.replicas:
        broker = history.image.brokers.get(replica)
        if broker is None or broker.has_online_directory(state.directory(replica)):
            online.append(replica)
    return online


async def elect(history: History, partitions: Sequence[Partition], election_type: int) -> None:
    """Send ElectLeaders for these partitions, unless the controller has no version with this type of election."""
    oldest = 0 if election_type == ElectionType.PREFERRED else ELECTION_TYPES_SINCE_VERSION
    version = history.version(ApiKey.ELECT_LEADERS, oldest)
    numbers = _by_topic((each, each.number) for each in partitions)
    if numbers and version >= oldest:
        named = [TopicPartitions(topic.name, entries) for topic, entries in numbers]
        await history.send(ElectLeadersRequestData(int(election_type), named, TIMEOUT_MS), version)


async def reassign(
    history: History, targets: Iterable[tuple[Partition, list[int] | None]], *, may_resize: bool = True
) -> None:
    """Move each partition to its target replicas, or cancel its reassignment if they are None."""
    entries = _by_topic((each, reassignment.ReassignablePartition(each.number, target)) for each, target in targets)
    topics = [reassignment.ReassignableTopic(topic.name, partitions) for topic, partitions in entries]
    version = history.version(ApiKey.ALTER_PARTITION_REASSIGNMENTS)
    may_resize = may_resize or version < FIXED_FACTOR_SINCE_VERSION
    if topics:
        await history.send(reassignment.AlterPartitionReassignmentsRequestData(TIMEOUT_MS, may_resize, topics), version)


async def reassign_all(history: History, partitions: Iterable[Partition], target: list[int]) -> None:
    """Move all these partitions to the same replicas, in one request."""
    await reassign(history, [(each, target) for each in partitions])


async def cancel(history: History, partitions: Iterable[Partition]) -> None:
    """Cancel the reassignments of these partitions, in one request."""
    await reassign(history, [(each, None) for each in partitions])


# -- random steps ------------------------------------------------------------------------------------------------


def _any_proposals(history: History) -> list[Partition]:
    """Return random new states for some partitions of one leader."""
    led = [each for each in history.partitions() if each.state.leader in history.own.broker_ids]
    leaders = [each.state.leader for each in history.some(led, 1)]  # One leader, or none if nothing is led.
    proposals = []
    for each in history.some([each for each in led if each.state.leader in leaders], 3):
        isr = history.shuffled([*leaders, *history.some(online_replicas(history, each.state), 4)])
        is_recovering = each.state.leader_recovery_state == LeaderRecoveryState.RECOVERING
        if is_recovering and history.chance(0.6):
            isr = leaders
        proposals.append(proposing(each, isr, is_recovering=is_recovering and history.chance(0.4)))
    return proposals


async def any_isr_change(history: History) -> None:
    """Let a leader propose random ISRs for a few partitions, which may include inactive brokers."""
    if proposals := _any_proposals(history):
        await alter(history, proposals[0].state.leader, _with_unknown(history, proposals))


async def any_invalid_isr_change(history: History) -> None:
    """Send AlterPartition with one mistake, which concerns one partition or one broker."""
    if not (proposals := _any_proposals(history)):
        return
    spoiled, *unspoiled = proposals
    state = spoiled.state
    non_replicas = [each for each in history.own.broker_ids if each not in state.replicas]
    followers = tuple(each for each in online_replicas(history, state) if each != state.leader)
    other = history.rng.choice([*followers, *non_replicas] or [state.leader])
    wrong_states = [
        replace(state, leader_epoch=state.leader_epoch - 1),
        replace(state, leader_epoch=state.leader_epoch + 1),
        replace(state, partition_epoch=state.partition_epoch - 1),
        replace(state, partition_epoch=state.partition_epoch + 1),
        replace(state, isr=followers),
        replace(state, isr=()),
        replace(state, isr=(*state.isr, *non_replicas[:1])),
        replace(state, isr=(*state.isr, state.leader)),
        replace(state, isr=(state.leader,), leader_recovery_state=LeaderRecoveryState.RECOVERING.value),
    ]
    full_isr = (state.leader, *followers)
    # Each variant has the proposed state, the sender, and the broker whose epoch is outdated.
    variants: list[tuple[PartitionRegistration, int, int | None]] = [
        *((each, state.leader, None) for each in wrong_states),
        (state, other, None),
        (state, state.leader, state.leader),
        (replace(state, isr=full_isr), state.leader, full_isr[-1]),
    ]
    assert len(variants) == ISR_MISTAKES
    wrong, sender, stale_broker = history.deal("ISR", variants)
    await alter(history, sender, history.shuffled([spoiled._replace(state=wrong), *unspoiled]), stale_broker)


async def any_catch_up(history: History) -> None:
    """Bring the active replicas of a few partitions into the ISR, which also completes reassignments."""
    await catch_up(history, history.some(history.partitions(), 6))


async def any_election(history: History) -> None:
    """Ask for preferred or unclean elections of a few partitions, and rarely for an unknown type of election."""
    election_type = history.deal("election", [*ElectionType] * 4 + [UNKNOWN_ELECTION_TYPE])
    await elect(history, _with_unknown(history, history.some(history.partitions(), 6)), election_type)


async def any_reassignment(history: History) -> None:
    """Reassign a few partitions to random, reordered, fewer, unchanged or invalid replicas."""

    def target(state: PartitionRegistration) -> list[int]:
        anywhere, first = history.some(history.own.broker_ids, 4), state.replicas[0]
        invalid = history.rng.choice([[], [first, first], [first, history.own.unknown_broker_id]])
        valid = [anywhere] * 3 + [history.shuffled(state.replicas), history.some(state.replicas, 2)]
        return history.deal("target", [*valid, list(state.replicas), invalid])

    chosen = _with_unknown(history, history.some(history.partitions(), 3))
    await reassign(history, [(each, target(each.state)) for each in chosen], may_resize=history.chance(0.7))


async def any_cancellation(history: History) -> None:
    """Cancel a few reassignments, and sometimes one that is not running."""
    moving = [each for each in history.partitions() if each.state.is_reassigning or history.chance(0.1)]
    await cancel(history, history.some(moving, 3))


async def any_listing(history: History) -> None:
    """List the reassignments of some partitions, or of the whole cluster."""
    numbers = _by_topic((each, each.number) for each in _with_unknown(history, history.some(history.partitions(), 9)))
    named = [listing.ListPartitionReassignmentsTopics(topic.name, entries) for topic, entries in numbers]
    topics = history.deal("listing", [named, None])
    await history.send(listing.ListPartitionReassignmentsRequestData(TIMEOUT_MS, topics))
