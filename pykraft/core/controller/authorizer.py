"""Authorizes requests by the image's ACLs, as Kafka's StandardAuthorizer does.

Source: metadata/.../metadata/authorizer/StandardAuthorizerData.java, clients/.../acl/{AclOperation,AclPermissionType}
.java, clients/.../resource/{ResourceType,PatternType}.java (Kafka 3.9). Left out: the audit log.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from enum import IntEnum
from ipaddress import IPv6Address
from typing import Final

from pykraft.core.controller.address_ranges import is_in_range
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Acl
from pykraft.errors import PykraftError
from pykraft.protocol.uuids import Uuid


class PatternType(IntEnum):
    UNKNOWN = 0
    ANY = 1
    MATCH = 2
    LITERAL = 3
    PREFIXED = 4


class AclResourceType(IntEnum):
    UNKNOWN = 0
    ANY = 1
    TOPIC = 2
    GROUP = 3
    CLUSTER = 4
    TRANSACTIONAL_ID = 5
    DELEGATION_TOKEN = 6
    USER = 7


class AclOperation(IntEnum):
    UNKNOWN = 0
    ANY = 1
    ALL = 2
    READ = 3
    WRITE = 4
    CREATE = 5
    DELETE = 6
    ALTER = 7
    DESCRIBE = 8
    CLUSTER_ACTION = 9
    DESCRIBE_CONFIGS = 10
    ALTER_CONFIGS = 11
    IDEMPOTENT_WRITE = 12
    CREATE_TOKENS = 13
    DESCRIBE_TOKENS = 14
    TWO_PHASE_COMMIT = 15


class AclPermission(IntEnum):
    UNKNOWN = 0
    ANY = 1
    DENY = 2
    ALLOW = 3


CLUSTER_NAME: Final = "kafka-cluster"
"""The name of the only resource of type CLUSTER."""
WILDCARD: Final = "*"
"""The ACL host that matches every host, and the LITERAL resource name that matches every resource."""
EVERYONE: Final = "Everyone:pykraft"
"""A special entry for super.users that matches all principals, so that ACLs are stored but not enforced."""
NODE_PRINCIPAL: Final = "Node:pykraft"
"""The principal of the plaintext connections between a test's own nodes, which the fixtures make a super user.

No client can authenticate as this principal, because authentication only yields `User:` principals.
"""
WILDCARD_PRINCIPAL: Final = "User:*"

IMPLIED_BY: Final[Mapping[AclOperation, frozenset[int]]] = {
    AclOperation.DESCRIBE: frozenset(
        {
            AclOperation.READ,
            AclOperation.WRITE,
            AclOperation.DELETE,
            AclOperation.ALTER,
        }
    ),
    AclOperation.DESCRIBE_CONFIGS: frozenset({AclOperation.ALTER_CONFIGS}),
}
"""Maps an ACL operation to the operations whose ALLOW implies it. A DENY implies nothing."""

type Authorize = Callable[[AclOperation, AclResourceType, str], bool]
"""Whether the sender of the request may do the operation on the resource of that type and name."""


def allow_all(operation: AclOperation, resource_type: AclResourceType, name: str) -> bool:
    """Allow every operation. This is the `Authorize` function for callers that need no permission check."""
    return True


_OPERATION_NAMES: Final = {
    AclResourceType.CLUSTER: "CREATE ALTER DESCRIBE CLUSTER_ACTION DESCRIBE_CONFIGS ALTER_CONFIGS IDEMPOTENT_WRITE",
    AclResourceType.TOPIC: "READ WRITE CREATE DELETE ALTER DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS",
    AclResourceType.GROUP: "READ DELETE DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS",
}
OPERATIONS: Final = {kind: [AclOperation[name] for name in names.split()] for kind, names in _OPERATION_NAMES.items()}
"""The operations that ACLs can allow on each type of resource."""


def authorized_operations(authorize: Authorize, resource_type: AclResourceType, name: str) -> int:
    """Return the operations that the requester may do on a resource, as a bit field of their codes."""
    return sum(1 << operation for operation in OPERATIONS[resource_type] if authorize(operation, resource_type, name))


class AuthorizerNotReadyError(PykraftError):
    """The ACLs are not loaded yet, and the principal is no super user (AuthorizerNotReadyException)."""


class Authorizer:
    """Authorizes requests against the committed ACLs, by the rules of Kafka's StandardAuthorizer.

    A super user may do anything. Any other user needs a matching ALLOW ACL and no matching DENY ACL. For a resource
    without ACLs, allow.everyone.if.no.acl.found decides. Without authorizer.class.name, everything is permitted.

    With `is_loading`, only super users can be authorized until `complete_initial_load`. A controller that starts does
    not know which of its records are committed, so a resource that seems to have no ACL may have one.
    """

    def __init__(self, config: ControllerConfig, *, is_loading: bool = False) -> None:
        self._is_loading = is_loading
        self._is_enforcing = bool(config.authorizer_class_name) and EVERYONE not in config.super_users
        self._has_cidr_acls = config.release.has_cidr_acls
        self._super_users = frozenset(config.super_users)
        self._allows_without_acls = config.allow_everyone_if_no_acl_found
        self._acls: dict[tuple[int, int, str], dict[Uuid, Acl]] = {}
        self._prefix_lengths: dict[int, Counter[int]] = {}

    def load(self, image: MetadataImage) -> None:
        """Replace the authorizer's ACLs with those of an image."""
        self._acls, self._prefix_lengths = {}, {}
        for acl_id, acl in image.acls.items():
            self._add(acl_id, acl)

    def update(self, image: MetadataImage, delta: MetadataDelta) -> None:
        """Apply the ACL changes of a committed metadata delta."""
        for acl_id, before in delta.acls.items():
            if before is not None:
                self._remove(acl_id, before)
            now = image.acls.get(acl_id)
            if now is not None:
                self._add(acl_id, now)

    def complete_initial_load(self) -> None:
        """Note that the ACLs are those of the committed log."""
        self._is_loading = False

    def authorize(
        self, principal: str, host: str, operation: AclOperation, resource_type: AclResourceType, name: str
    ) -> bool:
        """Whether `principal` (`Type:name`) may do this to a resource from the address `host`.

        Raises AuthorizerNotReadyError.
        """
        if not self._is_enforcing or principal in self._super_users:
            return True
        if self._is_loading:
            raise AuthorizerNotReadyError(
                f"{principal!r} is not in super.users, and this controller serves only super users until a leader has"
                " given it the ACLs"
            )
        acls = list(self._on(resource_type, name))
        if not acls:
            return self._allows_without_acls
        host = host_text(host)
        permissions = {
            acl.permission_type
            for acl in acls
            if acl.principal in (principal, WILDCARD_PRINCIPAL)
            and (acl.host in (host, WILDCARD) or (self._has_cidr_acls and _is_in_range(host, acl)))
            and _covers(acl, operation)
        }
        return permissions == {AclPermission.ALLOW}

    def _on(self, resource_type: int, name: str) -> Iterator[Acl]:
        """Yield the ACLs whose literal, wildcard or prefixed pattern matches a resource."""
        keys = [(resource_type, int(PatternType.LITERAL), each) for each in {name, WILDCARD}]
        keys += [
            (resource_type, int(PatternType.PREFIXED), name[:length])
            for length in self._prefix_lengths.get(resource_type, ())
            if length <= len(name)
        ]
        for key in keys:
            yield from self._acls.get(key, {}).values()

    def _add(self, acl_id: Uuid, acl: Acl) -> None:
        key = (acl.resource_type, acl.pattern_type, acl.resource_name)
        entries = self._acls.get(key)
        if entries is None:
            entries = self._acls[key] = {}
            if acl.pattern_type == PatternType.PREFIXED:
                lengths = self._prefix_lengths.setdefault(acl.resource_type, Counter())
                lengths[len(acl.resource_name)] += 1
        entries[acl_id] = acl

    def _remove(self, acl_id: Uuid, acl: Acl) -> None:
        key = (acl.resource_type, acl.pattern_type, acl.resource_name)
        entries = self._acls[key]
        del entries[acl_id]
        if entries:
            return
        del self._acls[key]
        if acl.pattern_type == PatternType.PREFIXED:
            lengths = self._prefix_lengths[acl.resource_type]
            lengths[len(acl.resource_name)] -= 1
            if not lengths[len(acl.resource_name)]:
                del lengths[len(acl.resource_name)]


def _is_in_range(host: str, acl: Acl) -> bool:
    """Whether a host is in an ACL's range of addresses.

    Kafka can read a range that names a network interface only on a machine that has it. Such a DENY is enforced here,
    and such an ALLOW is not.
    """
    return is_in_range(host, acl.host, any_interface=acl.permission_type == AclPermission.DENY)


def _covers(acl: Acl, operation: AclOperation) -> bool:
    if acl.operation in (operation, AclOperation.ALL):
        return True
    return acl.permission_type == AclPermission.ALLOW and acl.operation in IMPLIED_BY.get(operation, ())


def host_text(host: str) -> str:
    """Format an IP address as Java does, for comparison with ACLs: IPv6 with eight groups, and IPv4-mapped as IPv4."""
    if ":" not in host:
        return host
    text, scope_separator, scope = host.partition("%")
    address = IPv6Address(text)
    if address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    groups = (address.packed[at : at + 2] for at in range(0, 16, 2))
    return ":".join(f"{int.from_bytes(group, 'big'):x}" for group in groups) + scope_separator + scope
