"""Compares two responses that are given as dictionaries and lists. The order of a list's entries does not count."""

from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple

from pykraft.conformance.endpoint.messages import KEYS, FieldValue, FieldValues

ABSENT: Final = "(absent)"


class FieldDifference(NamedTuple):
    """A differing field, such as `topics.partitions.offset`, with both values. `where` has the keys on its path."""

    field: str
    expected: FieldValue
    actual: FieldValue
    where: str


def merged(entries: Iterable[FieldValues]) -> list[FieldValues]:
    """Merge list entries of the same topic, and drop duplicates and topics without partitions.

    An entry with an `error_code` field, or whose partitions are plain indexes, is only dropped if it is a duplicate.
    """
    found: dict[str, FieldValues] = {}
    for entry in entries:
        inner = next((each for each in ("partitions", "partition_responses") if each in entry), None)
        if inner is None or "error_code" in entry or not all(isinstance(each, dict) for each in entry[inner]):
            found[repr(entry)] = entry
        elif entry[inner]:
            known = found.setdefault(repr(entry | {inner: None}), entry | {inner: []})
            known[inner] = merged(known[inner] + entry[inner])
    return list(found.values())


def compare(expected: FieldValue, actual: FieldValue, field: str = "", where: str = "") -> Iterator[FieldDifference]:
    """Yield the differences between two values. If a struct's error code differs, its other fields are ignored."""
    if expected == actual:
        return
    if isinstance(expected, dict) and isinstance(actual, dict):
        for name in ["error_code"] if expected.get("error_code") != actual.get("error_code") else expected:
            yield from compare(expected[name], actual.get(name, ABSENT), f"{field}.{name}".lstrip("."), where)
    elif isinstance(expected, list) and isinstance(actual, list) and isinstance((expected or actual)[0], dict):
        pairs: dict[str, tuple[list[FieldValue], list[FieldValue]]] = defaultdict(lambda: ([], []))
        for position, entries in enumerate((expected, actual)):
            for entry in sorted(entries, key=_in_any_order):
                pairs[" ".join(str(entry[name]) for name in KEYS if name in entry)][position].append(entry)
        for key, (wanted, found) in pairs.items():
            if len(wanted) != len(found):
                yield FieldDifference(field, wanted or ABSENT, found or ABSENT, f"{where}/{key}")
            else:
                for one, other in zip(wanted, found, strict=True):
                    yield from compare(one, other, field, f"{where}/{key}")
    else:
        yield FieldDifference(field, expected, actual, where)


def _in_any_order(value: FieldValue) -> str:
    """Return a canonical string for comparing values, in which all nested lists are sorted."""
    if isinstance(value, dict):
        return repr([_in_any_order(each) for each in value.values()])
    return repr(sorted(map(_in_any_order, value)) if isinstance(value, list) else value)
