"""Adapts a real cluster's server.properties files and znodes for a local trial migration (a rehearsal).

The copy has no address, directory, key store, login, config provider or plugin of the real cluster, and the replaced
settings are recorded. All its listeners are PLAINTEXT, so every connection is User:ANONYMOUS, which becomes a super
user. This module does no IO.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from enum import StrEnum
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS, PROTOCOL_MAP, VOTERS, KafkaConfig
from pykraft.config.properties import Properties, properties_text
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.image.metadata_version import MetadataVersion, UnknownMetadataVersionError, metadata_version_from_text
from pykraft.core.migration.zk_contents import is_password_config
from pykraft.lab.configs import CLEANER_BUFFER_BYTES
from pykraft.lab.ports import HOST
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.toolkit.migration.settings.logins import ANONYMOUS
from pykraft.toolkit.migration.settings.setting_readers import (
    ACL_AUTHORIZER,
    AUTHORIZER,
    CONTROL_PLANE_LISTENER,
    IBP,
    INTER_BROKER_LISTENER,
    SECRET,
    STANDARD_AUTHORIZER,
    SUPER_USERS,
    ZOOKEEPER_CONNECT,
    plugin_keys,
    without_listener,
)
from pykraft.zookeeper import paths, znodes
from pykraft.zookeeper.dump import TreeDump, ZnodeDump, subtrees

TOKEN_KEYS: Final = ("delegation.token.secret.key", "delegation.token.master.key")
OWN_SECRET: Final = "secret-of-the-rehearsal"
_CLEANER_BUFFER: Final = "log.cleaner.dedupe.buffer.size"


class Reason(StrEnum):
    """Why a setting is replaced. The values are keys of the --json output."""

    ADDRESSES = "addresses"
    DIRECTORIES = "directories"
    KEYS = "keys"
    JARS = "jars"
    UNKNOWN = "unknown"
    MEMORY = "memory"


EXPLANATIONS: Final = {
    Reason.ADDRESSES: "addresses",
    Reason.DIRECTORIES: "directories",
    Reason.KEYS: f"keys and logins (all listeners are PLAINTEXT, and {ANONYMOUS} is a super user)",
    Reason.JARS: "plugins, which need your jars",
    Reason.UNKNOWN: "values that only your nodes know",
    Reason.MEMORY: "buffers too large for small JVMs",
}

_REMOVED: Final = {
    Reason.ADDRESSES: (
        f"listeners advertised.* port host.name {PROTOCOL_MAP} {VOTERS} {BOOTSTRAP_SERVERS} {ZOOKEEPER_CONNECT}"
        " authorizer.zookeeper.* max.connections.per.ip*"
    ),
    Reason.DIRECTORIES: "log.dir log.dirs metadata.log.dir",
    Reason.KEYS: "ssl.* sasl.* security.* zookeeper.ssl.* zookeeper.set.acl zookeeper.clientCnxnSocket",
    Reason.UNKNOWN: "config.providers*",
    Reason.JARS: (
        "*.policy.class.name principal.builder.class client.quota.callback.class replica.selector.class"
        " metric.reporters kafka.metrics.* remote.log.* rsm.config.* rlmm.config.* remote.storage.enable"
    ),
    Reason.MEMORY: _CLEANER_BUFFER,
}
"""Glob patterns of the settings that are omitted from the local copy of a cluster, keyed by the reason."""
_NOT_COPIED: Final = (f"{paths.CONTROLLER}/", f"{paths.BROKER_IDS}/")


def _reason(key: str) -> Reason | None:
    plain = without_listener(key)
    return next((why for why, text in _REMOVED.items() if any(fnmatchcase(plain, each) for each in text.split())), None)


def is_replaced(key: str) -> bool:
    """Return whether a setting is always removed or replaced in the local copy of a cluster."""
    return _reason(key) is not None


def default_files(brokers: Iterable[int], controllers: Iterable[int], facts: SurveyedCluster) -> dict[int, str]:
    """Generate a server.properties text for each node id, for use when the real files are unavailable.

    The texts rely on Kafka's defaults, and add the settings that the cluster's ACLs, tokens and secrets need.
    """
    common = {TOKEN_KEYS[0]: OWN_SECRET} if facts.tokens else {}
    common |= {SECRET: HIDDEN} if facts.secrets else {}
    broker = common | ({AUTHORIZER: ACL_AUTHORIZER} if facts.has_acls else {})
    controller = common | {"process.roles": "controller", CONTROLLER_LISTENERS: "CONTROLLER"}
    controller |= {AUTHORIZER: STANDARD_AUTHORIZER} if facts.has_acls else {}
    return {
        id_: properties_text({"broker.id": str(id_), "broker.id.generation.enable": "false", **broker})
        for id_ in brokers
    } | {id_: properties_text({"node.id": str(id_), **controller}) for id_ in controllers}


def protocol_version(brokers: Iterable[KafkaConfig]) -> MetadataVersion | None:
    """Return the brokers' inter.broker.protocol.version, or None if no file has a known one."""
    for config in brokers:
        with suppress(UnknownMetadataVersionError):
            return metadata_version_from_text(config.get(IBP, ""))
    return None


class LocalCopy:
    """Builds the server.properties files and znodes for a local copy of a real cluster. Methods raise ConfigError.

    `texts` has the real nodes' server.properties from before the migration, by node id.
    """

    def __init__(self, texts: Mapping[int, str], controllers: Iterable[int], *, are_real: bool = False) -> None:
        """Parse the nodes' server.properties `texts`.

        Set `are_real` if they come from a real cluster rather than from `default_files`. Only then does `file` record
        the settings that it replaces.
        """
        self._replaced: defaultdict[Reason, set[str]] = defaultdict(set)
        self._are_real = are_real
        self.controllers = list(controllers)
        self.brokers = [node_id for node_id in texts if node_id not in self.controllers]
        self._texts = texts
        self._configs = {node_id: KafkaConfig.of_other_machine(Properties(text)) for node_id, text in texts.items()}
        # If one node's value is unknown, all nodes get the same stand-in.
        self._unknown = {
            key
            for config in self._configs.values()
            for key in config
            if key in config.unknown or config.known[key] == HIDDEN
        }

    @property
    def replaced(self) -> dict[Reason, list[str]]:
        """The settings that `file` and `znodes` have changed or removed so far."""
        return {reason: sorted(self._replaced[reason]) for reason in Reason if reason in self._replaced}

    def add_broker(self, node_id: int) -> None:
        """Add a broker with the settings of the first one, apart from its rack."""
        file = Properties(self._texts[self.brokers[0]])
        file["broker.id"] = str(node_id)
        file.pop("broker.rack", None)
        self._texts = {**self._texts, node_id: str(file)}
        self._configs[node_id] = KafkaConfig.of_other_machine(file)
        self.brokers.append(node_id)

    def file(self, node_id: int, zookeeper: str, data: Path, port_of: Callable[[int, str], int]) -> str:
        """Return the text of a node's local server.properties.

        The log directories are `data`, `data-2` and so on. `port_of(node_id, listener_name)` returns a listener's port.
        """
        real, file = self._configs[node_id], Properties(self._texts[node_id])
        kind = Kind.CONTROLLER if node_id in self.controllers else Kind.BROKER
        for key in real:
            if _reason(key) is not None or key in self._unknown:
                del file[key]
        file.update(self._stand_ins(real, node_id, kind))
        file.update(self._addresses(real, node_id, kind, port_of))
        if kind is Kind.BROKER or ZOOKEEPER_CONNECT in real:
            file[ZOOKEEPER_CONNECT] = zookeeper
        file.update(_directories(real, data))
        if kind is Kind.BROKER:
            file[_CLEANER_BUFFER] = str(CLEANER_BUFFER_BYTES)
        if self._are_real:
            for key in real:
                if file.get(key, "").strip() != real.written[key].strip():
                    other = Reason.JARS if key == AUTHORIZER else Reason.KEYS
                    self._replaced[_reason(key) or (Reason.UNKNOWN if key in self._unknown else other)].add(key)
        return str(file)

    def _stand_ins(self, real: KafkaConfig, node_id: int, kind: Kind) -> dict[str, str]:
        """Return replacements for the settings of a real node that its local copy cannot use.

        They supply the node id and secrets where the real values are unknown, substitute Kafka's own authorizer for a
        custom one, and add User:ANONYMOUS to super.users.
        """
        unknown = self._unknown.intersection(real)
        settings = {key: str(node_id) for key in unknown & {"broker.id", "node.id"}}
        settings |= dict.fromkeys(unknown & {SECRET, *TOKEN_KEYS}, OWN_SECRET)
        if AUTHORIZER in unknown or AUTHORIZER in plugin_keys(real):
            settings[AUTHORIZER] = ACL_AUTHORIZER if kind is Kind.BROKER else STANDARD_AUTHORIZER
        if real.is_set(AUTHORIZER) or SUPER_USERS in real:
            users = [] if SUPER_USERS in unknown else [each.strip() for each in real.get(SUPER_USERS, "").split(";")]
            if ANONYMOUS not in users:
                settings[SUPER_USERS] = ";".join(filter(None, [*users, ANONYMOUS]))
        return settings

    def _addresses(
        self, real: KafkaConfig, node_id: int, kind: Kind, port_of: Callable[[int, str], int]
    ) -> dict[str, str]:
        """Return the settings for local PLAINTEXT listeners with the real listeners' names, and for a static quorum."""
        known = KafkaConfig.of({key: value for key, value in real.known.items() if value != HIDDEN})
        inter_broker, quorum = known.inter_broker_listener_name, self.controller_listener
        if kind is Kind.BROKER:
            control_plane = known.get(CONTROL_PLANE_LISTENER, "").upper()
            names = [*(known.listeners or filter(None, [inter_broker, control_plane]))]
        else:
            names = [*(known.listeners or [quorum])]
        listeners = ",".join(f"{name}://{HOST}:{port_of(node_id, name)}" for name in names)
        mapped = dict.fromkeys([*names, inter_broker, *known.controller_listener_names, *known.protocol_map])
        settings = {"listeners": listeners, PROTOCOL_MAP: ",".join(f"{name}:PLAINTEXT" for name in mapped)}
        if known.is_set("security.inter.broker.protocol"):
            settings[INTER_BROKER_LISTENER] = inter_broker
        if kind is Kind.CONTROLLER or VOTERS in real or BOOTSTRAP_SERVERS in real:
            settings[VOTERS] = ",".join(f"{each}@{HOST}:{port_of(each, quorum)}" for each in self.controllers)
            if CONTROLLER_LISTENERS in self._unknown:
                settings[CONTROLLER_LISTENERS] = quorum
        return settings

    @property
    def controller_listener(self) -> str:
        """The name of the listener on which the quorum is reached."""
        config = self._configs[min(self.controllers)]
        names = () if CONTROLLER_LISTENERS in self._unknown else config.controller_listener_names
        return names[0] if names else "CONTROLLER"

    def znodes(self, tree: TreeDump) -> TreeDump:
        """Return Kafka's znodes from `tree` for the local copy, without the broker and controller registrations.

        Versions are reset to 0, so that each znode can be loaded with one request. Dynamic configs are filtered like
        server.properties, except that secrets are kept if they can be decoded.
        """
        copied = {}
        for path, node in subtrees(tree, paths.METADATA_ROOTS).items():
            if not f"{path}/".startswith(_NOT_COPIED) or path == paths.BROKER_IDS:
                has_settings = paths.parent(path) in (paths.CONFIG_BROKERS, paths.CONFIG_TOPICS)
                copied[path] = ZnodeDump(self._config(path, node.data) if has_settings else node.data, 0, False)
        parents = {each for path in (*paths.METADATA_ROOTS, paths.CONFIG_CHANGES) for each in paths.ancestors(path)}
        return dict.fromkeys([*parents, paths.BROKER_IDS], ZnodeDump(None, 0, False)) | copied

    def _config(self, path: str, data: bytes | None) -> bytes | None:
        with suppress(znodes.ZnodeError):  # The preflight names that znode.
            config, secret = znodes.decode_config(path, data), Reason.UNKNOWN if SECRET in self._unknown else None
            reasons = {key: why for key in config if (why := secret if is_password_config(key) else _reason(key))}
            for key, why in reasons.items():
                self._replaced[why].add(f"{key} in {paths.parent(path)}")
            if reasons:
                return znodes.encode_config({key: value for key, value in config.items() if key not in reasons})
        return data


def log_directories(data: Path, count: int) -> str:
    """Return a log.dirs value with `count` directories: `data`, `data-2`, `data-3` and so on."""
    return ",".join([str(data), *(f"{data}-{number}" for number in range(2, count + 1))])


def _directories(real: KafkaConfig, data: Path) -> dict[str, str]:
    count = 1
    with suppress(ConfigError):
        count = max(1, len(real.log_directories))
    found = {"log.dirs": log_directories(data, count)}
    return found | ({"metadata.log.dir": f"{data}-metadata"} if "metadata.log.dir" in real else {})
