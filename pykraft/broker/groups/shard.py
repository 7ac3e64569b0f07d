"""The groups of one partition of `__consumer_offsets`: their timers, their offsets, and the writes to the partition."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.coordinator.records import KeyAndValue
from pykraft.broker.coordinator.state_partition import StatePartition
from pykraft.broker.groups.group import EMPTY, STABLE, Group, Respond, Store
from pykraft.broker.groups.members import CONSUMER_PROTOCOL_TYPE
from pykraft.broker.groups.offsets import NO_PRODUCER, Commit, Marker, Offsets, PartitionName
from pykraft.broker.groups.offsets_topic import (
    GroupRecord,
    OffsetRecord,
    decode_record,
    encode_record,
    is_of_consumer_group,
)
from pykraft.broker.groups.settings import classic_settings
from pykraft.broker.settings import number
from pykraft.broker.storage.record_batch import decode_records, read_marker
from pykraft.controller.errors import ApiError
from pykraft.log.batch import read_header
from pykraft.protocol.errors import EncodeError, ErrorCode
from pykraft.protocol.messages.group_metadata_key import GroupMetadataKey
from pykraft.protocol.messages.group_metadata_value import GroupMetadataValue
from pykraft.protocol.messages.offset_commit_key import OffsetCommitKey
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue

if TYPE_CHECKING:
    from pykraft.broker.groups.consumer.group import ConsumerGroup

AnyGroup: TypeAlias = "Group | ConsumerGroup"

EXPIRY_RETRY_S: Final = 0.5
"""How soon a member of a consumer group is removed again if the partition has not taken the records."""
SETTINGS: Final = (
    "group.initial.rebalance.delay.ms", "group.max.size", "offsets.commit.timeout.ms", "offsets.retention.minutes",
    "offsets.retention.check.interval.ms",
)  # fmt: skip

_WRITE_ERRORS: Final = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.NOT_LEADER_OR_FOLLOWER: ErrorCode.NOT_COORDINATOR,
    ErrorCode.NETWORK_EXCEPTION: ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.MESSAGE_TOO_LARGE: ErrorCode.INVALID_COMMIT_OFFSET_SIZE,
}
"""The errors that clients get for those of the partition."""
_STORE_ERRORS: Final = {
    ErrorCode.REQUEST_TIMED_OUT: ErrorCode.REBALANCE_IN_PROGRESS,
    ErrorCode.INVALID_COMMIT_OFFSET_SIZE: ErrorCode.UNKNOWN_SERVER_ERROR,
}
"""Those that differ for the record of a classic group."""
_CONSUMER_GROUP_ERRORS: Final = _WRITE_ERRORS | {
    ErrorCode.REQUEST_TIMED_OUT: ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ErrorCode.MESSAGE_TOO_LARGE: ErrorCode.UNKNOWN_SERVER_ERROR,
}


@dataclass(slots=True)
class _Waiter:
    done: trio.Event = field(default_factory=trio.Event)
    response: Any = None


class Shard:
    """Loads a partition that this broker leads, and runs its groups until `unload`.

    A committed offset becomes visible when the high watermark has passed it, and a deletion at once.
    """

    def __init__(self, services: BrokerServices, partition: StatePartition) -> None:
        config = services.config
        self.partition, self._wall_time_ms = partition, services.replicas.wall_time_ms
        self._settings = classic_settings(config)
        self._commit_timeout_s = number(config, "offsets.commit.timeout.ms") / 1000
        self._retention_ms = number(config, "offsets.retention.minutes") * 60_000
        self._retention_check_s = number(config, "offsets.retention.check.interval.ms") / 1000
        self._is_new_coordinator = config.release.has_new_group_coordinator
        self._groups: dict[str, AnyGroup] = {}
        """The groups, except those that were loaded with only offsets."""
        self._stored_ms: dict[str, int] = {}
        """When each group's record was written; for an empty group, that is since when it is empty."""
        self._all_offsets = Offsets()
        self._load(services)
        partition.watch_batches(self._on_batch)
        partition.start_soon(self._expire_offsets_regularly)

    def _load(self, services: BrokerServices) -> None:
        stored: dict[str, GroupMetadataValue | None] = {}
        of_consumer_groups: dict[bytes, bytes | None] = {}
        for batch in self.partition.batches():
            self._on_batch(batch)
            header = read_header(batch)
            for each in () if header.is_control else decode_records(batch):
                if is_of_consumer_group(key := each.key or b""):
                    of_consumer_groups[key] = each.value
                    continue
                record = decode_record(key, each.value)
                if isinstance(record, GroupRecord):
                    stored[record.key.group] = record.value
                    continue
                group_id, name = record.key.group, (record.key.topic, record.key.partition)
                if record.value is None:
                    self._all_offsets.forget(group_id, [name])
                else:
                    self._all_offsets.add(Commit(each.offset, group_id, name, record.value, header.producer_id))
            self._all_offsets.advance(header.next_offset)
        for group_id, value in stored.items():
            if value is not None:
                self._stored_ms[group_id] = value.current_state_timestamp
                self._carry_out(Group.load(group_id, self._settings, value, trio.current_time()))
        if records := [(key, data) for key, data in of_consumer_groups.items() if data is not None]:
            from pykraft.broker.groups.consumer_environment import BrokerEnvironment

            for group in services.part(BrokerEnvironment).load(records, trio.current_time()):
                self._groups[group.id] = group
                self._set_timer(group, group.deadline_s)

    def _on_batch(self, batch: bytes) -> None:
        """Note the markers, which the transaction coordinators write."""
        if (header := read_header(batch)).is_control and (marker := read_marker(batch)) is not None:
            self._all_offsets.add(Marker(header.base_offset, marker.producer_id, marker.is_commit))

    def unload(self) -> None:
        """Send the waiting members to the next coordinator."""
        for group in self._groups.values():
            if isinstance(group, Group):
                group.unload(trio.current_time())
                self._carry_out(group)

    # -- groups --------------------------------------------------------------------------------------------------

    def groups(self) -> list[AnyGroup]:
        """Return all groups, including those that only have offsets."""
        return [self.group(group_id) for group_id in dict.fromkeys([*self._groups, *self._offsets.group_ids()])]

    def has_group(self, group_id: str) -> bool:
        return group_id in self._groups or self._offsets.has_group(group_id)

    def create(self, group_id: str) -> None:
        """Create an empty group unless it exists. As in Kafka, it stays even if the request that creates it fails."""
        self._groups.setdefault(group_id, self.group(group_id))

    def create_classic(self, group_id: str) -> None:
        """Like `create`, and let a classic group take the place of an empty consumer group. Raises ApiError."""
        group = self.group(group_id)
        if not isinstance(group, Group) and group.is_empty:
            self._append(group.records(deletes=True))
            del self._groups[group_id]
        self.create(group_id)

    def group(self, group_id: str) -> AnyGroup:
        """Return a group for reading; an unknown one is empty."""
        return self._groups.get(group_id) or Group(group_id, self._settings)

    @contextmanager
    def changing(self, group_id: str) -> Iterator[tuple[AnyGroup, float]]:
        """Yield a group and the time for an event, and carry out the event's effects at the end of the block.

        For a consumer group, raises ApiError as `storing` does.
        """
        group = self.group(group_id)
        if not isinstance(group, Group):
            with self.storing(group):
                yield group, trio.current_time()
            return
        try:
            yield group, trio.current_time()
        finally:
            self._carry_out(group)

    @contextmanager
    def storing(self, group: ConsumerGroup) -> Iterator[None]:
        """Write what the block changes in a consumer group, which may be taking the place of a classic one.

        Raises ApiError if the partition takes no write. After any ApiError the group is as it was.
        """
        former = self.group(group.id)
        try:
            yield
            with coordinator_errors(_CONSUMER_GROUP_ERRORS):
                records = group.records()
                if former is not group and self.has_group(group.id):
                    records.insert(0, encode_record(GroupRecord(GroupMetadataKey(group.id), None)))
                if group.successor is not None:
                    records.append(self._group_record(group.id, group.successor.to_record()))
                if records:
                    self.partition.append(records)
        except ApiError:
            group.roll_back()
            raise
        _send(group.commit())
        self._groups[group.id] = group.successor or group
        self._set_timer(group, math.inf if group.successor else group.deadline_s)
        if group.successor is not None:
            self._carry_out(group.successor)
        if isinstance(former, Group):
            former.unload(trio.current_time(), ErrorCode.REBALANCE_IN_PROGRESS)
            _send(each for each in former.take_effects() if isinstance(each, Respond))
            self._set_timer(former, math.inf)

    async def wait_stored(self) -> None:
        """Wait until the ISR has the changes of consumer groups, as each response to a member does. Raises ApiError."""
        if (log := self.partition.log).high_watermark < log.end_offset:
            with coordinator_errors(_CONSUMER_GROUP_ERRORS):
                await self.partition.wait_replicated(log.end_offset, self._commit_timeout_s)

    async def respond(self, group_id: str, event: Callable[[AnyGroup, object, float], None]) -> Any:
        """Call `event` with the group, a waiter and the time, and return the waiter's response. Raises ApiError."""
        waiter = _Waiter()
        with self.changing(group_id) as (group, now_s):
            event(group, waiter, now_s)
        await (waiter.done.wait() if isinstance(group, Group) else self.wait_stored())
        return waiter.response

    def on_topics_changed(self, names: Collection[str] | None) -> None:
        """Tell the consumer groups of a change of some topics, or of any."""
        for group in self._groups.values():
            if not isinstance(group, Group):
                group.on_topics_changed(names)

    def _carry_out(self, group: Group) -> None:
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
        """Return whether this broker still coordinates a group, and no other has taken its place."""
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
        value.current_state_timestamp = self._stored_ms[group_id] = self._wall_time_ms()
        with coordinator_errors():
            return encode_record(GroupRecord(GroupMetadataKey(group_id), value))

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
            if self.is_current(group):
                report(error)
                self._carry_out(group)

        try:
            end_offset = self._append([self._group_record(group.id, store.value)])
            self.partition.start_soon(partial(wait, end_offset))
        except ApiError as failure:
            report(failure.code)

    # -- offsets -------------------------------------------------------------------------------------------------

    @property
    def _offsets(self) -> Offsets:
        self._all_offsets.advance(self.partition.log.high_watermark)
        return self._all_offsets

    def offsets(self, group_id: str) -> Mapping[PartitionName, OffsetCommitValue]:
        """Return the committed offsets of a group."""
        return self._offsets.committed(group_id)

    async def unstable(self, group_id: str) -> set[PartitionName]:
        """Return the partitions whose offsets of a group are about to change. Raises ApiError.

        The coordinator of Kafka 4 waits for the writes that are not replicated, and so names only transactions.
        """
        if not self._is_new_coordinator:
            return self._offsets.pending(group_id)
        if self._offsets.pending(group_id):
            await self._wait_replicated(self.partition.log.end_offset)
        return self._offsets.in_transactions(group_id)

    async def commit(
        self, group_id: str, offsets: Mapping[PartitionName, OffsetCommitValue], producer: tuple[int, int] | None
    ) -> None:
        """Write offsets, and wait until the ISR has them. Raises ApiError.

        With a producer's id and epoch, they count only once that producer's transaction commits.
        """
        records = [_offset_record(group_id, name, value) for name, value in offsets.items()]
        end_offset = self._append(records, producer)
        for position, (name, value) in enumerate(offsets.items(), end_offset - len(offsets)):
            self._offsets.add(Commit(position, group_id, name, value, producer[0] if producer else NO_PRODUCER))
        await self._wait_replicated(end_offset)

    async def delete(self, group_id: str, names: Collection[PartitionName] | None = None) -> None:
        """Delete some offsets of a group, or all, and wait until the ISR has the deletion. Raises ApiError.

        An empty group that has no offsets left is deleted too; by the coordinator of Kafka 4 only with all of them.
        """
        await self._wait_replicated(self._delete(group_id, names))

    def delete_topics(self, is_deleted: Callable[[str], bool], *, is_certain: bool) -> None:
        """Delete the offsets of deleted topics. They go even if the partition takes no write now, as in Kafka.

        If it `is_certain` that a topic was deleted, Kafka 3 also ends every other empty group without offsets.
        """
        for group in self.groups():
            names = {name for name in self._offsets.names(group.id) if is_deleted(name[0])}
            if names or (is_certain and group.is_empty and not self._is_new_coordinator):
                with suppress(ApiError):
                    self._delete(group.id, names)
                self._offsets.forget(group.id, names)

    def expire_offsets(self, now_ms: int) -> None:
        """Delete the offsets that are past their retention at that time, and the empty groups that then have none."""
        for group in self.groups():
            empty_since_ms, subscribed = None, set[str]()
            if not isinstance(group, Group):
                subscribed = group.subscribed
            elif group.protocol_type is not None and group.state is EMPTY:
                empty_since_ms = self._stored_ms.get(group.id)
            elif group.protocol_type is not None:
                is_known = group.protocol_type == CONSUMER_PROTOCOL_TYPE and group.state is STABLE
                if not is_known or group.subscribed is None:
                    continue
                subscribed = group.subscribed
            expired = self._offsets.expired(group.id, now_ms, self._retention_ms, empty_since_ms, subscribed)
            with suppress(ApiError):  # The next check tries again.
                if group.is_empty and expired == self._offsets.names(group.id):
                    self._delete(group.id, None)
                elif expired:
                    self._delete(group.id, expired)

    async def _expire_offsets_regularly(self) -> None:
        while True:
            await trio.sleep(self._retention_check_s)
            self.expire_offsets(self._wall_time_ms())

    def _delete(self, group_id: str, wanted: Collection[PartitionName] | None) -> int:
        group, known = self.group(group_id), self._offsets.names(group_id)
        names = known if wanted is None else known.intersection(wanted)
        records = [_offset_record(group_id, name, None) for name in sorted(names)]
        ends_group = group.is_empty and names == known and (wanted is None or not self._is_new_coordinator)
        if not ends_group:
            self.create(group_id)
        elif isinstance(group, Group):
            records.append(encode_record(GroupRecord(GroupMetadataKey(group_id), None)))
        else:
            records += group.records(deletes=True)
        end_offset = self._append(records) if records else 0
        self._offsets.forget(group_id, names)
        if ends_group:
            self._groups.pop(group_id, None)
            self._stored_ms.pop(group_id, None)
            self._set_timer(group, math.inf)
        return end_offset

    # -- the partition -------------------------------------------------------------------------------------------

    def _append(self, records: Sequence[KeyAndValue], producer: tuple[int, int] | None = None) -> int:
        with coordinator_errors():
            return self.partition.append(records, producer)

    async def _wait_replicated(self, end_offset: int) -> None:
        with coordinator_errors():
            await self.partition.wait_replicated(end_offset, self._commit_timeout_s)


def _send(effects: Iterable[Respond]) -> None:
    for effect in effects:
        waiter = cast("_Waiter", effect.waiter)
        waiter.response = effect.response
        waiter.done.set()


def _offset_record(group_id: str, name: PartitionName, value: OffsetCommitValue | None) -> KeyAndValue:
    with coordinator_errors():
        return encode_record(OffsetRecord(OffsetCommitKey(group_id, *name), value))


@contextmanager
def coordinator_errors(errors: Mapping[ErrorCode, ErrorCode] = _WRITE_ERRORS) -> Iterator[None]:
    """Turn the errors of a write to `__consumer_offsets` into those that clients get."""
    try:
        yield
    except ApiError as error:
        raise ApiError(errors.get(error.code, error.code), error.message) from error
    except EncodeError as error:
        raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, str(error)) from error
