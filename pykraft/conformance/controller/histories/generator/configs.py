"""Generates the requests that change the configs of a history's own topics and brokers."""

from collections.abc import Mapping, Sequence
from typing import Final

from pykraft.conformance.controller.histories.generator.history import History
from pykraft.core.controller.alter_configs import OpType
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.protocol.messages import alter_configs_request as legacy
from pykraft.protocol.messages.incremental_alter_configs_request import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequestData,
)

MIN_ISR: Final = "min.insync.replicas"
UNCLEAN: Final = "unclean.leader.election.enable"
RETENTION: Final = "retention.ms"
THROTTLED: Final = "leader.replication.throttled.replicas"
CLEANUP: Final = "cleanup.policy"
LISTS: Final = (THROTTLED, CLEANUP, "log.cleanup.policy")
UNKNOWN_KEY: Final = "no.such.config"
INVALID_VALUE: Final = "invalid"
VALUES: Final[Mapping[int, Mapping[str, Sequence[str]]]] = {
    ResourceType.TOPIC: {
        MIN_ISR: ("1", "2", "2", "3", "4"),
        UNCLEAN: ("true", "false"),
        RETENTION: ("-1", "604800000", "9223372036854775807"),
        THROTTLED: ("0:1", "0:1,0:11", "1:1,0:1", "0:11,1:1,2:1", ""),
        CLEANUP: ("compact", "delete", "compact,delete"),
    },
    ResourceType.BROKER: {
        "log.retention.ms": ("3600000", "604800000"),
        "log.cleaner.threads": ("2",),
        "log.cleanup.policy": ("compact", "compact,delete"),
    },
}
"""The valid values of the configs that histories change, by the type of resource."""


def any_topic_settings(history: History) -> dict[str, str]:
    """Return random valid configs for a new topic."""
    settings = {}
    for key, values in VALUES[ResourceType.TOPIC].items():
        if history.chance(0.5 if key == MIN_ISR else 0.3):
            settings[key] = history.rng.choice(values)
    return settings


async def change(history: History, resource: ConfigResource, key: str, operation: OpType, value: str | None) -> None:
    """Change one config with IncrementalAlterConfigs."""
    entry = AlterConfigsResource(*resource, [AlterableConfig(key, operation.value, value)])
    await history.send(IncrementalAlterConfigsRequestData([entry]))


async def replace_all(history: History, resource: ConfigResource, settings: Mapping[str, str]) -> None:
    """Replace all configs of a topic or broker with AlterConfigs."""
    entry = legacy.AlterConfigsResource(*resource, [legacy.AlterableConfig(*each) for each in settings.items()])
    await history.send(legacy.AlterConfigsRequestData([entry]))


def _any_resources(history: History) -> list[ConfigResource]:
    """Return a few topics, one of which may not exist, or a few brokers."""
    topics = [ConfigResource(ResourceType.TOPIC, name) for name in history.names_and_an_unknown()]
    return history.some(history.deal("resources", [topics, topics, history.own.broker_resources]), 3)


def _any_changes(history: History, resource: ConfigResource) -> list[AlterableConfig]:
    """Return a few valid changes of different configs, and for a topic sometimes an invalid one too."""
    changes, values = [], VALUES[resource.type]
    for key in history.some(list(values), 3):
        value = history.rng.choice(values[key])
        operations = [OpType.SET, OpType.SET, OpType.DELETE]
        if key in LISTS and value:
            operations += [OpType.APPEND, OpType.SUBTRACT] * 2 if key == THROTTLED else [OpType.APPEND]
        operation = history.rng.choice(operations)
        changes.append(AlterableConfig(key, operation.value, None if operation is OpType.DELETE else value))
    if resource.type == ResourceType.TOPIC and history.chance(0.25):
        mistakes = [
            AlterableConfig("segment.ms", OpType.SET.value, INVALID_VALUE),
            AlterableConfig("compression.type", OpType.SET.value, INVALID_VALUE),
            AlterableConfig("follower.replication.throttled.replicas", OpType.APPEND.value, INVALID_VALUE),
            AlterableConfig(UNKNOWN_KEY, OpType.SET.value, "1"),
            AlterableConfig("segment.ms", OpType.APPEND.value, "3600000"),
        ]
        changes.append(history.deal("config", mistakes))
    return history.shuffled(changes)


async def any_change(history: History) -> None:
    """Send IncrementalAlterConfigs for a few resources, sometimes only to be validated."""
    entries = [AlterConfigsResource(*each, _any_changes(history, each)) for each in _any_resources(history)]
    validate_only = history.deal("validate changes", [True, False, False, False])
    await history.send(IncrementalAlterConfigsRequestData(entries, validate_only))


async def any_replacement(history: History) -> None:
    """Send AlterConfigs for a few resources, sometimes only to be validated."""
    entries = []
    for resource in _any_resources(history):
        changes = [each for each in _any_changes(history, resource) if each.value is not None]
        settings = [legacy.AlterableConfig(each.name, each.value) for each in changes]
        entries.append(legacy.AlterConfigsResource(*resource, settings))
    validate_only = history.deal("validate replacements", [True, False, False, False])
    await history.send(legacy.AlterConfigsRequestData(entries, validate_only))
