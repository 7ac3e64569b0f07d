"""Reports the earlier changes of topics that destroyed messages or redundancy, and ties outages to them."""

from collections.abc import Iterable, Iterator
from typing import Final

from pykraft.common.wording import counted, listed
from pykraft.core.controller.configs.topic_values import topic_integer
from pykraft.toolkit.log.diagnosis.health import Moment
from pykraft.toolkit.log.diagnosis.problems import Explanation, Problem, Subject
from pykraft.toolkit.log.diagnosis.topic_health import (
    CLEANUP_POLICY,
    RETENTION_MS,
    ConfigChange,
    Recreation,
    Shape,
    Value,
    replication_factor,
    value_of,
)
from pykraft.toolkit.log.records.formatting import duration

_RECREATED: Final = Explanation(
    "recreated-topic",
    "came back after a deletion at {when}",
    "they have fewer partitions or replicas than before, or lack configs",
    "Unless that was intended, restore the partitions, replicas and configs, and produce the messages again. A client"
    " can create a deleted topic with the brokers' defaults, unless auto.create.topics.enable is false.",
)
_REDUCED: Final = Explanation(
    "fewer-replicas",
    "lost replicas at {when}",
    "reassignments lowered the replication factor",
    "Unless that was intended, add replicas with `kafka-reassign-partitions`.",
)
_RESTORE: Final = (
    "Unless that was intended, restore the value. Deleted messages do not return, so check consumers for offset resets."
)
_SHORTENED: Final = Explanation(
    "shorter-retention",
    "got a much shorter retention at {when}",
    "brokers may have deleted messages that the old retention kept",
    _RESTORE,
)
_UNCOMPACTED: Final = Explanation(
    "compaction-to-deletion",
    "changed from compaction to deletion at {when}",
    "brokers may have deleted the latest values of old keys",
    _RESTORE,
)


def topic_changes(moment: Moment) -> Iterator[Problem]:
    """Yield the harmful changes of the topics being diagnosed. Those of one kind share a summary."""
    tracker = moment.health.topics
    changes = tracker.config_changes.items()
    configs = [
        (key, Subject(change.mark, name), _config_cause(moment, name, key, change)) for (name, key), change in changes
    ]
    yield from _problems(
        moment,
        _RECREATED,
        ((Subject(each.mark, name), _recreation(each)) for name, each in tracker.recreations.items()),
    )
    yield from _problems(
        moment,
        _REDUCED,
        (
            (Subject(mark, topic, number), f"a reassignment lowered the replication factor from {old} to {new}")
            for (_, number), (mark, topic, old, new) in tracker.reductions.items()
        ),
    )
    for is_cluster in False, True:
        found = [each for each in configs if (each[1].topic is None) == is_cluster]
        yield from _problems(moment, _SHORTENED, (each[1:] for each in found if each[0] != CLEANUP_POLICY))
        yield from _problems(moment, _UNCOMPACTED, (each[1:] for each in found if each[0] == CLEANUP_POLICY))


def earlier_reduction(moment: Moment, outage: Subject) -> str | None:
    """Describe the change that took replicas from a partition before its outage, unless they were added again."""
    assert outage.topic is not None
    assert outage.partition is not None
    tracker, topic = moment.health.topics, moment.image.topics_by_name.get(outage.topic)
    if topic is None or (state := topic.partitions.get(outage.partition)) is None:
        return None
    replicas = replication_factor(state)
    if (reduction := tracker.reductions.get((topic.id, outage.partition))) and reduction.new == replicas:
        mark, how = reduction.mark, f"a reassignment lowered it from {reduction.old}"
    elif (again := tracker.recreations.get(topic.name)) and again.old.replicas > again.new.replicas == replicas:
        mark, how = again.mark, f"the topic was created again after it had had {again.old.replicas}"
    else:
        return None
    if mark.offset > outage.since.offset:
        return None
    return f"the replication factor has been {replicas} since {mark.text(moment.now_ms)}, when {how}"


def _problems(moment: Moment, general: Explanation, found: Iterable[tuple[Subject, str]]) -> Iterator[Problem]:
    by_cause: dict[str, dict[tuple[str | None, int | None], Subject]] = {}
    for subject, cause in found:
        is_chosen = subject.topic is None or subject.topic in moment.topics
        if is_chosen and subject.since.offset > moment.health.topics.forgotten_offset:
            by_cause.setdefault(cause, {})[subject.topic, subject.partition] = subject
    is_merged = len(by_cause) > 1 and len({key for each in by_cause.values() for key in each}) > 1
    for cause, subjects in by_cause.items():
        yield Problem(general._replace(cause=cause), [*subjects.values()], general if is_merged else None)


def _recreation(found: Recreation) -> str:
    causes = ["the deletion removed all messages"]
    if found.old != found.new:
        causes.append(f"it had {_shape_text(found.old)}, and then {_shape_text(found.new)}")
    if found.lost_configs:
        causes.append(f"it came back without {listed(sorted(found.lost_configs))}")
    return "; ".join(causes)


def _shape_text(shape: Shape) -> str:
    return f"{counted(shape.partitions, 'partition')} with {counted(shape.replicas, 'replica')}"


def _config_cause(moment: Moment, topic: str | None, key: str, change: ConfigChange) -> str:
    cause = (
        f"{key if topic else f'log.{key}'} went from {_value_text(key, change.old)} to {_value_text(key, change.new)}"
    )
    if not change.deletes:
        cause += ", which deletes nothing while the topic is only compacted"
    if (now := value_of(key, topic, moment.image)) != change.new:
        cause += f"; it is now {_value_text(key, now)}"
    return cause


def _value_text(key: str, value: Value) -> str:
    number = None if key == CLEANUP_POLICY else topic_integer({key: value.text}, key)
    notes = ["assumed from Kafka's default"] if value.is_assumed else []
    if number is not None and number < 0:
        notes.insert(0, "no limit")
    elif number is not None and key == RETENTION_MS:
        notes.insert(0, duration(number))
    return f"{value.text} ({', '.join(notes)})" if notes else value.text
