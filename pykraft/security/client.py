"""The client's side of TLS and SASL: its settings, and the messages of each mechanism.

Source: clients/.../security/authenticator/SaslClientAuthenticator.java, RFC 4616.
"""

import ssl
from collections.abc import Callable, Mapping
from typing import Final

from pykraft.common.java.text import is_true
from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol, parse_protocol
from pykraft.security.kerberos import ServicePrincipal, kerberos_client
from pykraft.security.kerberos_names import service_host
from pykraft.security.kerberos_settings import Renewal, service_name
from pykraft.security.login_contexts import KERBEROS_MODULE, find_context, require_context
from pykraft.security.sasl import Messages
from pykraft.security.scram import HASHES, scram_client
from pykraft.security.settings import LOGIN_FILE, SecurityError, SecuritySettings
from pykraft.security.support import Scope, refuse_unsupported
from pykraft.security.tls_contexts import client_context

type LogIn = Callable[[str, str], Messages]
"""Starts an authentication to the server with this host name and IP address."""


class ClientSecurity:
    """The TLS context and SASL mechanism of connections to a listener.

    `mechanism_key` is the setting that names the mechanism, which is one of MECHANISMS or of `more_mechanisms`. Raises
    SecurityError and ConfigError.
    """

    def __init__(
        self,
        protocol: SecurityProtocol,
        settings: SecuritySettings,
        mechanism_key: str,
        more_mechanisms: Mapping[str, Callable[[SecuritySettings], LogIn]] | None = None,
    ) -> None:
        mechanisms = {**MECHANISMS, **(more_mechanisms or {})}
        self.protocol = protocol
        self.context: ssl.SSLContext | None = client_context(settings) if protocol.has_tls else None
        self.mechanism = ""
        self.log_in: LogIn | None = None
        """Starts an authentication, if the listener has SASL."""
        if protocol.has_sasl:
            config = settings.config
            self.mechanism = config.get(mechanism_key) or "GSSAPI"
            if self.mechanism not in mechanisms:
                raise SecurityError(
                    f"{config.shown(mechanism_key)} is not supported: use one of {', '.join(mechanisms)}"
                )
            settings = settings.of_mechanism(self.mechanism)
            if not config.is_set(mechanism_key) and not _has_kerberos(settings):
                raise SecurityError(
                    f"{mechanism_key} is not set, and its default is GSSAPI: set it, or give a Krb5LoginModule in"
                    f" {settings.key('sasl.jaas.config')} or in the JAAS file that the setting {LOGIN_FILE} names"
                )
            refuse_unsupported(settings, Scope.SASL, Scope.SASL_CLIENT)
            self.log_in = mechanisms[self.mechanism](settings)

    @property
    def blocks(self) -> bool:
        """Whether the steps of an authentication wait for the network, and so must not run on the event loop."""
        return self.mechanism == "GSSAPI"

    @classmethod
    def of_client(cls, properties: Mapping[str, str]) -> ClientSecurity | None:
        """Read a client's settings, as Kafka's tools do with --command-config; None for PLAINTEXT."""
        config = KafkaConfig.of(properties)
        protocol = config.parsed("security.protocol", lambda name: parse_protocol(name or "PLAINTEXT"))
        if protocol is SecurityProtocol.PLAINTEXT:
            return None
        return cls(protocol, SecuritySettings(config), "sasl.mechanism")

    @classmethod
    def of_node(
        cls, properties: Mapping[str, str], listener: str, protocol: SecurityProtocol, mechanism_key: str
    ) -> ClientSecurity | None:
        """Read the settings of a node that connects to a listener of its cluster; None for PLAINTEXT."""
        if protocol is SecurityProtocol.PLAINTEXT:
            return None
        return cls(protocol, SecuritySettings(KafkaConfig.of(properties), listener), mechanism_key)


def _plain(settings: SecuritySettings) -> LogIn:
    options = require_context(settings).password_options()

    def messages(_host: str, _address: str) -> Messages:
        yield f"\0{options['username']}\0{options['password']}".encode(errors="replace")

    return messages


def _scram(settings: SecuritySettings) -> LogIn:
    options = require_context(settings).password_options()
    by_token = is_true(options.get("tokenauth", ""))
    return lambda *_: scram_client(settings.mechanism, options["username"], options["password"], by_token=by_token)


def _has_kerberos(settings: SecuritySettings) -> bool:
    context = find_context(settings)
    return context is not None and context.has(KERBEROS_MODULE)


def _gssapi(settings: SecuritySettings) -> LogIn:
    context = require_context(settings)
    service = service_name(settings, context)
    client = kerberos_client(context, settings.config, Renewal.of(settings))
    return lambda host, address: client.messages(lambda: ServicePrincipal(service, service_host(host, address)))


MECHANISMS: Final[Mapping[str, Callable[[SecuritySettings], LogIn]]] = {
    "GSSAPI": _gssapi,
    "PLAIN": _plain,
    **dict.fromkeys(HASHES, _scram),
}
"""Maps each SASL mechanism to a function that reads its settings and returns its `LogIn`."""
