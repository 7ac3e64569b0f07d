"""Observes the behaviour of simulated nodes, whose brokers serve no clients, for the comparison of a rehearsal.

Until the copy, the observation comes from the znodes and the brokers' files. Afterwards it comes from the active
controller's metadata and file.
"""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import cache, partial
from typing import Final

from pykraft.client.quorum import NodeRequestError
from pykraft.client.zk_reader import read_contents
from pykraft.config.values import parse_value
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.migration.client_entities import SCRAM_CODES, path_entity, quota_value, scram_credential
from pykraft.core.migration.zk_contents import PlainPasswords, ZkContents
from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.testing.migration.simulated_nodes import SimulatedNodes
from pykraft.toolkit.migration.behaviour.observation import Aspect, Facts, Observation, quota_facts, scram_facts
from pykraft.toolkit.migration.behaviour.observer import Target
from pykraft.toolkit.migration.behaviour.stored import ALL_BROKERS, Stored, stored_in_log, stored_in_zookeeper
from pykraft.toolkit.migration.orchestrator.behaviour_check import Nodes
from pykraft.toolkit.migration.settings import setting_readers as readers
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import ZooKeeperPort

_DEFAULTS: Final = {
    key: definition.default or ""
    for key, definition in BROKER_CONFIGS.items()
    if readers.group_of(key) in (readers.DECISIONS, readers.TOPICS, readers.ACCESS)
}
"""Kafka's default values for the settings that affect a controller's responses."""


async def read_zookeeper(zookeeper: FakeZooKeeper) -> Stored:
    """Read topics, configs, ACLs, quotas and SCRAM users. Raises ZnodeError, ZooKeeperError."""
    async with connected(zookeeper) as port:
        return _in_zookeeper(await read_contents(port, PlainPasswords(), strict=False))


class SimulatedBehaviour:
    """Stands in for the store and for the brokers' responses, which show just what was last read from the store."""

    _stored: Stored

    def __init__(self, read_znodes: Callable[[], Awaitable[Stored]], nodes: SimulatedNodes) -> None:
        self._read_znodes, self._nodes = read_znodes, nodes

    async def read_stored(self, _port: ZooKeeperPort | None, nodes: Nodes, target: Target) -> Stored:
        """Read ZooKeeper, or after the copy the log. Raises NodeRequestError, ZnodeError, ZooKeeperError."""
        self._stored = stored_in_log(await nodes.log.image()) if target.controllers else await self._read_znodes()
        return self._stored

    async def observe(self, target: Target) -> Observation:
        """Add the nodes' settings to the stored metadata. Raises NodeRequestError."""
        settings = partial(_settings, self._nodes, self._stored.dynamic)
        facts = {**self._stored.facts, Aspect.BROKER_CONFIG: {str(each): settings(each) for each in target.brokers}}
        if target.controllers:
            if (controller := self._nodes.leader) is None:
                raise NodeRequestError("no controller is active")
            facts[Aspect.CONTROLLER_CONFIG] = {"": settings(controller.node_id)}
        return Observation(listener="simulated", facts=facts)


def _settings(nodes: SimulatedNodes, dynamic: Facts, node_id: int) -> dict[str, str]:
    file = nodes.config(node_id)
    values = {key: file[key] for key in file if key in _DEFAULTS}
    for broker in ALL_BROKERS, str(node_id):
        values |= {key: by_broker[broker] for key, by_broker in dynamic.items() if broker in by_broker}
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


def _in_zookeeper(contents: ZkContents) -> Stored:
    stored, entities = stored_in_zookeeper(contents), contents.client_entities.items()
    quotas = quota_facts(
        (path_entity(path), {key: quota_value(path, key, text) for key, text in held.items() if key not in SCRAM_CODES})
        for path, held in entities
    )
    users = scram_facts(
        (paths.desanitize(path.rpartition("/")[2]), code, scram_credential(path, held[key]).iterations)
        for path, held in entities
        for key, code in SCRAM_CODES.items()
        if key in held
    )
    configs = {name: topic.configs or {} for name, topic in contents.topics.items()}
    facts = {**stored.facts, Aspect.TOPIC_CONFIG: configs, Aspect.QUOTA: quotas, Aspect.SCRAM: users}
    return stored._replace(facts=facts)
