"""Keeps what a diagnosis has found about each partition or topic, until a record touches that partition or topic.

An export diagnoses the cluster after each of hundreds of changes, and most of them touch one partition.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping


class Verdicts[KeyT: Hashable, VerdictT: Hashable, ValueT]:
    """Partitions or topics, each with a value, grouped by the verdicts on them. A copy starts without any."""

    def __init__(self) -> None:
        self._known: tuple[Hashable, dict[VerdictT, dict[KeyT, ValueT]], dict[KeyT, list[VerdictT]]] | None = None
        self._touched: set[KeyT] = set()

    def __copy__(self) -> Verdicts[KeyT, VerdictT, ValueT]:
        return Verdicts()

    def touch(self, keys: Iterable[KeyT]) -> None:
        """Have these keys examined again. Until the first call of `groups`, the keys are not even read."""
        if self._known is not None:
            self._touched.update(keys)

    def clear(self) -> None:
        """Have all keys examined again."""
        self._known, self._touched = None, set()

    def groups(
        self,
        every: Callable[[], Iterable[KeyT]],
        examine: Callable[[KeyT], Iterable[tuple[VerdictT, ValueT]]],
        premise: Hashable,
    ) -> Mapping[VerdictT, Mapping[KeyT, ValueT]]:
        """Return the keys and their values by verdict, valid until the next change.

        `examine` is called for the touched keys, which may no longer exist. It is called for the keys of `every` at
        first, and whenever `premise`, on which all verdicts depend, differs from that of the previous call.
        """
        known, touched = self._known, self._touched
        is_valid = known is not None and known[0] == premise
        _, groups, verdicts = known if known is not None and is_valid else (premise, {}, {})
        for key in touched if is_valid else every():
            for verdict in verdicts.pop(key, ()):
                del groups[verdict][key]
                if not groups[verdict]:
                    del groups[verdict]
            for verdict, value in examine(key):
                groups.setdefault(verdict, {})[key] = value
                verdicts.setdefault(key, []).append(verdict)
        self._known, self._touched = (premise, groups, verdicts), set()
        return groups
