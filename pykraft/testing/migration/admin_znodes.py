"""The znodes below /admin, through which tools ask a ZooKeeper-mode controller for work. Source: ZkData.scala."""

from contextlib import suppress

import msgspec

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
    """Takes the requests that tools have written. The caller holds the tree's lock.

    As in Kafka, the znode of the `elections` is deleted even if it is damaged. So is the marker of a topic that is
    unknown or may not be deleted. The controller puts its unfinished `reassignments` into `open_reassignments`.
    """

    def __init__(self, tree: Tree, *, may_delete: bool) -> None:
        self._tree = tree
        self.elections = {*self._read(ELECTION_ZNODE)}
        delete_recursively(tree, ELECTION_ZNODE)
        self.reassignments = self._read(paths.REASSIGN_PARTITIONS)
        self.open_reassignments: dict[tuple[str, int], list[int]] = {}
        markers = {*tree.nodes[paths.DELETE_TOPICS].children} if paths.DELETE_TOPICS in tree.nodes else set()
        self.deletions = {name for name in markers if may_delete and paths.topic(name) in tree.nodes}
        for name in sorted(markers - self.deletions):
            delete_recursively(tree, paths.delete_topic(name))

    def write_open_reassignments(self) -> None:
        """Remove the finished and the invalid reassignments from their znode, and with the last one the znode."""
        if self.open_reassignments == self.reassignments:
            return
        if self.open_reassignments:
            left = _Partitions(partitions=[_Partition(*key, each) for key, each in self.open_reassignments.items()])
            self._tree.multi([SetData(paths.REASSIGN_PARTITIONS, msgspec.json.encode(left), ANY_VERSION)], 0, ())
        else:
            delete_recursively(self._tree, paths.REASSIGN_PARTITIONS)

    def _read(self, path: str) -> dict[tuple[str, int], list[int]]:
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
