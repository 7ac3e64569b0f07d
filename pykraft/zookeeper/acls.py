"""ZooKeeper's own access lists, and which one Kafka puts on which znode.

Not to be confused with Kafka's ACLs, which are data in znodes (`acl_znodes.AclEntry`).
"""

from typing import Final

import msgspec

PERM_READ: Final = 1
PERM_WRITE: Final = 2
PERM_CREATE: Final = 4
PERM_DELETE: Final = 8
PERM_ADMIN: Final = 16
PERM_ALL: Final = 31


class ZkAcl(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """One entry of a znode's access list: who (`scheme`, `id`) may do what (`perms`, bits of PERM_*)."""

    scheme: str
    id: str
    perms: int


ZkAcls = tuple[ZkAcl, ...]

WORLD_ALL: Final[ZkAcls] = (ZkAcl("world", "anyone", PERM_ALL),)
"""Open to everyone: ZooKeeper's OPEN_ACL_UNSAFE."""

CREATOR_ALL: Final[ZkAcls] = (ZkAcl("auth", "", PERM_ALL),)
"""The ACL that gives all permissions to a znode's creator only. ZooKeeper stores the connection's identities."""

CREATOR_ALL_WORLD_READ: Final[ZkAcls] = (*CREATOR_ALL, ZkAcl("world", "anyone", PERM_READ))

_ALWAYS_OPEN: Final = "/consumers"
_SENSITIVE_ROOTS: Final = ("/config/users", "/config/brokers", "/delegation_token/tokens")


def default_acls(path: str, *, set_acl: bool) -> ZkAcls:
    """The access list of a znode that is created at the full `path`; `set_acl` is `zookeeper.set.acl`.

    Source: core kafka.zk.ZkData.defaultAcls. Always pass the full path: with only a part of it (an
    entity's name), secrets under /config/users would be readable by everyone.
    """
    if not set_acl or path == _ALWAYS_OPEN:
        return WORLD_ALL
    if path.startswith(_SENSITIVE_ROOTS):
        return CREATOR_ALL
    return CREATOR_ALL_WORLD_READ


def is_protected(acls: ZkAcls) -> bool:
    """Whether an access list keeps some clients from changing a znode or its children."""
    changes = PERM_WRITE | PERM_CREATE | PERM_DELETE
    return not any(each.scheme == "world" and each.perms & changes == changes for each in acls)


def acls_like(model: ZkAcls, path: str) -> ZkAcls:
    """The access list of a new znode at the full `path` that is as well protected as a znode with the list `model`.

    Unlike CREATOR_ALL, it admits every login that `model` admits, so nodes with different logins can share the znode.
    """
    if path == _ALWAYS_OPEN:
        return WORLD_ALL
    if path.startswith(_SENSITIVE_ROOTS):
        return tuple(each for each in model if each.scheme != "world") or CREATOR_ALL
    return model
