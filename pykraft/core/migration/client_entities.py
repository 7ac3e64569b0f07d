"""Converts quotas and SCRAM credentials between the image's entities and config znodes.

A user's znode holds the user's quotas and SCRAM credentials together; the default entity is the path element
`<default>` in ZooKeeper and the name None in the image.
Sources: core kafka.zk.migration.ZkConfigMigrationClient, server-common QuotaConfigs, clients ScramCredentialUtils.
"""

import base64
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

from pykraft.common.java.addresses import AddressLiteral, parse_address
from pykraft.common.java.encodings import decode_base64
from pykraft.common.java.numbers import java_double, parse_double, parse_integer, to_integer
from pykraft.common.java.text import split
from pykraft.common.java.znode_paths import is_znode_name
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import QuotaEntity, ScramCredential, ScramKey
from pykraft.zookeeper import paths
from pykraft.zookeeper.znodes import ZnodeError

USER: Final = "user"
CLIENT_ID: Final = "client-id"
IP: Final = "ip"

SCRAM_MECHANISMS: Final = {1: "SCRAM-SHA-256", 2: "SCRAM-SHA-512"}
SCRAM_CODES: Final = {name: code for code, name in SCRAM_MECHANISMS.items()}

INTEGER_QUOTA_BITS: Final = {"producer_byte_rate": 64, "consumer_byte_rate": 64, "connection_creation_rate": 32}
"""The width in bits of each quota that ZooKeeper stores as an integer (Kafka's types LONG and INT)."""
DOUBLE_QUOTAS: Final = frozenset({"request_percentage", "controller_mutation_rate"})

INTEGER_TOLERANCE: Final = 1e-6

_CREDENTIAL_PARTS: Final = frozenset({"salt", "stored_key", "server_key", "iterations"})


def entity_path(entity: QuotaEntity) -> str | None:
    """Return the znode path that Kafka's tools use for a quota entity, or None if ZooKeeper cannot store it.

    ZooKeeper cannot store an empty name, an IP combined with a user, or an IP that a broker cannot parse.
    """
    parts = dict(entity)
    if "" in parts.values():
        return None
    kinds = frozenset(parts)
    if kinds == {USER}:
        return paths.user_config(parts[USER])
    if kinds == {USER, CLIENT_ID}:
        return paths.user_client_config(parts[USER], parts[CLIENT_ID])
    if kinds == {CLIENT_ID}:
        return paths.client_config(parts[CLIENT_ID])
    if kinds == {IP} and _has_znode(parts[IP]):
        return paths.ip_config(parts[IP])
    return None


def _has_znode(ip: str | None) -> bool:
    if ip is None:
        return True
    try:
        parse_address(ip)
    except ValueError:
        return False
    return is_znode_name(ip) and _ip_name(ip) == ip


def _ip_name(element: str) -> str | None:
    """Decode the name of a znode in /config/ips. An IP literal is not unescaped, because its `%` starts the scope."""
    return element if address_at(paths.ip_config(element)) is not None else paths.entity_name(element)


def address_at(path: str) -> AddressLiteral | None:
    """Return the address that a znode in /config/ips is named after; None for a host name and any other znode."""
    parent, _, element = path.rpartition("/")
    with suppress(ValueError):
        return parse_address(element) if parent == paths.CONFIG_IPS else None
    return None


def needs_lookup(path: str) -> bool:
    """Return whether an IP quota's znode names a host or network interface, which a starting broker must resolve."""
    if paths.parent(path) != paths.CONFIG_IPS or path == paths.ip_config(None):
        return False
    literal = address_at(path)
    return literal is None or literal.interface is not None


def shares_address(image: MetadataImage, path: str) -> bool:
    """Return whether the znode's IP address also has a quota in another notation, such as
    `0:0:0:0:0:0:0:1` for `::1`.
    """
    if (literal := address_at(path)) is None:
        return False
    others = (paths.ip_config(name) for entity in image.client_quotas for kind, name in entity if kind == IP)
    return any(
        other != path and (found := address_at(other)) is not None and found.address == literal.address
        for other in others
    )


def with_escaped_address(path: str) -> str:
    """Return a config path with its IP address percent-encoded, as Kafka's controller writes it."""
    parent, _, element = path.rpartition("/")
    name = _ip_name(element) if parent == paths.CONFIG_IPS else None
    return path if name is None else f"{parent}/{paths.sanitize(name)}"


def has_lost_last_quota(image: MetadataImage, entity: QuotaEntity) -> bool:
    """Return whether a quota entity has no quotas left in the image. False for a user without a client id."""
    return [kind for kind, _ in entity] != [USER] and not image.client_quotas.get(entity)


def path_entity(path: str) -> list[tuple[str, str | None]]:
    """The (type, name) pairs of the entity whose znode is at `path`, in Kafka's order: the user first."""
    elements = paths.config_entity_path(path).split("/")
    if elements[0] == "ips":
        return [(IP, _ip_name(elements[1]))]
    kinds = {"users": USER, "clients": CLIENT_ID}
    return [(kinds[kind], paths.entity_name(name)) for kind, name in zip(elements[::2], elements[1::2], strict=True)]


def scram_text(credential: ScramCredential) -> str:
    """Format a SCRAM credential as its value in a user's config znode. Source: ScramCredentialUtils."""
    salt, stored, server = (
        base64.b64encode(part).decode() for part in (credential.salt, credential.stored_key, credential.server_key)
    )
    return f"salt={salt},stored_key={stored},server_key={server},iterations={credential.iterations}"


def scram_credential(path: str, text: str) -> ScramCredential:
    """Read a credential of the user whose znode is at `path`. Raises ZnodeError."""
    try:
        parts = dict(part.split("=", 1) for part in split(text))
        if parts.keys() != _CREDENTIAL_PARTS:
            raise ValueError(f"its parts are not {', '.join(sorted(_CREDENTIAL_PARTS))}")
        salt, stored, server = (decode_base64(parts[name]) for name in ("salt", "stored_key", "server_key"))
        return ScramCredential(salt, stored, server, parse_integer(parts["iterations"], 32))
    except ValueError as error:
        raise ZnodeError(
            path, f"has a SCRAM credential that cannot be read ({error})", "set the user's password again"
        ) from None


def quota_value(path: str, key: str, text: str) -> float:
    """Parse a quota value from the znode at `path` as a Java double. Raises ZnodeError."""
    try:
        return parse_double(text)
    except ValueError:
        raise ZnodeError(
            path,
            f"has a quota {key} of {text!r}, not a number",
            "set it to a number, or remove that key from the znode",
        ) from None


def quota_text(key: str, value: float) -> str:
    """Format a quota value for ZooKeeper: as an integer for integer quotas, else as Java prints a double."""
    bits = INTEGER_QUOTA_BITS.get(key)
    return java_double(value) if bits is None else str(to_integer(value + INTEGER_TOLERANCE, bits))


def properties(quotas: Mapping[str, float], credentials: Mapping[int, ScramCredential]) -> dict[str, str]:
    """Build an entity's ZooKeeper config from its quotas and SCRAM credentials. `credentials` is by mechanism code."""
    result = {key: quota_text(key, value) for key, value in quotas.items()}
    for mechanism, credential in credentials.items():
        result[SCRAM_MECHANISMS[mechanism]] = scram_text(credential)
    return result


def read_by_broker(path: str, config: Mapping[str, str]) -> dict[str, ScramCredential | str]:
    """Parse an entity's credentials and quotas as a ZooKeeper-mode broker does, and normalise the numbers.

    A broker is stricter than the migration: an integer quota must be an integer in range. Raises ValueError.
    """
    values: dict[str, ScramCredential | str] = {}
    for key, text in config.items():
        if key in SCRAM_CODES:
            values[key] = scram_credential(path, text)
        elif key in INTEGER_QUOTA_BITS:
            values[key] = java_double(float(parse_integer(text, INTEGER_QUOTA_BITS[key])))
        else:
            values[key] = java_double(parse_double(text))
    return values


def same_properties(path: str, in_zookeeper: Mapping[str, str], wanted: Mapping[str, str]) -> bool:
    """Return whether two ZooKeeper configs give a broker the same quotas and credentials, ignoring number formats."""
    try:
        return in_zookeeper == wanted or read_by_broker(path, in_zookeeper) == read_by_broker(path, wanted)
    except ValueError:
        return False


def image_properties(image: MetadataImage) -> dict[str, dict[str, str]]:
    """Return the image's quotas and SCRAM credentials as configs by znode path, as far as ZooKeeper can hold them."""
    return properties_of(image, image.client_quotas, {key.user for key in image.scram})


def properties_of(
    image: MetadataImage, entities: Iterable[QuotaEntity], users: Iterable[str]
) -> dict[str, dict[str, str]]:
    """Return the ZooKeeper config of the given quota entities and users, by znode path.

    An entity without quotas or SCRAM credentials gets an empty config. One that ZooKeeper cannot store is omitted.
    """
    result: dict[str, dict[str, str]] = {}
    for entity in [*entities, *(((USER, user),) for user in users)]:
        path = entity_path(entity)
        if path is None or path in result:
            continue
        user = entity[0][1] if len(entity) == 1 and entity[0][0] == USER else None
        result[path] = properties(image.client_quotas.get(entity, {}), credentials_of(image, user))
    return result


def credentials_of(image: MetadataImage, user: str | None) -> dict[int, ScramCredential]:
    """A user's credentials by mechanism code."""
    if user is None:
        return {}
    found = {mechanism: image.scram.get(ScramKey(mechanism, user)) for mechanism in SCRAM_MECHANISMS}
    return {mechanism: credential for mechanism, credential in found.items() if credential is not None}
