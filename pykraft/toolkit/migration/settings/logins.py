"""Derives from a properties file how a node or client authenticates to a listener. Pure.

Source: ChannelBuilders.java, JaasContext.loadServerContext, DefaultKafkaPrincipalBuilder.java.
"""

from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple, Self

from pykraft.common.java.text import trim
from pykraft.config.kafka_config import KafkaConfig, listener_prefix
from pykraft.config.listeners import SecurityProtocol, parse_protocol
from pykraft.config.providers import placeholders
from pykraft.core.controller.secrets import HIDDEN
from pykraft.security.jaas import LoginModule, parse_jaas
from pykraft.security.settings import SecurityError
from pykraft.toolkit.migration.settings.setting_readers import (
    CONNECTING,
    PRINCIPAL_BUILDER,
    SUPER_USERS,
    Group,
    group_of,
    plugin_keys,
)

ANONYMOUS: Final = "User:ANONYMOUS"
JAAS: Final = "sasl.jaas.config"
CONTROLLER_MECHANISM: Final = "sasl.mechanism.controller.protocol"
INTER_BROKER_MECHANISM: Final = "sasl.mechanism.inter.broker.protocol"
ENABLED_MECHANISMS: Final = "sasl.enabled.mechanisms"
DEFAULT_MECHANISM: Final = "GSSAPI"
KEY_STORE: Final = ("ssl.keystore.", "ssl.key.password")
TRUST_STORE: Final = ("ssl.truststore.",)
"""The key prefixes of the trust store settings, which are copied between nodes only as a group."""


class Connection(NamedTuple):
    """The security settings with which a node or client connects to a listener.

    `listener` is empty for a client, and `mechanism` is empty without SASL. Methods raise ConfigError.
    """

    config: KafkaConfig
    listener: str
    protocol: SecurityProtocol
    mechanism: str

    @classmethod
    def to_brokers(cls, config: KafkaConfig) -> Self:
        """Return a node's connection to the inter-broker listener."""
        return cls._of_node(config, config.inter_broker_listener_name, INTER_BROKER_MECHANISM)

    @classmethod
    def to_controllers(cls, config: KafkaConfig) -> Self:
        """Return a node's connection to the first controller listener."""
        return cls._of_node(config, next(iter(config.controller_listener_names), "CONTROLLER"), CONTROLLER_MECHANISM)

    @classmethod
    def of_client(cls, config: KafkaConfig) -> Self:
        """Return the connection settings in a client's properties."""
        protocol = config.parsed("security.protocol", lambda name: parse_protocol(name or "PLAINTEXT"))
        return cls(config, "", protocol, config.get("sasl.mechanism", DEFAULT_MECHANISM) if protocol.has_sasl else "")

    @classmethod
    def _of_node(cls, config: KafkaConfig, listener: str, mechanism_key: str) -> Self:
        protocol = {**SecurityProtocol.__members__, **config.protocol_map}.get(listener, SecurityProtocol.PLAINTEXT)
        return cls(
            config, listener, protocol, config.get(mechanism_key, DEFAULT_MECHANISM) if protocol.has_sasl else ""
        )

    @property
    def prefix(self) -> str:
        """The prefix `listener.name.NAME.` of per-listener configs, or an empty string for a client."""
        return listener_prefix(self.listener) if self.listener else ""

    @property
    def jaas_key(self) -> str:
        """The sasl.jaas.config key for this connection, prefixed with listener and mechanism unless it is a client's.

        If this exact key is unset, Kafka reads the JVM's JAAS file.
        """
        return f"{self.prefix}{self.mechanism.lower()}.{JAAS}" if self.listener else JAAS

    @property
    def login(self) -> LoginModule | None:
        """The parsed sasl.jaas.config, or None if it is missing, masked, a placeholder, or has a `login_error`."""
        try:
            return parse_jaas(self.config.written.get(self.jaas_key, ""), self.jaas_key)
        except SecurityError:
            return None

    @property
    def login_error(self) -> str | None:
        """Why Kafka cannot parse this connection's sasl.jaas.config. None also if the file does not show the value."""
        text = self.config.written.get(self.jaas_key)
        if not self.mechanism or text is None or text == HIDDEN or any(placeholders(text)):
            return None
        try:
            parse_jaas(text, self.jaas_key)
        except SecurityError as error:
            return str(error)
        return None

    @property
    def user(self) -> str | None:
        """The `username` of the JAAS login, or None if it is missing or comes from a config provider."""
        name = None if (login := self.login) is None else login.options.get("username")
        return None if name is None or any(placeholders(name)) else name

    def settings(self, *groups: Group) -> dict[str, str]:
        """Return this connection's TLS and SASL settings, with the listener prefix removed from their keys.

        Includes the settings needed to connect, plus those in `groups`.
        """
        tls = ["ssl."] if self.protocol.has_tls else []
        sasl = ["sasl."] if self.protocol.has_sasl else []
        wanted = ("security.", *tls, *sasl)
        applicable = {}
        if self.protocol is not SecurityProtocol.PLAINTEXT:
            for scope in ("", self.prefix):
                for key, value in self.config.written.items():
                    name = key.removeprefix(scope)
                    plain = name.removeprefix(f"{self.mechanism.lower()}.") if scope else name
                    is_read = key.startswith(scope) and (plain != JAAS or key == self.jaas_key)
                    if is_read and plain.startswith(wanted) and group_of(plain) in (CONNECTING, *groups):
                        applicable[name] = trim(value)
        return applicable

    def has_store(self, store: tuple[str, ...]) -> bool:
        """Whether the connection has any setting of `store`, which is KEY_STORE or TRUST_STORE."""
        return any(name.startswith(store) for name in self.settings())

    def accepts(self, other: Connection) -> bool | None:
        """Whether this node's listener accepts the PLAIN login of `other`. None if the files do not tell."""
        users, login = self._replace(mechanism="PLAIN").login, other.login
        has_handler = f"{self.prefix}plain.sasl.server.callback.handler.class" in self.config
        if other.mechanism != "PLAIN" or has_handler or users is None or login is None or other.user is None:
            return None
        passwords = (users.options.get(f"user_{other.user}"), login.options.get("password"))
        if passwords[0] is None or passwords[0] == passwords[1]:
            return passwords[0] is not None
        return None if any(any(placeholders(each or "")) for each in passwords) else False

    def principal_of(self, other: Connection) -> str | None:
        """Return the principal of `other` on this listener, or None if the configs do not determine it."""
        if self.config.key_for(PRINCIPAL_BUILDER, self.listener) in plugin_keys(self.config):
            return None
        if self.protocol.has_sasl:
            return None if other.user is None else f"User:{other.user}"
        requests_certificate = self.protocol.has_tls and self.client_auth != "none"
        return None if requests_certificate and other.has_store(KEY_STORE) else ANONYMOUS

    @property
    def client_auth(self) -> str:
        """The listener's ssl.client.auth. For a SASL listener, Kafka reads only the listener-prefixed key."""
        key = self.config.key_for("ssl.client.auth", self.listener)
        return "none" if self.protocol.has_sasl and key == "ssl.client.auth" else self.config.get(key, "none").lower()


def listeners_of(node: KafkaConfig) -> Iterator[Connection]:
    """Yield a Connection for each of a node's listeners. A SASL listener yields one per mechanism."""
    for name in node.listeners or ["PLAINTEXT"]:
        protocol = node.protocol_map.get(name, SecurityProtocol.PLAINTEXT)
        for mechanism in mechanisms_of(node, name) if protocol.has_sasl else [""]:
            yield Connection(node, name, protocol, mechanism)


def mechanisms_of(node: KafkaConfig, listener: str) -> tuple[str, ...]:
    """Return the SASL mechanisms that a node enables on a listener."""
    return node.names(node.key_for(ENABLED_MECHANISMS, listener), DEFAULT_MECHANISM)


def super_users(config: KafkaConfig) -> list[str]:
    """Return the principals of super.users. Raises UnknownValueError."""
    return [name for name in map(trim, config.get(SUPER_USERS, "").split(";")) if name]


def jaas_text(module: str, options: Mapping[str, str]) -> str:
    """Return a value for sasl.jaas.config."""
    escapes = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n", "\r": "\\r"})
    words = [f'{name}="{value.translate(escapes)}"' for name, value in options.items()]
    return " ".join([module, "required", *words]) + ";"


def client_login(connection: Connection) -> str | None:
    """Return the JAAS text of a connection without the passwords of other users, or None if it has none."""
    login = connection.login
    if login is None:
        return connection.config.written.get(connection.jaas_key)
    return jaas_text(login.name, {name: value for name, value in login.options.items() if not name.startswith("user_")})
