"""The operations on config znodes, each with the notification that makes the brokers read the znode again."""

from collections.abc import Mapping

from pykraft.core.migration.operations import ZkOperation, ZkOperationType
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, SetData


def config_change(path: str) -> Op:
    """Return the operation that creates a change notification for the config znode at `path`."""
    data = znodes.encode_config_change(paths.config_entity_path(path))
    return Create(paths.CONFIG_CHANGE_PREFIX, data, sequential=True)


def delete_config(type_: ZkOperationType, path: str) -> ZkOperation:
    return ZkOperation(type_, paths.config_entity_path(path), (Delete(path, ANY_VERSION), config_change(path)))


def set_config(type_: ZkOperationType, path: str, configs: Mapping[str, str]) -> ZkOperation:
    write = SetData(path, znodes.encode_config(configs), ANY_VERSION)
    return ZkOperation(type_, paths.config_entity_path(path), (write, config_change(path)))
