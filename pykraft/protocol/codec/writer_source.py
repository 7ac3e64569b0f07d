"""Generates the Python source of the encoder for one version of a message.

`python -m codegen show NAME VERSION` prints it. There is one function for the message and one for each struct type that
occurs in an array. In all of them `w` appends bytes to the list `out`, which is joined at the end. `x` is the next
value to write, and `n` is its length (plus one in compact form).
"""

import struct
from typing import Final

from pykraft.protocol.codec.source import Function, Module, beside_the_line, not_default
from pykraft.protocol.codec.wire import STRUCTS_AT_ONCE
from pykraft.protocol.layout import FIXED, Field, field_is_flexible, has_tagged_fields, layout, tagged, untagged
from pykraft.protocol.structs import AnyStruct, TopStruct

# A format character and the expression for the value; for `x`, which is a zero, there is none.
type Item = tuple[str, str]

_ZERO: Final = 'b"\\x00"'
_NO_TAGS: Final[Item] = ("x", "")


class Writer(Function):
    """Generates one encoding function.

    Consecutive fixed-width fields are collected in `pending`, so that the generated code packs them in one call.
    """

    def __init__(self, module: Module) -> None:
        super().__init__(module)
        self.pending: list[Item] = []
        # In a loop over structs: the variables for the arrays of the struct before.
        self.repeated: list[str] | None = None

    def encode(self, cls: type[TopStruct]) -> None:
        """Generate `encode(message) -> bytes`."""
        with self.block("try:"):
            if self.is_fixed(cls):
                others = " or ".join(beside_the_line(cls, self.version, "m"))
                self.emit(f"if not ({others}):", f"    return {self.packed(*self.items(cls, 'm'))}")
            self.emit("out = []", "w = out.append")
            self.struct(cls, "m", 0)
            self.emit('return b"".join(out)')
        self.emit("except WRITE_FAILURES:", "    pass")
        self.emit(f"return encode_carefully({cls.__name__}, m, {self.version})")
        self.finish("encode", "m")

    def array(self, cls: type[AnyStruct]) -> str:
        """Generate `array_of_…(structs, out)` unless it exists, and return its name."""
        name = f"array_of_{cls.__name__}"
        if self.module.lacks(name):
            function = Writer(self.module)
            function.repeated = []
            with function.block("for e in structs:"):
                function.struct(cls, "e", 0)
            function.lines[:0] = ["    w = out.append", *(f"    {name} = None" for name in function.repeated)]
            function.finish(name, "structs, out", self.module.in_runs("write_in_runs", cls))
        return name

    def is_fixed(self, cls: type[AnyStruct]) -> bool:
        """Return whether the version is flexible and all untagged fields of the struct are numbers or booleans."""
        return self.flexible and all(
            field.kind in FIXED and field.kind != "uuid" and not field.is_array for field in untagged(cls, self.version)
        )

    def items(self, cls: type[AnyStruct], value: str) -> list[Item]:
        """Return the (format, expression) pairs that pack an all-numeric struct without tagged fields."""
        return [*((FIXED[field.kind], f"{value}.{field.attr}") for field in untagged(cls, self.version)), _NO_TAGS]

    def packed(self, *items: Item) -> str:
        """Return the source expression that packs the items in one call."""
        fmt = "".join(char for char, _ in items)
        return f"{self.packer(fmt, 'pack')}({', '.join(value for _, value in items if value)})"

    def flush(self) -> None:
        """Emit code that writes the pending values in one call."""
        if self.pending:
            self.emit(f"w({self.packed(*self.pending)})")
            self.pending.clear()

    def struct(self, cls: type[AnyStruct], value: str, depth: int) -> None:
        """Emit code that writes a struct at nesting level `depth`."""
        for field in layout(cls):
            if self.version not in field.versions:
                if not field.ignorable:
                    self.emit(f"if {not_default(field, f'{value}.{field.attr}')}:", "    raise Misfit")
            elif self.version not in field.tagged:
                compact = field_is_flexible(field, self.flexible, self.version)
                self.field(field, f"{value}.{field.attr}", depth, compact)
        if self.flexible:
            self.tags(cls, value, depth)
        elif has_tagged_fields(cls):
            self.emit(f"if {value}.unknown_tagged_fields:", "    raise Misfit")
        self.flush()

    def field(self, field: Field, value: str, depth: int, compact: bool) -> None:
        """Emit code that writes a field, whose source expression is `value`."""
        nullable = self.version in field.nullable
        if field.is_sized:
            self.sized(field, value, compact, nullable)
        elif field.struct is None:
            if field.kind == "uuid":
                self.emit(f"if len({value}) != 16:", "    raise Misfit")
            self.pending.append((FIXED[field.kind], value))
        elif nullable:
            self.flush()
            self.nullable_struct(field.struct, value, depth, absent='b"\\xff"')
        else:
            self.struct(field.struct, value, depth + 1)

    def nullable_struct(self, cls: type[AnyStruct], value: str, depth: int, absent: str) -> None:
        inner = f"x_{depth}"
        self.emit(f"{inner} = {value}", f"if {inner} is None:", f"    w({absent})")
        with self.block("else:"):
            self.emit('w(b"\\x01")')
            self.struct(cls, inner, depth + 1)

    def sized(self, field: Field, value: str, compact: bool, nullable: bool) -> None:
        """Emit code that writes a length-prefixed array, string or bytes field.

        The length of null is -1, and the compact form stores the length plus one.
        """
        text = field.kind == "string" and not field.is_array
        length = "B" if compact else "h" if text else "i"
        if nullable:
            null = self.packed(*self.pending, (length, "0" if compact else "-1"))
            self.emit(f"x = {value}", "if x is None:", f"    w({null})")
            with self.block("else:"):
                if text:
                    self.emit("x = x.encode()")
                self.present(field, compact, length)
        else:
            self.emit(f"x = {value}.encode()" if text else f"x = {value}")
            self.present(field, compact, length)

    def present(self, field: Field, compact: bool, length: str) -> None:
        """Emit code that writes the length and content of the non-null value in the generated variable `x`."""
        waiting, self.pending = self.pending, []
        if field.is_array and field.kind in FIXED and field.kind != "uuid":
            self.numbers(waiting, FIXED[field.kind], compact)
            return
        self.emit("n = len(x) + 1" if compact else "n = len(x)")
        one_call = f"w({self.packed(*waiting, (length, 'n'))})"
        if compact:
            before = f"{self.packed(*waiting)} + " if waiting else ""
            varint = "text_length" if field.kind == "string" and not field.is_array else "varint"
            self.emit("if n < 128:", f"    {one_call}", "else:", f"    w({before}{varint}(n))")
        else:
            self.emit(one_call)
        if not field.is_array:
            self.emit("w(x)")
        elif field.struct is not None:
            self.struct_array(field, field.struct)
        elif field.kind == "string":
            with self.block("for item in x:"):
                self.sized(field._replace(is_array=False), "item", compact, nullable=False)
        else:
            with self.block("if x:"):
                self.emit("if {*map(len, x)} != {16}:", "    raise Misfit", 'w(b"".join(x))')

    def struct_array(self, field: Field, cls: type[AnyStruct]) -> None:
        """Emit code that writes the array of structs in the generated variable `x`.

        If the previous parent struct had the same list object, its bytes are reused. Responses often share a list, for
        example the configs of new topics.
        """
        write = self.array(cls)
        any_length = (
            f"if n > {STRUCTS_AT_ONCE}:",
            f"    write_in_pieces({write}, x, out)",
            "else:",
            f"    {write}(x, out)",
        )
        if self.repeated is None:
            self.emit(*any_length)
            return
        last, first, end, part = (f"{field.attr}_{name}" for name in ("last", "first", "end", "part"))
        self.repeated.append(last)
        with self.block(f"if x is {last}:"):
            self.emit(f'{part} = {part} or b"".join(out[{first}:{end}])', f"w({part})")
        with self.block("else:"):
            self.emit(f"{first} = len(out)", *any_length, f'{last}, {end}, {part} = x, len(out), b""')

    def numbers(self, waiting: list[Item], char: str, compact: bool) -> None:
        """Emit code that writes the pending values `waiting`, then the numeric array `x` with its length.

        They are packed in one call unless the length is a multi-byte varint.
        """
        before = "".join(char for char, _ in waiting)
        values = "".join(f"{value}, " for _, value in waiting if value)
        self.emit("n = len(x)")
        if not compact:
            self.emit(f"w({self.any_count(before + 'i', char, 'pack')}[n]({values}n, *x))")
            return
        self.emit("if not n:", f"    w({self.packed(*waiting, ('B', '1'))})")
        self.emit("elif n < 127:", f"    w({self.any_count(before + 'B', char, 'pack')}[n]({values}n + 1, *x))")
        first = f"{self.packed(*waiting)} + " if waiting else ""
        self.emit("else:", f"    w({first}varint(n + 1) + {self.any_count('', char, 'pack')}[n](*x))")

    def tags(self, cls: type[AnyStruct], value: str, depth: int) -> None:
        """Emit code that writes a struct's non-default and unknown tagged fields."""
        known, unknown, first = tagged(cls, self.version), f"{value}.unknown_tagged_fields", f"first_{depth}"
        waiting = [*self.pending]
        present = [*(not_default(field, f"{value}.{field.attr}") for field in known), unknown]
        with self.block(f"if {' or '.join(present)}:"):
            self.flush()
            if known:
                self.emit(f"{first} = len(out)")
                for field in known:
                    self.tagged_field(field, f"{value}.{field.attr}", depth)
                # Known tags have one byte, and so has their number.
                self.emit(f"if not {unknown}:", f"    out.insert({first}, (len(out) - {first}).to_bytes())")
                self.emit("else:", f"    add_unknown_tags(out, {first}, {unknown})")
            else:
                self.emit(f"add_unknown_tags(out, len(out), {unknown})")
        self.emit("else:", f"    w({self.packed(*waiting, _NO_TAGS) if waiting else _ZERO})")
        self.pending.clear()

    def tagged_field(self, field: Field, value: str, depth: int) -> None:
        """Emit code that writes a tagged field's tag, size and content as one bytes object, unless
        it has its default.
        """
        tagged_value = f"y_{depth}"
        self.emit(f"{tagged_value} = {value}")
        with self.block(f"if {not_default(field, tagged_value)}:"):
            writes_null = self.version in field.nullable and field.default is not None
            if field.kind in FIXED and field.kind != "uuid" and not writes_null:
                if field.is_array:
                    self.emit(f'w(framed_numbers({field.tag}, {tagged_value}, "{FIXED[field.kind]}"))')
                else:
                    self.emit(f"w({self.framed(field.tag, [(FIXED[field.kind], tagged_value)])})")
            elif (
                field.struct is None
                or field.is_array
                or self.version in field.nullable
                or not self.is_fixed(field.struct)
            ):
                self.framed_parts(field, tagged_value, depth)
            else:
                with self.block(f"if {' or '.join(beside_the_line(field.struct, self.version, tagged_value))}:"):
                    self.framed_parts(field, tagged_value, depth)
                self.emit("else:", f"    w({self.framed(field.tag, self.items(field.struct, tagged_value))})")

    def framed(self, tag: int, items: list[Item]) -> str:
        """Return the source expression that packs a fixed-width tagged field with its tag and size."""
        size = struct.calcsize(">" + "".join(char for char, _ in items))
        return self.packed(("B", str(tag)), ("B", str(size)), *items)

    def framed_parts(self, field: Field, value: str, depth: int) -> None:
        """Emit code that encodes a tagged field's value into one bytes object, prefixed with its tag and size."""
        repeated, self.repeated = self.repeated, None  # These parts are joined below, so they cannot be reused.
        self.emit(f"parts_{depth} = len(out)")
        if field.struct is not None and not field.is_array and self.version in field.nullable:
            self.nullable_struct(field.struct, value, depth, absent=_ZERO)
        else:
            self.field(field, value, depth, compact=True)
            self.flush()
        self.emit(f'out[parts_{depth}:] = [framed({field.tag}, b"".join(out[parts_{depth}:]))]')
        self.repeated = repeated
