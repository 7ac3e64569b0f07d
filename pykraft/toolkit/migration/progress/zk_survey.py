"""Reads ZooKeeper for `pykraft migration preflight` and `status`, and for `pykraft zk dump`. Writes nothing."""

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from pykraft.client.quorum import NodeRequestError, connected
from pykraft.client.zk_reader import Assigned, children, read_assigned, scram_users, state_from
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.migration import claim_record, refused_logs
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperSecurity
from pykraft.server.migration.older_log_znodes import record_of_last_claim, stored_refusal
from pykraft.toolkit.migration.log_history.idle_writes import is_written_by_pykraft
from pykraft.toolkit.migration.preflight.tree import Survey
from pykraft.toolkit.migration.preflight.znode_acls import (
    FIXED_PATHS,
    closed_paths,
    needed_permissions,
    with_equal_acls,
)
from pykraft.toolkit.migration.progress.status import ZooKeeperFacts
from pykraft.toolkit.migration.settings.effective_config import ALL_BROKERS, requested_session_ms
from pykraft.zookeeper import kazoo_port, paths, znodes
from pykraft.zookeeper.acls import ZkAcls
from pykraft.zookeeper.dump import dump_tree
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.ops import get_children_many, get_data, get_data_many, protection_of_brokers
from pykraft.zookeeper.port import DataResult, ReadError, Stat, ZooKeeperPort
from pykraft.zookeeper.znodes import BrokerRegistration

PROBE_MS_MIN: Final = 6_000
"""The minimum session timeout to request when probing which timeouts ZooKeeper grants.

A shorter timeout leaves too little time to connect, and is below any controller's default.
"""
_PROTOCOLS_WITHOUT_TLS: Final = ("PLAINTEXT", "SASL_PLAINTEXT")


class StoredMetadata(NamedTuple):
    """The replica assignments, SCRAM users and delegation tokens in ZooKeeper, which can block the metadata copy."""

    assigned: Assigned
    scram_users: Sequence[str]
    tokens: Sequence[str]


type ReadStored = Callable[[ZooKeeperPort], Awaitable[StoredMetadata]]


async def survey(
    port: ZooKeeperPort, security: ZooKeeperSecurity = IN_PLAINTEXT, earlier_acls: Mapping[str, ZkAcls] | None = None
) -> Survey:
    """Read Kafka's znodes, and the ACLs of the znodes that a controller writes.

    `security` has the credentials of `port`. Each ACL takes a request, so the ACL of a topic or config znode is not
    read again if it granted the needed permissions in `earlier_acls`.
    """
    refused: dict[str, ZkCode] = {}
    stats: dict[str, Stat] = {}
    tree = await dump_tree(port, paths.METADATA_ROOTS, refused=refused, stats=stats)
    needed, earlier = needed_permissions(tree), earlier_acls or {}
    outdated = closed_paths(needed, earlier, security) | FIXED_PATHS.keys()
    acls = {path: entries for path, entries in earlier.items() if path in needed and path not in outdated}
    unread = with_equal_acls([path for path in needed if path not in acls], stats)
    for group, entries in zip(unread, await port.read_acls([group[0] for group in unread]), strict=True):
        if not isinstance(entries, ReadError):
            acls.update(dict.fromkeys(group, entries))
    (groups,) = await get_children_many(port, [paths.CONSUMERS])
    return Survey(
        tree=tree,
        refused=refused,
        security=security,
        consumer_groups=[] if isinstance(groups, ReadError) else sorted(groups.children),
        acls=acls,
        has_protected_znodes=await protection_of_brokers(port) is not None,
    )


async def dynamic_configs(port: ZooKeeperPort) -> dict[str, dict[str, str]]:
    """Read the dynamic broker configs by broker id. Unreadable znodes are skipped; the preflight reports them."""
    (listed,) = await get_children_many(port, [paths.CONFIG_BROKERS])
    names = [] if isinstance(listed, ReadError) else listed.children
    wanted, found = [f"{paths.CONFIG_BROKERS}/{name}" for name in names], {}
    if not wanted:
        return {}
    for name, path, result in zip(names, wanted, await get_data_many(port, wanted), strict=True):
        if isinstance(result, DataResult):
            with suppress(znodes.ZnodeError):
                found[paths.entity_name(name) or ALL_BROKERS] = znodes.decode_config(path, result.data)
    return found


async def granted_sessions(
    port: ZooKeeperPort, files: Iterable[Mapping[str, str]], known: Mapping[int, int] | None = None
) -> dict[int, int]:
    """Map each session timeout that the brokers request to the one that ZooKeeper grants, in ms.

    Opens one short session for each timeout that is not yet `known`. Raises ZooKeeperError.
    """
    granted = dict(known or {})
    if not isinstance(port, kazoo_port.KazooPort):  # A simulated ZooKeeper has no limits.
        return granted
    for config in map(KafkaConfig.of_other_machine, files):
        requested = requested_session_ms(config)
        if requested is not None and requested not in granted and not config.is_set("process.roles"):
            granted[requested] = await port.granted_session_ms(min(max(requested, PROBE_MS_MIN), znodes.INT32_MAX))
    return granted


async def stored_metadata(port: ZooKeeperPort) -> StoredMetadata:
    """Read the assignments of all topics, and the SCRAM users and delegation tokens. Raises ZnodeError."""
    assigned = await read_assigned(port, PlainPasswords())
    return StoredMetadata(assigned, await scram_users(port), await children(port, paths.DELEGATION_TOKENS))


async def zookeeper_facts(
    port: ZooKeeperPort, *, before_copy: bool, ask_timeout_s: float, read_stored: ReadStored = stored_metadata
) -> ZooKeeperFacts:
    """Read the ZooKeeper data needed to compute a migration's status. Raises ZnodeError.

    With `before_copy`, also read the replica assignments and query the brokers' readiness.
    """
    controller = await get_data(port, paths.CONTROLLER)
    stored = await get_data(port, paths.MIGRATION)
    migration = None if stored is None else state_from(stored)
    holder = None if controller is None else znodes.decode_controller(controller.data)
    refusal, recorded = await get_data_many(port, [refused_logs.PATH, claim_record.PATH])
    brokers = await registered_brokers(port)
    identity = await get_data(port, paths.CLUSTER_ID)
    facts = ZooKeeperFacts(
        lacks_cluster_id=identity is None,
        is_written_by_pykraft=stored is not None and is_written_by_pykraft(stored.data),
        brokers={id_: ", ".join(broker.endpoints) for id_, broker in brokers.items()},
        controller=holder,
        migration=migration,
        refusal=stored_refusal(refusal),
        claim=await record_of_last_claim(port, recorded, holder),
    )
    if controller is not None and stored is not None:
        facts = replace(facts, written_after_claim_ms=stored.stat.mtime_ms - controller.stat.mtime_ms)
    with suppress(znodes.ZnodeError):  # The preflight reports a malformed id.
        facts = replace(facts, cluster_id=znodes.decode_cluster_id(None if identity is None else identity.data))
    if not before_copy:
        return facts
    not_ready, silent = await _query_brokers(brokers, ask_timeout_s)
    assigned, users, tokens = await read_stored(port)
    return replace(
        facts,
        not_ready=not_ready,
        ready=sorted(brokers.keys() - {*not_ready, *silent}),
        silent=silent,
        replicas=assigned.replicas,
        topics_without_id=assigned.topics_without_id,
        scram_users=users,
        tokens=tokens,
        reassigning=assigned.reassigning,
    )


async def moved_brokers(port: ZooKeeperPort, ask_timeout_s: float) -> frozenset[int] | None:
    """Return the brokers that are known to have left ZooKeeper mode, or None if ZooKeeper shows no migration.

    ZooKeeper lists no broker in KRaft mode, so such a broker is known only by its replicas.
    """
    with suppress(znodes.ZnodeError):  # The preflight reports a malformed znode.
        facts = await zookeeper_facts(port, before_copy=False, ask_timeout_s=ask_timeout_s)
        is_claimed = facts.controller is not None and facts.controller.is_kraft
        if is_claimed or facts.migration is not None:
            facts = await zookeeper_facts(port, before_copy=True, ask_timeout_s=ask_timeout_s)
            return frozenset({*facts.brokers, *facts.replicas} if is_claimed else facts.ready)
    return None


async def registration_facts(port: ZooKeeperPort, broker_id: int, query_timeout_s: float | None) -> ZooKeeperFacts:
    """Read one broker's registration and no other znode. With a timeout, also query the broker. Raises ZnodeError."""
    found = await get_data(port, paths.broker_id(broker_id))
    if found is None:
        return ZooKeeperFacts()
    broker = znodes.decode_broker_registration(broker_id, found.data)
    texts = {broker_id: ", ".join(broker.endpoints)}
    if query_timeout_s is None:
        return ZooKeeperFacts(brokers=texts)
    not_ready, silent = await _query_brokers({broker_id: broker}, query_timeout_s)
    return ZooKeeperFacts(brokers=texts, not_ready=not_ready, silent=silent)


async def read_cluster_id(port: ZooKeeperPort) -> str:
    """The id of the cluster. Raises ZnodeError."""
    found = await get_data(port, paths.CLUSTER_ID)
    return znodes.decode_cluster_id(None if found is None else found.data)


async def registered_brokers(port: ZooKeeperPort) -> dict[int, BrokerRegistration]:
    """The registration of each broker by its id. Raises ZnodeError."""
    names = [name for name in await children(port, paths.BROKER_IDS) if name.isdecimal()]
    results = await get_data_many(port, [paths.broker_id(int(name)) for name in names]) if names else []
    return {
        int(name): znodes.decode_broker_registration(int(name), result.data)
        for name, result in zip(names, results, strict=True)
        if isinstance(result, DataResult)
    }


async def _query_brokers(
    brokers: Mapping[int, BrokerRegistration], timeout_s: float
) -> tuple[list[int], dict[int, str]]:
    """Return the brokers whose ApiVersions response lacks ZkMigrationReady, and the unreachable ones with the error."""
    not_ready: list[int] = []
    silent: dict[int, str] = {}

    async def query(id_: int, broker: BrokerRegistration) -> None:
        address = _address(broker)
        if address is None:
            silent[id_] = "all its listeners use TLS"
            return
        try:
            async with connected(address, timeout_s) as connection:
                if not connection.zk_migration_ready:
                    not_ready.append(id_)
        except NodeRequestError as error:
            silent[id_] = str(error)

    async with trio.open_nursery() as nursery:
        for id_, broker in brokers.items():
            nursery.start_soon(query, id_, broker)
    return sorted(not_ready), silent


def _address(broker: BrokerRegistration) -> str | None:
    for endpoint in broker.endpoints:
        listener, _, address = endpoint.partition("://")
        if broker.listener_security_protocol_map.get(listener, listener) in _PROTOCOLS_WITHOUT_TLS:
            return address
    return None
