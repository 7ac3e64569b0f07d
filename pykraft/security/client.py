"""How this side proves who it is to a listener with TLS or SASL: settings, and the messages of each mechanism.

Source: clients/.../security/authenticator/SaslClientAuthenticator.java, RFC 4616, RFC 5802.
"""

from __future__ import annotations

import ssl
from collections.abc import Callable, Generator, Mapping
from functools import partial
from typing import Final, TypeAlias

from pykraft.errors import require_extra
from pykraft.security.jaas import parse_jaas
from pykraft.security.sasl import TOKEN_EXTENSION
from pykraft.security.settings import HandshakeError, SecurityError, SecurityProtocol, SecuritySettings
from pykraft.security.tls import client_context

SCRAM_MECHANISMS: Final = ("SCRAM-SHA-256", "SCRAM-SHA-512")

Messages: TypeAlias = Generator[bytes, bytes, None]
"""A login: yields what to send next, and gets the listener's answer. Raises HandshakeError for a wrong one."""


class ClientSecurity:
    """What connections to a listener begin with. Raises SecurityError for settings that cannot be used."""

    def __init__(
        self, protocol: SecurityProtocol, settings: SecuritySettings, mechanism_key: str, jaas_prefix: str = ""
    ) -> None:
        """`mechanism_key` names the mechanism of SASL; `jaas_prefix` stands before sasl.jaas.config, with {} for it."""
        self.protocol = protocol
        self.context: ssl.SSLContext | None = client_context(settings) if protocol.has_tls else None
        self.mechanism = ""
        self.log_in: Callable[[], Messages] | None = None
        """Begins a login, where the listener has SASL."""
        if protocol.has_sasl:
            self.mechanism = settings.get(mechanism_key) or "GSSAPI"
            key = f"{jaas_prefix.format(self.mechanism.lower())}sasl.jaas.config"
            self.log_in = _login(self.mechanism, mechanism_key, settings.get(key), key)

    @classmethod
    def of_client(cls, properties: Mapping[str, str]) -> ClientSecurity | None:
        """That of a client's file, as Kafka's tools take it with --command-config; None for PLAINTEXT."""
        name = properties.get("security.protocol", "").strip().upper() or "PLAINTEXT"
        if name not in SecurityProtocol.__members__:
            raise SecurityError(f"security.protocol={name}: use one of {', '.join(SecurityProtocol.__members__)}")
        if name == "PLAINTEXT":
            return None
        return cls(SecurityProtocol[name], SecuritySettings(properties, ""), "sasl.mechanism")

    @classmethod
    def of_node(
        cls, properties: Mapping[str, str], listener: str, protocol: SecurityProtocol, mechanism_key: str
    ) -> ClientSecurity | None:
        """That of a node which connects to a listener of its cluster; None for PLAINTEXT."""
        if protocol is SecurityProtocol.PLAINTEXT:
            return None
        return cls(protocol, SecuritySettings(properties, listener), mechanism_key, "{}.")


def _login(mechanism: str, mechanism_key: str, line: str, key: str) -> Callable[[], Messages]:
    if mechanism != "PLAIN" and mechanism not in SCRAM_MECHANISMS:
        raise SecurityError(
            f"{mechanism_key}={mechanism} is not supported: PLAIN, {' and '.join(SCRAM_MECHANISMS)} are"
        )
    options = parse_jaas(line, key).options
    if "username" not in options or "password" not in options:
        raise SecurityError(f"{key} needs both username and password")
    if mechanism == "PLAIN":
        return partial(_plain, options["username"], options["password"])
    require_extra("scramp", "tls", f"{mechanism_key}={mechanism}")
    by_token = options.get("tokenauth", "").lower() == "true"
    return partial(_scram, mechanism, options["username"], options["password"], by_token=by_token)


def _plain(user: str, password: str) -> Messages:
    yield f"\0{user}\0{password}".encode()


def _scram(mechanism: str, user: str, password: str, *, by_token: bool) -> Messages:
    from scramp import ScramClient, ScramException

    client = ScramClient([mechanism], user, password)
    first = client.get_client_first()
    if by_token:  # scramp knows no extensions, but they are a part of what is signed.
        first += f",{TOKEN_EXTENSION}"
        client.client_first_bare += f",{TOKEN_EXTENSION}"
    try:
        client.set_server_first((yield first.encode()).decode())
        client.set_server_final((yield client.get_client_final().encode()).decode())
    except (ScramException, UnicodeDecodeError):
        raise HandshakeError(f"the server's SCRAM signature for {user} is wrong: is this the right cluster?") from None
