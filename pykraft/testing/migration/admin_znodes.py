"""The znodes through which tools ask a ZooKeeper-mode controller for work. Source: ZkData.scala."""

from collections.abc import Callable
from contextlib import suppress

import msgspec

from pykraft.broker.metadata.zk_replica_rules import PartitionName
from pykraft.toolkit.migration.orchestrator.actions.leaderships import ELECTION_ZNODE
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.port import ANY_VERSION, Delete, SetData


class _Partition(msgspec.Struct):
    topic: str
    partition: int
    replicas: list[int] = []


class _Partitions(msgspec.Struct):
    version: int = 1
    partitions: list[_Partition] = []


class AdminZnodes:
    """Takes the requests that tools have written, for one controller epoch. The caller holds the tree's lock."""

    def __init__(self, tree: Tree) -> None:
        self._tree = tree
        self._awaits_reassignments = True
        """Whether the controller watches for the creation of /admin/reassign_partitions."""

    def take_elections(self) -> list[PartitionName]:
        """Return the partitions of a preferred election. As in Kafka, its znode is deleted even if it is damaged."""
        return self._take(ELECTION_ZNODE)

    def take_isr_changes(self) -> list[PartitionName]:
        """Return the partitions that the notifications in /isr_change_notification name, and delete those."""
        parent = paths.ISR_CHANGE_NOTIFICATION
        return [key for name in self._children(parent) for key in self._take(f"{parent}/{name}")]

    def deletions(self, may_delete: Callable[[str], bool]) -> list[str]:
        """Return the topics that have a deletion marker. The marker of a topic that may not be deleted is removed."""
        for name in self._children(paths.DELETE_TOPICS):
            if not may_delete(name):
                delete_recursively(self._tree, paths.delete_topic(name))
        return [*filter(may_delete, self._children(paths.DELETE_TOPICS))]

    def new_reassignments(self) -> dict[PartitionName, list[int]]:
        """Return the targets in /admin/reassign_partitions if that znode is new.

        Kafka's watch reacts only to its creation. A tool that deletes the znode uses the watch up, so that a later one
        goes unnoticed until `drop_reassignments` looks again.
        """
        if not self._awaits_reassignments or paths.REASSIGN_PARTITIONS not in self._tree.nodes:
            return {}
        self._awaits_reassignments = False
        return self._read(paths.REASSIGN_PARTITIONS)

    def drop_reassignments(self, is_over: Callable[[PartitionName, list[int]], bool]) -> None:
        """Remove entries from /admin/reassign_partitions, and with the last one the znode."""
        left = [_Partition(*key, each) for key, each in self._read(paths.REASSIGN_PARTITIONS).items()]
        if left := [each for each in left if not is_over((each.topic, each.partition), each.replicas)]:
            data = msgspec.json.encode(_Partitions(partitions=left))
            self._tree.multi([SetData(paths.REASSIGN_PARTITIONS, data, ANY_VERSION)], 0, ())
        else:
            delete_recursively(self._tree, paths.REASSIGN_PARTITIONS)
            self._awaits_reassignments = True

    def _children(self, path: str) -> list[str]:
        return sorted(self._tree.nodes[path].children) if path in self._tree.nodes else []

    def _take(self, path: str) -> list[PartitionName]:
        listed = [*self._read(path)]
        delete_recursively(self._tree, path)
        return listed

    def _read(self, path: str) -> dict[PartitionName, list[int]]:
        with suppress(KeyError, ValueError, RecursionError):
            listed = msgspec.json.decode(self._tree.nodes[path].data or b"", type=_Partitions)
            return {(each.topic, each.partition): each.replicas for each in listed.partitions}
        return {}


def delete_recursively(tree: Tree, path: str) -> None:
    """Delete a znode, if it exists, with everything below it."""
    found = [path] if path in tree.nodes else []
    for above in found:
        found += (f"{above}/{name}" for name in tree.nodes[above].children)
    for each in reversed(found):
        tree.multi([Delete(each, ANY_VERSION)], 0, ())
