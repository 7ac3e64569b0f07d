"""Rewrites a node's server.properties for each mode of a migration. Pure.

Every line that does not concern the migration stays, byte for byte. Source: docs/ops.html (kraft_zk_migration),
KafkaConfig.scala (3.9).
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum, StrEnum
from typing import Final

import msgspec

from pykraft.address import HostPort
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS, PROTOCOL_MAP, VOTERS, KafkaConfig
from pykraft.config.listeners import DEFAULT_PROTOCOL_MAP, SecurityProtocol
from pykraft.config.properties import Properties
from pykraft.config.providers import PROVIDERS, is_placeholder
from pykraft.config.values import trim
from pykraft.controller.secrets import HIDDEN, is_secret_config
from pykraft.errors import PykraftError
from pykraft.image.model import ResourceType
from pykraft.ops.preflight_properties import ACL_AUTHORIZER, IBP, MIGRATION_FLAG, STANDARD_AUTHORIZER

ZOOKEEPER_CONNECT: Final = "zookeeper.connect"
CHANGED: Final = frozenset({
    "process.roles", "node.id", "broker.id", "authorizer.class.name", "control.plane.listener.name", PROTOCOL_MAP,
    BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS, IBP, VOTERS,
})  # fmt: skip
"""The settings that differ between the modes, beside `zookeeper.*`."""
BEFORE_MIGRATION: Final = ".before-migration"
"""The suffix of the backup of a node's server.properties from before the migration."""


class Kind(StrEnum):
    BROKER = "broker"
    CONTROLLER = "controller"


class Mode(IntEnum):
    """The modes of a node in migration order. The values are stored. A controller in ZOOKEEPER mode is stopped."""

    ZOOKEEPER = 0
    MIGRATION = 1
    KRAFT = 2

    @property
    def label(self) -> str:
        """The name of the mode in messages."""
        return ("ZooKeeper", "migration", "KRaft")[self]


class SettingsError(PykraftError):
    """A server.properties lacks a setting that is needed to rewrite it for another mode."""


class NodeProperties(msgspec.Struct, frozen=True):
    """A node's server.properties. `text` is the current file, or the new file if a restart `is_due`. `before` is the
    file from before the migration, None until the node is first changed. Agents store these fields in ZooKeeper."""

    kind: Kind
    text: str
    before: str | None = None
    is_due: bool = False

    def mode(self, *, runs: bool) -> Mode:
        """Return the mode of the node. A stopped controller that the migration never started is in ZOOKEEPER mode."""
        if self.kind is Kind.CONTROLLER and self.before is None and not runs and not self.is_due:
            return Mode.ZOOKEEPER
        return mode_of(parse(self.text))

    def text_for(self, mode: Mode, controller: Mapping[str, str], zookeeper: str) -> str:
        """Return the file for another mode, as `in_mode` does. Raises SettingsError."""
        before = self.text if self.before is None else self.before
        return in_mode(mode, self.kind, self.text, before, controller, zookeeper)

    def without_secrets(self) -> NodeProperties:
        """Return a copy in which secret values are masked."""
        before = None if self.before is None else _without_secrets(self.before)
        return NodeProperties(self.kind, _without_secrets(self.text), before, self.is_due)


def parse(text: str) -> KafkaConfig:
    """Parse the file of a node, whose config providers cannot be asked. Raises ConfigError."""
    return KafkaConfig.of_other_machine(Properties(text))


def mode_of(settings: KafkaConfig) -> Mode:
    """The mode in which a node with these settings starts. Raises ConfigError."""
    if settings.boolean(MIGRATION_FLAG):
        return Mode.MIGRATION
    return Mode.KRAFT if settings.process_roles else Mode.ZOOKEEPER


def controller_addresses(controller: Mapping[str, str]) -> list[str]:
    """Return the HOST:PORT of each voter that a controller's settings name. Raises SettingsError."""
    config = KafkaConfig.of_other_machine(controller)
    try:
        addresses = [HostPort(voter.host, voter.port) for voter in config.voters] or config.bootstrap_servers
    except ConfigError as error:
        raise SettingsError(f"the first controller's properties must name the quorum: {error}") from error
    found = list(map(str, addresses))
    if not found:
        raise SettingsError(f"the first controller's properties name no quorum: set {VOTERS}=ID@HOST:PORT,…")
    return found


def in_mode(mode: Mode, kind: Kind, now: str, before: str, controller: Mapping[str, str], zookeeper: str) -> str:
    """Return a node's server.properties for a mode.

    `now` is the current text and `before` the text in ZooKeeper mode; unrelated edits since then are kept. `controller`
    has the settings of a controller, which tell brokers how to reach the quorum. Raises SettingsError.
    """
    try:
        return _in_mode(mode, kind, _reverted(now, before), KafkaConfig.of_other_machine(controller), zookeeper)
    except ConfigError as error:
        raise SettingsError(str(error)) from error


def _in_mode(mode: Mode, kind: Kind, earlier: str, controller: KafkaConfig, zookeeper: str) -> str:
    config = parse(earlier)
    if kind is Kind.BROKER and mode_of(config) > mode:
        raise SettingsError(
            "there is no backup of the broker's ZooKeeper-mode settings: save them under the same file name plus"
            f" {BEFORE_MIGRATION}"
        )
    if mode is Mode.ZOOKEEPER:
        return earlier
    file = Properties(earlier)
    if kind is Kind.CONTROLLER:
        if mode is Mode.MIGRATION:
            file[MIGRATION_FLAG] = "true"
            file.setdefault(ZOOKEEPER_CONNECT, zookeeper)
        else:
            _leave_zookeeper(file)
        return str(file)
    _name_controllers(file, config, controller)
    if mode is Mode.MIGRATION:
        file[MIGRATION_FLAG] = "true"
    else:
        _become_kraft_broker(file, config)
    return str(file)


def differences(now: str, then: str) -> list[str]:
    """Return the settings that a change removes (`-`) and adds (`+`), one per line, with secrets masked."""
    old, new = Properties(now), Properties(then)
    lines = []
    for key in sorted(old.keys() | new.keys()):
        if old.get(key) != new.get(key):
            lines += [
                f"{sign} {key}={_shown(key, held[key])}" for sign, held in (("-", old), ("+", new)) if key in held
            ]
    return lines


def _without_secrets(text: str) -> str:
    file = Properties(text)
    for key, value in list(file.items()):
        if _shown(key, value) != value:
            file[key] = HIDDEN
    return str(file)


def for_brokers(controller: Mapping[str, str]) -> dict[str, str]:
    """Return the controller settings that brokers need to reach the quorum. Raises UnknownValueError."""
    return {
        key: controller[key]
        for key in (VOTERS, BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS, PROTOCOL_MAP)
        if key in controller
    }


def _shown(key: str, value: str) -> str:
    is_secret = key != PROVIDERS and is_secret_config(ResourceType.BROKER, key)
    return HIDDEN if is_secret and not is_placeholder(value) else value


def _is_changed(key: str) -> bool:
    return key in CHANGED or key.startswith("zookeeper.")


def _reverted(now: str, before: str) -> str:
    """Return `now` with the settings that a migration changes reverted to their values in `before`."""
    old, file = Properties(before), Properties(now)
    for key in list(file):
        if _is_changed(key) and key not in old:
            del file[key]
    for key, value in old.items():
        if _is_changed(key) and file.get(key) != value:
            file[key] = value
    # Without unrelated edits, the original file is restored exactly.
    return before if file == old else str(file)


def _name_controllers(file: Properties, broker: KafkaConfig, controller: KafkaConfig) -> None:
    for key in (VOTERS, BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS):
        if key in controller:
            file[key] = controller[key]
    # If a provider supplies the map, the controller's listeners are appended to the placeholder.
    known = {} if PROTOCOL_MAP in broker.unknown else broker.protocol_map
    theirs = {**SecurityProtocol.__members__, **controller.protocol_map}
    added = [
        f"{name}:{theirs.get(name, SecurityProtocol.PLAINTEXT).name}"
        for name in controller.controller_listener_names
        if name not in known
    ]
    if added:
        protocols = trim(file.get(PROTOCOL_MAP, DEFAULT_PROTOCOL_MAP)).rstrip(", \t")
        file[PROTOCOL_MAP] = ",".join(filter(None, [protocols, *added]))


def _become_kraft_broker(file: Properties, broker: KafkaConfig) -> None:
    node_id = trim(file.get(broker.first_key("broker.id", "node.id"), ""))  # A placeholder stays a placeholder.
    if not node_id or node_id.startswith("-"):
        raise SettingsError("broker.id is not set: set it to the id in the broker's meta.properties")
    _leave_zookeeper(file)
    for key in ("broker.id", "control.plane.listener.name", IBP):
        file.pop(key, None)
    file["process.roles"] = "broker"
    file["node.id"] = node_id
    if broker.get("authorizer.class.name") == ACL_AUTHORIZER:
        file["authorizer.class.name"] = STANDARD_AUTHORIZER


def _leave_zookeeper(file: Properties) -> None:
    for key in [key for key in file if key.startswith("zookeeper.")]:
        del file[key]
