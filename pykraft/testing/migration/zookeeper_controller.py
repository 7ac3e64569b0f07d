"""Simulates how a ZooKeeper-mode controller updates partition state, and tells the brokers.

This applies before a migration copies the metadata, and after a rollback. Leaders are elected, stopped brokers leave
the ISRs, and the controller obeys what tools write: new topics and partitions, and the `admin_znodes`. A follower joins
an ISR only when its leader asks for that, through `zookeeper_requests`.

Source: KafkaController, TopicDeletionManager, PartitionStateMachine and ReplicaStateMachine (Kafka 3.9).
"""

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain
from random import Random
from typing import Any, Final

from msgspec.structs import replace

from pykraft.broker.metadata.zk_replica_rules import PartitionName
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.values import is_enabled
from pykraft.core.image.model import NO_LEADER
from pykraft.core.migration.propagator import (
    LEADER_AND_ISR_VERSION,
    LEADER_DURING_DELETE,
    STOP_REPLICA_VERSION,
    UPDATE_METADATA_VERSION,
    ControlRequest,
)
from pykraft.protocol.messages import leader_and_isr_request as api
from pykraft.protocol.messages import stop_replica_request as stop
from pykraft.protocol.messages import update_metadata_request as update
from pykraft.protocol.uuids import random_uuid, uuid_from_text, uuid_to_text
from pykraft.testing.migration.admin_znodes import AdminZnodes, delete_recursively
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.port import ANY_VERSION, Create, SetData
from pykraft.zookeeper.znodes import PartitionState, TopicAssignment

UNCLEAN: Final = "unclean.leader.election.enable"
DELETE_TOPIC_ENABLE: Final = "delete.topic.enable"
EPOCH_DURING_DELETE: Final = -2

type Deliver = Callable[[ControlRequest, int], None]
"""Sends a broker a request in a version, without waiting for the broker."""


@dataclass(slots=True)
class Work:
    """What ZooKeeper's controller has to look at, besides the `admin_znodes`.

    `topics` have changed in ZooKeeper; None means all. `altered` has the numbers of the partitions whose leader has
    changed the ISR, by topic. The next fields have what admin requests ask for. The controller adds each partition that
    it has not skipped to `handled`.
    """

    topics: Collection[str] | None = ()
    altered: Mapping[str, Collection[int]] = field(default_factory=dict)
    reassignments: dict[PartitionName, list[int]] = field(default_factory=dict)
    preferred: Collection[PartitionName] = ()
    unclean: Collection[PartitionName] = ()
    handled: set[PartitionName] = field(default_factory=set)


class ZooKeeperController:
    """Updates the topics in `tree` once, as a ZooKeeper-mode controller would. The caller holds the tree's lock.

    `brokers` reaches each registered broker by its id, and `config` is the controller's server.properties.
    """

    def __init__(self, tree: Tree, brokers: Mapping[int, Deliver], config: KafkaConfig, work: Work) -> None:
        self._tree, self._brokers, self._work, self._id = tree, brokers, work, config.node_id
        self._epoch = znodes.decode_controller_epoch(tree.nodes[paths.CONTROLLER_EPOCH].data)
        self._is_unclean = self._unclean_at(paths.broker_config(None), default=config.boolean(UNCLEAN))
        self._wanted = AdminZnodes(tree, may_delete=is_enabled(config.get(DELETE_TOPIC_ENABLE, "true")))

    def update_topics(self, live: list[update.UpdateMetadataBroker]) -> None:
        """Bring the topics up to date, and send the `live` brokers their LeaderAndIsr and UpdateMetadata."""
        topics, metadata = [], []
        for name, numbers in self._partitions().items():
            with suppress(znodes.ZnodeError, KeyError, ValueError):  # The migration reports a damaged topic.
                topic = znodes.decode_topic_assignment(name, self._tree.nodes[paths.topic(name)].data)
                topic_state, is_marked = self._update_topic(name, topic, numbers), name in self._wanted.deletions
                metadata.append(_metadata_of(topic_state, is_marked=is_marked))
                if not is_marked or not self._delete(name, topic):
                    topics.append(topic_state)
        self._wanted.write_open_reassignments()
        epochs: dict[str, Any] = {"controller_id": self._id, "controller_epoch": self._epoch, "broker_epoch": -1}
        request = update.UpdateMetadataRequestData(**epochs, topic_states=metadata, live_brokers=live)
        hosted = _by_replica(topics)
        for broker_id, deliver in self._brokers.items():
            if broker_id in hosted:
                deliver(api.LeaderAndIsrRequestData(**epochs, topic_states=hosted[broker_id]), LEADER_AND_ISR_VERSION)
            deliver(request, UPDATE_METADATA_VERSION)

    def _partitions(self) -> dict[str, Collection[int] | None]:
        """Return the numbers of the partitions to look at by topic, or None for all of a topic."""
        work, wanted = self._work, self._wanted
        if work.topics is None:
            return dict.fromkeys(self._tree.nodes[paths.BROKER_TOPICS].children)
        partitions = chain(work.reassignments, work.preferred, work.unclean, wanted.reassignments, wanted.elections)
        whole = sorted({*work.topics, *wanted.deletions, *(name for name, _ in partitions)})
        return {**work.altered, **dict.fromkeys(whole)}

    def _update_topic(
        self, name: str, topic: TopicAssignment, numbers: Collection[int] | None
    ) -> api.LeaderAndIsrTopicState:
        if topic.topic_id is None:
            topic = replace(topic, version=3, topic_id=uuid_to_text(random_uuid(Random())))
            self._write(paths.topic(name), znodes.encode_topic_assignment(topic))
        topic_state = api.LeaderAndIsrTopicState(topic_name=name, topic_id=uuid_from_text(topic.topic_id or ""))
        is_unclean = self._unclean_at(paths.topic_config(name), default=self._is_unclean)
        for number in topic.partitions if numbers is None else topic.partitions.keys() & numbers:
            with suppress(znodes.ZnodeError):  # A damaged state affects only its own partition.
                if state := self._update_partition(name, topic, number, is_unclean=is_unclean):
                    topic_state.partition_states.append(state)
        return topic_state

    def _update_partition(
        self, name: str, topic: TopicAssignment, number: int, *, is_unclean: bool
    ) -> api.LeaderAndIsrPartitionState | None:
        key, path = (name, number), paths.topic_partition_state(name, number)
        if path not in self._tree.nodes and not self._create_state(path, topic.partitions[number]):
            return None
        node = self._tree.nodes[path]
        state = znodes.decode_partition_state(name, number, node.data)
        if state.controller_epoch > self._epoch:  # Kafka logs "Aborted leader election".
            return None
        steps, asked = [state], self._work.reassignments.get(key)
        wanted = asked or self._wanted.reassignments.get(key)
        may_move = name not in self._wanted.deletions or _is_moving(topic, number)
        if wanted and may_move and self._reassign(name, topic, number, wanted):
            steps.append(replace(state, leader_epoch=state.leader_epoch + 1))
        live = [each for each in topic.partitions[number] if each in self._brokers]
        prefers = key in self._wanted.elections or key in self._work.preferred
        if elected := _elected(steps[-1], live, is_unclean=is_unclean or key in self._work.unclean, prefers=prefers):
            steps.append(elected)
        if target := _reached_target(topic, number, last := steps[-1]):
            moved = _elected(last, target, is_unclean=False, prefers=False)
            steps.append(moved or replace(last, leader_epoch=last.leader_epoch + 1))
            self._assign(name, topic, number, target, [], [])
        elif wanted and not asked and _is_moving(topic, number):
            self._wanted.open_reassignments[key] = wanted
        for state in steps[1:]:
            self._write(path, znodes.encode_partition_state(replace(state, controller_epoch=self._epoch)))
        self._work.handled.add(key)
        return api.LeaderAndIsrPartitionState(
            partition_index=number,
            leader=state.leader,
            leader_epoch=state.leader_epoch,
            isr=state.isr,
            partition_epoch=node.version,
            replicas=topic.partitions[number],
        )

    def _create_state(self, path: str, replicas: list[int]) -> bool:
        """Give a new partition its first leader, and return whether it has a running replica for that."""
        if live := [each for each in replicas if each in self._brokers]:
            state = znodes.encode_partition_state(PartitionState(live[0], 0, self._epoch, live))
            parents = [Create(each) for each in paths.ancestors(path) if each not in self._tree.nodes]
            self._tree.multi([*parents, Create(path, state)], 0, ())
        return bool(live)

    def _reassign(self, name: str, topic: TopicAssignment, number: int, target: list[int]) -> bool:
        """Begin to move a partition to `target`, and return whether that has changed its assignment."""
        origin = [each for each in topic.partitions[number] if each not in topic.adding_replicas.get(number, [])]
        removing = [each for each in origin if each not in target]
        adding = [each for each in target if each not in origin]
        is_new = (topic.partitions[number], topic.removing_replicas.get(number, [])) != (target + removing, removing)
        if is_new or not _is_moving(topic, number):  # Kafka also writes an assignment that stays as it is.
            self._assign(name, topic, number, target + removing, adding, removing)
        return is_new

    def _assign(
        self,
        name: str,
        topic: TopicAssignment,
        number: int,
        replicas: list[int],
        adding: list[int],
        removing: list[int],
    ) -> None:
        self._stop_replicas(name, number, {*topic.partitions[number]} - {*replicas})
        topic.partitions[number], topic.adding_replicas[number], topic.removing_replicas[number] = (
            replicas,
            adding,
            removing,
        )
        self._write(paths.topic(name), znodes.encode_topic_assignment(topic))

    def _delete(self, name: str, topic: TopicAssignment) -> bool:
        """Delete a topic and return true, unless it has a replica on a stopped broker or is being reassigned."""
        if any(
            _is_moving(topic, number) or {*each} - self._brokers.keys() for number, each in topic.partitions.items()
        ):
            return False
        for number, replicas in topic.partitions.items():
            self._stop_replicas(name, number, replicas)
        for path in paths.topic(name), paths.topic_config(name), paths.delete_topic(name):
            delete_recursively(self._tree, path)
        return True

    def _stop_replicas(self, name: str, number: int, broker_ids: Collection[int]) -> None:
        deleted = stop.StopReplicaTopicState(name, [stop.StopReplicaPartitionState(number, EPOCH_DURING_DELETE, True)])
        request = stop.StopReplicaRequestData(controller_epoch=self._epoch, broker_epoch=-1, topic_states=[deleted])
        for broker_id in self._brokers.keys() & broker_ids:
            self._brokers[broker_id](request, STOP_REPLICA_VERSION)

    def _unclean_at(self, path: str, *, default: bool) -> bool:
        with suppress(znodes.ZnodeError, KeyError):
            return is_enabled(znodes.decode_config(path, self._tree.nodes[path].data)[UNCLEAN])
        return default

    def _write(self, path: str, data: bytes) -> None:
        self._tree.multi([SetData(path, data, ANY_VERSION)], 0, ())


def _metadata_of(topic: api.LeaderAndIsrTopicState, *, is_marked: bool) -> update.UpdateMetadataTopicState:
    """Describe a topic for UpdateMetadata. Brokers forget a topic as soon as it is marked for deletion."""
    states = [
        update.UpdateMetadataPartitionState(
            partition_index=each.partition_index,
            leader=LEADER_DURING_DELETE if is_marked else each.leader,
            leader_epoch=each.leader_epoch,
            isr=each.isr,
            zk_version=each.partition_epoch,
            replicas=each.replicas,
        )
        for each in topic.partition_states
    ]
    return update.UpdateMetadataTopicState(topic.topic_name, topic.topic_id, states)


def _is_moving(topic: TopicAssignment, number: int) -> bool:
    return bool(topic.adding_replicas.get(number) or topic.removing_replicas.get(number))


def _by_replica(topics: list[api.LeaderAndIsrTopicState]) -> dict[int, list[api.LeaderAndIsrTopicState]]:
    """Return the partitions of which each broker has a replica."""
    hosted: dict[int, dict[str, api.LeaderAndIsrTopicState]] = {}
    for topic in topics:
        for state in topic.partition_states:
            for broker_id in dict.fromkeys(state.replicas):
                own = hosted.setdefault(broker_id, {})
                if topic.topic_name not in own:
                    own[topic.topic_name] = replace(topic, partition_states=[])
                own[topic.topic_name].partition_states.append(state)
    return {broker_id: [*own.values()] for broker_id, own in hosted.items()}


def _elected(state: PartitionState, live: list[int], *, is_unclean: bool, prefers: bool) -> PartitionState | None:
    """Return a partition's next leader and ISR when `live` are its running replicas, or None if they stay."""
    isr = [each for each in state.isr if each in live] or (live[:1] if is_unclean else [])
    leader = state.leader if state.leader in isr and not prefers else next(filter(isr.__contains__, live), NO_LEADER)
    if (leader, isr or state.isr) == (state.leader, state.isr):
        return None
    return replace(state, leader=leader, isr=isr or state.isr, leader_epoch=state.leader_epoch + 1)


def _reached_target(topic: TopicAssignment, number: int, state: PartitionState) -> list[int]:
    """Return the target replicas of a partition's reassignment if it can complete, and otherwise an empty list.

    It can complete when the partition has a leader and all target replicas are in the ISR.
    """
    if not _is_moving(topic, number):
        return []
    target = [each for each in topic.partitions[number] if each not in topic.removing_replicas.get(number, [])]
    return target if state.leader != NO_LEADER and set(target) <= set(state.isr) else []
