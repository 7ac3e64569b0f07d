"""The contracts of CreateTopics, CreatePartitions and DeleteTopics."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import Any, Final

from pykraft.conformance.controller.histories.contracts.configs import config_problem
from pykraft.conformance.controller.histories.contracts.entry import (
    Entry,
    first_problem,
    listed,
    no_checks,
    replicas_problem,
    result_for,
)
from pykraft.conformance.controller.histories.generator.history import unified
from pykraft.conformance.controller.histories.state import Subject, topic_configs
from pykraft.conformance.controller.histories.step import Check, Step, has, same, same_fields
from pykraft.core.controller.topics import CONFIGS_SINCE_VERSION, USE_DEFAULT

TOPIC_ID_SINCE_VERSION: Final = 7


def _assignments_problem(step: Step, assignments: Iterable[list[int]]) -> str | None:
    """Return the first problem among the replica lists of new partitions, if there is one."""
    return next(filter(None, (replicas_problem(step, each) for each in assignments)), None)


def _can_place(step: Step, assignments: Iterable[list[int]], factor: int) -> bool:
    """Return whether every controller can create partitions with these replicas, or with `factor` of its choice."""
    active = set(filter(step.before.is_active, step.own.broker_ids)) - step.shutting_down
    return all(len(each) == factor and active.intersection(each) for each in assignments) and factor <= len(active)


def _new_partitions(
    step: Step, name: str, numbers: range, assignments: Mapping[int, list[int]], factor: int
) -> Iterator[Check]:
    """Check the initial state of new partitions. One without an assignment needs any `factor` replicas."""
    yield same(Subject("topic", name), "partitions", numbers.stop, len(step.after.of_topic(name)))
    for number in numbers:
        subject = Subject("partition", (name, number))
        new = step.after.partitions.get(subject)
        yield from has(subject, new, adding_replicas=(), removing_replicas=(), leader_recovery_state=0, elr=())
        if new is None:
            continue
        if number in assignments:
            yield from has(subject, new, replicas=tuple(assignments[number]))
        registered = set(new.replicas) & step.after.image.brokers.keys()
        wanted = len(assignments[number]) if number in assignments else factor
        is_placed = len(registered) == len(new.replicas) == wanted
        yield Check(subject, "replicas", f"{wanted} different registered brokers", new.replicas, is_placed)
        yield Check(subject, "leader", "a member of the ISR", new.leader, new.leader in new.isr)
        are_active = all(step.after.can_lead(new, member) for member in new.isr)
        yield Check(subject, "isr", "only active replicas", new.isr, are_active)


def _created(step: Step, topic: Any, result: Any, assignments: Mapping[int, list[int]], factor: int) -> Iterator[Check]:
    """Check that the log and the response have a new topic as it was requested."""
    subject, count = Subject("topic", topic.name), len(assignments) or topic.num_partitions
    configs = {each.name: each.value for each in topic.configs}
    yield from _new_partitions(step, topic.name, range(count), assignments, factor)
    yield from same_fields(topic_configs(topic.name), configs, step.after.image.topic_configs(topic.name))
    if step.version >= TOPIC_ID_SINCE_VERSION:
        yield same(subject, "topicId of the response", step.after.facts.get(subject), result.topic_id)
    if step.version >= CONFIGS_SINCE_VERSION and not result.topic_config_error_code:
        yield same(subject, "numPartitions of the response", count, result.num_partitions)
        yield same(subject, "replicationFactor of the response", factor, result.replication_factor)
        for each in result.configs or ():
            if each.name in configs:
                yield same(subject, f"{each.name} of the response", configs[each.name], each.value)


def creations(step: Step) -> Iterator[Entry]:
    """Yield an entry for each topic of CreateTopics, which may also write that topic's partitions and configs."""
    image, results = step.before.image, {each.name: each for each in listed(step, "topics")}
    occurrences = Counter(each.name for each in step.request.topics)
    for topic in step.request.topics:
        name, result = topic.name, result_for(step, results, topic.name)
        assignments = {each.partition_index: each.broker_ids for each in topic.assignments}
        counts = topic.num_partitions, topic.replication_factor
        factor = len(topic.assignments[0].broker_ids) if assignments else topic.replication_factor
        problems = {
            "the topic exists": name in image.topics_by_name,
            "the name is illegal": name in step.own.illegal_topics,
            "the topic has no partitions or replicas": 0 in counts,
            "there are too few brokers": factor > len(image.brokers),
        }
        problem = first_problem(problems) or _assignments_problem(step, assignments.values())
        # Kafka rejects these entries, but another controller may give them a meaning.
        is_ambiguous = (
            occurrences[name] > 1
            or unified(name) in map(unified, image.topics_by_name)
            or any(each.value is None for each in topic.configs)
            or len(assignments) < len(topic.assignments)
            or (bool(assignments) and counts != (USE_DEFAULT, USE_DEFAULT))
        )
        yield Entry(
            Subject("topic", name),
            result,
            problem or config_problem(topic.configs),
            no_checks if is_ambiguous else partial(_created, step, topic, result, assignments, factor),
            {topic_configs(name), *step.after.of_topic(name)},
            is_optional=is_ambiguous or not _can_place(step, assignments.values(), factor),
        )


def added_partitions(step: Step) -> Iterator[Entry]:
    """Yield an entry for each topic of CreatePartitions, which must leave the existing partitions alone."""
    results = {each.name: each for each in listed(step, "results")}
    for topic in step.request.topics:
        existing = step.before.of_topic(topic.name)
        states = [step.before.partitions[each] for each in existing]
        numbers = range(len(existing), topic.count)
        factor = max((len(each.replicas) for each in states), default=0)
        assignments = dict(enumerate((each.broker_ids for each in topic.assignments or ()), len(existing)))
        problems = {
            "the topic does not exist": not existing,
            "the count is no increase": not numbers,
            "the number of assignments is wrong": assignments and len(assignments) != len(numbers),
        }
        is_uniform = all(len(each.replicas) == factor and not each.is_reassigning for each in states)
        yield Entry(
            Subject("topic", topic.name),
            result_for(step, results, topic.name),
            first_problem(problems) or _assignments_problem(step, assignments.values()),
            partial(_new_partitions, step, topic.name, numbers, assignments, factor),
            step.after.of_topic(topic.name) - existing,
            is_optional=not (is_uniform and _can_place(step, assignments.values(), factor)),
        )


def deletions(step: Step) -> Iterator[Entry]:
    """Yield an entry for each name or id of DeleteTopics. The topic's partitions and configs must go with it."""

    def effects(name: str) -> Iterator[Check]:
        for subject in Subject("topic", name), topic_configs(name):
            yield from same_fields(subject, None, step.after.facts.get(subject))

    results = {}
    for result in listed(step, "responses"):
        results[result.name] = results[result.topic_id] = result
    for key in step.request.topic_names or [each.name or each.topic_id for each in step.request.topics]:
        name = key if isinstance(key, str) else step.before.name_of(key)
        problem = None if name in step.before.image.topics_by_name else "the topic does not exist"
        scope = {topic_configs(name), *step.before.of_topic(name)}
        yield Entry(Subject("topic", name), result_for(step, results, key), problem, partial(effects, name), scope)
