"""A metadata image of Kafka's znodes, which converts only those that have changed."""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from random import Random
from typing import Final

from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import ResourceType
from pykraft.core.image.replay import apply_messages
from pykraft.core.migration.zk_contents import PasswordEncoder, ZkContents, add_partitions, decode_passwords, topic_from
from pykraft.core.migration.zk_records import Records, config_records, other_records, topic_records
from pykraft.zookeeper import acl_znodes, paths, znodes
from pykraft.zookeeper.errors import ZkCode, ZooKeeperError
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.tree import Event, EventType
from pykraft.zookeeper.port import DataResult, ReadError, ReadResult

_TOPICS: Final = f"{paths.BROKER_TOPICS}/"
_ANNOUNCED: Final = tuple(f"{each}/" for each in (paths.CONFIG_BROKERS, paths.ACLS_LITERAL, paths.ACLS_PREFIXED))
"""The znodes that a broker reads only at its start and after a change notification."""
CLIENT_ENTITIES: Final = tuple(f"{each}/" for each in (paths.CONFIG_USERS, paths.CONFIG_CLIENTS, paths.CONFIG_IPS))
_ALL: Final = (*_ANNOUNCED, *CLIENT_ENTITIES, _TOPICS, f"{paths.CONFIG_TOPICS}/")
_ACL_CHANGES: Final = (paths.ACL_CHANGE_PREFIX_LITERAL, paths.ACL_CHANGE_PREFIX_EXTENDED)
_MISSING: Final = ReadError(ZkCode.NO_NODE)


class ZnodeImage:
    """Follows ZooKeeper until `close`. Each entity is converted alone, and a damaged one counts as missing.

    With `on_announced`, the image has only the ACLs and broker configs, as change notifications have announced them.
    That function is called with the path of each announced entity, in the thread that has written the notification.
    Only one thread may call `entities` and `with_topics`. Both update `damaged`, the paths of the damaged entities.
    """

    def __init__(
        self, zookeeper: FakeZooKeeper, passwords: PasswordEncoder, on_announced: Callable[[str], None] | None = None
    ) -> None:
        self._zookeeper, self._nodes, self._passwords = zookeeper, zookeeper.tree.nodes, passwords
        self._prefixes = _ALL if on_announced is None else _ANNOUNCED
        self._notice = self._notice_changes if on_announced is None else partial(self._notice_announced, on_announced)
        self._image = MetadataImage()
        self._image.features[FEATURE_NAME] = MetadataVersion.IBP_3_6_IV2  # It has all that ZooKeeper can store.
        self._changed: dict[str, bytes | None] = {}
        self._changed_topics: set[str] = set()
        self._undo: dict[str, MetadataDelta] = {}
        """By an entity's path, the delta whose reversal takes it out of the image."""
        self.damaged: set[str] = set()
        with zookeeper.lock:
            for path in self._nodes:
                self._note(path)
            zookeeper.tree.on_commit.append(self._notice)

    def close(self) -> None:
        """Stop following ZooKeeper."""
        with self._zookeeper.lock:
            self._zookeeper.tree.on_commit.remove(self._notice)

    def entities(self) -> MetadataImage:
        """Return the image, in which all is up to date except the topics' partitions."""
        while self._changed:  # Most requests of clients find no change, and need not wait for the lock.
            with self._zookeeper.lock:
                path, data = self._changed.popitem()
                self._convert(path, partial(self._entity_records, path, data))
        return self._image

    def with_topics(self) -> MetadataImage:
        """Return the image, in which all is up to date."""
        with self._zookeeper.lock:
            while self._changed_topics:
                name = self._changed_topics.pop()
                self._convert(paths.topic(name), partial(self._topic_records, name))
            return self.entities()

    def _notice_changes(self, events: Sequence[Event]) -> None:
        for each in events:
            if each.type is not EventType.CHILDREN_CHANGED:
                self._note(each.path)

    def _notice_announced(self, on_announced: Callable[[str], None], events: Sequence[Event]) -> None:
        for kind, path, _ in events:
            if kind is EventType.CREATED and (entity := self._announced_by(path)) is not None:
                self._note(entity)
                on_announced(entity)

    def _announced_by(self, path: str) -> str | None:
        with suppress(KeyError, ValueError):  # Kafka logs a damaged notification, and goes on.
            if path.startswith(paths.CONFIG_CHANGE_PREFIX):
                return f"{paths.CONFIG}/{znodes.decode_config_change(path, self._nodes[path].data)}"
            if path.startswith(_ACL_CHANGES):
                return acl_znodes.decode_acl_change(path, self._nodes[path].data).path
        return None

    def _note(self, path: str) -> None:
        if not path.startswith(self._prefixes):
            return
        if path.startswith(_TOPICS):
            self._changed_topics.add(path.split("/")[3])
        else:
            self._changed[path] = self._nodes[path].data if path in self._nodes else None

    def _convert(self, path: str, records: Callable[[], Records]) -> None:
        image, is_whole = self._image, False
        if path in self._undo:
            image.revert(self._undo.pop(path))
        with suppress(KeyError, ValueError, ReplayError, ZooKeeperError):
            apply_messages(image, [each.message for each in records()], 0, 0)
            is_whole = True
        if is_whole or path not in self._nodes:
            self.damaged.discard(path)
        else:
            self.damaged.add(path)
        if (delta := image.take_delta()) is not None:
            if is_whole:
                self._undo[path] = delta
            else:
                image.revert(delta)

    def _entity_records(self, path: str, data: bytes | None) -> Records:
        if not data:
            return []
        parent, _, name = path.rpartition("/")
        if parent == paths.CONFIG_TOPICS:
            return config_records(ResourceType.TOPIC, name, znodes.decode_config(path, data))
        contents = ZkContents()
        if parent == paths.CONFIG_BROKERS:
            configs = contents.broker_configs.setdefault(path, {})
            for key, value in znodes.decode_config(path, data).items():
                with suppress(znodes.ZnodeError):  # Kafka ignores a password that it cannot decode.
                    configs |= decode_passwords(path, {key: value}, self._passwords)
        elif path.startswith(CLIENT_ENTITIES):
            contents.client_entities[path] = znodes.decode_config(path, data)
        else:
            store, _, kind = parent.rpartition("/")
            pattern = {paths.acl_store(each): each for each in paths.PatternType}[store]
            resource = acl_znodes.AclResource(acl_znodes.RESOURCE_TYPES[kind], name, pattern)
            contents.acls[resource] = acl_znodes.decode_acl_entries(path, data)
        return [*chain.from_iterable(other_records(contents, Random()))]

    def _topic_records(self, name: str) -> Records:
        topic = topic_from(name, self._read(paths.topic(name)), _MISSING, self._passwords, strict=True)
        numbers = [*topic.assignment.partitions] if topic.assignment else []
        states = [self._read(paths.topic_partition_state(name, each)) for each in numbers]
        add_partitions(name, topic, numbers, states, strict=False)
        return topic_records(name, topic)

    def _read(self, path: str) -> ReadResult:
        node = self._nodes.get(path)
        return _MISSING if node is None else DataResult(node.data, node.stat())
