"""The controller under test, which the cases reach only over the wire."""

from __future__ import annotations

import random
import string
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any, Final, TypeAlias, TypeVar

import trio

from pykraft.client.api_versions import NodeApiVersions, request_api_versions
from pykraft.client.quorum import NodeRequestError, QuorumFacts, connected_to_leader
from pykraft.conformance import report
from pykraft.conformance.case import FailedError, SkippedError, concurrently, expect
from pykraft.conformance.controller.brokers import Broker
from pykraft.conformance.controller.metadata_log import MetadataLog
from pykraft.conformance.wire import CONNECT_TIMEOUT_S, Traffic, WireConnection, connected
from pykraft.controller.describe_cluster import EndpointType
from pykraft.controller.releases import RELEASES, Release
from pykraft.image.metadata_image import MetadataImage
from pykraft.image.metadata_version import FEATURE_NAME
from pykraft.image.model import BrokerRegistration
from pykraft.polling import async_poll
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.api_versions_response import ApiVersionsResponseData
from pykraft.protocol.messages.broker_heartbeat_request import BrokerHeartbeatRequestData
from pykraft.protocol.messages.broker_registration_request import Feature
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequestData,
)
from pykraft.protocol.messages.delete_topics_request import DeleteTopicsRequestData, DeleteTopicState
from pykraft.protocol.messages.describe_cluster_request import DescribeClusterRequestData
from pykraft.protocol.messages.unregister_broker_request import UnregisterBrokerRequestData
from pykraft.protocol.uuids import Uuid
from pykraft.security.client import ClientSecurity
from pykraft.zookeeper.port import ZooKeeperPort

T = TypeVar("T")
Send: TypeAlias = Callable[..., Awaitable[Any]]
"""Sends a request, in the highest common version unless one is given. Raises FailedError and SkippedError."""

RESPONSE_TIMEOUT_S: Final = 5.0
QUIET_PERIOD_S: Final = 0.3
SESSION_S: Final = 9.0
"""Kafka's default of broker.session.timeout.ms."""
RETRY_S: Final = 0.05
BROKER_IDS: Final = range(1_000_000, 2_000_000_000)
"""The range of the broker ids of a run, far above the ids of real brokers."""


@dataclass(frozen=True, slots=True)
class Settings:
    """How to test a controller. `addresses` are controllers of one quorum, and `like_kafka` is the release to match.

    `timeout_s` is the response timeout. `quiet_s` is how long a case waits to see that something does not happen.
    """

    addresses: Sequence[str]
    cluster_id: str | None = None
    like_kafka: Release | None = None
    timeout_s: float = RESPONSE_TIMEOUT_S
    quiet_s: float = QUIET_PERIOD_S
    seed: int | None = None
    session_s: float = SESSION_S
    """broker.session.timeout.ms, for a controller that does not report it."""
    restart: Callable[[], Awaitable[object]] | None = None
    """Kills the leader and starts it again."""
    zookeeper: Callable[[], AbstractAsyncContextManager[ZooKeeperPort]] | None = None
    """Connects to the empty ZooKeeper from which the controller is to migrate."""
    security: ClientSecurity | None = None


class Controller:
    """The quorum leader. The brokers and topics that a case creates are removed when the case ends."""

    def __init__(
        self, settings: Settings, address: str, quorum: QuorumFacts, versions: ApiVersionsResponseData
    ) -> None:
        self.settings = settings
        self.session_s = settings.session_s
        self.address = address
        self.quorum = quorum
        self.versions = NodeApiVersions.of(versions)
        self.looks_like = next((each for each in reversed(RELEASES) if dict(each.apis) == self.versions), None)
        self.release = settings.like_kafka or self.looks_like or RELEASES[-1]
        """The release whose cases apply."""
        self.is_migrating = versions.zk_migration_ready
        self.features = [Feature(each.name, each.min_version, each.max_version) for each in versions.supported_features]
        self.random = random.Random(settings.seed)
        self.prefix = "pykraft-" + "".join(self.random.choices(string.ascii_lowercase, k=8)) + "-"
        """The prefix of the topic names of this run."""
        self.traffic = Traffic()
        self.log = MetadataLog(self.send, quorum.leader_epoch)
        self._finalized = {each.name: each.max_version_level for each in versions.finalized_features}
        self._cluster_id: str | None = None
        self._exits = AsyncExitStack()
        self._connection: WireConnection | None = None
        self._brokers: list[Broker] = []
        self.topic_ids: dict[str, Uuid] = {}
        """The ids of the topics that `topic` has created, by name."""
        self._numbers = count()
        self._topics: list[str] = []
        self._last_requests: list[Message] = []

    @classmethod
    async def find(cls, settings: Settings) -> Controller:
        """Find the leader among the addresses. Raises NodeRequestError when there is no reachable leader."""
        async with connected_to_leader(settings.addresses, CONNECT_TIMEOUT_S, settings.security) as (node, quorum):
            address = node.address
        async with connected(address, Traffic(), settings.timeout_s, settings.security) as connection:
            try:
                versions = await request_api_versions(
                    connection.send,
                    is_undecodable=lambda error: isinstance(error, FailedError) and connection.is_usable,
                )
            except FailedError as failure:
                raise NodeRequestError(
                    f"{address} cannot be tested, because ApiVersions failed: {failure}"
                ) from failure
        return cls(settings, address, quorum, versions)

    @property
    def leader_epoch(self) -> int:
        """The last known leader epoch. It is refreshed after each failure."""
        return self.quorum.leader_epoch

    @asynccontextmanager
    async def case(self) -> AsyncIterator[Traffic]:
        """Run a case in the block. Yields the traffic, and afterwards removes what the case has created."""
        self.traffic = Traffic()
        async with AsyncExitStack() as self._exits:
            try:
                yield self.traffic
            except FailedError:
                with suppress(FailedError):
                    await self.follow_leader()  # The case may have failed because the leader changed.
                raise
            finally:
                with trio.CancelScope(shield=True, deadline=trio.current_time() + self.settings.timeout_s):
                    await self._remove()
                self._connection = None

    async def connect(self, address: str | None = None) -> WireConnection:
        """Open a connection to the leader, or to `address`, which lasts until the case ends. Raises OSError."""
        settings = self.settings
        connection = connected(address or self.address, self.traffic, settings.timeout_s, settings.security)
        return await self._exits.enter_async_context(connection)

    def version(self, key: int, at_least: int = 0) -> int:
        """Return the highest common version of an API. Raises SkippedError when there is none from `at_least` on."""
        version = self.versions.latest_usable(key)
        if version is None or version < at_least:
            raise SkippedError(f"ApiVersions does not list {api_name(key)}" + f" v{at_least}" * (at_least > 0))
        return version

    async def send(self, request: Message, version: int | None = None) -> Any:
        """Send a request, in the highest common version unless one is given. Raises FailedError, SkippedError."""
        version = self.version(request.API_KEY) if version is None else version
        if self._connection is None or not self._connection.is_usable:
            self._connection = await self.connect()
        return await self._connection.send(request, version)

    async def new_sender(self, address: str | None = None) -> Send:
        """Return a function like `send` with its own connection, to the leader or to `address`. Raises OSError."""
        connection = await self.connect(address)

        async def send(request: Message, version: int | None = None) -> Any:
            return await connection.send(request, self.version(request.API_KEY) if version is None else version)

        return send

    async def send_concurrently(self, *requests: Message) -> list[Any]:
        """Send the requests concurrently, each on its own connection, and return the responses. Raises FailedError."""
        return await concurrently(*[partial(await self.new_sender(), request) for request in requests])

    async def repeat(self, send: Callable[[], Awaitable[T]], until: Callable[[T], bool]) -> T:
        """Call `send` until `until` accepts the result or the response timeout passes; return the last result."""
        return await async_poll(send, self.settings.timeout_s, until=until, interval_s=RETRY_S)

    async def follow_leader(self) -> None:
        """Wait for an active controller, and test that one from now on. Raises FailedError."""
        heartbeat = BrokerHeartbeatRequestData(broker_id=self.random.choice(BROKER_IDS), broker_epoch=1)
        got: object = "none"
        with trio.move_on_after(self.settings.timeout_s):
            while got in ("none", ErrorCode.NOT_CONTROLLER):
                with suppress(NodeRequestError, FailedError, OSError):
                    connecting = connected_to_leader(self.settings.addresses, CONNECT_TIMEOUT_S, self.settings.security)
                    async with connecting as (node, quorum):
                        self.address, self.quorum, self.log.leader_epoch = node.address, quorum, quorum.leader_epoch
                    self._connection = None
                    got = (await self.send(heartbeat)).error_code
                await trio.sleep(RETRY_S)
            return
        raise FailedError(f"an active controller within {self.settings.timeout_s:g} s", got)

    async def cluster_id(self) -> str:
        """Return the cluster id from DescribeCluster, or else from the settings. Raises SkippedError without one."""
        if self._cluster_id is None and ApiKey.DESCRIBE_CLUSTER in self.versions:
            response = await self.send(DescribeClusterRequestData(endpoint_type=EndpointType.CONTROLLER))
            expect(response, error_code=ErrorCode.NONE)
            self._cluster_id = response.cluster_id
        self._cluster_id = self._cluster_id or self.settings.cluster_id
        if self._cluster_id is None:
            raise SkippedError("needs --cluster-id: this controller does not report it")
        return self._cluster_id

    async def facts(self) -> report.Target:
        """Describe the controller for the report."""
        async with self.case():
            with suppress(FailedError, SkippedError):
                await self.cluster_id()
        return report.Target(
            kind="controller",
            node_id=self.quorum.leader_id,
            address=self.address,
            cluster_id=self._cluster_id,
            name="kafka" if self.looks_like else None,
            version=str(self.looks_like) if self.looks_like else None,
            metadata_version=self._finalized.get(FEATURE_NAME),
            api_versions=self.versions,
        )

    async def broker(self, send: Send | None = None) -> Broker:
        """Return a new, unregistered broker, which sends its requests with `send` if given."""
        broker_id = self.random.choice(BROKER_IDS)
        broker = Broker(broker_id, await self.cluster_id(), self.features, send or self.send, self.random)
        self._brokers.append(broker)
        return broker

    async def fenced_broker(self) -> Broker:
        """Return a new broker that is registered and still fenced. Raises FailedError."""
        broker = await self.broker()
        expect(await broker.register(), error_code=ErrorCode.NONE)
        return broker

    async def live_brokers(self, number: int) -> list[Broker]:
        """Return new brokers that are registered and unfenced. Raises FailedError."""
        brokers = [await self.broker() for _ in range(number)]
        for broker in brokers:
            await broker.serve()
        return brokers

    async def image(self) -> MetadataImage:
        """Read the metadata log up to the high watermark, and return its image. Raises FailedError."""
        await self.log.read()
        return self.log.image

    async def registration(self, broker: Broker) -> BrokerRegistration:
        """Return the broker's registration in the metadata log. Raises FailedError."""
        found = (await self.image()).brokers.get(broker.id)
        if found is None:
            raise FailedError(f"broker {broker.id} in the metadata log", "no such broker")
        return found

    def topic_name(self, end: str = "") -> str:
        """Return an unused topic name. A topic of that name is deleted when the case ends."""
        self._topics.append(f"{self.prefix}{next(self._numbers)}{end}")
        return self._topics[-1]

    async def topic(self, *replicas: Sequence[Broker]) -> str:
        """Create a topic with a partition for each of `replicas`, and return its name. Raises FailedError."""
        name = self.topic_name()
        assignments = [
            CreatableReplicaAssignment(partition_index=index, broker_ids=[each.id for each in brokers])
            for index, brokers in enumerate(replicas)
        ]
        topic = CreatableTopic(name=name, num_partitions=-1, replication_factor=-1, assignments=assignments)
        response = await self.send(CreateTopicsRequestData(topics=[topic]))
        expect(response.topics[0], error_code=ErrorCode.NONE)
        self.topic_ids[name] = response.topics[0].topic_id
        return name

    def send_at_end(self, request: Message) -> None:
        """Send a clean-up request when the case ends."""
        self._last_requests.append(request)

    async def _remove(self) -> None:
        """Remove what the case has created. Leftovers are harmless, because their ids and names are not reused."""
        requests, self._last_requests = self._last_requests, []
        topics, self._topics = self._topics, []
        brokers, self._brokers = self._brokers, []
        if topics:
            _, highest = self.versions.get(ApiKey.DELETE_TOPICS, (0, -1))
            states = [DeleteTopicState(name=name) for name in topics]
            by_name = {"topics": states} if highest >= 6 else {"topic_names": topics}
            requests.append(DeleteTopicsRequestData(timeout_ms=1000, **by_name))
        requests += [UnregisterBrokerRequestData(broker_id=each.id) for each in brokers if each.epoch >= 0]
        for request in requests:
            with suppress(FailedError, SkippedError, OSError):
                await self.send(request)
