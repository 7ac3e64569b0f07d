"""Moves a consumer group member towards its target assignment. Source: CurrentAssignmentBuilder.java.

A member first revokes partitions, in its old epoch. It then gets the new epoch, and each new partition once no other
member owns it. So no partition ever has two owners. The argument `owned` has the partitions that the member reports as
owned, or is None if its request omits them.
"""

from collections.abc import Collection, Container, Mapping

from msgspec.structs import replace

from pykraft.broker.groups.consumer.state import MemberState, Ownership, State
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.uuids import Uuid


def _still_owns(owned: Collection[TopicPartition] | None, partitions: Mapping[TopicPartition, int]) -> bool:
    return owned is None or any(each in partitions for each in owned)


def can_advance(member: Ownership, assignment_epoch: int, owned: Collection[TopicPartition] | None) -> bool:
    """Return whether a member is behind the target assignment and has finished its pending revocations."""
    if member.state is MemberState.UNREVOKED:
        return not _still_owns(owned, member.revoking)
    return not member.is_reconciled_to(assignment_epoch)


def advance(
    group: State, member: Ownership, share: Collection[TopicPartition], owned: Collection[TopicPartition] | None
) -> Ownership:
    """Return a member's epoch and partitions after one reconciliation step towards its target `share`.

    The caller has checked `can_advance`.
    """
    kept = {each: epoch for each, epoch in member.assigned.items() if each in share}
    lost = {each: epoch for each, epoch in member.assigned.items() if each not in share}
    if lost and _still_owns(owned, lost):
        return Ownership(member.epoch, member.epoch, MemberState.UNREVOKED, kept, lost)
    wanted = set(share).difference(kept)
    gained = group.unowned(wanted) | wanted.intersection(member.revoking)
    state = MemberState.STABLE if gained == wanted else MemberState.UNRELEASED
    return Ownership(group.assignment_epoch, member.epoch, state, kept | dict.fromkeys(gained, group.assignment_epoch))


def revoke_unsubscribed(
    member: Ownership, topics: Container[Uuid], owned: Collection[TopicPartition] | None
) -> Ownership:
    """Revoke a member's partitions that are not in `topics`, without waiting for the next target assignment."""
    lost = {each: epoch for each, epoch in member.assigned.items() if each.topic_id not in topics}
    if not lost:
        return member
    kept = {each: epoch for each, epoch in member.assigned.items() if each not in lost}
    revoking = {**member.revoking, **lost}
    if _still_owns(owned, revoking):
        return Ownership(member.epoch, member.epoch, MemberState.UNREVOKED, kept, revoking)
    return replace(member, previous_epoch=member.epoch, assigned=kept)
