"""Generates the bulk readers and writers that `runs` uses for structs with the same byte layout."""

import re
from typing import Final

from pykraft.protocol.codec.source import beside_the_line, default_source
from pykraft.protocol.layout import FIXED, Field, layout, untagged
from pykraft.protocol.shapes import Part, Shape, Shaped, sized
from pykraft.protocol.structs import AnyStruct

ITEMS_MAX: Final = 32
"""The maximum length of a numeric array in a struct that is coded in bulk. Each element needs its own variable."""


def suits(cls: type[AnyStruct], version: int) -> bool:
    """Return whether arrays of this struct can be read and written in bulk.

    The struct must have no nested struct, and each of its arrays must be numeric or nullable (those are usually null).
    """
    return all(
        (field.struct is None and (_is_number(field) or not field.is_array))
        or (field.is_array and version in field.nullable)
        for field in untagged(cls, version)
    )


def fits(cls: type[AnyStruct], version: int, shape: Shape) -> bool:
    """Return whether a struct's arrays, with the lengths in `shape`, are short enough for the bulk codec."""
    return all(
        not field.is_array or length <= (ITEMS_MAX if _is_number(field) else 0)
        for field, length in zip(sized(cls, version), shape, strict=True)
    )


def example(cls: type[AnyStruct], version: int) -> Shape:
    """Return sample field lengths for displaying generated code: 3 for numeric arrays, null for other arrays, and 8 for
    strings and bytes.
    """
    return tuple(8 if not field.is_array else 3 if _is_number(field) else -1 for field in sized(cls, version))


def _is_number(field: Field) -> bool:
    return field.kind in FIXED and field.kind != "uuid"


def shape_of(cls: type[AnyStruct], version: int) -> str:
    """Generate `shape_of(struct)`, which returns the lengths of a struct's variable-length fields.

    It counts the characters of a string, so structs with non-ASCII strings do not match their bulk codec.
    """
    return f"def shape_of(e):\n    return {_shape(cls, version)}\n"


def writer_of_known(cls: type[AnyStruct], version: int) -> str:
    """Generate `write(structs, out)`, which looks up each struct's writer in `write_one` by its field lengths.

    The generated function raises KeyError at the first struct that has no writer.
    """
    shape = _shape(cls, version)
    return f"def write(structs, out):\n    for e in structs:\n        out.append(write_one[{shape}](e))\n"


def _shape(cls: type[AnyStruct], version: int) -> str:
    """Return the source of a tuple with the lengths of the variable-length fields of the struct `e`."""
    lengths = ""
    for field in sized(cls, version):
        null = f"-1 if e.{field.attr} is None else " if version in field.nullable else ""
        lengths += f"{null}len(e.{field.attr}), "
    return f"({lengths})"


def reader(shaped: Shaped) -> str:
    """Return the source of two functions that decode structs of one byte layout in bulk.

    `read(data, p, n)` returns (structs, end position), or None unless all n structs have this layout. `read_run(run)`
    decodes bytes that are known to contain only such structs. The source assigns the pair to the variable `both`.
    """
    fmt = "".join("x" * len(part.prefix) + part.fmt for part in shaped.parts) + "x" * shaped.flexible
    variables = "".join(f"{name}, " for part in shaped.parts for name in _variables(part))
    columns: dict[int, list[str]] = {}
    for at, byte in shaped.marks():
        columns.setdefault(byte, []).append(f"run[{at}::{shaped.size}]")
    same = "".join(f" and {' == '.join(places)} == {bytes((byte,))!r} * n" for byte, places in columns.items())
    read = {part.field.attr: _read(part) for part in shaped.parts}
    arguments = ", ".join(read.get(field.attr) or default_source(field) for field in layout(shaped.cls))
    made = f"{shaped.cls.__name__}({arguments})"
    return f"""\
rows = Packer(">{_with_counts(fmt)}").iter_unpack


def read(data, p, n):
    q = p + n * {shaped.size}
    run = data[p:q]
    if len(run) == n * {shaped.size}{same}:
        return [{made} for ({variables}) in rows(run)], q


def read_run(run):
    return [{made} for ({variables}) in rows(run)]


both = read, read_run
"""


def writer(shaped: Shaped) -> str:
    """Return the source of two functions that encode structs of one byte layout, and raise for any other layout.

    They are `write(structs, out)` and `write_one(struct) -> bytes`. The source assigns the pair to the variable `both`.
    """
    lines, fmt, values = list[str](), "", list[str]()
    for part in shaped.parts:
        checks, items = _written(part)
        lines += checks
        fmt += "B" * len(part.prefix) + part.fmt
        values += [*map(str, part.prefix), *items]
    if others := beside_the_line(shaped.cls, shaped.version, "e"):
        lines += [f"if {' or '.join(others)}:", "    raise Misfit"]
    packed = f"pack({', '.join(values)})"
    return "\n".join(
        [
            f'pack = Packer(">{_with_counts(fmt)}{"x" * shaped.flexible}").pack',
            "",
            "",
            "def write_one(e):",
            *(f"    {line}" for line in lines),
            f"    return {packed}",
            "",
            "",
            "def write(structs, out):",
            "    w = out.append",
            "    for e in structs:",
            *(f"        {line}" for line in lines),
            f"        w({packed})",
            "",
            "",
            "both = write, write_one",
            "",
        ]
    )


def _with_counts(fmt: str) -> str:
    """Shorten a `struct` format with repeat counts, such as `3i` for `iii`, which is 5% faster."""
    return re.sub(r"([a-zA-Z])\1+", lambda same: f"{len(same[0])}{same[1]}", fmt)


def _variables(part: Part) -> list[str]:
    """Return the names of the generated variables that hold a field. An array has one for each element."""
    name = f"{part.field.attr}_"
    if part.field.is_array:
        return [f"{name}{number}" for number in range(part.length)]
    return [name] if part.fmt else []


def _read(part: Part) -> str:
    """Return the expression that builds a field's value from its unpacked variables."""
    if part.length < 0:
        return "None"
    variables = ", ".join(_variables(part))
    if part.field.is_array:
        return f"[{variables}]"
    return f"{variables}.decode()" if part.field.kind == "string" else variables


def _written(part: Part) -> tuple[list[str], list[str]]:
    """Return the source lines that validate a field of the struct `e`, and the expressions to pack for it."""
    value, variables = f"e.{part.field.attr}", _variables(part)
    if part.length < 0:
        return [f"if {value} is not None:", "    raise Misfit"], []
    if part.field.is_array:
        return [f"[{', '.join(variables)}] = {value}"], variables
    if part.field.is_sized:
        text = ".encode()" if part.field.kind == "string" else ""
        [name] = variables
        return [f"{name} = {value}{text}", f"if len({name}) != {part.length}:", "    raise Misfit"], variables
    return [f"if len({value}) != 16:", "    raise Misfit"] if part.field.kind == "uuid" else [], [value]
