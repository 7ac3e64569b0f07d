"""The groups of one partition of `__consumer_offsets`: their timers, their offsets, and the writes to the partition."""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias, cast

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.groups.group import EMPTY, Group, GroupSettings, Respond, Store
from pykraft.broker.groups.offsets_topic import (
    OFFSETS_TOPIC,
    GroupRecord,
    OffsetRecord,
    Record,
    decode_record,
    encode_record,
)
from pykraft.controller.errors import ApiError
from pykraft.protocol.errors import EncodeError, ErrorCode
from pykraft.protocol.messages.group_metadata_key import GroupMetadataKey
from pykraft.protocol.messages.offset_commit_key import OffsetCommitKey
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue

PartitionName: TypeAlias = tuple[str, int]
"""A topic's name and the index of one of its partitions."""

_WRITE_ERRORS: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_LEADER_OR_FOLLOWER: ErrorCode.NOT_COORDINATOR,
    ErrorCode.MESSAGE_TOO_LARGE: ErrorCode.INVALID_COMMIT_OFFSET_SIZE,
}
"""The errors that clients get for those of the partition."""
_STORE_ERRORS: Final = {
    ErrorCode.REQUEST_TIMED_OUT: ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.INVALID_COMMIT_OFFSET_SIZE: ErrorCode.UNKNOWN_SERVER_ERROR,
}
"""Those that differ for the record of a group."""


@dataclass(slots=True)
class _Waiter:
    done: trio.Event = field(default_factory=trio.Event)
    response: Any = None


class Shard:
    """Loads a partition that this broker leads, and runs its groups until `unload`.

    A committed offset becomes visible when the high watermark has passed it, and a deletion at once.
    """

    def __init__(self, services: BrokerServices, index: int, settings: GroupSettings, commit_timeout_s: float) -> None:
        self._replicas, self._nursery = services.replicas, services.nursery
        self._replica = services.replicas.leader(OFFSETS_TOPIC, index)
        self._settings, self._commit_timeout_s = settings, commit_timeout_s
        self._keeps_empty_groups = services.config.release.has_new_group_coordinator
        self._is_loaded = True
        self._groups: dict[str, Group] = {}
        """The groups, except those that were loaded with only offsets."""
        self._offsets: dict[str, dict[PartitionName, OffsetCommitValue]] = {}
        self._unreplicated: deque[tuple[int, OffsetRecord]] = deque()
        """The offsets that are not visible yet, each with the end offset of its batch."""
        self._timers: dict[Group, trio.CancelScope] = {}
        self._load()

    def _load(self) -> None:
        latest = {each.key: each.value for each in self._replica.log.records() if each.key is not None}
        for key, value in latest.items():
            record = decode_record(key, value)
            if isinstance(record, OffsetRecord):
                self._apply(record)
            elif record.value is not None:
                self._carry_out(Group.load(record.key.group, self._settings, record.value, trio.current_time()))

    def unload(self) -> None:
        """Stop the timers, and send the waiting members to the next coordinator."""
        self._is_loaded = False
        for group in self._groups.values():
            group.unload(trio.current_time())
            self._carry_out(group)

    # -- groups --------------------------------------------------------------------------------------------------

    def groups(self) -> list[Group]:
        """Return all groups, including those that only have offsets."""
        self._apply_replicated()
        return [self.group(group_id) for group_id in {**self._groups, **self._offsets}]

    def has_group(self, group_id: str) -> bool:
        return group_id in self._groups or bool(self.offsets(group_id))

    def create(self, group_id: str) -> None:
        """Create an empty group unless it exists. As in Kafka, it stays even if the request that creates it fails."""
        self._groups.setdefault(group_id, self.group(group_id))

    def group(self, group_id: str) -> Group:
        """Return a group for reading; an unknown one is empty."""
        return self._groups.get(group_id) or Group(group_id, self._settings)

    @contextmanager
    def changing(self, group_id: str) -> Iterator[tuple[Group, float]]:
        """Yield a group and the time for an event, and carry out the event's effects at the end of the block."""
        group = self.group(group_id)
        try:
            yield group, trio.current_time()
        finally:
            self._carry_out(group)

    async def respond(self, group_id: str, event: Callable[[Group, object, float], None]) -> Any:
        """Call `event` with the group, a waiter and the time, and return the response that the waiter gets."""
        waiter = _Waiter()
        with self.changing(group_id) as (group, now_s):
            event(group, waiter, now_s)
        await waiter.done.wait()
        return waiter.response

    def _carry_out(self, group: Group) -> None:
        while effects := group.take_effects():
            for effect in effects:
                if isinstance(effect, Respond):
                    waiter = cast("_Waiter", effect.waiter)
                    waiter.response = effect.response
                    waiter.done.set()
                else:
                    self._store(group, effect)
        if not group.is_unused:
            self._groups[group.id] = group
        self._set_timer(group, group.deadline_s if self._is_loaded else math.inf)

    def _is_current(self, group: Group) -> bool:
        return self._is_loaded and self._groups.get(group.id) is group

    def _set_timer(self, group: Group, deadline_s: float) -> None:
        timer = self._timers.get(group)
        if timer is not None:
            timer.deadline = deadline_s if deadline_s < math.inf else -math.inf
        elif deadline_s < math.inf:
            self._timers[group] = trio.CancelScope(deadline=deadline_s)
            self._nursery.start_soon(self._expire, group)

    async def _expire(self, group: Group) -> None:
        with self._timers[group]:
            await trio.sleep_forever()
        del self._timers[group]
        if self._is_current(group):
            group.expire(trio.current_time())
            self._carry_out(group)

    def _store(self, group: Group, store: Store) -> None:
        def report(error: ErrorCode) -> None:
            if store.on_stored is not None:
                store.on_stored(_STORE_ERRORS.get(error, error), trio.current_time())

        async def wait(end_offset: int) -> None:
            error = ErrorCode.NONE
            try:
                await self._wait_replicated(end_offset)
            except ApiError as failure:
                error = failure.code
            if self._is_current(group):
                report(error)
                self._carry_out(group)

        store.value.current_state_timestamp = _timestamp_ms()
        try:
            self._nursery.start_soon(wait, self._append([GroupRecord(GroupMetadataKey(group.id), store.value)]))
        except ApiError as failure:
            report(failure.code)

    # -- offsets -------------------------------------------------------------------------------------------------

    def offsets(self, group_id: str) -> Mapping[PartitionName, OffsetCommitValue]:
        """Return the committed offsets of a group."""
        self._apply_replicated()
        return self._offsets.get(group_id, {})

    async def commit(self, group_id: str, offsets: Mapping[PartitionName, OffsetCommitValue]) -> None:
        """Write offsets, and wait until the ISR has them. Raises ApiError."""
        for value in offsets.values():
            value.commit_timestamp = _timestamp_ms()
        records = [OffsetRecord(OffsetCommitKey(group_id, *name), value) for name, value in offsets.items()]
        end_offset = self._append(records)
        self._unreplicated.extend((end_offset, record) for record in records)
        await self._wait_replicated(end_offset)
        self._apply_replicated()

    async def delete(self, group_id: str, names: Collection[PartitionName] | None = None) -> None:
        """Delete some offsets of a group, or all, and wait until the ISR has the deletion. Raises ApiError.

        An empty group that has no offsets left is deleted too; by the coordinator of Kafka 4 only with all of them.
        """
        await self._wait_replicated(self._delete(group_id, names))

    def delete_topics(self, is_deleted: Callable[[str], bool]) -> None:
        """Delete the offsets of deleted topics. They go even if the partition takes no write now, as in Kafka."""
        for group_id in {*self._offsets, *(record.key.group for _, record in self._unreplicated)}:
            if names := {name for name in self._names(group_id) if is_deleted(name[0])}:
                with suppress(ApiError):
                    self._delete(group_id, names)
                self._forget(group_id, names)

    def _names(self, group_id: str) -> set[PartitionName]:
        keys = (record.key for _, record in self._unreplicated if record.key.group == group_id)
        return {*self._offsets.get(group_id, ()), *((key.topic, key.partition) for key in keys)}

    def _delete(self, group_id: str, wanted: Collection[PartitionName] | None) -> int:
        group, known = self.group(group_id), self._names(group_id)
        names = known if wanted is None else known.intersection(wanted)
        records: list[Record] = [OffsetRecord(OffsetCommitKey(group_id, *name), None) for name in sorted(names)]
        ends_group = group.state is EMPTY and names == known and (wanted is None or not self._keeps_empty_groups)
        if not ends_group:
            self.create(group_id)
        if ends_group:
            records.append(GroupRecord(GroupMetadataKey(group_id), None))
        end_offset = self._append(records) if records else 0
        self._forget(group_id, names)
        if ends_group:
            self._groups.pop(group_id, None)
            self._set_timer(group, math.inf)
        return end_offset

    def _forget(self, group_id: str, names: Collection[PartitionName]) -> None:
        self._unreplicated = deque(
            (end_offset, record)
            for end_offset, record in self._unreplicated
            if record.key.group != group_id or (record.key.topic, record.key.partition) not in names
        )
        for name in names:
            self._apply(OffsetRecord(OffsetCommitKey(group_id, *name), None))

    def _apply_replicated(self) -> None:
        while self._unreplicated and self._unreplicated[0][0] <= self._replica.log.high_watermark:
            self._apply(self._unreplicated.popleft()[1])

    def _apply(self, record: OffsetRecord) -> None:
        key, value = record
        offsets = self._offsets.setdefault(key.group, {})
        if value is not None:
            offsets[key.topic, key.partition] = value
        else:
            offsets.pop((key.topic, key.partition), None)
        if not offsets:
            del self._offsets[key.group]

    # -- the partition -------------------------------------------------------------------------------------------

    def _append(self, records: Sequence[Record]) -> int:
        with _coordinator_errors():
            return self._replicas.append_records(self._replica, [encode_record(record) for record in records])

    async def _wait_replicated(self, end_offset: int) -> None:
        with _coordinator_errors():
            await self._replicas.wait_committed(self._replica, end_offset, self._commit_timeout_s)


@contextmanager
def _coordinator_errors() -> Iterator[None]:
    try:
        yield
    except ApiError as error:
        raise ApiError(_WRITE_ERRORS.get(error.code, error.code), error.message) from error
    except EncodeError as error:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, str(error)) from error


def _timestamp_ms() -> int:
    return time.time_ns() // 1_000_000
