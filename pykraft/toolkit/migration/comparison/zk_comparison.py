"""Compares ZooKeeper with the metadata log while both change, for `pykraft zk diff` and the checks of a migration.

ZooKeeper and the log cannot be read at the same instant, so differing znodes are read again. If a znode matches the log
even once, it has all changes from before the comparison began. So a znode is reported only if it differs every time.
"""

import socket
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from contextlib import suppress
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.client.zk_reader import read_again, read_contents
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.migration.operations import ZkOperation, ZkOperationType
from pykraft.core.migration.rollback_losses import rollback_losses
from pykraft.core.migration.zk_contents import PasswordEncoder, SecretFormError, ZkContents
from pykraft.core.migration.zk_planner import ZkPlanner
from pykraft.core.migration.znode_secrets import znode_text
from pykraft.zookeeper import paths
from pykraft.zookeeper.ops import get_data_many
from pykraft.zookeeper.port import Create, DataResult, ZooKeeperPort

FIRST_PAUSE_S: Final = 0.02
PAUSE_S_MAX: Final = 0.5
"""The longest pause before differing znodes are read again. The pause doubles until it reaches this."""
_ENCRYPTED_FIELD: Final = "encryptedPassword"
type Compare = Callable[[MetadataImage], list[ZkOperation]]


async def missing_operations(
    port: ZooKeeperPort,
    read: Callable[[Compare], Awaitable[list[ZkOperation]]],
    passwords: PasswordEncoder,
    settle_s: float,
    *,
    topics: Collection[str] | None = None,
) -> list[ZkOperation]:
    """Compare ZooKeeper with the metadata image, and return the differences that persist.

    The result lists the writes that would repair ZooKeeper, followed by the differences that no write can repair.
    `read` calls the given comparison function on the current image, and may filter its result. Differing znodes are
    re-read at least once, and for up to `settle_s`. With `topics`, only those topics' znodes are compared. Raises
    ZooKeeperError and any error of `read`.
    """
    if topics is None:
        contents = await read_contents(port, passwords, strict=False)
    else:
        contents = ZkContents()
        await read_again(port, passwords, contents, [paths.topic(name) for name in topics])
    comparison = _Comparison(contents, passwords, topics)
    operations = await read(comparison.differences)
    deadline_s, pause_s = trio.current_time() + settle_s, FIRST_PAUSE_S
    while any(operation.ops for operation in operations):
        await trio.sleep(pause_s)
        await read_again(port, passwords, comparison.contents, comparison.differing or ())
        operations = await read(comparison.differences)
        if trio.current_time() >= deadline_s:
            break
        pause_s = min(2 * pause_s, PAUSE_S_MAX)
    return operations


def unusable_in_zookeeper(image: MetadataImage) -> list[ZkOperation]:
    """Return the differences that no write can repair, because ZooKeeper-mode brokers could not use the values."""
    interfaces: list[str] = []
    with suppress(OSError):  # A service without netlink sockets cannot list them.
        interfaces = [name for _, name in socket.if_nameindex()]
    return rollback_losses(image, interfaces)


class UnknownSecrets:
    """Replaces `PasswordEncoder` when password.encoder.secret is unknown: an encrypted value equals any string."""

    def __init__(self) -> None:
        self.has_met_one = False
        """Whether an encrypted value was read, and so left out of the comparison."""

    def encode(self, password: str) -> str:
        return password

    def decode(self, encoded: str) -> str:
        if _ENCRYPTED_FIELD not in encoded:  # A cluster without that setting stores its secrets as they are.
            return encoded
        self.has_met_one = True
        return _AnyText(encoded)


class _AnyText(str):
    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return isinstance(other, str)

    def __hash__(self) -> int:
        return 0


async def overwritten_values(port: ZooKeeperPort, operations: Iterable[ZkOperation]) -> dict[str, str]:
    """Return the data, without secrets, of the znodes that these operations would change. Raises ZooKeeperError."""
    wanted = [op.path for operation in operations for op in operation.ops]
    results = await get_data_many(port, wanted) if wanted else []
    return {
        path: znode_text(path, result.data)
        for path, result in zip(wanted, results, strict=True)
        if isinstance(result, DataResult) and result.data
    }


class _Comparison:
    """Compares ZooKeeper's contents with successive images.

    `differing` has the znodes that differed in every comparison so far, or is None before the first.
    """

    def __init__(self, contents: ZkContents, passwords: PasswordEncoder, topics: Collection[str] | None) -> None:
        self.contents, self._topics = contents, topics
        self.differing: set[str] | None = None
        self._passwords = passwords

    def differences(self, image: MetadataImage) -> list[ZkOperation]:
        """Return the differences between the znodes that were read and `image`, as ZooKeeper operations.

        Later calls report writes only for the znodes that have differed in every call.
        """
        # Not the versions: Kafka's controllers write a state once for all changes that they see at a time.
        planner = ZkPlanner(image.epoch, self._passwords, with_versions=False, tidies=False)
        if self.differing is None:
            if self._topics is None:
                writes = planner.reconcile(image, self.contents)
            else:
                writes = planner.reconcile_topics(image, self._topics, self.contents.topics)
            self.differing = _written_paths(writes)
        else:
            writes = list(_of_znodes(self._planned_again(planner, image, self.differing), self.differing))
            self.differing &= _written_paths(writes)
        return [*map(self._with_read_error, writes), *unusable_in_zookeeper(image)]

    def _planned_again(self, planner: ZkPlanner, image: MetadataImage, differing: set[str]) -> list[ZkOperation]:
        topics = {paths.topic_of(path) for path in differing}
        return [
            *planner.pending_deletions(self.contents.pending_deletions),
            *planner.reconcile_topics(image, filter(None, topics), self.contents.topics),
            *(planner.reconcile_others(image, self.contents) if None in topics else ()),
        ]

    def _with_read_error(self, operation: ZkOperation) -> ZkOperation:
        """Attach the read error to a difference if its znode has a secret in a form that cannot be decrypted."""
        error = self.contents.unreadable.get(operation.ops[0].path)
        is_about_form = error is not None and isinstance(error.__cause__, SecretFormError)
        return replace(operation, problem=str(error)) if is_about_form else operation


def _written_paths(operations: Iterable[ZkOperation]) -> set[str]:
    """Return the paths of the znodes that the operations write, excluding change notification znodes."""
    ops = (op for operation in operations for op in operation.ops)
    return {op.path for op in ops if not (isinstance(op, Create) and op.sequential)}


def _of_znodes(operations: Iterable[ZkOperation], wanted: set[str]) -> Iterator[ZkOperation]:
    """Yield the operations that change a `wanted` znode. A partition update is reduced to the wanted partitions."""
    for operation in operations:
        if ops := tuple(op for op in operation.ops if op.path in wanted):
            yield replace(operation, ops=ops) if operation.type is ZkOperationType.UPDATE_PARTITION else operation
