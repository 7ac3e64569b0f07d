"""Parses znode contents as a ZooKeeper-mode broker does, so that equivalent spellings compare equal."""

import re
from base64 import b64decode
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final
from urllib.parse import unquote_plus

from pykraft.core.controller.authorizer import AclOperation, AclPermission
from pykraft.core.image.model import ScramCredential
from pykraft.toolkit.migration.comparison.znode_check.facts import DEFAULT, credential_text, escaped, pascal_case

_BITS: Final = {"producer_byte_rate": 64, "consumer_byte_rate": 64, "connection_creation_rate": 32}
"""The quotas that a broker parses as integers, with their size in bits. Source: QuotaConfigs."""
_CREDENTIAL_KEYS: Final = ("salt", "stored_key", "server_key")


def unreadable(value: object) -> str:
    """Return the text that a report shows for a znode value that a broker cannot parse."""
    return f"{value!r}, which a broker cannot read"


def name_of(text: object) -> object:
    """Normalize the percent-encoding of a name to that of Kafka's tools. Source: Sanitizer.desanitize."""
    if not isinstance(text, str) or text == DEFAULT or re.search("%(?![0-9a-fA-F]{2})", text):
        return text
    return escaped(unquote_plus(text))


def entity_of(path: str) -> str:
    """Normalize the percent-encoding of a path below /config to that of Kafka's tools."""
    return "/".join(str(name_of(part)) for part in path.split("/"))


def quota_of(key: str, text: str) -> object:
    """Return a quota as the number that the metadata log would have. Source: QuotaConfigHandler."""
    with suppress(ValueError):
        if key not in _BITS:
            return float(text)
        if re.fullmatch("[+-]?[0-9]+", text) and int(text).bit_length() < _BITS[key]:
            return float(text)
    return unreadable(text)


def credential_of(text: str) -> str:
    """Return a SCRAM credential as Kafka's tools write it. Source: ScramCredentialUtils.credentialFromString."""
    with suppress(ValueError):
        fields = dict(token.split("=", 1) for token in text.rstrip(",").split(","))
        if fields.keys() == {*_CREDENTIAL_KEYS, "iterations"}:
            salt, stored_key, server_key = (_bytes_of(fields[key]) for key in _CREDENTIAL_KEYS)
            return credential_text(ScramCredential(salt, stored_key, server_key, int(fields["iterations"])))
    return unreadable(text)


def _bytes_of(text: str) -> bytes:
    return b64decode(text + "=" * (-len(text) % 4), validate=True)


def acl_entry_of(entry: Mapping[str, Any]) -> dict[str, Any]:
    """Return an ACL entry with the usual case of its operation and permission. Source: SecurityUtils.valueFromMap."""
    usual = dict(entry)
    for field, kind in ("operation", AclOperation), ("permissionType", AclPermission):
        names = {pascal_case(kind, code).upper(): pascal_case(kind, code) for code in kind}
        usual[field] = names.get(str(entry.get(field)).upper(), entry.get(field))
    return usual


def announced_entity(notification: object) -> object:
    """Return the entity that a znode in /config/changes names. Source: ZkConfigManager.processNotification."""
    match notification:
        case {"version": 1, "entity_type": "topics" | "clients" as directory, "entity_name": str(name)}:
            return entity_of(f"{directory}/{name}")
        case {"version": 2, "entity_path": str(path)}:
            return entity_of(path)
    return notification


def announced_resource(notification: object) -> object:
    """Return the resource of an ACL's notification, such as `LITERAL TOPIC:orders`. Source: ZkAclChangeStore."""
    match notification:
        case str() if ":" in notification:
            kind, _, name = notification.partition(":")
            return resource_text("LITERAL", kind, name)
        case {"version": 1, "resourceType": str(kind), "name": str(name), "patternType": str(pattern)}:
            return resource_text(pattern, kind, name)
    return notification


def resource_text(pattern: str, kind: str, name: str) -> str:
    """Format an ACL resource as a text such as `LITERAL TOPIC:orders`."""
    return f"{pattern.upper()} {kind.upper().replace('_', '')}:{name}"
