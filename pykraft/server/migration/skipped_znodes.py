"""Makes znodes appear missing to readers: those that kafka.zk.ZkData (Kafka 3.9) skips, or that may not be read."""

from collections.abc import Callable, Sequence
from typing import Final, cast

from pykraft.common import documents
from pykraft.core.migration.rejected_entities import RejectedEntities, entity_at
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import RequestFailedError, ZkCode
from pykraft.zookeeper.port import DataResult, GetData, ReadError, ReadRequest, ReadResult, ZooKeeperPort

_SKIPPED_BELOW: Final = (
    paths.CONFIG,
    paths.ACLS_LITERAL,
    paths.ACLS_PREFIXED,
    paths.DELEGATION_TOKENS,
    paths.BROKER_TOPICS,
)


def is_skipped_by_kafka(path: str, data: bytes | None) -> bool:
    """Return whether Kafka treats a znode as missing: a config, ACL, token or partition state that is not JSON.

    It does the same with a config that is not a JSON object.
    """
    if not data or not path.startswith(_SKIPPED_BELOW) or paths.parent(path) == paths.BROKER_TOPICS:
        return False
    try:
        value: object = documents.decode_json(znodes.first_json_value(data) or b"")
    except documents.DocumentError:
        return True
    has_object = isinstance(value, dict) and isinstance(value.get("config"), dict | None)
    return path.startswith(paths.CONFIG) and not has_object


def without_znodes(port: ZooKeeperPort, is_hidden: Callable[[str, bytes | None], bool]) -> ZooKeeperPort:
    """Wrap a ZooKeeper client so that a znode's data reads as NO_NODE if `is_hidden(path, data)` is true."""
    return _filtered(port, lambda request, found: isinstance(found, DataResult) and is_hidden(request.path, found.data))


def without_closed_znodes(port: ZooKeeperPort, rejected: RejectedEntities | None) -> ZooKeeperPort:
    """Wrap a ZooKeeper client so that data which it may not read is NO_NODE, and the entity is added to `rejected`.

    Without `rejected`, the client is returned as it is.
    """
    if rejected is None:
        return port

    def reject_if_closed(request: ReadRequest, result: ReadResult) -> bool:
        is_closed = isinstance(result, ReadError) and result.code is ZkCode.NO_AUTH and isinstance(request, GetData)
        if is_closed:
            rejected.add(entity_at(request.path), RequestFailedError(ZkCode.NO_AUTH, "reading", request.path))
        return is_closed

    return _filtered(port, reject_if_closed)


def _filtered(port: ZooKeeperPort, is_hidden: Callable[[ReadRequest, ReadResult], bool]) -> ZooKeeperPort:
    class FilteredPort:
        def __getattr__(self, name: str) -> object:
            return getattr(port, name)

        async def read_many(self, requests: Sequence[ReadRequest]) -> list[ReadResult]:
            missing = ReadError(ZkCode.NO_NODE)
            return [
                missing if is_hidden(request, result) else result
                for request, result in zip(requests, await port.read_many(requests), strict=True)
            ]

    return cast("ZooKeeperPort", FilteredPort())
