"""What an admin request under ZooKeeper's controller can read and write. Source: AdminZkClient, KafkaZkClient."""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from pykraft.broker.metadata.zk_metadata import ZkMetadata
from pykraft.config.values import ConfigValueError
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.mutation_quotas import MutationQuota
from pykraft.core.controller.result import OperationContext
from pykraft.core.migration.operations import paths_to_check, repair
from pykraft.protocol.errors import ErrorCode
from pykraft.testing.migration.admin_requests.znode_image import ZnodeImage, stored_config
from pykraft.testing.migration.zookeeper_controller import ZooKeeperController
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.port import ANY_VERSION, Create, Op, SetData, failed_index


@dataclass(frozen=True, slots=True)
class AdminContext:
    """One request at one broker, while ZooKeeper's lock is held. The methods raise ApiError.

    `operation` has the broker's image and settings, for the rules that both modes share. `metadata` is what the
    controller has told the broker, and `announced` what change notifications have.
    """

    tree: Tree
    operation: OperationContext
    metadata: ZkMetadata
    announced: ZnodeImage
    version: int
    quota: MutationQuota
    unresolvable_hosts: frozenset[str]
    working_controller: ZooKeeperController | None

    @property
    def controller(self) -> ZooKeeperController:
        if self.working_controller is None:
            reason = f"No controller works: {paths.CONTROLLER} or {paths.CONTROLLER_EPOCH} is missing or damaged."
            raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, reason)
        return self.working_controller

    def data(self, path: str) -> bytes | None:
        node = self.tree.nodes.get(path)
        return None if node is None else node.data

    def config(self, path: str) -> dict[str, str]:
        """Return the config in an entity's znode."""
        try:
            return stored_config(path, self.data(path))
        except znodes.ZnodeError as error:
            raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, str(error)) from error

    def check_topic_config(self, config: Mapping[str, str]) -> None:
        """Validate all of a topic's config. KRaft mode overlooks the invalid entries that stay as they are."""
        try:
            self.operation.topic_config_rules.check(config, {})
        except ConfigValueError as error:
            raise ApiError(ErrorCode.INVALID_CONFIG, str(error)) from error

    def write_config(self, path: str, config: Mapping[str, str]) -> None:
        """Write an entity's config, without a notification."""
        if self.operation.config.release.checks_controller_before_config_writes and not self._has_own_controller():
            raise ApiError(
                ErrorCode.STALE_CONTROLLER_EPOCH, "A broker writes configs only under ZooKeeper's controller."
            )
        self.write([SetData(path, znodes.encode_config(config), ANY_VERSION)])

    def notify(self, path: str) -> None:
        """Tell the brokers to read an entity's config."""
        notification = znodes.encode_config_change(paths.config_entity_path(path))
        self.write([Create(paths.CONFIG_CHANGE_PREFIX, notification, sequential=True)])

    def write(self, ops: Sequence[Op]) -> None:
        """Write znodes, whether or not they and their parents exist."""
        if ops := repair(ops, [path for path in paths_to_check(ops) if path in self.tree.nodes]):
            results = self.tree.multi(ops, 0, ())
            if (index := failed_index(results)) is not None:
                reason = f"ZooKeeper rejects the write of {ops[index].path} with {results[index].code.name}."
                raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, reason)

    def _has_own_controller(self) -> bool:
        with suppress(znodes.ZnodeError):
            return (znodes.decode_controller(self.data(paths.CONTROLLER)).kraft_controller_epoch or 0) <= 0
        return False


def outcome[*Ts](change: Callable[[*Ts], object], *arguments: *Ts) -> tuple[ErrorCode, str | None]:
    """Make the change for one entry of a request, and return its error code and message."""
    try:
        change(*arguments)
    except ApiError as error:
        return error.code, error.message
    return ErrorCode.NONE, None
