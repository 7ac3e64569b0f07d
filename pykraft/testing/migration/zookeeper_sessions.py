"""What simulated brokers do in ZooKeeper: they register, elect a controller, and let it work when znodes change."""

import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final

from pykraft.config.kafka_config import KafkaConfig
from pykraft.protocol.messages.update_metadata_request import UpdateMetadataBroker, UpdateMetadataEndpoint
from pykraft.testing.migration.replication import Replication
from pykraft.testing.migration.zookeeper_controller import Work
from pykraft.toolkit.migration.settings.setting_readers import AUTHORIZER
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.acl_znodes import ResourceType
from pykraft.zookeeper.acls import WORLD_ALL
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.tree import Event
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, Op, SetData, failed_index

RACK: Final = "broker.rack"
WATCH_INTERVAL_S: Final = 0.02
_TOPIC_PARENTS: Final = (paths.BROKER_TOPICS, paths.CONFIG_TOPICS)


class ZooKeeperSessions:
    """The sessions of the brokers outside KRaft mode. Call `close` at the end.

    `configs` has the server.properties of the brokers that run from the beginning.
    """

    def __init__(self, zookeeper: FakeZooKeeper, replication: Replication, configs: Mapping[int, KafkaConfig]) -> None:
        self.zookeeper, self._replication = zookeeper, replication
        self._configs: dict[int, KafkaConfig] = {}
        self._sessions: dict[int, int] = {}
        self._controlled: object = None
        """The brokers and the controller epoch for which ZooKeeper's controller has last updated all topics."""
        self._has_news = False
        """Whether a tool may have written something for ZooKeeper's controller since that last looked."""
        self._changed_topics: set[str] = set()
        for node_id, config in configs.items():
            self.register(node_id, config)
        if (holder := self.controller_id) is not None and holder in self._sessions:
            self._create_ephemeral(holder, paths.CONTROLLER, self._content(paths.CONTROLLER))
        zookeeper.tree.on_commit.append(self._notice)
        self.control()
        self._closed = threading.Event()
        self._watcher = threading.Thread(target=self._watch, name="zookeeper-controller", daemon=True)
        self._watcher.start()

    def close(self) -> None:
        """Stop ZooKeeper's controller."""
        self._closed.set()
        self._watcher.join()
        self.zookeeper.tree.on_commit.remove(self._notice)

    @property
    def controller_id(self) -> int | None:
        """The id of the broker or KRaft controller that holds /controller, if that znode exists and can be read."""
        data = self._content(paths.CONTROLLER)
        with suppress(znodes.ZnodeError):
            return None if data is None else znodes.decode_controller(data).broker_id
        return None

    def register(self, node_id: int, config: KafkaConfig) -> None:
        """Open a broker's session, and write its znode in /brokers/ids."""
        plain = next(iter(config.listeners.values()))
        registration = znodes.BrokerRegistration(
            version=5,
            host=plain.host,
            port=plain.port,
            timestamp_ms=self.zookeeper.now_ms(),
            endpoints=[f"{name}://{address}" for name, address in config.listeners.items()],
            rack=config.get(RACK) or None,
            listener_security_protocol_map=dict.fromkeys(config.listeners, "PLAINTEXT"),
        )
        wanted = [*paths.PERSISTENT_PATHS, *(_acl_paths() if config.is_set(AUTHORIZER) else ())]
        with self.zookeeper.lock:
            for path in sorted({each for leaf in wanted for each in (*paths.ancestors(leaf), leaf)}):
                if not self._has(path):
                    self._write([Create(path, acls=WORLD_ALL)])
            self._configs[node_id], self._sessions[node_id] = config, self.zookeeper.new_session_id()
            self._create_ephemeral(node_id, paths.broker_id(node_id), znodes.encode_broker_registration(registration))

    def expire(self, node_id: int) -> None:
        """Delete a broker's ephemeral znodes at once, without a session timeout."""
        with self.zookeeper.lock:
            self.zookeeper.tree.delete_ephemerals(self._sessions.get(node_id, 0))
            if self._has(paths.broker_id(node_id)):
                self._write([Delete(paths.broker_id(node_id), ANY_VERSION)])
            if self.controller_id == node_id:
                self._write([Delete(paths.CONTROLLER, ANY_VERSION)])

    def control(self, asked: Work | None = None) -> None:
        """Elect a ZooKeeper-mode controller if there is none, and let it act on changes and on what is `asked`."""
        with self.zookeeper.lock:
            with suppress(znodes.ZnodeError, KeyError):  # A tool may have damaged or deleted one of Kafka's znodes.
                registered = [each for each in self._sessions if self._has(paths.broker_id(each))]
                if registered and not self._has(paths.CONTROLLER):
                    self._elect(registered[0])
                holder, seen = self.controller_id, (registered, self._content(paths.CONTROLLER_EPOCH))
                if holder in registered and (seen != self._controlled or self._has_news or asked):
                    work = replace(asked or Work(), topics=self._changed_topics if seen == self._controlled else None)
                    live = [_live_broker(each, self._configs[each]) for each in registered]
                    self._controlled = seen
                    self._replication.control(self.zookeeper.tree, live, self._configs[holder], work)
            self._has_news, self._changed_topics = False, set()

    def _notice(self, events: Sequence[Event]) -> None:
        for each in events:
            parent, _, name = each.path.rpartition("/")
            if parent in _TOPIC_PARENTS:
                self._changed_topics.add(name)
            elif each.path.startswith(paths.CONTROLLER):
                self._controlled = None
            elif not each.path.startswith("/admin/"):
                continue
            self._has_news = True

    def _watch(self) -> None:
        while not self._closed.wait(WATCH_INTERVAL_S):
            if self._has_news or not self._has(paths.CONTROLLER):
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


def _live_broker(node_id: int, config: KafkaConfig) -> UpdateMetadataBroker:
    listeners = [UpdateMetadataEndpoint(each.port, each.host, name) for name, each in config.listeners.items()]
    return UpdateMetadataBroker(id=node_id, endpoints=listeners, rack=config.get(RACK) or None)
