"""The znodes of the ZooKeeper-mode cluster before its migration. Their values vary, to expose mixed-up fields."""

import hashlib
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from pykraft.core.controller.authorizer import AclOperation, AclPermission, AclResourceType, PatternType
from pykraft.core.image.model import NO_LEADER, Acl, DelegationToken
from pykraft.protocol.uuids import Uuid, uuid_to_text
from pykraft.toolkit.migration.comparison.znode_check.facts import acl_entry, acl_path, token_fields
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import CONTROLLER_EPOCH

RESOURCE_TYPES: Final = ("Topic", "Group", "Cluster", "TransactionalId", "DelegationToken", "User")
STATE_VERSIONS: Final = (5, 0, 3, 2, 8, 1, 6)
"""The znode versions, and thus the partition epochs, that are assigned in turn to the partitions' state znodes."""
AMPLE: Final = 1_000_000_000
"""A quota too high for the tests to reach, because default quotas also apply to the suite's own requests."""
OPEN_CLUSTER: Final = Acl(
    AclResourceType.CLUSTER, "kafka-cluster", PatternType.LITERAL, "User:*", "*", AclOperation.ALL, AclPermission.ALLOW
)
"""An ACL that allows every user everything on the cluster resource, so that the suite's requests pass.

Once that resource has any ACL, allow.everyone.if.no.acl.found no longer applies to it.
"""

LONG_MAX: Final = 2**63 - 1
"""Long.MAX_VALUE, the usual quota for an unlimited user. The metadata log rounds it up to the double 2^63."""

type SeededPartition = tuple[list[int], int, list[int]]
"""A partition to write to ZooKeeper before the migration, as (replicas, leader, ISR)."""


def config_znode(values: Mapping[str, str]) -> object:
    """Return the JSON of a znode below /config."""
    return {"version": 1, "config": values}


def seeded_id(name: str) -> Uuid:
    """Return the id of a topic that is written to ZooKeeper before the migration. It is derived from the name."""
    return b"\x10\xbf\xfe" + hashlib.sha256(name.encode()).digest()[:13]  # Its text has `_` and `-`.


def usual_partitions(ids: Sequence[int]) -> list[SeededPartition]:
    """Return three partitions: one fully in sync, one whose preferred replica lags, and one with an ISR of one."""
    a, b, c, *_ = ids
    return [([a, b, c], a, [a, b, c]), ([a, b, c], b, [c, b]), ([b, c, a], a, [a])]


def topic_znodes(
    name: str, partitions: Sequence[SeededPartition], configs: Mapping[str, str], **assignment: object
) -> dict[str, object]:
    """Return the znodes of a topic. `assignment` has further fields of the topic's own znode."""
    replicas = {str(index): partitions[index][0] for index in reversed(range(len(partitions)))}
    znodes: dict[str, object] = {
        paths.topic(name): {
            "version": 3,
            "topic_id": uuid_to_text(seeded_id(name)),
            "partitions": replicas,
            **assignment,
        },
        paths.topic_config(name): config_znode(configs),
    }
    for index, (_, leader, isr) in enumerate(partitions):
        znodes[paths.topic_partition_state(name, index)] = {
            "version": 1,
            "leader": leader,
            "leader_epoch": (len(name) + 3 * index) % 11,
            "controller_epoch": CONTROLLER_EPOCH - index % 2,
            "isr": isr,
        }
    return znodes


def usual_topic(name: str, ids: Sequence[int]) -> dict[str, object]:
    """Return the znodes of a topic with `usual_partitions` and two configs."""
    return topic_znodes(
        name, usual_partitions(ids), {"retention.ms": f"{len(name)}000000", "cleanup.policy": "compact"}
    )


def common_topics(ids: Sequence[int]) -> dict[str, object]:
    """Return the znodes of the topics with which every test migration starts.

    The fourth broker hosts a single replica, which is out of sync and last in its partition's replica list.
    """
    a, b, c, absent, *_ = ids
    usual = usual_partitions(ids)
    many = [*usual, ([c, b, a], NO_LEADER, [c]), *usual, ([b, a, absent], a, [a, b]), *usual, ([c, a, b], c, [a, b, c])]
    configs = {
        "cleanup.policy": "compact,delete",
        "retention.bytes": "-1",
        "min.insync.replicas": "2",
        "preallocate": "false",
        "min.cleanable.dirty.ratio": "0.25",
        "leader.replication.throttled.replicas": f"0:{a},1:{b}",
        "follower.replication.throttled.replicas": "",
        "max.message.bytes": "2000000",
    }
    return {
        **usual_topic("__consumer_offsets", ids),
        **topic_znodes("bare", [([b], b, [b])], {}),
        **topic_znodes("eu.Orders_v2", many, configs),
        **usual_topic("payments", ids),
    }


def acl_znodes(acls: Iterable[Acl] = ()) -> dict[str, object]:
    """Return the znodes of these ACLs, and the empty ones that the authorizer of a ZooKeeper-mode broker creates."""
    stores = [f"{store}/{kind}" for store in (paths.ACLS_LITERAL, paths.ACLS_PREFIXED) for kind in RESOURCE_TYPES]
    znodes: dict[str, Any] = dict.fromkeys([*stores, paths.ACL_CHANGES_LITERAL, paths.ACL_CHANGES_EXTENDED])
    for acl in acls:
        znodes.setdefault(acl_path(acl), {"version": 1, "acls": []})["acls"].append(acl_entry(acl))
    return znodes


def similar_acls(name: str, pattern: PatternType) -> list[Acl]:
    """Return ACLs of a topic, each of which differs from the first in one field."""
    first = Acl(AclResourceType.TOPIC, name, pattern, "User:ann", "*", AclOperation.READ, AclPermission.ALLOW)
    return [
        first,
        replace(first, principal="User:CN=bob,O=x y"),
        replace(first, host="192.0.2.1"),
        replace(first, operation=AclOperation.DESCRIBE_CONFIGS),
        replace(first, permission_type=AclPermission.DENY),
    ]


def cluster_acl(name: str) -> Acl:
    """Return an ACL of the cluster for one user."""
    return replace(OPEN_CLUSTER, principal=f"User:{name}", operation=AclOperation.IDEMPOTENT_WRITE)


def acls_of_each_kind(name: str) -> list[Acl]:
    """Return test ACLs that cover each resource type, literal and prefixed patterns, wildcards and unusual names."""
    literal, allow = PatternType.LITERAL, AclPermission.ALLOW
    acls = [
        cluster_acl(name),
        OPEN_CLUSTER,
        Acl(AclResourceType.GROUP, "*", literal, f"Group:{name}", "2001:db8::1", AclOperation.ALL, allow),
    ]
    others = (
        AclResourceType.GROUP,
        AclResourceType.TRANSACTIONAL_ID,
        AclResourceType.DELEGATION_TOKEN,
        AclResourceType.USER,
    )
    for pattern in literal, PatternType.PREFIXED:
        acls += similar_acls(name, pattern)
        unusual = f"{name}\N{NO-BREAK SPACE}\N{IDEOGRAPHIC SPACE}\N{SOFT HYPHEN}\N{ZERO WIDTH SPACE}ü"
        acls.append(Acl(AclResourceType.GROUP, unusual, pattern, f"User:{unusual}", "*", AclOperation.READ, allow))
        acls += [Acl(kind, f"{name}:1%20", pattern, "User:*", "*", AclOperation.DESCRIBE, allow) for kind in others]
    return acls


def token_znodes(tokens: Iterable[DelegationToken] = ()) -> dict[str, object]:
    """Return the znodes of these delegation tokens, and the empty parents that a ZooKeeper-mode broker creates."""
    znodes: dict[str, object] = dict.fromkeys([paths.DELEGATION_TOKENS, paths.DELEGATION_TOKEN_CHANGES])
    return znodes | {paths.delegation_token(token.token_id): {"version": 3, **token_fields(token)} for token in tokens}


def client_entities(user: str, client: str) -> list[Mapping[str, str | None]]:
    """Return client quota entities of each kind, with plain names, names that need escaping, and defaults."""
    odd_user, odd_client = f"CN={user}/x y+z@ü", f"{client}*:%41 +"
    return [
        {"user": user},
        {"user": odd_user},
        {"user": None},
        {"client-id": client},
        {"client-id": odd_client},
        {"client-id": None},
        {"user": user, "client-id": client},
        {"user": user, "client-id": None},
        {"user": odd_user, "client-id": odd_client},
        {"user": None, "client-id": client},
        {"user": None, "client-id": None},
        {"user": f"{user}-without-quota", "client-id": client},
    ]
