"""The contract of IncrementalAlterConfigs and AlterConfigs."""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Any, Final

from pykraft.conformance.controller.histories.contracts.entry import Entry, first_problem, listed, result_for
from pykraft.conformance.controller.histories.generator.configs import (
    INVALID_VALUE,
    LISTS,
    MIN_ISR,
    UNCLEAN,
    UNKNOWN_KEY,
)
from pykraft.conformance.controller.histories.state import Subject
from pykraft.conformance.controller.histories.step import Check, Step, same
from pykraft.core.controller.alter_configs import OpType
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.api import ApiKey
from pykraft.protocol.records.config_record import ConfigRecord

_LIST_OPERATIONS: Final = (OpType.APPEND, OpType.SUBTRACT)


def _operation(config: Any) -> int:
    """Return the operation of a config entry, which is SET in the APIs that have no such field."""
    return getattr(config, "config_operation", OpType.SET)


def _items(value: str | None) -> list[str]:
    """Return the sorted items of a comma-separated list."""
    return sorted(filter(None, (value or "").split(",")))


def config_problem(configs: Sequence[Any]) -> str | None:
    """Return which of the generator's mistakes the configs of a request have, if any."""
    edited_as_lists = {each.name for each in configs if _operation(each) in _LIST_OPERATIONS}
    return first_problem(
        {
            "a config is unknown": any(each.name == UNKNOWN_KEY for each in configs),
            "a config has an invalid value": any(each.value == INVALID_VALUE for each in configs),
            "a config is no list": not edited_as_lists <= set(LISTS),
        }
    )


def _effects(step: Step, subject: Subject, configs: Sequence[Any]) -> Iterator[Check]:
    """Check the configs that the request leaves out, and then those that it names."""
    old, new = step.before.facts.get(subject, {}), step.after.facts.get(subject, {})
    records = [each for each in step.records if isinstance(each, ConfigRecord)]
    written = {(each.resource_type, each.resource_name, each.name) for each in records}
    for key in sorted((old.keys() | new.keys()) - {each.name for each in configs}):
        yield same(subject, key, None if step.api is ApiKey.ALTER_CONFIGS else old.get(key), new.get(key))
    for each in configs:
        key, given, found = each.name, set(_items(each.value)), _items(new.get(each.name))
        if _operation(each) in _LIST_OPERATIONS:
            # Without an earlier value, the list begins with a default that the suite cannot read.
            earlier = set(_items(old[key]) if key in old else found)
            wanted = earlier | given if _operation(each) == OpType.APPEND else earlier - given
            yield same(subject, key, sorted(wanted), found)
            continue
        yield same(subject, key, each.value, new.get(key))
        if subject.key.type == ResourceType.BROKER and each.value is not None:
            # Brokers reload files such as keystores when they read the record (KAFKA-14136).
            yield same(subject, f"has a new ConfigRecord for {key}", True, (*subject.key, key) in written)


def changes(step: Step) -> Iterator[Entry]:
    """Yield an entry for each resource. The two configs that govern elections may also change a topic's partitions."""
    results = {(each.resource_type, each.resource_name): each for each in listed(step, "responses")}
    for entry in step.request.resources:
        name, resource = entry.resource_name, ConfigResource(entry.resource_type, entry.resource_name)
        subject, partitions = Subject("configs", resource), step.before.of_topic(name)
        is_topic = resource.type == ResourceType.TOPIC
        old, new = step.before.facts.get(subject, {}), step.after.facts.get(subject, {})
        keys = {each.name for each in entry.configs} | (old.keys() - new.keys())
        yield Entry(
            subject,
            result_for(step, results, resource),
            "the topic does not exist" if is_topic and not partitions else config_problem(entry.configs),
            partial(_effects, step, subject, entry.configs),
            partitions if keys & {MIN_ISR, UNCLEAN} else (),
            is_optional=not is_topic and int(name) not in step.before.image.brokers,
        )
