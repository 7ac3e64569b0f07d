"""Derives the settings that a KRaft controller takes over from the brokers, and checks that it has them. Pure."""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Final

from pykraft.common.java.text import trim
from pykraft.common.wording import some
from pykraft.config.errors import ConfigError
from pykraft.config.kafka_config import PROTOCOL_MAP, KafkaConfig
from pykraft.config.providers import PROVIDERS, placeholders
from pykraft.config.values import split_list
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS, SYNONYMS
from pykraft.core.controller.secrets import HIDDEN
from pykraft.core.migration import protection
from pykraft.toolkit.migration.codes import Code
from pykraft.toolkit.migration.findings import Finding, blocker, warning
from pykraft.toolkit.migration.settings.effective_config import ZOOKEEPER_SESSION_TIMEOUT
from pykraft.toolkit.migration.settings.logins import (
    ENABLED_MECHANISMS,
    INTER_BROKER_MECHANISM,
    JAAS,
    KEY_STORE,
    TRUST_STORE,
    Connection,
)
from pykraft.toolkit.migration.settings.setting_readers import (
    ACL_AUTHORIZER,
    ALLOW_EVERYONE,
    AUTHORIZER,
    CONNECTING,
    INTER_BROKER,
    INTER_BROKER_LISTENER,
    SECRET,
    STANDARD_AUTHORIZER,
    SUPER_USERS,
    Carry,
    group_of,
    is_plugin_setting,
    is_secret,
    meaning,
    plugin_keys,
    without_listener,
)

BROKER_SESSION_TIMEOUT: Final = "broker.session.timeout.ms"
"""The key of KRaft's counterpart to zookeeper.session.timeout.ms, after which a silent broker loses its leaderships."""
HEARTBEAT_INTERVAL: Final = "broker.heartbeat.interval.ms"
HEARTBEATS_PER_SESSION_MIN: Final = 3
PROTECTION_CODES: Final = {protection.AUTHORIZER.key: Code.AUTHORIZER, protection.SET_ACL.key: Code.ZOOKEEPER_ACL}
"""The code of the finding about each protecting setting that a controller lacks, by its key."""

_TOKEN_KEYS: Final = ("delegation.token.secret.key", "delegation.token.master.key")
_SYNONYMS: Final[Mapping[str, tuple[str, ...]]] = {
    **SYNONYMS,
    _TOKEN_KEYS[0]: _TOKEN_KEYS,
    INTER_BROKER_LISTENER: (INTER_BROKER_LISTENER, "security.inter.broker.protocol"),
}
_STORES: Final = (KEY_STORE, TRUST_STORE, ("zookeeper.ssl.keystore.",), ("zookeeper.ssl.truststore.",))
_CHECKED_ELSEWHERE: Final = (INTER_BROKER_LISTENER, PROTOCOL_MAP)


def for_controller(broker: KafkaConfig) -> dict[str, str]:
    """Derive from a broker's config the settings that a KRaft controller needs to take over the controller role.

    Config provider placeholders stay unresolved. The protocol map has only the inter-broker listener. TLS and SASL
    settings get the prefix of that listener, so that they do not change the controller's own listener.
    """
    settings = _decisions(broker)
    with suppress(ConfigError):  # The checks of the broker's file report it.
        settings |= _inter_broker(Connection.to_brokers(broker))
    with suppress(ConfigError):
        if ZOOKEEPER_SESSION_TIMEOUT in broker:
            heartbeat_ms = broker.integer(HEARTBEAT_INTERVAL, int(BROKER_CONFIGS[HEARTBEAT_INTERVAL].default or 0))
            timeout_ms = max(broker.integer(ZOOKEEPER_SESSION_TIMEOUT, 0), HEARTBEATS_PER_SESSION_MIN * heartbeat_ms)
            settings[BROKER_SESSION_TIMEOUT] = str(timeout_ms)
    if set(plugin_keys(broker)) & {*settings, *map(without_listener, settings)}:
        settings |= plugin_settings(broker)
    return settings | providers_for(settings, broker)


def plugin_settings(broker: KafkaConfig) -> dict[str, str]:
    """Return the settings of a broker that only a plugin can read."""
    return {key: trim(value) for key, value in broker.written.items() if is_plugin_setting(key)}


def providers_for(settings: Mapping[str, str], source: KafkaConfig) -> dict[str, str]:
    """Return the config.providers settings of `source` if any value in `settings` refers to a provider, else {}."""
    if not any(any(placeholders(value)) for value in settings.values()):
        return {}
    return {key: value for key, value in source.written.items() if key.startswith(PROVIDERS)}


def _decisions(broker: KafkaConfig) -> dict[str, str]:
    found = {}
    for key in broker:
        group = group_of(key)
        if group is not None and group.carry is not Carry.NOTHING and group not in (CONNECTING, INTER_BROKER):
            found[key] = trim(broker.written[key])
    if _TOKEN_KEYS[1] in found:
        found.setdefault(_TOKEN_KEYS[0], found.pop(_TOKEN_KEYS[1]))
    if found.get(AUTHORIZER) == ACL_AUTHORIZER:
        found[AUTHORIZER] = STANDARD_AUTHORIZER
    unread = () if found.get(AUTHORIZER) else (AUTHORIZER, SUPER_USERS, ALLOW_EVERYONE)
    return {key: value for key, value in found.items() if key not in unread}


def _inter_broker(connection: Connection) -> dict[str, str]:
    _, listener, protocol, mechanism = connection
    if listener == protocol.name == "PLAINTEXT":
        return {}
    found = {INTER_BROKER_LISTENER: listener, PROTOCOL_MAP: f"{listener}:{protocol.name}"}
    if protocol.has_sasl:
        found |= {INTER_BROKER_MECHANISM: mechanism, connection.prefix + ENABLED_MECHANISMS: mechanism}
    return found | {connection.prefix + name: value for name, value in connection.settings().items()}


class BrokerSettings:
    """Merges the settings that controllers must take over from the brokers, whose configs are keyed by file name."""

    def __init__(self, brokers: Mapping[str, KafkaConfig]) -> None:
        self._of_broker = {name: for_controller(config) for name, config in brokers.items()}
        self.first: dict[str, str] = {}
        """The union of the brokers' settings. If brokers disagree, the first broker's value wins."""
        for settings in self._of_broker.values():
            self.first |= {key: value for key, value in settings.items() if key not in self.first}
        self.differing = [
            key
            for key in self.first
            if len({meaning(key, settings.get(key)) for settings in self._of_broker.values()}) > 1
        ]
        """The keys on which the brokers do not agree."""

    def missing_in(self, controller: KafkaConfig) -> dict[str, str]:
        """Return the settings that can be carried over to a controller: it lacks them, and the brokers agree.

        The protocol map is included whenever the brokers agree on it, to be merged with the controller's.
        """

        def is_missing(key: str, value: str) -> bool:
            if key.endswith(ENABLED_MECHANISMS) and key not in controller:
                return value not in split_list(controller.written.get(ENABLED_MECHANISMS, ""))
            return key == PROTOCOL_MAP or not _has(controller, key)

        # A part of a store would count as the controller's own store.
        unusable = {key for key, value in self.first.items() if key in self.differing or value == HIDDEN}
        stores = set(map(_store_of, unusable)) - {None}
        return {
            key: value
            for key, value in self.first.items()
            if key not in unusable and _store_of(key) not in stores and is_missing(key, value)
        }

    def check(self, controllers: Mapping[str, KafkaConfig]) -> Iterator[Finding]:
        """Yield a finding for each setting with which these controllers would not behave as the brokers did."""
        if not self._of_broker:
            return
        by_controller = {name: _decisions(config) for name, config in controllers.items()}
        extra = [key for settings in by_controller.values() for key in settings if carry_of(key) is Carry.EQUAL]
        for key in dict.fromkeys([*self.first, *extra]):
            lacking = [name for name, config in controllers.items() if not _has(config, key)]
            if key in _CHECKED_ELSEWHERE or (key == SECRET and (key in self.differing or not lacking)):
                continue
            if key in self.differing:
                yield from self._disagreement(key, lacking, has_controllers=bool(controllers))
                continue
            wanted = self.first.get(key)
            if lacking and meaning(key, wanted) != meaning(key, None):
                yield _missing(key, wanted or "", lacking)
            values = {
                name: by_controller[name].get(key, config.written.get(key))
                for name, config in controllers.items()
                if name not in lacking and (key in by_controller[name] or key in config)
            }
            if carry_of(key) is not Carry.ANY or key == PROVIDERS or is_plugin_setting(key):
                yield from _other_values(key, wanted, values)

    def _disagreement(self, key: str, lacking: list[str], *, has_controllers: bool) -> Iterator[Finding]:
        names: dict[object, list[str]] = {}
        for name, settings in self._of_broker.items():
            names.setdefault(meaning(key, settings.get(key)), []).append(name)
        values = (f"{_shown(key, self._of_broker[each[0]].get(key))} in {some(each)}" for each in names.values())
        problem = f"differs among the brokers ({'; '.join(values)})"
        carry = carry_of(key)
        if lacking:
            report = warning if carry is Carry.ADVISED else blocker
            yield report(Code.BROKERS_DIFFER, key, problem, f"set the controllers' value in {some(lacking)}")
        elif carry is Carry.EQUAL:
            remedy = "in KRaft mode, the value in the controllers' files decides"
            yield warning(Code.BROKERS_DIFFER, key, problem, remedy if has_controllers else f"choose one: {remedy}")


def carry_of(key: str) -> Carry:
    """Return how strictly a controller has to match the brokers' value of this setting."""
    if key == BROKER_SESSION_TIMEOUT:
        return Carry.ADVISED
    group = group_of(key)
    return Carry.ANY if group is None else group.carry


def _store_of(key: str) -> tuple[str, ...] | None:
    return next((store for store in _STORES if without_listener(key).startswith(store)), None)


def _has(controller: KafkaConfig, key: str) -> bool:
    """Return whether a controller's config sets `key` or an equivalent, such as a synonym or its own key store."""
    plain = without_listener(key)
    prefix = key.removesuffix(plain)
    if store := _store_of(key):
        return any(own.removeprefix(prefix).startswith(store) for own in controller)
    inherits = bool(prefix) and plain != JAAS and plain in controller
    return inherits or any(synonym in controller for synonym in _SYNONYMS.get(key, (key,)))


def _shown(key: str, value: str | None) -> str:
    return "not set" if value is None else HIDDEN if is_secret(key, value) else value


def _missing(key: str, value: str, files: list[str]) -> Finding:
    report = warning if carry_of(key) is Carry.ADVISED else blocker
    remedy = "copy it from a broker's file, and restart a controller that already runs"
    if key == BROKER_SESSION_TIMEOUT:
        remedy = "set it to the session timeout that ZooKeeper grants the brokers: at most its maxSessionTimeout"
    if value == HIDDEN:
        remedy = "copy it from a broker's file: agents do not pass on values that may be secret"
    return report(
        Code.CONTROLLER_SETTING, key, f"is {_shown(key, value)} on the brokers, and not set in {some(files)}", remedy
    )


def _other_values(key: str, wanted: str | None, values: Mapping[str, str | None]) -> Iterator[Finding]:
    """Yield a finding if the controllers' `values` for `key` differ from the brokers' value, `wanted`.

    Controllers may list additional super users and config providers.
    """
    expected, others = meaning(key, wanted), {}
    for name, value in values.items():
        found = meaning(key, value)
        has_all = isinstance(found, frozenset) and isinstance(expected, frozenset) and found >= expected
        if found != expected and not has_all and HIDDEN not in (value, wanted):
            others[name] = value
    if not others:
        return
    shown = some([f"{_shown(key, value)} in {name}" for name, value in others.items()])
    problem = f"is {_shown(key, wanted)} on the brokers, but {shown}"
    if any(any(placeholders(value or "")) for value in (wanted, *others.values())):
        yield warning(Code.CONTROLLER_VALUE, key, problem, "make sure that the config provider gives the same value")
    else:
        report = blocker if carry_of(key) is Carry.EQUAL or key == PROVIDERS else warning
        yield report(Code.CONTROLLER_VALUE, key, problem, "give the controllers the brokers' value: theirs will decide")


def check_plugins(controllers: Mapping[str, KafkaConfig]) -> Iterator[Finding]:
    """Yield a warning for each class of a plugin that the controllers will load."""
    classes = {key: config.shown(key) for config in controllers.values() for key in plugin_keys(config)}
    for key, setting in classes.items():
        yield warning(
            Code.PLUGIN,
            key,
            f"names a class that the controllers load ({setting})",
            "put its jar, and any file that it reads, on every controller. pykraft's own controller cannot run it",
        )
