"""The base classes of generated structs, and the text that describes their wire format."""

from typing import ClassVar

import msgspec

# Tag and content of each tagged field that the schema does not know, in the order of the tags.
type UnknownTaggedFields = tuple[tuple[int, bytes], ...]


class AnyStruct:
    """The base of all generated structs. `WIRE` holds the fields in wire order, one a line: Kafka's JSON
    name, type, versions, then any of `null=VERSIONS` (may be null), `tag=TAG:VERSIONS` (is a tagged field), `ignorable`
    (silently left out of versions that lack it), `flexible=VERSIONS` (its own flexible versions).
    The values are written as in Kafka's schema files.
    """

    __slots__ = ()
    WIRE: ClassVar[str] = ""
    # As msgspec gives it: the names of the attributes.
    __struct_fields__: ClassVar[tuple[str, ...]]

    def __repr__(self) -> str:
        fields = [(name, getattr(self, name)) for name in self.__struct_fields__]
        # Hardly any struct has unknown tagged fields.
        shown = [f"{name}={value!r}" for name, value in fields if name != "unknown_tagged_fields" or value]
        return f"{type(self).__name__}({', '.join(shown)})"


class Struct(AnyStruct, msgspec.Struct, gc=False):
    """The base class of mutable generated structs."""


class FrozenStruct(AnyStruct, msgspec.Struct, gc=False, frozen=True):
    """The base class of structs in tagged fields.

    They are immutable, because all messages that lack the field share one default instance. To change one, assign a new
    struct.
    """


class TopStruct(Struct):
    """The outermost struct of a message, with its API key and version range.

    `FLEXIBLE_FROM` is the first version with compact lengths and tagged fields, None when there is none.
    """

    API_KEY: ClassVar[int] = -1
    MIN_VERSION: ClassVar[int] = 0
    MAX_VERSION: ClassVar[int] = -1
    FLEXIBLE_FROM: ClassVar[int | None] = None
