"""Reads ZooKeeper's metadata as a starting broker would, for comparison. Malformed data shows as a difference."""

from collections import defaultdict
from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import chain
from typing import Any, Final, Protocol

from pykraft.toolkit.migration.comparison.znode_check.broker_readings import (
    acl_entry_of,
    credential_of,
    entity_of,
    name_of,
    quota_of,
    unreadable,
)
from pykraft.toolkit.migration.comparison.znode_check.facts import MECHANISMS, Aspect, Facts, acl_key
from pykraft.zookeeper import paths

_CONFIG_DIRECTORIES: Final = {
    Aspect.TOPIC_CONFIG: [paths.CONFIG_TOPICS],
    Aspect.BROKER_CONFIG: [paths.CONFIG_BROKERS],
    Aspect.QUOTA: [paths.CONFIG_USERS, paths.CONFIG_CLIENTS, paths.CONFIG_IPS],
    Aspect.CREDENTIAL: [paths.CONFIG_USERS],
}


class Znodes(Protocol):
    """Reads the znodes that are compared."""

    async def read_all(self, wanted: Sequence[str]) -> dict[str, tuple[Any, int]]:
        """Return the JSON content and the version of each wanted znode that exists, by path."""

    async def children(self, *parents: str) -> list[str]:
        """Return the full paths of these znodes' children. Missing parents are skipped."""


async def of_zookeeper(znodes: Znodes, aspects: Collection[Aspect]) -> Facts:
    """Read these kinds of metadata from ZooKeeper as flat key-value pairs. Raises ZooKeeperError."""
    facts: Facts = {}
    if {Aspect.TOPIC_ID, Aspect.ASSIGNMENT, Aspect.REASSIGNMENT}.intersection(aspects):
        facts |= await _assignments(znodes)
    if {Aspect.STATE, Aspect.PARTITION_EPOCH}.intersection(aspects):
        facts |= await _states(znodes)
    for aspect in _CONFIG_DIRECTORIES:
        if aspect in aspects:
            facts |= await _configs(znodes, aspect)
    if Aspect.ACL in aspects:
        facts |= await _acls(znodes)
    if Aspect.TOKEN in aspects:
        facts |= await _tokens(znodes)
    return {key: value for key, value in facts.items() if key[0] in aspects}


def _object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _unordered(value: Any) -> Any:
    with suppress(TypeError):
        return sorted(value)
    return value


async def _below(znodes: Znodes, *parents: str) -> dict[str, dict[str, Any]]:
    """Return the JSON object in each child of these znodes, by its path."""
    found = await znodes.read_all(await znodes.children(*parents))
    return {path: _object(content) for path, (content, _) in found.items()}


async def _assignments(znodes: Znodes) -> Facts:
    facts: Facts = {}
    for path, topic in (await _below(znodes, paths.BROKER_TOPICS)).items():
        name = path.rpartition("/")[2]
        facts[Aspect.TOPIC_ID, name] = topic.get("topic_id") or "a znode without an id"
        for index, replicas in _object(topic.get("partitions")).items():
            facts[Aspect.ASSIGNMENT, f"{name}-{index}"] = replicas
        for kind in "adding_replicas", "removing_replicas":
            for index, replicas in _object(topic.get(kind)).items():
                if replicas:
                    facts[Aspect.REASSIGNMENT, f"{name}-{index}: {kind}"] = _unordered(replicas)
    return facts


async def _states(znodes: Znodes) -> Facts:
    topics = await znodes.children(paths.BROKER_TOPICS)
    partitions = await znodes.children(*(f"{topic}/partitions" for topic in topics))
    facts: Facts = {}
    for path, (content, version) in (await znodes.read_all([f"{partition}/state" for partition in partitions])).items():
        *_, name, _, index, _ = path.split("/")
        state = _object(content)
        facts[Aspect.STATE, f"{name}-{index}"] = {
            "leader": state.get("leader"),
            "leader_epoch": state.get("leader_epoch"),
            "isr": _unordered(state.get("isr")),
        }
        facts[Aspect.PARTITION_EPOCH, f"{name}-{index}"] = version
    return facts


async def _configs(znodes: Znodes, aspect: Aspect) -> Facts:
    entities = await _below(znodes, *_CONFIG_DIRECTORIES[aspect])
    if aspect is Aspect.QUOTA:
        entities |= await _below(
            znodes, *(f"{path}/clients" for path in entities if path.startswith(paths.CONFIG_USERS))
        )
    by_entity = defaultdict[str, dict[str, dict[str, object]]](dict)
    for path, content in entities.items():
        configs = _object(content.get("config")).items()
        by_entity[entity_of(path.removeprefix(f"{paths.CONFIG}/"))][path] = {
            key: _config(aspect, key, value)
            for key, value in configs
            if (key in MECHANISMS.values()) == (aspect is Aspect.CREDENTIAL)
        }
    facts: Facts = {}
    for entity, znodes_by_path in by_entity.items():
        for key in dict.fromkeys(chain.from_iterable(znodes_by_path.values())):
            # An entity can have znodes whose names are spelled differently. A broker keeps the one that it reads last.
            values = {path: found.get(key) for path, found in znodes_by_path.items()}
            first, *others = values.values()
            facts[aspect, f"{key} of {entity}"] = first if all(other == first for other in others) else values
    return facts


def _config(aspect: Aspect, key: str, value: object) -> object:
    if not isinstance(value, str):
        return unreadable(value)
    if aspect is Aspect.QUOTA:
        return quota_of(key, value)
    return credential_of(value) if aspect is Aspect.CREDENTIAL else value


async def _acls(znodes: Znodes) -> Facts:
    facts: Facts = {}
    for path, resource in (
        await _below(znodes, *await znodes.children(paths.ACLS_LITERAL, paths.ACLS_PREFIXED))
    ).items():
        if isinstance(entries := resource.get("acls"), list):
            facts |= {acl_key(path, acl_entry_of(_object(entry))): "present" for entry in entries}
    return facts


async def _tokens(znodes: Znodes) -> Facts:
    facts: Facts = {}
    for path, token in (await _below(znodes, paths.DELEGATION_TOKENS)).items():
        renewers = token.get("renewers")
        facts[Aspect.TOKEN, path.rpartition("/")[2]] = {
            **{field: token.get(field) for field in ("tokenId", "issueTimestamp", "maxTimestamp", "expiryTimestamp")},
            "owner": name_of(token.get("owner")),
            "tokenRequester": name_of(token.get("tokenRequester", token.get("owner"))),  # Before version 3, the owner.
            "renewers": _unordered(list(map(name_of, renewers))) if isinstance(renewers, list) else renewers,
        }
    return facts
