"""The watches of a connection to the in-memory ZooKeeper. Source: zookeeper-server WatchManager, DataTree (3.8.4)."""

import enum
from collections.abc import Iterable, Iterator
from typing import Final

from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.fake.tree import Event, EventType, Tree
from pykraft.zookeeper.paths import ancestors

WATCHES_MAX: Final = 500_000


class Kind(enum.IntFlag):
    """What a watch is about, with the numbers of ZooKeeper's WatcherType. `exists` sets a watch on the data."""

    CHILDREN = 1
    DATA = 2


class Mode(enum.IntEnum):
    """How long a watch lasts, and how far it reaches. The persistent ones have the numbers of an AddWatch request."""

    ONCE = -1
    PERSISTENT = 0
    RECURSIVE = 1


_FIRED_BY: Final = {
    EventType.CREATED: Kind.DATA,
    EventType.DELETED: Kind.DATA | Kind.CHILDREN,
    EventType.DATA_CHANGED: Kind.DATA,
    EventType.CHILDREN_CHANGED: Kind.CHILDREN,
}


class Watches:
    """The paths that one connection watches. Adding one raises ValueError beyond `WATCHES_MAX`.

    As in ZooKeeper 3.8, a path has one watch of each kind, so a one-time watch replaces a persistent one.
    """

    def __init__(self) -> None:
        self._modes: dict[str, dict[Kind, Mode]] = {}
        self._may_have_recursive = False

    def __bool__(self) -> bool:
        return bool(self._modes)

    def add(self, path: str, kinds: Kind, mode: Mode = Mode.ONCE) -> None:
        if len(self._modes) >= WATCHES_MAX and path not in self._modes:
            raise ValueError(f"a connection may watch at most {WATCHES_MAX:,} paths")
        self._modes.setdefault(path, {}).update(dict.fromkeys(kinds, mode))
        self._may_have_recursive |= mode is Mode.RECURSIVE

    def has(self, path: str, kinds: Kind) -> bool:
        return any(kind in kinds for kind in self._modes.get(path, ()))

    def remove(self, path: str, kinds: Kind) -> bool:
        """Remove the watches of these kinds, and return whether there was one."""
        if not self.has(path, kinds):
            return False
        if left := {kind: mode for kind, mode in self._modes.pop(path).items() if kind not in kinds}:
            self._modes[path] = left
        return True

    def fire(self, events: Iterable[Event]) -> list[Event]:
        """Return the events that a watch was waiting for, and remove the one-time watches among those."""
        return [*filter(self._fire, events)] if self._modes else []

    def _fire(self, event: Event) -> bool:
        path, kinds = event.path, _FIRED_BY[event.type]
        modes = {kind: mode for kind, mode in self._modes.get(path, {}).items() if kind in kinds}
        for kind in (kind for kind, mode in modes.items() if mode is Mode.ONCE):
            self.remove(path, kind)
        if event.type is EventType.CHILDREN_CHANGED:  # A recursive watch gets the event of the child instead.
            return any(mode is not Mode.RECURSIVE for mode in modes.values())
        above = ("/", *ancestors(path)) if self._may_have_recursive and not modes else ()
        return bool(modes) or any(
            self._modes.get(each, {}).get(kind) is Mode.RECURSIVE for each in above for kind in kinds
        )

    def restore(
        self, tree: Tree, seen_zxid: int, data: list[str], absent: list[str], children: list[str]
    ) -> Iterator[Event]:
        """Set the watches that a client had on its previous connection, and yield the events that it has missed."""
        for paths, change in (
            (data, EventType.DATA_CHANGED),
            (absent, EventType.CREATED),
            (children, EventType.CHILDREN_CHANGED),
        ):
            for path in paths:
                node = tree.nodes.get(path)
                if node is None and change is not EventType.CREATED:
                    yield Event(EventType.DELETED, path, WORLD_ALL)
                elif node is not None and (
                    change is EventType.CREATED
                    or max(node.zxid, node.mzxid if change is EventType.DATA_CHANGED else node.pzxid) > seen_zxid
                ):
                    yield Event(change, path, WORLD_ALL)
                else:
                    self.add(path, _FIRED_BY[change])
