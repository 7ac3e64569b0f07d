"""Checks that a new replica is sent to brokers only after ZooKeeper has stored its topic's config and has responded.

After ZooKeeper rejects a topic's config with NO_AUTH, the requirement of a stored config is waived for that topic,
until `/migration` gets a new offset. With `like_kafka` the waiver lasts, because the rejected change is dropped.

The check observes the committed image, the znodes and the controller's ZooKeeper requests. It does not rely on the
migration driver's state.
"""

from dataclasses import dataclass

from pykraft.protocol.uuids import uuid_to_text
from pykraft.zookeeper.errors import ConnectionLossError, ZkCode
from pykraft.zookeeper.paths import topic_of
from pykraft.zookeeper.port import failed_index
from tests.core.migration.migrating_controller import content
from tests.support.situations import reached


@dataclass
class _NewReplica:
    name: str
    partition: tuple
    """The topic id and the number of the partition."""
    partition_epoch: int
    configs: list
    """The successive versions of the topic's config since the replica was added.

    Any of them in ZooKeeper is accepted, because the controller merges writes.
    """
    has_config: bool = False
    has_response: bool = False


class ZooKeeperOrder:
    """Checks that brokers learn of a new replica only after its topic's config is stored in ZooKeeper."""

    def __init__(self, zookeeper, *, like_kafka):
        self._zookeeper, self._like_kafka = zookeeper, like_kafka
        self._waiting = []
        self.rejected_topics = {}
        """The topics whose write ZooKeeper has rejected since `/migration` got its offset, each with that offset."""
        self.has_write_outlasted_outage = False
        """Whether the controller's last write was so slow that it failed only after ZooKeeper's return."""

    def watch(self, port):
        """Wrap the controller's ZooKeeper client `port` to observe the responses to its reads and writes."""

        def observed(send, *, is_write):
            async def send_and_observe(operations):
                sent_after = list(self._waiting)
                self.has_write_outlasted_outage &= not is_write
                try:
                    results = await send(operations)
                except ConnectionLossError:
                    self.has_write_outlasted_outage |= is_write and self._zookeeper.is_running
                    raise
                for replica in sent_after:
                    replica.has_response = True
                if is_write and (index := failed_index(results)) is not None and results[index].code is ZkCode.NO_AUTH:
                    reached("ZooKeeper rejects a write")
                    self.rejected_topics[topic_of(operations[index].path)] = self._stored_offset()
                self._read_configs()
                return results

            return send_and_observe

        port.read_many, port.multi = observed(port.read_many, is_write=False), observed(port.multi, is_write=True)

    def on_change(self, image, new_replicas):
        """Note a committed change. `new_replicas` has the topic id, partition and broker of each added replica."""
        topics = {uuid_to_text(topic.id): topic for topic in image.topics_by_id.values()}
        for topic_id, number, _ in sorted(new_replicas):
            reached("a replica is added while ZooKeeper is away", not self._zookeeper.is_running)
            topic = topics[topic_id]
            epoch = topic.partitions[number].partition_epoch
            self._waiting.append(_NewReplica(topic.name, (topic_id, number), epoch, []))
        for replica in self._waiting:
            replica.configs.append(dict(image.topic_configs(replica.name)))
        self._read_configs()

    def problems(self, topic_id, number, partition_epoch):
        """Yield the reasons why this state of a partition must not be sent to a broker yet."""
        for replica in self._waiting:
            if replica.partition == (topic_id, number) and replica.partition_epoch <= partition_epoch:
                if not replica.has_config:
                    yield f"unwritten config: of {replica.name}-{number}"
                if not replica.has_response:
                    yield f"no response from ZooKeeper: since {replica.name}-{number} got a replica"

    def _read_configs(self):
        for replica in self._waiting:
            is_waived = replica.name in self.rejected_topics
            replica.has_config |= is_waived or self._stored_config(replica.name) in replica.configs
        self._waiting = [replica for replica in self._waiting if not (replica.has_config and replica.has_response)]
        if self.rejected_topics and not self._like_kafka:
            offset = self._stored_offset()
            self.rejected_topics = {name: at for name, at in self.rejected_topics.items() if at == offset}

    def _stored_offset(self):
        return content(self._zookeeper, "/migration")["kraft_metadata_offset"]

    def _stored_config(self, name):
        path = f"/config/topics/{name}"
        return content(self._zookeeper, path)["config"] if path in self._zookeeper.tree.nodes else {}
