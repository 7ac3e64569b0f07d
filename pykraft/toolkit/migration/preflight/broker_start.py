"""Finds the configs in ZooKeeper with which a ZooKeeper-mode broker does not start. Pure.

A running broker only logs such a value, so it is first noticed at the first restart of a migration. A starting broker
parses every znode below /config/topics, whether the topic exists or not, and the quotas of each kind of entity.
Sources: core kafka.server.ZkConfigManager.startup, ConfigHandler.scala, kafka.zk.ConfigEntityZNode (Kafka 3.9).
"""

import json
import shlex
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from pykraft.common.java.numbers import is_integer
from pykraft.common.wording import some
from pykraft.core.migration.client_entities import INTEGER_QUOTA_BITS
from pykraft.core.migration.rollback_losses import unreadable_topic_keys
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker
from pykraft.zookeeper import paths
from pykraft.zookeeper.dump import TreeDump
from pykraft.zookeeper.znodes import first_json_value

NAMED_ZNODES_MAX: Final = 50
"""The maximum number of znodes that get a finding each. The others share one."""
_IP_QUOTA: Final = "connection_creation_rate"
_SHELL: Final = "zookeeper-shell CONNECT"


def broker_start_failures(
    tree: TreeDump, refused: Collection[str], brokers: Collection[int], reported: Collection[str]
) -> Iterator[Finding]:
    """Yield a blocker for each config znode on which one of `brokers` would exit at its start.

    The `refused` znodes could not be read, and the `reported` ones have a blocker already.
    """
    found = [
        (path, keys)
        for path, node in tree.items()
        if path.startswith(f"{paths.CONFIG}/") and path not in reported
        if (keys := unreadable_keys(path, node.data, brokers))
    ]
    for path, keys in found[:NAMED_ZNODES_MAX]:
        problem = (
            f"has an invalid value for {some(keys)}, so no broker would start again in ZooKeeper or migration mode"
        )
        yield blocker(Code.UNREADABLE_CONFIG, path, problem, _remedy(path, tree, refused))
    if more := [path for path, _ in found[NAMED_ZNODES_MAX:]]:
        remedy = "correct the znodes above and run the preflight again"
        yield blocker(Code.UNREADABLE_CONFIG, more, "has an invalid value too", remedy)


def _config(data: bytes | None) -> Mapping[str, object]:
    """Return the config in a znode as a broker reads it: the config is empty unless the JSON has such an object."""
    try:
        content = json.loads(first_json_value(data or b"") or b"")
    except ValueError, RecursionError:
        return {}
    config = content.get("config") if isinstance(content, dict) else None
    return config if isinstance(config, dict) else {}


def unreadable_keys(path: str, data: bytes | None, brokers: Collection[int]) -> list[str]:
    """Return the keys in a topic's or a quota's znode whose values one of `brokers` cannot parse at its start."""
    config = _config(data)
    texts = {key: value for key, value in config.items() if isinstance(value, str)}
    match path.split("/")[2:]:
        case ["topics", _]:
            keys = unreadable_topic_keys(texts, brokers)
        case ["ips", _]:
            keys = _unreadable_quotas(texts, [_IP_QUOTA])
        case ["users" | "clients", _] | ["users", _, "clients", _]:
            keys = _unreadable_quotas(texts, INTEGER_QUOTA_BITS.keys() - {_IP_QUOTA})
        case _:
            return []
    return sorted({*keys, *(config.keys() - texts.keys())})  # Each value must be a JSON string.


def _unreadable_quotas(config: Mapping[str, str], keys: Collection[str]) -> list[str]:
    return [key for key in keys if key in config and not is_integer(config[key], INTEGER_QUOTA_BITS[key])]


def _remedy(path: str, tree: TreeDump, refused: Collection[str]) -> str:
    """Return the advice for a znode. It never drops a key of an existing topic, whose default might delete messages."""
    name, quoted = path.rpartition("/")[2], shlex.quote(path)
    is_topic = paths.parent(path) == paths.CONFIG_TOPICS
    may_exist = paths.topic(name) in tree or any(f"{paths.topic(name)}/".startswith(f"{each}/") for each in refused)
    if is_topic and not may_exist:
        return f"the topic does not exist, so delete the znode: `{_SHELL} deleteall {quoted}`"
    return (
        f"print the znode with `{_SHELL} get {quoted}`, correct the value, and write the JSON back with"
        f" `{_SHELL} set {quoted} 'JSON'`. Each value must be a string"
        + (". kafka-configs fails on a topic with such a value" if is_topic else ", and these quotas whole numbers")
    )
