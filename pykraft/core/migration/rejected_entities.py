"""Collects the entities whose znodes ZooKeeper rejects during a job, so that the job can write the others. Pure.

An entity is a group of znodes whose writes depend on each other:

* a topic with its partitions, its config and its mark for deletion
* a user with the quotas of its client ids, in every spelling
* the config of a broker, a client id or an IP address, the ACLs of a resource, a token, or the block of producer ids

An entity is named by the unescaped path of its main znode. A change notification belongs to the entity that it
announces.

To try a rejected entity again, the driver compares all of ZooKeeper with the log, after a backoff that doubles.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from pykraft.core.migration.operations import ZkOperation
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.port import Create, Op

REJECTED_ENTITIES_MAX: Final = 100
"""The most entities that one job leaves out, since each costs a transaction. A further rejection fails the job."""

_TOPIC_PARENTS: Final = paths.BROKER_TOPICS, paths.CONFIG_TOPICS, paths.DELETE_TOPICS
_ESCAPING_PARENTS: Final = paths.CONFIG_USERS, paths.CONFIG_CLIENTS
_PLAIN_PARENTS: Final = paths.CONFIG_BROKERS, paths.CONFIG_IPS, paths.DELEGATION_TOKENS
_ACL_STORES: Final = paths.ACLS_LITERAL, paths.ACLS_PREFIXED


def entity_at(path: str) -> str | None:
    """Return the entity that a znode belongs to, or None for a notification or a znode that entities share."""
    match path.split("/"):
        case ["", first, second, name, *_]:
            parent = f"/{first}/{second}"
            if parent in _TOPIC_PARENTS:
                return paths.topic(name)
            if parent in _ESCAPING_PARENTS:
                return f"{parent}/{paths.desanitize(name)}"
            if parent in _PLAIN_PARENTS:
                return f"{parent}/{name}"
            return path if paths.parent(paths.parent(path)) in _ACL_STORES else None
        case _:
            return path if path == paths.PRODUCER_ID_BLOCK else None


def entity_of(operation: ZkOperation) -> str | None:
    """Return the entity that an operation writes."""
    return entity_at(operation.ops[0].path) if operation.ops else None


class RejectedEntities:
    """The entities that one job leaves out. `errors` has ZooKeeper's first error for each."""

    def __init__(self, entities_max: int = REJECTED_ENTITIES_MAX) -> None:
        self._entities_max = entities_max
        self.errors: dict[str, ZooKeeperError] = {}
        self._announced: dict[Op, str | None] = {}

    def expect(self, operations: Iterable[ZkOperation]) -> None:
        """Learn which entities the notifications of the next write announce."""
        self._announced = {op: entity_of(each) for each in operations for op in each.ops if _is_notification(op)}

    def add(self, entity: str | None, error: ZooKeeperError) -> None:
        """Leave an entity out. Raises `error` if it concerns no single entity, or if too many are left out."""
        if entity in self.errors:
            return
        if entity is None or len(self.errors) >= self._entities_max:
            raise error
        self.errors[entity] = error

    def owner_of(self, op: Op) -> str | None:
        """Return the entity that an op of the current write belongs to."""
        return self._announced.get(op) if _is_notification(op) else entity_at(op.path)

    def other_ops(self, ops: list[Op]) -> list[Op]:
        """Return the ops that belong to no rejected entity."""
        return [op for op in ops if self.owner_of(op) not in self.errors] if self.errors else ops

    def other_operations(self, operations: Sequence[ZkOperation]) -> Sequence[ZkOperation]:
        """Return the operations that write no rejected entity."""
        return [each for each in operations if entity_of(each) not in self.errors] if self.errors else operations


def _is_notification(op: Op) -> bool:
    return isinstance(op, Create) and op.sequential
