"""Reads the ZooKeeper metadata that a migration copies, either with pykraft's checks or as Kafka's controller does.

Source: KRaftMigrationDriver.areZkBrokersReadyForMigration (Kafka 3.9).
"""

from pykraft.client.zk_reader import Assigned, read_assigned
from pykraft.core.controller.migration_differences import Difference, DifferencePolicy
from pykraft.core.migration.entity_znodes import AmbiguousEntityError
from pykraft.core.migration.zk_contents import PasswordEncoder, UnsupportedSecretError
from pykraft.server.migration.jobs import check_copy
from pykraft.server.migration.skipped_znodes import is_skipped_by_kafka, without_znodes
from pykraft.zookeeper import paths
from pykraft.zookeeper.acl_znodes import UnknownAclError
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import ZooKeeperPort
from pykraft.zookeeper.znodes import ZnodeError


class CopySource:
    """Reads and checks the ZooKeeper metadata that a migration will copy.

    With `like_kafka`, the malformed znodes that Kafka would skip appear missing to the ZooKeeper client `self.port`.
    """

    def __init__(self, port: ZooKeeperPort, passwords: PasswordEncoder, differences: DifferencePolicy) -> None:
        skips_malformed = differences.as_kafka(Difference.MALFORMED_ZNODE)
        self.port = without_znodes(port, is_skipped_by_kafka) if skips_malformed else port
        self._passwords = passwords
        self._differences = differences

    async def assignments(self) -> Assigned:
        """Read all topics' replica assignments, without their configs. Raises ZooKeeperError, ZnodeError."""
        return await read_assigned(
            without_znodes(self.port, lambda path, _: path.startswith(paths.CONFIG)), self._passwords
        )

    async def check(self) -> None:
        """Do a dry run of the copy, unless imitating Kafka. Raises ZnodeError for a bad znode, and ZooKeeperError."""
        if self._differences.as_kafka(Difference.FAILED_COPY):
            return
        try:
            await check_copy(self.port, self._passwords)
        except ZnodeError as error:
            if (problem := await self._kafkas_problem(error)) is not None:
                self._differences.on_avoided(problem, f"the znode {error.path}")
            raise

    async def _kafkas_problem(self, error: ZnodeError) -> Difference | None:
        """Return the known problem, if any, that Kafka's controller would have with the znode that caused `error`."""
        if isinstance(error.__cause__, UnsupportedSecretError):
            return None
        if isinstance(error, AmbiguousEntityError):
            return Difference.AMBIGUOUS_ENTITY
        if isinstance(error, UnknownAclError):
            return Difference.MALFORMED_ZNODE
        found = await get_data(self.port, error.path)
        is_skipped = found is not None and is_skipped_by_kafka(error.path, found.data)
        return Difference.MALFORMED_ZNODE if is_skipped else Difference.FAILED_COPY
