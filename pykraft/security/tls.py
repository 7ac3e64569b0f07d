"""TLS as Kafka's settings want it: contexts of Python's ssl module, and handshakes over trio's streams.

Source: clients/.../security/ssl/DefaultSslEngineFactory.java.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Final, TypeAlias, cast

import trio

from pykraft.errors import require_extra
from pykraft.security.key_stores import load_own_certificate, load_trusted_certificates
from pykraft.security.settings import HandshakeError, SecurityError, SecurityProtocol, SecuritySettings

HANDSHAKE_S_MAX: Final = 10.0
"""How long a peer may take for its handshake."""
TLS_HANDSHAKE: Final = 22
"""The first byte of a connection with TLS (RFC 8446, ContentType)."""

_VERSIONS: Final[Mapping[str, ssl.TLSVersion]] = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
_CLIENT_AUTH: Final = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}
_REFUSED: Final = ("ssl.cipher.suites", "ssl.engine.factory.class", "ssl.provider")
"""Keys that choose parts of Java."""


TlsStream: TypeAlias = "trio.SSLStream[trio.SocketStream]"


def client_context(settings: SecuritySettings) -> ssl.SSLContext:
    """The context of connections to others. Raises SecurityError."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT, settings)
    context.check_hostname = settings.get("ssl.endpoint.identification.algorithm", "https").lower() == "https"
    load_trusted_certificates(context, settings)
    if settings.get("ssl.keystore.location") or settings.get("ssl.keystore.key"):
        load_own_certificate(context, settings)
    return context


def server_context(settings: SecuritySettings, protocol: SecurityProtocol) -> ssl.SSLContext:
    """The context of a listener with this protocol. Raises SecurityError."""
    context = _context(ssl.PROTOCOL_TLS_SERVER, settings)
    load_own_certificate(context, settings)
    # With SASL the login says who the client is, so only a listener's own setting asks for a certificate too (KIP-684).
    client_auth = (settings.own if protocol.has_sasl else settings.get)("ssl.client.auth").lower() or "none"
    if client_auth not in _CLIENT_AUTH:
        raise SecurityError(f"ssl.client.auth={client_auth}: use one of {', '.join(_CLIENT_AUTH)}")
    context.verify_mode = _CLIENT_AUTH[client_auth]
    if context.verify_mode is not ssl.CERT_NONE:
        require_extra("cryptography", "tls", f"ssl.client.auth={client_auth}")
        load_trusted_certificates(context, settings)
    return context


def _context(protocol: int, settings: SecuritySettings) -> ssl.SSLContext:
    for key in _REFUSED:
        if settings.get(key):
            raise SecurityError(f"{key}={settings.get(key)} is for Java's TLS, pykraft uses OpenSSL: remove the key")
    context = ssl.SSLContext(protocol)
    names = settings.names("ssl.enabled.protocols") or tuple(_VERSIONS)
    if unknown := [name for name in names if name not in _VERSIONS]:
        raise SecurityError(
            f"ssl.enabled.protocols={','.join(names)}: {unknown[0]} is not one of {', '.join(_VERSIONS)}"
        )
    versions = [_VERSIONS[name] for name in names]
    context.minimum_version, context.maximum_version = min(versions), max(versions)
    return context


async def accept_tls(stream: trio.SocketStream, context: ssl.SSLContext) -> TlsStream:
    """The stream inside of TLS, after the handshake of a peer that has sent something. Raises HandshakeError, OSError.

    Closing the outer stream closes it.
    """
    first = await stream.socket.recv(1, socket.MSG_PEEK)
    if not first:
        raise ConnectionResetError("the connection was closed before the TLS handshake, as by a port probe")
    if first[0] != TLS_HANDSHAKE:
        raise HandshakeError(
            "the client does not use TLS, which this listener requires: give the client security.protocol=SSL"
        )
    return await _shake_hands(stream, context, None)


async def connect_tls(stream: trio.SocketStream, context: ssl.SSLContext, host: str) -> TlsStream:
    """As `accept_tls`, to the server `host`."""
    return await _shake_hands(stream, context, host)


class _Outgoing:
    """A context for one stream, which knows what OpenSSL still has to send. trio does not send the alert that tells the
    other side why a handshake has failed (its pull request 3413)."""

    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context
        self._bytes = ssl.MemoryBIO()

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, **options: Any) -> ssl.SSLObject:
        """As that of SSLContext, the only thing that trio.SSLStream wants of one."""
        self._bytes = outgoing
        return self._context.wrap_bio(incoming, outgoing, **options)

    def read(self) -> bytes:
        return self._bytes.read()


async def _shake_hands(stream: trio.SocketStream, context: ssl.SSLContext, host: str | None) -> TlsStream:
    # A frame says how long it is, so nobody can cut off a message by closing the connection: TLS need not say so again.
    outgoing = _Outgoing(context)
    inside = trio.SSLStream(
        stream, cast("ssl.SSLContext", outgoing), server_hostname=host, server_side=host is None, https_compatible=True
    )
    try:
        with trio.fail_after(HANDSHAKE_S_MAX):
            try:
                await inside.do_handshake()
            except trio.BrokenResourceError as error:
                if isinstance(error.__cause__, ssl.SSLError):
                    with suppress(trio.BrokenResourceError):
                        await stream.send_all(outgoing.read())
                raise
    except trio.TooSlowError:
        raise HandshakeError(f"the TLS handshake took longer than {HANDSHAKE_S_MAX:.0f} s") from None
    except trio.BrokenResourceError as error:
        raise HandshakeError(_cause(error.__cause__)) from error
    return inside


def _cause(error: BaseException | None) -> str:
    """Why a handshake failed, and what to do."""
    reason = getattr(error, "reason", None) or ""
    if isinstance(error, ssl.SSLCertVerificationError):
        return (
            f"the peer's certificate is rejected ({error.verify_message}): replace the certificate, or add its CA to"
            " ssl.truststore"
        )
    if reason == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
        return "the client has no certificate, and ssl.client.auth is required: give the client a keystore"
    if reason in ("UNSUPPORTED_PROTOCOL", "NO_SHARED_CIPHER", "TLSV1_ALERT_PROTOCOL_VERSION"):
        return f"the two sides have no TLS version in common ({reason}): see ssl.enabled.protocols"
    if "ALERT" in reason:
        return (
            f"the peer rejected pykraft's certificate ({reason}): check that its truststore has the CA, that the"
            " certificate names this host, and that it has not expired"
        )
    if reason == "WRONG_VERSION_NUMBER":
        return "the server does not use TLS: connect with security.protocol=PLAINTEXT"
    return f"the TLS handshake failed ({reason or error or 'the connection was closed'})"
