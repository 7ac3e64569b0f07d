"""Masks the secrets in metadata records and in an image's JSON, so that the output can be shared."""

import os
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from pykraft.core.controller.secrets import HIDDEN, SECRET_FIELDS, is_secret_config
from pykraft.core.image.model import ResourceType
from pykraft.protocol.errors import ProtocolError
from pykraft.protocol.message import Message
from pykraft.protocol.record_frame import decode_record, encode_record
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.user_scram_credential_record import UserScramCredentialRecord
from pykraft.toolkit.log.errors import warn_once
from pykraft.toolkit.log.records.compiled_json import base64_text
from pykraft.toolkit.log.records.difference import ABSENT
from pykraft.toolkit.log.records.record_bytes import KIND

_SECTIONS: Final = ("configs", "scramCredentials")
_UNKNOWN_RESOURCE: Final = 0
_RANDOM_KEY_BYTES: Final = 32
WITH_SECRETS: Final = ConfigRecord, UserScramCredentialRecord
"""The types of records that can have a secret."""
_KINDS_WITH_SECRETS: Final = {bytes([each.API_KEY]) for each in WITH_SECRETS}
HIDDEN_BYTES: Final = HIDDEN.encode()
HIDDEN_BASE64: Final = base64_text(HIDDEN_BYTES)


def record_without_secrets[Record: Message](record: Record) -> Record:
    """Return a record in which each secret is replaced by HIDDEN. The argument is not changed."""
    if isinstance(record, ConfigRecord):
        is_secret = record.value and is_secret_config(record.resource_type, record.name)
        return replace(record, value=HIDDEN) if is_secret else record
    return replace(record, **dict.fromkeys(SECRET_FIELDS.intersection(record.__struct_fields__), HIDDEN_BYTES))


def encoded_without_secrets(value: bytes) -> bytes:
    """Return an encoded record with HIDDEN for each secret. A record that cannot be decoded stays as it is."""
    with suppress(ProtocolError):
        if value[KIND] in _KINDS_WITH_SECRETS:
            record, version = decode_record(value)
            return encode_record(record_without_secrets(record), version)
    return value


def without_placeholders(value: bytes) -> bytes:
    """Return an encoded record for a new log, in which HIDDEN from a dump cannot serve as a secret.

    A hidden config becomes unset. A hidden SCRAM credential gets random keys, since a later record may remove it.
    """
    if HIDDEN_BYTES not in value:
        return value
    record, version = decode_record(value)
    if not isinstance(record, WITH_SECRETS) or record_without_secrets(record) != record:
        return value
    if not _withhold(record):
        return value
    warn_once(
        "The log comes from a dump with hidden secrets, so those configs are left unset, and no password matches its"
        " SCRAM credentials. `pykraft log dump --release RELEASE` keeps the secrets"
    )
    return encode_record(record, version)


def withheld(value: bytes) -> bytes:
    """Return an encoded record for a replay: a secret config becomes unset, and a SCRAM credential gets random keys."""
    if value[KIND] not in _KINDS_WITH_SECRETS:
        return value
    record, version = decode_record(value)
    if not _withhold(record):
        return value
    warn_once(
        "The replay withholds the log's secrets, so its brokers do not get those configs, and no password matches its"
        " SCRAM credentials. With --serve-secrets or serve_secrets=True, whoever connects to it gets them"
    )
    return encode_record(record, version)


def _withhold(record: Message) -> bool:
    """Remove the secret from a record in place, and return whether it had one."""
    if isinstance(record, UserScramCredentialRecord):
        record.salt, record.stored_key, record.server_key = (os.urandom(_RANDOM_KEY_BYTES) for _ in range(3))
        return True
    if isinstance(record, ConfigRecord) and record_without_secrets(record) is not record:
        record.value = None
        return True
    return False


def json_without_secrets(path: tuple[str, ...], value: Any) -> Any:
    """Return the value at a path of `image_to_json`, with HIDDEN in the place of each secret in it."""
    if value is ABSENT or (path and path[0] not in _SECTIONS):
        return value
    match path:
        case ("configs", resource, name, *_):
            resource_type = ResourceType.__members__.get(resource.partition("/")[0], _UNKNOWN_RESOURCE)
            return HIDDEN if is_secret_config(resource_type, name) else value
        case ("scramCredentials", _, name, *_):
            return value if name == "iterations" else HIDDEN
    if isinstance(value, dict):
        return {key: json_without_secrets((*path, key), each) for key, each in value.items()}
    return HIDDEN


def secret_values(value: Any, path: tuple[str, ...] = ()) -> set[str]:
    """Return the texts of the secrets in the result of `image_to_json`."""
    if isinstance(value, dict) and (not path or path[0] in _SECTIONS):
        return {*secret_values(each, (*path, key)) for key, each in value.items()}
    return {value} if isinstance(value, str) and value and json_without_secrets(path, value) != value else set()


def is_hidden(path: tuple[str, ...], value: Any) -> bool:
    """Return whether the value at a path of `image_to_json` only stands for a secret, as in a saved image."""
    return value in (HIDDEN, HIDDEN_BASE64) and json_without_secrets(path, "") == HIDDEN


def has_hidden_secrets(value: Any, path: tuple[str, ...] = ()) -> bool:
    """Return whether the result of `image_to_json` has a value that only stands for a secret."""
    if isinstance(value, dict) and (not path or path[0] in _SECTIONS):
        return any(has_hidden_secrets(each, (*path, key)) for key, each in value.items())
    return is_hidden(path, value)
