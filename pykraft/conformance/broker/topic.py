"""Creates test topics, and checks their Metadata, Produce and Fetch responses at the broker under test."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain, count, groupby
from operator import attrgetter
from typing import Any, Final

from msgspec import structs

from pykraft.common import real_time
from pykraft.conformance.broker.cluster import PEER_ID, SECOND_PEER_ID, TIMEOUT_MS
from pykraft.conformance.broker.target import Broker
from pykraft.conformance.case import expect, if_possible, one_of, only, require, setting_up
from pykraft.core.image.model import PartitionRegistration
from pykraft.core.log.batch import HEADER_SIZE, MAGIC, encode_batch, first_bad_batch, read_header, whole_batches
from pykraft.journal.request import Request
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.alter_partition_request import PartitionData as ProposedIsr
from pykraft.protocol.messages.create_partitions_request import (
    CreatePartitionsAssignment,
    CreatePartitionsRequestData,
    CreatePartitionsTopic,
)
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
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
FETCH_BYTES: Final = 1 << 20
PRODUCE_VERSIONS: Final = 3, 12
FETCH_VERSIONS: Final = 9, 12
"""The range of Fetch versions with both leader epochs and topic names. Source: FetchRequest.json."""
_METADATA_SINCE: Final = 10
"""The first version of Metadata with topic ids."""
_METADATA_WITHOUT_CREATION_SINCE: Final = 4
_numbers = count(1)

type Layout = Sequence[Sequence[int]]
"""The replicas of each partition of a topic."""


@dataclass(frozen=True, slots=True)
class Topic:
    """A topic that a case has created. The methods act on its partition number `index`."""

    broker: Broker
    name: str
    id: Uuid
    index: int = 0

    def __str__(self) -> str:
        return f"{self.name}-{self.index}"

    @classmethod
    async def create(cls, broker: Broker, *others: int) -> Topic:
        """Create a topic that the broker leads, with followers on `others`. It is deleted when the case ends."""
        return await cls.create_on(broker, [broker.id, *others])

    @classmethod
    async def create_on(cls, broker: Broker, replicas: Sequence[int]) -> Topic:
        """Create a topic on `replicas`, of which the first unfenced one leads. It is deleted when the case ends."""
        return (await cls.create_several(broker, [replicas]))[0]

    @classmethod
    async def create_several(cls, broker: Broker, *layouts: Layout, names: Sequence[str] = ()) -> list[Topic]:
        """Create a topic for each replica assignment in one request, and return all their partitions.

        First starts the peer brokers that host any of the replicas.
        """
        configs = await _configs(broker)
        wanted = []
        for name, layout in zip(names or [cls.new_name() for _ in layouts], layouts, strict=True):
            for peer_id in sorted(set(chain.from_iterable(layout)) - {broker.id}):
                await broker.cluster.peer(peer_id)
            assigned = [CreatableReplicaAssignment(index, list(replicas)) for index, replicas in enumerate(layout)]
            wanted.append(CreatableTopic(name, -1, -1, assigned, configs))
        partitions = []
        for created in (await broker.cluster.send(CreateTopicsRequestData(topics=wanted))).topics:
            with setting_up("creating a topic"):
                expect(created, error_code=ErrorCode.NONE)
            partitions += [
                cls(broker, created.name, created.topic_id, index) for index in range(created.num_partitions)
            ]
            broker.topic_ids.add(created.topic_id)
        return partitions

    @classmethod
    async def create_as_client(cls, broker: Broker, name: str, partitions: int = 1) -> Topic:
        """Create a topic by sending CreateTopics to the broker. Raises FailedError."""
        wanted = CreatableTopic(name, partitions, 1, configs=await _configs(broker))
        response = await broker.client.send(CreateTopicsRequestData([wanted], timeout_ms=5000))
        expect(only(response.topics), name=name, error_code=ErrorCode.NONE)
        return cls(broker, name, response.topics[0].topic_id)

    @staticmethod
    def new_name() -> str:
        """Return an unused topic name."""
        return f"topic-{next(_numbers)}"

    async def delete(self) -> None:
        """Delete the topic at the controller, if the topic exists."""
        await delete_topics([self])

    async def state(self) -> PartitionRegistration:
        """Return the partition's state at the controller."""
        return await self.broker.controller.read(lambda image: image.topics_by_id[self.id].partitions[self.index])

    async def add_partition(self) -> Topic:
        """Add and return a partition with the same replicas as this one. Call this on the topic's last partition."""
        replicas = list((await self.state()).replicas)
        grown = CreatePartitionsTopic(self.name, self.index + 2, [CreatePartitionsAssignment(replicas)])
        await self.broker.cluster.send(CreatePartitionsRequestData([grown], TIMEOUT_MS))
        return replace(self, index=self.index + 1)

    async def reassign(self, replicas: Sequence[int]) -> None:
        """Begin reassigning the partition to `replicas`. Merely reordering them increases only the partition epoch."""
        await reassign({self: replicas})

    async def all_metadata(self) -> list[MetadataResponseTopic]:
        """Request Metadata in every version, for this topic and for all topics, and return this topic's entries.

        Raises FailedError.
        """
        by_name = MetadataRequestData([MetadataRequestTopic(name=self.name)], allow_auto_topic_creation=False)
        responses = await self.broker.client.in_each_version(by_name, _METADATA_WITHOUT_CREATION_SINCE)
        responses += await self.broker.client.in_each_version(MetadataRequestData(topics=None), 1)
        absent = MetadataResponseTopic(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, self.name)
        return [next((entry for entry in response.topics if entry.name == self.name), absent) for response in responses]

    async def expect_unknown(self) -> None:
        """Raises FailedError if Metadata has the topic."""
        expect(await self.metadata(), error_code=ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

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
        return self.entry_in(topic)

    def entry_in(self, topic: MetadataResponseTopic) -> MetadataResponsePartition:
        """Return the partition's part of its topic's metadata, with a sorted ISR. Raises FailedError."""
        expect(topic, error_code=ErrorCode.NONE)
        entries = {entry.partition_index: entry for entry in topic.partitions}
        require(self.index in entries, "MetadataResponse.topics[].partitions", f"partition {self}", list(entries))
        return structs.replace(entries[self.index], isr_nodes=sorted(entries[self.index].isr_nodes))

    async def shown(self, **fields: Any) -> None:
        """Wait until Metadata responses have these values for the partition. Raises FailedError."""

        async def check() -> None:
            expect(await self.partition(), **fields)

        await self.broker.eventually(check)

    def produce_request(self, value: bytes = b"value", acks: int = 1, timeout_ms: int = 5000) -> ProduceRequestData:
        """Build a request with one record."""
        records = encode_batch([value], base_offset=0, leader_epoch=-1, timestamp_ms=real_time.time_ms())
        data = TopicProduceData(name=self.name, partition_data=[PartitionProduceData(self.index, records)])
        return ProduceRequestData(acks=acks, timeout_ms=timeout_ms, topic_data=[data])

    async def produce(self, value: bytes = b"value", acks: int = 1) -> PartitionProduceResponse:
        """Produce one record and return the partition's response. Raises FailedError."""
        return produced(await self.broker.client.send(self.produce_request(value, acks), *PRODUCE_VERSIONS))

    async def expect_produce(self, error_code: object) -> None:
        """Produce with acks=1 and with acks=all. Raises FailedError unless both responses have `error_code`."""
        for acks in (1, ALL):
            expect(await self.produce(acks=acks), error_code=error_code)

    async def expect_in_each_produce_version(self, error_code: object) -> None:
        """Send Produce in each supported version from 3 to 12. Raises FailedError unless each gets `error_code`."""
        for response in await self.broker.client.in_each_version(self.produce_request(), *PRODUCE_VERSIONS):
            expect(produced(response), error_code=error_code)

    async def expect_serving(self) -> None:
        """Raise FailedError unless Produce succeeds at the first attempt and Fetch returns the produced records."""
        for acks in (1, ALL):
            value = f"record {next(_numbers)} of {self}".encode()
            expect(response := await self.produce(value, acks), error_code=ErrorCode.NONE)
            await self.has(response.base_offset, value)

    async def continues_at(self, offset: int) -> None:
        """Produce one record. Raises FailedError unless it gets this offset."""
        found = await self.accepts()
        require(found == offset, f"offset of the next record of {self}", offset, found)

    async def accepts(self, value: bytes = b"value", acks: int = 1) -> int:
        """Produce one record, retrying until the broker accepts it, and return its offset. Raises FailedError."""

        async def check() -> int:
            response = await self.produce(value, acks)
            expect(response, error_code=ErrorCode.NONE)
            return response.base_offset

        return await self.broker.eventually(check)

    async def has(self, offset: int, value: bytes) -> None:
        """Wait until a consumer can fetch this record from its offset. Raises FailedError."""

        async def check() -> None:
            response = await self.fetch(offset)
            expect(response, error_code=ErrorCode.NONE)
            records, field = response.records or b"", "FetchResponse.responses[].partitions[].records"
            require(value in records, field, f"a record with {value!r}", f"{len(records)} bytes")
            is_intact = len(records) >= HEADER_SIZE and first_bad_batch(whole_batches(records)) is None
            require(is_intact and read_header(records).magic == MAGIC, field, "record batches", "damaged bytes")
            found = read_header(records).base_offset
            require(found == offset, f"first fetched offset of {self}", offset, found)

        await self.broker.eventually(check)

    async def fetch(self, offset: int = 0, leader_epoch: int = -1, replica_id: int = -1) -> PartitionData:
        """Fetch, by default as a consumer, and return the partition's response. Raises FailedError."""
        return _fetched(
            await self.broker.client.send(self.fetch_request(offset, leader_epoch, replica_id), *FETCH_VERSIONS)
        )

    async def fetch_in_each_version(self, leader_epoch: int = -1) -> list[PartitionData]:
        """Fetch from offset 0 in each supported version from 9 on, and return the partition's responses.

        Raises FailedError.
        """
        responses = await self.broker.client.in_each_version(self.fetch_request(0, leader_epoch, -1), FETCH_VERSIONS[0])
        return list(map(_fetched, responses))

    def fetch_request(self, offset: int, leader_epoch: int, replica_id: int) -> FetchRequestData:
        """Build a Fetch for the partition, which does not wait."""
        wanted = FetchPartition(
            partition=self.index,
            current_leader_epoch=leader_epoch,
            fetch_offset=offset,
            partition_max_bytes=FETCH_BYTES,
        )
        topic = FetchTopic(topic=self.name, topic_id=self.id, partitions=[wanted])
        return FetchRequestData(replica_id=replica_id, max_bytes=FETCH_BYTES, topics=[topic])

    def fetched_in(self, request: Request) -> list[FetchPartition]:
        """Return the partition's entries in a request to a peer, if it is a Fetch that no peer has sent."""
        if request.api != "Fetch":
            return []
        fetch = request.message
        if {fetch.replica_id, fetch.replica_state.replica_id} & {PEER_ID, SECOND_PEER_ID}:
            return []
        topics = (topic for topic in fetch.topics if self.id == topic.topic_id or self.name == topic.topic)
        return [entry for topic in topics for entry in topic.partitions if entry.partition == self.index]

    def altered_in(self, request: Request) -> list[ProposedIsr]:
        """Return the partition's entries in an AlterPartition."""
        topics = (
            topic for topic in request.message.topics if self.id == topic.topic_id or self.name == topic.topic_name
        )
        return [entry for topic in topics for entry in topic.partitions if entry.partition_index == self.index]


async def _configs(broker: Broker) -> list[CreatableTopicConfig]:
    overrides = await broker.topic_overrides()
    return [CreatableTopicConfig(key, value) for key, value in overrides.items()]


def produced(response: Any) -> PartitionProduceResponse:
    """Return the only partition of a Produce response. Raises FailedError."""
    found: PartitionProduceResponse = only(only(response.responses).partition_responses)
    return found


def _fetched(response: Any) -> PartitionData:
    expect(response, error_code=ErrorCode.NONE)
    found: PartitionData = only(only(response.responses).partitions)
    return found


async def served(broker: Broker, first: Sequence[int] = (), second: Sequence[int] = ()) -> list[Topic]:
    """Create two topics that the broker leads, write a record to each of their four partitions, and return these.

    `first` and `second` are the follower ids of the two topics. If Produce works for the first partition but not for
    another, only the first is returned, because a separate case reports that defect.
    """
    await broker.serving()
    partitions = await Topic.create_several(broker, [[broker.id, *first]] * 2, [[broker.id, *second]] * 2)
    await partitions[0].accepts(acks=ALL)
    usable = partitions[:1]
    with if_possible("further partitions"):
        for partition in partitions[1:]:
            await partition.accepts(acks=ALL)
        usable += partitions[1:]
    return usable


def split(partitions: Sequence[Topic]) -> tuple[Sequence[Topic], Sequence[Topic]]:
    """Split partitions into (to leave alone, to change). The first is left alone, unless it is the only one."""
    return (partitions[:1], partitions[1:]) if partitions[1:] else ((), partitions)


def by_topic(partitions: Iterable[Topic]) -> list[list[Topic]]:
    """Group partitions by topic. The partitions of one topic must be adjacent."""
    return [list(group) for _, group in groupby(partitions, attrgetter("name"))]


async def delete_topics(partitions: Sequence[Topic]) -> None:
    """Delete the topics of some partitions in one batch, if they exist."""
    await partitions[0].broker.cluster.delete_topics(same[0].id for same in by_topic(partitions))


async def reassign(replicas: Mapping[Topic, Sequence[int]]) -> None:
    """Begin reassigning some partitions in one batch."""
    moved = [
        ReassignableTopic(same[0].name, [ReassignablePartition(each.index, list(replicas[each])) for each in same])
        for same in by_topic(replicas)
    ]
    await next(iter(replicas)).broker.cluster.send(AlterPartitionReassignmentsRequestData(topics=moved))


async def elect(partitions: Sequence[Topic], leader: int) -> None:
    """Elect a leader for some partitions in one batch, and wait until Metadata says so. Raises FailedError."""
    broker = partitions[0].broker
    await reassign({each: sorted((await each.state()).replicas, key=lambda id_: id_ != leader) for each in partitions})
    named = [TopicPartitions(group[0].name, [partition.index for partition in group]) for group in by_topic(partitions)]

    async def attempt() -> None:
        response = await broker.cluster.send(ElectLeadersRequestData(election_type=PREFERRED, topic_partitions=named))
        for topic in response.replica_election_results:
            for result in topic.partition_result:
                expect(result, error_code=one_of(ErrorCode.NONE, ErrorCode.ELECTION_NOT_NEEDED))

    await broker.eventually(attempt)  # The replica may have to join the ISR first.
    for partition in partitions:
        await partition.shown(leader_id=leader)
