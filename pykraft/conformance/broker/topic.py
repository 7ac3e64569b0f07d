"""A topic of a case, as clients see it through the broker under test."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from itertools import count
from operator import attrgetter
from typing import Any, Final

from pykraft.conformance.broker.target import Broker
from pykraft.conformance.case import expect, only, require, setting_up
from pykraft.log.batch import encode_batch
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequestData,
)
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.messages.fetch_request import FetchPartition, FetchRequestData, FetchTopic
from pykraft.protocol.messages.fetch_response import PartitionData
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.protocol.messages.metadata_response import MetadataResponsePartition, MetadataResponseTopic
from pykraft.protocol.messages.produce_request import PartitionProduceData, ProduceRequestData, TopicProduceData
from pykraft.protocol.messages.produce_response import PartitionProduceResponse
from pykraft.protocol.uuids import Uuid

PREFERRED: Final = 0
ALL: Final = -1
"""The value of `acks` that waits for every replica in the ISR."""
TIMEOUT_MS: Final = 10_000
FETCH_BYTES: Final = 1 << 20
_PRODUCE: Final = 3, 12
_FETCH: Final = 9, 12
"""The versions with record batches, leader epochs and topic names. Sources: ProduceRequest.json, FetchRequest.json."""
_METADATA_SINCE: Final = 10
"""The first version of Metadata with topic ids."""
_numbers = count(1)


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic. Its methods deal with partition 0."""

    broker: Broker
    name: str
    id: Uuid

    @classmethod
    async def create(cls, broker: Broker, *others: int, name: str | None = None) -> Topic:
        """Create a topic that the broker leads, with followers on `others`. It is deleted when the case ends."""
        return await cls.create_on(broker, [broker.id, *others], name)

    @classmethod
    async def create_on(
        cls, broker: Broker, replicas: Sequence[int], name: str | None = None, partitions: int = 1
    ) -> Topic:
        """Create a topic on `replicas`, of which the first leads. It is deleted when the case ends."""
        name = name or cls.new_name()
        assignments = [CreatableReplicaAssignment(index, list(replicas)) for index in range(partitions)]
        wanted = CreatableTopic(name=name, num_partitions=-1, replication_factor=-1, assignments=assignments)
        response = await broker.cluster.send(CreateTopicsRequestData(topics=[wanted]))
        with setting_up("creating a topic"):
            expect(response.topics[0], error_code=ErrorCode.NONE)
        topic = cls(broker, name, response.topics[0].topic_id)
        broker.at_end(topic._end)
        return topic

    @classmethod
    async def create_as_client(cls, broker: Broker, name: str) -> Topic:
        """Create a topic by sending CreateTopics to the broker. Raises FailedError."""
        response = await broker.client.send(CreateTopicsRequestData([CreatableTopic(name, 1, 1)], timeout_ms=5000))
        expect(only(response.topics), name=name, error_code=ErrorCode.NONE)
        return cls(broker, name, response.topics[0].topic_id)

    @staticmethod
    def new_name() -> str:
        """Return an unused topic name."""
        return f"topic-{next(_numbers)}"

    async def delete(self) -> None:
        """Delete the topic at the controller, if the topic exists."""
        topics = [DeleteTopicState(name=None, topic_id=self.id)]
        await self.broker.cluster.send(DeleteTopicsRequestData(topics=topics, timeout_ms=TIMEOUT_MS))

    async def _end(self) -> None:
        self.broker.requests.past_topics.add(self.id)
        await self.delete()

    async def lead(self, leader: int, other: int) -> None:
        """Make one of the two replicas the preferred leader, and elect it. Raises FailedError."""
        partition = ReassignablePartition(partition_index=0, replicas=[leader, other])
        moved = ReassignableTopic(name=self.name, partitions=[partition])
        await self.broker.cluster.send(AlterPartitionReassignmentsRequestData(topics=[moved]))
        elected = ElectLeadersRequestData(
            election_type=PREFERRED, topic_partitions=[TopicPartitions(topic=self.name, partitions=[0])]
        )

        async def elect() -> None:
            response = await self.broker.cluster.send(elected)
            expect(response.replica_election_results[0].partition_result[0], error_code=ErrorCode.NONE)

        await self.broker.eventually(elect)  # The replica may have to join the ISR first.

    async def metadata(self) -> MetadataResponseTopic:
        """Return the topic's entry in a Metadata response. Raises FailedError."""
        topics = [MetadataRequestTopic(name=self.name)]
        response = await self.broker.client.send(
            MetadataRequestData(topics=topics, allow_auto_topic_creation=False), _METADATA_SINCE
        )
        require(len(response.topics) == 1, "MetadataResponse.topics", "one topic", f"{len(response.topics)} topics")
        found: MetadataResponseTopic = response.topics[0]
        return found

    async def partition(self) -> MetadataResponsePartition:
        """Return the partition's entry in a Metadata response. Raises FailedError, also when there is none."""
        topic = await self.metadata()
        expect(topic, error_code=ErrorCode.NONE, topic_id=self.id)
        require(topic.partitions, "MetadataResponse.topics[].partitions", "partitions", "none")
        return min(topic.partitions, key=attrgetter("partition_index"))

    async def shown(self, **fields: Any) -> None:
        """Wait until Metadata responses have these values for the partition. Raises FailedError."""

        async def check() -> None:
            expect(await self.partition(), **fields)

        await self.broker.eventually(check)

    async def produce(self, value: bytes = b"value", acks: int = 1, timeout_ms: int = 5000) -> PartitionProduceResponse:
        """Produce one record and return the partition's response. Raises FailedError."""
        records = encode_batch([value], base_offset=0, leader_epoch=-1, timestamp_ms=0)
        data = TopicProduceData(name=self.name, partition_data=[PartitionProduceData(index=0, records=records)])
        request = ProduceRequestData(acks=acks, timeout_ms=timeout_ms, topic_data=[data])
        response = await self.broker.client.send(request, *_PRODUCE)
        found: PartitionProduceResponse = only(only(response.responses).partition_responses)
        return found

    async def accepts(self, value: bytes = b"value", acks: int = 1) -> int:
        """Produce one record, retrying until the broker accepts it, and return its offset. Raises FailedError."""

        async def check() -> int:
            response = await self.produce(value, acks)
            expect(response, error_code=ErrorCode.NONE)
            return response.base_offset

        return await self.broker.eventually(check)

    async def has(self, offset: int, value: bytes) -> None:
        """Wait until a consumer can fetch this record. Raises FailedError."""

        async def check() -> None:
            response = await self.fetch(offset)
            expect(response, error_code=ErrorCode.NONE)
            require(
                value in (response.records or b""),
                "FetchResponse.responses[].partitions[].records",
                f"a record with {value!r}",
                f"{len(response.records or b'')} bytes",
            )

        await self.broker.eventually(check)

    async def fetch(self, offset: int = 0, leader_epoch: int = -1) -> PartitionData:
        """Fetch as a consumer and return the partition's response. Raises FailedError."""
        wanted = FetchPartition(
            partition=0, current_leader_epoch=leader_epoch, fetch_offset=offset, partition_max_bytes=FETCH_BYTES
        )
        request = FetchRequestData(max_bytes=FETCH_BYTES, topics=[FetchTopic(topic=self.name, partitions=[wanted])])
        response = await self.broker.client.send(request, *_FETCH)
        expect(response, error_code=ErrorCode.NONE)
        found: PartitionData = only(only(response.responses).partitions)
        return found
