"""A partition of a case: the requests that change it, and its state in the metadata log."""

from __future__ import annotations

from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Final

from pykraft.conformance.case import FailedError, expect, fields_differ, only, require
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.metadata_log import LOG
from pykraft.conformance.controller.target import Controller
from pykraft.image.model import PartitionRegistration
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.alter_partition_reassignments_response import ReassignablePartitionResponse
from pykraft.protocol.messages.alter_partition_request import (
    AlterPartitionRequestData,
    BrokerState,
    PartitionData,
    TopicData,
)
from pykraft.protocol.messages.alter_partition_response import PartitionData as PartitionResponse
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.messages.elect_leaders_response import PartitionResult
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.uuids import ZERO_UUID, Uuid, uuid_to_text

BROKER_EPOCHS_SINCE_VERSION: Final = 3
"""The first version of AlterPartition with NewIsrWithEpochs (KIP-903)."""


class Election(IntEnum):
    """ElectionType of ElectLeaders (KIP-460)."""

    PREFERRED = 0
    UNCLEAN = 1


@dataclass(slots=True)
class Partition:
    """Partition 0 of a topic. The epochs are the last ones seen, in a response or by `state`."""

    controller: Controller
    topic: str
    topic_id: Uuid
    replicas: tuple[Broker, ...]
    leader_epoch: int = 0
    partition_epoch: int = 0

    def request(
        self, *isr: Broker, by: Broker | None = None, version: int | None = None, **fields: Any
    ) -> AlterPartitionRequestData:
        """Build the request of the first replica, or of `by`, for this ISR. `fields` override the partition's."""
        sender = by or self.replicas[0]
        version = self.controller.version(ApiKey.ALTER_PARTITION) if version is None else version
        if version >= BROKER_EPOCHS_SINCE_VERSION:
            members: dict[str, Any] = {"new_isr_with_epochs": [BrokerState(each.id, each.epoch) for each in isr]}
        else:
            members = {"new_isr": [each.id for each in isr]}
        usual = {"leader_epoch": self.leader_epoch, "partition_epoch": self.partition_epoch, **members}
        topic = TopicData(self.topic, self.topic_id, [PartitionData(**(usual | fields))])
        return AlterPartitionRequestData(sender.id, sender.epoch, [topic])

    async def alter(
        self, *isr: Broker, by: Broker | None = None, version: int | None = None, **fields: Any
    ) -> PartitionResponse:
        """Send `request` and return the partition's response. Raises FailedError for a top-level error."""
        response = await self.controller.send(self.request(*isr, by=by, version=version, **fields), version)
        expect(response, error_code=ErrorCode.NONE)
        topic = only(response.topics)
        partition: PartitionResponse = only(topic.partitions)
        expect(partition, partition_index=fields.get("partition_index", 0))
        if topic.topic_id != ZERO_UUID:  # The earliest versions have the topic name instead.
            require(
                topic.topic_id == self.topic_id,
                "AlterPartitionResponse.topics[].topicId",
                uuid_to_text(self.topic_id),
                uuid_to_text(topic.topic_id),
            )
        if not partition.error_code:
            self.leader_epoch, self.partition_epoch = partition.leader_epoch, partition.partition_epoch
        return partition

    async def reassign(
        self, *replicas: Broker, allow_replication_factor_change: bool = True, **fields: Any
    ) -> ReassignablePartitionResponse:
        """Reassign the partition to `replicas`; `fields` override the partition's. Raises FailedError."""
        usual: dict[str, Any] = {"replicas": [each.id for each in replicas]}
        topic = ReassignableTopic(self.topic, [ReassignablePartition(**(usual | fields))])
        request = AlterPartitionReassignmentsRequestData(
            topics=[topic], allow_replication_factor_change=allow_replication_factor_change
        )
        response = await self.controller.send(request)
        expect(response, error_code=ErrorCode.NONE)
        partition: ReassignablePartitionResponse = only(only(response.responses).partitions)
        expect(partition, partition_index=fields.get("partition_index", 0))
        return partition

    async def elect(self, election: Election, partition: int = 0) -> PartitionResult:
        """Send ElectLeaders for the partition. Raises FailedError for a top-level error."""
        topic = TopicPartitions(self.topic, [partition])
        response = await self.controller.send(ElectLeadersRequestData(election, [topic]))
        expect(response, error_code=ErrorCode.NONE)
        result: PartitionResult = only(only(response.replica_election_results).partition_result)
        expect(result, partition_id=partition)
        return result

    async def expect_state(self, **wanted: object) -> None:
        """Compare fields of the partition in the metadata log. Raises FailedError with all of these fields."""
        state = await self.state()
        found = {name: getattr(state, name) for name in wanted}
        if found != wanted:
            raise fields_differ(PartitionRecord, wanted, found)

    async def expect_unchanged(self) -> None:
        """Raises FailedError unless the partition is in its initial state, with all replicas in sync."""
        ids = tuple(each.id for each in self.replicas)
        await self.expect_state(replicas=ids, isr=ids, leader=ids[0], leader_epoch=0, partition_epoch=0)

    async def state(self) -> PartitionRegistration:
        """Read the metadata log and return the partition's state. Raises FailedError."""
        await self.controller.log.read()
        state = self.controller.log.image.partition(self.topic_id, 0)
        if state is None:
            raise FailedError(f"topic {self.topic} with the id of CreateTopics", "no such topic", "metadata log")
        self.leader_epoch, self.partition_epoch = state.leader_epoch, state.partition_epoch
        return state


async def new_partition(controller: Controller, *replicas: Broker) -> Partition:
    """Create a topic with one partition. Its unfenced replicas are in sync, and the first of them leads."""
    topic = await controller.topic(replicas)
    return await created_partition(controller, topic, controller.topic_ids[topic], *replicas)


async def created_partition(controller: Controller, topic: str, topic_id: Uuid, *replicas: Broker) -> Partition:
    """Return partition 0 of a new topic. CreateTopics has no topic id before v7, so the log may have to supply it."""
    if topic_id == ZERO_UUID and LOG.version(controller.versions) is not None:
        found = (await controller.image()).topics_by_name.get(topic)
        topic_id = found.id if found else topic_id
    return Partition(controller, topic, topic_id, replicas)
