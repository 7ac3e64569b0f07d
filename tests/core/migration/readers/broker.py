"""A step-by-step model of how a ZooKeeper-mode broker reads its configs. It uses none of pykraft's code.

Each broker thread is a generator that yields its next action and the names that the action could apply to. The caller
sends back one of the names, because Kafka processes them in arbitrary hash table order. Sources: ZkConfigManager,
ConfigHandler, ZkNodeChangeNotificationListener, AclAuthorizer, LogManager (Kafka 3.9).
"""

import json
from collections import deque
from contextlib import suppress
from typing import NamedTuple
from urllib.parse import unquote_plus

from tests.with_kafka.oracle.unusual_metadata import MECHANISMS, escaped

CONFIG_CHANGES = "/config/changes"
ACL_STORES = {"/kafka-acl-changes": "/kafka-acl", "/kafka-acl-extended-changes": "/kafka-acl-extended/prefixed"}
"""Maps each ACL notification path to the path under which those ACLs are stored."""
ENTITY_TYPES = ("topics", "clients", "users", "brokers", "ips")


class Applied(NamedTuple):
    """The config values that a broker has applied for one entity, with flags for concurrent changes to its znode."""

    values: dict
    was_outdated: bool = False
    """Whether the znode changed after the broker read it and before the broker applied its values."""
    was_gone: bool = False
    """Whether the znode was deleted after the broker listed it and before the broker read it."""


class Broker:
    """A model of a ZooKeeper-mode broker that reads its configs and ACLs.

    `zookeeper` has `get` and `get_children`, which raise KeyError for a missing znode. `applied` is keyed by subjects
    such as ("credentials", "ann") and ("users", "ann", "clients", None), in which None is the default entity. `logs`
    has the topic id of each log on the disk.
    """

    def __init__(self, zookeeper, logs=()):
        self._zookeeper = zookeeper
        self.logs = dict(logs)
        self.applied = {}
        self.is_listening = self.is_serving = False
        self.requests = deque()
        """The queued LeaderAndIsr requests, each as a map from topic name to topic id."""
        self._followed = dict.fromkeys([CONFIG_CHANGES, *ACL_STORES], "")
        self._initializing = {}

    # -- the threads ---------------------------------------------------------------------------------------------

    def start(self):
        """Load the ACLs and configs and then start serving, like the main thread in KafkaServer.startup."""
        for name in self.logs:
            self.applied["topics", name] = Applied(self._config(f"topics/{name}") or {})
        yield from self._load_acls()
        yield from self.read_configs()
        self.is_serving = True

    def read_configs(self):
        """Read all configs as ZkConfigManager.startup does: all entities of a type are read before any is applied."""
        self.is_listening = True
        types = list(ENTITY_TYPES)
        while types:
            types.remove(kind := (yield "list", types))
            yield from self._read_and_apply(self._entities(kind))
            if kind == "users":
                yield "list", ["users"]
                parents, clients = [f"{user}/clients" for user in self._entities("users")], []
                while parents:
                    parents.remove(parent := (yield "list", parents))
                    clients += self._entities(parent)
                yield from self._read_and_apply(clients)

    def follow_notifications(self):
        """Process all config and ACL change notifications that are neither purged nor handled yet."""
        for parent, last in self._followed.items() if self.is_listening else ():
            for name in (name for name in self._children(parent) if name > last):
                content = self._zookeeper.get(f"{parent}/{name}")
                if parent == CONFIG_CHANGES:
                    entity = yield "read", [json.loads(content)["entity_path"]]
                    config = self._config(entity) or {}
                    yield "apply", [entity]
                    self._apply(entity, Applied(config))
                else:
                    self._read_acls((yield "read", [_announced_acls(ACL_STORES[parent], content)]))
                self._followed[parent] = name

    def handle_requests(self):
        """Process the queued StopReplica and LeaderAndIsr requests by deleting and creating logs."""
        while self.is_serving and self.requests:
            topics = self.requests[0]
            for name in [name for name, topic_id in self.logs.items() if topics.get(name) != topic_id]:
                del self.logs[name]
                self.applied.pop(("topics", name), None)
            for name in [name for name in topics if name not in self.logs]:
                yield from self.create_log(name, topics[name])
            self.requests.popleft()

    def create_log(self, name, topic_id):
        """Create a log with its config.

        Like Partition.createLog, reread the config if a notification arrived meanwhile.
        """
        entity = f"topics/{name}"
        self._initializing[name] = False
        yield "read", [entity]
        config = self._config(entity) or {}
        yield "apply", [entity]
        self.logs[name] = topic_id
        is_stale = self._initializing.pop(name)
        self.applied["topics", name] = Applied((self._config(entity) or {}) if is_stale else config)

    # -- single steps --------------------------------------------------------------------------------------------

    def _read_and_apply(self, entities):
        configs = {}
        while entities:
            entities.remove(entity := (yield "read", entities))
            configs[entity] = self._config(entity)
        entities = list(configs)
        while entities:
            entities.remove(entity := (yield "apply", entities))
            config = configs[entity]
            self._apply(entity, Applied(config or {}, config != self._config(entity), config is None))

    def _apply(self, entity, read):
        """Apply the config `read` from the znode /config/`entity`, replacing the entity's earlier values.

        A topic's config is ignored if the broker has no log for it. A user's quotas are ignored unless the user name in
        the path is escaped.
        """
        parts = entity.split("/")
        subject = tuple(None if part == "<default>" else unquote_plus(part) for part in parts)
        if parts[0] == "topics":
            if parts[1] in self._initializing:
                self._initializing[parts[1]] = True
            if parts[1] in self.logs:
                self.applied[subject] = read
        elif parts[0] == "users":
            credentials = {key: text for key, text in read.values.items() if key in MECHANISMS.values()}
            if subject[1] is None or parts[1] == escaped(subject[1]):
                quotas = {key: text for key, text in read.values.items() if key not in credentials}
                self.applied[subject] = read._replace(values=quotas)
            if len(parts) == 2 and subject[1] is not None:
                self.applied["credentials", subject[1]] = read._replace(values=credentials)
        else:
            self.applied[subject] = read

    def _load_acls(self):
        """Load all ACLs. Kafka's authorizer holds its lock meanwhile, so its notification listeners wait."""
        for store in ACL_STORES.values():
            for kind in self._children(store):
                yield "list", [f"{store}/{kind}"]
                for name in self._children(f"{store}/{kind}"):
                    self._read_acls((yield "read", [f"{store}/{kind}/{name}"]))

    def _read_acls(self, path):
        entries = json.loads(self._data(path) or b'{"acls": []}')["acls"]
        self.applied["acls", path] = Applied({entry["principal"]: entry["operation"] for entry in entries})

    def _entities(self, parent):
        return [f"{parent}/{name}" for name in self._children(f"/config/{parent}")]

    def _config(self, entity):
        """Return the config in a znode, or None if there is no such znode."""
        data = self._data(f"/config/{entity}")
        return data if data is None else json.loads(data or b'{"config": {}}')["config"]

    def _data(self, path):
        try:
            return self._zookeeper.get(path) or b""
        except KeyError:
            return None

    def _children(self, path):
        try:
            return sorted(self._zookeeper.get_children(path))
        except KeyError:
            return []


def _announced_acls(store, content):
    if content.startswith(b"{"):
        change = json.loads(content)
        kind, name = change["resourceType"], change["name"]
    else:
        kind, _, name = content.decode().partition(":")
    return f"{store}/{kind.title()}/{name}"


def steps(thread, choose):
    """Run a generator that models a broker thread, and yield (action, name) for each completed step.

    `choose(action, names)` picks the name that the action applies to.
    """
    with suppress(StopIteration):
        action, names = next(thread)
        while True:
            done = action, choose(action, names)
            action, names = thread.send(done[1])
            yield done
