"""The effective values of a Kafka configuration: providers resolved, values trimmed and typed, synonyms applied.

Source: AbstractConfig.java, ConfigDef.parseType, KafkaConfig.scala.
"""

import logging
import os
import re
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final

from pykraft.common.address import HostPort
from pykraft.common.java.numbers import parse_integer
from pykraft.common.java.text import trim
from pykraft.config.errors import ConfigError, UnknownValueError
from pykraft.config.listeners import (
    DEFAULT_PROTOCOL_MAP,
    ConfiguredVoter,
    SecurityProtocol,
    parse_listener_names,
    parse_listeners,
    parse_names,
    parse_protocol,
    parse_protocol_map,
    parse_servers,
    parse_voters,
)
from pykraft.config.properties import Properties
from pykraft.config.providers import PROVIDERS, Providers, placeholders
from pykraft.config.values import ConfigType, parse_value

BOOTSTRAP_SERVERS: Final = "controller.quorum.bootstrap.servers"
CONTROLLER_LISTENERS: Final = "controller.listener.names"
PROTOCOL_MAP: Final = "listener.security.protocol.map"
VOTERS: Final = "controller.quorum.voters"

_SHOWN_CHARACTERS_MAX: Final = 1_000
_SWALLOWED_SETTING: Final = re.compile(r"\.[a-z]+\s?=")
"""Detects a value that contains the next setting, possibly a password, because its line ended with a backslash."""

log = logging.getLogger(__name__)


def parse_boolean(text: str) -> bool:
    """Parse a config value of Kafka's type BOOLEAN. Raises ConfigError."""
    try:
        return bool(parse_value("", text, ConfigType.BOOLEAN))
    except ValueError:
        raise ConfigError("give true or false") from None


def parse_long(text: str) -> int:
    """Parse a config value of Kafka's type LONG. Raises ConfigError."""
    try:
        return parse_integer(text, 64)
    except ValueError:
        raise ConfigError("give a whole number, without a unit") from None


class KafkaConfig(Mapping[str, str]):
    """The configuration of a node or a client, as a mapping from each key to its resolved and trimmed value.

    A value is unknown if its config provider cannot supply it. The key is then in the mapping, and reading the value
    raises UnknownValueError; so does `dict(config)`. Combine configurations with `|`, which keeps unknown values.
    Parsing an invalid value raises a ConfigError that names the key.
    """

    def __init__(self, written: Mapping[str, str], originals: Mapping[str, str], unknown: Mapping[str, str]) -> None:
        self.written = written
        """The raw values, before trimming and before config provider placeholders are resolved."""
        self.originals = originals
        """The resolved but untrimmed values, as Kafka describes them to clients. An unresolvable value stays raw."""
        self.known = {key: trim(value) for key, value in originals.items() if key not in unknown}
        """The resolved and trimmed values, without those that a config provider could not supply."""
        self.unknown = unknown
        """The keys that a config provider could not resolve, each with the reason."""

    @classmethod
    def of(cls, properties: Mapping[str, str], environment: Mapping[str, str] = os.environ) -> KafkaConfig:
        """Build a KafkaConfig, resolving config provider placeholders on this machine.

        A KafkaConfig is returned as is.
        """
        if isinstance(properties, KafkaConfig):
            return properties
        providers = Providers(properties, environment)
        for key, value in properties.items():
            if any(found.provider not in providers.names for found in placeholders(value)):
                log.warning("%s has a placeholder whose provider is not in %s: its text is the value", key, PROVIDERS)
        return cls._resolved(properties, providers)

    @classmethod
    def of_other_machine(cls, properties: Mapping[str, str]) -> KafkaConfig:
        """Build the config of a node on another machine. Values that need a config provider stay unknown."""
        if isinstance(properties, KafkaConfig):
            return properties
        return cls._resolved(properties, Providers(properties, None))

    @classmethod
    def read(cls, path: Path) -> KafkaConfig:
        """Read a properties file, resolving its config providers on this machine. Raises ConfigError, UserFileError."""
        return cls.of(Properties.read(path))

    @classmethod
    def _resolved(cls, properties: Mapping[str, str], providers: Providers) -> KafkaConfig:
        originals, unknown = dict(properties), {}
        for key, value in properties.items():
            try:
                originals[key] = providers.resolve(value)
            except ConfigError as error:
                unknown[key] = str(error)
        return cls(dict(properties), originals, unknown)

    # -- the mapping -----------------------------------------------------------------------------------------------

    def __getitem__(self, key: str) -> str:
        if key in self.unknown:
            raise UnknownValueError(key, self.unknown[key])
        return self.known[key]

    def __contains__(self, key: object) -> bool:
        return key in self.written

    def __iter__(self) -> Iterator[str]:
        return iter(self.written)

    def __len__(self) -> int:
        return len(self.written)

    def __eq__(self, other: object) -> bool:
        if isinstance(other, KafkaConfig):
            return (self.known, self.unknown) == (other.known, other.unknown)
        return not self.unknown and self.known == other

    def __repr__(self) -> str:
        return f"KafkaConfig({', '.join(self)})"  # Values may be secrets.

    def __or__(self, changes: Mapping[str, str]) -> KafkaConfig:
        """Return a copy with `changes` applied. Config provider placeholders in a plain mapping are not resolved."""
        other = changes if isinstance(changes, KafkaConfig) else _literal(changes)
        return KafkaConfig(
            {**self.written, **other.written},
            {**self.originals, **other.originals},
            {key: reason for key, reason in self.unknown.items() if key not in other} | dict(other.unknown),
        )

    def __ror__(self, defaults: Mapping[str, str]) -> KafkaConfig:
        return _literal(defaults) | self

    # -- typed values ----------------------------------------------------------------------------------------------

    def is_set(self, key: str) -> bool:
        """Return whether a key has a non-empty value. An unresolvable config provider placeholder counts as set."""
        return key in self.unknown or bool(self.known.get(key))

    def parsed[T](self, key: str, parse: Callable[[str], T], default: str = "") -> T:
        """Apply `parse` to the value of `key`, or to `default` if the key is absent.

        A ValueError from `parse` is raised as a ConfigError that names the key.
        """
        text = self.get(key, default)
        try:
            return parse(text)
        except ValueError as error:
            if self._may_be_secret(key) or len(text) > _SHOWN_CHARACTERS_MAX:
                raise ConfigError(f"{self.shown(key)}: the value is not valid for this setting") from None
            raise ConfigError(f"{self.shown(key)}: {error}") from error

    def shown(self, key: str) -> str:
        """Format `key=value` for a message, leaving config provider placeholders unresolved.

        Do not use it for secrets.
        """
        written = trim(self.written.get(key, ""))
        if _SWALLOWED_SETTING.search(written):
            return f"{key} (whose value runs on into the next setting)"
        return f"{key}={written[:_SHOWN_CHARACTERS_MAX]}{'…' if len(written) > _SHOWN_CHARACTERS_MAX else ''}"

    def _may_be_secret(self, key: str) -> bool:
        written = trim(self.written.get(key, ""))
        return written != self.known.get(key, "") or _SWALLOWED_SETTING.search(written) is not None

    def boolean(self, key: str, *, default: bool = False) -> bool:
        """Parse a setting as `true` or `false` in any letter case. Return `default` if `key` is absent."""
        return self.parsed(key, parse_boolean) if key in self else default

    def integer(self, key: str, default: int) -> int:
        """Return the value of an INT or LONG setting, or `default` if `key` is absent."""
        return self.parsed(key, parse_long) if key in self else default

    def names(self, key: str, default: str = "") -> tuple[str, ...]:
        """Return the non-empty entries of a comma-separated setting."""
        return self.parsed(key, parse_names, default)

    # -- synonyms and prefixes -------------------------------------------------------------------------------------

    def first_key(self, *keys: str) -> str:
        """Return the first of the synonymous `keys` that is present, even if empty, or else the last key."""
        return next((key for key in keys if key in self), keys[-1])

    def key_for(self, key: str, listener: str, mechanism: str = "") -> str:
        """Return the most specific form of `key` that is present for a listener, or else `key` itself.

        The order is `listener.name.LISTENER.MECHANISM.KEY`, `listener.name.LISTENER.KEY`, and then `KEY`. As in Kafka,
        the prefixes must be in lower case.
        """
        prefix = listener_prefix(listener)
        own = [f"{prefix}{mechanism.lower()}.{key}"] if mechanism else []
        return self.first_key(*own, prefix + key, key)

    @property
    def node_id(self) -> int | None:
        """The value of node.id, else of broker.id; None if neither is set."""
        key = self.first_key("node.id", "broker.id")
        return self.parsed(key, parse_long) if key in self else None

    @property
    def process_roles(self) -> frozenset[str]:
        """The entries of process.roles, which is empty in ZooKeeper mode."""
        return frozenset(self.names("process.roles"))

    @property
    def log_directories(self) -> tuple[str, ...]:
        """The paths in log.dirs, else in log.dir; empty if neither is set and Kafka would use its default."""
        return self.names("log.dirs") or self.names("log.dir")

    @property
    def metadata_log_directory(self) -> str | None:
        """The value of metadata.log.dir, else the first log directory, else None."""
        return self.get("metadata.log.dir") or next(iter(self.log_directories), None)

    # -- listeners and the quorum ----------------------------------------------------------------------------------

    @property
    def listeners(self) -> dict[str, HostPort]:
        """The addresses of `listeners`, by name in capitals."""
        return self.parsed("listeners", parse_listeners)

    @property
    def advertised_listeners(self) -> dict[str, HostPort]:
        """The addresses of `advertised.listeners`, by name in capitals."""
        return self.parsed("advertised.listeners", parse_listeners)

    @property
    def controller_listener_names(self) -> tuple[str, ...]:
        """The names of the controllers' listeners, in capitals."""
        return self.parsed(CONTROLLER_LISTENERS, parse_listener_names)

    @property
    def inter_broker_listener_name(self) -> str:
        """inter.broker.listener.name in capitals, else the name of security.inter.broker.protocol."""
        named = self.get("inter.broker.listener.name", "").upper()
        key = "security.inter.broker.protocol"
        return named or (self.parsed(key, parse_protocol) if self.is_set(key) else SecurityProtocol.PLAINTEXT).name

    @property
    def protocol_map(self) -> dict[str, SecurityProtocol]:
        """The security protocol of each listener.

        If listener.security.protocol.map is not set, a KRaft node's controller listeners default to PLAINTEXT, unless
        any listener is named after a secure protocol.
        """
        protocols = self.parsed(PROTOCOL_MAP, parse_protocol_map, DEFAULT_PROTOCOL_MAP)
        if PROTOCOL_MAP not in self and self.process_roles:
            names = self.controller_listener_names
            if not any(protocols.get(name) for name in (*names, *self.listeners)):
                protocols |= dict.fromkeys(names, SecurityProtocol.PLAINTEXT)
        return protocols

    @property
    def voters(self) -> tuple[ConfiguredVoter, ...]:
        """The voters of a static quorum."""
        return self.parsed(VOTERS, parse_voters)

    @property
    def bootstrap_servers(self) -> tuple[HostPort, ...]:
        """The addresses of controller.quorum.bootstrap.servers."""
        return self.parsed(BOOTSTRAP_SERVERS, parse_servers)


def listener_prefix(listener: str) -> str:
    """Return the prefix of the keys that apply to one listener only."""
    return f"listener.name.{listener.lower()}."


def _literal(properties: Mapping[str, str]) -> KafkaConfig:
    return KafkaConfig(dict(properties), dict(properties), {})
