"""Queries what a broker knows about partitions and topic configs, with requests that change nothing."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple, Protocol

from pykraft.client.quorum import NodeClient, NodeRequestError
from pykraft.common.partitions import by_topic
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages import list_offsets_request as offsets
from pykraft.protocol.messages import offset_for_leader_epoch_request as epochs
from pykraft.protocol.messages.list_offsets_response import ListOffsetsResponseData
from pykraft.protocol.messages.metadata_request import MetadataRequestData, MetadataRequestTopic
from pykraft.protocol.messages.metadata_response import MetadataResponseData
from pykraft.protocol.messages.offset_for_leader_epoch_response import OffsetForLeaderEpochResponseData
from pykraft.security.client import ClientSecurity
from pykraft.toolkit.migration.behaviour import observer
from pykraft.toolkit.migration.behaviour.listener import Listener, connected_to_listener
from pykraft.toolkit.migration.behaviour.observation import Facts
from pykraft.toolkit.migration.progress.status_facts import BROKER_TIMEOUT_S

PROBES: Final = 21
"""The number of Metadata requests used to tell whether a broker follows a KRaft controller.

Such a broker names a random broker as the controller in each response (KafkaApis.handleTopicMetadataRequest). With two
brokers, the chance that all responses name the same one is one in a million.
"""
QUERY_TIMEOUT_S: Final = 30.0
"""The total timeout for the requests to a broker, counted once it has accepted the connection."""
_DEBUGGING_REPLICA: Final = -2
"""The replica id for ListOffsets to which followers respond too, and which gets the log end offset."""
_LATEST: Final = -1

type PartitionKey = tuple[str, int]
type Listeners = Mapping[int, Mapping[str, Listener]]


class PartitionView(NamedTuple):
    """A partition in a broker's metadata, and whether the broker acts as its leader."""

    leader_epoch: int
    isr: frozenset[int]
    is_leader: bool


class BrokerView(NamedTuple):
    """The metadata that one broker reports.

    `has_kraft_controller` is None if it cannot be determined, as with a single live broker. `hidden` has the topics
    that pykraft is not authorized to describe.
    """

    has_metadata: bool
    has_kraft_controller: bool | None
    partitions: Mapping[PartitionKey, PartitionView]
    hidden: frozenset[str] = frozenset()


class Brokers(Protocol):
    """The running brokers of a cluster. Methods raise NodeRequestError."""

    async def view(self, broker_id: int, topics: Sequence[str]) -> BrokerView:
        """Return what a broker knows of these topics."""

    async def end_offsets(self, broker_id: int, leader_epochs: Mapping[PartitionKey, int]) -> dict[PartitionKey, int]:
        """Query a broker for the end offset of each partition.

        A leader reports the end of the given leader epoch, and a follower reports its log end offset.
        """


class ListeningBrokers:
    """Queries real brokers over the network, at the first of their `listeners` that accepts the `login`."""

    def __init__(self, login: ClientSecurity | None, listeners: Listeners) -> None:
        self._login = login
        self._listeners = listeners

    async def view(self, broker_id: int, topics: Sequence[str]) -> BrokerView:
        return await self._query(broker_id, partial(_view, broker_id, topics), lambda view: not view.hidden)

    async def end_offsets(self, broker_id: int, leader_epochs: Mapping[PartitionKey, int]) -> dict[PartitionKey, int]:
        return await self._query(broker_id, partial(_end_offsets, leader_epochs), bool)

    async def topic_overrides(self, broker_id: int, topics: Sequence[str]) -> Facts:
        """Return the configs that each topic overrides at a broker, without the topics that it does not describe."""

        async def describe(node: NodeClient) -> Facts:
            node.extend_deadline(observer.TIMEOUT_S)
            return await observer.topic_overrides(node, topics, {})

        return await self._query(broker_id, describe, lambda found: len(found) == len(topics))

    async def scram_users(self, broker_id: int) -> Facts | None:
        """Return a broker's SCRAM users, or None if it does not let the login describe them."""
        code, users = await self._query(broker_id, observer.scram_users, lambda found: not found[0])
        return None if code else users

    async def controller_ids(self, broker_id: int) -> set[int]:
        """Send Metadata requests to a broker, and return the distinct controller ids that it reports, at most two.

        A broker that follows a KRaft controller reports a random broker id each time.
        """
        return await self._query(broker_id, _controller_ids, bool)

    async def _query[T](
        self, broker_id: int, query: Callable[[NodeClient], Awaitable[T]], is_complete: Callable[[T], bool]
    ) -> T:
        """Run a query at each listener of a broker until a result is complete, since permissions may differ.

        Falls back to the first incomplete result. Raises NodeRequestError if no listener responds.
        """
        results: list[T] = []
        errors = []
        for name, listener in self._listeners.get(broker_id, {}).items():
            try:
                async with connected_to_listener(name, listener, BROKER_TIMEOUT_S, self._login) as node:
                    node.extend_deadline(QUERY_TIMEOUT_S)
                    results.append(await query(node))
            except NodeRequestError as error:
                errors.append(str(error))
                continue
            if is_complete(results[-1]):
                return results[-1]
        if not results:
            raise NodeRequestError("; ".join(errors) or "it has registered no listener")
        return results[0]


async def _controller_ids(node: NodeClient) -> set[int]:
    request = MetadataRequestData(topics=[], allow_auto_topic_creation=False)
    named = set()
    for _ in range(PROBES):
        named.add((await node.ask(request, MetadataResponseData)).controller_id)
        if len(named) > 1:
            break
    return named


async def _view(broker_id: int, topics: Sequence[str], node: NodeClient) -> BrokerView:
    wanted = [MetadataRequestTopic(name=name) for name in topics]
    metadata = await node.ask(MetadataRequestData(topics=wanted, allow_auto_topic_creation=False), MetadataResponseData)
    known = {
        (topic.name or "", partition.partition_index): partition
        for topic in metadata.topics
        for partition in topic.partitions
    }
    hosted = {key: partition.leader_epoch for key, partition in known.items() if broker_id in partition.replica_nodes}
    led = await _epoch_ends(hosted, node)
    return BrokerView(
        has_metadata=bool(metadata.brokers),
        has_kraft_controller=len(await _controller_ids(node)) > 1 if len(metadata.brokers) > 1 else None,
        partitions={
            key: PartitionView(partition.leader_epoch, frozenset(partition.isr_nodes), key in led)
            for key, partition in known.items()
        },
        hidden=frozenset(
            topic.name or "" for topic in metadata.topics if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED
        ),
    )


async def _end_offsets(leader_epochs: Mapping[PartitionKey, int], node: NodeClient) -> dict[PartitionKey, int]:
    topics = [
        offsets.ListOffsetsTopic(name, [offsets.ListOffsetsPartition(number, timestamp=_LATEST) for number in numbers])
        for name, numbers in by_topic(leader_epochs).items()
    ]
    request = offsets.ListOffsetsRequestData(_DEBUGGING_REPLICA, topics=topics)
    log_ends = {
        (topic.name, partition.partition_index): partition.offset
        for topic in (await node.ask(request, ListOffsetsResponseData)).topics
        for partition in topic.partitions
        if not partition.error_code
    }
    return log_ends | await _epoch_ends(leader_epochs, node)


async def _epoch_ends(leader_epochs: Mapping[PartitionKey, int], node: NodeClient) -> dict[PartitionKey, int]:
    """Return the end offsets of these leader epochs, or -1, for the partitions that the broker leads."""
    topics = []
    for name, numbers in by_topic(leader_epochs).items():
        wanted = [epochs.OffsetForLeaderPartition(number, -1, leader_epochs[name, number]) for number in numbers]
        topics.append(epochs.OffsetForLeaderTopic(name, wanted))
    request = epochs.OffsetForLeaderEpochRequestData(topics=topics)
    return {
        (topic.topic, partition.partition): partition.end_offset
        for topic in (await node.ask(request, OffsetForLeaderEpochResponseData)).topics
        for partition in topic.partitions
        if not partition.error_code
    }
