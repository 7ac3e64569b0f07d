"""A scripted test of classic group rebalances, in which the requests of several members block at the same time.

A coordinator may choose any leader and any generation ids. But all members of a generation must learn of the same
leader, that leader must learn of all members, and each member must get what the leader has assigned to it.
"""

from collections.abc import Sequence
from typing import Final

from pykraft.conformance.endpoint.generator.defaults import subscription
from pykraft.conformance.endpoint.messages import ApiMessage, FieldValue
from pykraft.conformance.endpoint.outcomes import NO_RESPONSE
from pykraft.conformance.endpoint.trial import FailedError, Trial, checked, require
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode, error_name

K = ApiKey
_POLL_S: Final = 0.01
_EARLY_S: Final = 0.1
_REJOIN: Final = (ErrorCode.REBALANCE_IN_PROGRESS, ErrorCode.ILLEGAL_GENERATION)


class _Member:
    """A member with a connection of its own. Its methods raise FailedError."""

    def __init__(self, t: Trial, name: str) -> None:
        self.name, self.id, self.generation = name, "", -1
        self.metadata = subscription(t.client.allowed.prefix + name)
        self.protocols = ["range"]
        self.joined: ApiMessage | None = None
        """The response to the last JoinGroup, or None while that waits."""
        self.connection = t.client.connection_to(t.client.group_coordinator(t.group))
        self._t = t

    def send(self, key: ApiKey, **fields: FieldValue) -> ApiKey:
        version, identity = self._t.version(key), {"member_id": self.id, "generation_id": self.generation}
        self.connection.send(self._t.request(key, version, identity | {"protocol_name": "range"} | fields), version)
        self._t.sequence.append(f"{self.name} sends {api_name(key)} v{version}")
        return key

    def response(self, key: ApiKey, *allowed: ErrorCode) -> ApiMessage:
        return checked(key, self.connection.poll(self._t.client.group_wait_s) or NO_RESPONSE, *allowed)

    def join(self) -> None:
        self.joined = None
        self.send(K.JOIN_GROUP, protocols=[{"name": name, "metadata": self.metadata} for name in self.protocols])

    def rejoin_if_told(self) -> None:
        """Send a heartbeat, and rejoin if it reports a rebalance. Do nothing while a JoinGroup is pending."""
        if self.joined is not None and self.response(self.send(K.HEARTBEAT), *_REJOIN).error_code:
            self.join()

    def take_join_response(self) -> None:
        """Process the response to the pending JoinGroup if it has arrived, and rejoin after a retriable error."""
        if self.joined is None and (outcome := self.connection.poll(_POLL_S)) is not None:
            response = checked(K.JOIN_GROUP, outcome, ErrorCode.MEMBER_ID_REQUIRED, ErrorCode.REBALANCE_IN_PROGRESS)
            self.id = response.member_id or self.id
            self._t.client.members.add((K.JOIN_GROUP, self._t.group, self.id))
            if response.error_code:
                self.join()
            else:
                self.joined, self.generation = response, response.generation_id


def _rebalance(t: Trial, members: Sequence[_Member]) -> list[_Member]:
    """Complete a rebalance, check the JoinGroup responses, and return the members with the leader first."""
    before = max(member.generation for member in members)

    def is_complete() -> bool:
        for member in members:
            member.take_join_response()
        generations = {member.generation if member.joined else before for member in members}
        if len(generations) == 1 and min(generations) > before:
            return True
        for member in members:
            member.rejoin_if_told()
        return False

    if not t.repeat_until(is_complete) and not t.repeat_until(is_complete):  # A JoinGroup gets twice the timeout.
        generations = {member.name: member.generation if member.joined else "no response" for member in members}
        raise FailedError("the members' generations", f"the same one, after {before}", generations)
    by_id = {member.id: member for member in members}
    require("the number of different member ids", len(members), len(by_id))
    leaders = sorted({member.joined.leader for member in members if member.joined})
    if len(leaders) > 1 or leaders[0] not in by_id:
        raise FailedError("JoinGroupResponse.leader", "the same member for all", leaders)
    leader = by_id[leaders[0]]
    assert leader.joined is not None
    listed = sorted((entry.member_id, bytes(entry.metadata)) for entry in leader.joined.members)
    require("the members that the leader is told of", sorted((one.id, one.metadata) for one in members), listed)
    return [leader, *(member for member in members if member is not leader)]


def _sync_early(follower: _Member) -> None:
    """Send a follower's SyncGroup, which has to wait for the leader's."""
    follower.send(K.SYNC_GROUP)
    if (outcome := follower.connection.poll(_EARLY_S)) is not None:
        checked(K.SYNC_GROUP, outcome)
        raise FailedError("a SyncGroup before the leader's", "a wait", "a response at once")


def _sync(members: Sequence[_Member]) -> None:
    """Let one follower sync before the leader and the others after it, and check their assignments."""
    leader, early, *_ = members
    shares = {member.id: f"{member.name}{member.generation}".encode() for member in members}
    _sync_early(early)
    assignments = [{"member_id": member_id, "assignment": share} for member_id, share in shares.items()]
    for member in members:
        if member is not early:
            member.send(K.SYNC_GROUP, assignments=assignments if member is leader else [])
        require(f"the assignment of {member.name}", shares[member.id], bytes(member.response(K.SYNC_GROUP).assignment))
        member.response(member.send(K.HEARTBEAT))


def _require_rejection(t: Trial, protocol: str) -> None:
    """Check that a new member is rejected if its only protocol is one that some of the members lack."""
    newcomer = _Member(t, f"a newcomer with only {protocol}")
    newcomer.protocols = [protocol]
    for _ in range(2):  # A coordinator may first require a member id.
        newcomer.join()
        response = newcomer.response(K.JOIN_GROUP, *ErrorCode)
        if response.error_code != ErrorCode.MEMBER_ID_REQUIRED:
            break
        newcomer.id = response.member_id
        t.client.members.add((K.JOIN_GROUP, t.group, newcomer.id))
    if not response.error_code:
        raise FailedError("a JoinGroup with a protocol that only one member has", "INCONSISTENT_GROUP_PROTOCOL", "NONE")


def three_members_rebalance(t: Trial) -> None:
    t.create_topic()
    if K.OFFSET_COMMIT in t.client.versions:
        # Whenever any topic is deleted, Kafka 3 removes all empty groups without offsets.
        t.call(K.OFFSET_COMMIT, *ErrorCode)
    members = [_Member(t, name) for name in "ABC"]
    members[0].protocols.append("roundrobin")
    for member in members:
        member.join()
    members = _rebalance(t, members)
    _sync(members)
    _require_rejection(t, "roundrobin")

    members[-1].metadata = subscription(f"{t.client.allowed.prefix}other")
    members[-1].join()
    leader, waiting, other = _rebalance(t, members)
    _sync_early(waiting)
    leader.response(leader.send(K.LEAVE_GROUP, members=[{}]))
    error = error_name(waiting.response(K.SYNC_GROUP, *_REJOIN).error_code)
    if error == "NONE":
        raise FailedError("a waiting SyncGroup after the leader has left", "REBALANCE_IN_PROGRESS", error)
    waiting.join()
    _sync(_rebalance(t, [waiting, other]))

    for zombie, generation in (leader, other.generation), (other, leader.generation):
        if not zombie.response(zombie.send(K.HEARTBEAT, generation_id=generation), *ErrorCode).error_code:
            raise FailedError("the heartbeat of a former member or generation", "an error", "NONE")
