"""Simulates how a ZooKeeper-mode controller updates partition state, and tells the brokers.

This applies before a migration copies the metadata, and after a rollback. Leaders are elected, stopped brokers leave
the ISRs, and the controller obeys what Kafka's controller watches: new topics and partitions, change notifications and
the `admin_znodes`. A follower joins an ISR only when its leader asks for that, through `zookeeper_requests`.

Source: KafkaController, TopicDeletionManager, PartitionStateMachine and ReplicaStateMachine (Kafka 3.9).
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from msgspec.structs import replace

from pykraft.broker.metadata.zk_replica_rules import PartitionName
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.values import is_enabled
from pykraft.core.controller.errors import ApiError, default_error
from pykraft.core.image.model import NO_LEADER
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrPartitionState
from pykraft.testing.migration.admin_znodes import AdminZnodes, delete_recursively
from pykraft.testing.migration.control_batch import ControlBatch, LiveBroker, delete_replicas
from pykraft.testing.migration.controller_memory import ControllerMemory, Replicas
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.fake.tree import Tree
from pykraft.zookeeper.znodes import PartitionState

UNCLEAN: Final = "unclean.leader.election.enable"
DELETE_TOPIC_ENABLE: Final = "delete.topic.enable"
IMBALANCE_PERCENTAGE: Final = "leader.imbalance.per.broker.percentage"


@dataclass(slots=True)
class News:
    """What the controller's watches and the brokers have told it since it last worked.

    The znodes of `topics` have changed, a change notification has named the `configured` topics, and the leaders of
    the `altered` partitions have changed their ISRs.
    """

    topics: set[str] = field(default_factory=set)
    configured: set[str] = field(default_factory=set)
    altered: set[PartitionName] = field(default_factory=set)


class ZooKeeperController:
    """A ZooKeeper-mode controller from its election until it loses /controller. The caller holds the tree's lock.

    `config` is its server.properties. Raises KeyError or ZnodeError if /controller_epoch is missing or damaged.
    """

    def __init__(self, tree: Tree, broker_id: int, config: KafkaConfig) -> None:
        self._tree, self._config, self._wanted = tree, config, AdminZnodes(tree)
        self._id = broker_id
        self._epoch = znodes.decode_controller_epoch(tree.nodes[paths.CONTROLLER_EPOCH].data)
        self._brokers: Mapping[int, LiveBroker] = {}
        self._is_unclean = False
        self._unsent: dict[PartitionName, bool] = {}
        """The partitions to describe in UpdateMetadata, and whether their replicas also get LeaderAndIsr."""
        self.marked: set[str] = set()
        """The topics that wait for their deletion."""
        self._deleting: set[str] = set()
        """Those of them whose running replicas are deleted."""
        self.memory = ControllerMemory(tree, self._epoch)
        for name in [*tree.nodes[paths.BROKER_TOPICS].children]:
            self.memory.read_topic(name)
        self._postponed = {name for name in self.memory.topics if paths.delete_topic(name) in tree.nodes}
        """The topics whose deletion waits for their reassignments. In Kafka, only a new controller waits for them."""

    def work(self, brokers: Mapping[int, LiveBroker], news: News, *, is_unclean: bool) -> None:
        """Act on the news, and send the brokers what has changed. `is_unclean` is the default of UNCLEAN."""
        memory, has_other_brokers = self.memory, brokers != self._brokers
        started = {each for each, broker in brokers.items() if self._brokers.get(each) != broker}
        may_elect_more = is_unclean and not self._is_unclean
        self._brokers, self._is_unclean = brokers, is_unclean
        for name in sorted(news.topics):
            self._read_topic(name)
        for key in filter(memory.replicas, news.altered):
            memory.read_state(key)
            self._unsent.setdefault(key, False)
            self._finish_move(key)
        for key in filter(memory.replicas, self._wanted.take_isr_changes()):
            memory.read_state(key)
            self._unsent.setdefault(key, False)
        if has_other_brokers or may_elect_more:
            for key in memory.partitions():
                self._unsent[key] = True
                self._follow_brokers(key)
                self._finish_move(key)
                self._resume_move(key, started)
        for name in filter(lambda name: self._unclean_of(name, default=False), news.configured):
            for key in memory.partitions(name):
                self._follow_brokers(key)
        self._obey_tools()
        self._send(is_forced=has_other_brokers)

    def _read_topic(self, name: str) -> None:
        new = self.memory.read_topic(name)
        if name not in self.memory.topics:
            self.marked.discard(name)
            self._deleting.discard(name)
        if new and name in self.marked:
            for _, number in new:
                del self.memory.topics[name].replicas[number]
            self.memory.write_topic(name)
        else:
            for key in new:
                self._unsent[key] = True
                self._follow_brokers(key)

    def _obey_tools(self) -> None:
        may_delete = is_enabled(self._config.get(DELETE_TOPIC_ENABLE, "true"))
        self.marked.update(self._wanted.deletions(lambda name: may_delete and paths.topic(name) in self._tree.nodes))
        failed = set()
        for key, target in self._wanted.new_reassignments().items():
            try:
                self._move(key, target)
            except ApiError:
                failed.add(key)
        if failed:
            self._wanted.drop_reassignments(lambda key, _: key in failed)
        self._prefer(self._wanted.take_elections())

    def _send(self, *, is_forced: bool) -> None:
        self._postponed = {*filter(self._is_moving, self._postponed)}
        for name in sorted(self.marked - self._deleting - self._postponed):
            self._deleting.add(name)
            self._unsent |= dict.fromkeys(self.memory.partitions(name), False)
            self._delete_live_replicas(name)
        batch, unsent, self._unsent = ControlBatch(self._id, self._epoch, self._brokers), self._unsent, {}
        for (name, number), has_command in unsent.items():
            if (topic := self.memory.topics.get(name)) and number in topic.states and number in topic.replicas:
                state, version = topic.states[number]
                sent = LeaderAndIsrPartitionState(
                    partition_index=number,
                    leader=state.leader,
                    leader_epoch=state.leader_epoch,
                    isr=state.isr,
                    partition_epoch=version,
                    replicas=topic.replicas[number].all,
                )
                batch.describe(name, topic.id, sent, is_marked=name in self.marked)
                if has_command and name not in self._deleting:
                    batch.command(name, topic.id, sent)
        for name in sorted(filter(self._has_only_live_replicas, self._deleting)):
            self._delete(name)
        if unsent or is_forced:
            batch.send()

    # -- leaders -----------------------------------------------------------------------------------------------------

    def _follow_brokers(self, key: PartitionName) -> None:
        """Give a partition a running leader if it lacks one, and take the stopped brokers out of its ISR."""
        known, live = self.memory.state(key), self._live(self._replicas(key).all)
        if known is None:
            if live and paths.topic_partition_state(*key) not in self._tree.nodes:
                self._write_state(key, PartitionState(live[0], 0, self._epoch, live))
        elif not self._brokers.keys() >= {known.leader, *known.isr} and (state := self.memory.read_state(key)):
            self._elect(key, state, is_unclean=self._unclean_of(key[0], default=self._is_unclean))

    def _elect(self, key: PartitionName, state: PartitionState, *, is_unclean: bool) -> bool:
        """Write the leader and the ISR that the running brokers allow, and return whether there is a leader."""
        live, isr = self._live(self._replicas(key).all), self._live(state.isr)
        leader = state.leader if state.leader in self._brokers else next(filter(isr.__contains__, live), NO_LEADER)
        if leader == NO_LEADER and is_unclean and live:
            leader, isr = live[0], live[:1]
        if (leader, isr or state.isr) != (state.leader, state.isr):
            self._next_epoch(key, state, leader, isr or state.isr)
        return leader != NO_LEADER

    def elect(self, key: PartitionName, *, is_unclean: bool) -> None:
        """Hold an unclean or a preferred election. The next `work` tells the brokers. Raises ApiError."""
        if (replicas := self.memory.replicas(key)) is None:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "The partition does not exist.")
        if key[0] in self.marked:
            raise ApiError(ErrorCode.INVALID_TOPIC_EXCEPTION, "The topic is being deleted")
        known, first = self.memory.state(key), replicas.all[0]
        if known is not None and (known.leader in self._brokers if is_unclean else known.leader == first):
            raise default_error(ErrorCode.ELECTION_NOT_NEEDED)
        state = self._changeable(key)
        if is_unclean:
            if not self._elect(key, state, is_unclean=True):
                raise default_error(ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE)
        elif first in self._live(state.isr):
            self._next_epoch(key, state, first, state.isr)
        else:
            raise default_error(ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE)

    def rebalance(self) -> None:
        """Elect the preferred leaders of each broker that leads too few of the partitions which prefer it."""
        preferring: defaultdict[int, list[PartitionName]] = defaultdict(list)
        for key in self.memory.partitions():
            if key[0] not in self.marked:
                preferring[self._replicas(key).all[0]].append(key)
        for broker_id, keys in preferring.items():
            lost = [key for key in keys if (state := self.memory.state(key)) and state.leader != broker_id]
            if 100 * len(lost) > self._config.integer(IMBALANCE_PERCENTAGE, 10) * len(keys):
                self._prefer(lost)

    def _prefer(self, keys: Iterable[PartitionName]) -> None:
        for key in keys:
            with suppress(ApiError):
                self.elect(key, is_unclean=False)

    def _unclean_of(self, name: str, *, default: bool) -> bool:
        """Return a topic's UNCLEAN. Kafka reads that from ZooKeeper at each election, also without a notification."""
        with suppress(znodes.ZnodeError, KeyError):
            path = paths.topic_config(name)
            return is_enabled(znodes.decode_config(path, self._tree.nodes[path].data)[UNCLEAN])
        return default

    # -- reassignments -----------------------------------------------------------------------------------------------

    def reassign(self, targets: Mapping[PartitionName, list[int] | None]) -> dict[PartitionName, ApiError]:
        """Begin reassignments, or cancel those whose target is None, and return the errors.

        They replace those of /admin/reassign_partitions. The next `work` tells the brokers.
        """
        errors, valid = {}, {}
        for key, target in targets.items():
            try:
                valid[key] = self._checked_target(self.memory.replicas(key) or Replicas([], [], []), target)
            except ApiError as error:
                errors[key] = error
        self._wanted.drop_reassignments(lambda key, _: key in valid)
        for key, target in valid.items():
            try:
                self._move(key, target)
            except ApiError as error:
                errors[key] = error
        return errors

    def _checked_target(self, replicas: Replicas, target: list[int] | None) -> list[int]:
        if target is None:
            if not replicas.is_moving:
                raise default_error(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS)
            return replicas.origin
        if not 0 < len(target) == len({*target} & {*replicas.origin, *self._brokers}):
            reason = f"The replicas {target} must be distinct, at least one, and alive if they are new."
            raise ApiError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, reason)
        return target

    def _move(self, key: PartitionName, target: list[int]) -> None:
        if (before := self.memory.replicas(key)) is None or key[0] in self.marked or not target:
            raise ApiError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "The partition does not exist.")
        if (after := before.moved_to(target)) != before:
            self._assign(key, after)
        state = self._changeable(key)
        if not after.is_moving or {*target} <= {*state.isr}:
            self._complete(key, state)
        else:
            self._keep_only(key, state, after.all)

    def _finish_move(self, key: PartitionName) -> None:
        replicas = self._replicas(key)
        if replicas.is_moving and (state := self.memory.read_state(key)) and {*replicas.target} <= {*state.isr}:
            self._complete(key, state)

    def _resume_move(self, key: PartitionName, started: set[int]) -> None:
        """Raise the leader epoch of a reassignment to a broker that has started. To a new controller, all have."""
        replicas = self._replicas(key)
        if replicas.is_moving and started & {*replicas.target} and (state := self.memory.read_state(key)):
            self._keep_only(key, state, replicas.all)

    def _complete(self, key: PartitionName, state: PartitionState) -> None:
        if target := self._replicas(key).target:
            self._keep_only(key, state, target)
            self._assign(key, Replicas(target, [], []))
            self._wanted.drop_reassignments(lambda *entry: entry == (key, target))

    def _keep_only(self, key: PartitionName, state: PartitionState, kept: list[int]) -> None:
        """Raise a partition's leader epoch, and take the leadership and the ISR from the replicas that leave it."""
        isr = [each for each in state.isr if each in kept]
        leader = state.leader if state.leader in kept else next(filter(isr.__contains__, self._live(kept)), NO_LEADER)
        self._next_epoch(key, state, leader, isr or state.isr)

    def _assign(self, key: PartitionName, replicas: Replicas) -> None:
        self._delete_replicas(key, {*self._replicas(key).all} - {*replicas.all})
        self.memory.topics[key[0]].replicas[key[1]] = replicas
        self.memory.write_topic(key[0])

    def _is_moving(self, name: str) -> bool:
        return any(self._replicas(key).is_moving for key in self.memory.partitions(name))

    # -- deletions ---------------------------------------------------------------------------------------------------

    def _has_only_live_replicas(self, name: str) -> bool:
        return all(self._brokers.keys() >= {*self._replicas(key).all} for key in self.memory.partitions(name))

    def _delete_live_replicas(self, name: str) -> None:
        for key in self.memory.partitions(name):
            self._delete_replicas(key, self._replicas(key).all)

    def _delete(self, name: str) -> None:
        self._delete_live_replicas(name)  # Some have been down so far.
        for path in paths.topic(name), paths.topic_config(name), paths.delete_topic(name):
            delete_recursively(self._tree, path)
        self.memory.topics.pop(name, None)
        self.marked.remove(name)
        self._deleting.remove(name)

    def _delete_replicas(self, key: PartitionName, broker_ids: Collection[int]) -> None:
        delete_replicas(self._epoch, [self._brokers[each] for each in self._live(broker_ids)], key)

    # -- partitions --------------------------------------------------------------------------------------------------

    def _replicas(self, key: PartitionName) -> Replicas:
        return self.memory.topics[key[0]].replicas[key[1]]

    def _live(self, broker_ids: Iterable[int]) -> list[int]:
        return [each for each in broker_ids if each in self._brokers]

    def _changeable(self, key: PartitionName) -> PartitionState:
        if (state := self.memory.read_state(key)) is None:
            reason = "The partition's state in ZooKeeper is missing, damaged or that of a later controller."
            raise ApiError(ErrorCode.UNKNOWN_SERVER_ERROR, reason)
        return state

    def _next_epoch(self, key: PartitionName, state: PartitionState, leader: int, isr: list[int]) -> None:
        self._write_state(key, replace(state, leader=leader, isr=isr, leader_epoch=state.leader_epoch + 1))

    def _write_state(self, key: PartitionName, state: PartitionState) -> None:
        self.memory.write_state(key, state)
        self._unsent[key] = True
