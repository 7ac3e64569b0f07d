"""Keeps generated classes and their field order compatible with earlier releases (docs/reference/stability.md).

Kafka may insert a new field anywhere in a schema, but programs pass fields by position. So the generator takes the
attribute order from the API listings of pykraft's releases, and appends new fields at the end.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Final

from codegen.schema import SchemaError

LISTINGS: Final = Path("tests/compatibility/released")

_RENAMED: Final = {
    "messages.streams_group_heartbeat_response.StreamsGroupHeartbeatResponseData": {
        "acceptable_recovery_lag": "acceptable_recovery_lag_legacy"
    },
}
"""Maps old field names to current ones, by class, for fields whose old name Kafka has reused."""


class ReleasedClasses:
    """The field order of each generated class in pykraft's releases, by `messages.MODULE.Class` or
    `records.MODULE.Class`.
    """

    def __init__(self, root: Path) -> None:
        self._orders: dict[str, list[list[str]]] = {}
        for path in sorted((root / LISTINGS).glob("*/messages.txt")):
            for line in path.read_text("utf-8").splitlines():
                name, kind, *fields = line.split()
                if kind == "fields":  # A class that a release has removed is still promised by the earlier ones.
                    self._orders.setdefault(name, []).append(fields)

    def order(self, name: str, attributes: Sequence[str]) -> list[str]:
        """Order a class's attributes so that those of earlier pykraft releases keep their positions.

        Raises SchemaError if a released attribute is missing.
        """
        released = self._latest(name)
        if missing := [each for each in released if each not in attributes]:
            raise SchemaError(
                f"{name}: the schema lacks the released field {missing[0]}. If Kafka has renamed the field, add the"
                " new name to RENAMED in codegen/import_schemas.py"
            )
        return [*released, *(each for each in attributes if each not in released)]

    def former_order(self, name: str) -> list[str] | None:
        """Return a class's field order from an earlier pykraft release, if its fields have moved since then.

        Return None if later releases at most appended fields.
        """
        latest = self._latest(name)
        for order in self._orders.get(name, ()):
            if order != latest[: len(order)]:
                return [_RENAMED.get(name, {}).get(each, each) for each in order]
        return None

    def require(self, generated: Collection[str]) -> None:
        """Raise SchemaError unless every released class is among the generated ones."""
        if missing := sorted(self._orders.keys() - generated):
            raise SchemaError(f"{missing[0]} is released, but in no schema: keep it in its schema's commonStructs")

    def _latest(self, name: str) -> list[str]:
        """Return a class's latest released field order. No release removes a field, so that is the longest one."""
        return max(self._orders.get(name, []), key=len, default=[])
