"""A partition of a case: the requests that change it, and its state in the metadata log."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any, Final, NamedTuple

from pykraft.conformance.case import FailedError, expect, expect_equal, fields_differ, if_possible, require, setting_up
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.metadata_log import LOG
from pykraft.conformance.controller.rejections import changing_nothing
from pykraft.conformance.controller.target import Controller
from pykraft.conformance.rows import matches
from pykraft.core.image.model import PartitionRegistration
from pykraft.protocol.api import ApiKey
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import AnyStruct, Message
from pykraft.protocol.messages.alter_partition_reassignments_request import (
    AlterPartitionReassignmentsRequestData,
    ReassignablePartition,
    ReassignableTopic,
)
from pykraft.protocol.messages.alter_partition_reassignments_response import (
    AlterPartitionReassignmentsResponseData,
    ReassignablePartitionResponse,
)
from pykraft.protocol.messages.alter_partition_request import (
    AlterPartitionRequestData,
    BrokerState,
    PartitionData,
    TopicData,
)
from pykraft.protocol.messages.alter_partition_response import AlterPartitionResponseData
from pykraft.protocol.messages.alter_partition_response import PartitionData as PartitionResponse
from pykraft.protocol.messages.elect_leaders_request import ElectLeadersRequestData, TopicPartitions
from pykraft.protocol.messages.elect_leaders_response import ElectLeadersResponseData, PartitionResult
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.uuids import ZERO_UUID, Uuid, uuid_to_text

BROKER_EPOCHS_SINCE_VERSION: Final = 3
"""The first version of AlterPartition with NewIsrWithEpochs (KIP-903)."""
TOPIC_IDS_SINCE_VERSION: Final = 2


class Election(IntEnum):
    """ElectionType of ElectLeaders (KIP-460)."""

    PREFERRED = 0
    UNCLEAN = 1


class TopicPartition(NamedTuple):
    """The topic and the index of a partition."""

    topic: str
    topic_id: Uuid
    partition: int

    def __str__(self) -> str:
        return f"{self.topic}-{self.partition}"


def expect_partition(state: PartitionRegistration, **wanted: Any) -> None:
    """Check that a partition's state in the metadata log has the `wanted` fields. Raises FailedError.

    The order of the ISR, and of the adding and removing replicas, is ignored.
    """
    found = {name: getattr(state, name) for name in wanted}
    for name in wanted.keys() & {"isr", "adding_replicas", "removing_replicas"}:
        wanted[name], found[name] = sorted(wanted[name]), sorted(found[name])
    if not all(matches(value, found[name]) for name, value in wanted.items()):
        if "elr" in wanted:  # The failure names the fields as PartitionRecord does.
            wanted["eligible_leader_replicas"], found["eligible_leader_replicas"] = wanted.pop("elr"), found.pop("elr")
        raise fields_differ(PartitionRecord, wanted, found)


@dataclass(slots=True)
class Partition:
    """The partition under test. The epochs are the last ones seen, in a response or by `state`.

    `twins` are other partitions in the same state: each request names them too, and each check holds for them too.
    `neighbours` are partitions that no request names, and that must not change.
    """

    controller: Controller
    topic: str
    topic_id: Uuid
    replicas: tuple[Broker, ...]
    leader_epoch: int = 0
    partition_epoch: int = 0
    index: int = 0
    twins: Sequence[TopicPartition] = ()
    neighbours: Sequence[TopicPartition] = ()
    first_epochs: tuple[int, int] = (0, 0)
    """The leader epoch and the partition epoch with which the topic's partitions were created."""

    @property
    def places(self) -> list[TopicPartition]:
        """This partition, followed by its `twins`, which every request and check includes."""
        return [TopicPartition(self.topic, self.topic_id, self.index), *self.twins]

    @property
    def indexes(self) -> dict[tuple[str, Uuid], list[int]]:
        """The indexes of this partition and of those tested with it (`twins`), grouped by topic name and id."""
        found: dict[tuple[str, Uuid], list[int]] = {}
        for topic, topic_id, index in self.places:
            found.setdefault((topic, topic_id), []).append(index)
        return found

    def at(self, index: int) -> Partition:
        """Return a Partition for just this index of the same topic, with the epochs that it had at creation."""
        epochs = self.first_epochs
        return Partition(self.controller, self.topic, self.topic_id, self.replicas, *epochs, index, first_epochs=epochs)

    def missing(self) -> list[Partition]:
        """Return three nonexistent partitions of this topic: with the next free index, a large index, and -1."""
        count = max(self.indexes[self.topic, self.topic_id]) + 1
        return [self.at(index) for index in (count, 2**16, -1)]

    def request(
        self, *isr: Broker, by: Broker | None = None, version: int | None = None, **fields: Any
    ) -> AlterPartitionRequestData:
        """Build an AlterPartition for this ISR, sent `by` a broker or the first replica.

        `fields` override partition fields.
        """
        sender = by or self.replicas[0]
        version = self.controller.version(ApiKey.ALTER_PARTITION) if version is None else version
        if version >= BROKER_EPOCHS_SINCE_VERSION:
            members: dict[str, Any] = {"new_isr_with_epochs": [BrokerState(each.id, each.epoch) for each in isr]}
        else:
            members = {"new_isr": [each.id for each in isr]}
        usual = {"leader_epoch": self.leader_epoch, "partition_epoch": self.partition_epoch, **members}
        topics = [
            TopicData(*topic, [PartitionData(index, **(usual | fields)) for index in indexes])
            for topic, indexes in self.indexes.items()
        ]
        return AlterPartitionRequestData(sender.id, sender.epoch, topics)

    async def alter(
        self, *isr: Broker, by: Broker | None = None, version: int | None = None, **fields: Any
    ) -> PartitionResponse:
        """Send AlterPartition for this ISR, and return the partition's result.

        Raises FailedError for a top-level error.
        """
        result = self.altered(await self.send(self.request(*isr, by=by, version=version, **fields), version))
        if not result.error_code:
            self.leader_epoch, self.partition_epoch = result.leader_epoch, result.partition_epoch
        return result

    def altered(self, response: AlterPartitionResponseData) -> PartitionResponse:
        """Return this partition's result in an AlterPartition response.

        Raises FailedError, also for a top-level error.
        """
        expect(response, error_code=ErrorCode.NONE)
        names = {topic_id: name for name, topic_id in self.indexes}
        results = {
            (
                topic.topic_name or names.get(topic.topic_id, uuid_to_text(topic.topic_id)),
                result.partition_index,
            ): result
            for topic in response.topics
            for result in topic.partitions
        }
        for result in results.values():
            result.isr.sort()  # A broker keeps the ISR as a set.
        return self.result(results, "leader_id", "leader_epoch", "partition_epoch", "isr")

    async def expect_rejected(self, code: object, *isr: Broker, before_v2: int | None = None, **options: Any) -> None:
        """Check that AlterPartition for this ISR gets the error `code` in each tested version. Raises FailedError.

        `before_v2` is the error to expect in v0 and v1. The richer set-up (`controller.is_varied`) also checks that the
        partition does not change.
        """
        async with changing_nothing(self.controller):
            for version in self.controller.tried_versions(ApiKey.ALTER_PARTITION):
                response = await self.controller.send(self.request(*isr, version=version, **options), version)
                expect(self.altered(response), error_code=code)
            if before_v2 is not None:
                for version in range(self.controller.each_version(ApiKey.ALTER_PARTITION)[0], TOPIC_IDS_SINCE_VERSION):
                    expect(await self.alter(*isr, version=version, **options), error_code=before_v2)

    async def reassign(
        self, *replicas: Broker, allow_replication_factor_change: bool = True, **fields: Any
    ) -> ReassignablePartitionResponse:
        """Reassign the partition to `replicas`, and return its result. Raises FailedError.

        `fields` override fields of the request's partition entry.
        """
        usual: dict[str, Any] = {"replicas": [each.id for each in replicas]}
        topics = [
            ReassignableTopic(name, [ReassignablePartition(index, **(usual | fields)) for index in indexes])
            for (name, _), indexes in self.indexes.items()
        ]
        request = AlterPartitionReassignmentsRequestData(
            topics=topics, allow_replication_factor_change=allow_replication_factor_change
        )
        response: AlterPartitionReassignmentsResponseData = await self.send(request)
        return self.result(
            {
                (topic.name, result.partition_index): result
                for topic in response.responses
                for result in topic.partitions
            }
        )

    async def elect(self, election: Election, version: int | None = None) -> PartitionResult:
        """Send ElectLeaders for the partition. Raises FailedError for a top-level error."""
        topics = [TopicPartitions(name, indexes) for (name, _), indexes in self.indexes.items()]
        response: ElectLeadersResponseData = await self.send(ElectLeadersRequestData(election, topics), version)
        return self.result(
            {
                (topic.topic, result.partition_id): result
                for topic in response.replica_election_results
                for result in topic.partition_result
            }
        )

    async def send(self, request: Message, version: int | None = None) -> Any:
        """Send a request about the partition, and return the response.

        Raises FailedError for a top-level error, or if the request changes an unrelated partition (`neighbours`).
        """
        before = await self._neighbour_states()
        response = await self.controller.send(request, version)
        expect(response, error_code=ErrorCode.NONE)
        if before and (after := await self._neighbour_states()):
            expect_equal("partition that the request does not name:", before, after)
        return response

    async def _neighbour_states(self) -> dict[str, object]:
        if not self.neighbours or (image := await self.controller.image_if_served()) is None:
            return {}
        return {str(place): image.partition(place.topic_id, place.partition) for place in self.neighbours}

    def result[S: AnyStruct](self, results: Mapping[tuple[str, int], S], *fields: str) -> S:
        """Return this partition's entry among the per-partition results of a response.

        Raises FailedError unless the other partitions of the request (`twins`) have the same error code and `fields`.
        """
        keys = [(place.topic, place.partition) for place in self.places]
        require(results.keys() >= set(keys), "partitions in the response", keys, list(results))
        own, *others = (results[key] for key in keys)
        for other in others:
            expect(other, **{name: getattr(own, name) for name in ("error_code", *fields)})
        return own

    async def expect_state(self, **wanted: object) -> None:
        """Raise FailedError unless the partition's state in the metadata log has the `wanted` fields."""
        for state in await self.states():
            expect_partition(state, **wanted)

    async def reaches(self, **wanted: object) -> None:
        """Wait until the partition has these field values in the metadata log. Raises FailedError at the timeout."""

        async def difference() -> FailedError | None:
            states = await self.states()
            try:
                for state in states:
                    expect_partition(state, **wanted)
            except FailedError as failure:
                return failure
            return None

        if failure := await self.controller.repeat(difference, lambda found: found is None):
            raise failure

    async def expect_unchanged(self) -> None:
        """Raise FailedError unless the partition's leader and epochs are unchanged and all replicas are in sync."""
        ids = tuple(each.id for each in self.replicas)
        await self.expect_state(
            replicas=ids, isr=ids, leader=ids[0], leader_epoch=self.leader_epoch, partition_epoch=self.partition_epoch
        )

    async def state(self) -> PartitionRegistration:
        """Read the metadata log and return the partition's state. Raises FailedError."""
        return (await self.states())[0]

    async def states(self) -> list[PartitionRegistration]:
        """Read the metadata log, and return the states of this partition and of those tested with it (`twins`).

        Raises FailedError.
        """
        image, states = await self.controller.image(), []
        for place in self.places:
            if (state := image.partition(place.topic_id, place.partition)) is None:
                raise FailedError(f"topic {place.topic} with the id of CreateTopics", "no such topic", "metadata log")
            states.append(state)
        self.leader_epoch, self.partition_epoch = states[0].leader_epoch, states[0].partition_epoch
        return states

    async def move_leadership(self) -> None:
        """Make the second replica the preferred one, and elect it. Raises FailedError."""
        first, second, *others = self.replicas
        self.replicas = (second, first, *others)
        with setting_up("electing a leader"):
            expect(await self.reassign(*self.replicas), error_code=ErrorCode.NONE)
            expect(await self.elect(Election.PREFERRED), error_code=ErrorCode.NONE)
            await self.expect_state(replicas=tuple(broker.id for broker in self.replicas), leader=second.id)


async def partition_with_twins(controller: Controller, *replicas: Broker) -> Partition:
    """Create two topics, and return a Partition that includes two more partitions (`twins`) in each request.

    Partition 0 of each topic is left out of the requests, to check that unrelated partitions do not change.
    """
    first, second = [
        await created_partition(controller, name, controller.topic_ids[name], *replicas)
        for name in await controller.topics([replicas] * 3, [replicas] * 2)
    ]
    partition = first.at(1)
    partition.twins = first.at(2).places + second.at(1).places
    partition.neighbours = first.places + second.places
    return partition


async def new_partition(controller: Controller, *replicas: Broker) -> Partition:
    """Create a partition. Its active replicas (unfenced, not shutting down) are in sync, and the first of them leads.

    The richer set-up (`controller.is_varied`) adds similar partitions. If there are several replicas, all active, it
    also tries to move the leadership once. That makes the leader and partition epochs distinct and non-zero, and orders
    the ISR differently from the replicas.
    """
    if not controller.is_varied:
        topic = await controller.topic(replicas)
        return await created_partition(controller, topic, controller.topic_ids[topic], *replicas)
    if len(replicas) > 1 and all(broker.is_active for broker in replicas):
        with if_possible("an earlier leader"):
            first, second, *others = replicas
            partition = await partition_with_twins(controller, second, first, *others)
            await partition.move_leadership()
            await partition.expect_unchanged()
            return partition
    return await partition_with_twins(controller, *replicas)


async def created_partition(controller: Controller, topic: str, topic_id: Uuid, *replicas: Broker) -> Partition:
    """Return partition 0 of a new topic. CreateTopics has no topic id before v7, so the log may have to supply it."""
    if topic_id == ZERO_UUID and LOG.version(controller.versions) is not None:
        found = (await controller.image()).topics_by_name.get(topic)
        topic_id = found.id if found else topic_id
    image = await controller.image_if_served()
    state = image.partition(topic_id, 0) if image is not None else None
    epochs = (state.leader_epoch, state.partition_epoch) if state else (0, 0)
    return Partition(controller, topic, topic_id, replicas, *epochs, first_epochs=epochs)
