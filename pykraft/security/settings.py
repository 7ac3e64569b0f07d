"""Kafka's settings for the security of one listener, or of one client."""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum
from typing import Final

import msgspec

from pykraft.errors import PykraftError

ANONYMOUS: Final = "User:ANONYMOUS"
"""The principal of a peer that proves no name."""

LOGIN_FILE: Final = "java.security.auth.login.config"
JVM_PROPERTIES: Final = (LOGIN_FILE, "zookeeper.sasl.client", "zookeeper.sasl.clientconfig")
"""How a client of ZooKeeper logs in. Kafka takes them as properties of its JVM, in KAFKA_OPTS; here they are settings.
The first one names a JAAS file."""


class SecurityProtocol(IntEnum):
    """What connections to a listener begin with. Source: clients/.../security/auth/SecurityProtocol.java."""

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


class SecurityError(PykraftError):
    """A setting, or a file that it names, that cannot be used. The message names the key and what to do, and has no
    secret."""


class HandshakeError(ConnectionError):
    """One of both sides does not accept the other; the message says why and what to do."""


class SecuritySettings(msgspec.Struct, frozen=True):
    """The values of `ssl.*` and `sasl.*` for one listener, whose own come first: `listener.name.<name>.<key>`.

    Source: AbstractConfig.valuesWithPrefixOverride.
    """

    properties: Mapping[str, str]
    listener: str

    def get(self, key: str, default: str = "") -> str:
        """The text of a key."""
        own = self.properties.get(self._own_key(key))
        return (self.properties.get(key, default) if own is None else own).strip()

    def own(self, key: str) -> str:
        """The text that only this listener has for a key."""
        return self.properties.get(self._own_key(key), "").strip()

    def _own_key(self, key: str) -> str:
        return f"listener.name.{self.listener.lower()}.{key}"

    def names(self, key: str) -> tuple[str, ...]:
        """The values of a list."""
        return tuple(name.strip() for name in self.get(key).split(",") if name.strip())

    def __repr__(self) -> str:
        return f"SecuritySettings({self.listener})"  # The values are secrets.
