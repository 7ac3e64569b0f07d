"""The state machine of a classic group: no IO and no clock. Source: GroupCoordinator.scala of Kafka 3.9.

The caller passes the time with every event, carries out `take_effects()` after it, and calls `expire` at `deadline_s`.
"""

import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from enum import Enum, StrEnum, auto
from functools import partial
from typing import Final, NamedTuple

from pykraft.broker.groups.members import (
    CONSUMER_PROTOCOL_TYPE,
    Member,
    common_protocols,
    select_protocol,
    subscribed_topics,
)
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.group_metadata_value import GroupMetadataValue
from pykraft.protocol.messages.join_group_request import JoinGroupRequestData
from pykraft.protocol.messages.join_group_response import JoinGroupResponseData, JoinGroupResponseMember
from pykraft.protocol.messages.sync_group_request import SyncGroupRequestData
from pykraft.protocol.messages.sync_group_response import SyncGroupResponseData

NEW_MEMBER_JOIN_TIMEOUT_S: Final = 300.0
MEMBER_ID_REQUIRED_SINCE: Final = 4
SKIP_ASSIGNMENT_SINCE: Final = 9


class GroupState(StrEnum):
    """The states, as DescribeGroups names them. A group that Kafka calls Dead does not exist here."""

    EMPTY = "Empty"
    PREPARING = "PreparingRebalance"
    COMPLETING = "CompletingRebalance"
    STABLE = "Stable"


class Event(Enum):
    MEMBERS_CHANGED = auto()
    MEMBERS_JOINED = auto()
    NOBODY_JOINED = auto()
    ASSIGNMENT_STORED = auto()


class Operation(Enum):
    SYNC = auto()
    HEARTBEAT = auto()
    COMMIT = auto()
    DELETE = auto()


EMPTY, PREPARING, COMPLETING, STABLE = GroupState

TRANSITIONS: Final[Mapping[tuple[GroupState, Event], GroupState]] = {
    (EMPTY, Event.MEMBERS_CHANGED): PREPARING,
    (PREPARING, Event.MEMBERS_CHANGED): PREPARING,
    (PREPARING, Event.MEMBERS_JOINED): COMPLETING,
    (PREPARING, Event.NOBODY_JOINED): EMPTY,
    (COMPLETING, Event.MEMBERS_CHANGED): PREPARING,
    (COMPLETING, Event.ASSIGNMENT_STORED): STABLE,
    (STABLE, Event.MEMBERS_CHANGED): PREPARING,
}
ERRORS: Final[Mapping[tuple[GroupState, Operation], ErrorCode]] = {
    (PREPARING, Operation.SYNC): ErrorCode.REBALANCE_IN_PROGRESS,
    (PREPARING, Operation.HEARTBEAT): ErrorCode.REBALANCE_IN_PROGRESS,
    (PREPARING, Operation.DELETE): ErrorCode.NON_EMPTY_GROUP,
    (COMPLETING, Operation.COMMIT): ErrorCode.REBALANCE_IN_PROGRESS,
    (COMPLETING, Operation.DELETE): ErrorCode.NON_EMPTY_GROUP,
    (STABLE, Operation.DELETE): ErrorCode.NON_EMPTY_GROUP,
}
"""Maps (group state, operation) to the error for an operation that is not allowed in that state."""


class IllegalTransitionError(RuntimeError):
    """An event has occurred that TRANSITIONS does not allow in the group's current state."""


class GroupSettings(NamedTuple):
    """The broker settings for classic groups: group.max.size and group.initial.rebalance.delay.ms."""

    max_size: int
    initial_rebalance_delay_ms: int


class Join(NamedTuple):
    """A JoinGroup request. A new member gets an id that ends with `id_suffix`; the response goes to `waiter`."""

    request: JoinGroupRequestData
    version: int
    client_id: str
    client_host: str
    id_suffix: str
    waiter: object

    @property
    def protocols(self) -> dict[str, bytes]:
        found: dict[str, bytes] = {}
        for protocol in self.request.protocols:
            found.setdefault(protocol.name, bytes(protocol.metadata))
        return found

    @property
    def rebalance_timeout_ms(self) -> int:
        return self.request.rebalance_timeout_ms if self.version else self.request.session_timeout_ms


class Respond(NamedTuple):
    """An instruction from the group state machine to its caller: respond to a JoinGroup or SyncGroup request."""

    waiter: object
    response: Message


class Store(NamedTuple):
    """An instruction from the group state machine to its caller: write `value` to `__consumer_offsets`.

    The caller then calls `on_stored`, if it is set, with the write's error code and the current time.
    """

    value: GroupMetadataValue
    on_stored: Callable[[ErrorCode, float], None] | None


type Effect = Respond | Store


def join_error(error: ErrorCode, member_id: str = "") -> JoinGroupResponseData:
    return JoinGroupResponseData(error_code=error, protocol_name=None, member_id=member_id)


class Group:
    """The state machine of a classic group: tracks its members and runs its rebalances."""

    type = "classic"

    def __init__(self, group_id: str, settings: GroupSettings) -> None:
        self.id = group_id
        self.state = EMPTY
        self.generation = 0
        self.protocol_type: str | None = None
        self.protocol: str | None = None
        self.leader_id: str | None = None
        self.members: dict[str, Member] = {}
        self.subscribed: set[str] | None = None
        """The topics to which the current generation subscribes, or None if the members' metadata cannot be decoded."""
        self.last_subscribed: set[str] = set()
        """The topics to which the group was subscribed before it became empty."""
        self._settings = settings
        self._pending: dict[str, float] = {}
        """The ids that were handed out with MEMBER_ID_REQUIRED, and when they expire."""
        self._unsynced: set[str] = set()
        self._phase_end_s = math.inf
        """The end of the wait for JoinGroup requests while PREPARING, and for SyncGroup requests after that."""
        self._initial_delay_end_s: float | None = None
        """The latest time to which the initial rebalance delay can be extended; None outside that delay."""
        self._has_grown = False
        self._effects: list[Effect] = []

    @classmethod
    def load(cls, group_id: str, settings: GroupSettings, value: GroupMetadataValue, now_s: float) -> Group:
        """Return the group as it was last stored; the sessions of its members begin again."""
        group = cls(group_id, settings)
        group.generation, group.protocol_type = value.generation, value.protocol_type or None
        if value.members:
            group.state, group.protocol, group.leader_id = STABLE, value.protocol, value.leader
        for record in value.members:
            member = group.members[record.member_id] = Member.from_record(record, value.protocol or "")
            member.renew_session(now_s)
        group.subscribed = subscribed_topics(group.members.values(), group.protocol)
        if len(group.members) > settings.max_size:
            group._rebalance(now_s)
        return group

    @classmethod
    def of_consumers(
        cls, group_id: str, settings: GroupSettings, generation: int, members: Iterable[Member], now_s: float
    ) -> Group:
        """Build a stable classic group from the remaining members of a consumer group that is downgraded."""
        group = cls(group_id, settings)
        group.state, group.generation, group.protocol_type = STABLE, generation, CONSUMER_PROTOCOL_TYPE
        for member in members:
            group.members[member.id] = member
            member.renew_session(now_s)
        group.protocol, group.leader_id = select_protocol(group.members.values()), next(iter(group.members))
        group.subscribed = subscribed_topics(group.members.values(), group.protocol)
        return group

    def to_record(self, assignments: Mapping[str, bytes] | None = None) -> GroupMetadataValue:
        """Build the group's record value for `__consumer_offsets`. `assignments` replaces the current assignments."""
        members = [
            each.to_record(self.protocol or "", each.assignment if assignments is None else assignments.get(key, b""))
            for key, each in self.members.items()
        ]
        return GroupMetadataValue(
            self.protocol_type or "", self.generation, self.protocol, self.leader_id, members=members
        )

    @property
    def state_name(self) -> str:
        return self.state.value

    @property
    def is_empty(self) -> bool:
        return self.state is EMPTY

    @property
    def deadline_s(self) -> float:
        """The time of the next timeout, at which `expire` must be called; infinite if there is none."""
        return min([self._phase_end_s, *self._pending.values(), *(each.deadline_s for each in self.members.values())])

    @property
    def is_unused(self) -> bool:
        """Whether the group has never had a member and has no pending one."""
        return self.state is EMPTY and not self.generation and not self._pending

    def take_effects(self) -> list[Effect]:
        effects, self._effects = self._effects, []
        return effects

    def error_of(self, operation: Operation) -> ErrorCode:
        """Return the error code with which the group's current state rejects an operation, or NONE."""
        return ERRORS.get((self.state, operation), ErrorCode.NONE)

    # -- events --------------------------------------------------------------------------------------------------

    def join(self, join: Join, now_s: float) -> None:
        """Handle JoinGroup."""
        member_id = join.request.member_id
        if not self._has_room_for(member_id):
            self._remove(member_id)
            self._respond(join.waiter, join_error(ErrorCode.GROUP_MAX_SIZE_REACHED))
        elif not self._supports(join):
            self._respond(join.waiter, join_error(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, member_id))
        elif not member_id:
            self._join_new(join, now_s)
        elif member_id in self._pending and join.request.group_instance_id is None:
            self._add(member_id, join, now_s)
        elif error := self._member_error(member_id, join.request.group_instance_id):
            self._respond(join.waiter, join_error(error, member_id))
        else:
            self._rejoin(self.members[member_id], join, now_s)
        self._complete_join_if_all_joined(now_s)

    def sync(self, request: SyncGroupRequestData, waiter: object, now_s: float) -> None:
        """Handle SyncGroup. The members get the leader's assignment once it is stored."""
        error = self._generation_error(request.member_id, request.group_instance_id, request.generation_id)
        if not error and (
            request.protocol_type not in (None, self.protocol_type)
            or request.protocol_name not in (None, self.protocol)
        ):
            error = ErrorCode.INCONSISTENT_GROUP_PROTOCOL
        if error := error or self.error_of(Operation.SYNC):
            self._respond(waiter, SyncGroupResponseData(error_code=error))
            return
        member = self.members[request.member_id]
        self._end_sync(member, ErrorCode.REBALANCE_IN_PROGRESS, now_s)  # An earlier request, on another connection.
        member.sync_waiter = waiter
        self._unsynced.discard(member.id)
        if not self._unsynced:
            self._phase_end_s = math.inf
        if self.state is STABLE:
            self._end_sync(member, ErrorCode.NONE, now_s)
        elif member.id == self.leader_id:
            assignments = {each.member_id: bytes(each.assignment) for each in request.assignments}
            self._store(assignments, partial(self._on_assignment_stored, self.generation, assignments))

    def heartbeat(self, member_id: str, instance_id: str | None, generation: int, now_s: float) -> ErrorCode:
        """Handle Heartbeat."""
        if error := self._generation_error(member_id, instance_id, generation):
            return error
        if not self.members[member_id].is_new:
            self.members[member_id].renew_session(now_s)
        return self.error_of(Operation.HEARTBEAT)

    def check_commit(self, member_id: str, instance_id: str | None, generation: int, now_s: float) -> ErrorCode:
        """Validate an OffsetCommit, which counts as a heartbeat, and return its error code.

        Only an empty group accepts commits from non-members.
        """
        if generation < 0 and self.state is EMPTY:
            return ErrorCode.NONE
        if error := self._generation_error(member_id, instance_id, generation) or self.error_of(Operation.COMMIT):
            return error
        self.heartbeat(member_id, instance_id, generation, now_s)
        return ErrorCode.NONE

    def check_transactional_commit(self, member_id: str, instance_id: str | None, generation: int) -> ErrorCode:
        """Validate the member and generation of a TxnOffsetCommit, and return the error code.

        Commits are allowed during a rebalance. Producers that predate KIP-447 send no member or generation, and are
        accepted.
        """
        if generation < 0 and (self.state is EMPTY or (not member_id and instance_id is None)):
            return ErrorCode.NONE
        return self._generation_error(member_id, instance_id, generation)

    def leave(self, member_id: str, instance_id: str | None, now_s: float) -> ErrorCode:
        """Handle one member of LeaveGroup; a static member can be named by its instance id alone."""
        if not member_id and (static := self._static_member(instance_id)) is not None:
            member_id = static.id
        if self._pending.pop(member_id, None) is None:
            if error := self._member_error(member_id, instance_id):
                return error
            self._remove(member_id)
            self._rebalance(now_s)
        self._complete_join_if_all_joined(now_s)
        return ErrorCode.NONE

    def leave_all(self, identities: Sequence[tuple[str, str | None]], now_s: float) -> list[ErrorCode]:
        """Handle LeaveGroup, and return an error code for each (member id, instance id)."""
        return [self.leave(*each, now_s) for each in identities]

    def force_rebalance(self, now_s: float) -> None:
        """Make the members join again, as if one had changed its subscription."""
        if self.members:
            self._rebalance(now_s)

    def expire(self, now_s: float) -> None:
        """Remove the members whose time is up, and end a phase of a rebalance that has timed out."""
        self._pending = {member_id: end_s for member_id, end_s in self._pending.items() if end_s > now_s}
        expired = {member.id for member in self.members.values() if member.deadline_s <= now_s}
        if self._phase_end_s <= now_s and self.state is not PREPARING:
            expired |= self._unsynced
        for member_id in expired:
            self._remove(member_id)
        if expired:
            self._rebalance(now_s)
        if self.state is PREPARING and self._phase_end_s <= now_s:
            self._on_join_timeout(now_s)
        self._complete_join_if_all_joined(now_s)

    def unload(self, now_s: float, error: ErrorCode = ErrorCode.NOT_COORDINATOR) -> None:
        """Fail the pending JoinGroup and SyncGroup requests, because the group has moved or been replaced."""
        for member in self.members.values():
            self._end_join(member, join_error(error, member.id))
            self._end_sync(member, error, now_s)

    # -- checks --------------------------------------------------------------------------------------------------

    def _has_room_for(self, member_id: str) -> bool:
        counted = [
            each.id for each in self.members.values() if self.state is not PREPARING or each.join_waiter is not None
        ]
        return member_id in counted or len(counted) < self._settings.max_size

    def _supports(self, join: Join) -> bool:
        request = join.request
        is_of_type = bool(request.protocol_type) if self.state is EMPTY else request.protocol_type == self.protocol_type
        return is_of_type and bool(common_protocols(self.members.values(), join.protocols))

    def _static_member(self, instance_id: str | None) -> Member | None:
        if instance_id is None:
            return None
        return next((member for member in self.members.values() if member.instance_id == instance_id), None)

    def _member_error(self, member_id: str, instance_id: str | None) -> ErrorCode:
        member = self.members.get(member_id) if instance_id is None else self._static_member(instance_id)
        if member is None:
            return ErrorCode.UNKNOWN_MEMBER_ID
        return ErrorCode.NONE if member.id == member_id else ErrorCode.FENCED_INSTANCE_ID

    def _generation_error(self, member_id: str, instance_id: str | None, generation: int) -> ErrorCode:
        stale = ErrorCode.NONE if generation == self.generation else ErrorCode.ILLEGAL_GENERATION
        return self._member_error(member_id, instance_id) or stale

    # -- members -------------------------------------------------------------------------------------------------

    def _join_new(self, join: Join, now_s: float) -> None:
        instance_id = join.request.group_instance_id
        member_id = f"{join.client_id if instance_id is None else instance_id}-{join.id_suffix}"
        if (static := self._static_member(instance_id)) is not None:
            self._replace_static(static, member_id, join, now_s)
        elif instance_id is None and join.version >= MEMBER_ID_REQUIRED_SINCE:
            self._pending[member_id] = now_s + join.request.session_timeout_ms / 1000
            self._respond(join.waiter, join_error(ErrorCode.MEMBER_ID_REQUIRED, member_id))
        else:
            self._add(member_id, join, now_s)

    def _add(self, member_id: str, join: Join, now_s: float) -> None:
        request = join.request
        self._pending.pop(member_id, None)
        self._has_grown = self.state is PREPARING and not self.generation
        self.protocol_type, self.leader_id = request.protocol_type, self.leader_id or member_id
        self.members[member_id] = Member(
            member_id,
            request.group_instance_id,
            join.client_id,
            join.client_host,
            join.rebalance_timeout_ms,
            request.session_timeout_ms,
            join.protocols,
            is_new=True,
            session_end_s=now_s + NEW_MEMBER_JOIN_TIMEOUT_S,
            join_waiter=join.waiter,
        )
        self._rebalance(now_s)

    def _rejoin(self, member: Member, join: Join, now_s: float) -> None:
        is_unchanged = [*member.protocols.items()] == [*join.protocols.items()]
        wants_to_assign = self.state is STABLE and member.id == self.leader_id
        if is_unchanged and self.state is not PREPARING and not wants_to_assign:
            self._respond(join.waiter, self._joined(member))  # It has missed the response.
        else:
            self._update(member, join)
            self._rebalance(now_s)

    def _update(self, member: Member, join: Join) -> None:
        self._end_join(member, join_error(ErrorCode.REBALANCE_IN_PROGRESS, member.id))  # On another connection.
        member.protocols, member.join_waiter = join.protocols, join.waiter
        member.rebalance_timeout_ms = join.rebalance_timeout_ms
        member.session_timeout_ms = join.request.session_timeout_ms

    def _replace_static(self, old: Member, member_id: str, join: Join, now_s: float) -> None:
        """Give a restarted static member its former place, if possible without a rebalance (KIP-345)."""
        former_leader_id, member = self.leader_id, replace(old, id=member_id, join_waiter=None, sync_waiter=None)
        self._swap(old, member, now_s)
        self._update(member, join)
        if self.state is STABLE and select_protocol(self.members.values()) == self.protocol:
            self._store(None, partial(self._on_static_stored, old, member, join.version, former_leader_id))
        else:
            self._rebalance(now_s)

    def _swap(self, old: Member, new: Member, now_s: float) -> None:
        self._end_join(old, join_error(ErrorCode.FENCED_INSTANCE_ID, old.id))
        self._end_sync(old, ErrorCode.FENCED_INSTANCE_ID, now_s)
        del self.members[old.id]
        self.members[new.id] = new
        new.renew_session(now_s)
        if self.leader_id == old.id:
            self.leader_id = new.id
        if old.id in self._unsynced:
            self._unsynced ^= {old.id, new.id}

    def _on_static_stored(
        self, old: Member, member: Member, version: int, former_leader_id: str | None, error: ErrorCode, now_s: float
    ) -> None:
        if self.state is not STABLE or member.join_waiter is None:
            return  # A rebalance or a later instance has taken over.
        if error:
            self._end_join(member, join_error(error))
            self._swap(member, old, now_s)
            return
        response = self._joined(member)
        if version >= SKIP_ASSIGNMENT_SINCE:
            response.skip_assignment = member.id == self.leader_id
        else:  # A member that knew that it leads would assign partitions, which a stable group does not pass on.
            response.leader, response.members = former_leader_id or "", []
        self._end_join(member, response)
        member.renew_session(now_s)

    def _remove(self, member_id: str) -> None:
        self._pending.pop(member_id, None)
        self._unsynced.discard(member_id)
        if (member := self.members.pop(member_id, None)) is not None:
            self._end_join(member, join_error(ErrorCode.UNKNOWN_MEMBER_ID))
            self._end_sync(member, ErrorCode.UNKNOWN_MEMBER_ID, math.inf)
        if self.leader_id == member_id:
            self.leader_id = next(iter(self.members), None)

    # -- rebalances ----------------------------------------------------------------------------------------------

    def _move(self, event: Event) -> None:
        if (self.state, event) not in TRANSITIONS:
            raise IllegalTransitionError(f"group {self.id}: {event.name} in state {self.state}")
        self.state = TRANSITIONS[self.state, event]

    @property
    def _rebalance_timeout_s(self) -> float:
        return max([0, *(member.rebalance_timeout_ms for member in self.members.values())]) / 1000

    def _rebalance(self, now_s: float, sync_error: ErrorCode = ErrorCode.REBALANCE_IN_PROGRESS) -> None:
        """Begin a rebalance, unless the group is waiting for its members to join already."""
        before = self.state
        self._move(Event.MEMBERS_CHANGED)
        if before is PREPARING:
            return
        self._unsynced.clear()
        self._phase_end_s = now_s + self._rebalance_timeout_s
        if before is EMPTY:
            self._initial_delay_end_s = self._phase_end_s
            self._phase_end_s = now_s + self._settings.initial_rebalance_delay_ms / 1000
        if before is COMPLETING:
            for member in self.members.values():
                member.assignment = b""
                self._end_sync(member, sync_error, now_s)

    def _on_join_timeout(self, now_s: float) -> None:
        if self._initial_delay_end_s is not None and self._has_grown and now_s < self._initial_delay_end_s:
            self._has_grown = False
            self._phase_end_s = min(now_s + self._settings.initial_rebalance_delay_ms / 1000, self._initial_delay_end_s)
        else:
            self._complete_join(now_s)

    def _complete_join_if_all_joined(self, now_s: float) -> None:
        is_waiting_for_others = self._initial_delay_end_s is not None or self._pending
        have_all_joined = all(member.join_waiter is not None for member in self.members.values())
        if self.state is PREPARING and have_all_joined and not is_waiting_for_others:
            self._complete_join(now_s)

    def _complete_join(self, now_s: float) -> None:
        """End the join phase, and begin the next generation.

        Dynamic members that have not rejoined are removed. Static members stay until their sessions expire. If only
        static members remain and none has rejoined, the join phase continues.
        """
        self._initial_delay_end_s = None
        for member in [*self.members.values()]:
            if member.join_waiter is None and member.instance_id is None:
                self._remove(member.id)
        joined = [member.id for member in self.members.values() if member.join_waiter is not None]
        if not self.members:
            self._move(Event.NOBODY_JOINED)
            self.generation, self.protocol, self._phase_end_s = self.generation + 1, None, math.inf
            self.subscribed, self.last_subscribed = set(), self.subscribed or self.last_subscribed
            self._store({}, None)
        elif not joined:
            self._phase_end_s = now_s + self._rebalance_timeout_s if self._rebalance_timeout_s else math.inf
        else:
            self._move(Event.MEMBERS_JOINED)
            self.generation, self.protocol = self.generation + 1, select_protocol(self.members.values())
            self.subscribed = subscribed_topics(self.members.values(), self.protocol)
            self.leader_id = self.leader_id if self.leader_id in joined else joined[0]
            self._unsynced, self._phase_end_s = set(self.members), now_s + self._rebalance_timeout_s
            for member in self.members.values():
                self._end_join(member, self._joined(member))
                member.is_new = False
                member.renew_session(now_s)

    def _on_assignment_stored(
        self, generation: int, assignments: Mapping[str, bytes], error: ErrorCode, now_s: float
    ) -> None:
        if self.state is not COMPLETING or generation != self.generation:
            return
        if error:
            self._rebalance(now_s, error)
            return
        self._move(Event.ASSIGNMENT_STORED)
        for member in self.members.values():
            member.assignment = assignments.get(member.id, b"")
            self._end_sync(member, ErrorCode.NONE, now_s)

    # -- effects -------------------------------------------------------------------------------------------------

    def _respond(self, waiter: object, response: Message) -> None:
        self._effects.append(Respond(waiter, response))

    def _joined(self, member: Member) -> JoinGroupResponseData:
        """Return the response that tells a member the current generation; the leader also gets all members."""
        listed = self.members.values() if member.id == self.leader_id else ()
        protocol = self.protocol or ""
        return JoinGroupResponseData(
            generation_id=self.generation,
            protocol_type=self.protocol_type,
            protocol_name=protocol,
            leader=self.leader_id or "",
            member_id=member.id,
            members=[JoinGroupResponseMember(each.id, each.instance_id, each.protocols[protocol]) for each in listed],
        )

    def _end_join(self, member: Member, response: JoinGroupResponseData) -> None:
        if member.join_waiter is not None:
            self._respond(member.join_waiter, response)
            member.join_waiter = None

    def _end_sync(self, member: Member, error: ErrorCode, now_s: float) -> None:
        if member.sync_waiter is None:
            return
        response = SyncGroupResponseData(error_code=error)
        if not error:
            response.protocol_type, response.protocol_name = self.protocol_type, self.protocol
            response.assignment = member.assignment
        self._respond(member.sync_waiter, response)
        member.sync_waiter = None
        member.renew_session(now_s)

    def _store(
        self, assignments: Mapping[str, bytes] | None, on_stored: Callable[[ErrorCode, float], None] | None
    ) -> None:
        self._effects.append(Store(self.to_record(assignments), on_stored))
