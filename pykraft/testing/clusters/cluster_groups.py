"""The assignments and the lag of a cluster's consumer groups. All functions run in the brokers' thread."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from pykraft.broker.groups.group import STABLE, Group
from pykraft.broker.groups.members import CONSUMER_PROTOCOL_TYPE
from pykraft.broker.groups.offsets import PartitionName
from pykraft.broker.groups.shard import AnyGroup
from pykraft.broker.storage.committed import count_committed
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.messages.consumer_protocol_assignment import ConsumerProtocolAssignment
from pykraft.protocol.messages.offset_commit_value import OffsetCommitValue
from pykraft.testing.clusters.cluster_brokers import ClusterBrokers, NotYetError

type Commits = Mapping[PartitionName, OffsetCommitValue]

SHOWN_MAX: Final = 10
"""The maximum number of partitions, topics or groups that one message lists."""
_VERSION_BYTES: Final = 2


def stable_assignment(brokers: ClusterBrokers, group_id: str) -> dict[str, list[PartitionName]]:
    """Return a group's partitions by member id. Raises NotYetError unless the group is stable and has partitions."""
    group, commits = _find(brokers, group_id)
    assignment = assignment_of(brokers, group)
    if group.state_name != STABLE or not any(assignment.values()):
        raise NotYetError(_describe(brokers, group, commits))
    return assignment


def require_consumed(brokers: ClusterBrokers, group_id: str) -> None:
    """Raise NotYetError unless a topic of the group has had a record, and the committed offsets show no lag in any."""
    group, commits = _find(brokers, group_id)
    topics = _topics(group, commits)
    for topic in topics:
        if topic not in brokers.image().topics_by_name:
            raise NotYetError(f"it subscribes to the topic {topic!r}, which does not exist")
        brokers.require_settled(topic)
    lags = lags_of(brokers, group, commits)
    if not lags or any(lags.values()):
        raise NotYetError(_describe(brokers, group, commits))
    if not any(each.log.end_offset for topic in topics for each in brokers.leaders_of(topic)):
        raise NotYetError(f"its topics {topics[:SHOWN_MAX]} have never had a record, so it has consumed nothing")


def describe_groups(brokers: ClusterBrokers) -> list[str]:
    """Describe each consumer group in a sentence. Groups with records left to consume come first."""

    def is_done(group: AnyGroup, commits: Commits) -> bool:
        with suppress(NotYetError):
            return bool(commits) and not any(lags_of(brokers, group, commits).values())
        return False

    return [_describe(brokers, *each) for each in sorted(brokers.groups(), key=lambda e: (is_done(*e), e[0].id))]


def describe_removal(brokers: ClusterBrokers) -> list[str]:
    """Return a warning for each consumer group that still has members when `reset(data=True)` removes it."""
    return [
        f"group {group.id!r} had {len(group.members)} member(s) during reset(data=True), which may repeat or skip"
        " records now: close the clients first, or use reset(records=True)"
        for group, _ in brokers.groups()
        if group.members
    ]


def _find(brokers: ClusterBrokers, group_id: str) -> tuple[AnyGroup, Commits]:
    groups = {each[0].id: each for each in brokers.groups()}
    if group_id not in groups:
        raise NotYetError(
            f"no running coordinator has that group; the groups are {sorted(groups)[:SHOWN_MAX]}:"
            " give the group.id of a consumer that has polled or committed"
        )
    return groups[group_id]


def assignment_of(brokers: ClusterBrokers, group: AnyGroup) -> dict[str, list[PartitionName]]:
    """Return the partitions assigned to each member of a consumer group, by member id."""
    if not isinstance(group, Group):
        topics = brokers.image().topics_by_id
        return {
            member_id: sorted((topics[topic].name, index) for topic, index in each.assigned if topic in topics)
            for member_id, each in group.state.ownerships.items()
        }
    by_member: dict[str, list[PartitionName]] = {each: [] for each in group.members}
    if group.protocol_type == CONSUMER_PROTOCOL_TYPE:
        for member in group.members.values():
            with suppress(ProtocolError):  # Every version starts with the fields of version 0.
                given, _ = ConsumerProtocolAssignment.decode_prefix(member.assignment, 0, _VERSION_BYTES)
                by_member[member.id] = sorted(
                    (t.topic, index) for t in given.assigned_partitions for index in t.partitions
                )
    return by_member


def _topics(group: AnyGroup, commits: Commits) -> list[str]:
    return sorted(group.subscribed or group.last_subscribed | {topic for topic, _ in commits})


def lags_of(brokers: ClusterBrokers, group: AnyGroup, commits: Commits) -> dict[PartitionName, int]:
    """Return a consumer group's lag, in records, for each partition of its topics. Raises NotYetError."""
    logs = {(topic, each.index): each.log for topic in _topics(group, commits) for each in brokers.leaders_of(topic)}
    return {name: count_committed(log, commits[name].offset if name in commits else 0) for name, log in logs.items()}


def _describe(brokers: ClusterBrokers, group: AnyGroup, commits: Commits) -> str:
    assigned = sum(map(len, assignment_of(brokers, group).values()))
    facts = [
        f"group {group.id!r} is {group.state_name}, with {len(group.members)} member(s) and {assigned} partition(s)"
    ]
    if not commits:
        facts.append("it has committed no offset")
    if missing := [each for each in _topics(group, commits) if brokers.topic(each) is None]:
        facts.append(f"its topics {missing[:SHOWN_MAX]} do not exist")
    try:
        lags = lags_of(brokers, group, commits)
    except NotYetError as reason:
        return "; ".join([*facts, f"its lag is unknown, because {reason}"])
    behind = [f"{lag} in {topic}-{index}" for (topic, index), lag in lags.items() if lag]
    if lags:
        places = ", ".join([*behind[:SHOWN_MAX], "…"] if len(behind) > SHOWN_MAX else behind)
        facts.append(f"its lag is {sum(lags.values())}" + (f" ({places})" if behind else ""))
    return "; ".join(facts)
