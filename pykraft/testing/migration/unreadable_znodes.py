"""Finds the config and ACL znodes on which a ZooKeeper-mode broker fails, when it starts or creates a replica.

Sources: core kafka.server.ZkConfigManager.startup, ConfigHandler.scala, kafka.log.LogManager.fetchLogConfig,
kafka.security.authorizer.AclAuthorizer.loadAllAcls (Kafka 3.4 to 3.9).
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final

from pykraft.broker.state import SimulatedBrokerError
from pykraft.common.java.numbers import is_integer
from pykraft.common.java.text import trim
from pykraft.common.wording import some
from pykraft.core.controller.configs.broker_definitions import REPLICATION_QUOTAS
from pykraft.core.controller.configs.topic_definitions import topic_configs
from pykraft.core.controller.releases import Release
from pykraft.core.migration.client_entities import (
    DOUBLE_QUOTAS,
    SCRAM_CODES,
    needs_lookup,
    quota_value,
    scram_credential,
)
from pykraft.core.migration.rollback_losses import unreadable_topic_keys
from pykraft.server.host_lookup import look_up
from pykraft.testing.migration.admin_requests.znode_image import stored_config
from pykraft.toolkit.migration.preflight.broker_start import unreadable_keys
from pykraft.zookeeper import acl_znodes, paths
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.znodes import ZnodeError, first_json_value

PARSES_ALL_TOPICS_SINCE: Final = Release(3, 6)
"""An earlier broker parses a topic's whole config only if it has a replica of the topic."""
_PARSED_WITHOUT_REPLICA: Final = (".throttled.replicas", "message.format.version")
_ACL_PARENTS: Final = frozenset(
    paths.acl_resource_type(pattern, kind) for pattern in paths.PatternType for kind in acl_znodes.RESOURCE_TYPES
)


class UnreadableZnodes:
    """Reads ZooKeeper as strictly as one broker does."""

    def __init__(self, zookeeper: FakeZooKeeper, broker_id: int, release: Release) -> None:
        self._zookeeper, self._broker_id, self._release = zookeeper, broker_id, release

    def check_start(self, topics: Collection[str], *, has_authorizer: bool) -> None:
        """Raise SimulatedBrokerError if the broker, which has replicas of `topics`, would exit at its start."""
        with self._zookeeper.lock:
            stored = [(path, node.data) for path, node in self._zookeeper.tree.nodes.items()]
        try:
            for path, data in stored:
                if path.startswith(f"{paths.CONFIG}/"):
                    self._read_config(path, data, topics)
                elif has_authorizer and path.rpartition("/")[0] in _ACL_PARENTS:
                    _read_acls(path, data)
        except ZnodeError as error:
            raise SimulatedBrokerError(f"a ZooKeeper-mode broker exits at its start: {error}") from None

    def allows_log(self, topic: str) -> bool:
        """Return whether the broker can parse a topic's config, without which it creates no log."""
        path = paths.topic_config(topic)
        node = self._zookeeper.tree.nodes.get(path)
        try:
            config = stored_config(path, node.data if node else None)
        except ZnodeError:
            return False
        return topic_configs(self._release).keys().isdisjoint(unreadable_topic_keys(config, ()))

    def _read_config(self, path: str, data: bytes | None, topics: Collection[str]) -> None:
        keys = unreadable_keys(path, data, [self._broker_id])
        match path.split("/")[2:]:
            case ["topics", name] if keys:
                stored_config(path, data)  # Every release needs strings.
                parses_all = self._release >= PARSES_ALL_TOPICS_SINCE or name in topics
                known = topic_configs(self._release)
                keys = [key for key in keys if key in known and (parses_all or key.endswith(_PARSED_WITHOUT_REPLICA))]
            case ["users" | "clients", _] | ["users", _, "clients", _]:
                config = stored_config(path, data)
                for key in DOUBLE_QUOTAS & config.keys():
                    quota_value(path, key, config[key])
                if paths.parent(path) == paths.CONFIG_USERS and path != paths.user_config(None):
                    for key in SCRAM_CODES.keys() & config.keys():  # Also a broker without SASL reads them.
                        scram_credential(path, config[key])
            case ["ips", name] if needs_lookup(path):
                try:
                    look_up(name)  # Kafka does not unescape the name.
                except OSError, ValueError:
                    raise ZnodeError(path, "is named after a host that does not resolve", "delete it") from None
            case ["brokers", name]:
                keys = self._unreadable_broker_keys(path, name, stored_config(path, data))
        if keys:
            raise ZnodeError(path, f"has an invalid value for {some(keys)}", "correct the znode")

    def _unreadable_broker_keys(self, path: str, name: str, config: Mapping[str, str]) -> list[str]:
        if name != paths.DEFAULT_ENTITY and not is_integer(trim(name), 32):
            raise ZnodeError(path, "is not named after a broker id", "delete it")
        if name not in (paths.DEFAULT_ENTITY, str(self._broker_id)):
            return []
        # A broker drops the entries that are invalid even when trimmed, but then parses these without trimming them.
        rates = {key: text for key, text in config.items() if key in REPLICATION_QUOTAS}
        return [key for key, text in rates.items() if is_integer(trim(text), 64) and not is_integer(text, 64)]


def _read_acls(path: str, data: bytes | None) -> None:
    """Raise ZnodeError where Kafka throws. It accepts unknown operations, and takes what is no JSON for no ACLs."""
    if first_json_value(data or b"") is not None:
        with suppress(acl_znodes.UnknownAclError):
            acl_znodes.decode_acl_entries(path, data)
