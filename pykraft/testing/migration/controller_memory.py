"""What ZooKeeper's controller knows of the topics. Source: ControllerContext and KafkaController (Kafka 3.9).

It reads all topics at its election. After that it takes only new topics and new partitions from their znodes, and reads
a partition's state again only to change it. Any other edit by a tool lies dormant until the next election.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from pykraft.broker.metadata.zk_replica_rules import PartitionName
from pykraft.protocol.uuids import Uuid, random_uuid, uuid_from_text, uuid_to_text
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.port import ANY_VERSION, Create, SetData
from pykraft.zookeeper.znodes import PartitionState, TopicAssignment


class Replicas(NamedTuple):
    """A partition's assignment. During a reassignment, `all` has the old and the new replicas."""

    all: list[int]
    adding: list[int]
    removing: list[int]

    @property
    def is_moving(self) -> bool:
        return bool(self.adding or self.removing)

    @property
    def origin(self) -> list[int]:
        return [each for each in self.all if each not in self.adding]

    @property
    def target(self) -> list[int]:
        return [each for each in self.all if each not in self.removing]

    def moved_to(self, target: list[int]) -> Replicas:
        """Return the assignment while the partition moves from its original replicas to `target`."""
        origin, distinct = self.origin, [*dict.fromkeys(target)]
        removing = [each for each in origin if each not in target]
        return Replicas(distinct + removing, [each for each in distinct if each not in origin], removing)


@dataclass(slots=True)
class KnownTopic:
    """A topic in the controller's memory. `states` has each partition's state with the version of its znode."""

    id: Uuid
    created_zxid: int
    replicas: dict[int, Replicas] = field(default_factory=dict)
    states: dict[int, tuple[PartitionState, int]] = field(default_factory=dict)


class ControllerMemory:
    """The topics of one controller epoch, and their znodes. The caller holds the tree's lock."""

    def __init__(self, tree: Tree, epoch: int) -> None:
        self._tree, self._epoch = tree, epoch
        self.topics: dict[str, KnownTopic] = {}
        self._unread = {*tree.nodes[paths.BROKER_TOPICS].children}
        """The topics of the election that are yet to be read. Only their partitions begin with the stored states."""

    def partitions(self, name: str | None = None) -> Iterator[PartitionName]:
        """Yield the partitions of one topic, which may be unknown, or of all topics."""
        for each in self.topics if name is None else self.topics.keys() & {name}:
            yield from ((each, number) for number in self.topics[each].replicas)

    def replicas(self, key: PartitionName) -> Replicas | None:
        topic = self.topics.get(key[0])
        return None if topic is None else topic.replicas.get(key[1])

    def state(self, key: PartitionName) -> PartitionState | None:
        """Return the state that the controller has last read or written for a known partition."""
        found = self.topics[key[0]].states.get(key[1])
        return None if found is None else found[0]

    def read_topic(self, name: str) -> list[PartitionName]:
        """Read a topic's znode, and return the partitions that are new. A damaged znode is skipped."""
        node, known = self._tree.nodes.get(paths.topic(name)), self.topics.get(name)
        if known is not None and (node is None or node.zxid != known.created_zxid):
            del self.topics[name]  # The brokers keep the topic, because Kafka's controller tells them nothing either.
        if node is None:
            return []
        try:
            stored = znodes.decode_topic_assignment(name, node.data)
            if name not in self.topics:
                self.topics[name] = KnownTopic(self._id_of(name, stored), node.zxid)
        except ValueError:  # The migration reports a damaged topic.
            return []
        replicas = self.topics[name].replicas
        new = [number for number, each in stored.partitions.items() if each and number not in replicas]
        for number in new:
            moves = stored.adding_replicas.get(number, []), stored.removing_replicas.get(number, [])
            replicas[number] = Replicas(stored.partitions[number], *moves)
            if name in self._unread:
                self.read_state((name, number))
        self._unread.discard(name)
        return [(name, number) for number in new]

    def _id_of(self, name: str, stored: TopicAssignment) -> Uuid:
        if stored.topic_id is not None:
            return uuid_from_text(stored.topic_id)
        topic_id = random_uuid(Random())
        self._write_topic(name, replace(stored, version=3, topic_id=uuid_to_text(topic_id)))
        return topic_id

    def write_topic(self, name: str) -> None:
        """Write a topic's znode from memory, which erases what a tool has edited there."""
        replicas = self.topics[name].replicas.items()
        stored = TopicAssignment(
            topic_id=uuid_to_text(self.topics[name].id),
            partitions={number: each.all for number, each in replicas},
            adding_replicas={number: each.adding for number, each in replicas},
            removing_replicas={number: each.removing for number, each in replicas},
        )
        self._write_topic(name, stored)

    def _write_topic(self, name: str, stored: TopicAssignment) -> None:
        self._tree.multi([SetData(paths.topic(name), znodes.encode_topic_assignment(stored), ANY_VERSION)], 0, ())

    def read_state(self, key: PartitionName) -> PartitionState | None:
        """Read a partition's state, and return it unless it is missing, damaged or that of a later controller."""
        with suppress(KeyError, znodes.ZnodeError):
            node = self._tree.nodes[paths.topic_partition_state(*key)]
            state = znodes.decode_partition_state(*key, node.data)
            self.topics[key[0]].states[key[1]] = state, node.version
            return state if state.controller_epoch <= self._epoch else None  # Kafka logs "Aborted leader election".
        return None

    def write_state(self, key: PartitionName, state: PartitionState) -> None:
        """Write a partition's state, and create its znode if this is the first."""
        nodes, path = self._tree.nodes, paths.topic_partition_state(*key)
        state = replace(state, controller_epoch=self._epoch)
        data = znodes.encode_partition_state(state)
        if path in nodes:
            self._tree.multi([SetData(path, data, ANY_VERSION)], 0, ())
        else:
            parents = [Create(each) for each in paths.ancestors(path) if each not in nodes]
            self._tree.multi([*parents, Create(path, data)], 0, ())
        if path in nodes:  # A tool's ACL may forbid the write.
            self.topics[key[0]].states[key[1]] = state, nodes[path].version
