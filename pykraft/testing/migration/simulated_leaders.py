"""The partition leaders among the simulated brokers of a migration, which keep their ISRs up to date.

The brokers hold no records. A follower counts as fetching, and as caught up, while it runs and knows the same topic id,
leader and leader epoch as its leader. Each broker knows only what it was sent, or has read from the metadata log.
Source: Partition.scala (maybeExpandIsr, maybeShrinkIsr) in Kafka 3.9.
"""

from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Final

import trio
from msgspec.structs import replace

from pykraft.broker.controller_client.channel import CONNECTION_ERRORS
from pykraft.broker.replication.isr import alter_partition_request
from pykraft.broker.replication.replica_reports import ISR_CHANGES_MAX, RETRY_BACKOFF_S
from pykraft.broker.server import BrokerServer
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import PartitionRegistration, TopicPartition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.messages.leader_and_isr_request import LeaderAndIsrPartitionState
from pykraft.protocol.uuids import Uuid

CHECK_INTERVAL_S: Final = 0.01

type _Replicas = dict[TopicPartition, PartitionRegistration]
type _Proposals = dict[TopicPartition, tuple[PartitionRegistration, dict[int, int]]]


class SimulatedLeader:
    """Expands and shrinks the ISRs of the partitions that one simulated broker leads.

    `peers` has each broker's `SimulatedLeader` by id, and `lag_s_max` is replica.lag.time.max.ms in seconds.
    """

    def __init__(self, server: BrokerServer, peers: Mapping[int, SimulatedLeader], lag_s_max: float) -> None:
        self._server, self._broker, self._peers, self._lag_s_max = server, server.state, peers, lag_s_max
        self._known: tuple[object, _Replicas] = None, {}
        self._received: _Replicas = {}
        self._confirmed: _Replicas = {}
        self._absent_since_s: dict[tuple[TopicPartition, int], float] = {}
        self._requests = 0
        self.unchecked: set[TopicPartition] = set()
        """The partitions for which any broker has received a state since this leader last looked at them."""
        self._broker.zk_replicas.on_change = self._receive

    @property
    def revision(self) -> object:
        """A value that changes whenever `replicas` may have changed, other than by a request of the controller."""
        broker = self._broker
        return id(self), broker.running, None if broker.is_zk_broker else broker.fetched_offset

    @property
    def replicas(self) -> _Replicas:
        """The partitions that the broker currently leads or follows."""
        broker, revision = self._broker, self.revision
        if not broker.running:
            return {}
        if broker.is_zk_broker:
            return self._received
        if revision != self._known[0]:
            self._known = revision, broker.metadata_log.read(lambda image: replicas_in_image(image, broker.broker_id))
        return self._known[1]

    def _receive(self, topic_id: Uuid, number: int, state: LeaderAndIsrPartitionState | None) -> None:
        """Note the state that a controller has sent. ZooKeeper's controller calls this from any thread."""
        key = TopicPartition(topic_id, number)
        if state is None:
            self._received.pop(key, None)
        else:
            self._received[key] = PartitionRegistration(
                tuple(state.replicas), tuple(state.isr), state.leader, state.leader_epoch, state.partition_epoch
            )
        for each in list(self._peers.values()):
            each.unchecked.add(key)

    async def run(self) -> None:
        """Send AlterPartition to the KRaft controller whenever an ISR should change, until cancelled."""
        checked: object = None
        while True:
            await trio.sleep(CHECK_INTERVAL_S)
            live = self._broker.live_brokers if self._broker.is_zk_broker else None
            revisions = live, [each.revision for each in list(self._peers.values())]
            is_due = min(self._absent_since_s.values(), default=float("inf")) + self._lag_s_max <= trio.current_time()
            has_controller = not self._broker.is_zk_broker or self._broker.zk_replicas.has_kraft_controller
            if has_controller and (is_due or self.unchecked or revisions != checked):
                keys = {self.unchecked.pop() for _ in range(len(self.unchecked))}
                keys.update(key for key, _ in self._absent_since_s)
                proposals = self._proposals(keys if revisions == checked else [*self.replicas])
                checked = revisions
                if proposals:
                    checked = None
                    with suppress(*CONNECTION_ERRORS):
                        await self._send(proposals)
                    await trio.sleep(RETRY_BACKOFF_S)

    def _proposals(self, keys: Iterable[TopicPartition]) -> _Proposals:
        """Return the ISR changes of these partitions, which must include each that has an absent follower."""
        own_id, now_s, eligible = self._broker.broker_id, trio.current_time(), self._eligible()
        followers = {broker_id: peer.replicas for broker_id, peer in list(self._peers.items())}
        earlier, self._absent_since_s = self._absent_since_s, {}
        proposals: _Proposals = {}
        replicas = self.replicas
        for key in keys:
            if (received := replicas.get(key)) is None or received.leader != own_id:
                continue
            state = max(received, self._confirmed.get(key, received), key=lambda each: each.partition_epoch)
            fetching = [each for each in state.replicas if _follows(followers.get(each, {}).get(key), received)]
            absent = {(key, each): earlier.get((key, each), now_s) for each in state.isr if each not in fetching}
            self._absent_since_s |= absent
            isr = [each for each in state.isr if now_s - absent.get((key, each), now_s) <= self._lag_s_max]
            if joining := [each for each in fetching if each not in isr and each in eligible]:
                isr.append(joining[self._requests % len(joining)])  # The controller may reject one of them.
            if tuple(isr) != state.isr and len(proposals) < ISR_CHANGES_MAX:
                proposals[key] = state, {each: eligible.get(each, -1) for each in isr}
        return proposals

    def _eligible(self) -> dict[int, int]:
        """Map each broker that may join an ISR to its broker epoch, or to -1 if this leader is in ZooKeeper mode."""
        if self._broker.is_zk_broker:
            return dict.fromkeys(self._broker.live_brokers, -1)
        brokers = self._broker.metadata_log.read(lambda image: list(image.brokers.values()))
        return {each.id: each.epoch for each in brokers if not each.fenced and not each.in_controlled_shutdown}

    async def _send(self, proposals: _Proposals) -> None:
        broker, channel = self._broker, self._server.channel
        self._requests += 1
        async with channel.connect() as connection:
            version, image = channel.version(ApiKey.ALTER_PARTITION), broker.metadata_log.image
            request = alter_partition_request(broker.broker_id, broker.epoch, proposals, version, image)
            response = await channel.send(connection, request, version)
        for topic in response.topics:
            for result in topic.partitions:
                key = TopicPartition(topic.topic_id, result.partition_index)
                if not result.error_code and key in proposals:
                    isr, epoch = tuple(result.isr), result.partition_epoch
                    self._confirmed[key] = replace(proposals[key][0], isr=isr, partition_epoch=epoch)


def replicas_in_image(image: MetadataImage, broker_id: int) -> _Replicas:
    """Return the partitions of which a broker has a replica."""
    return {
        TopicPartition(topic.id, number): state
        for topic in image.topics_by_id.values()
        for number, state in topic.partitions.items()
        if broker_id in state.replicas
    }


def _follows(follower: PartitionRegistration | None, leader: PartitionRegistration) -> bool:
    return follower is not None and (follower.leader, follower.leader_epoch) == (leader.leader, leader.leader_epoch)
