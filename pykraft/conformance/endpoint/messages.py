"""Builds, searches and copies messages of any API by the names of their fields."""

from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from typing import TYPE_CHECKING, Any, Final, cast  # noqa: TID251 - type checkers see other definitions than Python

from pykraft.faults.fields import Fields
from pykraft.protocol.api import ApiKey, request_class
from pykraft.protocol.layout import Field, layout
from pykraft.protocol.message import AnyStruct, Message, Struct

type FieldValue = Any
"""The value of a field of any message. Its type is known only to the message's schema."""
type FieldValues = dict[str, FieldValue]
"""Field values by field name. A nested struct can be given in the same form."""

if TYPE_CHECKING:

    class ApiStruct(Struct):
        """A struct of any API. Type checkers accept every field name."""

        def __getattr__(self, name: str) -> FieldValue: ...

        def __setattr__(self, name: str, value: object) -> None: ...

    class ApiMessage(ApiStruct, Message):
        """A request or a response of any API."""

else:
    ApiStruct, ApiMessage = AnyStruct, Message


KEYS: Final = (
    "name", "topic", "topic_name", "topic_id", "group_id", "key", "partition_index", "index", "partition",
    "partition_id", "resource_type", "resource_name", "api_key", "node_id", "broker_id", "replica_id", "member_id",
    "user", "batch_index", "producer_id",
)  # fmt: skip
"""The fields that identify an entry of a list."""
TOPIC_RESOURCE: Final = 2
BROKER_RESOURCE: Final = 4
GROUP_RESOURCE: Final = 32
TOPIC_CONFIG_SOURCE: Final = 1
UNKNOWN_TOPIC_ID: Final = b"\7" * 16
UNKNOWN_BROKER_ID: Final = 777_777_777
TOPIC: Final = "topic"
GROUP: Final = "group"
TRANSACTIONAL_ID: Final = "transactional id"
_KINDS: Final = {
    **dict.fromkeys(("name", "topic", "topic_name", "topic_names", "subscribed_topic_names"), TOPIC),
    **dict.fromkeys(("group_id", "group_ids", "groups", "groups_names"), GROUP),
    **dict.fromkeys(("transactional_id", "transactional_ids"), TRANSACTIONAL_ID),
}


def message(key: ApiKey, /, **fields: object) -> ApiMessage:
    """Build a request of an API from field values. Nested structs are given as dictionaries."""
    return cast("ApiMessage", Fields(request_class(key), fields).new())


def message_in(key: ApiKey, version: int, /, **fields: object) -> ApiMessage:
    """Build a request from `fields`, ignoring the fields that `version` does not have."""
    has = {each.attr for each in fields_of(request_class(key), version)}
    return message(key, **{name: value for name, value in fields.items() if name in has})


def message_with(key: ApiKey, version: int, by_name: Mapping[str, FieldValue]) -> ApiMessage:
    """Build a request, setting the fields in `by_name` at any nesting depth. Fields that `version` lacks are ignored.

    Give a list of structs as a list of dicts, each of which overrides `by_name` for its entry.
    """

    def build(cls: type, scope: Mapping[str, FieldValue]) -> object:
        given = {}
        for field in (field for field in fields_of(cls, version) if field.attr in scope):
            value = scope[field.attr]
            if field.struct is not None and value is not None:
                given[field.attr] = [build(field.struct, {**scope, **entry}) for entry in value]
            elif value is not None or version in field.nullable:
                given[field.attr] = value
        return cls(**given)

    return cast("ApiMessage", build(request_class(key), by_name))


@cache
def fields_of(cls: type, version: int) -> tuple[Field, ...]:
    """Return the fields that a struct has in a version."""
    return tuple(each for each in layout(cls) if version in each.versions)


def role(field: Field) -> str:
    """Return a field's name without the prefix `v3_and_below_`, which some fields of AddPartitionsToTxn have."""
    return field.attr.removeprefix("v3_and_below_")


def walk(struct: ApiStruct, version: int) -> Iterator[tuple[ApiStruct, Field, FieldValue]]:
    """Yield each field of a message at any depth, with its struct and its value."""
    for field in fields_of(struct.__class__, version):
        yield struct, field, (value := getattr(struct, field.attr))
        if field.struct is not None and value is not None:
            for each in value if field.is_array else [value]:
                yield from walk(each, version)


def values(struct: ApiStruct, version: int, roles: Collection[str]) -> list[FieldValue]:
    """Return the values of the fields with these names, at any depth."""
    return [value for _, field, value in walk(struct, version) if role(field) in roles]


def named(request: ApiMessage, version: int) -> Iterator[tuple[str, str]]:
    """Yield (kind, name) for each topic, group and transactional id that a request refers to."""
    for struct, field, value in walk(request, version):
        if field.kind != "string" or value is None or type(struct).__name__.endswith(("Config", "Protocol")):
            continue
        kind = _KINDS.get(role(field))
        if field.attr == "resource_name":
            kind = GROUP if struct.resource_type == GROUP_RESOURCE else TOPIC
        elif field.attr in ("key", "coordinator_keys"):
            kind = TRANSACTIONAL_ID if struct.key_type else GROUP
        if kind is not None:
            yield from ((kind, each) for each in (value if field.is_array else [value]))


def mapped[StructT: ApiStruct](struct: StructT, change: Callable[[ApiStruct, Field, FieldValue], object]) -> StructT:
    """Return a copy of a message in which each scalar value is replaced by `change(struct, field, value)`."""
    found = {}
    for field in layout(type(struct)):
        value = getattr(struct, field.attr)
        if value is not None:
            entries = [
                change(struct, field, each) if field.struct is None else mapped(each, change)
                for each in (value if field.is_array else [value])
            ]
            value = entries if field.is_array else entries[0]
        found[field.attr] = value
    return type(struct)(**found)
