"""Generates requests of KIP-848 group members that mostly follow the protocol.

ConsumerGroupDescribe follows each request that may change a group. No timeout expires during a sequence.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from itertools import count
from typing import Final

from pykraft.conformance.endpoint.apis import APIS
from pykraft.conformance.endpoint.generator.episodes import Recorder, Side, Versions
from pykraft.conformance.endpoint.messages import GROUP_RESOURCE, ApiMessage, ApiStruct, FieldValue, FieldValues
from pykraft.conformance.endpoint.outcomes import response_of
from pykraft.protocol.api import ApiKey

K = ApiKey
_UNSEEN: Final = frozenset({K.OFFSET_FETCH, *(key for key, api in APIS.items() if api.group == "E-TOP")})
"""The APIs after which no ConsumerGroupDescribe is sent, since they do not change a group immediately."""


def without_assignment_pause(group_id: str) -> FieldValues:
    """Return IncrementalAlterConfigs fields that set a group's assignment interval to 0, so timing does not matter."""
    configs = [{"name": "consumer.assignment.interval.ms", "value": "0"}]
    return {"resources": [{"resource_type": GROUP_RESOURCE, "resource_name": group_id, "configs": configs}]}


class ConsumerGroups(Recorder):
    """Generates requests for KIP-848 groups. It uses the `range` assignor, which has only one correct result."""

    def __init__(self, side: Side, offered: Versions, seed: int | str, prefix: str) -> None:
        super().__init__(side, offered, seed, prefix)
        self.numbers = count()
        self.group = f"{prefix}group"
        self.groups, self.wrong_groups = [self.group], [f"{prefix}absent"]
        self.described: dict[str, ApiStruct | None] = defaultdict(lambda: None)
        self.assignments: dict[str, list[list[FieldValues]]] = defaultdict(list)
        """The history of assignments that each member has received, by member id."""

    def actions(self) -> Mapping[Callable[[], None], int]:
        """Return the possible actions of members and an administrator, each with its weight in the random choice."""
        return {
            self.join: 10,
            self.follow: 36,
            self.resubscribe: 6,
            self.send_invalid: 9,
            self.leave: 9,
            self.commit: 8,
            self.fetch: 4,
            self.send_admin_request: 5,
        }

    def run_action(self) -> None:
        actions = self.actions()
        [action] = self.rng.choices(list(actions), list(actions.values()))
        self.group, before = self.vary(self.groups[:1], *self.groups[1:], rate=0.25), len(self.steps)
        action()
        if len(self.steps) > before and self.steps[-1].request.API_KEY not in _UNSEEN:
            [group] = response_of(self.read_state(K.CONSUMER_GROUP_DESCRIBE, group_ids=[self.group])).groups
            self.described[self.group] = None if group.error_code else group

    def members(self, *, is_classic: bool | None = None) -> list[ApiStruct]:
        """Return the consumer group's members, oldest first. `is_classic`, if given, filters them by protocol."""
        members = self.oldest_first(getattr(self.described[self.group], "members", []))
        return [each for each in members if is_classic in (None, each.member_type == 0)]

    def topics(self) -> list[str]:
        names = self.vary([["plain"], ["plain", "strict"], ["plain", "strict"], ["plain", "spare"]])
        return [self.builder.prefix + each for each in names]

    def subscription(self) -> FieldValues:
        return self.subscribed(self.topics())

    def subscribed(self, names: Sequence[str]) -> FieldValues:
        """Return the ConsumerGroupHeartbeat fields that subscribe to exactly these topics and clear any regex."""
        return {"subscribed_topic_names": names, "subscribed_topic_regex": ""}

    def heartbeat(self, version: int | None = None, **fields: object) -> ApiMessage:
        response = response_of(
            self.send_fields(K.CONSUMER_GROUP_HEARTBEAT, version, **{"group_id": self.group} | fields)
        )
        if response.assignment is not None:
            topics = response.assignment.topic_partitions
            self.assignments[response.member_id].append(
                [{"topic_id": t.topic_id, "partitions": t.partitions} for t in topics]
            )
        return response

    def joining(self) -> FieldValues:
        """Return the fields of a new member's first heartbeat."""
        return self.subscription() | {
            "member_id": f"m{next(self.numbers)}",
            "instance_id": self.vary([None, None, None, "i1", "i2"]),
            "rebalance_timeout_ms": self.builder.timeout_ms,
            "server_assignor": "range",
            "topic_partitions": [],
        }

    def acting(self, member: ApiStruct) -> FieldValues:
        """Return the fields of a member's heartbeat, which usually acknowledges its latest assignment."""
        assignments = self.assignments[member.member_id] or [[]]
        return {
            "member_id": member.member_id,
            "member_epoch": member.member_epoch,
            "instance_id": member.instance_id,
            "topic_partitions": self.vary([assignments[-1]], None, assignments[-2:][0], rate=0.3),
        }

    def join(self) -> None:
        fields = self.joining()
        if self.members() and self.rng.random() < 0.25:
            member = self.rng.choice(self.members())
            fields |= {"member_id": member.member_id, "instance_id": member.instance_id}
        self.heartbeat(**fields)

    def follow(self, **changed: FieldValue) -> None:
        if not (members := [each for each in self.members(is_classic=False) if each.member_epoch > 0]):
            self.join()
            return
        member = self.rng.choice(members)
        fields = self.acting(member)
        if self.rng.random() < 0.2:
            fields["rebalance_timeout_ms"] = self.builder.timeout_ms
            fields |= self.subscribed(member.subscribed_topic_names)
        fields["member_epoch"] = self.epoch(member.member_epoch)
        self.heartbeat(**fields | changed)

    def epoch(self, right: int) -> int:
        """Return the correct member epoch `right`, or occasionally one so high that any coordinator must reject it."""
        return self.pick([right], right + 50, rate=0.15)

    def resubscribe(self) -> None:
        self.follow(**self.subscription())

    def send_invalid(self) -> None:
        self.builder.mistakes += 1
        of_joins: list[FieldValues] = [{"server_assignor": "unknown"}, {"rebalance_timeout_ms": -1}]
        if self.rng.random() < 0.5:
            self.follow(member_id="unknown")
        else:
            self.heartbeat(**self.joining() | {"instance_id": None} | self.rng.choice(of_joins))

    def leave(self) -> None:
        if members := self.members(is_classic=False):
            member = self.rng.choice(members)
            epoch = self.vary([-2, -2, -1] if member.instance_id else [-1])
            self.heartbeat(**self.acting(member) | {"member_epoch": epoch})

    def identity(self, members: Sequence[ApiStruct]) -> tuple[str, str | None, int]:
        """Return the member id, instance id and epoch of a random member, or occasionally invalid ones."""
        known = [(each.member_id, each.instance_id, each.member_epoch) for each in members if each.member_epoch > 0]
        member_id, instance_id, epoch = self.pick(known or [("", None, -1)], ("unknown", None, 1), ("", None, -1))
        return member_id, instance_id, self.epoch(epoch) if member_id else epoch

    def topic(self, version: int, ids_since: int, **fields: object) -> FieldValues:
        name = self.builder.prefix + self.rng.choice(["plain", *self.topic_names[:3]])
        return (
            {"topic_id": self.builder.topic_ids[name], **fields} if version >= ids_since else {"name": name, **fields}
        )

    def version_with_epoch(self, key: ApiKey) -> int:
        """Return a random version of OffsetCommit or OffsetFetch that supports member epochs."""
        return self.rng.choice([each for each in self.versions.get(key, ()) if each >= 9] or [9])

    def commit(self) -> None:
        member_id, instance_id, epoch = self.identity(self.members())
        version = self.version_with_epoch(K.OFFSET_COMMIT)
        offsets = [{"partition_index": self.rng.randrange(3), "committed_offset": next(self.numbers)}]
        is_possible = self.described[self.group] is not None or epoch < 0 or member_id
        if is_possible and K.OFFSET_COMMIT in self.versions:
            self.send_fields(
                K.OFFSET_COMMIT,
                version,
                group_id=self.group,
                member_id=member_id,
                group_instance_id=instance_id,
                generation_id_or_member_epoch=epoch,
                topics=[self.topic(version, 10, partitions=offsets)],
            )

    def fetch(self) -> None:
        member_id, _, epoch = self.identity(self.members())
        version = self.version_with_epoch(K.OFFSET_FETCH)
        topics = self.vary([[self.topic(version, 10, partition_indexes=[0, 1])], None])
        group: FieldValues = {"group_id": self.group, "topics": topics}
        if version >= 9:
            group |= self.vary([{"member_id": member_id or None, "member_epoch": epoch}], {}, rate=0.2)
        self.send_fields(K.OFFSET_FETCH, version, groups=[group])

    def administration(self) -> dict[ApiKey, FieldValues]:
        """Return the request fields for each group admin API, such as DeleteGroups or ListGroups."""
        others = self.rng.sample(self.wrong_groups, min(len(self.wrong_groups), self.rng.randrange(3)))
        offsets = [self.topic(0, 1, partitions=[{"partition_index": 0}])]
        return {
            K.CONSUMER_GROUP_DESCRIBE: {"group_ids": [self.group, *others]},
            K.DELETE_GROUPS: {"groups_names": [self.group]},
            K.OFFSET_DELETE: {"group_id": self.group, "topics": offsets},
            K.LIST_GROUPS: {"types_filter": self.vary([[], ["consumer"], ["classic"]])},
        }

    def send_admin_request(self) -> None:
        key, fields = self.rng.choice(list(self.administration().items()))
        if key in self.versions:
            self.send_fields(key, include_authorized_operations=self.rng.random() < 0.5, **fields)
