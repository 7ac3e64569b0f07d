"""Decides who carries out an admin request of a simulated broker. Sources: KafkaApis, MetadataSupport (Kafka 3.9)."""

import logging
from collections.abc import Mapping
from typing import Final

import trio

from pykraft.broker.controller_client.channel import BACKOFF_S_MAX
from pykraft.broker.controller_client.forwarder import Forwarder
from pykraft.broker.server import BrokerServer
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.result import Requester
from pykraft.gate import NoResponseError
from pykraft.protocol.api import ApiKey, api_name, release_apis
from pykraft.protocol.errors import ErrorCode, ProtocolError
from pykraft.protocol.frame import decode_request, encode_response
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
    """The `Forwarder` of a broker outside KRaft mode. `peers` has the routers of the running brokers by id."""

    def __init__(
        self,
        server: BrokerServer,
        mode: Mode,
        changes: ZooKeeperChanges,
        sessions: ZooKeeperSessions,
        peers: Mapping[int, Router],
    ) -> None:
        super().__init__(server.channel, server.state.release)
        self.mode, self.changes = mode, changes
        self._broker, self._sessions, self._peers = server.state, sessions, peers

    def serves(self, key: ApiKey) -> bool:
        """Return whether a request can be simulated now. Raises ApiError NOT_CONTROLLER."""
        if self.mode is Mode.ZOOKEEPER and key in _AT_THE_CONTROLLER and not self._is_controller:
            raise ApiError(ErrorCode.NOT_CONTROLLER, f"Broker {self._broker.broker_id} is not the controller.")
        return key not in self.forwardable or key in OPERATIONS or self._has_kraft_controller

    def version(self, key: ApiKey) -> int | None:
        if self._has_kraft_controller:
            return super().version(key)
        return release_apis(self._broker.release)[key].max_version if key in self.forwardable else None

    async def forward(self, frame: bytes, requester: Requester) -> bytes:
        header, _, request = decode_request(frame)
        key, version = ApiKey(header.request_api_key), header.request_api_version
        if (router := await self._responsible(key)) is None:
            return await super().forward(frame, requester)
        if (check_body := handler(key).check_body) is not None:
            try:
                check_body(request, version)
            except ProtocolError as error:
                raise NoResponseError(closes=True) from error
        return encode_response(key, version, header.correlation_id, await router.changes.carry_out(request, version))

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
                await trio.sleep(BACKOFF_S_MAX)
            return None
        raise ApiError(ErrorCode.REQUEST_TIMED_OUT, f"No controller has taken the request in {self.timeout_s:g} s.")

    @property
    def _is_controller(self) -> bool:
        return self._sessions.controller_id == self._broker.broker_id

    @property
    def _has_kraft_controller(self) -> bool:
        return self._broker.zk_replicas.metadata.has_kraft_controller
