"""Adds the admin APIs to the listeners of a migration's simulated brokers, and refuses the other APIs."""

import logging
import random
from collections import ChainMap
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Any, Final, cast

import trio

from pykraft.broker.clients import api_versions_with_features
from pykraft.broker.context import BrokerServices, ClientContext
from pykraft.broker.controller_client.forwarder import FORWARDABLE, Forwarder
from pykraft.broker.metadata_barrier import MetadataBarrier
from pykraft.broker.network.dispatch import Dispatcher
from pykraft.broker.replication.log_dirs import LogDirs
from pykraft.broker.replication.replica_manager import ReplicaManager
from pykraft.broker.server import BrokerServer
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.controller.authorizer import EVERYONE
from pykraft.core.controller.configs.controller_config import STANDARD_AUTHORIZER, ControllerConfig
from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.releases import Release
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ConfigResource, ResourceType
from pykraft.core.migration.passwords import password_encoder
from pykraft.core.migration.zk_contents import PasswordEncoder, PlainPasswords
from pykraft.protocol.api import ApiKey, api_name
from pykraft.protocol.errors import ErrorCode
from pykraft.testing.migration.admin_requests.changes import ZooKeeperChanges
from pykraft.testing.migration.admin_requests.empty_logs import handlers_of_empty_logs
from pykraft.testing.migration.admin_requests.routing import Router
from pykraft.testing.migration.admin_requests.znode_image import ZnodeImage
from pykraft.testing.migration.zookeeper_sessions import ZooKeeperSessions
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode, mode_of
from pykraft.toolkit.migration.settings.setting_readers import AUTHORIZER, SECRET, SUPER_USERS

SERVED: Final = FORWARDABLE | {
    ApiKey.METADATA,
    ApiKey.DESCRIBE_CLUSTER,
    ApiKey.DESCRIBE_TOPIC_PARTITIONS,
    ApiKey.DESCRIBE_CONFIGS,
    ApiKey.DESCRIBE_ACLS,
    ApiKey.DESCRIBE_CLIENT_QUOTAS,
    ApiKey.DESCRIBE_USER_SCRAM_CREDENTIALS,
    ApiKey.DESCRIBE_DELEGATION_TOKEN,
    ApiKey.LIST_CLIENT_METRICS_RESOURCES,
    ApiKey.SASL_HANDSHAKE,
    ApiKey.SASL_AUTHENTICATE,
}

log = logging.getLogger(__name__)


class AdminServices:
    """Makes the simulated brokers of one cluster serve admin clients. They must share one thread."""

    def __init__(self, sessions: ZooKeeperSessions) -> None:
        self._sessions = sessions
        self._routers: dict[int, Router] = {}

    def starter(self, server: BrokerServer, file: KafkaConfig) -> Callable[[trio.Nursery], None]:
        """Return the `start_admin` of a broker with this server.properties. Raises ConfigError, MissingExtraError."""
        # Every client is User:ANONYMOUS, which the local nodes have as a super user.
        access = {AUTHORIZER: STANDARD_AUTHORIZER if file.is_set(AUTHORIZER) else "", SUPER_USERS: EVERYONE}
        config = ControllerConfig(release=Release.from_text(server.state.release), properties=file)
        config = config.with_changes({**file, **access, "node.id": str(server.state.broker_id)})
        return partial(self._start, server, config, password_encoder(file.get(SECRET, ""), file) or _NoSecret())

    def _start(
        self, server: BrokerServer, config: ControllerConfig, passwords: PasswordEncoder, nursery: trio.Nursery
    ) -> None:
        broker, listener, mode = server.state, server.listener, mode_of(config.properties)
        if mode is Mode.KRAFT:
            services = _Services(server, config, Forwarder(server.channel, broker.release), nursery)
            services.part(MetadataBarrier)
            broker.metadata_log.subscriber = services.publish
            listener.wait_ready = server.lifecycle.wait_unfenced
            listener.handlers = {ApiKey.API_VERSIONS: partial(api_versions_with_features, broker, listener)}
        else:
            stack, zookeeper = ExitStack(), self._sessions.zookeeper
            images = [ZnodeImage(zookeeper, passwords, is_announced=each) for each in (False, True)]
            changes = ZooKeeperChanges(broker, config, self._sessions, images[0], passwords)
            router = self._routers[broker.broker_id] = Router(server, mode, changes, self._sessions, self._routers)
            stack.callback(self._routers.pop, broker.broker_id)
            for each in images:
                stack.callback(each.close)
            nursery.start_soon(_close_at_the_end, stack)
            services = _ZooKeeperServices(server, config, router, nursery, *images)
        listener.handlers |= handlers_of_empty_logs(broker)
        # Under a KRaft controller, Kafka names a random broker. `migration run` recognises that controller by it.
        broker.draw_controller = lambda alive: random.choice([*alive]) if alive else None
        listener.dispatcher = Dispatcher(services)


async def _close_at_the_end(stack: ExitStack) -> None:
    with stack:
        await trio.sleep_forever()


class _NoSecret(PlainPasswords):
    """The password encoder of a broker without password.encoder.secret."""

    def encode(self, password: str) -> str:
        raise ApiError(ErrorCode.INVALID_REQUEST, f"The broker needs {SECRET} to store a password.")

    def decode(self, encoded: str) -> str:
        raise ValueError(f"the broker has no {SECRET}")


class _Services(BrokerServices):
    """The services of a broker without replicas of records. As they stand, they are those of KRaft mode."""

    def __init__(
        self, server: BrokerServer, config: ControllerConfig, forwarder: Forwarder, nursery: trio.Nursery
    ) -> None:
        replicas = ReplicaManager(server.state, config)
        log_dirs = LogDirs(server.state, server.channel, server.lifecycle, replicas)
        super().__init__(server.state, config, replicas, forwarder, log_dirs, nursery)
        self._refused: set[ApiKey] = set()

    def publish(self, image: MetadataImage, delta: MetadataDelta | None) -> None:
        self.metadata_changed.notify()

    def admit(self, context: ClientContext) -> None:
        if not self._serves(key := context.api_key):
            reason = f"Simulated brokers do not serve {api_name(key)}: leave out simulated=True."
            if key not in self._refused:  # Clients retry many times a second.
                self._refused.add(key)
                log.warning(
                    "Broker %d rejects the client %r. %s", self.broker.broker_id, context.requester.client_id, reason
                )
            raise ApiError(ErrorCode.UNSUPPORTED_VERSION, reason)

    def _serves(self, key: ApiKey) -> bool:
        return key in SERVED


class _ZooKeeperServices(_Services):
    """The services of ZooKeeper mode and migration mode."""

    def __init__(
        self,
        server: BrokerServer,
        config: ControllerConfig,
        router: Router,
        nursery: trio.Nursery,
        current: ZnodeImage,
        announced: ZnodeImage,
    ) -> None:
        super().__init__(server, config, router, nursery)
        self._router, self._current, self._announced = router, current, announced

    @property
    def image(self) -> MetadataImage:
        image, metadata = MetadataImage(), cast("Any", self.broker.zk_replicas.metadata)
        current, announced = self._current.entities(), self._announced.entities()
        image.brokers, image.topics_by_name, image.topics_by_id = (
            metadata.brokers,
            metadata.topics,
            metadata.topics_by_id,
        )
        image.client_quotas, image.scram, image.acls = current.client_quotas, current.scram, announced.acls
        own = [ConfigResource(ResourceType.BROKER, name) for name in ("", str(self.broker.broker_id))]
        image.configs = cast("Any", ChainMap({each: announced.configs.get(each, {}) for each in own}, current.configs))
        return image

    def _serves(self, key: ApiKey) -> bool:
        return key in SERVED and self._router.serves(key)
