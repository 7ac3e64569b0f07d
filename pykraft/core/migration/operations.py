"""Changes of ZooKeeper as typed operations, and the fenced transactions that apply them.

Source: KRaftMigrationZkWriter.java (operation names), core kafka.zk.KafkaZkClient.retryMigrationRequestsUntilConnected
(the fence), Kafka 3.9. Kafka sends one transaction for each znode; pykraft writes many znodes in one transaction.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Final

import msgspec

from pykraft.core.controller.migration_differences import OWN_WAY, Difference, DifferencePolicy
from pykraft.core.migration.entity_znodes import is_other_spelling
from pykraft.core.migration.states import ZkMigrationLeadershipState
from pykraft.errors import PykraftError
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acls import CREATOR_ALL_WORLD_READ
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.port import (
    ANY_VERSION,
    Check,
    Create,
    Delete,
    Op,
    OpResult,
    SetData,
    failed_index,
    request_bytes,
)

MULTI_OPERATIONS_MAX: Final = 500
"""The maximum number of writes per transaction, not counting fencing, so that ZooKeeper is not blocked for long."""

FENCE_OPERATIONS: Final = 2
"""The number of fencing operations, on `/controller_epoch` and `/migration`, at the start of each transaction."""

FENCE_BYTES_MAX: Final = 1_024
"""The request bytes reserved for the fencing operations, with the content of `/migration` but without the chroot."""

_ANNOUNCED_BELOW: Final = tuple(
    f"{parent}/"
    for parent in (
        *(paths.CONFIG_TOPICS, paths.CONFIG_BROKERS, paths.CONFIG_USERS, paths.CONFIG_CLIENTS, paths.CONFIG_IPS),
        *(paths.ACLS_LITERAL, paths.ACLS_PREFIXED, paths.DELEGATION_TOKENS),
    )
)
"""The path prefixes of znodes that brokers read again only after a change notification."""


class ZkOperationType(StrEnum):
    """The types of ZooKeeper writes, named as in Kafka, plus two types for findings that no write can repair."""

    CREATE_TOPIC = "CreateTopic"
    UPDATE_TOPIC = "UpdateTopic"
    DELETE_TOPIC = "DeleteTopic"
    DELETE_PENDING_TOPIC_DELETION = "DeletePendingTopicDeletion"
    UPDATE_PARTITION = "UpdatePartition"
    DELETE_PARTITION = "DeletePartition"
    UPDATE_BROKER_CONFIG = "UpdateBrokerConfig"
    DELETE_BROKER_CONFIG = "DeleteBrokerConfig"
    UPDATE_TOPIC_CONFIG = "UpdateTopicConfig"
    DELETE_TOPIC_CONFIG = "DeleteTopicConfig"
    UPDATE_CONFIG = "UpdateConfig"
    DELETE_CONFIG = "DeleteConfig"
    UPDATE_CLIENT_QUOTA = "UpdateClientQuota"
    UPDATE_PRODUCER_ID = "UpdateProducerId"
    UPDATE_ACL = "UpdateAcl"
    DELETE_ACL = "DeleteAcl"
    UPDATE_DELEGATION_TOKEN = "UpdateDelegationToken"
    DELETE_DELEGATION_TOKEN = "DeleteDelegationToken"
    UNREADABLE_VALUE = "UnreadableValue"
    LOG_ONLY_ACL = "LogOnlyAcl"


class ZkOperation(msgspec.Struct, frozen=True, gc=False):
    """One logical change to ZooKeeper: its `subject`, such as a topic, and its znode `ops`, parents first.

    The ops are planned on assumptions about which znodes exist. If ZooKeeper rejects them, `repair` adapts them.
    `problem` is an optional explanation for the operator.
    """

    type: ZkOperationType
    subject: str
    ops: tuple[Op, ...]
    problem: str = ""


class UnrepairableError(PykraftError):
    """Operations do not fit the content of ZooKeeper, and only a full reconcile can repair that."""


def count_by_type(operations: Iterable[ZkOperation]) -> Counter[str]:
    return Counter(operation.type.value for operation in operations)


def split(ops: Iterable[Op], request_bytes_max: int, chroot: str = "") -> Iterator[list[Op]]:
    """Split ops, in order, into lists that each fit one ZooKeeper transaction along with the fencing operations.

    Where they fit, an entity's writes stay with their change notification, and a new topic's znode with its config. An
    interruption then leaves no contradictory znodes and no unannounced change. An op that is too large gets its own
    list, which the ZooKeeper client later rejects.
    """
    batch: list[Op] = []
    size = fence_bytes = FENCE_BYTES_MAX + FENCE_OPERATIONS * len(chroot.encode())
    for op in ops:
        op_bytes = request_bytes((op,), chroot)
        while batch and (size + op_bytes > request_bytes_max or len(batch) >= MULTI_OPERATIONS_MAX):
            end = _unfinished_from(batch, op) or len(batch)
            yield batch[:end]
            batch = batch[end:]
            size = fence_bytes + sum(request_bytes((carried,), chroot) for carried in batch)
        batch.append(op)
        size += op_bytes
    if batch:
        yield batch


def _unfinished_from(batch: Sequence[Op], following: Op) -> int:
    """Return the index of the trailing ops of `batch` that must share a transaction with the `following` op.

    These are writes whose change notification, or whose topic znode, is still to come.
    """
    index = len(batch)
    if isinstance(following, Create | Delete) and paths.parent(following.path) == paths.BROKER_TOPICS:
        # Back over the deletion of the topic that is replaced, and then over the notification of the new config.
        for path in (following.path, paths.CONFIG_CHANGE_PREFIX):
            if index and batch[index - 1].path == path:
                index -= 1
    while index and batch[index - 1].path.startswith(_ANNOUNCED_BELOW):
        index -= 1
    return index


def fenced(ops: Sequence[Op], state: ZkMigrationLeadershipState, *, store: bool) -> list[Op]:
    """Prefix `ops` with version checks of `/controller_epoch` and `/migration`, which fence off a deposed controller.

    With `store`, `state` is also written to `/migration`. The last transaction of an update does that.
    """
    migration = (
        SetData(paths.MIGRATION, state.encode(), state.migration_zk_version)
        if store
        else Check(paths.MIGRATION, state.migration_zk_version)
    )
    return [Check(paths.CONTROLLER_EPOCH, state.controller_epoch_zk_version), migration, *ops]


class Applied(msgspec.Struct, frozen=True):
    """The transaction was applied. `migration_zk_version` is None unless `/migration` was stored."""

    migration_zk_version: int | None


class LostClaim(msgspec.Struct, frozen=True):
    """`/controller_epoch` changed since the claim: another controller took over. Nothing was applied."""


class MigrationChanged(msgspec.Struct, frozen=True):
    """`/migration` has an unexpected version. Nothing was applied."""


class Rejected(msgspec.Struct, frozen=True):
    """The op at `index` failed with `code`, and nothing was applied. The fencing operations have indexes -2 and -1."""

    index: int
    code: ZkCode


TransactionResult = Applied | LostClaim | MigrationChanged | Rejected


def transaction_result(results: Sequence[OpResult]) -> TransactionResult:
    """Classify the results of a fenced transaction."""
    index = failed_index(results)
    if index is None:
        stat = results[1].stat
        return Applied(None if stat is None else stat.version)
    code = results[index].code
    if index == 0:
        return LostClaim() if code in (ZkCode.BAD_VERSION, ZkCode.NO_NODE) else Rejected(-FENCE_OPERATIONS, code)
    if index == 1:
        return MigrationChanged() if code in (ZkCode.BAD_VERSION, ZkCode.NO_NODE) else Rejected(-1, code)
    return Rejected(index - FENCE_OPERATIONS, code)


def paths_to_check(ops: Sequence[Op]) -> list[str]:
    """Return the paths of `ops` and of their ancestors, whose existence has to be checked before `repair`."""
    wanted: dict[str, None] = {}
    for op in ops:
        for ancestor in paths.ancestors(op.path):
            wanted[ancestor] = None
        if not (isinstance(op, Create) and op.sequential):
            wanted[op.path] = None
    return list(wanted)


def repair(
    ops: Sequence[Op], existing: Collection[str], differences: DifferencePolicy = OWN_WAY, *, set_acl: bool = False
) -> list[Op]:
    """Rewrite `ops` so that they reach the same result, given which of `paths_to_check` are `existing`.

    A create of an existing znode becomes a setData, and a setData of a missing one becomes a create. Missing ancestors
    are created. A delete of a missing znode is dropped, and so is a write to a non-standard spelling of a user or
    client znode that the operator has deleted. `set_acl` is zookeeper.set.acl. Raises UnrepairableError if a topic's
    znode is missing, and ReproducedError.
    """
    there = set(existing)
    repaired: list[Op] = []
    for op in _without_idle_notifications(ops, there) if differences.as_kafka(Difference.REWRITES) else ops:
        path = op.path
        if isinstance(op, Delete):
            if path in there:
                there.discard(path)
                repaired.append(op)
            continue
        if path not in there and is_other_spelling(path):
            continue
        for ancestor in paths.ancestors(path):
            if ancestor not in there:
                if paths.parent(ancestor) == paths.BROKER_TOPICS:
                    raise UnrepairableError(f"{path} cannot be written: the topic's znode {ancestor} is gone")
                if paths.parent(ancestor) in (paths.ACLS_LITERAL, paths.ACLS_PREFIXED):
                    differences.fail_as_kafka(Difference.NO_ACL_PATHS, f"the ACL at {path}")
                there.add(ancestor)
                repaired.append(Create(ancestor))
        if isinstance(op, Create) and not op.sequential and path in there:
            if op.data is not None:
                repaired.append(SetData(path, op.data, ANY_VERSION))
        elif isinstance(op, SetData) and path not in there:
            repaired.append(_create_instead(op, differences, set_acl=set_acl))
        else:
            repaired.append(op)
        if not (isinstance(op, Create) and op.sequential):
            there.add(path)
    return repaired


def topic_with_leftover_config(ops: Sequence[Op], existing: Collection[str]) -> str | None:
    """Return a topic that `ops` create although a stale config znode of that name exists, or None.

    A config znode that an earlier attempt at the same ops has written does not count.
    """
    kept = set(existing) - {op.path for op in ops if isinstance(op, Delete)}
    missing = {op.path for op in ops if isinstance(op, Create)} - kept
    for op in ops:
        parent, _, name = op.path.rpartition("/")
        is_existing_config = isinstance(op, Create) and parent == paths.CONFIG_TOPICS and op.path in kept
        if is_existing_config and paths.topic_partitions(name) in missing:
            return name
    return None


def _without_idle_notifications(ops: Sequence[Op], existing: Collection[str]) -> list[Op]:
    """Return `ops` without the change notifications for deletions of config znodes that do not exist."""
    idle = {index + 1 for index, op in enumerate(ops) if isinstance(op, Delete) and op.path not in existing}
    return [op for index, op in enumerate(ops) if index not in idle or op.path != paths.CONFIG_CHANGE_PREFIX]


def _create_instead(op: SetData, differences: DifferencePolicy, *, set_acl: bool) -> Create:
    if op.path.startswith(paths.BROKER_TOPICS):
        differences.fail_as_kafka(Difference.LOST_WRITE, f"the write of the missing znode {op.path}")
    is_secret = set_acl and paths.parent(op.path) in (paths.CONFIG_USERS, paths.CONFIG_BROKERS)
    if is_secret and differences.as_kafka(Difference.READABLE_SECRET, f"the znode {op.path}"):
        return Create(op.path, op.data, acls=CREATOR_ALL_WORLD_READ)
    return Create(op.path, op.data)


def repair_deletes(ops: Sequence[Op], descendants: Mapping[str, Sequence[str]]) -> list[Op]:
    """Extend the deletes in `ops` to the `descendants` of their znodes.

    A user or client znode with non-standard escaping is emptied instead, because its children belong to other entities
    or to the program that wrote it.
    """
    repaired: list[Op] = []
    for op in ops:
        below = descendants.get(op.path, ()) if isinstance(op, Delete) else ()
        if below and is_other_spelling(op.path):
            repaired.append(SetData(op.path, znodes.encode_config({}), ANY_VERSION))
        elif below:
            repaired = delete_descendants([*repaired, op], len(repaired), below)
        else:
            repaired.append(op)
    return repaired


def delete_descendants(ops: Sequence[Op], index: int, descendants: Sequence[str]) -> list[Op]:
    """Adds deletes of the `descendants` of the znode that `ops[index]` deletes, children first.

    Descendants that an earlier op deletes are skipped.
    """
    gone = {op.path for op in ops[:index] if isinstance(op, Delete)}
    deepest_first = sorted((path for path in descendants if path not in gone), key=lambda p: (-p.count("/"), p))
    return [*ops[:index], *(Delete(path, ANY_VERSION) for path in deepest_first), *ops[index:]]
