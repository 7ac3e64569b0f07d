"""A metadata image of Kafka's znodes, which converts only those that have changed."""

import json
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain
from random import Random
from typing import Final

from pykraft.broker.dynamic_configs import change_problem
from pykraft.core.controller.quotas import quota_limits
from pykraft.core.controller.releases import Release
from pykraft.core.image.delta import MetadataDelta
from pykraft.core.image.errors import ReplayError
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.metadata_version import FEATURE_NAME, MetadataVersion
from pykraft.core.image.model import ResourceType
from pykraft.core.image.replay import apply_messages
from pykraft.core.migration.client_entities import IP, SCRAM_CODES, USER
from pykraft.core.migration.zk_contents import PasswordEncoder, ZkContents, decode_passwords
from pykraft.core.migration.zk_records import Records, config_records, other_records
from pykraft.zookeeper import acl_znodes, paths, znodes
from pykraft.zookeeper.errors import ZooKeeperError
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.fake.tree import Event, EventType

CLIENT_ENTITIES: Final = tuple(f"{each}/" for each in (paths.CONFIG_USERS, paths.CONFIG_CLIENTS, paths.CONFIG_IPS))
_ANNOUNCED: Final = (
    *CLIENT_ENTITIES,
    *(f"{each}/" for each in (paths.CONFIG_BROKERS, paths.ACLS_LITERAL, paths.ACLS_PREFIXED)),
)
"""The znodes that a broker applies only at its start and after a change notification."""
_DESCRIBED: Final = (*CLIENT_ENTITIES, f"{paths.CONFIG_TOPICS}/")
"""The znodes that a broker reads for each request that describes them."""
_ACL_CHANGES: Final = (paths.ACL_CHANGE_PREFIX_LITERAL, paths.ACL_CHANGE_PREFIX_EXTENDED)


def stored_config(path: str, data: bytes | None) -> dict[str, str]:
    """Decode an entity's config as a broker does, for which anything but a JSON object is empty.

    Raises ZnodeError for a value that is not a string.
    """
    try:
        return znodes.decode_config(path, data)
    except znodes.ZnodeError:
        match json.loads(znodes.first_json_value(data or b"") or "null", parse_int=float):
            case {"config": dict()}:
                raise
        return {}


def client_keys(path: str) -> Collection[str]:
    """Return the keys that the znode of a user, client or address may have."""
    keys = quota_limits(((IP if paths.parent(path) == paths.CONFIG_IPS else USER, None),), ()).keys()
    return keys | SCRAM_CODES.keys() if paths.parent(path) == paths.CONFIG_USERS else keys


class ZnodeImage:
    """Follows ZooKeeper until `close`. Each entity is converted alone, and a damaged one counts as missing.

    The image has the topic configs, quotas and credentials as they are now. With `on_announced`, it has the quotas,
    ACLs and broker configs instead, as change notifications have announced them. That function is called with the path
    of each announced entity, in the thread that has written the notification.
    Only one thread may call `entities`. It updates `damaged`, the paths of the damaged entities.
    """

    def __init__(
        self,
        zookeeper: FakeZooKeeper,
        release: Release,
        passwords: PasswordEncoder,
        on_announced: Callable[[str], None] | None = None,
    ) -> None:
        self._zookeeper, self._nodes, self._release, self.passwords = (
            zookeeper,
            zookeeper.tree.nodes,
            release,
            passwords,
        )
        self._prefixes = _DESCRIBED if on_announced is None else _ANNOUNCED
        self._notice = self._notice_changes if on_announced is None else partial(self._notice_announced, on_announced)
        self._image = MetadataImage()
        self._image.features[FEATURE_NAME] = MetadataVersion.IBP_3_6_IV2  # It has all that ZooKeeper can store.
        self._changed: dict[str, bytes | None] = {}
        self._undo: dict[str, MetadataDelta] = {}
        """By an entity's path, the delta whose reversal takes it out of the image."""
        self.damaged: set[str] = set()
        self.versions: dict[str, int] = {}
        """The version that each entity's znode had when it was last read."""
        with zookeeper.lock:
            for path in self._nodes:
                self.note(path)
            zookeeper.tree.on_commit.append(self._notice)

    def close(self) -> None:
        """Stop following ZooKeeper."""
        with self._zookeeper.lock:
            self._zookeeper.tree.on_commit.remove(self._notice)

    def entities(self) -> MetadataImage:
        """Return the image, brought up to date."""
        while self._changed:  # Most requests of clients find no change, and need not wait for the lock.
            with self._zookeeper.lock:
                path, data = self._changed.popitem()
                self._convert(path, partial(self._entity_records, path, data))
        return self._image

    def note(self, path: str) -> None:
        """Read an entity's znode again. The caller holds ZooKeeper's lock."""
        if not path.startswith(self._prefixes):
            return
        if (node := self._nodes.get(path)) is None:
            self._changed[path] = None
            self.versions.pop(path, None)
        else:
            self._changed[path], self.versions[path] = node.data, node.version

    def broker_config(self, path: str, stored: Mapping[str, str]) -> dict[str, str]:
        """Return a stored broker config without what Kafka ignores: invalid entries, and unreadable passwords."""
        config, per_broker = dict[str, str](), path != paths.broker_config(None)
        for key, value in stored.items():
            with suppress(znodes.ZnodeError):
                entry = decode_passwords(path, {key: value}, self.passwords)
                if change_problem(entry, {}, {}, self._release, (), per_broker=per_broker) is None:
                    config |= entry
        return config

    def _notice_changes(self, events: Sequence[Event]) -> None:
        for each in events:
            if each.type is not EventType.CHILDREN_CHANGED:
                self.note(each.path)

    def _notice_announced(self, on_announced: Callable[[str], None], events: Sequence[Event]) -> None:
        for kind, path, _ in events:
            if kind is EventType.CREATED and (entity := self._announced_by(path)) is not None:
                self.note(entity)
                on_announced(entity)

    def _announced_by(self, path: str) -> str | None:
        with suppress(KeyError, ValueError):  # Kafka logs a damaged notification, and goes on.
            if path.startswith(paths.CONFIG_CHANGE_PREFIX):
                return f"{paths.CONFIG}/{znodes.decode_config_change(path, self._nodes[path].data)}"
            if path.startswith(_ACL_CHANGES):
                return acl_znodes.decode_acl_change(path, self._nodes[path].data).path
        return None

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
            return config_records(ResourceType.TOPIC, name, stored_config(path, data))
        contents = ZkContents()
        if parent == paths.CONFIG_BROKERS:
            contents.broker_configs[path] = self.broker_config(path, stored_config(path, data))
        elif path.startswith(CLIENT_ENTITIES):
            keys, stored = client_keys(path), stored_config(path, data)
            contents.client_entities[path] = {key: value for key, value in stored.items() if key in keys}
        else:
            store, _, kind = parent.rpartition("/")
            pattern = {paths.acl_store(each): each for each in paths.PatternType}[store]
            resource = acl_znodes.AclResource(acl_znodes.RESOURCE_TYPES[kind], name, pattern)
            contents.acls[resource] = acl_znodes.decode_acl_entries(path, data)
        return [*chain.from_iterable(other_records(contents, Random()))]
