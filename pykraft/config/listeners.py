"""Parses the settings that hold addresses: listeners, their security protocols, voters and bootstrap servers.

Each function takes the text of a setting and raises ConfigError, to which `KafkaConfig.parsed` adds the key.
Source: SocketServerConfigs.listenerListToEndPoints, QuorumConfig, Utils.getHost, Csv.parseCsvMap.
"""

import re
from enum import IntEnum
from typing import Final, NamedTuple

from pykraft.common.address import HostPort
from pykraft.common.java.numbers import parse_integer
from pykraft.common.java.text import trim
from pykraft.config.errors import ConfigError
from pykraft.config.values import split_list

HOST_PATTERN: Final = re.compile(r"[0-9a-zA-Z%._:-]*")
_ADDRESS: Final = re.compile(rf"\[?{HOST_PATTERN.pattern}\]?:[0-9]+")
_ADDRESS_BACKWARDS: Final = re.compile(rf"[0-9]+:\]?{HOST_PATTERN.pattern}\[?")
"""Matches HOST:PORT in a reversed string, which finds the longest address at the string's end in linear time."""


class SecurityProtocol(IntEnum):
    """The security protocol of a listener. Source: clients/.../security/auth/SecurityProtocol.java."""

    PLAINTEXT = 0
    SSL = 1
    SASL_PLAINTEXT = 2
    SASL_SSL = 3

    @property
    def has_tls(self) -> bool:
        return self in (SecurityProtocol.SSL, SecurityProtocol.SASL_SSL)

    @property
    def has_sasl(self) -> bool:
        return self in (SecurityProtocol.SASL_PLAINTEXT, SecurityProtocol.SASL_SSL)


DEFAULT_PROTOCOL_MAP: Final = ",".join(f"{name}:{name}" for name in SecurityProtocol.__members__)


class ConfiguredVoter(NamedTuple):
    """A controller of `controller.quorum.voters`, and where the others reach it."""

    id: int
    host: str
    port: int


def parse_names(text: str) -> tuple[str, ...]:
    """Split a comma-separated list, dropping empty entries."""
    return tuple(entry for entry in split_list(text) if entry)


def parse_listener_names(text: str) -> tuple[str, ...]:
    """Return the distinct names of a list of listeners, in capitals."""
    return tuple(dict.fromkeys(parse_names(text.upper())))


def parse_protocol(text: str) -> SecurityProtocol:
    """Parse the name of a security protocol, in any letter case."""
    if text.upper() not in SecurityProtocol.__members__:
        raise ConfigError(f"{text!r} names no protocol: use one of {', '.join(SecurityProtocol.__members__)}")
    return SecurityProtocol[text.upper()]


def parse_protocol_map(text: str) -> dict[str, SecurityProtocol]:
    """Parse `NAME:PROTOCOL,…`. The names are in capitals."""
    protocols = {}
    for entry in parse_names(text):
        name, colon, protocol = map(trim, entry.upper().rpartition(":"))
        if not colon or protocol not in SecurityProtocol.__members__:
            raise ConfigError(f"{entry!r} names no protocol: give it as name:{'|'.join(SecurityProtocol.__members__)}")
        protocols[name] = SecurityProtocol[protocol]
    return protocols


def parse_listeners(text: str) -> dict[str, HostPort]:
    """Parse `NAME://HOST:PORT,…`. The names are in capitals; an empty host means all interfaces."""
    listeners: dict[str, HostPort] = {}
    for entry in parse_names(text):
        name, separator, address = entry.rpartition("://")
        if not separator:
            raise ConfigError(f"{entry!r} is no listener: give it as NAME://HOST:PORT")
        if listeners.setdefault(name.upper(), found := _address(address)) != found:
            raise ConfigError(f"two listeners have the name {name.upper()}: give each a name of its own")
    return listeners


def parse_servers(text: str) -> tuple[HostPort, ...]:
    """Parse `HOST:PORT,…`. As in Kafka 3.9, text before a host is ignored, such as `CONTROLLER://` or `1@`."""
    return tuple(map(_server, parse_names(text)))


def parse_voters(text: str) -> tuple[ConfiguredVoter, ...]:
    """Parse `ID@HOST:PORT,…`."""
    voters: dict[int, ConfiguredVoter] = {}
    for entry in parse_names(text):
        node_id, _, address = entry.partition("@")
        try:
            voter = ConfiguredVoter(parse_integer(node_id, 32), *_server(address))
        except ValueError:
            voter = None
        if voter is None or "@" in address or voter.id < 0 or voter.id in voters:
            raise ConfigError(f"{entry!r} is no voter: name each one once, as ID@HOST:PORT")
        voters[voter.id] = voter
    return tuple(voters.values())


def is_plain_address(text: str) -> bool:
    """Return whether Kafka 4 accepts this controller address: HOST:PORT, optionally preceded by `LISTENER://`."""
    return _ADDRESS.fullmatch(text.rpartition("://")[2]) is not None


def _server(text: str) -> HostPort:
    backwards = _ADDRESS_BACKWARDS.match(text[::-1])
    address = _address(text if backwards is None else backwards[0][::-1])
    if not address.host:
        raise ConfigError(f"{text!r} is not HOST:PORT, such as 127.0.0.1:9093")
    return address


def _address(text: str) -> HostPort:
    try:
        if _ADDRESS.fullmatch(text):
            return HostPort.parse(text)
    except ValueError:
        pass
    raise ConfigError(f"{text!r} is not HOST:PORT, such as 127.0.0.1:9093")
