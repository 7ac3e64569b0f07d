"""Locates the fields that failed a comparison in a case's recorded messages, so that a page can highlight them."""

from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from pykraft.conformance.rows import Comparison, text

type Place = tuple[str | int, ...]
"""The index of a message, followed by the keys and indexes that lead to one of its fields."""


class _Field(NamedTuple):
    place: Place
    path: str
    value: Any

    def has(self, row: Comparison) -> bool:
        return text(self.value, self.path.rpartition(".")[2]) == row.actual


def marks(messages: Sequence[tuple[str, Any]], rows: Sequence[Comparison]) -> dict[Place, Comparison]:
    """Locate the message field of each failed comparison, so that the HTML page can highlight it.

    Comparisons that concern no single field are omitted. `messages` has the name and JSON of each message up to the
    failed check, and `rows` includes the comparisons that passed.
    """
    fields = [each for index, (name, message) in enumerate(messages) for each in _fields((index,), name, message)]
    found = _of_parts(fields, [row for row in rows if row.part])
    for row in rows:
        if row.differs and not row.part:
            same = [each for each in fields if row.field in (each.path, each.path.rpartition(".")[2]) and each.has(row)]
            found |= {each.place: row for each in same if each.place[0] == same[-1].place[0]}
    return found


def _of_parts(fields: Sequence[_Field], rows: Sequence[Comparison]) -> dict[Place, Comparison]:
    """Locate the failed comparisons of a case that checks the same field for several requests.

    Searches backwards for consecutive occurrences of the field whose values equal the actual values in `rows`.
    """
    by_path: dict[str, list[_Field]] = {}
    for each in reversed(fields) if rows else ():
        if each.path.rpartition(".")[2] == rows[0].field.rpartition(".")[2]:
            by_path.setdefault(each.path, []).append(each)
    for backwards in by_path.values():
        for start in range(len(backwards) - len(rows) + 1):
            pairs = list(zip(backwards[start : start + len(rows)], reversed(rows), strict=True))
            if all(each.has(row) for each, row in pairs):
                return {each.place: row for each, row in pairs if row.differs}
    return {}


def _fields(place: Place, path: str, value: Any) -> Iterator[_Field]:
    if isinstance(value, dict):
        for key, each in value.items():
            yield _Field((*place, key), f"{path}.{key}", each)
            yield from _fields((*place, key), f"{path}.{key}", each)
    elif isinstance(value, list):
        for index, each in enumerate(value):
            yield from _fields((*place, index), f"{path}[]", each)
