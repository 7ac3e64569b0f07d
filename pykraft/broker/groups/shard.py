"""Runs the groups of one `__consumer_offsets` partition: stores their changes, sets timers and sends responses."""

import math
from collections.abc import Callable, Collection, Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, cast

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.coordinator.records import KeyAndValue
from pykraft.broker.coordinator.state_partition import StatePartition
from pykraft.broker.groups.consumer.group import ConsumerGroup
from pykraft.broker.groups.consumer_environment import BrokerEnvironment
from pykraft.broker.groups.group import Group, Respond, Store
from pykraft.broker.groups.history import History
from pykraft.broker.groups.offset_manager import OffsetManager
from pykraft.broker.groups.offsets_topic import (
    GroupRecord,
    OffsetRecord,
    decode_record,
    encode_record,
    is_of_consumer_group,
)
from pykraft.broker.groups.settings import classic_settings
from pykraft.broker.groups.writer import CLASSIC_GROUP_ERRORS, CONSUMER_GROUP_ERRORS, Writer, coordinator_errors
from pykraft.broker.settings import number
from pykraft.broker.storage.record_batch import decode_records
from pykraft.core.controller.errors import ApiError
from pykraft.core.log.batch import read_header
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.group_metadata_key import GroupMetadataKey
from pykraft.protocol.messages.group_metadata_value import GroupMetadataValue

type AnyGroup = Group | ConsumerGroup

EXPIRY_RETRY_S: Final = 0.5
"""The delay before retrying to remove an expired consumer group member after a failed write."""
SETTINGS: Final = ("group.initial.rebalance.delay.ms", "group.max.size", "offsets.commit.timeout.ms")


@dataclass(slots=True)
class _Waiter:
    done: trio.Event = field(default_factory=trio.Event)
    response: Any = None


class Shard:
    """Loads and coordinates the groups in one `__consumer_offsets` partition that this broker leads, until `unload`."""

    def __init__(self, services: BrokerServices, partition: StatePartition) -> None:
        config = services.config
        self.partition, self._wall_time_ms = partition, services.replicas.wall_time_ms
        self._settings = classic_settings(config)
        self.is_new_coordinator = config.release.has_new_group_coordinator
        self.writer = Writer(partition, number(config, "offsets.commit.timeout.ms") / 1000, self.is_new_coordinator)
        self.offsets = OffsetManager(self.writer)
        self._groups: dict[str, AnyGroup] = {}
        """The groups by id. A group that had committed offsets but no group record is not added when loading."""
        self.stored_ms: dict[str, int] = {}
        """The time at which each group's record was last written; for an empty group, the time it became empty."""
        self._history: History[AnyGroup] = History()
        self._load(services)
        partition.watch_batches(self.offsets.on_batch)

    def _load(self, services: BrokerServices) -> None:
        stored: dict[str, GroupMetadataValue | None] = {}
        of_consumer_groups: dict[bytes, bytes | None] = {}
        for batch in self.partition.batches():
            header, offsets = read_header(batch), dict[int, OffsetRecord]()
            if not header.is_control:
                for log_record in decode_records(batch):
                    if is_of_consumer_group(key := log_record.key or b""):
                        of_consumer_groups[key] = log_record.value
                    elif isinstance(record := decode_record(key, log_record.value), GroupRecord):
                        stored[record.key.group] = record.value
                    else:
                        offsets[log_record.offset] = record
            self.offsets.load(header, batch, offsets)
        for group_id, value in stored.items():
            if value is not None:
                self.stored_ms[group_id] = value.current_state_timestamp
                self._groups[group_id] = classic = Group.load(group_id, self._settings, value, trio.current_time())
                self._apply_effects(classic)
        if records := [(key, data) for key, data in of_consumer_groups.items() if data is not None]:
            for group in services.part(BrokerEnvironment).load(records, trio.current_time()):
                self._groups[group.id] = group
                self._set_timer(group, group.deadline_s)

    def unload(self) -> None:
        """Fail the pending JoinGroup and SyncGroup requests with NOT_COORDINATOR."""
        for group in self._groups.values():
            if isinstance(group, Group):
                group.unload(trio.current_time())
                self._apply_effects(group)

    def groups(self) -> list[AnyGroup]:
        """Return all groups, including those that only have offsets."""
        return [self.group(each) for each in dict.fromkeys([*self._groups, *self.offsets.current.group_ids()])]

    def has_group(self, group_id: str) -> bool:
        return group_id in self._groups or self.offsets.current.has_group(group_id)

    def create(self, group_id: str) -> None:
        """Create an empty group unless it exists. As in Kafka, it stays even if the request that creates it fails."""
        if not self.has_group(group_id):
            self._note_change(group_id, is_written=False)
        self._groups.setdefault(group_id, self.group(group_id))

    def create_classic(self, group_id: str) -> None:
        """Create a classic group for a JoinGroup, if the group is missing or is an empty consumer group.

        Kafka 4's coordinator writes the new group to the log at once. Raises ApiError.
        """
        former = self.group(group_id)
        replaces = not isinstance(former, Group) and former.is_empty
        if replaces or (self.is_new_coordinator and not self.has_group(group_id)):
            group = Group(group_id, self._settings)
            tombstones = [] if isinstance(former, Group) else former.records(deletes=True)
            self.writer.append([*tombstones, self._group_record(group_id, group.to_record())])
            self._note_change(group_id)
            self._groups[group_id] = group
        self.create(group_id)

    def visible(self, group_id: str) -> AnyGroup | None:
        """Return a group as read-only requests see it, which in Kafka 4 is its state at the high watermark.

        As in Kafka, the members of a classic group are always the latest.
        """
        latest = self.group(group_id) if self.has_group(group_id) else None
        return self._history.at(self.partition.log.high_watermark).get(group_id, latest)

    def visible_groups(self) -> list[AnyGroup]:
        """Return all groups as read-only requests see them; see `visible`."""
        groups = {each.id: each for each in self.groups()} | self._history.at(self.partition.log.high_watermark)
        return [each for each in groups.values() if each is not None]

    def _note_change(self, group_id: str, *, is_written: bool = True) -> None:
        """Save a group's state before a change, so that read requests see that state until the change is replicated.

        This applies only to Kafka 4's coordinator. Pass `is_written=False` for a change without a log record, which
        becomes visible once the next write is replicated.
        """
        if self.is_new_coordinator:
            group, log = self.group(group_id), self.partition.log
            stored = group if isinstance(group, Group) else group.as_stored()
            former = stored if self.has_group(group_id) else None
            self._history.add(log.end_offset + (not is_written), group_id, former, log.high_watermark)

    def remove(self, group: AnyGroup) -> None:
        """Forget a group whose deletion is in the log."""
        self._note_change(group.id)
        self._groups.pop(group.id, None)
        self.stored_ms.pop(group.id, None)
        self._set_timer(group, math.inf)

    def group(self, group_id: str) -> AnyGroup:
        """Return the group with this id. For an unknown id, return an empty classic group without storing it."""
        return self._groups.get(group_id) or Group(group_id, self._settings)

    @contextmanager
    def changing(self, group_id: str) -> Iterator[tuple[AnyGroup, float]]:
        """Yield a group and the current time, so that the `with` block can change the group.

        Afterwards, write the resulting records and send the resulting responses. Raises ApiError if the change of a
        consumer group cannot be stored.
        """
        group = self.group(group_id)
        if not isinstance(group, Group):
            with self.storing(group):
                yield group, trio.current_time()
            return
        try:
            yield group, trio.current_time()
        finally:
            self._apply_effects(group)

    @contextmanager
    def storing(self, group: ConsumerGroup) -> Iterator[None]:
        """Store the changes that the `with` block makes to a consumer group, which may be replacing a classic group.

        Raises ApiError if the write fails. Any ApiError rolls the group back.
        """
        former = self.group(group.id)
        try:
            yield
            with coordinator_errors(CONSUMER_GROUP_ERRORS):
                records = group.records()
                if former is not group and self.has_group(group.id):
                    records.insert(0, group_tombstone(group.id))
                if group.successor is not None:
                    records.append(self._group_record(group.id, group.successor.to_record()))
                if records:
                    self.partition.append(records, needs_min_isr=False)
                    self._note_change(group.id)
        except ApiError:
            group.roll_back()
            raise
        _send(group.commit())
        self._groups[group.id] = group.successor or group
        self._set_timer(group, math.inf if group.successor else group.deadline_s)
        if group.successor is not None:
            self._apply_effects(group.successor)
        if isinstance(former, Group):
            former.unload(trio.current_time(), ErrorCode.REBALANCE_IN_PROGRESS)
            _send(each for each in former.take_effects() if isinstance(each, Respond))
            self._set_timer(former, math.inf)

    async def respond(self, group_id: str, event: Callable[[AnyGroup, object, float], None]) -> Any:
        """Apply a request that may have to wait, such as JoinGroup, to a group, and return its response.

        The request is applied by calling `event(group, waiter, now_s)`, where `waiter` receives the response. Raises
        ApiError. With Kafka 4's coordinator, a waiting request to a classic group fails if the last write to this
        `__consumer_offsets` partition is not replicated in time.
        """
        waiter = _Waiter()
        with self.changing(group_id) as (group, now_s):
            event(group, waiter, now_s)
        if not isinstance(group, Group):
            if not waiter.response.error_code:
                await self.writer.wait_stored()
            return waiter.response
        log = self.partition.log
        if self.is_new_coordinator and log.high_watermark < (end_offset := log.end_offset):
            with trio.move_on_after(self.writer.timeout_s):
                await waiter.done.wait()
            if not waiter.done.is_set() and log.high_watermark < end_offset:
                raise ApiError(ErrorCode.COORDINATOR_NOT_AVAILABLE, "The last write of the coordinator has timed out.")
        await waiter.done.wait()
        return waiter.response

    def on_topics_changed(self, names: Collection[str] | None) -> None:
        """Tell the consumer groups that the named topics have changed; None means that any topic may have."""
        for group in self._groups.values():
            if not isinstance(group, Group):
                group.on_topics_changed(names)

    def _apply_effects(self, group: Group) -> None:
        while effects := group.take_effects():
            for effect in effects:
                if isinstance(effect, Respond):
                    _send([effect])
                else:
                    self._store(group, effect)
        if not group.is_unused:
            self._groups[group.id] = group
        self._set_timer(group, group.deadline_s)

    def is_current(self, group: AnyGroup) -> bool:
        """Return whether this shard is still loaded, and `group` has been neither removed nor replaced."""
        return self.partition.is_loaded and self._groups.get(group.id) is group

    def _set_timer(self, group: AnyGroup, deadline_s: float) -> None:
        self.partition.set_timer(group, deadline_s, partial(self._expire, group))

    def _expire(self, group: AnyGroup) -> None:
        if not self.is_current(group):
            return
        try:
            with self.changing(group.id) as (_, now_s):
                group.expire(now_s)
        except ApiError:
            self._set_timer(group, trio.current_time() + EXPIRY_RETRY_S)

    def _group_record(self, group_id: str, value: GroupMetadataValue) -> KeyAndValue:
        value.current_state_timestamp = self.stored_ms[group_id] = self._wall_time_ms()
        with coordinator_errors():
            return encode_record(GroupRecord(GroupMetadataKey(group_id), value))

    def _store(self, group: Group, store: Store) -> None:
        def report(error: ErrorCode) -> None:
            if store.on_stored is not None:
                store.on_stored(CLASSIC_GROUP_ERRORS.get(error, error), trio.current_time())

        async def wait(end_offset: int) -> None:
            error = ErrorCode.NONE
            try:
                await self.writer.wait_replicated(end_offset)
            except ApiError as failure:
                error = failure.code
            if self.is_current(group):
                report(error)
                self._apply_effects(group)

        try:
            end_offset = self.writer.append([self._group_record(group.id, store.value)])
            self.partition.start_soon(partial(wait, end_offset))
        except ApiError as failure:
            report(failure.code)


def group_tombstone(group_id: str) -> KeyAndValue:
    """Return the record that deletes a classic group."""
    return encode_record(GroupRecord(GroupMetadataKey(group_id), None))


def _send(effects: Iterable[Respond]) -> None:
    for effect in effects:
        waiter = cast("_Waiter", effect.waiter)
        waiter.response = effect.response
        waiter.done.set()
