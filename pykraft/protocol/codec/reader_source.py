"""Generates the Python source of the decoder for one version of a message.

`python -m codegen show NAME VERSION` prints it. There is one function for the message and one for each struct type that
occurs in an array. In all of them `data` is the bytes, `p` the position, and `n` the length or count that was just
read. Slices have no bounds check: a final position past the end shows that the data was truncated.
"""

import struct
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from pykraft.protocol.codec.source import Function, Module, default_source
from pykraft.protocol.layout import FIXED, Field, field_is_flexible, layout, tagged, untagged
from pykraft.protocol.structs import AnyStruct, TopStruct

# A format character and the variable for the value.
type Item = tuple[str, str]

_COUNT: Final = "count"
"""The name of the generated variable that holds the length of a nullable array."""
_UNKNOWN_TAGS_MAX: Final = 1_000


class Reader(Function):
    """Generates one decoding function.

    Consecutive fixed-width fields are collected in `pending`, so that the generated code unpacks them in one call.
    """

    def __init__(self, module: Module) -> None:
        super().__init__(module)
        self.pending: list[Item] = []
        self.optional: tuple[Field, str] | None = None  # a nullable array with a pending count, and its variable

    def decode(self, cls: type[TopStruct]) -> None:
        """Generate `decode(data, start) -> message`, which rejects trailing bytes."""
        self.fixed_message(cls)
        self.emit("if type(data) is not bytes:", "    data = bytes(data)")
        with self.block("try:"):
            self.emit("p = start")
            message = self.struct(cls, 0)
            self.emit("if p == len(data):", f"    return {message}")
        self.emit("except READ_FAILURES:", "    pass")
        self.emit(f"return decode_carefully({cls.__name__}, data, {self.version}, start)")
        self.finish("decode", "data, start=0")

    def decode_prefix(self, cls: type[TopStruct]) -> None:
        """Generate `decode_prefix(data, p) -> (message, end position)`, which allows trailing bytes."""
        message = self.struct(cls, 0)
        self.emit(f"return {message}, p")
        self.finish("decode_prefix", "data, p")

    @contextmanager
    def n_times(self, left: str) -> Iterator[None]:
        """Emit a loop that runs `n` times by counting down the variable named `left`.

        Most such loops run once or twice, and creating a `range` costs as much as one iteration.
        """
        self.emit(f"{left} = n")
        with self.block(f"while {left} > 0:"):
            self.emit(f"{left} -= 1")
            yield

    def array(self, cls: type[AnyStruct]) -> str:
        """Generate `array_of_…(data, p, n) -> (structs, end position)` unless it exists, and return its name."""
        name = f"array_of_{cls.__name__}"
        if self.module.lacks(name):
            function = Reader(self.module)
            function.emit("found = []")
            with function.n_times("left"):
                element = function.struct(cls, 0)
                function.emit(f"found.append({element})")
            function.emit("return found, p")
            function.finish(name, "data, p, n", self.module.in_runs("read_in_runs", cls))
        return name

    def fixed_message(self, cls: type[TopStruct]) -> None:
        """Emit a fast path that unpacks the whole message in one call, if all its untagged fields have a fixed width.

        The fast path is taken only for data without tagged fields.
        """
        fields = untagged(cls, self.version)
        if tuple(fields) != layout(cls)[: len(fields)] or any(
            field.is_array or field.kind not in FIXED for field in fields
        ):
            return
        fmt = "".join(FIXED[field.kind] for field in fields) + "x" * self.flexible
        no_tags = f" and not data[{struct.calcsize('>' + fmt) - 1}]" if self.flexible else ""
        with self.block("try:"):
            self.emit(f"if not start{no_tags}:", f"    return {cls.__name__}(*{self.packer(fmt, 'unpack')}(data))")
        self.emit("except Exception:", "    pass")

    def flush(self) -> None:
        """Emit code that unpacks the pending fixed-width values in one call."""
        if not self.pending:
            return
        pending, self.pending = self.pending, []
        optional, self.optional = self.optional, None
        fmt = "".join(char for char, _ in pending)
        targets = ", ".join(target for _, target in pending)
        if fmt == "B":
            self.emit(f"{targets} = data[p]")
        else:
            comma = "," if len(pending) == 1 else ""
            self.emit(f"{targets}{comma} = {self.packer(fmt, 'unpack_from')}(data, p)")
        if optional is None:
            self.emit(f"p += {_size(pending)}")
            return
        with self.block(f"if {_COUNT}:"):
            before = pending[: pending.index(("B", _COUNT)) + 1]
            self.emit(f"p += {_size(before)}", f"n = {_COUNT}")
            self.present(*optional, compact=True)
            self.pending = pending[len(before) :]
            self.flush()
        self.emit("else:", f"    {optional[1]} = None", f"    p += {_size(pending)}")

    def struct(self, cls: type[AnyStruct], depth: int) -> str:
        """Emit code that reads a struct's fields at nesting level `depth`, and return the constructor expression."""
        present, known = untagged(cls, self.version), tagged(cls, self.version)
        for field in present:
            compact = field_is_flexible(field, self.flexible, self.version)
            self.field(field, _variable(field.attr, depth), depth, compact)
        if self.flexible:
            self.tags(known, depth)
        self.flush()
        arguments = [
            _variable(field.attr, depth) if field in present or field in known else default_source(field)
            for field in layout(cls)
        ]
        if self.flexible:
            arguments.append(_variable("tags", depth))
        return f"{cls.__name__}({', '.join(arguments)})"

    def field(self, field: Field, target: str, depth: int, compact: bool) -> None:
        """Emit code that reads a field into the variable `target`."""
        nullable = self.version in field.nullable
        if field.is_sized:
            self.sized(field, target, compact, nullable)
        elif field.struct is None:
            self.pending.append((FIXED[field.kind], target))
        elif nullable:
            self.pending.append(("b", "n"))
            self.flush()
            self.nullable_struct("n < 0", field.struct, target, depth)
        else:
            self.assign_struct(field.struct, target, depth)

    def assign_struct(self, cls: type[AnyStruct], target: str, depth: int) -> None:
        made = self.struct(cls, depth + 1)
        self.emit(f"{target} = {made}")

    def nullable_struct(self, is_null: str, cls: type[AnyStruct], target: str, depth: int) -> None:
        self.emit(f"if {is_null}:", f"    {target} = None")
        with self.block("else:"):
            self.assign_struct(cls, target, depth)

    def sized(self, field: Field, target: str, compact: bool, nullable: bool) -> None:
        """Emit code that reads a length-prefixed array, string or bytes field.

        The length of null is -1, and the compact form stores the length plus one.
        """
        if nullable and compact and field.is_array and field.struct is not None and self.optional is None:
            # Mostly null: then what follows is read together with its count.
            self.pending.append(("B", _COUNT))
            self.optional = field, target
            return
        short = field.kind == "string" and not field.is_array
        self.pending.append(("B" if compact else "h" if short else "i", "n"))
        self.flush()
        if nullable:
            self.emit("if not n:" if compact else "if n == -1:", f"    {target} = None")
            with self.block("else:"):
                self.present(field, target, compact)
        else:
            if compact:
                self.emit("if not n:", "    raise Misfit")
            self.present(field, target, compact)

    def present(self, field: Field, target: str, compact: bool) -> None:
        """Emit code that reads the content of a non-null field whose length prefix is already in `n`."""
        if not compact:
            self.emit("if n < 0:", "    raise Misfit")
        elif field.is_array or field.kind == "string":
            self.emit(
                "if n > 127:", f"    n, p = {'long_length' if field.is_array else 'long_text_length'}(data, p, n)"
            )
        else:
            with self.block("if n > 127:"):  # Two-byte lengths are common here, so they are read inline.
                self.emit("q = data[p]", "if 0 < q < 128:", "    n += 128 * q - 128", "    p += 1")
                self.emit("else:", "    n, p = long_length(data, p, n)")
        length = "n - 1" if compact else "n"
        if not field.is_array:
            decode = ".decode()" if field.kind == "string" else ""
            self.emit(f"q = p + {length}", f"{target} = data[p:q]{decode}", "p = q")
        elif field.struct is not None:
            self.emit(f"{target}, p = {self.array(field.struct)}(data, p, {length})")
        elif field.kind == "string":
            self.emit(f"{target} = []")
            with self.block(f"for _ in range({length}):"):
                self.sized(field._replace(is_array=False), "item", compact, nullable=False)
                self.emit(f"{target}.append(item)")
        elif field.kind == "uuid":
            self.emit(f"q = p + 16 * ({length})", "if q > len(data):", "    raise Misfit")
            self.emit(f"{target} = [data[i:i + 16] for i in range(p, q, 16)]", "p = q")
        else:
            char = FIXED[field.kind]
            if compact:
                self.emit("n -= 1")
            self.emit(
                "if n:",
                f"    {target} = [*{self.any_count('', char, 'unpack_from')}[n](data, p)]",
            )
            self.emit(f"    p += n * {struct.calcsize('>' + char)}", "else:", f"    {target} = []")

    def tags(self, known: list[Field], depth: int) -> None:
        """Emit code that reads the tagged fields at the end of a struct. Almost always there are none."""
        self.pending.append(("B", "n"))
        self.flush()
        tags, tag, last, stop = (_variable(name, depth) for name in ("tags", "tag", "last", "stop"))
        self.emit(*(f"{_variable(field.attr, depth)} = {default_source(field)}" for field in known), f"{tags} = ()")
        if not known:
            self.emit("if n:", f"    {tags}, p = read_tags(data, p, n)")
            return
        with self.block("if n:"):
            self.emit("if n > 127:", "    n, p = long_varint(data, p, n)", f"{last} = -1")
            with self.n_times(f"{tags}_left"):
                self.emit(f"{tag} = data[p]", "n = data[p + 1]", "p += 2")
                self.emit(f"if {tag} > 127 or n > 127:", f"    {tag}, n, p = long_tag(data, p - 2)")
                self.emit(f"{stop} = p + n", f"if {tag} <= {last} or {stop} > len(data):", "    raise Misfit")
                self.emit(f"{last} = {tag}")
                for number, field in enumerate(known):
                    with self.block(f"{'elif' if number else 'if'} {tag} == {field.tag}:"):
                        self.tagged_field(field, _variable(field.attr, depth), depth)
                with self.block("else:"):
                    # Appending to a tuple takes quadratic time, so the number of unknown tags is limited.
                    self.emit(f"if len({tags}) == {_UNKNOWN_TAGS_MAX}:", "    raise Misfit")
                    self.emit(f"{tags} += (({tag}, data[p:{stop}]),)", f"p = {stop}")
                self.emit(f"if p != {stop}:", "    raise Misfit")

    def tagged_field(self, field: Field, target: str, depth: int) -> None:
        """Emit code that reads the value of a tagged field.

        In a tagged field, the presence flag of a nullable struct is a varint.
        """
        if field.struct is not None and not field.is_array and self.version in field.nullable:
            self.emit("n, p = read_varint(data, p)")
            self.nullable_struct("not n", field.struct, target, depth)
        else:
            self.field(field, target, depth, compact=True)
            self.flush()


def _variable(name: str, depth: int) -> str:
    """Return a variable name for generated code that cannot clash with another variable or a class."""
    return f"{name}_{depth or ''}"


def _size(items: list[Item]) -> int:
    """Return the total size in bytes of the fixed-width items."""
    return struct.calcsize(">" + "".join(char for char, _ in items))
