"""Finds breaking changes: entries of a release's API listing that a later listing removes or restricts.

Each entry is a name with details. The first word of the details decides which changes are compatible:

| details | a later release may |
|---|---|
| none | have any details |
| `= VALUE` | change nothing |
| `(a, b=1)`, `async (a)` | add optional parameters behind the positional ones, and make a parameter optional |
| `fields a b` | add fields at the end |
| `accepts --a --ab` | accept more abbreviations |
| `requires --a --b` | require less, and accept more spellings |
| `takes 1..1 of a|b` | take more values and more choices |
"""

from __future__ import annotations

import ast
import inspect
from collections.abc import Iterator
from inspect import Parameter

from tools.public_api import Listing


def breaks(released: Listing, current: Listing) -> dict[str, str]:
    """Return the names in the API listing `released` that `current` removes or restricts, each with the reason."""
    found = {}
    for name, old in released.items():
        if name not in current:
            found[name] = "is gone"
        elif old and old != current[name] and (reasons := list(_narrowings(old, current[name]))):
            found[name] = f"{'; '.join(reasons)}: was `{old}`, is `{current[name]}`"
    return found


def _narrowings(old: str, new: str) -> Iterator[str]:
    kind = _kind(old)
    if kind != _kind(new) or kind == "=":
        yield "has changed"
    elif kind == "fields":
        if new.split()[: len(old.split())] != old.split():
            yield "has other fields at the released positions"
    elif kind == "accepts":
        yield from (f"no longer accepts {each}" for each in old.split() if each not in new.split())
    elif kind == "requires":
        yield from _newly_required(old.split()[1:], new.split()[1:])
    elif kind == "takes":
        yield from _narrower_argument(old, new)
    else:
        yield from _narrower_signature(_parameters(old), _parameters(new))


def _kind(details: str) -> str:
    return "function" if details.startswith("(") else details.partition(" ")[0]


def _newly_required(old: list[str], new: list[str]) -> Iterator[str]:
    for alternatives in new:
        if not any(set(each.split("|")) <= set(alternatives.split("|")) for each in old):
            yield f"newly requires {alternatives}"


def _narrower_argument(old: str, new: str) -> Iterator[str]:
    (old_least, old_most), (least, most) = (map(float, each.split()[1].split("..")) for each in (old, new))
    if least > old_least or most < old_most or (old_most == 0) != (most == 0):
        yield "takes another number of values"
    if "repeated" in old.split() and "repeated" not in new.split():
        yield "cannot be repeated"
    old_choices, choices = (set(each.partition(" of ")[2].split("|")) - {""} for each in (old, new))
    if choices and not (old_choices and old_choices <= choices):
        yield "has fewer choices"


def _parameters(signature: str) -> list[Parameter]:
    """Parse a listed signature. A default is kept as its source text."""
    function = ast.parse(f"def f{signature.removeprefix('async ')}: pass").body[0]
    assert isinstance(function, ast.FunctionDef)
    arguments = function.args
    positional = [*arguments.posonlyargs, *arguments.args]
    defaults = dict(zip(reversed(positional), reversed(arguments.defaults), strict=False))
    defaults |= {each: value for each, value in zip(arguments.kwonlyargs, arguments.kw_defaults, strict=True) if value}
    kinds: dict[inspect._ParameterKind, list[ast.arg | None]] = {
        Parameter.POSITIONAL_ONLY: [*arguments.posonlyargs],
        Parameter.POSITIONAL_OR_KEYWORD: [*arguments.args],
        Parameter.VAR_POSITIONAL: [arguments.vararg],
        Parameter.KEYWORD_ONLY: [*arguments.kwonlyargs],
        Parameter.VAR_KEYWORD: [arguments.kwarg],
    }
    return [
        Parameter(each.arg, kind, default=ast.unparse(defaults[each]) if each in defaults else Parameter.empty)
        for kind, names in kinds.items()
        for each in names
        if each is not None
    ]


def _narrower_signature(old: list[Parameter], new: list[Parameter]) -> Iterator[str]:
    kept = []
    for position, before in enumerate(old):
        now = _counterpart(before, position, new)
        kept.append(now)
        if now is None:
            yield f"{before.name} cannot be passed as before"
        elif before.default not in (Parameter.empty, now.default):
            yield f"{before.name} has another default"
    for now in new:
        if now not in kept and now.default is now.empty and now.kind not in (now.VAR_POSITIONAL, now.VAR_KEYWORD):
            yield f"newly requires {now.name}"


def _counterpart(old: Parameter, position: int, new: list[Parameter]) -> Parameter | None:
    """Return the parameter in `new` that can be passed in every way that `old` could, or None."""
    if old.kind in (old.VAR_POSITIONAL, old.VAR_KEYWORD):
        same = new[position : position + 1] if old.kind is old.VAR_POSITIONAL else new
        return next((each for each in same if each.kind is old.kind), None)
    if old.kind is old.KEYWORD_ONLY:
        by_name = (old.KEYWORD_ONLY, old.POSITIONAL_OR_KEYWORD)
        return next((each for each in new if each.name == old.name and each.kind in by_name), None)
    if position >= len(new):
        return None
    now = new[position]
    if old.kind is old.POSITIONAL_ONLY:
        return now if now.kind in (old.POSITIONAL_ONLY, old.POSITIONAL_OR_KEYWORD) else None
    return now if (now.name, now.kind) == (old.name, old.kind) else None
