"""Options that several kinds of rules have in common."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from enum import Enum
from typing import Any, Final

import trio

from pykraft.faults.errors import FaultError, unknown
from pykraft.faults.rule import Frequency, Rule

FREQUENCY: Final = tuple(Frequency.__dataclass_fields__)
"""The options that say how often a rule applies."""


@dataclass(frozen=True, slots=True)
class Delay:
    """The delay and the hold that a rule applies before its other actions. Raises FaultError for a negative delay."""

    delay_s: float = 0.0
    hold: bool = False

    def __post_init__(self) -> None:
        if self.delay_s < 0:
            raise FaultError(f"delay_s={self.delay_s}: give the seconds to wait")

    def __bool__(self) -> bool:
        return self.hold or self.delay_s > 0

    async def wait(self, rule: Rule[Any]) -> None:
        """Sleep for `delay_s` and then, if `hold` is set, wait until the rule is released."""
        if self.delay_s:
            await trio.sleep(self.delay_s)
        if self.hold:
            await rule.hold()


def frequency(options: Mapping[str, Any], *others: str) -> Frequency:
    """Build the `Frequency` of a fault rule from options such as `times` and `nth`.

    Raises FaultError for an unknown option, with a spelling suggestion. `others` are further names to suggest.
    """
    for name in options:
        if name not in FREQUENCY:
            raise unknown("option", name, [*others, *FREQUENCY, "optional"])
    return Frequency(**options)


def take(options: dict[str, Any], names: Iterable[str]) -> dict[str, Any]:
    """Remove the named options from `options`, and return them."""
    return {name: options.pop(name) for name in names if name in options}


def description(function: str, *arguments: object, fields: Collection[str] = (), **options: object) -> str:
    """Format a rule as the call that created it. Options with default values are omitted, unless in `fields`."""
    defaults = {"times": 1, "delay_s": 0}
    parts = [repr(each) for each in arguments]
    parts += [
        f"{name}={_shown(value)}"
        for name, value in options.items()
        if name in fields or not (value is False or value == defaults.get(name))
    ]
    return f"{function}({', '.join(parts)})"


def _shown(value: object) -> str:
    return repr(value.name) if isinstance(value, Enum) else getattr(value, "__name__", None) or repr(value)
