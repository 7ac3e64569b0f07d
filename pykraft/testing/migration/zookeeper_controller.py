"""Simulates how a ZooKeeper-mode controller and the partition leaders update partition state.

This applies before a migration copies the metadata, and after a rollback. Leaders are elected, ISRs follow the
registered brokers, and reassignments complete. No topic is created or deleted. Source: KafkaController.scala,
PartitionStateMachine.scala and ReplicaStateMachine.scala (Kafka 3.9).
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from pykraft.broker.metadata.zk_replicas import SimulatedReplicas
from pykraft.config.values import is_enabled
from pykraft.image.model import NO_LEADER
from pykraft.migration.propagator import LEADER_AND_ISR_VERSION
from pykraft.migration_tools.orchestrator.leaderships import ELECTION_ZNODE
from pykraft.protocol.messages import leader_and_isr_request as api
from pykraft.protocol.uuids import uuid_from_text
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.port import ANY_VERSION, Delete, SetData
from pykraft.zookeeper.znodes import PartitionState, TopicAssignment

UNCLEAN: Final = "unclean.leader.election.enable"


class ZooKeeperController:
    """Updates the partitions in `tree` once, as a ZooKeeper-mode controller would. The caller holds the tree's lock.

    `brokers` are the registered brokers by id. `is_unclean` is the controller's static unclean.leader.election.enable.
    """

    def __init__(self, tree: Tree, brokers: Mapping[int, SimulatedReplicas], *, is_unclean: bool) -> None:
        self._tree, self._brokers = tree, brokers
        self._epoch = znodes.decode_controller_epoch(tree.nodes[paths.CONTROLLER_EPOCH].data)
        self._is_unclean = self._unclean_at(paths.broker_config(None), default=is_unclean)

    def update_partitions(self) -> None:
        """Bring every partition up to date, and send the brokers their LeaderAndIsr."""
        preferred, topics = self._take_elections(), []
        for name in self._tree.nodes[paths.BROKER_TOPICS].children:
            with suppress(znodes.ZnodeError, KeyError, ValueError):  # The migration reports a damaged topic.
                topics.append(self._update_topic(name, preferred))
        for broker_id, replicas in self._brokers.items():
            hosted = [
                replace(topic, partition_states=[each for each in topic.partition_states if broker_id in each.replicas])
                for topic in topics
            ]
            request = api.LeaderAndIsrRequestData(controller_epoch=self._epoch, broker_epoch=-1, topic_states=hosted)
            replicas.apply(request, LEADER_AND_ISR_VERSION)

    def _take_elections(self) -> set[tuple[str, int]]:
        if (node := self._tree.nodes.get(ELECTION_ZNODE)) is None:
            return set()
        self._tree.multi([Delete(ELECTION_ZNODE, ANY_VERSION)], 0, ())
        return {(each["topic"], each["partition"]) for each in msgspec.json.decode(node.data or b"")["partitions"]}

    def _update_topic(self, name: str, preferred: Collection[tuple[str, int]]) -> api.LeaderAndIsrTopicState:
        topic = znodes.decode_topic_assignment(name, self._tree.nodes[paths.topic(name)].data)
        topic_state = api.LeaderAndIsrTopicState(topic_name=name, topic_id=uuid_from_text(topic.topic_id or ""))
        is_unclean = self._unclean_at(paths.topic_config(name), default=self._is_unclean)
        for number, replicas in topic.partitions.items():
            node = self._tree.nodes[path := paths.topic_partition_state(name, number)]
            state = znodes.decode_partition_state(name, number, node.data)
            if state.controller_epoch > self._epoch:  # Kafka logs "Aborted leader election".
                continue
            live = [each for each in replicas if each in self._brokers]
            able = [
                each for each in live if self._brokers[each].logs.get((name, number)) in (None, topic_state.topic_id)
            ]
            steps = [state, *_steps(state, live, able, is_unclean=is_unclean, prefers=(name, number) in preferred)]
            if target := _reached_target(topic, number, steps[-1]):
                steps += _steps(steps[-1], target, target, is_unclean=False, prefers=False)
                topic.partitions[number] = target
                topic.adding_replicas.pop(number, None)
                topic.removing_replicas.pop(number, None)
                self._write(paths.topic(name), znodes.encode_topic_assignment(topic))
            for state in steps[1:]:
                self._write(path, znodes.encode_partition_state(replace(state, controller_epoch=self._epoch)))
            topic_state.partition_states.append(
                api.LeaderAndIsrPartitionState(
                    partition_index=number,
                    leader=state.leader,
                    leader_epoch=state.leader_epoch,
                    isr=state.isr,
                    partition_epoch=node.version,
                    replicas=topic.partitions[number],
                )
            )
        return topic_state

    def _unclean_at(self, path: str, *, default: bool) -> bool:
        with suppress(znodes.ZnodeError, KeyError):
            return is_enabled(znodes.decode_config(path, self._tree.nodes[path].data)[UNCLEAN])
        return default

    def _write(self, path: str, data: bytes) -> None:
        self._tree.multi([SetData(path, data, ANY_VERSION)], 0, ())


def _steps(
    state: PartitionState, live: list[int], able: list[int], *, is_unclean: bool, prefers: bool
) -> Iterator[PartitionState]:
    """Yield the successive states that a partition goes through when `live` are its running replicas.

    A leader election or ISR shrink comes first, if needed, and then one state per follower that joins the ISR. `able`
    are the live replicas that can replicate, because their log has the right topic id.
    """
    isr = [each for each in state.isr if each in live] or (live[:1] if is_unclean else [])
    leader = state.leader if state.leader in isr and not prefers else next(filter(isr.__contains__, live), NO_LEADER)
    if (leader, isr or state.isr) != (state.leader, state.isr):
        yield (state := replace(state, leader=leader, isr=isr or state.isr, leader_epoch=state.leader_epoch + 1))
    if leader in able:
        for follower in able:
            if follower not in state.isr:
                yield (state := replace(state, isr=[*state.isr, follower]))


def _reached_target(topic: TopicAssignment, number: int, state: PartitionState) -> list[int]:
    """Return the target replicas of a partition's reassignment if it can complete, and otherwise an empty list.

    It can complete when the partition has a leader and all target replicas are in the ISR.
    """
    removing = topic.removing_replicas.get(number, [])
    if not removing and not topic.adding_replicas.get(number):
        return []
    target = [each for each in topic.partitions[number] if each not in removing]
    return target if state.leader != NO_LEADER and set(target) <= set(state.isr) else []
