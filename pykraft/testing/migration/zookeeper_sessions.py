"""What simulated brokers do in ZooKeeper: they register, elect a controller, and let it work when znodes change."""

import math
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from typing import Final

from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.values import is_enabled
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.allocate_producer_ids_response import AllocateProducerIdsResponseData
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData
from pykraft.protocol.messages.alter_partition_response import AlterPartitionResponseData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataBroker, UpdateMetadataEndpoint
from pykraft.testing.migration import zookeeper_requests
from pykraft.testing.migration.control_batch import Deliver, LiveBroker
from pykraft.testing.migration.zookeeper_controller import UNCLEAN, News, ZooKeeperController
from pykraft.toolkit.migration.settings.setting_readers import AUTHORIZER
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acl_znodes import ResourceType
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.tree import Event, EventType
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, SetData, failed_index

RACK: Final = "broker.rack"
REBALANCE: Final = "auto.leader.rebalance.enable"
REBALANCE_INTERVAL: Final = "leader.imbalance.check.interval.seconds"
FIRST_REBALANCE_S: Final = 5.0
"""How long after its election Kafka's controller first checks the balance of the leaders, whatever the interval."""
_FEATURES: Final = b'{"features":{},"version":2,"status":1}'
_WATCHED: Final = (paths.CONTROLLER, f"{paths.BROKER_IDS}/", "/admin/", f"{paths.ISR_CHANGE_NOTIFICATION}/")


class ZooKeeperSessions:
    """The sessions of the brokers outside KRaft mode. All methods may be called from any thread.

    Register the first brokers, then call `begin`, and at the end `close`.
    """

    def __init__(self, zookeeper: FakeZooKeeper) -> None:
        self.zookeeper = zookeeper
        self._configs: dict[int, KafkaConfig] = {}
        self._sessions: dict[int, int] = {}
        self._receivers: dict[int, LiveBroker] = {}
        self._unclean: dict[int, dict[str, str | None]] = {}
        """By broker, the dynamic UNCLEAN that it has read from its own config znode and from the default one."""
        self._controller: ZooKeeperController | None = None
        self._election: object = None
        """What tells the controller's election from others: /controller with its creation, and the epoch."""
        self._rebalance_at = math.inf
        self._news = News()
        self._is_open = False
        self._woken = threading.Event()
        self._watcher = threading.Thread(target=self._watch, name="zookeeper-controller", daemon=True)

    def begin(self) -> None:
        """Start ZooKeeper's controller. It stays with the broker that the cluster's first znodes name."""
        with self.zookeeper.lock:
            if (holder := self.controller_id) is not None and holder in self._sessions:
                self._create_ephemeral(holder, paths.CONTROLLER, self._content(paths.CONTROLLER))
            self.zookeeper.tree.on_commit.append(self._notice)
            self._is_open = True
        self._watcher.start()
        self.control()

    def close(self) -> None:
        """Stop ZooKeeper's controller. The znodes then stay as they are, also when the brokers stop."""
        with self.zookeeper.lock:
            self._is_open = False
            self.zookeeper.tree.on_commit.remove(self._notice)
        self._woken.set()
        self._watcher.join()

    async def wait_connected(self) -> None:
        """Wait until ZooKeeper runs. Kafka's client of ZooKeeper also retries for ever."""
        if not self.zookeeper.is_running:
            with closing(self.zookeeper.connect()) as client:
                await client.session.wait_connected()

    @property
    def has_controller(self) -> bool:
        """Whether one of the brokers is the controller."""
        return self.controller_id in self._receivers

    @property
    def controller_id(self) -> int | None:
        """The id of the broker or KRaft controller that holds /controller, if that znode exists and can be read."""
        data = self._content(paths.CONTROLLER)
        with suppress(znodes.ZnodeError):
            return None if data is None else znodes.decode_controller(data).broker_id
        return None

    def register(self, node_id: int, config: KafkaConfig, deliver: Deliver | None = None) -> None:
        """Open a broker's session, and write its znode in /brokers/ids.

        `deliver` takes the requests of ZooKeeper's controller. A broker without it, as in a rehearsal, can be elected
        but does no work, so that leaders and ISRs stay as they were copied from the real cluster.
        """
        advertised = _advertised(config)
        plain = next(iter(advertised.values()))
        registration = znodes.BrokerRegistration(
            version=5,
            host=plain.host,
            port=plain.port,
            timestamp_ms=self.zookeeper.now_ms(),
            endpoints=[f"{name}://{address}" for name, address in advertised.items()],
            rack=config.get(RACK) or None,
            listener_security_protocol_map=dict.fromkeys(advertised, "PLAINTEXT"),
        )
        wanted = [*paths.PERSISTENT_PATHS, *(_acl_paths() if config.is_set(AUTHORIZER) else ())]
        with self.zookeeper.lock:
            for path in sorted({each for leaf in wanted for each in (*paths.ancestors(leaf), leaf)}):
                if not self._has(path):
                    self._write([Create(path, acls=WORLD_ALL)])
            self._configs[node_id], self._sessions[node_id] = config, self.zookeeper.new_session_id()
            if deliver is not None:
                self._receivers[node_id] = LiveBroker(self._sessions[node_id], _described(node_id, config), deliver)
            self._unclean[node_id] = {
                path: self._unclean_at(path) for path in map(paths.broker_config, (node_id, None))
            }
            self._create_ephemeral(node_id, paths.broker_id(node_id), znodes.encode_broker_registration(registration))

    def expire(self, node_id: int) -> None:
        """Delete a broker's ephemeral znodes at once, without a session timeout."""
        with self.zookeeper.lock:
            self._receivers.pop(node_id, None)
            if not self._is_open:
                return
            self.zookeeper.tree.delete_ephemerals(self._sessions.get(node_id, 0))
            if self._has(paths.broker_id(node_id)):
                self._write([Delete(paths.broker_id(node_id), ANY_VERSION)])
            if self.controller_id == node_id:
                self._write([Delete(paths.CONTROLLER, ANY_VERSION)])

    def control(self) -> None:
        """Elect a ZooKeeper-mode controller if there is none, and let it act on what has changed."""
        with self.zookeeper.lock:
            if not self._is_open:
                return
            try:
                self._control()
            except znodes.ZnodeError, KeyError:  # A tool may have damaged or deleted one of Kafka's znodes.
                self._controller = None

    @contextmanager
    def controlling(self) -> Iterator[ZooKeeperController | None]:
        """Hold ZooKeeper's lock, and yield the controller, if one works. It catches up before and after the block."""
        with self.zookeeper.lock:
            self.control()
            try:
                yield self._controller
            finally:
                self.control()

    def _control(self) -> None:
        tree, registered = self.zookeeper.tree, self._registered()
        if registered and not self._has(paths.CONTROLLER):
            self._elect(registered[0])
        holder, news, self._news = self.controller_id, self._news, News()
        brokers = {each: self._receivers[each] for each in registered if each in self._receivers}
        if holder not in brokers:
            self._controller = None
            return
        config, election = (
            self._configs[holder],
            (holder, tree.nodes[paths.CONTROLLER].zxid, self._content(paths.CONTROLLER_EPOCH)),
        )
        if self._controller is None or election != self._election:
            if not self._has(paths.FEATURE):
                tree.multi([Create(paths.FEATURE, _FEATURES, acls=WORLD_ALL)], 0, ())
            self._controller, self._election = ZooKeeperController(tree, holder, config), election
            self._rebalance_at = (
                real_time.monotonic() + FIRST_REBALANCE_S if is_enabled(config.get(REBALANCE, "true")) else math.inf
            )
            self._woken.set()
        elif real_time.monotonic() >= self._rebalance_at:
            self._rebalance_at = real_time.monotonic() + config.integer(REBALANCE_INTERVAL, 300)
            self._controller.work(brokers, news, is_unclean=self._is_unclean(holder))
            self._controller.rebalance()
            news = News()
        self._controller.work(brokers, news, is_unclean=self._is_unclean(holder))

    def _is_unclean(self, node_id: int) -> bool:
        dynamic = next(filter(None, self._unclean[node_id].values()), None)
        return self._configs[node_id].boolean(UNCLEAN) if dynamic is None else is_enabled(dynamic)

    def _unclean_at(self, path: str) -> str | None:
        with suppress(znodes.ZnodeError):
            return znodes.decode_config(path, self._content(path)).get(UNCLEAN)
        return None

    def alter_partition(self, controller_id: int, request: AlterPartitionRequestData) -> AlterPartitionResponseData:
        """Return the response of the broker `controller_id`, which the sender takes for the controller."""
        with self.zookeeper.lock, suppress(znodes.ZnodeError, KeyError):
            if self._controller is not None and self._reaches(request.broker_id, controller_id):
                topics = self._controller.memory.topics
                response = zookeeper_requests.alter_partition(self.zookeeper.tree, topics, self._registered(), request)
                for topic, results in zip(request.topics, response.topics, strict=True):
                    done = (each.partition_index for each in results.partitions if not each.error_code)
                    self._news.altered.update((topic.topic_name, number) for number in done)
                self._woken.set()
                return response
        return AlterPartitionResponseData(error_code=ErrorCode.NOT_CONTROLLER)

    def allocate_producer_ids(self, controller_id: int, broker_id: int) -> AllocateProducerIdsResponseData | None:
        """Return a block of producer ids from the broker `controller_id`, or None if that is not the controller."""
        with self.zookeeper.lock:
            if self._reaches(broker_id, controller_id):
                return zookeeper_requests.allocate_producer_ids(self.zookeeper.tree, broker_id)
        return None

    def _reaches(self, broker_id: int, controller_id: int) -> bool:
        return self.controller_id == controller_id and {broker_id, controller_id} <= self._receivers.keys()

    def _registered(self) -> list[int]:
        return [each for each in self._sessions if self._has(paths.broker_id(each))]

    def _notice(self, events: Sequence[Event]) -> None:
        for each in events:
            parent, _, name = each.path.rpartition("/")
            if parent == paths.BROKER_TOPICS:
                self._news.topics.add(name)
            elif parent == paths.CONFIG_CHANGES and each.type is EventType.CREATED:
                with suppress(znodes.ZnodeError):  # Kafka logs a damaged notification, and goes on.
                    self._notice_config(znodes.decode_config_change(each.path, self._content(each.path)))
            elif not each.path.startswith(_WATCHED):
                continue
            self._woken.set()

    def _notice_config(self, entity: str) -> None:
        path = f"{paths.CONFIG}/{entity}"
        if paths.parent(path) == paths.CONFIG_TOPICS:
            self._news.configured.add(path.rpartition("/")[2])
        for known in self._unclean.values():
            if path in known:
                known[path] = self._unclean_at(path)

    def _watch(self) -> None:
        while self._is_open:
            due_s = math.inf if self._controller is None else self._rebalance_at - real_time.monotonic()
            self._woken.wait(min(due_s, threading.TIMEOUT_MAX))
            self._woken.clear()
            self.control()

    def _create_ephemeral(self, node_id: int, path: str, data: bytes | None, *more: Op) -> None:
        """Create a znode in a broker's session. It replaces the znode that the cluster's first znodes may include."""
        with self.zookeeper.lock:
            old = [Delete(path, ANY_VERSION)] if self._has(path) else []
            new = Create(path, data, ephemeral=True, acls=WORLD_ALL)
            self.zookeeper.tree.multi([*old, new, *more], self._sessions[node_id], ())

    def _elect(self, node_id: int) -> None:
        if not self._has(paths.CONTROLLER_EPOCH):
            self.zookeeper.tree.multi([Create(paths.CONTROLLER_EPOCH, znodes.encode_controller_epoch(0))], 0, ())
        epoch = znodes.decode_controller_epoch(self._content(paths.CONTROLLER_EPOCH)) + 1
        holder = znodes.Controller(broker_id=node_id, timestamp_ms=self.zookeeper.now_ms(), kraft_controller_epoch=-1)
        raised = SetData(paths.CONTROLLER_EPOCH, znodes.encode_controller_epoch(epoch), ANY_VERSION)
        self._create_ephemeral(node_id, paths.CONTROLLER, znodes.encode_controller(holder), raised)

    def _has(self, path: str) -> bool:
        return path in self.zookeeper.tree.nodes

    def _content(self, path: str) -> bytes | None:
        node = self.zookeeper.tree.nodes.get(path)
        return None if node is None else node.data

    def _write(self, ops: list[Op]) -> None:
        with self.zookeeper.lock:
            assert failed_index(self.zookeeper.tree.multi(ops, 0, ())) is None, ops


def _acl_paths() -> list[str]:
    """Return the znodes that a broker's authorizer creates at its start."""
    stores = [
        paths.acl_resource_type(pattern, kind.znode_name) for pattern in paths.PatternType for kind in ResourceType
    ]
    return [*stores, paths.ACL_CHANGES_LITERAL, paths.ACL_CHANGES_EXTENDED]


def _advertised(config: KafkaConfig) -> dict[str, HostPort]:
    return config.listeners | config.advertised_listeners


def _described(node_id: int, config: KafkaConfig) -> UpdateMetadataBroker:
    listeners = [UpdateMetadataEndpoint(each.port, each.host, name) for name, each in _advertised(config).items()]
    return UpdateMetadataBroker(id=node_id, endpoints=listeners, rack=config.get(RACK) or None)
