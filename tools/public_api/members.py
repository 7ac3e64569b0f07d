"""Describes functions, classes and objects: signatures and public members."""

from __future__ import annotations

import ast
import enum
import inspect
import textwrap
from collections.abc import Collection, Iterator
from functools import cache
from importlib import import_module
from typing import Any

from tools.public_api import Listing


class _Computed:
    """A placeholder, printed as `...`, for a parameter default that is not a literal."""

    def __repr__(self) -> str:
        return "..."


def find(path: str) -> Any:
    """Return the object at `module:name`, or None if this checkout does not have it."""
    module, _, name = path.partition(":")
    try:
        found = import_module(module)
    except ModuleNotFoundError as error:
        if not module.startswith(str(error.name)):
            raise
        return None
    return getattr(found, name, None) if name else found


def signature(function: Any, *, skip_first: bool = False) -> str:
    """Return the parameters as Python writes them, without annotations, with `async` for a coroutine function.

    A keyword that begins with an underscore is private, and is left out.
    """
    parameters = [
        each.replace(annotation=each.empty, default=_default(each.default))
        for each in inspect.signature(function).parameters.values()
        if not (each.kind is each.KEYWORD_ONLY and each.name.startswith("_"))
    ]
    return "async " * inspect.iscoroutinefunction(function) + str(inspect.Signature(parameters[skip_first:]))


def _default(value: object) -> object:
    if isinstance(value, enum.Enum):
        value = value.value
    is_literal = type(value) in (type(None), bool, int, float, str, bytes) or value in ((), inspect.Parameter.empty)
    return value if is_literal else _Computed()


def describe(name: str, value: Any, *, constructor: bool = True) -> Listing:
    """Return the API listing of a function's signature, or of a class's members and optionally its constructor."""
    if not inspect.isclass(value):
        return {name: signature(value) if inspect.isroutine(value) else ""}
    if issubclass(value, enum.Enum):
        return {name: ""} | {f"{name}.{key}": f"= {each.value!r}" for key, each in value.__members__.items()}
    if issubclass(value, BaseException):
        bases = [base.__name__ for base in value.__mro__ if base.__module__ == "builtins"][:-3]
        return {name: ""} | {f"{name} is a {base}": "" for base in bases} | members(name, value)
    return {name: signature(value) if constructor else ""} | members(name, value)


def members(name: str, value: Any, only: Collection[str] | None = None) -> Listing:
    """List the public members of a class or of an object, instance attributes included."""
    cls = value if inspect.isclass(value) else type(value)
    own = [base for base in cls.__mro__ if base.__module__.startswith("pykraft")]
    found: Listing = {}
    for base in reversed(own):
        found |= dict.fromkeys([*inspect.get_annotations(base), *_assigned(base)], "")
        found |= {key: _member(each) for key, each in vars(base).items() if _is_offered(key, each)}
    return {
        f"{name}.{key}": details
        for key, details in found.items()
        if (key in only if only is not None else not key.startswith("_") or key in _PROTOCOLS)
    }


_PROTOCOLS = ("__iter__", "__len__", "__getitem__", "__enter__", "__exit__", "__aenter__", "__aexit__")


def _is_offered(key: str, value: object) -> bool:
    return not key.startswith("_") or inspect.isfunction(value)


def _member(value: Any) -> str:
    if isinstance(value, staticmethod | classmethod):
        return signature(value.__func__, skip_first=isinstance(value, classmethod))
    if inspect.isfunction(value) and not value.__name__.startswith("__"):
        return signature(value, skip_first=True)
    return ""


@cache
def _assigned(cls: type) -> list[str]:
    """Return the attributes that the methods of a class assign to `self`."""
    return [
        node.attr
        for node in _syntax(cls)
        if isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store) and ast.unparse(node.value) == "self"
    ]


def _syntax(cls: type) -> Iterator[ast.AST]:
    for method in vars(cls).values():
        if inspect.isfunction(method) and inspect.unwrap(method).__code__.co_filename.endswith(".py"):
            yield from ast.walk(ast.parse(f"if 1:\n{textwrap.indent(inspect.getsource(method), ' ')}"))
