"""Observes the behaviour of simulated nodes, whose brokers serve no clients, for the comparison of a rehearsal.

Until the copy, the observation comes from the znodes and the brokers' files. Afterwards it comes from the active
controller's metadata and file.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import cache, partial
from typing import Final

import trio

from pykraft.client.quorum import NodeRequestError
from pykraft.client.zk_reader import read_contents
from pykraft.config.values import parse_value
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Acl, ResourceType
from pykraft.core.migration.client_entities import SCRAM_CODES, path_entity, quota_value, scram_credential
from pykraft.core.migration.zk_contents import PlainPasswords, ZkContents
from pykraft.protocol.uuids import uuid_to_text
from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.testing.migration.simulated_nodes import SimulatedNodes
from pykraft.toolkit.migration.behaviour.observation import (
    Aspect,
    Facts,
    Observation,
    acl_facts,
    quota_facts,
    scram_facts,
)
from pykraft.toolkit.migration.behaviour.observer import Target
from pykraft.toolkit.migration.settings import setting_readers as readers
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper

_DEFAULTS: Final = {
    key: definition.default or ""
    for key, definition in BROKER_CONFIGS.items()
    if readers.group_of(key) in (readers.DECISIONS, readers.TOPICS, readers.ACCESS)
}
"""Kafka's default values for the settings that affect a controller's responses."""


type Aspects = tuple[dict[str, Facts], Facts]
"""A pair of the observed metadata by category (topics, ACLs and so on) and the dynamic configs by broker id."""


async def read_zookeeper(zookeeper: FakeZooKeeper) -> Aspects:
    """Read topics, configs, ACLs, quotas and SCRAM users. Raises ZnodeError, ZooKeeperError."""
    async with connected(zookeeper) as port:
        return _in_zookeeper(await read_contents(port, PlainPasswords(), strict=False))


async def observe(read_znodes: Callable[[], Awaitable[Aspects]], nodes: SimulatedNodes, target: Target) -> Observation:
    """Observe topics, configs, ACLs, quotas and SCRAM users. Raises NodeRequestError, ZnodeError, ZooKeeperError."""
    controller = None
    if not target.controllers:
        facts, dynamic = await read_znodes()
    elif (controller := nodes.leader) is None:
        raise NodeRequestError("no controller is active")
    else:
        facts, dynamic = await trio.to_thread.run_sync(controller.read, _in_image)
    settings = partial(_settings, nodes, dynamic)
    facts = facts | {Aspect.BROKER_CONFIG: {str(broker_id): settings(broker_id) for broker_id in target.brokers}}
    if controller is not None:
        facts[Aspect.CONTROLLER_CONFIG] = {"": settings(controller.node_id)}
    return Observation(listener="simulated", facts=facts)


def _settings(nodes: SimulatedNodes, dynamic: Facts, node_id: int) -> dict[str, str]:
    file = nodes.config(node_id)
    values = {key: file[key] for key in file if key in _DEFAULTS}
    values |= dynamic.get("", {}) | dynamic.get(str(node_id), {})
    return {key: meaning for key, meaning in (_default_meanings() | _meanings(values)).items() if meaning is not None}


@cache
def _default_meanings() -> dict[str, str | None]:
    return _meanings(_DEFAULTS)


def _meanings(values: Mapping[str, str]) -> dict[str, str | None]:
    """Return the value of each setting as Kafka describes it, and None for a secret."""
    return {key: None if readers.is_secret(key, value) else _meaning(key, value) for key, value in values.items()}


def _meaning(key: str, value: str) -> str:
    with suppress(KeyError, ValueError):
        parsed = parse_value(key, value, BROKER_CONFIGS[key].type)
        return str(parsed).lower() if isinstance(parsed, int) else value
    return value


def _topic_facts(topics: Mapping[str, tuple[str, Mapping[int, list[int]]]], configs: Facts) -> dict[str, Facts]:
    """Return the ids, partition counts, replicas and configs of topics, in the form that a rehearsal compares."""
    return {
        Aspect.TOPIC: {name: {"id": id_, "partitions": str(len(replicas))} for name, (id_, replicas) in topics.items()},
        Aspect.REPLICAS: {
            name: {str(number): ",".join(map(str, brokers)) for number, brokers in replicas.items()}
            for name, (_, replicas) in topics.items()
        },
        Aspect.TOPIC_CONFIG: {name: configs.get(name, {}) for name in topics},
    }


def _in_zookeeper(contents: ZkContents) -> Aspects:
    topics = {
        name: (topic.assignment.topic_id or "", topic.assignment.partitions)
        for name, topic in contents.topics.items()
        if topic.assignment is not None and name not in contents.pending_deletions
    }
    facts = _topic_facts(topics, {name: topic.configs or {} for name, topic in contents.topics.items()})
    facts[Aspect.ACL] = acl_facts(
        Acl(on.resource_type, on.name, on.pattern_type, each.principal, each.host, each.operation, each.permission_type)
        for on, entries in contents.acls.items()
        for each in entries
    )
    entities = contents.client_entities.items()
    facts[Aspect.QUOTA] = quota_facts(
        (path_entity(path), {key: quota_value(path, key, text) for key, text in held.items() if key not in SCRAM_CODES})
        for path, held in entities
    )
    facts[Aspect.SCRAM] = scram_facts(
        (paths.desanitize(path.rpartition("/")[2]), code, scram_credential(path, held[key]).iterations)
        for path, held in entities
        for key, code in SCRAM_CODES.items()
        if key in held
    )
    dynamic = contents.broker_configs.items()
    return facts, {paths.entity_name(path.rpartition("/")[2]) or "": configs for path, configs in dynamic}


def _in_image(image: MetadataImage) -> Aspects:

    def configs(kind: ResourceType) -> Facts:
        return {resource.name: dict(held) for resource, held in image.configs.items() if resource.type == kind}

    topics = {
        name: (uuid_to_text(topic.id), {number: list(each.replicas) for number, each in topic.partitions.items()})
        for name, topic in image.topics_by_name.items()
    }
    facts = _topic_facts(topics, configs(ResourceType.TOPIC))
    facts[Aspect.ACL] = acl_facts(image.acls.values())
    facts[Aspect.QUOTA] = quota_facts(image.client_quotas.items())
    facts[Aspect.SCRAM] = scram_facts((key.user, key.mechanism, each.iterations) for key, each in image.scram.items())
    return facts, configs(ResourceType.BROKER)
