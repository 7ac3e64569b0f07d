"""Derives a controller's principal at a ZooKeeper-mode broker, and checks that it is allowed ClusterAction. Pure.

Source: DefaultKafkaPrincipalBuilder.java, AclAuthorizer.scala (Kafka 3.9).
"""

from collections.abc import Sequence
from typing import Final

from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.values import is_enabled
from pykraft.security import principals
from pykraft.security.kerberos_rules import LOCAL_RULES_KEY, short_name
from pykraft.security.settings import HandshakeError, SecurityError
from pykraft.toolkit.migration.settings.logins import Connection, super_users
from pykraft.toolkit.migration.settings.setting_readers import (
    ACL_AUTHORIZER,
    ALLOW_EVERYONE,
    AUTHORIZER,
    PRINCIPAL_BUILDER,
    plugin_keys,
)
from pykraft.zookeeper import paths
from pykraft.zookeeper.acl_znodes import AclEntry, Operation, PermissionType

_CLUSTER_NAME: Final = "kafka-cluster"
_ANY: Final = "*"


def is_cluster_resource(path: str) -> bool:
    """Whether the ACLs in a znode apply to the cluster."""
    parent, _, name = path.rpartition("/")
    if parent == f"{paths.ACLS_PREFIXED}/Cluster":
        return _CLUSTER_NAME.startswith(name)
    return parent == f"{paths.ACLS_LITERAL}/Cluster" and name in (_CLUSTER_NAME, _ANY)


def principal_at(broker: Connection, node: Connection, certificate: bytes | None = None) -> str | None:
    """Return the principal as which `broker` authenticates `node`, or None if that cannot be determined.

    `certificate` is the node's client certificate. Raises ConfigError.
    """
    config = broker.config
    if config.key_for(PRINCIPAL_BUILDER, broker.listener) in plugin_keys(config):
        return None
    if node.mechanism == "GSSAPI":
        # The default realm is in the broker's krb5.conf. The rule DEFAULT serves the broker only if that is its own.
        realm = _kerberos_principal(broker).partition("@")[2]
        rules = config.names(config.key_for(LOCAL_RULES_KEY, broker.listener), "DEFAULT")
        name = short_name(_kerberos_principal(node), rules, realm) if realm else None
        return None if name is None else f"User:{name}"
    principal = broker.principal_of(node)
    if principal is not None or broker.protocol.has_sasl or certificate is None:
        return principal
    text = config.get(config.key_for(principals.RULES_KEY, broker.listener), "DEFAULT")
    try:
        return principals.principal_of(certificate, principals.principal_rules(text))
    except HandshakeError, ImportError, SecurityError, ValueError:
        return None


def _kerberos_principal(connection: Connection) -> str:
    return "" if connection.login is None else connection.login.options.get("principal", "")


def has_cluster_action(broker: Connection, principal: str | None, acls: Sequence[AclEntry] | None) -> bool | None:
    """Whether a broker accepts a controller's requests from a principal; None if that cannot be told.

    `principal` is None if it is unknown, and the cluster's `acls` if they were not read. Raises ConfigError.
    """
    config = broker.config
    if not config.is_set(AUTHORIZER) or principal in super_users(config):
        return True
    is_own = principal is not None and principal == principal_at(broker, broker)
    if acls is None or not _applies_acls_of_the_cluster(config):
        return True if is_own else None
    if not acls and is_enabled(config.get(ALLOW_EVERYONE, "")):
        return True
    if principal is None:
        return None
    hosts: dict[PermissionType, set[str]] = {permission: set() for permission in PermissionType}
    for acl in acls:
        if acl.principal in (principal, f"User:{_ANY}") and acl.operation in (Operation.ALL, Operation.CLUSTER_ACTION):
            hosts[acl.permission_type].add(acl.host)
    if _ANY in hosts[PermissionType.DENY] or not hosts[PermissionType.ALLOW]:
        return is_own  # Brokers that run accept each other, whatever the copies of their files say.
    depends_on_address = hosts[PermissionType.DENY] or _ANY not in hosts[PermissionType.ALLOW]
    return None if depends_on_address else True


def _applies_acls_of_the_cluster(broker: KafkaConfig) -> bool:
    return broker[AUTHORIZER] == ACL_AUTHORIZER and not broker.is_set("authorizer.zookeeper.url")
