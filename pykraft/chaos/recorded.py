"""Builds a fault schedule that reproduces the incident in a recorded metadata log, on a cluster started from it.

The log records effects, so the causes are inferred. A broker that began a controlled shutdown was shut down. A broker
that was fenced and returned without registering again was frozen. Any other fenced broker was killed.

A replica that stayed out of sync although it could have caught up gets a `hold_replicas` step. Without that step it
would catch up at once, because the test cluster's partitions are empty.
"""

from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any, Final

from pykraft.chaos.faults import SECONDS_MAX, fault_named
from pykraft.chaos.outages import Outages, OutageTracker
from pykraft.chaos.schedule import STEPS_MAX, Schedule, Step
from pykraft.core.controller.secrets import is_secret_config
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import NO_LEADER, BrokerRegistration, PartitionRegistration, ResourceType
from pykraft.faults.errors import FaultError
from pykraft.toolkit.log.files.reader import Progress, StoredLog
from pykraft.toolkit.log.timeline.changes import is_unclean
from pykraft.toolkit.log.timeline.playback import Playback
from pykraft.toolkit.log.timeline.points import Window, time_of

GAP_S: Final = 10.0
"""The default limit to which the time without an outage between two recorded events is shortened."""
CATCH_UP_MS: Final = 5_000
"""How long a replica that can fetch may take to rejoin the ISR. A longer lag is reproduced with `hold_replicas`."""
TOGETHER_MS: Final = 1_000
"""Partition changes up to this long before a broker's fencing record count as effects of that fencing."""
_SETTLE_S: Final = {"start": 2.5, "shut_down": 2.0, "add_broker": 2.0, "fail_log_dir": 2.0}
"""The seconds that a fault needs to take effect, by fault name.

Unlisted faults get one second. `kill` and `freeze` get one second plus the broker session timeout.
"""
_STOPS: Final = ("kill", "freeze")
_IN_BULK: Final = ("reassign", "create_topic", "create_partitions", "delete_topic", "alter_configs", "hold_replicas")
"""The faults that need no pause between consecutive steps of the same kind."""


@dataclass(eq=False)
class _Event:
    """A fault derived from a position in the log.

    An event that only ends another fault does not become a schedule step.
    """

    position: float
    time_ms: int
    name: str
    options: dict[str, Any]
    end: _Event | None = None
    is_end: bool = False
    at_s: float = 0.0


@dataclass
class _Lag:
    """A period that a replica spent outside the ISR.

    From `enabled_ms` on, it could have caught up, since its broker and a leader were running. `is_held` means that a
    cluster started from the log already holds the replica back.
    """

    position: float
    time_ms: int
    enabled_ms: int | None = None
    has_dropped_out: bool = False
    is_slow: bool = False
    is_held: bool = False


@dataclass
class _Broker:
    """A broker's state while the log is read.

    `outage` is the fault that stopped it; None if it was down from the start.
    """

    is_up: bool = False
    is_known: bool = False
    has_registered: bool = False
    has_new_disk: bool = False
    outage: _Event | None = None
    lags: dict[tuple[str, int], _Lag] = field(default_factory=dict)
    leaderless: set[tuple[str, int]] = field(default_factory=set)


def recorded_schedule(
    log: StoredLog,
    first: int,
    last: int,
    session_s: float,
    gap_s: float | None = None,
    progress: Progress | None = None,
) -> Schedule:
    """Return a schedule that reproduces the log's events after offset `first`, up to and including `last`.

    The schedule is for a cluster with the state at `first` and a broker session timeout of `session_s`. The time
    between two steps is as recorded, but long enough for the earlier step to take effect. `gap_s` caps that time; by
    default only its part without an outage is capped. Raises FaultError if there are too many steps, and LogError or
    OSError.
    """
    playback = Playback(log, Window(first + 1, last), progress, is_whole=False)
    image, span = log.image(first), (time_of(log, first), time_of(log, last))
    incident = _Incident(image, OutageTracker(image, span[0]))
    for step in playback.entries():
        if isinstance(step, list):
            for offset, time_ms, topic, number, before, after in step:
                if offset > first:
                    incident.at(offset, time_ms).on_partition((topic.name, number), before, after, playback.image)
        elif playback.image.offset > first:
            incident.at(step.offset, step.time_ms).on_delta(step.delta, step.image)
    events = _merged(incident.finish())
    duration_s = _place(events, incident.outages.finish(span[1]), span, session_s, gap_s)
    steps = tuple(_step(each) for each in events if not each.is_end) if duration_s <= SECONDS_MAX else ()
    if len(steps) > STEPS_MAX or duration_s > SECONDS_MAX:
        raise FaultError(
            f"this part of the log needs {len(events)} steps in {duration_s:.0f} s, and a schedule has at most"
            f" {STEPS_MAX} in {SECONDS_MAX:.0f} s: choose a shorter part, or give --max-gap"
        )
    description = f"Offsets {first + 1} to {last} of a recorded log, for the cluster from that log at offset {first}."
    return Schedule(log.root.name, description, duration_s, steps, optional_rules=False)


class _Incident:
    """Derives fault events from the changes in a metadata log."""

    def __init__(self, image: MetadataImage, outages: OutageTracker) -> None:
        self.outages = outages
        self._events: list[_Event] = []
        self._position, self._time_ms = float(image.offset), 0
        self._brokers = defaultdict[int, _Broker](_Broker)
        for key, each in image.brokers.items():
            self._brokers[key] = _Broker(is_up=not each.fenced, is_known=True)
        for topic in image.topics_by_id.values():
            for number, state in topic.partitions.items():
                self._follow_lags((topic.name, number), state, state)
        for broker in self._brokers.values():
            for lag in broker.lags.values():
                lag.is_held = lag.is_slow = broker.is_up

    def at(self, offset: int, time_ms: int) -> _Incident:
        """Set the offset and timestamp for the following changes, and return self."""
        self._position, self._time_ms = offset, time_ms
        return self

    def _add(self, name: str, **options: Any) -> _Event:
        self._events.append(_Event(self._position, self._time_ms, name, options))
        return self._events[-1]

    def finish(self) -> list[_Event]:
        """Return all events in order."""
        for key, broker in self._brokers.items():
            for name, lag in broker.lags.items():
                lag.is_slow |= lag.enabled_ms is not None
                self._hold(key, name, lag)
        return sorted(self._events, key=lambda each: each.position)

    def on_delta(self, delta: MetadataDelta, image: MetadataImage) -> None:
        """Derive events from the changes to brokers, topics and topic configs in a metadata delta."""
        for key, before in delta.brokers.items():
            self._on_broker(key, before, image.brokers.get(key))
        for kind, name in delta.configs:
            if kind == ResourceType.BROKER or (kind == ResourceType.TOPIC and name in image.topics_by_name):
                self.outages.on_configs(image, self._time_ms, name if kind == ResourceType.TOPIC else None)
        created = set()
        for topic_id, change in delta.topics.items():
            if change.removed is not None:
                self._add("delete_topic", topic=change.name)
                for number, state in change.removed.partitions.items():
                    self._follow_lags((change.name, number), state, None)
                    self.outages.on_partition((change.name, number), None, image, self._time_ms)
            if (topic := image.topics_by_id.get(topic_id)) is None:
                continue
            new = sorted(number for number, before in change.partitions.items() if before is None)
            assignments = [[*topic.partitions[number].replicas] for number in new]
            if not change.existed and new:
                configs = _without_secrets(dict(image.topic_configs(topic.name)))
                self._add("create_topic", topic=topic.name, assignments=assignments, configs=configs or None)
                created.add(topic.name)
            elif new:
                self._add("create_partitions", topic=topic.name, count=len(topic.partitions), assignments=assignments)
            for number, earlier in change.partitions.items():
                self.on_partition(
                    (topic.name, number), earlier or topic.partitions[number], topic.partitions[number], image
                )
        for (kind, name), old in delta.configs.items():
            if kind == ResourceType.TOPIC and name in image.topics_by_name and name not in created:
                now = image.topic_configs(name)
                configs = _without_secrets({key: value for key, value in now.items() if (old or {}).get(key) != value})
                if (deleted := sorted((old or {}).keys() - now.keys())) or configs:
                    self._add("alter_configs", topic=name, configs=configs or None, delete=deleted or None)

    # -- brokers -----------------------------------------------------------------------------------------------------

    def _on_broker(self, key: int, before: BrokerRegistration | None, after: BrokerRegistration | None) -> None:
        broker = self._brokers[key]
        is_new = after is not None and (before is None or before.incarnation_id != after.incarnation_id)
        is_up = after is not None and not after.fenced and not after.in_controlled_shutdown
        if broker.is_up and (is_new or not is_up):
            self._stop(key, "shut_down" if after and not is_new and after.in_controlled_shutdown else "kill")
        if after is None:
            return
        old = set(before.directories if before else ())
        if is_new:
            broker.has_registered = True
            broker.has_new_disk |= bool(old and after.directories) and old.isdisjoint(after.directories)
        elif before is not None:
            for each in old.difference(after.directories):
                self._add("fail_log_dir", broker=key, directory=before.directories.index(each))
                self._explain_lags(key)
        if is_up and not broker.is_up:
            self._come_back(key, after)

    def _stop(self, key: int, name: str) -> None:
        broker = self._brokers[key]
        broker.is_up = broker.has_registered = broker.has_new_disk = False
        broker.outage = self._add(name, broker=key)
        self._explain_lags(key)
        for each in self._brokers.values():  # The order of a stop and a return to the ISR decides what goes offline.
            for lag in each.lags.values():
                lag.is_slow |= lag.enabled_ms is not None
        for lag in broker.lags.values():
            lag.enabled_ms = None

    def _explain_lags(self, key: int) -> None:
        """Attribute broker `key`'s recent removals from ISRs to its failure, not to separate replication faults."""
        for lag in self._brokers[key].lags.values():
            if lag.has_dropped_out and self._time_ms - lag.time_ms <= TOGETHER_MS:
                lag.position, lag.enabled_ms, lag.has_dropped_out, lag.is_slow = (
                    self._position + 0.5,
                    None,
                    False,
                    False,
                )

    def _come_back(self, key: int, registration: BrokerRegistration) -> None:
        broker = self._brokers[key]
        options = {"empty_disk": True} if broker.has_new_disk else {}
        if not broker.is_known:
            self._add("add_broker", broker=key, rack=registration.rack)
        elif broker.outage is None:
            self._add("start", broker=key, **options)
        else:
            if broker.outage.name == "kill" and not broker.has_registered:
                broker.outage.name = "freeze"
            broker.outage.options |= options
            broker.outage.end = self._add("start")
            broker.outage.end.is_end = True
        broker.is_up = broker.is_known = True
        for name, lag in broker.lags.items():
            lag.enabled_ms = None if name in broker.leaderless else self._time_ms

    # -- partitions --------------------------------------------------------------------------------------------------

    def on_partition(
        self, name: tuple[str, int], before: PartitionRegistration, after: PartitionRegistration, image: MetadataImage
    ) -> None:
        """Derive reassignments, leader elections and replica lags from a partition change."""
        if (target := _target(after)) != _target(before):
            self._add("reassign", topic=name[0], partition=name[1], replicas=target)
        elif is_unclean(before, after):
            self._add("elect_leaders", partitions={name[0]: [name[1]]}, unclean=True)
        elif before.leader != after.leader == after.preferred_replica and before.leader in after.isr:
            self._add("elect_leaders", partitions={name[0]: [name[1]]})
        self._follow_lags(name, before, after)
        self.outages.on_partition(name, after, image, self._time_ms)

    def _follow_lags(
        self, name: tuple[str, int], before: PartitionRegistration, after: PartitionRegistration | None
    ) -> None:
        """Track which replicas of a partition leave or rejoin the ISR. `after` is None if the partition was deleted."""
        behind = () if after is None else [each for each in after.replicas if each not in after.isr]
        for key in {*before.replicas, *behind}:
            broker = self._brokers[key]
            if after is not None and key in behind:
                lag = broker.lags.get(name)
                if lag is None:
                    has_dropped_out = key in before.isr and broker.is_up
                    # A new replica must be held before its reassignment begins.
                    lag = broker.lags[name] = _Lag(self._position - 0.25, self._time_ms, None, has_dropped_out)
                if after.leader == NO_LEADER:
                    broker.leaderless.add(name)
                    lag.enabled_ms = None
                else:
                    broker.leaderless.discard(name)
                    lag.enabled_ms = (lag.enabled_ms or self._time_ms) if broker.is_up else None
            elif (lag := broker.lags.pop(name, None)) is not None:
                broker.leaderless.discard(name)
                # An outage may last until the replica is in sync, and `_place` adds only a second for that.
                allowed_ms = TOGETHER_MS if self.outages.is_out(name) else CATCH_UP_MS
                lag.is_slow |= lag.enabled_ms is not None and self._time_ms - lag.enabled_ms > allowed_ms
                if self._hold(key, name, lag) and after is not None and key in after.isr:
                    self._add("release_replicas", broker=key, partitions={name[0]: [name[1]]})

    def _hold(self, key: int, name: tuple[str, int], lag: _Lag) -> bool:
        """Return whether reproducing a replica's lag needs a `hold_replicas` fault, and add it unless it is active."""
        is_needed = (lag.is_slow or lag.has_dropped_out) and self._brokers[key].is_known
        if is_needed and not lag.is_held:
            options = {"broker": key, "partitions": {name[0]: [name[1]]}}
            self._events.append(_Event(lag.position, lag.time_ms, "hold_replicas", options))
        return is_needed


def _target(state: PartitionRegistration) -> list[int]:
    return [each for each in state.replicas if each not in state.removing_replicas]


def _without_secrets(configs: dict[str, str]) -> dict[str, str]:
    return {key: value for key, value in configs.items() if not is_secret_config(ResourceType.TOPIC, key)}


def _merged(events: list[_Event]) -> list[_Event]:
    """Merge consecutive events that differ only in their partitions and are at most `TOGETHER_MS` apart."""
    merged: list[_Event] = []
    recent: dict[tuple[object, ...], _Event] = {}
    for event in events:
        if "partitions" not in event.options or (merged and merged[-1].name != event.name):
            recent.clear()
        first = recent.get(kind := (event.options.get("broker"), event.options.get("unclean")))
        if first is not None and event.time_ms - first.time_ms <= TOGETHER_MS:
            for topic, numbers in event.options["partitions"].items():
                first.options["partitions"].setdefault(topic, []).extend(numbers)
        else:
            merged.append(event)
            if "partitions" in event.options:
                recent[kind] = event
    return merged


def _place(
    events: list[_Event], outages: Outages, span: tuple[int, int], session_s: float, gap_s: float | None
) -> float:
    """Set each event's start time `at_s` in the fault schedule, and return the schedule's duration in seconds.

    `span` has the times at which the chosen part of the log begins and ends.
    """
    at_s, before = 1.0, None
    for event in (*events, None):
        start_ms = before.time_ms if before and before.time_ms else span[0]
        end_ms = span[1] if event is None else event.time_ms
        settle_s = 0.0 if before is None else _settle_s(before, session_s)
        outage_s = outages.seconds(start_ms, end_ms)
        healthy_s = (end_ms - start_ms) / 1000 - outage_s if before and before.time_ms and event else 0.0
        if outage_s and outages.has_start(start_ms - TOGETHER_MS, end_ms):
            outage_s += settle_s  # The log has the time of a fault's effect, and the step is the cause of that effect.
        recorded_s = outage_s + min(GAP_S, healthy_s) if gap_s is None else min(gap_s, outage_s + healthy_s)
        at_s += max(recorded_s, 0.0 if before and event and before.name == event.name in _IN_BULK else settle_s)
        if event is not None:
            event.at_s, before = round(at_s, 1), event
    return round(at_s + 1.0, 1)


def _settle_s(event: _Event, session_s: float) -> float:
    return session_s + 1.0 if event.name in _STOPS else _SETTLE_S.get(event.name, 1.0)


def _step(event: _Event) -> Step:
    lasts = {} if event.end is None else {"for_s": round(event.end.at_s - event.at_s, 1)}
    return Step(event.at_s, fault_named(event.name, event.options | lasts))
