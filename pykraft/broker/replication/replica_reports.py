"""Sends the ISR changes that a broker's leaders propose to the controller. Source: AlterPartitionManager.scala."""

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from itertools import islice
from typing import Final

import trio

from pykraft.broker.controller_client.channel import ControllerChannel
from pykraft.broker.replication.isr import alter_partition_request
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.state import BrokerState
from pykraft.core.image.model import PartitionRegistration, TopicPartition
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_response import AlterPartitionResponseData
from pykraft.transport import Connection

RETRY_BACKOFF_S: Final = 0.05
ISR_CHANGES_MAX: Final = 5_000
"""The most ISR changes in one AlterPartition. A controller rejects requests that write over 10,000 records."""

type Proposals = Mapping[TopicPartition, tuple[PartitionRegistration, Mapping[int, int]]]
"""Each partition's current state, and its proposed ISR with broker epochs."""


class IsrChanges:
    """The ISR changes of one AlterPartition request. `sent` has each partition's state and proposed ISR."""

    def __init__(self, replicas: ReplicaManager) -> None:
        self._replicas, self._leaders = replicas, dict(islice(replicas.isr_proposals().items(), ISR_CHANGES_MAX))
        self.sent = {key: (each.state, each.proposed or {}) for key, each in self._leaders.items()}

    def complete(self, response: AlterPartitionResponseData) -> bool:
        """Apply the AlterPartition response. Return whether every partition's state has changed since the request."""
        for topic in response.topics:
            topic_id = self._replicas.topic_ids.get(topic.topic_name, topic.topic_id)
            for result in topic.partitions:
                if (key := TopicPartition(topic_id, result.partition_index)) in self.sent:
                    self._leaders[key].complete_isr_change(self.sent[key][0], result)
        return all(self._leaders[key].state is not state for key, (state, _) in self.sent.items())


async def alter_isrs(
    broker: BrokerState, channel: ControllerChannel, replicas: ReplicaManager, connection: Connection
) -> None:
    """Send AlterPartition whenever the ISRs of the partitions that the broker leads should change."""
    await report_isrs(replicas, partial(send_proposals, broker, channel, connection))


async def send_proposals(
    broker: BrokerState, channel: ControllerChannel, connection: Connection, proposals: Proposals
) -> AlterPartitionResponseData:
    """Send one AlterPartition to the KRaft controller. Raises CONNECTION_ERRORS, also if that is not active."""
    version = channel.version(ApiKey.ALTER_PARTITION)
    request = alter_partition_request(broker.broker_id, broker.epoch, proposals, version, broker.image)
    response: AlterPartitionResponseData = await channel.send(connection, request, version)
    if response.error_code == ErrorCode.NOT_CONTROLLER:
        raise ConnectionError("not the active controller")
    return response


async def report_isrs(
    replicas: ReplicaManager, send: Callable[[Proposals], Awaitable[AlterPartitionResponseData]]
) -> None:
    """Pass the leaders' proposals to `send` as they arise, and repeat those that a response has not settled."""

    def wake_earlier() -> None:
        waiting.deadline = replicas.isr_check_s

    waiting, replicas.on_earlier_isr_check = trio.CancelScope(), wake_earlier
    while True:
        changes = IsrChanges(replicas)
        if not changes.sent:
            with trio.move_on_at(replicas.isr_check_s) as waiting:
                await trio.sleep_forever()
        elif not changes.complete(await send(changes.sent)):
            await trio.sleep(RETRY_BACKOFF_S)
