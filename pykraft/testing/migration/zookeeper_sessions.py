"""What simulated brokers do in ZooKeeper: they register, elect a controller, and let it work when znodes change."""

import math
import threading
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from pykraft.common.address import HostPort
from pykraft.common.polling import async_poll
from pykraft.config.kafka_config import KafkaConfig
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.messages.allocate_producer_ids_response import AllocateProducerIdsResponseData
from pykraft.protocol.messages.alter_partition_request import AlterPartitionRequestData
from pykraft.protocol.messages.alter_partition_response import AlterPartitionResponseData
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataBroker, UpdateMetadataEndpoint
from pykraft.testing.migration import zookeeper_requests
from pykraft.testing.migration.zookeeper_controller import Deliver, Work, ZooKeeperController
from pykraft.toolkit.migration.settings.setting_readers import AUTHORIZER
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acl_znodes import ResourceType
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.tree import Event
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, SetData, failed_index

RACK: Final = "broker.rack"
_TOPIC_PARENTS: Final = (paths.BROKER_TOPICS, paths.CONFIG_TOPICS)


class ZooKeeperSessions:
    """The sessions of the brokers outside KRaft mode. All methods may be called from any thread.

    Register the first brokers, then call `begin`, and at the end `close`.
    """

    def __init__(self, zookeeper: FakeZooKeeper) -> None:
        self.zookeeper = zookeeper
        self._configs: dict[int, KafkaConfig] = {}
        self._sessions: dict[int, int] = {}
        self._receivers: dict[int, Deliver] = {}
        self._controlled: object = None
        """The brokers and the controller epoch for which ZooKeeper's controller has last updated all topics."""
        self._has_news = False
        """Whether a tool may have written something for ZooKeeper's controller since that last looked."""
        self._changed_topics: set[str] = set()
        self._altered: dict[str, set[int]] = {}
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

        async def is_running() -> bool:
            return self.zookeeper.is_running

        await async_poll(is_running, math.inf)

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
                self._receivers[node_id] = deliver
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

    def control(self, asked: Work | None = None) -> None:
        """Elect a ZooKeeper-mode controller if there is none, and let it act on changes and on what is `asked`."""
        with self.zookeeper.lock:
            if self._is_open:
                with suppress(znodes.ZnodeError, KeyError):  # A tool may have damaged or deleted one of Kafka's znodes.
                    self._control(asked)
            self._has_news, self._changed_topics, self._altered = False, set(), {}

    def _control(self, asked: Work | None) -> None:
        registered = self._registered()
        if registered and not self._has(paths.CONTROLLER):
            self._elect(registered[0])
        holder, seen = self.controller_id, (registered, self._content(paths.CONTROLLER_EPOCH))
        brokers = {each: self._receivers[each] for each in registered if each in self._receivers}
        if holder in brokers and (seen != self._controlled or self._has_news or asked):
            topics = self._changed_topics if seen == self._controlled else None
            work, self._controlled = replace(asked or Work(), topics=topics, altered=self._altered), seen
            live = [_live_broker(each, self._configs[each]) for each in brokers]
            ZooKeeperController(self.zookeeper.tree, brokers, self._configs[holder], work).update_topics(live)

    def alter_partition(self, controller_id: int, request: AlterPartitionRequestData) -> AlterPartitionResponseData:
        """Return the response of the broker `controller_id`, which the sender takes for the controller."""
        with self.zookeeper.lock, suppress(znodes.ZnodeError, KeyError):
            if self._reaches(request.broker_id, controller_id):
                response = zookeeper_requests.alter_partition(self.zookeeper.tree, self._registered(), request)
                for topic, results in zip(request.topics, response.topics, strict=True):
                    if numbers := {each.partition_index for each in results.partitions if not each.error_code}:
                        self._altered.setdefault(topic.topic_name, set()).update(numbers)
                        self._wake()
                return response
        return AlterPartitionResponseData(error_code=ErrorCode.NOT_CONTROLLER)

    def allocate_producer_ids(self, controller_id: int, broker_id: int) -> AllocateProducerIdsResponseData | None:
        """Return a block of producer ids from the broker `controller_id`, or None if that cannot give one now."""
        with self.zookeeper.lock:
            if self.zookeeper.is_running and self._reaches(broker_id, controller_id):
                return zookeeper_requests.allocate_producer_ids(self.zookeeper.tree, broker_id)
        return None

    def _reaches(self, broker_id: int, controller_id: int) -> bool:
        return self.controller_id == controller_id and {broker_id, controller_id} <= self._receivers.keys()

    def _registered(self) -> list[int]:
        return [each for each in self._sessions if self._has(paths.broker_id(each))]

    def _notice(self, events: Sequence[Event]) -> None:
        for each in events:
            parent, _, name = each.path.rpartition("/")
            if parent in _TOPIC_PARENTS:
                self._changed_topics.add(name)
            elif each.path.startswith(paths.CONTROLLER):
                self._controlled = None
            elif parent != paths.BROKER_IDS and not each.path.startswith("/admin/"):
                continue
            self._wake()

    def _wake(self) -> None:
        self._has_news = True
        self._woken.set()

    def _watch(self) -> None:
        while self._is_open:
            self._woken.wait()
            self._woken.clear()
            if self._has_news:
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


def _live_broker(node_id: int, config: KafkaConfig) -> UpdateMetadataBroker:
    listeners = [UpdateMetadataEndpoint(each.port, each.host, name) for name, each in _advertised(config).items()]
    return UpdateMetadataBroker(id=node_id, endpoints=listeners, rack=config.get(RACK) or None)
