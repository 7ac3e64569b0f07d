"""Collects the timeline's data: the quorum leaders, each broker's state, and the counts of unhealthy partitions."""

from array import array
from bisect import bisect_right
from itertools import pairwise
from typing import Final, NamedTuple

from pykraft.core.image.delta import TopicDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, BrokerRegistration, PartitionRegistration, ZkMigrationState
from pykraft.protocol.messages.leader_change_message import LeaderChangeMessage
from pykraft.toolkit.log.diagnosis.broker_health import Stop
from pykraft.toolkit.log.diagnosis.health import HealthTracker
from pykraft.toolkit.log.records.formatting import broker_state
from pykraft.toolkit.log.timeline.keyframes import Series
from pykraft.toolkit.log.timeline.playback import Step
from pykraft.toolkit.ui.lanes import COLUMNS_MAX, Span


class Election(NamedTuple):
    """A quorum leader election, at timeline step `number`."""

    number: int
    time_ms: int
    epoch: int
    message: LeaderChangeMessage


STARTING: Final = "starting"
"""The state of a newly registered broker that is still fenced while it catches up with the metadata log."""


class Tracks:
    """The timeline's data series, built from a metadata log's changes in order."""

    def __init__(self) -> None:
        self.leaders: list[Span] = []
        self.elections: list[Election] = []
        self.migration: list[Span] = []
        self.brokers: dict[int, list[Span]] = {}
        self.unclear_stops: set[tuple[int, int]] = set()
        """The (broker id, timeline step) of each fencing that may have been a controlled shutdown."""
        self.under_replicated = array("l")
        """The number of under-replicated partitions after each step of the log's history."""
        self.offline = array("l")

    def add(self, step: Step, health: HealthTracker) -> None:
        """Record the elections, broker and migration states, and partition counts of one step of the log's history.

        The step must already have been applied to `health`.
        """
        image, delta, number = step.image, step.delta, step.number
        if step.election is not None:
            leader = step.election.leader_id
            self.leaders.append(Span(number, f"{leader}, epoch {image.epoch}"))
            self.elections.append(Election(number, step.time_ms, image.epoch, step.election))
        if number == 0:
            for key, broker in image.brokers.items():
                self._add_broker(number, key, broker, broker)
            under_replicated = sum(
                _is_under_replicated(state)
                for topic in image.topics_by_id.values()
                for state in topic.partitions.values()
            )
        else:
            for key, before in delta.brokers.items():
                self._add_broker(number, key, before, image.brokers.get(key))
                if key in image.brokers and health.brokers.health[key].stop is Stop.UNCLEAR:
                    self.unclear_stops.add((key, number))
            under_replicated = self.under_replicated[-1] + sum(
                _more_under_replicated(each, key, image) for key, each in delta.topics.items()
            )
        shown = self.migration[-1].text if self.migration else ZkMigrationState.NONE.name
        if image.zk_migration_state.name != shown:
            self.migration.append(Span(number, image.zk_migration_state.name))
        self.under_replicated.append(under_replicated)
        self.offline.append(len(image.leaderless))

    def add_series(self, series: Series) -> None:
        """Append the counts of under-replicated and offline partitions for a series of single-partition changes."""
        under_replicated, offline = self.under_replicated[-1], self.offline[-1]
        for _, _, _, _, before, after in series.steps:
            under_replicated += _is_under_replicated(after) - _is_under_replicated(before)
            offline += (after.leader == NO_LEADER) - (before.leader == NO_LEADER)
            self.under_replicated.append(under_replicated)
            self.offline.append(offline)

    def _add_broker(
        self, number: int, key: int, before: BrokerRegistration | None, after: BrokerRegistration | None
    ) -> None:
        track = self.brokers.setdefault(key, [])
        shown = track[-1].text if track else ""
        state = "" if after is None else broker_state(after)
        if after is not None and after.fenced and (shown == STARTING or before is None or before.epoch != after.epoch):
            state = STARTING
        if state != shown:
            track.append(Span(number, state))

    def elections_until(self, number: int) -> list[Election]:
        """Return the leader elections up to and including timeline step `number`."""
        return self.elections[: bisect_right(self.elections, number, key=lambda election: election.number)]

    def states(self, number: int) -> dict[int, str]:
        """Return the state of each broker, by id, after step `number` of the log's history."""
        found = {}
        for key, track in [*self.brokers.items()]:  # Another thread may add one.
            place = bisect_right(track, number, key=lambda span: span.start)
            if place:
                found[key] = track[place - 1].text
        return found


def _is_under_replicated(state: PartitionRegistration | None) -> bool:
    return state is not None and state.is_under_replicated


def _more_under_replicated(change: TopicDelta, topic_id: bytes, image: MetadataImage) -> int:
    """Return the net increase in under-replicated partitions that a topic's change causes."""
    if change.removed is not None:
        return -sum(map(_is_under_replicated, change.partitions_before().values()))
    now = image.topics_by_id[topic_id].partitions
    return sum(
        _is_under_replicated(now.get(number)) - _is_under_replicated(before)
        for number, before in change.partitions.items()
    )


def peaks(counts: array[int], size: int) -> list[int]:
    """Split the first `size` counts into at most COLUMNS_MAX equal buckets, and return the maximum of each."""
    columns = min(size, COLUMNS_MAX)
    edges = [column * size // columns for column in range(columns + 1)]
    return [max(counts[first:last]) for first, last in pairwise(edges)]
