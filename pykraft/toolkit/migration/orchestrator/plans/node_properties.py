"""Rewrites a node's server.properties for each mode of a migration. Pure.

Every line that does not concern the migration stays, byte for byte, and so does every edit that the user makes during
the migration. Source: docs/ops.html (kraft_zk_migration), KafkaConfig.scala (3.9).
"""

from collections.abc import Collection, Mapping
from contextlib import suppress
from enum import IntEnum, StrEnum
from functools import lru_cache
from typing import Final

import msgspec

from pykraft.common.address import HostPort
from pykraft.common.java.text import trim
from pykraft.config.errors import ConfigError, UnknownValueError
from pykraft.config.kafka_config import BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS, PROTOCOL_MAP, VOTERS, KafkaConfig
from pykraft.config.listeners import DEFAULT_PROTOCOL_MAP, SecurityProtocol, parse_names, parse_protocol_map
from pykraft.config.properties import Properties, properties_text
from pykraft.core.controller.secrets import HIDDEN
from pykraft.errors import PykraftError
from pykraft.toolkit.migration.orchestrator.plans.added_settings import with_added, without_added
from pykraft.toolkit.migration.settings.logins import CONTROLLER_MECHANISM, KEY_STORE, TRUST_STORE, Connection
from pykraft.toolkit.migration.settings.setting_readers import (
    ACL_AUTHORIZER,
    AUTHORIZER,
    CONTROL_PLANE_LISTENER,
    IBP,
    ID_GENERATION,
    INTER_BROKER_LISTENER,
    MIGRATION_FLAG,
    RESERVED_BROKER_MAX_ID,
    STANDARD_AUTHORIZER,
    ZOOKEEPER_CONNECT,
    is_secret,
    is_zookeeper_key,
    needed_keys,
)

BEFORE_MIGRATION: Final = ".before-migration"
"""The suffix of the backup of a node's server.properties from before the migration."""

_QUORUM_KEYS: Final = (VOTERS, BOOTSTRAP_SERVERS, CONTROLLER_LISTENERS)
_ID_KEYS: Final = ("broker.id", "node.id")
_LISTENER_KEYS: Final = ("listeners", "advertised.listeners")
FILES_KEPT_MAX: Final = 4_096
"""The cache size for parsed and rewritten properties files, which each poll needs again for all nodes."""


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
        return mode_of(parse(self.text), self.kind)

    def text_for(self, mode: Mode, given: Mapping[str, str], zookeeper: str) -> str:
        """Return the node's server.properties for `mode`; see `in_mode` for the arguments. Raises SettingsError."""
        before = self.text if self.before is None else self.before
        return _cached_in_mode(mode, self.kind, self.text, before, tuple(given.items()), zookeeper)

    def original(self) -> str:
        """Return the file from before the migration, with the edits that the user has made since.

        This text becomes the next backup. So it keeps a broker's zookeeper.connect, which no rollback can do without.
        """
        if self.before is None:
            return self.text
        return _next_backup(self.kind, _split(self.text, self.before)[0], self.before)

    def without_secrets(self) -> NodeProperties:
        """Return a copy with only the settings that an orchestrator reads, and with secret values masked."""
        before = None if self.before is None else _published(self.before)
        return NodeProperties(self.kind, _published(self.text), before, self.is_due)


@lru_cache(maxsize=FILES_KEPT_MAX)
def parse(text: str) -> KafkaConfig:
    """Parse a node's server.properties without resolving config providers. Raises ConfigError."""
    return KafkaConfig.of_other_machine(Properties(text))


def mode_of(settings: KafkaConfig, kind: Kind | None = None) -> Mode:
    """Return the mode in which Kafka starts a node with these settings. Raises ConfigError.

    If the plan gives the `kind` CONTROLLER, process.roles may come from a config provider.
    """
    if _is_kraft_broker(settings):  # Such a node ignores the migration flag.
        return Mode.KRAFT
    if settings.boolean(MIGRATION_FLAG):
        return Mode.MIGRATION
    if kind is Kind.CONTROLLER and "process.roles" in settings.unknown:
        return Mode.KRAFT
    return Mode.KRAFT if settings.process_roles else Mode.ZOOKEEPER


def _is_kraft_broker(settings: KafkaConfig) -> bool:
    """Return whether a file shows that its node has only the role broker. A config provider can hide that."""
    return "process.roles" not in settings.unknown and settings.process_roles == {"broker"}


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


def for_brokers(controller: Mapping[str, str]) -> dict[str, str]:
    """Return the controller settings that brokers need to find the quorum. Raises UnknownValueError."""
    return {key: controller[key] for key in (*_QUORUM_KEYS, PROTOCOL_MAP) if key in controller}


def has_generated_id(broker: KafkaConfig) -> bool:
    """Whether a broker's id is generated through ZooKeeper, because its config sets no id or sets it to -1."""
    return all(key not in broker or broker.known.get(key) == "-1" for key in _ID_KEYS)


def differences(now: str, then: str) -> list[str]:
    """Return the settings that a change removes (`-`) and adds (`+`), one per line, with secrets masked."""
    old, new = parse(now).written, parse(then).written
    lines = []
    for key in sorted(old.keys() | new.keys()):
        if old.get(key) != new.get(key):
            lines += [
                f"{sign} {key}={_shown(key, held[key])}" for sign, held in (("-", old), ("+", new)) if key in held
            ]
    return lines


def _shown(key: str, value: str) -> str:
    return HIDDEN if is_secret(key, value) else value


def _published(text: str) -> str:
    needed = set(needed_keys(parse(text)))

    def masked(settings: Mapping[str, str]) -> dict[str, str]:
        return {key: _shown(key, value) for key, value in settings.items() if key in needed}

    own, added = without_added(text)
    return with_added(properties_text(masked(Properties(own))), masked(added))


def in_mode(mode: Mode, kind: Kind, now: str, before: str, given: Mapping[str, str], zookeeper: str) -> str:
    """Return a node's server.properties for a mode. Raises SettingsError.

    `now` is the current text and `before` the text in ZooKeeper mode. `given` has the settings that the node gets from
    others: for a broker the quorum, a login for it, and broker.id; for a controller the brokers' settings.
    """
    try:
        own, added = _split(now, before)
        earlier = _reverted(kind, own, before)
        if kind is Kind.BROKER and mode_of(parse(earlier)) > mode:
            raise SettingsError(
                "there is no backup of the broker's ZooKeeper-mode settings: save them under the same file name plus"
                f" {BEFORE_MIGRATION}"
            )
        if mode is Mode.ZOOKEEPER:
            return earlier
        written = given.written if isinstance(given, KafkaConfig) else given
        if kind is Kind.BROKER:
            return _broker(mode, Properties(earlier), KafkaConfig.of_other_machine(given), added)
        protocols = ",".join([written.get(PROTOCOL_MAP, ""), parse(now).known.get(PROTOCOL_MAP, "")])
        return _controller(mode, Properties(earlier), {**written, **added, PROTOCOL_MAP: protocols}, zookeeper)
    except ConfigError as error:
        raise SettingsError(str(error)) from error


@lru_cache(maxsize=FILES_KEPT_MAX)
def _cached_in_mode(
    mode: Mode, kind: Kind, now: str, before: str, given: tuple[tuple[str, str], ...], zookeeper: str
) -> str:
    return in_mode(mode, kind, now, before, dict(given), zookeeper)


@lru_cache(maxsize=FILES_KEPT_MAX)
def _split(now: str, before: str) -> tuple[str, Mapping[str, str]]:
    """Return (text without the block of settings that the migration added, those settings).

    The text stays whole if the original file, `before`, already had such a block.
    """
    return (now, {}) if without_added(before)[1] else without_added(now)


def _controller(mode: Mode, file: Properties, added: dict[str, str], zookeeper: str) -> str:
    protocols = parse_protocol_map(added.pop(PROTOCOL_MAP))
    listener = trim(file.get(INTER_BROKER_LISTENER, added.get(INTER_BROKER_LISTENER, ""))).upper()
    if listener in protocols:
        _add_protocols(file, {listener: protocols[listener]})
    if mode is Mode.MIGRATION:
        file[MIGRATION_FLAG] = "true"
        _fill_address(file, zookeeper)
    else:
        _leave_zookeeper(file)
        added = {key: value for key, value in added.items() if not is_zookeeper_key(key)}
    return with_added(str(file), added)


def _broker(mode: Mode, file: Properties, given: KafkaConfig, added: Mapping[str, str]) -> str:
    config = KafkaConfig.of_other_machine(file)
    names = given.controller_listener_names
    for key in _QUORUM_KEYS:
        if key in given:
            file[key] = ",".join(names if key == CONTROLLER_LISTENERS else given.names(key))
        else:
            file.pop(key, None)
    theirs = {**SecurityProtocol.__members__, **given.protocol_map}
    _add_protocols(file, {name: theirs.get(name, SecurityProtocol.PLAINTEXT) for name in names})
    if mode is Mode.MIGRATION:
        file[MIGRATION_FLAG] = "true"
        _fix_generated_id(file, config, given)
    else:
        _become_kraft_broker(file, config, given)
    return with_added(str(file), {**_controller_login(config, given), **added})


def _add_protocols(file: Properties, protocols: Mapping[str, SecurityProtocol]) -> None:
    """Append the missing `protocols` to listener.security.protocol.map.

    If the map comes from a config provider, all entries are appended after the placeholder.
    """
    config = KafkaConfig.of_other_machine(file)
    known = {} if PROTOCOL_MAP in config.unknown else config.protocol_map
    if added := [f"{name}:{protocol.name}" for name, protocol in protocols.items() if name not in known]:
        file[PROTOCOL_MAP] = ",".join([*_protocol_entries(file), *added])


def _protocol_entries(file: Properties) -> tuple[str, ...]:
    """Return the entries of listener.security.protocol.map as written, or the default entries if it is not set."""
    if PROTOCOL_MAP not in file:
        with suppress(ConfigError):
            protocols = KafkaConfig.of_other_machine(file).protocol_map
            return tuple(f"{name}:{protocol.name}" for name, protocol in protocols.items())
    return parse_names(file.get(PROTOCOL_MAP, DEFAULT_PROTOCOL_MAP))


def _controller_login(broker: KafkaConfig, given: KafkaConfig) -> dict[str, str]:
    """Return the TLS and SASL settings that a broker needs to connect to the controller listener.

    SASL settings in `given` take precedence. The rest are copied from the broker's inter-broker listener, unless the
    broker already sets them for the controller listener's name.
    """
    theirs = Connection.to_controllers(given)
    found = {theirs.prefix + name: value for name, value in theirs.settings().items() if not name.startswith("ssl.")}
    with suppress(UnknownValueError):  # The dry run then finds no login.
        own = Connection.to_brokers(broker)
        for name, value in own.settings().items():
            store = next((each for each in (KEY_STORE, TRUST_STORE) if name.startswith(each)), (name,))
            is_set = any(key.startswith(tuple(theirs.prefix + each for each in store)) for key in broker)
            applies = theirs.protocol.has_tls if name.startswith("ssl.") else theirs.mechanism == own.mechanism != ""
            if applies and not is_set and own.prefix + name in broker:
                found.setdefault(theirs.prefix + name, value)
    return {CONTROLLER_MECHANISM: theirs.mechanism, **found} if theirs.mechanism else found


def _given_id(given: KafkaConfig) -> str:
    if not given.is_set("broker.id"):
        raise SettingsError("broker.id is not set: set it to the id in the broker's meta.properties")
    return given["broker.id"]


def _fix_generated_id(file: Properties, broker: KafkaConfig, given: KafkaConfig) -> None:
    if not has_generated_id(broker):
        return
    file["broker.id"] = _given_id(given)
    if "node.id" in file:
        file["node.id"] = file["broker.id"]
    if given.integer("broker.id", 0) > broker.integer("reserved.broker.max.id", RESERVED_BROKER_MAX_ID):
        file[ID_GENERATION] = "false"


def _become_kraft_broker(file: Properties, broker: KafkaConfig, given: KafkaConfig) -> None:
    # A placeholder stays a placeholder.
    node_id = _given_id(given) if has_generated_id(broker) else trim(file[broker.first_key(*_ID_KEYS)])
    _leave_zookeeper(file)
    for key in ("broker.id", CONTROL_PLANE_LISTENER, IBP):
        file.pop(key, None)
    file["process.roles"] = "broker"
    file["node.id"] = node_id
    if broker.get(AUTHORIZER) == ACL_AUTHORIZER:
        file[AUTHORIZER] = STANDARD_AUTHORIZER
    # A control plane listener becomes an ordinary listener, unless the controllers' listener has its name.
    control_plane = broker.get(CONTROL_PLANE_LISTENER, "").upper()
    if control_plane in given.controller_listener_names:
        for key in _LISTENER_KEYS:
            if key in broker:
                file[key] = ",".join(entry for entry in broker.names(key) if _listener_name(entry) != control_plane)


def _fill_address(file: Properties, address: str) -> None:
    """Set zookeeper.connect to `address` if the setting is missing or empty, and `address` is not."""
    if trim(address) and not trim(file.get(ZOOKEEPER_CONNECT, "")):
        file[ZOOKEEPER_CONNECT] = address


def _leave_zookeeper(file: Properties) -> None:
    for key in list(filter(is_zookeeper_key, file)):
        del file[key]


def _listener_name(entry: str) -> str:
    """Return the name in an entry of listeners or of the protocol map."""
    return trim(entry.partition(":")[0]).upper()


# -- rollback ------------------------------------------------------------------------------------------------------


@lru_cache(maxsize=FILES_KEPT_MAX)
def _reverted(kind: Kind, now: str, before: str) -> str:
    """Undo the migration's changes in the properties text `now`, keeping the user's edits.

    The block of added settings must have been removed already.
    """
    if now == before:
        return before
    old, file = Properties(before), Properties(now)
    if kind is Kind.BROKER:
        _revert_broker(file, old)
    else:
        _revert_controller(file, old)
    # In migration mode the settings are in use, so the user has removed a missing one on purpose.
    if mode_of(parse(now), kind) is not Mode.MIGRATION:
        for key in filter(is_zookeeper_key, old):
            file.setdefault(key, old[key])
        _fill_address(file, old.get(ZOOKEEPER_CONNECT, ""))
    _restore(file, old, [MIGRATION_FLAG])
    return before if file == old and _has_same_other_lines(now, before) else str(file)


@lru_cache(maxsize=FILES_KEPT_MAX)
def _next_backup(kind: Kind, now: str, before: str) -> str:
    file = Properties(_reverted(kind, now, before))
    if kind is Kind.BROKER:
        _fill_address(file, Properties(before).get(ZOOKEEPER_CONNECT, ""))
    return str(file)


def _revert_controller(file: Properties, old: Properties) -> None:
    if ZOOKEEPER_CONNECT not in old:
        file.pop(ZOOKEEPER_CONNECT, None)
    own = {*parse_names(file.get(CONTROLLER_LISTENERS, "").upper())}
    if INTER_BROKER_LISTENER not in old:
        own.add(trim(file.get(INTER_BROKER_LISTENER, "")).upper())
    _revert_protocols(file, old, set(map(_listener_name, _protocol_entries(file))) - own)


def _revert_broker(file: Properties, old: Properties) -> None:
    names = parse_names(file.get(CONTROLLER_LISTENERS, "").upper())
    _revert_protocols(file, old, names)
    if trim(file.get("process.roles", "")) and not trim(old.get("process.roles", "")):
        for key in (CONTROL_PLANE_LISTENER, IBP):
            if key in old:
                file.setdefault(key, old[key])
        if trim(file.get(AUTHORIZER, "")) == STANDARD_AUTHORIZER:
            file[AUTHORIZER] = old[AUTHORIZER] if trim(old.get(AUTHORIZER, "")) == ACL_AUTHORIZER else ACL_AUTHORIZER
        for key in filter(file.__contains__, _LISTENER_KEYS):
            removed = [entry for entry in parse_names(old.get(key, "")) if _listener_name(entry) in names]
            if removed:
                _set_entries(file, old, key, [*parse_names(file[key]), *removed], parse_names(old[key]))
    generation = [ID_GENERATION] if has_generated_id(KafkaConfig.of_other_machine(old)) else []
    _restore(file, old, ["process.roles", *_ID_KEYS, *generation, *_QUORUM_KEYS])


def _revert_protocols(file: Properties, old: Properties, added: Collection[str]) -> None:
    """Remove the `added` listeners from the protocol map of `file`, unless the `old` file had them too."""
    if PROTOCOL_MAP in file:
        earlier = _protocol_entries(old)
        new = set(added) - set(map(_listener_name, earlier))
        kept = [entry for entry in _protocol_entries(file) if _listener_name(entry) not in new]
        _set_entries(file, old, PROTOCOL_MAP, kept, earlier)


def _set_entries(file: Properties, old: Properties, key: str, entries: list[str], earlier: Collection[str]) -> None:
    """Set a comma-separated setting. If its entries equal `earlier`, restore the original text from `old`."""
    if set(entries) == set(earlier):
        _restore(file, old, [key])
    elif entries != list(parse_names(file[key])):
        file[key] = ",".join(entries)


def _restore(file: Properties, old: Properties, keys: Collection[str]) -> None:
    for key in keys:
        if key in old:
            file[key] = old[key]
        else:
            file.pop(key, None)


def _has_same_other_lines(now: str, before: str) -> bool:
    """Return whether two properties texts are identical apart from the settings whose values differ."""
    files = Properties(now), Properties(before)
    for key in [key for key in {*files[0], *files[1]} if files[0].get(key) != files[1].get(key)]:
        for file in files:
            file.pop(key, None)
    return str(files[0]).rstrip("\r\n") == str(files[1]).rstrip("\r\n")
