"""Checks that ZooKeeper's ACLs let a controller make the writes of a migration. Pure.

A znode gets its ACL when it is created, and inherits none. Changing its data takes WRITE on the znode; creating and
deleting it take CREATE and DELETE on its parent. Source: PrepRequestProcessor.java (ZooKeeper), ZkData.defaultAcls.
"""

from collections.abc import Collection, Iterator, Mapping
from functools import reduce
from operator import or_
from typing import Final

from msgspec.structs import replace

from pykraft.common.wording import some
from pykraft.security.zookeeper import ZooKeeperSecurity
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker, finding_id
from pykraft.zookeeper import paths
from pykraft.zookeeper.acl_znodes import RESOURCE_TYPES
from pykraft.zookeeper.acls import PERM_CREATE, PERM_DELETE, PERM_WRITE, ZkAcls
from pykraft.zookeeper.dump import TreeDump
from pykraft.zookeeper.port import Stat

SINGLE_READS_MAX: Final = 10_000
"""The maximum number of znodes for which every ACL is read.

Above it, one ACL is read for each group of partition znodes that were created together.
"""
_CHILDREN: Final = PERM_CREATE | PERM_DELETE
_CHANGES: Final = PERM_WRITE | _CHILDREN
_MAIN_PATHS: Final = {
    paths.CONTROLLER: 0,  # It is deleted and created anew.
    paths.CONTROLLER_EPOCH: PERM_WRITE,
    paths.MIGRATION: PERM_WRITE,
    paths.BROKER_TOPICS: _CHILDREN,
    paths.CONFIG_TOPICS: _CHILDREN,
    paths.CONFIG_BROKERS: _CHILDREN,
    paths.CONFIG_USERS: PERM_CREATE,
    paths.CONFIG_CHANGES: PERM_CREATE,
    paths.DELETE_TOPICS: PERM_DELETE,
    paths.PRODUCER_ID_BLOCK: PERM_WRITE,
}
"""The permissions that a controller needs on the main znodes.

Do not add a path: that would change a finding id which existing plans may have in their `accept` list.
"""
FIXED_PATHS: Final = _MAIN_PATHS | {
    "/": _CHILDREN,
    paths.CONFIG_CLIENTS: PERM_CREATE,
    paths.CONFIG_IPS: _CHILDREN,
    **{paths.acl_resource_type(pattern, type_): _CHILDREN for pattern in paths.PatternType for type_ in RESOURCE_TYPES},
    paths.ACL_CHANGES_LITERAL: PERM_CREATE,
    paths.ACL_CHANGES_EXTENDED: PERM_CREATE,
    paths.DELEGATION_TOKENS: _CHILDREN,
    paths.DELEGATION_TOKEN_CHANGES: PERM_CREATE,
}
"""The permissions that a controller needs on the znodes whose paths are the same in every cluster."""

_REMEDY: Final = (
    "give the brokers' java.security.auth.login.config and zookeeper.set.acl to the controllers, and to this check with"
    " --zk-tls-config-file; or remove the ACLs for the migration"
    " (zookeeper-security-migration --zookeeper.acl unsecure)"
)
_CLOSED: Final = "can be changed only by an authenticated ZooKeeper client"


def needed_permissions(tree: TreeDump) -> dict[str, int]:
    """Return the permissions that a controller needs on the FIXED_PATHS and on the znodes of topics and entities."""
    parents = {path.rpartition("/")[0] for path in tree}
    return FIXED_PATHS | {path: needed for path in tree if (needed := _needed_below(path, parents))}


def _needed_below(path: str, parents: set[str]) -> int:
    emptied = PERM_DELETE if path in parents else 0
    match path.split("/")[1:]:
        case ["brokers", "topics", _, "partitions", _, "state"] | ["brokers", "topics", _]:
            return PERM_WRITE | emptied
        case ["brokers", "topics", _, "partitions"]:
            return _CHILDREN
        case ["config", "topics" | "brokers" | "ips", _] | ["delegation_token", "tokens", _]:
            return PERM_WRITE | emptied
        case ["brokers" | "config", "topics", _, *_]:  # These are only deleted, with their topic.
            return emptied
        case ["config", "users", _]:
            return PERM_WRITE if f"{path}/clients" in parents else PERM_WRITE | PERM_CREATE
        case ["config", "users", _, "clients"]:
            return PERM_CREATE
        case ["config", "users", _, "clients", _] | ["config", "clients", _]:
            return PERM_WRITE
        case ["kafka-acl", type_, _] | ["kafka-acl-extended", "prefixed", type_, _] if type_ in RESOURCE_TYPES:
            return PERM_WRITE | emptied
    return 0


def with_equal_acls(wanted: Collection[str], stats: Mapping[str, Stat]) -> list[list[str]]:
    """Group the znodes that are assumed to have equal ACLs, so that only one ACL per group has to be read.

    ZooKeeper returns one ACL per request, which makes these reads the slowest part of a large preflight. Above
    SINGLE_READS_MAX znodes, a topic's partition znodes are grouped if they have the same ACL version and were created
    in consecutive transactions. The same controller must have created them, since an election would have taken a
    transaction in between.
    """
    if len(wanted) <= SINGLE_READS_MAX:
        return [[path] for path in wanted]
    groups: list[list[str]] = []
    by_topic: dict[tuple[str, int], list[tuple[int, str]]] = {}
    for path in wanted:
        match path.split("/", 5):
            case ["", "brokers", "topics", topic, "partitions", *_]:
                by_topic.setdefault((topic, stats[path].acl_version), []).append((stats[path].czxid, path))
            case _:
                groups.append([path])
    for created in by_topic.values():
        last_zxid = None
        for zxid, path in sorted(created):
            if last_zxid is None or zxid > last_zxid + 1:
                groups.append([])
            groups[-1].append(path)
            last_zxid = zxid
    return groups


def closed_paths(needed: Mapping[str, int], acls: Mapping[str, ZkAcls], security: ZooKeeperSecurity) -> set[str]:
    """Return the znodes on which a client with this `security` lacks a `needed` permission."""
    granted = {entries: _granted(entries, security) for entries in set(acls.values())}
    return {path for path, entries in acls.items() if needed.get(path, 0) & ~granted[entries]}


def _granted(entries: ZkAcls, security: ZooKeeperSecurity) -> int:
    return reduce(or_, (each.perms for each in entries if security.is_named(each.scheme, each.id)), 0)


def check_znode_acls(tree: TreeDump, acls: Mapping[str, ZkAcls], security: ZooKeeperSecurity) -> Iterator[Finding]:
    """Yield blockers for the znodes whose ACLs would deny a controller's writes.

    Znodes of topics and entities are grouped under their parent, so that the id stays the same while topics come and
    go.
    """
    if all(_granted(entries, security) & _CHANGES == _CHANGES for entries in set(acls.values())):
        return
    closed = closed_paths(needed_permissions(tree), acls, security)
    if has_closed_main_path := not closed.isdisjoint(_MAIN_PATHS):
        finding = blocker(Code.ZOOKEEPER_ACL, sorted(closed & FIXED_PATHS.keys()), _CLOSED, _REMEDY)
        restricted = closed_paths(dict.fromkeys(_MAIN_PATHS, _CHANGES), acls, security)
        yield replace(finding, id=finding_id(Code.ZOOKEEPER_ACL, *restricted))
    below: dict[str, list[str]] = {}
    for path in sorted(closed):
        if path not in FIXED_PATHS:
            parent = next(each for each in reversed(paths.ancestors(path)) if each in FIXED_PATHS)
            if parent not in closed:
                below.setdefault(parent, []).append(path)
        elif not has_closed_main_path:
            yield blocker(Code.ZOOKEEPER_ACL, path, _CLOSED, _REMEDY)
    for parent, names in below.items():
        problem = (
            f"has znodes below it that only an authenticated ZooKeeper client can change ({some(names)}): dual write"
            " would stop at the first change of one"
        )
        yield blocker(Code.ZOOKEEPER_ACL, parent, problem, _REMEDY)
