"""Rewrites a node's server.properties for each mode of a migration. Pure.

Comments, order and settings that do not concern the migration stay. Source: docs/ops.html (kraft_zk_migration),
KafkaConfig.scala (3.9).
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum, StrEnum
from typing import Final

import msgspec
from javaproperties import PropertiesFile

from pykraft.errors import PykraftError
from pykraft.ops.preflight_properties import (
    ACL_AUTHORIZER,
    BOOTSTRAP_SERVERS,
    CONTROLLER_LISTENERS,
    IBP,
    MIGRATION_FLAG,
    STANDARD_AUTHORIZER,
    VOTERS,
    protocol_map,
)

ZOOKEEPER_CONNECT: Final = "zookeeper.connect"
PROTOCOL_MAP: Final = "listener.security.protocol.map"
DEFAULT_PROTOCOL_MAP: Final = "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL"
CHANGED: Final = frozenset({
    "process.roles", "node.id", "broker.id", "authorizer.class.name", "control.plane.listener.name", PROTOCOL_MAP,
    BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS, IBP, VOTERS,
})  # fmt: skip
"""The settings that differ between the modes, beside `zookeeper.*`."""
HIDDEN: Final = "[hidden]"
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


def parse(text: str) -> dict[str, str]:
    """Parse the text of a properties file. Raises ValueError for an invalid Unicode escape."""
    return dict(PropertiesFile.loads(text).items())


def mode_of(settings: Mapping[str, str]) -> Mode:
    """The mode in which a node with these settings starts."""
    if settings.get(MIGRATION_FLAG, "").strip().lower() == "true":
        return Mode.MIGRATION
    return Mode.KRAFT if settings.get("process.roles", "").strip() else Mode.ZOOKEEPER


def controller_addresses(controller: Mapping[str, str]) -> list[str]:
    """Return the HOST:PORT of each voter that a controller's settings name. Raises SettingsError."""
    named = controller.get(VOTERS) or controller.get(BOOTSTRAP_SERVERS) or ""
    found = [entry.rpartition("@")[2].strip() for entry in named.split(",") if entry.strip()]
    if not found:
        raise SettingsError(f"the first controller's properties name no quorum: set {VOTERS}=ID@HOST:PORT,…")
    return found


def in_mode(mode: Mode, kind: Kind, now: str, before: str, controller: Mapping[str, str], zookeeper: str) -> str:
    """Return a node's server.properties for a mode.

    `now` is the current text and `before` the text in ZooKeeper mode; unrelated edits since then are kept. `controller`
    has the settings of a controller, which tell brokers how to reach the quorum. Raises SettingsError.
    """
    earlier = _reverted(now, before)
    if kind is Kind.BROKER and mode_of(parse(earlier)) > mode:
        raise SettingsError(
            "there is no backup of the broker's ZooKeeper-mode settings: save them under the same file name plus"
            f" {BEFORE_MIGRATION}"
        )
    if mode is Mode.ZOOKEEPER:
        return earlier
    file = PropertiesFile.loads(earlier)
    if kind is Kind.CONTROLLER:
        if mode is Mode.MIGRATION:
            file[MIGRATION_FLAG] = "true"
            file.setdefault(ZOOKEEPER_CONNECT, zookeeper)
        else:
            _leave_zookeeper(file)
        return str(file.dumps())
    _name_controllers(file, controller)
    if mode is Mode.MIGRATION:
        file[MIGRATION_FLAG] = "true"
    else:
        _become_kraft_broker(file)
    return str(file.dumps())


def differences(now: str, then: str) -> list[str]:
    """Return the settings that a change removes (`-`) and adds (`+`), one per line, with secrets masked."""
    old, new = parse(now), parse(then)
    lines = []
    for key in sorted(old.keys() | new.keys()):
        if old.get(key) != new.get(key):
            lines += [
                f"{sign} {key}={_shown(key, held[key])}" for sign, held in (("-", old), ("+", new)) if key in held
            ]
    return lines


def _without_secrets(text: str) -> str:
    file = PropertiesFile.loads(text)
    for key, value in list(file.items()):
        if _shown(key, value) != value:
            file[key] = HIDDEN
    return str(file.dumps())


def for_brokers(controller: Mapping[str, str]) -> dict[str, str]:
    """Return the controller settings that brokers need to reach the quorum."""
    return {
        key: controller[key]
        for key in (VOTERS, BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS, PROTOCOL_MAP)
        if key in controller
    }


def _shown(key: str, value: str) -> str:
    return HIDDEN if any(word in key for word in ("password", "secret", "jaas", "keystore.key")) else value


def _is_changed(key: str) -> bool:
    return key in CHANGED or key.startswith("zookeeper.")


def _reverted(now: str, before: str) -> str:
    """Return `now` with the settings that a migration changes reverted to their values in `before`."""
    old, file = parse(before), PropertiesFile.loads(now)
    for key in list(file):
        if _is_changed(key) and key not in old:
            del file[key]
    for key, value in old.items():
        if _is_changed(key) and file.get(key) != value:
            file[key] = value
    # Without unrelated edits, the original file is restored exactly.
    return before if dict(file.items()) == old else str(file.dumps())


def _name_controllers(file: PropertiesFile, controller: Mapping[str, str]) -> None:
    for key in (VOTERS, BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS):
        if key in controller:
            file[key] = controller[key]
    protocols = file.get(PROTOCOL_MAP, DEFAULT_PROTOCOL_MAP)
    known = protocol_map({PROTOCOL_MAP: protocols})
    theirs = protocol_map({PROTOCOL_MAP: DEFAULT_PROTOCOL_MAP}) | protocol_map(controller)
    listeners = [name.strip() for name in controller.get(CONTROLLER_LISTENERS, "").split(",")]
    added = [f"{name}:{theirs.get(name, 'PLAINTEXT')}" for name in listeners if name and name not in known]
    file[PROTOCOL_MAP] = ",".join([protocols, *added])


def _become_kraft_broker(file: PropertiesFile) -> None:
    node_id = file.get("broker.id") or file.get("node.id")
    if node_id is None:
        raise SettingsError("broker.id is not set: set it to the id in the broker's meta.properties")
    _leave_zookeeper(file)
    for key in ("broker.id", "control.plane.listener.name", IBP):
        file.pop(key, None)
    file["process.roles"] = "broker"
    file["node.id"] = node_id
    if file.get("authorizer.class.name") == ACL_AUTHORIZER:
        file["authorizer.class.name"] = STANDARD_AUTHORIZER


def _leave_zookeeper(file: PropertiesFile) -> None:
    for key in [key for key in file if key.startswith("zookeeper.")]:
        del file[key]
