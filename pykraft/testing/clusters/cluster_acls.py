"""Chooses the ACLs with which a test cluster with an authorizer begins. Pure.

The authorizer denies whatever no ACL allows, as in Kafka. These ACLs let the brokers work and the test's user manage
ACLs. They allow no client to read, write or create a topic of its own.
"""

from collections.abc import Collection
from typing import Final

from pykraft.core.controller.authorizer import (
    CLUSTER_NAME,
    WILDCARD,
    AclOperation,
    AclPermission,
    AclResourceType,
    PatternType,
)
from pykraft.protocol.messages.create_acls_request import AclCreation
from pykraft.security.settings import ANONYMOUS

_CLUSTER: Final = AclResourceType.CLUSTER, CLUSTER_NAME
_INTERNAL_TOPICS: Final = ("__consumer_offsets", "__transaction_state")


def initial_acls(user: str | None, super_users: Collection[str], *, are_brokers_anonymous: bool) -> list[AclCreation]:
    """Return the ACLs for the brokers and for the principal `user`, if the cluster knows the test's login."""
    wanted = [] if user is None else [(user, *_CLUSTER, AclOperation.ALTER)]
    if are_brokers_anonymous:
        wanted.append((ANONYMOUS, *_CLUSTER, AclOperation.CLUSTER_ACTION))
        wanted += ((ANONYMOUS, AclResourceType.TOPIC, name, AclOperation.CREATE) for name in _INTERNAL_TOPICS)
    return [
        AclCreation(resource_type, name, PatternType.LITERAL, principal, WILDCARD, operation, AclPermission.ALLOW)
        for principal, resource_type, name, operation in wanted
        if principal not in super_users
    ]
