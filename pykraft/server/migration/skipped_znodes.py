"""Makes znodes appear missing to readers, as kafka.zk.ZkData (Kafka 3.9) does for znodes with invalid JSON."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, cast

from pykraft.common import documents
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.port import DataResult, ReadError, ReadRequest, ReadResult, ZooKeeperPort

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
    has_object = isinstance(value, dict) and isinstance(value.get("config") or {}, dict)
    return path.startswith(paths.CONFIG) and not has_object


def without_znodes(port: ZooKeeperPort, is_hidden: Callable[[str, bytes | None], bool]) -> ZooKeeperPort:
    """Wrap a ZooKeeper client so that a znode's data reads as NO_NODE if `is_hidden(path, data)` is true."""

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
