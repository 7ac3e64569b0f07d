"""One incarnation of a simulated broker outside KRaft mode, with its ZooKeeper session and its image.

The image is composed as in Kafka 3.9:

* Brokers and topics come from UpdateMetadata.
* Topic configs and SCRAM credentials come from ZooKeeper at each request. A replica reads its topic's configs when it
  starts, and again when a change notification names them.
* Quotas, ACLs and broker configs are read at the start, and again when a change notification names them. Only
  DescribeClientQuotas shows the quotas that ZooKeeper has now.
"""

import math
from collections import ChainMap, deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from typing import Any, Final, cast

import trio

from pykraft.broker.context import BrokerServices
from pykraft.broker.control_requests import ControlRequests
from pykraft.broker.metadata.zk_replica_rules import ReplicaRules
from pykraft.broker.metadata.zk_replicas import CONTROL_APIS
from pykraft.broker.replication.isr import alter_partition_request
from pykraft.broker.replication.replica_reports import Proposals, report_isrs, send_proposals
from pykraft.broker.server import BrokerServer
from pykraft.broker.wakeup import Wakeup
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import Acl, ConfigResource, ResourceType
from pykraft.core.migration.passwords import password_encoder
from pykraft.core.migration.propagator import ControlRequest
from pykraft.core.migration.zk_contents import PasswordEncoder, PlainPasswords
from pykraft.lab import releases
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.message import Message
from pykraft.protocol.messages.alter_partition_response import AlterPartitionResponseData
from pykraft.protocol.uuids import Uuid
from pykraft.testing.clusters.cluster_layout import SESSION_TIMEOUT_MS
from pykraft.testing.migration.admin_requests.changes import ZooKeeperChanges
from pykraft.testing.migration.admin_requests.descriptions import amend
from pykraft.testing.migration.admin_requests.routing import Router
from pykraft.testing.migration.admin_requests.znode_image import ZnodeImage
from pykraft.testing.migration.unreadable_znodes import UnreadableZnodes
from pykraft.testing.migration.zookeeper_requests import ALTER_PARTITION_VERSION
from pykraft.testing.migration.zookeeper_sessions import ZooKeeperSessions
from pykraft.toolkit.migration.orchestrator.plans.node_properties import mode_of
from pykraft.toolkit.migration.settings.setting_readers import AUTHORIZER, SECRET
from pykraft.transport import Connection
from pykraft.zookeeper import paths

FULL_REQUESTS_SINCE: Final = "3.6.1"
STARTUP_S: Final = 1.0
"""About how long Kafka's broker takes from its registration until it processes requests."""


class ZooKeeperModes:
    """What the brokers of one cluster share outside KRaft mode. They must run in one thread."""

    def __init__(self, sessions: ZooKeeperSessions) -> None:
        self.sessions = sessions
        self.routers: dict[int, Router] = {}
        """The router of each running broker, by id."""

    def starter(self, server: BrokerServer, config: ControllerConfig, release: str) -> Callable[[], Incarnation]:
        """Return the function that each start of a broker calls. Raises ConfigError, MissingExtraError."""
        file = config.properties
        passwords = password_encoder(file.get(SECRET, ""), file) or _NoSecret()
        return partial(Incarnation, self, server, config, passwords, release)


class Incarnation:
    """The `ZooKeeperMode` of a broker from one start until it stops. It lives in the brokers' thread.

    Raises SimulatedBrokerError if ZooKeeper has a value with which Kafka's broker does not start.
    """

    def __init__(
        self,
        shared: ZooKeeperModes,
        server: BrokerServer,
        config: ControllerConfig,
        passwords: PasswordEncoder,
        release: str,
    ) -> None:
        self._shared, self._sessions, self._file = shared, shared.sessions, config.properties
        self._server, self._broker = server, server.state
        self._session_timeout_s = self._file.integer("zookeeper.session.timeout.ms", SESSION_TIMEOUT_MS) / 1000
        knows_full_requests = releases.oldest([release, FULL_REQUESTS_SINCE]) == FULL_REQUESTS_SINCE
        unreadable = UnreadableZnodes(self._sessions.zookeeper, self._broker.broker_id, config.release)
        assert server.clients is not None
        topics = {each.topic for each in server.clients.replicas.partitions.values()}
        unreadable.check_start(topics, has_authorizer=self._file.is_set(AUTHORIZER))
        self._rules = ReplicaRules(
            self._broker.broker_id, knows_full_requests, lambda: server.state.epoch, allows_log=unreadable.allows_log
        )
        self._token = trio.lowlevel.current_trio_token()
        self._inbox: deque[Callable[[], object]] = deque()
        """The requests of ZooKeeper's controller and the change notifications that the broker has yet to handle."""
        self._announced: set[str] = set()
        self._metadata_changed = Wakeup()
        zookeeper = self._sessions.zookeeper
        current = ZnodeImage(zookeeper, config.release, passwords)
        announced = ZnodeImage(
            zookeeper, config.release, passwords, lambda path: self._post(partial(self._announced.add, path))
        )
        self._image = self._broker.zk_image = _Image(self._broker.broker_id, current, announced)
        changes = ZooKeeperChanges(self._broker, config, self._sessions, announced, self._metadata_changed)
        self.forwarder = Router(
            server,
            mode_of(self._file),
            changes,
            self._sessions,
            shared.routers,
            self._image.read_znodes,
            partial(amend, current, config.release),
        )

    def follow(self, services: BrokerServices) -> None:
        """Register in ZooKeeper, and obey the controller until the broker stops."""
        self._services, self._requests = services, ControlRequests(services, self._rules)
        self._server.listener.handlers |= dict.fromkeys(CONTROL_APIS, self._from_kraft_controller)
        self._shared.routers[self._broker.broker_id] = self.forwarder
        self._read_broker_configs()
        self._register()
        services.nursery.start_soon(self._keep_session)
        services.nursery.start_soon(self._keep_isrs)
        services.startup = trio.Event()
        services.nursery.start_soon(self._finish_startup, services.startup)

    async def _finish_startup(self, startup: trio.Event) -> None:
        """Keep Metadata requests waiting for the first UpdateMetadata, but no longer than Kafka's start does.

        Without this, clients would be told far more often than by Kafka that the cluster has no brokers.
        """
        with trio.move_on_after(STARTUP_S):
            while not self._broker.zk_replicas.metadata.brokers:
                await self._metadata_changed.wait()
        self._services.startup = None
        startup.set()

    # -- what the broker is told -------------------------------------------------------------------------------------

    def _register(self) -> None:
        def deliver(request: ControlRequest, version: int) -> None:
            self._post(partial(self._apply, request, version))

        self._sessions.register(self._broker.broker_id, self._file, deliver)
        self._sessions.control()

    def _post(self, work: Callable[[], object]) -> None:
        """Add work to the inbox, from any thread."""
        self._inbox.append(work)
        with suppress(trio.RunFinishedError):
            self._token.run_sync_soon(self._broker.link_changed.notify, idempotent=True)

    async def _keep_session(self) -> None:
        broker = self._broker
        try:
            while True:
                if broker.is_cut_off:
                    await self._wait_reconnected()
                elif self._inbox and not broker.is_metadata_stale:
                    self._work_off()
                else:
                    await broker.link_changed.wait()
        finally:
            self._image.close()
            del self._shared.routers[broker.broker_id]
            self._sessions.expire(broker.broker_id)
            self._sessions.control()

    async def _wait_reconnected(self) -> None:
        """Wait until the broker is no longer cut off. If its ZooKeeper session ends meanwhile, it registers again."""

        async def is_back_within(timeout_s: float) -> bool:
            with trio.move_on_after(timeout_s):
                while self._broker.is_cut_off:
                    await self._broker.link_changed.wait()
            return not self._broker.is_cut_off

        if not await is_back_within(self._session_timeout_s):
            self._sessions.expire(self._broker.broker_id)
            self._sessions.control()
            await is_back_within(math.inf)
            self._register()

    async def _from_kraft_controller(self, request: ControlRequest, version: int) -> Message:
        broker = self._broker
        while broker.is_cut_off or broker.is_metadata_stale:
            await broker.link_changed.wait()
        self._work_off()  # What ZooKeeper's controller has sent is older.
        return self._apply(request, version)

    def _apply(self, request: ControlRequest, version: int) -> Message:
        self._image.read_znodes()
        had_kraft_controller = self._broker.zk_replicas.metadata.has_kraft_controller
        controller_id = self._broker.zk_replicas.metadata.controller_id
        response = self._requests.apply(request, version)
        if self._broker.zk_replicas.metadata.has_kraft_controller != had_kraft_controller:
            self.forwarder.on_controller_moved()
        if self._broker.zk_replicas.metadata.controller_id != controller_id:
            self._broker.link_changed.notify()  # A request may be waiting for this controller.
        self._metadata_changed.notify()
        return response

    def _work_off(self) -> None:
        while self._inbox:
            self._inbox.popleft()()
        self._image.read_znodes()
        if any(paths.parent(path) == paths.CONFIG_BROKERS for path in self._announced):
            self._read_broker_configs()
        elif topics := {
            each.rpartition("/")[2] for each in self._announced if paths.parent(each) == paths.CONFIG_TOPICS
        }:
            # Kafka logs a config with an invalid value, and keeps the earlier one.
            self._services.replicas.read_configs({*filter(self._rules.allows_log, topics)})
        self._announced.clear()

    def _read_broker_configs(self) -> None:
        self._services.replicas.read_configs(None)
        self._services.announce(MetadataDelta(configs={ConfigResource(ResourceType.BROKER, ""): {}}))

    # -- what the broker asks for ------------------------------------------------------------------------------------

    async def _keep_isrs(self) -> None:
        """Send the leaders' ISR changes to the controller that the latest UpdateMetadata has named."""
        broker, channel, replicas = self._broker, self._server.channel, self._services.replicas

        async def to_kraft(connection: Connection) -> None:
            await report_isrs(replicas, lambda each: send_proposals(broker, channel, connection, _without_epochs(each)))

        while True:
            with self.forwarder.until_controller_moves():
                if broker.zk_replicas.metadata.has_kraft_controller:
                    await channel.keep_connected(to_kraft)
                else:
                    await report_isrs(replicas, self._to_zookeepers_controller)

    async def _to_zookeepers_controller(self, proposals: Proposals) -> AlterPartitionResponseData:
        broker = self._broker
        await self._sessions.wait_connected()
        if broker.is_cut_off:
            return AlterPartitionResponseData(error_code=ErrorCode.NOT_CONTROLLER)
        request = alter_partition_request(broker.broker_id, -1, proposals, ALTER_PARTITION_VERSION, self._image)
        return self._sessions.alter_partition(broker.zk_replicas.metadata.controller_id, request)


def _without_epochs(proposals: Proposals) -> Proposals:
    """Return proposals without the followers' broker epochs, which a leader outside KRaft mode does not send."""
    return {key: (state, dict.fromkeys(isr, -1)) for key, (state, isr) in proposals.items()}


class _Image(MetadataImage):
    """The image of a broker outside KRaft mode. It shares its entities with the two images of the znodes."""

    def __init__(self, broker_id: int, current: ZnodeImage, announced: ZnodeImage) -> None:
        super().__init__()
        self._current, self._announced = current, announced
        self._own = {ConfigResource(ResourceType.BROKER, name): dict[str, str]() for name in ("", str(broker_id))}
        entities, applied = current.entities(), announced.entities()
        self.client_quotas, self.scram, self.acls = applied.client_quotas, entities.scram, applied.acls
        self.configs = cast("Any", ChainMap(self._own, entities.configs))
        self.read_znodes()

    def read_znodes(self) -> None:
        """Convert the znodes that have changed."""
        self._current.entities()
        configs = self._announced.entities().configs
        for resource in self._own:
            self._own[resource] = configs.get(resource, {})

    def acls_named(self, names: Iterable[str]) -> dict[Uuid, Acl]:
        return self._announced.entities().acls_named(names)

    def close(self) -> None:
        """Stop following ZooKeeper."""
        self._current.close()
        self._announced.close()


class _NoSecret(PlainPasswords):
    """The password encoder of a broker without password.encoder.secret."""

    def encode(self, password: str) -> str:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"The broker needs {SECRET} to store a password.")

    def decode(self, encoded: str) -> str:
        raise ValueError(f"the broker has no {SECRET}")
