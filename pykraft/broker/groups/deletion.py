"""Deletes committed offsets on request, on topic deletion and on expiry. Also deletes empty groups without offsets."""

from collections.abc import Callable, Collection
from contextlib import suppress

from pykraft.broker.groups.group import EMPTY, STABLE, Group
from pykraft.broker.groups.members import CONSUMER_PROTOCOL_TYPE
from pykraft.broker.groups.offset_manager import offset_record
from pykraft.broker.groups.offsets import PartitionName
from pykraft.broker.groups.shard import Shard, group_tombstone
from pykraft.core.controller.errors import ApiError


def delete_topics(shard: Shard, is_deleted: Callable[[str], bool], *, is_certain: bool) -> None:
    """Delete the committed offsets of the topics whose names satisfy `is_deleted`.

    As in Kafka, the offsets are dropped even if their tombstones cannot be written. Set `is_certain` if the metadata
    change is known to include a topic deletion: Kafka 3's coordinator then also deletes empty groups without offsets.
    """
    for group in shard.groups():
        names = {name for name in shard.offsets.current.names(group.id) if is_deleted(name[0])}
        if names or (is_certain and group.is_empty and not shard.is_new_coordinator):
            with suppress(ApiError):
                delete_offsets(shard, group.id, names)
            shard.offsets.forget(group.id, names)


def expire_offsets(shard: Shard, now_ms: int, retention_ms: int) -> None:
    """Delete the offsets that have expired at `now_ms`, and the empty groups that are left without offsets."""
    for group in shard.groups():
        empty_since_ms, subscribed = None, set[str]()
        if not isinstance(group, Group):
            subscribed = group.subscribed
        elif group.protocol_type is not None and group.state is EMPTY:
            empty_since_ms = shard.stored_ms.get(group.id)
        elif group.protocol_type is not None:
            is_known = group.protocol_type == CONSUMER_PROTOCOL_TYPE and group.state is STABLE
            if not is_known or group.subscribed is None:
                continue
            subscribed = group.subscribed
        offsets = shard.offsets.current
        expired = offsets.expired(group.id, now_ms, retention_ms, empty_since_ms, subscribed)
        with suppress(ApiError):  # The next check tries again.
            if group.is_empty and expired == offsets.names(group.id):
                delete_offsets(shard, group.id, None)
            elif expired:
                delete_offsets(shard, group.id, expired)


def delete_offsets(shard: Shard, group_id: str, wanted: Collection[PartitionName] | None) -> None:
    """Delete a group's `wanted` offsets, or all if None, without waiting for the ISR. Raises ApiError.

    An empty group that has no offsets left is deleted too. Kafka 4's coordinator does that only if `wanted` is None.
    """
    group, known = shard.group(group_id), shard.offsets.current.names(group_id)
    names = known if wanted is None else known.intersection(wanted)
    records = [offset_record(group_id, name, None) for name in sorted(names)]
    ends_group = group.is_empty and names == known and (wanted is None or not shard.is_new_coordinator)
    if not ends_group:
        shard.create(group_id)
    elif isinstance(group, Group):
        records.append(group_tombstone(group_id))
    else:
        records += group.records(deletes=True)
    if records:
        shard.writer.append(records, is_deletion=True)
    if ends_group:
        shard.remove(group)
    shard.offsets.forget(group_id, names)
