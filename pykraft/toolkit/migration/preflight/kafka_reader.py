"""Finds the znodes that pykraft's controller can copy and Apache Kafka's cannot. Pure.

Kafka's controller reads them only after it has claimed ZooKeeper, so the cluster is then without a controller. Source:
ZkMigrationClient.scala, ZkConfigMigrationClient.scala, ZkData.scala, DelegationTokenManagerZk.scala (Kafka 3.9).
"""

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from pykraft.common.java.encodings import url_decode
from pykraft.common.java.numbers import is_integer
from pykraft.zookeeper import paths
from pykraft.zookeeper.dump import TreeDump
from pykraft.zookeeper.znodes import INT32_MAX, ZnodeError, first_json_value

_AS_KAFKA: Final = "write the znode as Kafka does, or restore it from a ZooKeeper backup"


def kafka_failures(tree: TreeDump, values: Mapping[str, Any]) -> Iterator[ZnodeError]:
    """Yield an error for each znode that Kafka's controller would fail to copy. `values` are the decoded znodes."""
    for path, node in tree.items():
        if (found := _problem(path, node.data, values.get(path))) is not None:
            yield ZnodeError(path, f"{found[0]}, on which Apache Kafka's controller fails during the copy", found[1])


def _problem(path: str, data: bytes | None, value: Any) -> tuple[str, str] | None:
    """Return what is wrong with a znode, and the remedy."""
    match path.split("/")[1:]:
        case ["config", "brokers", name] if name != paths.DEFAULT_ENTITY and not is_integer(name, 32):
            return "has a name that is no broker id", "delete the znode: brokers fail on it too, at their next start"
        case ["brokers", "ids", name] if not is_integer(name, 32):
            return "has a name that is no broker id", "delete the znode"
        case ["config", "users" | "clients" | "ips", name] | ["config", "users", _, "clients", name]:
            if _has_broken_escape(name):
                return "has a % in its name that begins no escape", "delete the znode, and set it with kafka-configs"
        case ["brokers", "topics", _, "partitions", _, "state"] if value is not None:
            if value.leader_recovery_state & 0xFF > 1 or abs(value.controller_epoch) > INT32_MAX:
                return "has an invalid leader_recovery_state or controller_epoch", _AS_KAFKA
        case ["latest_producer_id_block"] if value is not None:
            fields = _fields(data)
            ends = [fields["block_start"], fields["block_end"]]
            is_typed = type(fields["broker"]) is int and all(isinstance(e, str) and is_integer(e, 64) for e in ends)
            if not is_typed or value.block_end - value.block_start >= INT32_MAX:
                return "has no number as broker, or no block between two strings of digits", _AS_KAFKA
        case ["delegation_token", "tokens", _] if value is not None:
            fields = _fields(data)
            requester = [fields.get("tokenRequester")] if fields["version"] >= 3 else []
            if any(
                name is None or _has_broken_escape(name) for name in (fields["owner"], *fields["renewers"], *requester)
            ):
                return (
                    "lacks a principal, or has one with a % that begins no escape",
                    "delete it; its owner needs a new token",
                )
    return None


def _fields(data: bytes | None) -> Any:
    return json.loads(first_json_value(data or b"") or b"")


def _has_broken_escape(name: str) -> bool:
    try:
        url_decode(name)
    except ValueError:
        return True
    return False
