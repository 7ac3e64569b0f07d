"""Kafka's settings for the security of one listener, or of one client."""

from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from pykraft.common.user_files import MIB, UserFileError, read_bytes
from pykraft.config.kafka_config import KafkaConfig, listener_prefix
from pykraft.errors import PykraftError

ANONYMOUS: Final = "User:ANONYMOUS"
"""The principal of an unauthenticated peer."""

LOGIN_FILE: Final = "java.security.auth.login.config"
KRB5_FILE: Final = "java.security.krb5.conf"
KRB5_OVERRIDES: Final = ("java.security.krb5.realm", "java.security.krb5.kdc")
JVM_PROPERTIES: Final = (
    LOGIN_FILE,
    KRB5_FILE,
    *KRB5_OVERRIDES,
    "jute.maxbuffer",
    "zookeeper.sasl.client",
    "zookeeper.sasl.clientconfig",
    "zookeeper.sasl.client.username",
    "zookeeper.sasl.client.canonicalize.hostname",
    "zookeeper.server.principal",
    "zookeeper.server.realm",
)
"""The JVM system properties that Kafka takes from KAFKA_OPTS, and that pykraft reads as ordinary settings."""

FILE_BYTES_MAX: Final = 4 * MIB
"""The limit for a key store, a JAAS file, a keytab, krb5.conf or a JSON Web Key Set."""

_PER_MECHANISM_ONLY: Final = (
    "sasl.jaas.config",
    "sasl.server.callback.handler.class",
    "sasl.login.callback.handler.class",
    "sasl.login.class",
)
"""The settings that a listener reads only with both a listener prefix and a mechanism prefix, as in Kafka."""


class SecurityError(PykraftError):
    """A setting or its file cannot be used. The message names the key and what to do, and has no secret."""


class HandshakeError(ConnectionError):
    """A TLS or SASL handshake has failed. The message says why, and in some cases what to do."""


class HandshakeAbandonedError(HandshakeError):
    """The peer closed the connection during the TLS handshake without an alert, as an exiting client does."""


class SecuritySettings(msgspec.Struct, frozen=True):
    """A view of a configuration for one listener and SASL mechanism, or for a client if `listener` is empty.

    The methods take a setting's unprefixed name, and resolve it to the full key. They raise ConfigError for a value
    that is unknown or of the wrong type. `prefix`, such as `zookeeper.`, is prepended to a client's keys.
    """

    config: KafkaConfig
    listener: str = ""
    mechanism: str = ""
    prefix: str = ""

    def of_mechanism(self, mechanism: str) -> SecuritySettings:
        return replace(self, mechanism=mechanism)

    def key(self, name: str) -> str:
        """Return the config key, with any listener or mechanism prefix, from which the setting `name` is read.

        If the setting is absent, this is the key that the user should add.
        """
        if not self.listener:
            return self.prefix + name
        if self.mechanism and name in _PER_MECHANISM_ONLY:
            return f"{listener_prefix(self.listener)}{self.mechanism.lower()}.{name}"
        return self.config.key_for(name, self.listener, self.mechanism)

    def get(self, name: str, default: str = "") -> str:
        return self.config.get(self.key(name), default)

    def is_set(self, name: str) -> bool:
        return self.config.is_set(self.key(name))

    def names(self, name: str, default: str = "") -> tuple[str, ...]:
        return self.config.names(self.key(name), default)

    def choices(self, name: str, default: str = "") -> tuple[str, ...]:
        """Return the entries of a list setting, such as the TLS protocols. Raises SecurityError if one contains `=`.

        That indicates a stray backslash that has appended the next line, whose value may be a password that error
        messages must not quote.
        """
        found = self.names(name, default)
        if any("=" in each for each in found):  # The next line may have a password.
            raise SecurityError(f"{self.key(name)} runs on into the next setting: remove the backslash at its end")
        return found

    def boolean(self, name: str, *, default: bool = False) -> bool:
        return self.config.boolean(self.key(name), default=default)

    def integer(self, name: str, default: int) -> int:
        return self.config.integer(self.key(name), default)

    def shown(self, name: str) -> str:
        """Format a setting as `key=value` for an error message. Do not use this for secrets."""
        return self.config.shown(self.key(name))

    def read_file(self, name: str) -> bytes:
        """Read the file whose path is the value of a setting. Raises SecurityError."""
        location = self.get(name)
        try:
            return read_bytes(Path(location), FILE_BYTES_MAX)
        except UserFileError as error:  # The path may come from a provider, so the message has the placeholder.
            raise SecurityError(self.shown(name) + str(error).removeprefix(str(Path(location)))) from None
