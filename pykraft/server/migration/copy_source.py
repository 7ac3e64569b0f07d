"""Reads ZooKeeper before the claim and for the copy: with pykraft's checks, or as Kafka's controller does.

Source: KRaftMigrationDriver.areZkBrokersReadyForMigration, and the decoders of kafka.zk.ZkData (Kafka 3.9).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, cast

import msgspec

from pykraft.client.zk_reader import Assigned, read_assigned
from pykraft.common import documents
from pykraft.migration.differences import Difference, Differences
from pykraft.migration.zk_contents import PasswordEncoder
from pykraft.server.migration.jobs import check_copy
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import DataResult, ReadError, ReadRequest, ReadResult, ZooKeeperPort
from pykraft.zookeeper.znodes import ZnodeError

_SKIPPED_BELOW: Final = (
    paths.CONFIG,
    paths.ACLS_LITERAL,
    paths.ACLS_PREFIXED,
    paths.DELEGATION_TOKENS,
    paths.BROKER_TOPICS,
)


class CopySource:
    """The ZooKeeper of a migration. The copy reads through `port`."""

    def __init__(self, port: ZooKeeperPort, passwords: PasswordEncoder, differences: Differences) -> None:
        skips_malformed = differences.as_kafka(Difference.MALFORMED_ZNODE)
        self.port = _without(port, _is_skipped_by_kafka) if skips_malformed else port
        self._passwords = passwords
        self._differences = differences

    async def assignments(self) -> Assigned:
        """Scan the assignments of all topics. Their configs are left to `check`. Raises ZooKeeperError, ZnodeError."""
        return await read_assigned(_without(self.port, lambda path, _: path.startswith(paths.CONFIG)), self._passwords)

    async def check(self) -> None:
        """Raise ZnodeError for a znode that cannot be copied, unless that guard is off. Raises ZooKeeperError."""
        if self._differences.as_kafka(Difference.FAILED_COPY):
            return
        try:
            await check_copy(self.port, self._passwords)
        except ZnodeError as error:
            found = await get_data(self.port, error.path)
            is_skipped = found is not None and _is_skipped_by_kafka(error.path, found.data)
            problem = Difference.MALFORMED_ZNODE if is_skipped else Difference.FAILED_COPY
            self._differences.on_avoided(problem, f"the znode {error.path}")
            raise


def _is_skipped_by_kafka(path: str, data: bytes | None) -> bool:
    """Kafka takes a config, an ACL, a token or a partition's state for missing if its znode is not JSON."""
    if not data or not path.startswith(_SKIPPED_BELOW) or paths.parent(path) == paths.BROKER_TOPICS:
        return False
    try:
        documents.decode_json(data, msgspec.json.decode)
    except documents.DocumentError:
        return True
    return False


def _without(port: ZooKeeperPort, is_hidden: Callable[[str, bytes | None], bool]) -> ZooKeeperPort:
    """Return a port whose reads do not find the znodes that `is_hidden` selects by their path and data."""

    class FilteredPort:
        def __getattr__(self, name: str) -> object:
            return getattr(port, name)

        async def read_many(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
            missing = ReadError(ZkCode.NO_NODE)
            return [
                missing if isinstance(result, DataResult) and is_hidden(request.path, result.data) else result
                for request, result in zip(requests, await port.read_many(requests), strict=True)
            ]

    return cast("ZooKeeperPort", FilteredPort())
