"""The log directories of a broker (KIP-858): where its replicas are, and the failure of a directory.

Sources: LogManager.scala, AssignmentsManager.java, ReplicaManager.handleLogDirFailure.
"""

from collections import Counter
from collections.abc import Iterable
from typing import Final

import trio

from pykraft.broker.controller_client.channel import ControllerChannel
from pykraft.broker.controller_client.lifecycle import BrokerLifecycle
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.state import BrokerState
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import assign_replicas_to_dirs_request as dirs
from pykraft.protocol.uuids import Uuid
from pykraft.transport import Connection

RETRY_BACKOFF_S: Final = 0.05


class LogDirs:
    """Places each new replica in the online log directory with the fewest replicas, and informs the controller."""

    def __init__(
        self, broker: BrokerState, channel: ControllerChannel, lifecycle: BrokerLifecycle, replicas: ReplicaManager
    ) -> None:
        self._broker, self._channel, self._lifecycle, self._replicas = broker, channel, lifecycle, replicas
        self._placed: dict[TopicPartition, Uuid] = {}
        self._is_replaced = False

    @property
    def ids(self) -> list[Uuid]:
        """The ids of the directories, in the order of `log.dirs`."""
        return [self._lifecycle.directory, *self._lifecycle.more_directories]

    @property
    def offline(self) -> set[Uuid]:
        """The ids of the directories that have failed."""
        return self._lifecycle.failed_directories

    @property
    def needs_assignments(self) -> bool:
        """Whether the broker must send AssignReplicasToDirs, because it has several directories or replaced ones."""
        return self._is_replaced or bool(self._lifecycle.more_directories)

    def placement(self) -> dict[TopicPartition, Uuid]:
        """Return the directory of each replica."""
        ids, broker_id = self.ids, self._broker.broker_id
        placed = {key: each for key, each in self._placed.items() if key in self._replicas.partitions and each in ids}
        watched = {each for each, path in self._lifecycle.more_directories.items() if path is not None}
        usable = [each for each in ids if each not in watched and each not in self.offline] or ids
        counts = Counter(placed.values())
        for key, replica in self._replicas.partitions.items():
            if key not in placed:
                recorded = replica.state.directory(broker_id) if broker_id in replica.state.replicas else b""
                placed[key] = recorded if recorded in ids else min(usable, key=counts.__getitem__)
                counts[placed[key]] += 1
        self._placed = placed
        return placed

    def placement_of(self, keys: Iterable[TopicPartition]) -> dict[TopicPartition, Uuid]:
        """Return the directories of those of these partitions of which the broker has a replica."""
        own, ids = [key for key in keys if key in self._replicas.partitions], self.ids
        placed = self._placed if all(self._placed.get(key) in ids for key in own) else self.placement()
        return {key: placed[key] for key in own}

    def move(self, directories: dict[TopicPartition, Uuid]) -> None:
        """Move replicas to other log directories instantly."""
        self._placed = self.placement() | directories
        self._replicas.changed.notify()

    def fail(self, directory: Uuid) -> None:
        """Take a directory and its replicas offline until the broker's next start."""
        for key, each in self.placement().items():
            if each == directory:
                self._replicas.fail(key)
        self._lifecycle.fail_directory(directory)

    def replace(self) -> None:
        """Give a stopped broker new, empty directories."""
        self._replicas.lose_disk()
        self._lifecycle.format_directories(len(self.ids))
        self._is_replaced = True

    async def assign(self, connection: Connection) -> None:
        """Keep sending AssignReplicasToDirs for the replicas whose directory in the metadata is wrong or unassigned.

        As in Kafka, the first request is sent after the broker is unfenced. So a partition whose only replica was on a
        replaced disk stays without a leader until an election.
        """
        broker = self._broker
        await self._lifecycle.wait_unfenced()
        while True:
            moved: dict[Uuid, list[dirs.TopicData]] = {}
            for key, directory in self.placement().items():
                state = self._replicas.partitions[key].state
                is_known = state.leader_epoch >= 0 and state.directories and broker.broker_id in state.replicas
                if is_known and state.directory(broker.broker_id) != directory and directory not in self.offline:
                    topic = dirs.TopicData(key.topic_id, [dirs.PartitionData(key.partition)])
                    moved.setdefault(directory, []).append(topic)
            if not moved or broker.epoch < 0:
                await self._replicas.changed.wait()
                continue
            directories = [dirs.DirectoryData(*each) for each in moved.items()]
            request = dirs.AssignReplicasToDirsRequestData(broker.broker_id, broker.epoch, directories)
            if (await self._channel.send(connection, request)).error_code == ErrorCode.NOT_CONTROLLER:
                raise ConnectionError("not the active controller")
            await trio.sleep(RETRY_BACKOFF_S)
