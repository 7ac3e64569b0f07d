"""Helpers that build Python source line by line and execute it, for `reader_source` and `writer_source`."""

import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

from pykraft.protocol.codec.failures import Misfit
from pykraft.protocol.layout import Field, has_tagged_fields, layout, tagged
from pykraft.protocol.structs import AnyStruct, FrozenStruct

# Begins the name of the struct that is the default of its class.
_DEFAULT: Final = "DEFAULT_"


class Module:
    """The generated source of the decoder or encoder for one message version: constants, then functions."""

    def __init__(self, version: int, *, flexible: bool, runs: Callable[[type[AnyStruct], int], bool]) -> None:
        self.version = version
        self.flexible = flexible
        self.runs = runs  # whether arrays of a struct in a version are read and written in runs
        self.constants: dict[str, str] = {}  # maps each expression to the name of its constant
        self.functions: dict[str, str] = {}  # names and sources

    def lacks(self, name: str) -> bool:
        """Reserve a function name, and return whether that function still has to be generated."""
        return name not in self.functions and not self.functions.setdefault(name, "")

    def in_runs(self, decorator: str, cls: type[AnyStruct]) -> str:
        """Return the decorator line that enables the bulk path for arrays of `cls`, or "" if it does not apply."""
        return f"@{decorator}({cls.__name__}, {self.version}, {self.flexible})" if self.runs(cls, self.version) else ""

    def text(self) -> str:
        constants = "".join(f"{name} = {value}\n" for value, name in self.constants.items())
        return "\n\n".join([constants, *self.functions.values()])


class Function:
    """Builds the source of one generated function."""

    def __init__(self, module: Module) -> None:
        self.module = module
        self.version = module.version
        self.flexible = module.flexible
        self.lines: list[str] = []
        self.indent = 1

    def emit(self, *lines: str) -> None:
        """Add source lines at the current indentation."""
        self.lines += ["    " * self.indent + line for line in lines]

    @contextmanager
    def block(self, head: str) -> Iterator[None]:
        """Emit the header line of a block, and indent the lines emitted inside the `with` statement."""
        self.emit(head)
        self.indent += 1
        yield
        self.indent -= 1

    def finish(self, name: str, parameters: str, decorator: str = "") -> None:
        """Add the completed function's source to the generated module."""
        head = [decorator] if decorator else []
        self.module.functions[name] = "\n".join([*head, f"def {name}({parameters}):", *self.lines, ""])

    def packer(self, fmt: str, method: str) -> str:
        """Define a constant for a method of the `struct.Struct` with this format, and return the constant's name."""
        return self._constant("s", f'Packer(">{fmt}").{method}')

    def any_count(self, before: str, char: str, method: str) -> str:
        """Define a constant for a `wire.AnyCount` table of array packers or unpackers, and return its name."""
        return self._constant("numbers", f'AnyCount("{before}", "{char}", "{method}")')

    def _constant(self, prefix: str, value: str) -> str:
        constants = self.module.constants
        return constants.setdefault(value, f"{prefix}{len(constants)}")


def default_source(field: Field) -> str:
    """Return the source expression for a field's default. A mutable default is created anew each time."""
    if isinstance(field.default, FrozenStruct):
        return f"{_DEFAULT}{type(field.default).__name__}"
    return f"{type(field.default).__name__}()" if isinstance(field.default, AnyStruct) else repr(field.default)


def not_default(field: Field, value: str) -> str:
    """Return the source of a condition that is true if `value` differs from the field's default."""
    if field.default is None:
        return f"{value} is not None"
    if field.default is False:
        return value
    if field.default is True:
        return f"not {value}"
    if field.default == [] and not field.nullable:
        return f"len({value})"  # raises TypeError for None
    if isinstance(field.default, AnyStruct):
        default = f"{_DEFAULT}{type(field.default).__name__}"
        return f"({value} is not {default} and {value} != {default})"
    return f"{value} != {default_source(field)}"


def beside_the_line(cls: type[AnyStruct], version: int, value: str) -> list[str]:
    """Return source expressions that test whether a struct holds more than this version's untagged fields.

    They detect two rare cases: a tagged field is set, or a non-ignorable field that the version lacks has a non-default
    value.
    """
    missing = [field for field in layout(cls) if version not in field.versions and not field.ignorable]
    found = [not_default(field, f"{value}.{field.attr}") for field in (*missing, *tagged(cls, version))]
    return [*found, f"{value}.unknown_tagged_fields"] if has_tagged_fields(cls) else found


def run(source: str, cls: type[AnyStruct], name: str, given: dict[str, Any]) -> Any:
    """Execute generated source, and return the object that it defines as `name`.

    The source can use the names in `given`, and the globals of the module that defines `cls`.
    """
    module = vars(sys.modules[cls.__module__])
    structs = [member for member in module.values() if isinstance(member, type) and issubclass(member, AnyStruct)]
    defaults = {
        f"{_DEFAULT}{type(field.default).__name__}": field.default
        for member in structs
        for field in layout(member)
        if isinstance(field.default, AnyStruct)
    }
    namespace: dict[str, Any] = {**module, **defaults, "Packer": struct.Struct, "Misfit": Misfit, **given}
    exec(compile(source, f"<{name} {cls.__name__}>", "exec"), namespace)
    return namespace[name]
