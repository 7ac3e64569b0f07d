"""Masks the secrets in metadata records and in an image's JSON, so that the output can be shared."""

from __future__ import annotations

from typing import Any, Final, TypeVar

from msgspec.structs import replace

from pykraft.controller.secrets import HIDDEN, SECRET_FIELDS, is_secret_config
from pykraft.image.model import ResourceType
from pykraft.log_tools.difference import ABSENT
from pykraft.protocol.message import Message
from pykraft.protocol.records.config_record import ConfigRecord

Record = TypeVar("Record", bound=Message)

_SECTIONS: Final = ("configs", "scramCredentials")
_UNKNOWN_RESOURCE: Final = 0


def record_without_secrets(record: Record) -> Record:
    """Return a copy of a record in which each secret is replaced by HIDDEN."""
    names = SECRET_FIELDS.intersection(record.__struct_fields__)
    changes: dict[str, object] = dict.fromkeys(names, HIDDEN.encode())
    if isinstance(record, ConfigRecord) and record.value and is_secret_config(record.resource_type, record.name):
        changes["value"] = HIDDEN
    return replace(record, **changes)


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
