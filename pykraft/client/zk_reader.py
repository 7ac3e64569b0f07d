"""Reads and decodes Kafka's znodes for the migration, thousands at a time.

Source for the znodes and their conversion: core kafka.zk.ZkMigrationClient and kafka.zk.migration.* (Kafka 3.9).
"""

from collections.abc import AsyncGenerator, AsyncIterator, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Any, Final, NamedTuple

import trio

from pykraft.core.migration.client_entities import SCRAM_CODES
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.core.migration.zk_contents import (
    PasswordEncoder,
    ZkContents,
    ZkTopic,
    add_partitions,
    data_of,
    decode_passwords,
    topic_from,
)
from pykraft.zookeeper import acl_znodes, paths, znodes
from pykraft.zookeeper.acl_znodes import AclResource
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.ops import get_children, get_children_many, get_data_many
from pykraft.zookeeper.paths import PatternType
from pykraft.zookeeper.port import ChildrenResult, DataResult, GetData, ReadResult, ZooKeeperPort
from pykraft.zookeeper.znodes import ZnodeError

TOPICS_PER_READ_MAX: Final = 500
"""The maximum number of topics whose znodes and configs are read in one batch."""

PARTITIONS_PER_READ_MAX: Final = 1_000
"""The maximum number of partitions in a chunk of topics read from ZooKeeper, unless a single topic has more.

A migration copies one chunk per step.
"""

ZNODES_PER_TURN: Final = 1_000
"""The number of config or ACL znodes to decode before yielding to other tasks."""

type _Unreadable = dict[str, ZnodeError] | None
"""A dict that collects the errors of unreadable znodes by path, or None if such errors are to be raised."""


class Assigned(NamedTuple):
    """The assignments of all topics that are not marked for deletion.

    `replicas` maps each broker that has replicas to one of its partitions, as an example; `reassigning` are the
    partitions that are being reassigned.
    """

    replicas: dict[int, str]
    reassigning: list[str]
    topics_without_id: list[str]
    partition_count: int = 0


async def children(port: ZooKeeperPort, path: str) -> list[str]:
    """Names of a znode's children in alphabetical order; none when it does not exist."""
    return sorted(await get_children(port, path) or ())


async def topic_names(port: ZooKeeperPort) -> tuple[list[str], list[str]]:
    """The topics that exist, and those pending deletion."""
    topics = await children(port, paths.BROKER_TOPICS)
    return topics, await children(port, paths.DELETE_TOPICS)


async def read_topics(
    port: ZooKeeperPort, names: Sequence[str], passwords: PasswordEncoder, *, strict: bool
) -> AsyncGenerator[dict[str, ZkTopic]]:
    """Yield the named topics with their configs and partitions, in order, in chunks of about a thousand partitions.

    A missing topic is included without partitions. With `strict`, raises ZnodeError for a znode that cannot be read.
    """
    for start in range(0, len(names), TOPICS_PER_READ_MAX):
        part = names[start : start + TOPICS_PER_READ_MAX]
        topics = await _read_assignments(port, part, passwords, strict=strict)
        for chunk in _by_partitions(topics):
            await _read_states(port, chunk, strict=strict)
            yield chunk


async def read_assignments(
    port: ZooKeeperPort, names: Sequence[str], passwords: PasswordEncoder
) -> AsyncIterator[dict[str, ZkTopic]]:
    """Yield the named topics in chunks, without partition states. Raises ZnodeError for an unreadable znode."""
    for start in range(0, len(names), TOPICS_PER_READ_MAX):
        yield await _read_assignments(port, names[start : start + TOPICS_PER_READ_MAX], passwords, strict=True)


async def _read_assignments(
    port: ZooKeeperPort, names: Sequence[str], passwords: PasswordEncoder, *, strict: bool
) -> dict[str, ZkTopic]:
    requests = [GetData(paths.topic(name)) for name in names]
    requests += [GetData(paths.topic_config(name)) for name in names]
    results = await port.read_many(requests)
    return {
        name: topic_from(name, topic, config, passwords, strict=strict)
        for name, topic, config in zip(names, results[: len(names)], results[len(names) :], strict=True)
    }


def _by_partitions(topics: dict[str, ZkTopic]) -> Iterator[dict[str, ZkTopic]]:
    chunk: dict[str, ZkTopic] = {}
    partitions = 0
    for name, topic in topics.items():
        count = 0 if topic.assignment is None else len(topic.assignment.partitions)
        if chunk and partitions + count > PARTITIONS_PER_READ_MAX:
            yield chunk
            chunk, partitions = {}, 0
        chunk[name] = topic
        partitions += count
    if chunk:
        yield chunk


async def _read_states(port: ZooKeeperPort, topics: dict[str, ZkTopic], *, strict: bool) -> None:
    numbers = {
        name: list(topic.assignment.partitions) for name, topic in topics.items() if topic.assignment is not None
    }
    requests = []
    for name, partitions in numbers.items():
        prefix = paths.topic_partitions(name)
        requests += [GetData(f"{prefix}/{number}/state") for number in partitions]
    results: list[ReadResult] = await port.read_many(requests) if requests else []
    at = 0
    for name, partitions in numbers.items():
        add_partitions(name, topics[name], partitions, results[at : at + len(partitions)], strict=strict)
        at += len(partitions)


async def read_others(port: ZooKeeperPort, passwords: PasswordEncoder, *, strict: bool) -> ZkContents:
    """Read all migrated metadata except topics from ZooKeeper.

    With `strict`, an unreadable znode raises ZnodeError. Otherwise it counts as empty, and its error is listed in the
    result's `unreadable`.
    """
    contents = ZkContents()
    contents.pending_deletions = await children(port, paths.DELETE_TOPICS)
    unreadable = None if strict else contents.unreadable
    brokers = await _below(port, paths.CONFIG_BROKERS)
    contents.broker_configs = await _read_broker_configs(port, brokers, passwords, unreadable)
    contents.client_entities = await _read_configs(port, await _client_entity_paths(port), unreadable)
    contents.producer_ids = await _read_producer_ids(port, unreadable)
    contents.acls = await _read_acls(port, await _acl_resources(port), unreadable)
    contents.delegation_tokens = await _read_tokens(port, await _below(port, paths.DELEGATION_TOKENS), unreadable)
    return contents


async def read_contents(port: ZooKeeperPort, passwords: PasswordEncoder, *, strict: bool) -> ZkContents:
    """Read into memory all ZooKeeper metadata that a migration copies, plus the configs of nonexistent topics."""
    contents = await read_others(port, passwords, strict=strict)
    names, _ = await topic_names(port)
    orphans = set(await children(port, paths.CONFIG_TOPICS)) - set(names)
    async for chunk in read_topics(port, [*names, *sorted(orphans)], passwords, strict=strict):
        contents.topics |= chunk
    return contents


async def read_again(
    port: ZooKeeperPort, passwords: PasswordEncoder, contents: ZkContents, outdated: Collection[str]
) -> None:
    """Read the znodes at the `outdated` paths again, and update `contents` in place.

    `contents` must come from a non-strict `read_contents`. All znodes of a topic are read together.
    """

    def below(*parents: str) -> list[str]:
        prefixes = tuple(f"{parent}/" for parent in parents)
        return sorted(path for path in outdated if path.startswith(prefixes))

    unreadable = contents.unreadable
    brokers, tokens = below(paths.CONFIG_BROKERS), below(paths.DELEGATION_TOKENS)
    entities = below(paths.CONFIG_USERS, paths.CONFIG_CLIENTS, paths.CONFIG_IPS)
    resources = {
        path: _acl_resource(pattern, path) for pattern in PatternType for path in below(paths.acl_store(pattern))
    }
    _forget(unreadable, outdated)
    _forget(contents.broker_configs, brokers)
    _forget(contents.client_entities, entities)
    _forget(contents.acls, resources.values())
    _forget(contents.delegation_tokens, map(_last_name, tokens))
    contents.broker_configs |= await _read_broker_configs(port, brokers, passwords, unreadable)
    contents.client_entities |= await _read_configs(port, entities, unreadable)
    contents.acls |= await _read_acls(port, resources, unreadable)
    contents.delegation_tokens |= await _read_tokens(port, tokens, unreadable)
    if paths.PRODUCER_ID_BLOCK in outdated:
        contents.producer_ids = await _read_producer_ids(port, unreadable)
    if below(paths.DELETE_TOPICS):
        contents.pending_deletions = await children(port, paths.DELETE_TOPICS)
    topics = sorted(set(filter(None, map(paths.topic_of, outdated))))
    async for chunk in read_topics(port, topics, passwords, strict=False):
        contents.topics |= chunk


def _forget[K](held: dict[K, Any], keys: Iterable[K]) -> None:
    for key in keys:
        held.pop(key, None)


def _last_name(path: str) -> str:
    return path.rpartition("/")[2]


@contextmanager
def _noted_in(unreadable: _Unreadable) -> Iterator[None]:
    try:
        yield
    except ZnodeError as error:
        if unreadable is None:
            raise
        unreadable[error.path] = error


async def _below(port: ZooKeeperPort, path: str) -> list[str]:
    return [f"{path}/{name}" for name in await children(port, path)]


async def _client_entity_paths(port: ZooKeeperPort) -> list[str]:
    users = await _below(port, paths.CONFIG_USERS)
    found = await get_children_many(port, [f"{user}/clients" for user in users])
    return [
        *users,
        *await _below(port, paths.CONFIG_CLIENTS),
        *(
            f"{user}/clients/{client}"
            for user, result in zip(users, found, strict=True)
            if isinstance(result, ChildrenResult)
            for client in sorted(result.children)
        ),
        *await _below(port, paths.CONFIG_IPS),
    ]


async def _read_configs(
    port: ZooKeeperPort, wanted: Sequence[str], unreadable: _Unreadable
) -> dict[str, dict[str, str]]:
    configs: dict[str, dict[str, str]] = {}
    for number, (path, found) in enumerate(await _read(port, wanted), 1):
        await _end_turn_at(number)
        configs[path] = {}
        with _noted_in(unreadable):
            configs[path] = znodes.decode_config(path, found.data)
    return configs


async def _end_turn_at(number: int) -> None:
    if number % ZNODES_PER_TURN == 0:
        await trio.lowlevel.checkpoint()


async def _read_broker_configs(
    port: ZooKeeperPort, wanted: Sequence[str], passwords: PasswordEncoder, unreadable: _Unreadable
) -> dict[str, dict[str, str]]:
    decoded: dict[str, dict[str, str]] = {}
    for path, configs in (await _read_configs(port, wanted, unreadable)).items():
        decoded[path] = {}
        with _noted_in(unreadable):
            decoded[path] = decode_passwords(path, configs, passwords)
    return decoded


async def _read_producer_ids(port: ZooKeeperPort, unreadable: _Unreadable) -> znodes.ProducerIdBlock | None:
    for _, found in await _read(port, [paths.PRODUCER_ID_BLOCK]):
        with _noted_in(unreadable):
            return znodes.decode_producer_id_block(found.data)
    return None


async def _read(port: ZooKeeperPort, wanted: Sequence[str]) -> list[tuple[str, DataResult]]:
    """Read the data of the znodes that exist among these paths."""
    results = await get_data_many(port, wanted) if wanted else []
    found = [(path, data_of(path, result)) for path, result in zip(wanted, results, strict=True)]
    return [(path, data) for path, data in found if data is not None]


async def has_acl_znodes(port: ZooKeeperPort) -> bool:
    """Return whether a parent of Kafka's ACLs exists, even an empty or unreadable one. Raises ZooKeeperError."""
    results = await get_data_many(port, [paths.acl_store(pattern) for pattern in PatternType])
    return any(isinstance(each, DataResult) or each.code is not ZkCode.NO_NODE for each in results)


async def _acl_resources(port: ZooKeeperPort) -> dict[str, AclResource]:
    """Return a mapping from the path of each ACL znode to the resource that it protects."""
    resources: dict[str, AclResource] = {}
    for pattern in PatternType:
        for type_ in await children(port, paths.acl_store(pattern)):
            if (resource_type := acl_znodes.RESOURCE_TYPES.get(type_)) is None:
                continue  # Kafka skips a resource type that it does not know, too.
            for name in await children(port, paths.acl_resource_type(pattern, type_)):
                resource = AclResource(resource_type, name, pattern)
                resources[paths.acl_resource(pattern, type_, name)] = resource
    return resources


def _acl_resource(pattern: PatternType, path: str) -> AclResource:
    type_, name = path.split("/")[-2:]
    return AclResource(acl_znodes.RESOURCE_TYPES[type_], name, pattern)


async def _read_acls(
    port: ZooKeeperPort, resources: Mapping[str, AclResource], unreadable: _Unreadable
) -> dict[AclResource, list[acl_znodes.AclEntry]]:
    acls: dict[AclResource, list[acl_znodes.AclEntry]] = {}
    for number, (path, found) in enumerate(await _read(port, list(resources)), 1):
        await _end_turn_at(number)
        acls[resources[path]] = []
        with _noted_in(unreadable):
            acls[resources[path]] = acl_znodes.decode_acl_entries(path, found.data)
    return acls


async def _read_tokens(
    port: ZooKeeperPort, wanted: Sequence[str], unreadable: _Unreadable
) -> dict[str, acl_znodes.DelegationToken]:
    tokens = {}
    for path, found in await _read(port, wanted):
        token_id = _last_name(path)
        with _noted_in(unreadable):
            if (token := acl_znodes.decode_delegation_token(token_id, found.data)) is not None:
                tokens[token_id] = token
    return tokens


async def scram_users(port: ZooKeeperPort) -> list[str]:
    """The users that have a SCRAM credential."""
    configs = await _read_configs(port, await _below(port, paths.CONFIG_USERS), {})
    return [paths.desanitize(_last_name(path)) for path, held in configs.items() if held.keys() & SCRAM_CODES.keys()]


async def broker_addresses(port: ZooKeeperPort) -> dict[int, str]:
    """Map each broker id in `/brokers/ids` to its comma-separated endpoints, or to "" if its znode is invalid."""
    addresses = {}
    for path, found in await _read(port, await _below(port, paths.BROKER_IDS)):
        name = _last_name(path)
        if not name.isdecimal():
            continue
        try:
            registration = znodes.decode_broker_registration(int(name), found.data)
            addresses[int(name)] = ", ".join(registration.endpoints) or f"{registration.host}:{registration.port}"
        except ZnodeError:
            addresses[int(name)] = ""
    return addresses


def state_from(found: DataResult) -> ZkMigrationLeadershipState:
    """The content and version of `/migration`. Raises ZnodeError."""
    content = znodes.decode_migration(found.data)
    return ZkMigrationLeadershipState(
        kraft_controller_id=content.kraft_controller_id,
        kraft_controller_epoch=content.kraft_controller_epoch,
        kraft_metadata_offset=content.kraft_metadata_offset,
        kraft_metadata_epoch=content.kraft_metadata_epoch,
        last_updated_time_ms=found.stat.mtime_ms,
        migration_zk_version=found.stat.version,
    )


async def read_assigned(port: ZooKeeperPort, passwords: PasswordEncoder) -> Assigned:
    """Read and summarize the replica assignments in ZooKeeper, skipping topics that are marked for deletion."""
    names, deleting = await topic_names(port)
    gone = set(deleting)
    assigned, partition_count = Assigned({}, [], []), 0
    async for chunk in read_assignments(port, [name for name in names if name not in gone], passwords):
        for name, topic in chunk.items():
            if topic.assignment is None:
                continue
            partition_count += len(topic.assignment.partitions)
            if topic.assignment.topic_id is None:
                assigned.topics_without_id.append(name)
            for number, brokers in topic.assignment.partitions.items():
                for broker in brokers:
                    if broker not in assigned.replicas:
                        assigned.replicas[broker] = f"{name}-{number}"
            moving = {**topic.assignment.adding_replicas, **topic.assignment.removing_replicas}
            assigned.reassigning.extend(f"{name}-{number}" for number, changing in sorted(moving.items()) if changing)
    return assigned._replace(partition_count=partition_count)


async def broker_registrations(port: ZooKeeperPort) -> list[znodes.BrokerRegistration]:
    """Return the valid registrations in `/brokers/ids`. Raises ZooKeeperError."""
    registrations = []
    for path, found in await _read(port, await _below(port, paths.BROKER_IDS)):
        if (name := _last_name(path)).isdecimal():
            with suppress(ZnodeError):
                registrations.append(znodes.decode_broker_registration(int(name), found.data))
    return registrations
