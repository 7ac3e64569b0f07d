"""The one-time watches of a connection to the in-memory ZooKeeper. Source: zookeeper-server WatchManager, DataTree."""

import enum
from collections.abc import Iterable, Iterator
from typing import Final

from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.fake.tree import Event, EventType, Tree

WATCHES_MAX: Final = 500_000


class Kind(enum.IntFlag):
    """What a watch is about, with the numbers of ZooKeeper's WatcherType. `exists` sets a watch on the data."""

    CHILDREN = 1
    DATA = 2


_FIRED_BY: Final = {
    EventType.CREATED: Kind.DATA,
    EventType.DELETED: Kind.DATA | Kind.CHILDREN,
    EventType.DATA_CHANGED: Kind.DATA,
    EventType.CHILDREN_CHANGED: Kind.CHILDREN,
}


class Watches:
    """The paths that one connection watches. Adding one raises ValueError beyond `WATCHES_MAX`."""

    def __init__(self) -> None:
        self._kinds: dict[str, Kind] = {}

    def add(self, path: str, kind: Kind) -> None:
        if len(self._kinds) >= WATCHES_MAX and path not in self._kinds:
            raise ValueError(f"a connection may watch at most {WATCHES_MAX:,} paths")
        self._kinds[path] = self._kinds.get(path, kind) | kind

    def has(self, path: str, kinds: Kind) -> bool:
        return path in self._kinds and bool(self._kinds[path] & kinds)

    def remove(self, path: str, kinds: Kind) -> bool:
        """Remove the watches of these kinds, and return whether there was one."""
        if not self.has(path, kinds):
            return False
        if left := self._kinds.pop(path) & ~kinds:
            self._kinds[path] = left
        return True

    def fire(self, events: Iterable[Event]) -> list[Event]:
        """Return the events that a watch was waiting for, and remove those watches."""
        return [each for each in events if self.remove(each.path, _FIRED_BY[each.type])] if self._kinds else []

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
