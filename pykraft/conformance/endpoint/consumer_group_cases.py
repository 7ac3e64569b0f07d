"""Scripted tests of KIP-848 groups, with members that follow the assignments of the coordinator under test.

A coordinator may choose which member gets a partition and when, so its assignments cannot be compared with those of the
reference cluster. The tests check two rules instead. No member gets a partition that another has not yet given up. And
if all members keep sending heartbeats, each partition of a subscribed topic ends up with one of its subscribers.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace
from random import Random
from typing import Final

from pykraft.conformance.case import Level
from pykraft.conformance.endpoint.apis import TRANSACTIONS_V2_SINCE
from pykraft.conformance.endpoint.generator.consumer_groups import without_assignment_pause
from pykraft.conformance.endpoint.messages import ApiMessage, ApiStruct, FieldValue, FieldValues
from pykraft.conformance.endpoint.trial import FailedError, SkippedError, Trial, checked, require
from pykraft.journal.request import error_names
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.uuids import random_uuid, uuid_to_text

K = ApiKey
type _Partitions = frozenset[tuple[bytes, int]]
"""Partitions as their topic id and their index."""
_LEAVING: Final = -1
_RESTARTING: Final = -2
_UNCHANGED: Final[FieldValues] = {"rebalance_timeout_ms": -1}


@dataclass(eq=False)
class _Member:
    name: str
    id: str
    topics: Collection[str]
    """The names of the subscribed topics, without the run's prefix."""
    settings: FieldValues
    """Extra ConsumerGroupHeartbeat fields, such as `instance_id`, for when the member sends its full state."""
    epoch: int = 0
    assigned: _Partitions = frozenset()
    """The last assignment that the member has got."""
    acknowledged: _Partitions = frozenset()
    """The partitions that the member has last reported as its own."""


class _Group:
    """Sends the heartbeats of a group's members, and checks each response. Methods raise FailedError."""

    def __init__(self, t: Trial) -> None:
        self._t = t
        self._prefix = t.client.allowed.prefix
        self._version = t.version(K.CONSUMER_GROUP_HEARTBEAT)
        self.members: list[_Member] = []
        if t.target.pauses_between_assignments:
            t.client.query(K.INCREMENTAL_ALTER_CONFIGS, **without_assignment_pause(t.group))

    def join(self, name: str, topics: Collection[str] = ("plain",), **settings: FieldValue) -> _Member:
        member = _Member(name, uuid_to_text(random_uuid(Random())) if self._version else "", topics, settings)
        self.members.append(member)
        self.full_heartbeat(member, f"joins for {', '.join(topics)}")
        return member

    def leave(self, member: _Member, epoch: int = _LEAVING, *, allowed: Collection[ErrorCode] = ()) -> None:
        self.members.remove(member)
        self._t.sequence.append(f"{member.name} leaves with memberEpoch={epoch}")
        self.send(member, _UNCHANGED | {"member_epoch": epoch}, *allowed)

    def subscribe(self, member: _Member, *topics: str) -> None:
        member.topics = topics
        self.full_heartbeat(member, f"subscribes to {', '.join(topics) or 'nothing'}")

    def full_heartbeat(self, member: _Member, action: str) -> None:
        """Send a heartbeat with all fields set, as a client does when it joins, and after an error."""
        self._t.sequence.append(f"{member.name} {action}, in a full ConsumerGroupHeartbeat v{self._version}")
        names = [self._prefix + topic for topic in member.topics]
        fields = {
            "subscribed_topic_names": names,
            "subscribed_topic_regex": "",
            "topic_partitions": _by_topic(member.acknowledged),
        }
        self._take(member, self.send(member, fields | member.settings))

    def heartbeat(self, member: _Member, *, acknowledges: bool = True) -> None:
        """Send a heartbeat with only the changed fields.

        Without `acknowledges`, the member keeps its old partitions.
        """
        if not member.epoch:
            self.full_heartbeat(member, "has got no epoch yet, and joins again")
            return
        fields = dict(_UNCHANGED)
        if acknowledges and member.acknowledged != member.assigned:
            member.acknowledged = member.assigned
            fields["topic_partitions"] = _by_topic(member.assigned)
            self._t.sequence.append(f"{member.name} acknowledges {self.text(member.assigned)}")
        self._take(member, self.send(member, fields))

    def send(self, member: _Member, fields: FieldValues, *allowed: ErrorCode) -> ApiMessage:
        key = K.CONSUMER_GROUP_HEARTBEAT
        identity = {
            "member_id": member.id,
            "member_epoch": member.epoch,
            "instance_id": member.settings.get("instance_id"),
        }
        request = self._t.request(key, self._version, identity | fields)
        return checked(key, self._t.client.exchange(request, self._version), *allowed)

    def _take(self, member: _Member, response: ApiMessage) -> None:
        if response.member_epoch < member.epoch:
            raise FailedError(f"the epoch of {member.name}", f"at least {member.epoch}", response.member_epoch)
        member.id, member.epoch = member.id or response.member_id or "", response.member_epoch
        if response.assignment is None or _partitions(response.assignment) == member.assigned:
            return
        member.assigned = _partitions(response.assignment)
        self._t.sequence.append(f"{member.name} is assigned {self.text(member.assigned)} in epoch {member.epoch}")
        if any(topic_id not in self._t.client.allowed.topic_names for topic_id, _ in member.assigned):
            raise FailedError(f"the assignment of {member.name}", "topic ids from Metadata", self.text(member.assigned))
        for other in self.members:
            if other is not member and (shared := member.assigned & (other.assigned | other.acknowledged)):
                raise FailedError(f"the owners of {self.text(shared)}", "one member", f"{other.name} and {member.name}")

    def wait_for_revocation(self, member: _Member) -> _Partitions:
        """Send heartbeats until the coordinator revokes partitions from `member`, and return these partitions.

        The member then sends a few more heartbeats without acknowledging the revocation.
        """

        def revoked() -> _Partitions:
            for sender in self.members:
                self.heartbeat(sender, acknowledges=sender is not member)
            return member.acknowledged - member.assigned

        if len(member.acknowledged) < 2:
            raise SkippedError("its topic has only one partition")
        if not self._t.repeat_until(revoked):
            raise FailedError(f"the partitions that {member.name} has to hand over", "some", "none", Level.SHOULD)
        revoked()
        self.full_heartbeat(member, "still has its old partitions")
        return revoked()

    def settle(self) -> None:
        """Send heartbeats until each subscribed partition has an owner that has acknowledged it.

        If all members have the same subscription and there are enough partitions, each member must get at least one.
        """

        def is_settled() -> bool:
            for member in self.members:
                self.heartbeat(member)
            return not self._problem() and all(member.acknowledged == member.assigned for member in self.members)

        if not self._t.repeat_until(is_settled):
            raise self._problem() or FailedError("the assignment", "a lasting one", "a new one in each heartbeat")

    def _problem(self) -> FailedError | None:
        subscribed = {member: self._partitions_of(member.topics) for member in self.members}
        for member, partitions in subscribed.items():
            if wrong := member.assigned - partitions:
                return FailedError(f"the assignment of {member.name}", "only what it subscribes to", self.text(wrong))
        everything = frozenset[tuple[bytes, int]]().union(*subscribed.values())
        if unowned := everything.difference(*(member.assigned for member in self.members)):
            return FailedError(f"the owners of {self.text(unowned)}", "one member", "none within the timeout")
        has_enough_for_all = len(set(subscribed.values())) == 1 and len(everything) >= len(self.members)
        if has_enough_for_all and (idle := [member.name for member in self.members if not member.assigned]):
            return FailedError(f"the assignment of {idle[0]}", "a share of the partitions", "none", Level.SHOULD)
        return None

    def require_described(self) -> None:
        """Require ConsumerGroupDescribe to eventually show a Stable group with the heartbeats'
        assignments and epochs.
        """
        expected: list[str] = []
        described: list[str] = []

        def agrees() -> bool:
            self.settle()
            expected[:] = ["Stable", *sorted(f"{self.text(one.assigned)} in epoch {one.epoch}" for one in self.members)]
            groups = self._t.prepare(K.CONSUMER_GROUP_DESCRIBE, group_ids=[self._t.group]).groups
            members = (member for group in groups for member in group.members)
            described[:] = [*(group.group_state for group in groups), *sorted(map(self._described, members))]
            return expected == described

        if K.CONSUMER_GROUP_DESCRIBE in self._t.client.versions and not self._t.repeat_until(agrees):
            raise FailedError(
                "the group in ConsumerGroupDescribe", "; ".join(expected), "; ".join(described), Level.SHOULD
            )

    def _described(self, member: ApiStruct) -> str:
        topics = member.assignment.topic_partitions
        partitions = ((topic.topic_name, index) for topic in topics for index in topic.partitions)
        return f"{self._named(partitions)} in epoch {member.member_epoch}"

    def _partitions_of(self, names: Iterable[str]) -> _Partitions:
        topics = filter(None, (self._t.client.topics.get(self._prefix + name) for name in names))
        return frozenset((topic.topic_id, entry.partition_index) for topic in topics for entry in topic.partitions)

    def text(self, partitions: _Partitions) -> str:
        names = self._t.client.allowed.topic_names
        return self._named((names.get(topic_id, topic_id.hex()), index) for topic_id, index in partitions)

    def _named(self, partitions: Iterable[tuple[str, int]]) -> str:
        return (
            ", ".join(sorted(f"{name.removeprefix(self._prefix)}-{index}" for name, index in partitions)) or "nothing"
        )


def _partitions(assignment: ApiStruct) -> _Partitions:
    return frozenset((topic.topic_id, index) for topic in assignment.topic_partitions for index in topic.partitions)


def _by_topic(partitions: _Partitions) -> list[FieldValues]:
    indexes: dict[bytes, list[int]] = {}
    for topic_id, index in sorted(partitions):
        indexes.setdefault(topic_id, []).append(index)
    return [{"topic_id": topic_id, "partitions": own} for topic_id, own in indexes.items()]


def _group_of_one(t: Trial, **settings: FieldValue) -> tuple[_Group, _Member]:
    """Create the topic, and return a group whose only member has all its partitions."""
    t.create_topic()
    group = _Group(t)
    member = group.join("A", **settings)
    group.settle()
    return group, member


def each_partition_has_one_owner(t: Trial) -> None:
    group, first = _group_of_one(t)
    second = group.join("B")
    group.wait_for_revocation(first)
    third = group.join("C")
    group.settle()
    group.leave(second)
    group.settle()
    group.leave(third)
    group.settle()
    brief = group.join("D")
    group.wait_for_revocation(first)
    group.leave(brief)
    group.settle()
    group.join("E")
    group.wait_for_revocation(first)
    group.leave(first)
    group.join("F")
    group.settle()
    group.require_described()


def the_assignment_follows_the_topics(t: Trial) -> None:
    group, first = _group_of_one(t)
    second = group.join("B", ["plain", "late"])
    t.prepare(K.CREATE_PARTITIONS, count=5, assignments=None)
    group.settle()
    t.create_topic("late")
    group.settle()
    t.delete_topic()
    t.create_topic("late")
    group.settle()
    group.subscribe(first, "late")
    group.subscribe(second, "plain")
    group.settle()
    t.prepare(K.CREATE_PARTITIONS, count=4, assignments=None)
    group.settle()
    t.delete_topic()
    group.settle()


def a_member_recovers(t: Trial) -> None:
    group, member = _group_of_one(t)
    other = group.join("B")
    group.wait_for_revocation(member)
    epoch_before = member.epoch
    group.heartbeat(member)
    member.epoch, member.assigned = epoch_before, member.acknowledged
    group.full_heartbeat(member, "has lost the response, and repeats that in its old epoch")
    group.settle()
    group.leave(other)
    t.sequence.append("A sends a heartbeat")
    group.send(member, _UNCHANGED)
    group.full_heartbeat(member, "has lost the response, and goes on in its old epoch")
    group.settle()
    t.sequence.append("A sends an epoch that it never had")
    if not group.send(member, _UNCHANGED | {"member_epoch": member.epoch + 50}, *ErrorCode).error_code:
        raise FailedError("ConsumerGroupHeartbeatResponse.errorCode", "FENCED_MEMBER_EPOCH", "NONE")
    # The member comes back under a new id: before 4.2, Kafka also fences a join with epoch 0 and the old id.
    group.leave(member, allowed=[ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.FENCED_MEMBER_EPOCH])
    group.join("the new A")
    group.settle()


def a_static_member_keeps_its_partitions(t: Trial) -> None:
    group, static = _group_of_one(t, instance_id="i1")
    other = group.join("B")
    group.settle()
    kept = static.assigned
    group.leave(static, _RESTARTING)
    for _ in range(3):
        group.heartbeat(other)
    require("the partitions that B takes from the static member", "nothing", group.text(other.assigned & kept))
    restarted = group.join("the new A", instance_id="i1")
    group.settle()
    if restarted.id != static.id:
        t.sequence.append("the old A sends a heartbeat")
        if not group.send(static, _UNCHANGED, *ErrorCode).error_code:
            raise FailedError("ConsumerGroupHeartbeatResponse.errorCode", "FENCED_INSTANCE_ID", "NONE")
    regained = restarted.assigned
    group.leave(restarted)
    group.settle()
    if regained != kept:
        raise FailedError("the assignment of the new A", group.text(kept), group.text(regained), Level.SHOULD)


def a_pattern_selects_topics(t: Trial) -> None:
    if not t.version(K.CONSUMER_GROUP_HEARTBEAT):
        raise SkippedError("it needs ConsumerGroupHeartbeat v1")
    for name in "plain", "plainer", "other":
        t.create_topic(name)
    group, pattern = _Group(t), f"{t.client.allowed.prefix}pla.*"
    t.sequence.append("A will subscribe with the regular expression pla.*")
    member = group.join("A", ["plain", "plainer"], subscribed_topic_names=[], subscribed_topic_regex=pattern)
    group.settle()
    group.join("B")
    group.settle()
    member.settings = {}
    group.subscribe(member, "other")
    group.settle()


def _only_the_owner_commits(t: Trial, commit: Callable[[_Member, int], ApiMessage]) -> None:
    def require_outcome(subject: str, member: _Member, *, is_accepted: bool) -> None:
        if is_accepted == bool(errors := error_names(commit(member, index))):
            raise FailedError(subject, "NONE" if is_accepted else "an error", ", ".join(errors) or "NONE")

    group, first = _group_of_one(t)
    second = group.join("B")
    revoked = group.wait_for_revocation(first)
    zombie, (_, index) = replace(first), min(revoked, default=(b"", 0))
    require_outcome("the commit of a member that is giving up its partition", first, is_accepted=True)
    group.settle()
    if not revoked & second.assigned:
        raise SkippedError("no partition has moved to the new member")
    _, index = min(revoked & second.assigned)
    require_outcome("the commit of the new owner", second, is_accepted=True)
    require_outcome("the commit of the former owner, in its old epoch", zombie, is_accepted=False)
    group.leave(second)
    require_outcome("the commit of a member that has left", second, is_accepted=False)


def only_the_owner_commits(t: Trial) -> None:
    def commit(member: _Member, index: int) -> ApiMessage:
        return t.call(
            K.OFFSET_COMMIT,
            *ErrorCode,
            member_id=member.id,
            generation_id_or_member_epoch=member.epoch,
            partition_index=index,
        )

    if t.version(K.OFFSET_COMMIT) < 9:
        raise SkippedError("it needs OffsetCommit v9")
    _only_the_owner_commits(t, commit)


def only_the_owner_commits_in_a_transaction(t: Trial) -> None:
    def commit(member: _Member, index: int) -> ApiMessage:
        fields = producer | {"member_id": member.id, "generation_id": member.epoch, "partition_index": index}
        return t.call(K.TXN_OFFSET_COMMIT, *ErrorCode, before=TRANSACTIONS_V2_SINCE[K.TXN_OFFSET_COMMIT], **fields)

    if t.version(K.TXN_OFFSET_COMMIT) < 3:
        raise SkippedError("it needs TxnOffsetCommit v3")
    producer = t.init_transactions()
    t.prepare(K.ADD_OFFSETS_TO_TXN, **producer)
    _only_the_owner_commits(t, commit)
