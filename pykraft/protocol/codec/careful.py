"""The slow codec, which reads and writes field by field so that an error can name the field and the byte.

It runs when the compiled codec fails. Tests check that the two codecs agree.
"""

import struct
from typing import Any, Final, NamedTuple

from pykraft.protocol.errors import DecodeError, EncodeError, described
from pykraft.protocol.layout import (
    FIXED,
    LENGTH_MAX,
    NONE,
    STRING_BYTES_MAX,
    Field,
    field_is_flexible,
    is_flexible,
    layout,
    size_min,
    tagged,
    untagged,
)
from pykraft.protocol.structs import AnyStruct, TopStruct

_PACKERS: Final = {name: struct.Struct(">" + char) for name, char in FIXED.items()}
_VARINT_BYTES_MAX: Final = 5
FIELDS_MAX: Final = 5_000
"""The maximum number of fields that the slow decoder reads to locate an error. Each takes about 5 µs."""


def decode[M: TopStruct](cls: type[M], data: bytes, version: int, start: int = 0) -> M:
    """Decode `data[start:]` field by field. Raises DecodeError with the path and offset of the invalid field.

    It also raises after FIELDS_MAX fields, even if all are valid, so that a peer cannot keep a server busy for seconds.
    """
    message, p = decode_prefix(cls, data, version, start)
    if p != len(data):
        raise DecodeError(cls.__name__, p, f"{len(data) - p} bytes are left over")
    return message


def decode_prefix[M: TopStruct](cls: type[M], data: bytes, version: int, start: int = 0) -> tuple[M, int]:
    """Decode the message at `start`, and return it with its end position. Trailing bytes are allowed."""
    reader = _Reader(data, version, is_flexible(cls, version), start)
    message = cls(**reader.struct(cls, cls.__name__))
    return message, reader.p


class FieldBytes(NamedTuple):
    """A decoded field and its byte range, which includes any length prefix."""

    path: str
    kind: str
    start: int
    end: int
    value: Any


def fields[M: TopStruct](
    cls: type[M], data: bytes, version: int, start: int = 0
) -> tuple[list[FieldBytes], DecodeError | None]:
    """Return the byte range of each field of a message, and the DecodeError that stopped decoding, if any.

    A struct or array comes before its contents. Decoding stops at invalid bytes or after FIELDS_MAX fields.
    """
    reader = _RecordingReader(data, version, is_flexible(cls, version), start)
    try:
        reader.struct(cls, cls.__name__)
    except DecodeError as error:
        return reader.noted, error
    return reader.noted, None


def encode[M: TopStruct](cls: type[M], message: M, version: int) -> bytes:
    """Encode a message field by field. Raises EncodeError with the path of the first invalid value."""
    writer = _Writer(version, is_flexible(cls, version))
    return writer.struct(cls, message, cls.__name__)


def _field_path(path: str, name: str, top: bool) -> str:
    return name if top else f"{path}.{name}"


class _StructLayout(NamedTuple):
    """The fields and the minimum size of a struct in one version."""

    line: list[tuple[Field, bool]]
    """The untagged fields in wire order, each with a flag that says whether its length prefix is compact."""
    tagged: dict[int, Field]
    size_min: int


class _Reader:
    def __init__(self, data: bytes, version: int, flexible: bool, start: int) -> None:
        self.data = data
        self.version = version
        self.flexible = flexible
        self.p = start
        self.fields = 0
        self.shapes: dict[type[AnyStruct], _StructLayout] = {}

    def shape(self, cls: type[AnyStruct]) -> _StructLayout:
        found = self.shapes.get(cls)
        if found is None:
            version, flexible = self.version, self.flexible
            found = self.shapes[cls] = _StructLayout(
                [(field, field_is_flexible(field, flexible, version)) for field in untagged(cls, version)],
                {field.tag: field for field in tagged(cls, version)},
                max(1, size_min(cls, version, flexible)),
            )
        return found

    def struct(self, cls: type[AnyStruct], path: str) -> dict[str, Any]:
        top = issubclass(cls, TopStruct)
        values = {}
        for field, compact in self.shape(cls).line:
            values[field.attr] = self.field(field, _field_path(path, field.name, top), compact)
        if self.flexible:
            values.update(self.tags(cls, path, top))
        return values

    def tags(self, cls: type[AnyStruct], path: str, top: bool) -> dict[str, Any]:
        known = self.shape(cls).tagged
        values: dict[str, Any] = {}
        unknown = []
        where = _field_path(path, "taggedFields", top)
        last = -1
        for _ in range(self.varint(where, "the number of tagged fields")):
            self.count(where)
            at = self.p
            tag = self.varint(where, "a tag")
            size = self.varint(where, "the size of a tagged field")
            if tag <= last:
                raise DecodeError(where, at, f"tag {tag} comes after tag {last}")
            last = tag
            field = known.get(tag)
            path_of = where if field is None else _field_path(path, field.name, top)
            if size > len(self.data) - self.p:
                raise DecodeError(path_of, at, f"tag {tag} says {size} bytes, {len(self.data) - self.p} are left")
            stop = self.p + size
            if field is None:
                unknown.append((tag, self.take(size, path_of, at)))
            elif field.struct is not None and not field.is_array and self.version in field.nullable:
                present = self.varint(path_of, "the presence of a struct")
                values[field.attr] = self.made(field.struct, path_of) if present else None
            else:
                values[field.attr] = self.field(field, path_of, True)
            if self.p != stop:
                raise DecodeError(path_of, at, f"tag {tag} says {size} bytes, its field takes {self.p - stop + size}")
        return {**values, "unknown_tagged_fields": tuple(unknown)}

    def made(self, cls: type[AnyStruct], path: str) -> AnyStruct:
        return cls(**self.struct(cls, path))

    def count(self, path: str) -> None:
        self.fields += 1
        if self.fields > FIELDS_MAX:
            reason = f"something after this field is wrong: only {FIELDS_MAX} fields are checked one by one"
            raise DecodeError(path, self.p, reason)

    def field(self, field: Field, path: str, compact: bool) -> Any:
        self.count(path)
        nullable = self.version in field.nullable
        if field.is_array:
            return self.array(field, path, compact, nullable)
        if field.struct is not None:
            if nullable and self.fixed("int8", path) < 0:
                return None
            return self.made(field.struct, path)
        if field.kind in FIXED:
            return self.fixed(field.kind, path)
        return self.sized(field.kind, path, compact, nullable)

    def fixed(self, kind: str, path: str) -> Any:
        packer = _PACKERS[kind]
        return packer.unpack(self.take(packer.size, path, self.p))[0]

    def take(self, size: int, path: str, at: int) -> bytes:
        left = len(self.data) - self.p
        if size > left:
            raise DecodeError(path, at, f"needs {size} bytes, {max(left, 0)} are left")
        self.p += size
        return self.data[self.p - size : self.p]

    def varint(self, path: str, what: str) -> int:
        at = self.p
        value = 0
        for shift in range(0, 7 * _VARINT_BYTES_MAX, 7):
            byte = self.take(1, path, at)[0]
            value |= (byte & 127) << shift
            if byte < 128:
                if value > LENGTH_MAX:
                    raise DecodeError(path, at, f"{what} is {value}, above {LENGTH_MAX}")
                return value
        raise DecodeError(path, at, f"{what} is a varint that does not end within {_VARINT_BYTES_MAX} bytes")

    def length(self, path: str, compact: bool, short: bool, nullable: bool) -> int:
        at = self.p
        if compact:
            size = self.varint(path, "a length") - 1
        else:
            size = self.fixed("int16" if short else "int32", path)
        if size < -1:
            raise DecodeError(path, at, f"length {size} is negative")
        if size == -1 and not nullable:
            raise DecodeError(path, at, "null where a value is needed")
        return size

    def sized(self, kind: str, path: str, compact: bool, nullable: bool) -> str | bytes | None:
        at = self.p
        size = self.length(path, compact, kind == "string", nullable)
        if size < 0:
            return None
        if kind != "string":
            return self.take(size, path, at)
        if size > STRING_BYTES_MAX:
            raise DecodeError(path, at, f"a string of {size} bytes, above {STRING_BYTES_MAX}")
        raw = self.take(size, path, at)
        try:
            return raw.decode()
        except UnicodeDecodeError as error:
            raise DecodeError(path, at, f"not UTF-8: {error.reason} at its byte {error.start}") from None

    def array(self, field: Field, path: str, compact: bool, nullable: bool) -> list[Any] | None:
        at = self.p
        count = self.length(path, compact, False, nullable)
        if count < 0:
            return None
        if field.struct is not None:
            smallest = self.shape(field.struct).size_min
        elif field.kind in FIXED:
            smallest = _PACKERS[field.kind].size
        else:
            smallest = 1 if compact else 2
        left = len(self.data) - self.p
        if count * smallest > left:
            raise DecodeError(path, at, f"{count} elements need at least {count * smallest} bytes, {left} are left")
        one = field._replace(is_array=False, nullable=NONE)
        return [self.field(one, f"{path}[{number}]", compact) for number in range(count)]


class _RecordingReader(_Reader):
    """A reader that also records the byte range and the value of each field."""

    def __init__(self, data: bytes, version: int, flexible: bool, start: int) -> None:
        super().__init__(data, version, flexible, start)
        self.noted: list[FieldBytes] = []

    def field(self, field: Field, path: str, compact: bool) -> Any:
        start, place = self.p, len(self.noted)
        self.noted.append(FieldBytes(path, field.kind, start, len(self.data), None))
        value = super().field(field, path, compact)
        self.noted[place] = FieldBytes(path, field.kind, start, self.p, value)
        return value


def _varint(value: int) -> bytes:
    out = bytearray()
    while value > 127:
        out.append(value & 127 | 128)
        value >>= 7
    out.append(value)
    return bytes(out)


class _Writer:
    def __init__(self, version: int, flexible: bool) -> None:
        self.version = version
        self.flexible = flexible

    def struct(self, cls: type[AnyStruct], value: object, path: str) -> bytes:
        if not isinstance(value, cls):
            raise EncodeError(path, f"expected {cls.__name__}, got {described(value)}")
        top = issubclass(cls, TopStruct)
        out = bytearray()
        known = []
        for field in layout(cls):
            field_value = getattr(value, field.attr)
            inner = _field_path(path, field.name, top)
            if self.version not in field.versions:
                if not field.ignorable and not field.is_default(field_value):
                    raise EncodeError(inner, f"version {self.version} has no such field, its value is not the default")
            elif self.version not in field.tagged:
                out += self.field(field, field_value, inner, field_is_flexible(field, self.flexible, self.version))
            elif not field.is_default(field_value):
                known.append((field.tag, self.tagged_field(field, field_value, inner)))
        unknown = getattr(value, "unknown_tagged_fields", ())
        where = _field_path(path, "taggedFields", top)
        if self.flexible:
            out += self.tags(known, unknown, where)
        elif unknown:
            raise EncodeError(where, f"version {self.version} has no tagged fields")
        return bytes(out)

    def tags(self, known: list[tuple[int, bytes]], unknown: Any, path: str) -> bytes:
        try:
            fields = sorted([*known, *((tag, bytes(memoryview(content))) for tag, content in unknown)])
        except TypeError, ValueError:
            raise EncodeError(path, f"expected pairs of tag and bytes, got {described(unknown)}") from None
        out = bytearray(_varint(len(fields)))
        last = -1
        for tag, content in fields:
            if not 0 <= tag <= LENGTH_MAX:
                raise EncodeError(path, f"tag {tag} is not within 0 and {LENGTH_MAX}")
            if tag == last:
                raise EncodeError(path, f"tag {tag} is there twice")
            last = tag
            out += _varint(tag) + _varint(len(content)) + content
        return bytes(out)

    def tagged_field(self, field: Field, value: object, path: str) -> bytes:
        if field.struct is not None and not field.is_array and self.version in field.nullable:
            return b"\x00" if value is None else b"\x01" + self.struct(field.struct, value, path)
        return self.field(field, value, path, True)

    def field(self, field: Field, value: Any, path: str, compact: bool) -> bytes:
        nullable = self.version in field.nullable
        if field.is_sized:
            return self.sized(field, value, path, compact, nullable)
        if field.struct is None:
            return _fixed(field.kind, value, path)
        if not nullable:
            return self.struct(field.struct, value, path)
        return b"\xff" if value is None else b"\x01" + self.struct(field.struct, value, path)

    def sized(self, field: Field, value: Any, path: str, compact: bool, nullable: bool) -> bytes:
        short = field.kind == "string" and not field.is_array
        if value is None:
            if not nullable:
                raise EncodeError(path, f"null, which version {self.version} cannot say")
            return b"\x00" if compact else b"\xff\xff" if short else b"\xff\xff\xff\xff"
        if field.is_array:
            if not isinstance(value, list | tuple):
                raise EncodeError(path, f"expected a list, got {described(value)}")
            one = field._replace(is_array=False, nullable=NONE)
            content = b"".join(self.field(one, item, f"{path}[{number}]", compact) for number, item in enumerate(value))
            count = len(value)
        else:
            content = _text(value, path) if short else _bytes(value, path)
            count = len(content)
        if count > (STRING_BYTES_MAX if short else LENGTH_MAX - 1):
            raise EncodeError(path, f"length {count} is above {STRING_BYTES_MAX if short else LENGTH_MAX - 1}")
        return (_varint(count + 1) if compact else struct.pack(">h" if short else ">i", count)) + content


def _fixed(kind: str, value: Any, path: str) -> bytes:
    if kind == "uuid" and (not isinstance(value, bytes) or len(value) != _PACKERS[kind].size):
        raise EncodeError(path, f"expected the 16 bytes of a uuid, got {described(value)}")
    try:
        return _PACKERS[kind].pack(value)
    except struct.error, OverflowError:
        raise EncodeError(path, f"expected {kind}, got {described(value)}") from None


def _text(value: object, path: str) -> bytes:
    if not isinstance(value, str):
        raise EncodeError(path, f"expected a text, got {described(value)}")
    try:
        return value.encode()
    except UnicodeEncodeError as error:
        raise EncodeError(path, f"not writable as UTF-8: {error.reason} at character {error.start}") from None


def _bytes(value: Any, path: str) -> bytes:
    if not isinstance(value, bytes | bytearray | memoryview):
        raise EncodeError(path, f"expected bytes, got {described(value)}")
    return bytes(value)
