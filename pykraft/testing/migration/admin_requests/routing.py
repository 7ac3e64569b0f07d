"""Decides who carries out a request that a simulated broker outside KRaft mode cannot answer by itself.

Sources: KafkaApis, MetadataSupport, AutoTopicCreationManager, NodeToControllerChannelManager (Kafka 3.9).
"""

import logging
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

import trio

from pykraft.broker.controller_client.forwarder import Forwarder
from pykraft.broker.server import BrokerServer
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.result import Requester
from pykraft.gate import NoResponseError
from pykraft.protocol.api import ApiKey, api_name, release_apis
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request, encode_response
from pykraft.protocol.message import Message
from pykraft.protocol.messages.create_topics_request import CreateTopicsRequestData
from pykraft.protocol.messages.envelope_request import EnvelopeRequestData
from pykraft.server.registry import handler
from pykraft.testing.migration.admin_requests.changes import OPERATIONS, ZooKeeperChanges
from pykraft.testing.migration.zookeeper_sessions import ZooKeeperSessions
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode

_AT_THE_CONTROLLER: Final = frozenset(
    {
        ApiKey.CREATE_TOPICS,
        ApiKey.DELETE_TOPICS,
        ApiKey.CREATE_PARTITIONS,
        ApiKey.ELECT_LEADERS,
        ApiKey.ALTER_PARTITION_REASSIGNMENTS,
        ApiKey.LIST_PARTITION_REASSIGNMENTS,
        ApiKey.ALTER_USER_SCRAM_CREDENTIALS,
    }
)
"""The APIs that only the controller serves among brokers in ZooKeeper mode."""

log = logging.getLogger(__name__)


class Router(Forwarder):
    """The `Forwarder` of a broker outside KRaft mode. `peers` has the routers of the running brokers by id.

    A request without a controller waits for the broker's `link_changed`, since each new controller tells the broker.
    """

    def __init__(
        self,
        server: BrokerServer,
        mode: Mode,
        changes: ZooKeeperChanges,
        sessions: ZooKeeperSessions,
        peers: Mapping[int, Router],
        before_request: Callable[[], None],
        amend: Callable[[Message, object], None],
    ) -> None:
        super().__init__(server.channel, server.state.release)
        self.mode, self.changes = mode, changes
        self._broker, self._sessions, self._peers = server.state, sessions, peers
        self._before_request, self._amend = before_request, amend
        self._refused: set[ApiKey] = set()
        self._at_controller: set[trio.CancelScope] = set()

    def admit(self, key: ApiKey) -> None:
        """Raise ApiError for a request that only the controller serves, or that is not simulated in this mode."""
        self._before_request()
        if self.mode is Mode.ZOOKEEPER and key in _AT_THE_CONTROLLER and not self._is_controller:
            raise ApiError(ErrorCode.NOT_CONTROLLER, f"Broker {self._broker.broker_id} is not the controller.")
        if key in self.forwardable and key not in OPERATIONS and not self._has_kraft_controller:
            reason = f"Simulated brokers do not serve {api_name(key)} under ZooKeeper's controller."
            if key not in self._refused:  # Clients retry many times a second.
                self._refused.add(key)
                log.warning("Broker %d rejects a client. %s Leave out simulated=True.", self._broker.broker_id, reason)
            raise ApiError(ErrorCode.UNSUPPORTED_VERSION, reason)

    def amend(self, request: Message, response: Message) -> None:
        self._amend(request, response)

    @contextmanager
    def until_controller_moves(self) -> Iterator[None]:
        """Cancel the block when the broker learns that the controller has moved between ZooKeeper and KRaft."""
        with trio.CancelScope() as scope:
            self._at_controller.add(scope)
            try:
                yield
            finally:
                self._at_controller.discard(scope)

    def on_controller_moved(self) -> None:
        """End the blocks of `until_controller_moves`, so that their requests go to the new controller."""
        for scope in self._at_controller:
            scope.cancel()

    def version(self, key: ApiKey) -> int | None:
        if self._has_kraft_controller:
            return super().version(key)
        return release_apis(self._broker.release)[key].max_version if key in self.forwardable else None

    async def forward(self, frame: bytes, requester: Requester) -> bytes:
        header, _, request = decode_request(frame)
        key, version = ApiKey(header.request_api_key), header.request_api_version
        while (router := await self._responsible(key)) is None:
            with self.until_controller_moves():
                return await super().forward(frame, requester)
        if (check_body := handler(key).check_body) is not None:
            try:
                check_body(request, version)
            except ProtocolError as error:
                raise NoResponseError(closes=True) from error
        return encode_response(
            key, version, header.correlation_id, await router.changes.carry_out(request, version, requester)
        )

    async def send(self, request: Message) -> Any:
        """Return the response to a broker's own CreateTopics or AllocateProducerIds. Raises trio.TooSlowError."""
        if isinstance(request, EnvelopeRequestData):  # `forward` has chosen the KRaft controller.
            return await super().send(request)
        with trio.fail_after(self.timeout_s):
            while True:
                with self.until_controller_moves():
                    if self._has_kraft_controller:
                        return await super().send(request)
                    if (response := await self._in_zookeeper(request)) is not None:
                        return response
                    await self._broker.link_changed.wait()

    async def _in_zookeeper(self, request: Message) -> Message | None:
        """Carry out a broker's own request under ZooKeeper's controller. Return None if that cannot be reached."""
        await self._sessions.wait_connected()
        broker, controller_id = self._broker, self._broker.zk_replicas.metadata.controller_id
        if broker.is_cut_off:
            return None
        if not isinstance(request, CreateTopicsRequestData):
            return self._sessions.allocate_producer_ids(controller_id, broker.broker_id)
        router = self if self.mode is Mode.ZOOKEEPER else self._peers.get(controller_id)
        if router is None or not (self.mode is Mode.ZOOKEEPER or controller_id == self._sessions.controller_id):
            return None
        response: Message = await router.changes.carry_out(request, self.version(ApiKey.CREATE_TOPICS) or 0)
        return response

    async def _responsible(self, key: ApiKey) -> Router | None:
        """Wait for the broker that carries out a request, and return None for a KRaft controller. Raises ApiError."""
        has_warned = False
        with trio.move_on_after(self.timeout_s):
            while not self._has_kraft_controller:
                if self.mode is Mode.ZOOKEEPER or self._is_controller or key is ApiKey.INCREMENTAL_ALTER_CONFIGS:
                    return self
                controller_id = self._broker.zk_replicas.metadata.controller_id
                if (
                    peer := self._peers.get(controller_id)
                ) is not None and controller_id == self._sessions.controller_id:
                    if peer.mode is Mode.MIGRATION:
                        return peer
                    if not has_warned:
                        has_warned = True
                        log.warning(
                            "Broker %d cannot forward %s: the controller, broker %d, is not in migration mode yet. As"
                            " in Kafka, the request waits for another controller.",
                            *(self._broker.broker_id, api_name(key), controller_id),
                        )
                with self.until_controller_moves():
                    await self._broker.link_changed.wait()
            return None
        raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"No controller has taken the request in {self.timeout_s:g} s.")

    @property
    def _is_controller(self) -> bool:
        return self._sessions.controller_id == self._broker.broker_id

    @property
    def _has_kraft_controller(self) -> bool:
        return self._broker.zk_replicas.metadata.has_kraft_controller
