"""Sends requests to controllers and brokers, and reads the metadata log as an anonymous observer.

Works with Apache Kafka's controllers and with pykraft: each request has the newest version that both sides support.
The log is fetched with replica id −1, so the leader does not track the reader. A SASL_PLAINTEXT listener answers
ApiVersions without a login, too.
"""

from __future__ import annotations

import tempfile
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

import trio

from pykraft.errors import PykraftError
from pykraft.image.errors import ReplayError
from pykraft.image.metadata_image import MetadataImage
from pykraft.log.batch import iter_batches, whole_batches
from pykraft.log.checkpoint import checkpoint_name, iter_checkpoint
from pykraft.log.epochs import OffsetAndEpoch
from pykraft.log.errors import LogError
from pykraft.protocol.api import ApiKey, request_class, response_class
from pykraft.protocol.errors import ErrorCode, ProtocolError, error_name
from pykraft.protocol.message import Message
from pykraft.protocol.messages import (
    describe_cluster_request,
    describe_cluster_response,
    describe_quorum_request,
    describe_quorum_response,
    fetch_request,
    fetch_response,
    fetch_snapshot_request,
    fetch_snapshot_response,
)
from pykraft.protocol.messages.api_versions_request import ApiVersionsRequestData
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.end_quorum_epoch_response import EndQuorumEpochResponseData
from pykraft.protocol.metadata_topic import METADATA_TOPIC
from pykraft.protocol.record_frame import decode_record
from pykraft.protocol.uuids import METADATA_TOPIC_ID
from pykraft.raft.requests import end_quorum_epoch
from pykraft.raft.voter_set import ReplicaKey
from pykraft.security.client import ClientSecurity
from pykraft.transport import Connection, FrameError, connect

CLIENT_ID: Final = "pykraft"
FETCH_BYTES: Final = 8 << 20
FETCH_WAIT_MS: Final = 500
SNAPSHOT_BYTES_MAX: Final = 1 << 30
"""Larger snapshots are not read."""
SNAPSHOT_RESTARTS_MAX: Final = 5
"""Attempts to read the log, if the leader removes the snapshot while it is being read."""
API_VERSIONS_VERSION: Final = 3
ANY_REPLICA: Final = -1
CONTROLLERS: Final = 2
"""The endpoint type of DescribeCluster that names controllers."""
CONTROLLERS_SINCE_VERSION: Final = 1

T = TypeVar("T", bound=Message)
OnRecord = Callable[[Message, int], None]
"""Called with each metadata record and its offset, in order; those of a snapshot all have its last offset."""


class AskError(PykraftError):
    """A node cannot be reached or its answer cannot be used; the text says which node, why, and what to do."""


class QuorumFacts(NamedTuple):
    """The quorum as its leader sees it; `voters` and `observers` map node ids to log end offsets."""

    leader_id: int
    leader_epoch: int
    high_watermark: int
    voters: dict[int, int]
    observers: dict[int, int]


class Node:
    """A connected node, and the API versions that it supports."""

    def __init__(self, connection: Connection, address: str) -> None:
        self.address = address
        self.zk_migration_ready = False
        self._connection = connection
        self._versions: dict[int, tuple[int, int]] = {}

    async def ask(self, request: Message, response: type[T]) -> T:
        """The answer to a request. Raises AskError when both sides have no version in common."""
        return await self._connection.ask(request, self.version(request.API_KEY), response)

    def version(self, key: int) -> int:
        """The highest version of an API that both sides have. Raises AskError when there is none."""
        lowest, highest = self._versions.get(key, (0, -1))
        highest = min(highest, request_class(key).MAX_VERSION, response_class(key).MAX_VERSION)
        if highest < max(lowest, request_class(key).MIN_VERSION):
            name = ApiKey(key).name
            raise AskError(f"{self.address} has no version of {name} that is known here: is it a controller?")
        return highest

    def supports(self, key: int, version: int) -> bool:
        """Whether the node has this version of an API."""
        lowest, highest = self._versions.get(key, (0, -1))
        return lowest <= version <= highest

    async def read_versions(self) -> None:
        """Read which API versions the node supports, and its ZkMigrationReady flag."""
        request = ApiVersionsRequestData(client_software_name=CLIENT_ID, client_software_version="1")
        answer = await self._connection.ask(request, API_VERSIONS_VERSION, ApiVersionsResponseData)
        if answer.error_code:
            raise AskError(f"{self.address} answers {error_name(answer.error_code)} to ApiVersions")
        self._versions = {api.api_key: (api.min_version, api.max_version) for api in answer.api_keys}
        self.zk_migration_ready = answer.zk_migration_ready


@asynccontextmanager
async def connected(address: str, timeout_s: float, security: ClientSecurity | None = None) -> AsyncIterator[Node]:
    """The node at `host:port`; `timeout_s` is for the connection and the whole block. Raises AskError."""
    host, _, port = address.rpartition(":")
    if not port.isdecimal():
        raise AskError(f"{address!r} is not HOST:PORT")
    try:
        with trio.fail_after(timeout_s):
            async with connect(host.strip("[]"), int(port), CLIENT_ID, security=security) as connection:
                node = Node(connection, address)
                await node.read_versions()
                yield node
    except trio.TooSlowError:
        raise AskError(f"{address} does not answer within {timeout_s:.0f} s") from None
    except (OSError, trio.BrokenResourceError) as error:
        # Of TLS the reason is only in the cause.
        raise AskError(f"{address} cannot be reached: {str(error) or error.__cause__}") from error
    except (FrameError, ProtocolError) as error:
        raise AskError(
            f"{address} sent an answer that cannot be read ({error}): is it a Kafka listener, and has it TLS?"
        ) from error


@asynccontextmanager
async def connected_to_leader(
    addresses: Sequence[str], timeout_s: float, security: ClientSecurity | None = None
) -> AsyncIterator[tuple[Node, QuorumFacts]]:
    """The quorum's leader, found among these controllers or named by one of them. Raises AskError."""
    open_addresses, asked, reasons = list(addresses), set[str](), []
    while open_addresses:
        address = open_addresses.pop(0)
        if address in asked:
            continue
        asked.add(address)
        facts: QuorumFacts | None = None
        try:
            async with connected(address, timeout_s, security) as node:
                facts, named = await _describe_quorum(node)
                if facts is not None:
                    yield node, facts
                    return
                open_addresses += named
                reasons.append(f"{address} does not lead")
        except AskError as error:
            if facts is not None:
                raise
            reasons.append(str(error))
    raise AskError(
        f"no leader of the quorum was found ({'; '.join(reasons)}): check that the controllers run, and name them all"
    )


async def _describe_quorum(node: Node) -> tuple[QuorumFacts | None, list[str]]:
    """The facts from the leader; from another node None, and the addresses of nodes that may lead."""
    topic = describe_quorum_request.TopicData(
        topic_name=METADATA_TOPIC, partitions=[describe_quorum_request.PartitionData(partition_index=0)]
    )
    answer = await node.ask(
        describe_quorum_request.DescribeQuorumRequestData(topics=[topic]),
        describe_quorum_response.DescribeQuorumResponseData,
    )
    if answer.error_code not in (ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER):
        raise AskError(f"{node.address} answers {error_name(answer.error_code)} to DescribeQuorum")
    found = [partition for topic in answer.topics for partition in topic.partitions]
    if answer.error_code or not found or found[0].error_code:
        return None, await _other_controllers(node)
    partition = found[0]
    return QuorumFacts(
        partition.leader_id,
        partition.leader_epoch,
        partition.high_watermark,
        {voter.replica_id: voter.log_end_offset for voter in partition.current_voters},
        {observer.replica_id: observer.log_end_offset for observer in partition.observers},
    ), []


async def _other_controllers(node: Node) -> list[str]:
    """The addresses of all controllers that a controller knows of; none before release 3.7."""
    if node.supports(ApiKey.DESCRIBE_CLUSTER, CONTROLLERS_SINCE_VERSION):
        request = describe_cluster_request.DescribeClusterRequestData(endpoint_type=CONTROLLERS)
        answer = await node.ask(request, describe_cluster_response.DescribeClusterResponseData)
        return [f"{each.host}:{each.port}" for each in answer.brokers]
    return []


async def call_election(
    addresses: Sequence[str], cluster_id: str, timeout_s: float, security: ClientSecurity | None = None
) -> None:
    """Have the controllers at these addresses elect a leader while all of them run. Raises AskError.

    The followers are sent what a leader sends that resigns (EndQuorumEpoch). The leader learns of it from their votes.
    """
    async with connected_to_leader(addresses, timeout_s, security) as (_, facts):
        followers = [ReplicaKey(voter) for voter in facts.voters if voter != facts.leader_id]
    request = end_quorum_epoch(cluster_id, facts.leader_id, facts.leader_epoch, followers, {})
    for address in addresses:
        async with connected(address, timeout_s, security) as node:
            as_leader, _named = await _describe_quorum(node)
            if as_leader is None and (error := (await node.ask(request, EndQuorumEpochResponseData)).error_code):
                raise AskError(f"{address} answers {error_name(error)} to EndQuorumEpoch")


async def read_image(node: Node, facts: QuorumFacts, on_record: OnRecord) -> MetadataImage:
    """The image up to the high watermark of `facts`, read from the leader. Raises AskError."""
    return await LogReader(on_record).read(node, facts)


class _SnapshotGoneError(Exception):
    """The leader removed the snapshot that was being read."""


class LogReader:
    """Reads the metadata log of a leader. The next `read` goes on from where this one ended, also with another leader;
    not after an error. `next_offset` is that of the first record that was not read."""

    _node: Node
    _facts: QuorumFacts

    def __init__(self, on_record: OnRecord) -> None:
        self._on_record = on_record
        self._image = MetadataImage()
        self.next_offset, self._epoch = 0, 0

    async def read(self, node: Node, facts: QuorumFacts) -> MetadataImage:
        """The image up to the high watermark of `facts`. A later read may change it. Raises AskError."""
        if facts.high_watermark < 0:  # Its log would seem empty.
            raise AskError(f"{node.address} was just elected and does not know what is committed: try again")
        self._node, self._facts = node, facts
        for _attempt in range(SNAPSHOT_RESTARTS_MAX):
            try:
                return await self._read()
            except _SnapshotGoneError:
                continue
            except (LogError, ProtocolError, ReplayError) as error:
                raise AskError(f"the metadata log of {node.address} cannot be replayed: {error}") from error
        raise AskError(f"the snapshots of {node.address} are removed faster than they can be read: try again")

    async def _read(self) -> MetadataImage:
        while self.next_offset < self._facts.high_watermark:
            partition = await self._fetch()
            if partition.snapshot_id.epoch >= 0:
                await self._load_snapshot(OffsetAndEpoch(partition.snapshot_id.end_offset, partition.snapshot_id.epoch))
            elif partition.diverging_epoch.epoch >= 0:
                raise AskError(f"the log of {self._node.address} was truncated meanwhile: try again")
            else:
                self._apply(partition.records or b"")
        return self._image

    async def _fetch(self) -> fetch_response.PartitionData:
        partition = fetch_request.FetchPartition(
            partition=0,
            current_leader_epoch=self._facts.leader_epoch,
            fetch_offset=self.next_offset,
            last_fetched_epoch=self._epoch,
            partition_max_bytes=FETCH_BYTES,
        )
        request = fetch_request.FetchRequestData(
            replica_id=ANY_REPLICA,
            max_wait_ms=FETCH_WAIT_MS,
            min_bytes=1,
            max_bytes=FETCH_BYTES,
            topics=[fetch_request.FetchTopic(topic=METADATA_TOPIC, topic_id=METADATA_TOPIC_ID, partitions=[partition])],
        )
        answer = await self._node.ask(request, fetch_response.FetchResponseData)
        found = [each for topic in answer.responses for each in topic.partitions]
        error = answer.error_code or (found[0].error_code if found else ErrorCode.UNKNOWN_SERVER_ERROR)
        if error:
            raise AskError(f"{self._node.address} answers {error_name(error)} to a Fetch of the metadata log")
        return found[0]

    def _apply(self, data: bytes) -> None:
        for batch in iter_batches(whole_batches(data)):
            header = batch.header
            for offset, value in enumerate(batch.values, header.base_offset):
                if offset >= self._facts.high_watermark or offset < self.next_offset:
                    continue
                if header.is_control:
                    self._image.offset, self._image.epoch = offset, header.leader_epoch
                else:
                    message = decode_record(value).message
                    self._image.apply(message, offset, header.leader_epoch)
                    self._on_record(message, offset)
            # The rest of a batch that was not all committed is read the next time.
            self.next_offset = min(header.next_offset, self._facts.high_watermark)
            self._epoch = header.leader_epoch

    async def _load_snapshot(self, end: OffsetAndEpoch) -> None:
        self._image = MetadataImage()
        with tempfile.TemporaryDirectory(prefix="pykraft-") as directory:
            path = Path(directory) / checkpoint_name(end)
            await self._download(end, path)
            for batch in iter_checkpoint(path):
                if not batch.header.is_control:
                    for value in batch.values:
                        message = decode_record(value).message
                        self._image.apply(message, end.offset - 1, end.epoch)
                        self._on_record(message, end.offset - 1)
        self._image.offset, self._image.epoch = end.offset - 1, end.epoch
        self.next_offset, self._epoch = end.offset, end.epoch

    async def _download(self, end: OffsetAndEpoch, path: Path) -> None:
        position, size = 0, 1
        with path.open("wb") as file:
            while position < size:
                piece = await self._fetch_snapshot(end, position)
                size, data = piece.size, piece.unaligned_records or b""
                if not data or size > SNAPSHOT_BYTES_MAX:
                    raise AskError(
                        f"snapshot {path.name} of {self._node.address}: {len(data)} bytes at {position} of {size}"
                    )
                file.write(data)
                position += len(data)

    async def _fetch_snapshot(self, end: OffsetAndEpoch, position: int) -> fetch_snapshot_response.PartitionSnapshot:
        partition = fetch_snapshot_request.PartitionSnapshot(
            partition=0,
            current_leader_epoch=self._facts.leader_epoch,
            position=position,
            snapshot_id=fetch_snapshot_request.SnapshotId(end_offset=end.offset, epoch=end.epoch),
        )
        request = fetch_snapshot_request.FetchSnapshotRequestData(
            replica_id=ANY_REPLICA,
            max_bytes=FETCH_BYTES,
            topics=[fetch_snapshot_request.TopicSnapshot(name=METADATA_TOPIC, partitions=[partition])],
        )
        answer = await self._node.ask(request, fetch_snapshot_response.FetchSnapshotResponseData)
        found = [each for topic in answer.topics for each in topic.partitions]
        error = answer.error_code or (found[0].error_code if found else ErrorCode.UNKNOWN_SERVER_ERROR)
        if error == ErrorCode.SNAPSHOT_NOT_FOUND:
            raise _SnapshotGoneError
        if error:
            raise AskError(f"{self._node.address} answers {error_name(error)} to FetchSnapshot")
        return found[0]
