"""The state machine of a consumer group: no IO and no timer. Source: GroupMetadataManager.java of Kafka 4.0 to 4.4.

An event changes `state`, or raises ApiError. The caller then writes the `records` and calls `commit`, or
calls `roll_back`. It calls `expire` at `deadline_s`. Classic members use the methods of a classic `Group`.
"""

import math
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from enum import Enum, StrEnum, auto
from hashlib import blake2b
from typing import NamedTuple, Protocol

from msgspec.structs import replace

from pykraft.broker.consumer_group_settings import Settings
from pykraft.broker.coordinator.records import KeyAndValue
from pykraft.broker.groups.consumer import classic
from pykraft.broker.groups.consumer.assignors import ASSIGNORS, Subscriber
from pykraft.broker.groups.consumer.reconciliation import advance, can_advance, revoke_unsubscribed
from pykraft.broker.groups.consumer.records import changes
from pykraft.broker.groups.consumer.state import (
    JOIN_EPOCH,
    LEAVE_EPOCH,
    STATIC_LEAVE_EPOCH,
    ClassicProtocols,
    Matches,
    MemberState,
    Ownership,
    State,
    Subscription,
)
from pykraft.broker.groups.group import (
    MEMBER_ID_REQUIRED_SINCE,
    Group,
    GroupSettings,
    Join,
    Operation,
    Respond,
    join_error,
)
from pykraft.broker.groups.members import CONSUMER_PROTOCOL_TYPE
from pykraft.broker.groups.offsets import PartitionName
from pykraft.broker.patterns.syntax import compile_pattern
from pykraft.common.partitions import by_topic
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import TopicImage, TopicPartition
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import consumer_group_heartbeat_response as r
from pykraft.protocol.messages.consumer_group_heartbeat_request import ConsumerGroupHeartbeatRequestData
from pykraft.protocol.messages.join_group_response import JoinGroupResponseData
from pykraft.protocol.messages.sync_group_request import SyncGroupRequestData
from pykraft.protocol.messages.sync_group_response import SyncGroupResponseData

type Owned = Collection[TopicPartition] | None
"""The partitions that a member reports as owned, or None if its request omits them."""


class Environment(Protocol):
    """The broker's settings, metadata and clock, as a consumer group needs them.

    `new_topics_offset` is the metadata offset at which a topic was last created.
    """

    release: Release
    classic: GroupSettings
    new_topics_offset: int

    @property
    def image(self) -> MetadataImage: ...

    def settings(self, group_id: str) -> Settings: ...

    def wall_time_ms(self) -> int: ...


class Phase(StrEnum):
    """A consumer group's state, as reported by ConsumerGroupDescribe. It is derived from the epochs."""

    EMPTY = "Empty"
    ASSIGNING = "Assigning"
    RECONCILING = "Reconciling"
    STABLE = "Stable"


class Timer(Enum):
    """The actions that a member must complete before a deadline, or else be removed from the group."""

    HEARTBEAT = auto()
    REVOKE = auto()
    JOIN = auto()
    SYNC = auto()


class Heartbeat(NamedTuple):
    """A valid ConsumerGroupHeartbeat request. A member that has not chosen an id gets `new_member_id`."""

    request: ConsumerGroupHeartbeatRequestData
    client_id: str
    client_host: str
    new_member_id: str

    @property
    def owned(self) -> Owned:
        topics = self.request.topic_partitions
        if topics is None:
            return None
        return {TopicPartition(each.topic_id, index) for each in topics for index in each.partitions}

    @property
    def is_full(self) -> bool:
        """Whether the member sends all its fields, as it does after an error or a lost response."""
        request = self.request
        subscribes = (request.subscribed_topic_names, request.subscribed_topic_regex) != (None, None)
        return subscribes and request.rebalance_timeout_ms != -1 and request.topic_partitions is not None

    def applied_to(self, old: Subscription) -> Subscription:
        """Return a member's subscription after this request, which has only the fields that have changed."""
        request = self.request
        names, pattern = request.subscribed_topic_names, request.subscribed_topic_regex
        return Subscription(
            request.instance_id or old.instance_id,
            request.rack_id or old.rack_id,
            self.client_id,
            self.client_host,
            old.topics if names is None else frozenset(names),
            old.pattern if pattern is None else pattern,
            old.rebalance_timeout_ms if request.rebalance_timeout_ms == -1 else request.rebalance_timeout_ms,
            request.server_assignor or old.assignor,
        )


class ConsumerGroup:
    """A KIP-848 consumer group: its members, its target assignment, and each member's progress towards that target."""

    type = "consumer"
    protocol_type = CONSUMER_PROTOCOL_TYPE

    def __init__(self, group_id: str, environment: Environment) -> None:
        first_epoch = int(environment.release.batches_assignments)
        self.id = group_id
        self.state = State(epoch=first_epoch, assignment_epoch=first_epoch)
        self.stored: State | None = None
        self.successor: Group | None = None
        """The classic group that takes this one's place, now that only classic members are left."""
        self.is_matching = False
        """Whether the group's regular expressions are being matched against the topic names right now."""
        self.last_subscribed: set[str] = set()
        """The topics to which the group was subscribed before it became empty."""
        self._environment, self._release = environment, environment.release
        self._timers: dict[tuple[str, Timer], float] = {}
        self._have_topics_changed = True
        self._responses: list[Respond] = []

    @classmethod
    def load(cls, group_id: str, environment: Environment, state: State, now_s: float) -> ConsumerGroup:
        """Return the group as it was last stored; the sessions of its members begin again."""
        group = cls(group_id, environment)
        group.state, group.stored, group.last_subscribed = state.copy(), state, state.subscribed
        for member_id, each in state.ownerships.items():
            group._renew_session(member_id, now_s)
            if each.state is MemberState.UNREVOKED and each.epoch != STATIC_LEAVE_EPOCH:
                group._start(member_id, Timer.REVOKE, now_s)
        return group

    @classmethod
    def succeeding(cls, former: Group, environment: Environment, now_s: float) -> ConsumerGroup:
        """Convert the classic group `former`, with its members, to a consumer group. Raises ApiError."""
        group, settings = cls(former.id, environment), environment.settings(former.id)
        if not former.members:
            return group
        if not settings.upgrades:
            raise classic.cannot_upgrade(former.id, "online upgrade is disabled by group.consumer.migration.policy")
        if former.protocol_type != CONSUMER_PROTOCOL_TYPE:
            raise classic.cannot_upgrade(former.id, "the group does not use the consumer embedded protocol")
        if len(former.members) > settings.max_size:
            raise classic.cannot_upgrade(former.id, "the group size exceeds group.consumer.max.size")
        group.state = classic.upgraded_state(former, environment.image)
        group.state.topics_hash = group._topics_hash()
        for member_id in former.members:
            group._renew_session(member_id, now_s)
        return group

    @property
    def phase(self) -> Phase:
        state = self.state
        if not state.ownerships:
            return Phase.EMPTY
        if state.epoch > state.assignment_epoch:
            return Phase.ASSIGNING
        is_reconciled = all(each.is_reconciled_to(state.epoch) for each in state.ownerships.values())
        return Phase.STABLE if is_reconciled else Phase.RECONCILING

    @property
    def state_name(self) -> str:
        return self.phase.value

    @property
    def is_empty(self) -> bool:
        return not self.members

    @property
    def members(self) -> Mapping[str, Subscription]:
        return self.state.subscriptions

    @property
    def subscribed(self) -> set[str]:
        return self.state.subscribed

    @property
    def assignor(self) -> str:
        """The assignor that most members request, or the broker's first configured assignor if none requests any."""
        votes = Counter(each.assignor for each in self.members.values() if each.assignor)
        if not votes:
            return self._environment.settings(self.id).assignors[0]
        return max(ASSIGNORS, key=lambda name: votes[name])

    @property
    def deadline_s(self) -> float:
        """The time at which the next member times out and `expire` must be called; infinite if there is none."""
        return min(self._timers.values(), default=math.inf)

    @property
    def stale_patterns(self) -> set[str]:
        """The subscribed regular expressions that need to be matched against the topic names again.

        If any stored result is missing or outdated, all are returned. The set is empty while matching is in progress.
        """
        patterns, environment = self.state.patterns, self._environment
        if not patterns or self.is_matching:
            return set()
        oldest_ms = environment.wall_time_ms() - environment.settings(self.id).pattern_refresh_ms
        current = {
            pattern
            for pattern, each in self.state.matches.items()
            if each.metadata_offset >= environment.new_topics_offset and each.timestamp_ms >= oldest_ms
        }
        return set() if current == patterns else patterns

    def error_of(self, operation: Operation) -> ErrorCode:
        """Return NON_EMPTY_GROUP for the deletion of a group that has members, and NONE otherwise."""
        return ErrorCode.NON_EMPTY_GROUP if operation is Operation.DELETE and self.members else ErrorCode.NONE

    def records(self, *, deletes: bool = False) -> list[KeyAndValue]:
        """Return the `__consumer_offsets` records that store the group's changes since the last `commit`.

        With `deletes`, or after a downgrade to a classic group, return the tombstones that delete the group instead.
        """
        state = None if deletes or self.successor is not None else self.state
        return [] if state == self.stored else list(changes(self.id, self.stored, state))

    def as_stored(self) -> ConsumerGroup | None:
        """Return a read-only copy of the group as of the last `commit`, or None if it was never stored."""
        if self.stored is None:
            return None
        group = ConsumerGroup(self.id, self._environment)
        group.state, group.last_subscribed = self.stored, self.last_subscribed
        return group

    def commit(self) -> list[Respond]:
        """Mark the current state as stored, and return the JoinGroup and SyncGroup responses that can now be sent."""
        if self.state != self.stored:
            self.stored = self.state.copy()
            self._drop_timers_of_former_members()
        responses, self._responses = self._responses, []
        return responses

    def roll_back(self) -> None:
        """Undo the changes since the last `commit`. If the group was never stored, the caller must discard it."""
        self.state = State() if self.stored is None else self.stored.copy()
        self.successor, self._responses, self._have_topics_changed = None, [], True
        self._drop_timers_of_former_members()

    # -- events --------------------------------------------------------------------------------------------------

    def consumer_heartbeat(self, heartbeat: Heartbeat, now_s: float) -> r.ConsumerGroupHeartbeatResponseData:
        """Handle ConsumerGroupHeartbeat."""
        request, state, owned = heartbeat.request, self.state, heartbeat.owned
        member_id, epoch = request.member_id or heartbeat.new_member_id, request.member_epoch
        if epoch in (LEAVE_EPOCH, STATIC_LEAVE_EPOCH):
            self._leave(request.member_id, request.instance_id, epoch, now_s)
            return r.ConsumerGroupHeartbeatResponseData(member_id=member_id, member_epoch=epoch)
        self._check_capacity(member_id, request.instance_id)
        assignor, replaced = self.assignor, state.static_member(request.instance_id)
        if epoch != JOIN_EPOCH:
            self._check_member(member_id, request.instance_id)
            self._check_epoch(state.ownerships[member_id], epoch, owned)
        elif replaced is not None:
            if state.ownerships[replaced].epoch != STATIC_LEAVE_EPOCH and self.members[replaced].classic is None:
                message = f"The instance id {request.instance_id} is owned by the member {replaced}."
                raise ApiError(ErrorCode.UNRELEASED_INSTANCE_ID, message)
            self._replace(replaced, member_id)
        elif self._add(member_id) is not None and request.instance_id is None:
            self._check_epoch(state.ownerships[member_id], epoch, owned)
        old, before = self.members[member_id], state.ownerships[member_id]
        new = heartbeat.applied_to(old)
        needs_epoch = self._subscribe(member_id, new) or state.epoch == 0
        self._update_epoch(needs_epoch or (self._release.batches_assignments and self.assignor != assignor))
        self._update_targets()
        after = self._reconcile(member_id, owned, (old.topics, old.pattern) != (new.topics, new.pattern))
        if after != before:
            self._timers.pop((member_id, Timer.REVOKE), None)
            if after.state is MemberState.UNREVOKED:
                self._start(member_id, Timer.REVOKE, now_s)
        if old.classic is not None:
            self._stop(member_id, Timer.JOIN, Timer.SYNC)
        self._renew_session(member_id, now_s)
        interval_ms = self._environment.settings(self.id).heartbeat_interval_ms
        response = r.ConsumerGroupHeartbeatResponseData(
            member_id=member_id, member_epoch=after.epoch, heartbeat_interval_ms=interval_ms
        )
        if epoch == JOIN_EPOCH or heartbeat.is_full or after.assigned != before.assigned:
            response.assignment = r.Assignment([r.TopicPartitions(*each) for each in by_topic(after.assigned).items()])
        return response

    def on_topics_changed(self, names: Iterable[str] | None) -> None:
        """Note that the named topics have changed (None means any). As in Kafka, the next heartbeat acts on it."""
        self._have_topics_changed |= names is None or not self.subscribed.isdisjoint(names)

    def on_matches(self, matches: Mapping[str, Matches]) -> None:
        """Store the topics that each regular expression matches, and bump the group epoch if they have changed."""
        state, has_changed = self.state, False
        for pattern in state.patterns.intersection(matches):
            has_changed |= matches[pattern].topics != state.matches.get(pattern, Matches(frozenset(), 0, 0)).topics
            state.matches[pattern] = matches[pattern]
        self._have_topics_changed = True
        self._update_epoch(has_changed)

    def expire(self, now_s: float) -> None:
        """Remove the member with the earliest deadline, if that deadline has passed."""
        if self.deadline_s <= now_s:
            member_id, _ = min(self._timers, key=self._timers.__getitem__)
            self._remove([member_id], now_s)

    def force_rebalance(self, now_s: float) -> None:
        """Begin a new epoch, as if a member had changed its subscription."""
        if self.members:
            self._update_epoch(True)
            self._update_targets()

    def check_commit(
        self, member_id: str, epoch: int, names: Iterable[PartitionName], *, is_old: bool = False
    ) -> ErrorCode:
        """Validate an OffsetCommit, and return its error code. Only an empty group accepts commits from non-members.

        `is_old` marks a request version from before KIP-848, which only classic members may use.
        """
        if epoch < 0 and not self.members:
            return ErrorCode.NONE
        if is_old and member_id in self.members and self.members[member_id].classic is None:
            return ErrorCode.UNSUPPORTED_VERSION
        member = self.state.ownerships.get(member_id)
        if member is not None and epoch < member.epoch and self._release.has_assignment_epochs:
            since, topics = {**member.revoking, **member.assigned}, self._environment.image.topics_by_name
            if all(
                name in topics and since.get(TopicPartition(topics[name].id, index), math.inf) <= epoch
                for name, index in names
            ):
                return ErrorCode.NONE
        return self.check_fetch(member_id, epoch)

    def check_transactional_commit(
        self, member_id: str, instance_id: str | None, epoch: int, names: Iterable[PartitionName]
    ) -> ErrorCode:
        """Validate the member and epoch of a TxnOffsetCommit, and return the error code.

        Producers that predate KIP-447 send no member or epoch, and are accepted.
        """
        if (member_id, instance_id, epoch) == ("", None, -1):
            return ErrorCode.NONE
        return self.check_commit(member_id, epoch, names)

    def check_fetch(self, member_id: str | None, epoch: int) -> ErrorCode:
        """Validate the member id and epoch of an OffsetFetch, and return the error code.

        A request with neither, as an admin client sends, is accepted.
        """
        if member_id is None and epoch < 0:
            return ErrorCode.NONE
        if member_id is None or member_id not in self.members:
            return ErrorCode.UNKNOWN_MEMBER_ID
        if epoch == self.state.ownerships[member_id].epoch:
            return ErrorCode.NONE
        return ErrorCode.ILLEGAL_GENERATION if self.members[member_id].classic else ErrorCode.STALE_MEMBER_EPOCH

    # -- events of the classic protocol --------------------------------------------------------------------------

    def join(self, join: Join, now_s: float) -> None:
        """Handle a classic member's JoinGroup without waiting for other members. Its generation is its member epoch."""
        request, state = join.request, self.state
        member_id, instance_id = request.member_id or join.id_suffix, request.group_instance_id
        self._check_classic_join(member_id, join)
        if not request.member_id and instance_id is None and join.version >= MEMBER_ID_REQUIRED_SINCE:
            self._responses.append(Respond(join.waiter, join_error(ErrorCode.MEMBER_ID_REQUIRED, member_id)))
            return
        replaced = state.static_member(instance_id)
        downgrades = replaced is not None and self.members[replaced].classic is None and self._may_downgrade(replaced)
        if request.member_id and instance_id is not None:
            self._check_member(member_id, instance_id)
        elif replaced is not None:
            self._replace(replaced, member_id)
        else:
            self._add(member_id)
        protocol, metadata = next(iter(join.protocols.items()))
        old, subscription = self.members[member_id], classic.decode_subscription(metadata)
        new = Subscription(
            instance_id or old.instance_id,
            subscription.rack_id or old.rack_id,
            join.client_id,
            join.client_host,
            frozenset(subscription.topics),
            "",
            join.rebalance_timeout_ms,
            old.assignor,
            ClassicProtocols(request.session_timeout_ms, tuple(join.protocols.items())),
        )
        generation, has_changed = state.epoch, self._subscribe(member_id, new) or bool(old.pattern)
        self._update_epoch(has_changed)
        if not downgrades:
            self._update_targets()
        is_stale = state.epoch > state.assignment_epoch if self._release.batches_assignments else has_changed
        if not (downgrades and is_stale):
            self._reconcile(
                member_id, set(classic.with_ids(self._environment.image, subscription.owned_partitions)), has_changed
            )
        if downgrades:
            self._downgrade(generation, now_s, rebalances=is_stale)
        self._stop(member_id, Timer.JOIN, Timer.REVOKE)
        self._renew_session(member_id, now_s)
        self._start(member_id, Timer.SYNC, now_s)
        response = JoinGroupResponseData(
            generation_id=state.ownerships[member_id].epoch,
            protocol_type=CONSUMER_PROTOCOL_TYPE,
            protocol_name=protocol,
            member_id=member_id,
        )
        self._responses.append(Respond(join.waiter, response))

    def sync(self, request: SyncGroupRequestData, waiter: object, now_s: float) -> None:
        """Handle SyncGroup: the member gets its current partitions."""
        member_id = request.member_id
        protocol, metadata = self._check_generation(member_id, request.group_instance_id, request.generation_id)
        if request.protocol_type not in (None, CONSUMER_PROTOCOL_TYPE) or request.protocol_name not in (None, protocol):
            raise ApiError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, "The protocol is not the one of the JoinGroup.")
        member = self.state.ownerships[member_id]
        if self._is_behind(member) and member.state is not MemberState.UNREVOKED:
            response = SyncGroupResponseData(error_code=self._request_rejoin(member_id, now_s))
        else:
            self._stop(member_id, Timer.SYNC)
            self._renew_session(member_id, now_s)
            response = SyncGroupResponseData(
                protocol_type=request.protocol_type,
                protocol_name=request.protocol_name,
                assignment=classic.encode_assignment(self._environment.image, member.assigned, metadata),
            )
        self._responses.append(Respond(waiter, response))

    def heartbeat(self, member_id: str, instance_id: str | None, generation: int, now_s: float) -> ErrorCode:
        """Handle a classic member's Heartbeat. Ask it to rejoin if its epoch or its partitions need to change."""
        self._check_generation(member_id, instance_id, generation)
        self._renew_session(member_id, now_s)
        member = self.state.ownerships[member_id]
        has_to_join = self._is_behind(member) or member.state is MemberState.UNREVOKED
        if not has_to_join and member.state is MemberState.UNRELEASED:
            wanted = self.state.targets[member_id].difference(member.assigned)
            has_to_join = self.state.unowned(wanted) == wanted
        return self._request_rejoin(member_id, now_s) if has_to_join else ErrorCode.NONE

    def leave_all(self, identities: Sequence[tuple[str, str | None]], now_s: float) -> list[ErrorCode]:
        """Handle LeaveGroup, which removes members of either protocol; a static one may be named by its instance id."""
        errors, leaving = [], dict[str, None]()
        for given_id, instance_id in identities:
            member_id = given_id or self.state.static_member(instance_id) or ""
            try:
                self._check_member(member_id, instance_id)
            except ApiError as error:
                errors.append(error.code)
            else:
                errors.append(ErrorCode.NONE)
                leaving[member_id] = None
        if leaving:
            self._remove(leaving, now_s)
        return errors

    # -- checks --------------------------------------------------------------------------------------------------

    def _check_capacity(self, member_id: str, instance_id: str | None) -> None:
        size = self._environment.settings(self.id).max_size
        if len(self.members) < size or member_id in self.members:
            return
        if self.state.static_member(instance_id) is None or not self._release.readmits_static_members_to_full_groups:
            message = f"The consumer group has reached its maximum capacity of {size} members."
            raise ApiError(ErrorCode.GROUP_MAX_SIZE_REACHED, message)

    def _check_member(self, member_id: str, instance_id: str | None) -> None:
        if instance_id is None:
            if member_id not in self.members:
                raise ApiError(ErrorCode.UNKNOWN_MEMBER_ID, f"Member {member_id} is not a member of group {self.id}.")
        elif (owner := self.state.static_member(instance_id)) is None:
            raise ApiError(ErrorCode.UNKNOWN_MEMBER_ID, f"Instance id {instance_id} is unknown.")
        elif owner != member_id:
            raise ApiError(
                ErrorCode.FENCED_INSTANCE_ID, f"The instance id {instance_id} is owned by the member {owner}."
            )

    def _check_epoch(self, member: Ownership, epoch: int, owned: Owned) -> None:
        """Raise ApiError FENCED_MEMBER_EPOCH unless `epoch` is valid for the member.

        The previous epoch is accepted too, as after a lost response, if the member owns only partitions assigned to it.
        """
        if epoch == member.epoch or (epoch == JOIN_EPOCH and self._release.lets_fenced_members_rejoin):
            return
        has_none_too_many = owned is not None and all(each in member.assigned for each in owned)
        if not (member.epoch > epoch == member.previous_epoch and has_none_too_many):
            raise ApiError(
                ErrorCode.FENCED_MEMBER_EPOCH,
                f"The member has the epoch {epoch}, but the coordinator knows it in {member.epoch}. "
                "The member must abandon all its partitions and rejoin.",
            )

    def _check_classic_join(self, member_id: str, join: Join) -> None:
        settings = self._environment.settings(self.id)
        if not (settings.upgrades or settings.downgrades) and self._release.keeps_classic_members_out:
            raise ApiError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, "group.consumer.migration.policy is disabled.")
        self._check_capacity(member_id, join.request.group_instance_id)
        others = (dict(each.classic.protocols) for each in self.members.values() if each.classic is not None)
        if join.request.protocol_type != CONSUMER_PROTOCOL_TYPE or not set(join.protocols).intersection(*others):
            raise ApiError(ErrorCode.INCONSISTENT_GROUP_PROTOCOL, "The member's protocols are not supported.")

    def _check_generation(self, member_id: str, instance_id: str | None, generation: int) -> tuple[str, bytes]:
        """Validate a classic member and its generation, and return its preferred protocol's name and metadata."""
        self._check_member(member_id, instance_id)
        if (protocols := self.members[member_id].classic) is None:
            raise ApiError(ErrorCode.UNKNOWN_MEMBER_ID, f"Member {member_id} does not use the classic protocol.")
        if generation != self.state.ownerships[member_id].epoch:
            raise ApiError(ErrorCode.ILLEGAL_GENERATION, "The generation is not the member's epoch.")
        return protocols.protocols[0]

    def _is_behind(self, member: Ownership) -> bool:
        return member.epoch < (self.state.assignment_epoch if self._release.batches_assignments else self.state.epoch)

    # -- members -------------------------------------------------------------------------------------------------

    def _add(self, member_id: str) -> Ownership | None:
        """Add a member if it is new, and return None. For an existing member, return its epoch and partitions."""
        if (known := self.state.ownerships.get(member_id)) is None:
            self.state.subscriptions[member_id], self.state.ownerships[member_id] = Subscription(), Ownership()
        return known

    def _replace(self, old_id: str, new_id: str) -> None:
        """Transfer a rejoining static member's subscription and partitions from its old member id to the new one."""
        state = self.state
        if new_id != old_id and new_id in self.members:
            raise ApiError(ErrorCode.INVALID_REQUEST, f"Another member has the id {new_id}.")
        state.subscriptions[new_id] = state.subscriptions.pop(old_id)
        state.ownerships[new_id] = replace(state.ownerships.pop(old_id), epoch=JOIN_EPOCH, previous_epoch=JOIN_EPOCH)
        state.targets[new_id] = state.targets.pop(old_id, frozenset())

    def _subscribe(self, member_id: str, new: Subscription) -> bool:
        """Change a member's subscription, and return whether its topics are known to have changed."""
        state, old = self.state, self.members[member_id]
        if new == old:
            return False
        state.subscriptions[member_id] = new
        if new.pattern == old.pattern:
            return new.topics != old.topics
        if new.pattern:
            compile_pattern(new.pattern)
        state.drop_unused_matches()
        is_dropped = not new.pattern and self._release.reassigns_after_a_dropped_pattern
        return new.topics != old.topics or new.pattern in state.matches or is_dropped

    def _leave(self, member_id: str, instance_id: str | None, epoch: int, now_s: float) -> None:
        self._check_member(member_id, instance_id)
        if epoch == LEAVE_EPOCH:
            self._remove([member_id], now_s)
            return
        member = self.state.ownerships[member_id]
        assigned = dict.fromkeys(member.assigned, JOIN_EPOCH)
        self.state.ownerships[member_id] = replace(member, epoch=epoch, assigned=assigned, revoking={})
        self._stop(member_id, Timer.REVOKE)

    def _remove(self, member_ids: Iterable[str], now_s: float) -> None:
        state = self.state
        for member_id in member_ids:
            state.remove(member_id)
        if self.members and self._may_downgrade():
            self._downgrade(state.epoch, now_s, rebalances=True)
            return
        state.drop_unused_matches()
        state.epoch, state.topics_hash = state.epoch + 1, self._topics_hash()
        if not self.members and self._release.batches_assignments:
            state.assignment_epoch, state.assignment_ms = state.epoch, 0

    def _may_downgrade(self, replaced_id: str | None = None) -> bool:
        are_classic = all(each.classic is not None or key == replaced_id for key, each in self.members.items())
        has_room = len(self.members) <= self._environment.classic.max_size
        return are_classic and has_room and self._environment.settings(self.id).downgrades

    def _downgrade(self, generation: int, now_s: float, *, rebalances: bool) -> None:
        members = classic.downgraded_members(self.state, self._environment.image)
        self.successor = Group.of_consumers(self.id, self._environment.classic, generation, members, now_s)
        if rebalances:
            self.successor.force_rebalance(now_s)

    # -- assignments ---------------------------------------------------------------------------------------------

    def _existing(self, names: Iterable[str]) -> list[TopicImage]:
        topics = self._environment.image.topics_by_name
        return [topics[name] for name in sorted(names) if name in topics]

    def _topics_hash(self) -> int:
        """Return a hash of the subscribed topics, their partition counts and their racks; 0 if there are none."""
        brokers, facts = self._environment.image.brokers, list[object]()
        for topic in self._existing(self.subscribed):
            facts += topic.id, len(topic.partitions)
            if self._release.reassigns_when_racks_change:
                for _, partition in sorted(topic.partitions.items()):
                    facts.append(
                        sorted(rack for each in partition.replicas if each in brokers and (rack := brokers[each].rack))
                    )
        return int.from_bytes(blake2b(repr(facts).encode(), digest_size=8).digest(), signed=True) if facts else 0

    def _update_epoch(self, is_needed: bool) -> None:
        """Bump the group epoch if `is_needed` is set, or if the metadata of the subscribed topics has changed."""
        state = self.state
        if is_needed or self._have_topics_changed:
            self.last_subscribed = self.subscribed or self.last_subscribed
            topics_hash, self._have_topics_changed = self._topics_hash(), False
            if is_needed or topics_hash != state.topics_hash:
                state.epoch, state.topics_hash = state.epoch + 1, topics_hash

    def _update_targets(self) -> None:
        """Recompute the target assignment after a group epoch bump, once the assignment interval is over (KIP-1263)."""
        state, environment = self.state, self._environment
        if state.assignment_epoch >= state.epoch:
            return
        now_ms, interval_ms = environment.wall_time_ms(), environment.settings(self.id).assignment_interval_ms
        if state.assignment_ms and interval_ms and now_ms < state.assignment_ms + interval_ms:
            return
        names = {member_id: state.topics_of(member_id) for member_id in self.members}
        ids = {each: frozenset(topic.id for topic in self._existing(each)) for each in set(names.values())}
        members = [
            Subscriber(member_id, each.instance_id, ids[names[member_id]], state.targets.get(member_id, ()))
            for member_id, each in self.members.items()
        ]
        sizes = {topic.id: len(topic.partitions) for topic in self._existing(self.subscribed)}
        shares = ASSIGNORS[self.assignor](members, sizes)
        state.targets = {member_id: frozenset(share) for member_id, share in shares.items()}
        state.assignment_epoch, state.assignment_ms = state.epoch, now_ms

    def _reconcile(self, member_id: str, owned: Owned, has_resubscribed: bool) -> Ownership:
        state = self.state
        member, share = state.ownerships[member_id], state.targets.get(member_id, frozenset())
        advances, at_once = can_advance(member, state.assignment_epoch, owned), self._release.revokes_topics_at_once
        if at_once and (advances or has_resubscribed):
            topics = {each.id for each in self._existing(state.topics_of(member_id))}
            share = frozenset(each for each in share if each.topic_id in topics)
            if not advances:
                member = revoke_unsubscribed(member, topics, owned)
        if advances:
            had_to_revoke, member = member.state is MemberState.UNREVOKED, advance(state, member, share, owned)
            if had_to_revoke and member.revoking and self._release.counts_revocations_in_member_epochs:
                member = replace(member, epoch=member.epoch + 1)
        state.ownerships[member_id] = member
        return member

    # -- timers --------------------------------------------------------------------------------------------------

    def _renew_session(self, member_id: str, now_s: float) -> None:
        source = self.members[member_id].classic or self._environment.settings(self.id)
        self._timers[member_id, Timer.HEARTBEAT] = now_s + source.session_timeout_ms / 1000

    def _start(self, member_id: str, timer: Timer, now_s: float) -> None:
        self._timers[member_id, timer] = now_s + self.members[member_id].rebalance_timeout_ms / 1000

    def _stop(self, member_id: str, *timers: Timer) -> None:
        for timer in timers:
            self._timers.pop((member_id, timer), None)

    def _request_rejoin(self, member_id: str, now_s: float) -> ErrorCode:
        if (member_id, Timer.JOIN) not in self._timers:
            self._start(member_id, Timer.JOIN, now_s)
        return ErrorCode.REBALANCE_IN_PROGRESS

    def _drop_timers_of_former_members(self) -> None:
        members = self.members
        self._timers = {key: end_s for key, end_s in self._timers.items() if key[0] in members}
