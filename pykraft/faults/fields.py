"""Message fields given as a dict or a TOML table, to match requests or to change messages."""

from collections.abc import Mapping
from typing import Any, Final

import msgspec

from pykraft.faults.errors import FaultError, unknown
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode, JsonError
from pykraft.protocol.jsonconv import scalar_from_json
from pykraft.protocol.layout import Field, layout
from pykraft.protocol.message import AnyStruct

_PYTHON_TYPES: Final[Mapping[str, tuple[type, ...]]] = {
    "bool": (int,),
    "string": (str,),
    **dict.fromkeys(("uuid", "bytes", "records"), (bytes,)),
}
"""The Python types that a field's value can have, by schema type. The types that are not listed are numbers."""


class Fields:
    """Values for some fields of a struct, named as in Python or as in Kafka's schemas.

    An instance compares equal to a struct that has these values, and to an array that contains such a struct. When
    values are written, a dict for an array of structs applies to every element. An error code can be given by name.
    Raises FaultError for an unknown field or an invalid value.
    """

    def __init__(self, struct: type[AnyStruct], table: Mapping[str, object]) -> None:
        self._struct = struct
        self._table = table
        fields = [(field_named(struct, name), value) for name, value in table.items()]
        self._given = [(field, field_value(field, value)) for field, value in fields]

    def __repr__(self) -> str:
        return repr(self._table)

    def __hash__(self) -> int:
        return id(self)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, list):
            return any(self == each for each in other)
        return isinstance(other, self._struct) and all(
            getattr(other, field.attr) == value for field, value in self._given
        )

    def put_into(self, struct: Any) -> Any:
        """Return a copy of `struct` with these fields replaced."""
        values = {field.attr: _changed(getattr(struct, field.attr), field, value) for field, value in self._given}
        return msgspec.structs.replace(struct, **values)

    def new(self) -> Any:
        """Return a new struct with these values, and defaults for the other fields."""
        return self.put_into(self._struct())


def _changed(current: Any, field: Field, value: Any) -> Any:
    if isinstance(value, list):
        return [each.new() if isinstance(each, Fields) else each for each in value]
    if not isinstance(value, Fields):
        return value
    if field.is_array:
        return [value.put_into(each) for each in current or []]
    return value.new() if current is None else value.put_into(current)


def field_named(struct: type[AnyStruct], name: str, *others: str) -> Field:
    """Return a struct's field by its name in Python or in Kafka's schema.

    Raises FaultError, which suggests the closest name among the fields and `others`.
    """
    for field in layout(struct):
        if name in (field.attr, field.name):
            return field
    known = [*others, *(field.attr for field in layout(struct))]
    what = f"field of {struct.__name__.removesuffix('Data')}"
    raise unknown(f"option or {what}" if others else what, name, known)


def check_wanted_value(field: Field, value: object) -> None:
    """Raise FaultError for a plain value that a field can never equal. An object with its own `==` is accepted."""
    if type(value) not in (bool, int, float, str, bytes, list, tuple, set, dict):
        return
    if field.is_array or field.struct is not None:
        wanted: tuple[type, ...] = (list,) if field.is_array else ()
    else:
        wanted = _PYTHON_TYPES.get(field.kind, (int, float))
    if not isinstance(value, wanted):
        kind = f"a list of {field.kind}" if field.is_array else field.kind
        raise FaultError(f"{field.attr}={value!r} can never match: the type of this field is {kind}")


def field_value(field: Field, value: object) -> Any:
    """Convert a TOML or JSON value to the type of a field; a table becomes `Fields`. Raises FaultError."""
    if field.is_array and isinstance(value, list):
        return [field_value(field._replace(is_array=False), each) for each in value]
    if field.struct is not None and isinstance(value, Mapping):
        return Fields(field.struct, value)
    if value is None:
        return None
    if field.struct is not None or field.is_array:
        raise FaultError(f"{field.attr}: expected {'array' if field.is_array else 'table of fields'}, got {value!r}")
    if isinstance(value, bytes) and field.kind in ("uuid", "bytes", "records"):
        return value
    if field.attr.endswith("error_code") and isinstance(value, ErrorCode):
        return int(value)
    if field.attr.endswith("error_code") and isinstance(value, str):
        if value not in ErrorCode.__members__:
            raise unknown("error", value, ErrorCode.__members__)
        return int(ErrorCode[value])
    try:
        return scalar_from_json(value, field.kind, field.attr)
    except JsonError as error:
        raise FaultError(str(error)) from None


class FixedResponse:
    """A rule's `respond` callback that builds the same response from fixed field values for every request."""

    def __init__(self, fields: Fields) -> None:
        self._fields = fields

    def __repr__(self) -> str:
        return repr(self._fields)

    def __call__(self, request: Request) -> Any:
        return self._fields.new()


class ChangedFields:
    """A rule's `change` or `change_request` callback that overwrites fields of the message with fixed values."""

    def __init__(self, fields: Fields) -> None:
        self._fields = fields

    def __repr__(self) -> str:
        return repr(self._fields)

    def __call__(self, request: Request, response: Any = None) -> Any:
        return self._fields.put_into(request.message if response is None else response)
