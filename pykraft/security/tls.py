"""TLS handshakes over trio's streams, with error messages that tell an operator how to fix a failure."""

import socket
import ssl
from contextlib import suppress
from typing import Any, Final, cast

import trio

from pykraft.security.key_stores import STRONGER_CERTIFICATE
from pykraft.security.settings import HandshakeAbandonedError, HandshakeError

HANDSHAKE_S_MAX: Final = 10.0
"""How long a peer may take for its handshake."""
TLS_HANDSHAKE: Final = 22
"""The first byte of a connection with TLS (RFC 8446, ContentType)."""
_WEAK_CERTIFICATE_CODES: Final = (66, 67, 68)
"""OpenSSL's X509_V_ERR_EE_KEY_TOO_SMALL, CA_KEY_TOO_SMALL and CA_MD_TOO_WEAK."""
_SELF_SIGNED_CODE: Final = 18
"""OpenSSL's error code X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT.

OpenSSL also reports it for a certificate that has the same subject as its trusted CA, which Java accepts.
"""

type TlsStream = trio.SSLStream[trio.SocketStream]


async def accept_tls(stream: trio.SocketStream, context: ssl.SSLContext) -> TlsStream:
    """Perform the server side of a TLS handshake, and return the TLS stream. Raises HandshakeError, OSError.

    Closing the underlying stream closes the TLS stream too.
    """
    first = await stream.socket.recv(1, socket.MSG_PEEK)
    if not first:
        raise ConnectionResetError("the connection was closed before the TLS handshake, as by a port probe")
    if first[0] != TLS_HANDSHAKE:
        raise HandshakeError(
            "the client does not use TLS, which this listener requires: give the client security.protocol=SSL"
        )
    return await _handshake(stream, context, None)


async def connect_tls(stream: trio.SocketStream, context: ssl.SSLContext, host: str) -> TlsStream:
    """Perform the client side of a TLS handshake with `host`, and return the TLS stream. Raises HandshakeError."""
    return await _handshake(stream, context, host)


class _Outgoing:
    """Wraps an SSLContext for one stream, to expose the bytes that OpenSSL has yet to send.

    This is needed because trio does not send the alert that tells the peer why a handshake failed (its pull request
    3413).
    """

    def __init__(self, context: ssl.SSLContext) -> None:
        self._context = context
        self._bytes = ssl.MemoryBIO()

    def wrap_bio(self, incoming: ssl.MemoryBIO, outgoing: ssl.MemoryBIO, **options: Any) -> ssl.SSLObject:
        """Call SSLContext.wrap_bio, keeping the outgoing buffer. It is the only method that trio.SSLStream needs."""
        self._bytes = outgoing
        return self._context.wrap_bio(incoming, outgoing, **options)

    def read(self) -> bytes:
        return self._bytes.read()


async def _handshake(stream: trio.SocketStream, context: ssl.SSLContext, host: str | None) -> TlsStream:
    # Frames are size-prefixed, so truncation is detected without TLS's close_notify, and https_compatible is safe.
    outgoing = _Outgoing(context)
    tls_stream = trio.SSLStream(
        stream, cast("ssl.SSLContext", outgoing), server_hostname=host, server_side=host is None, https_compatible=True
    )
    try:
        with trio.fail_after(HANDSHAKE_S_MAX):
            try:
                await tls_stream.do_handshake()
            except trio.BrokenResourceError as error:
                if isinstance(error.__cause__, ssl.SSLError):
                    with suppress(trio.BrokenResourceError):
                        await stream.send_all(outgoing.read())
                raise
    except trio.TooSlowError:
        raise HandshakeError(f"the TLS handshake took longer than {HANDSHAKE_S_MAX:.0f} s") from None
    except trio.BrokenResourceError as error:
        cause = error.__cause__
        has_reason = isinstance(cause, ssl.SSLError) and not isinstance(cause, ssl.SSLEOFError)
        raise (HandshakeError if has_reason else HandshakeAbandonedError)(failure_reason(cause)) from error
    return tls_stream


def failure_reason(error: BaseException | None, *, of_zookeeper: bool = False) -> str:
    """Return a message that explains why a TLS handshake failed, and what to do."""
    reason = getattr(error, "reason", None) or ""
    prefix = "zookeeper." if of_zookeeper else ""
    if isinstance(error, ssl.SSLCertVerificationError):
        if error.verify_code in _WEAK_CERTIFICATE_CODES:
            return f"the peer's certificate is too weak ({error.verify_message}): {STRONGER_CERTIFICATE}"
        if error.verify_code == _SELF_SIGNED_CODE:
            return (
                f"the peer's certificate is rejected ({error.verify_message}): it is self-signed, or has the same"
                " subject as its CA, which OpenSSL cannot tell apart. Issue it with another subject, or add the"
                f" certificate itself to {prefix}ssl.truststore"
            )
        return (
            f"the peer's certificate is rejected ({error.verify_message}): replace the certificate, or add its CA to"
            f" {prefix}ssl.truststore"
        )
    if reason == "PEER_DID_NOT_RETURN_A_CERTIFICATE":
        return "the client has no certificate, and ssl.client.auth is required: give the client a keystore"
    if reason in ("UNSUPPORTED_PROTOCOL", "NO_SHARED_CIPHER", "TLSV1_ALERT_PROTOCOL_VERSION"):
        return (
            f"the two sides have no TLS version or cipher suite in common ({reason}): see {prefix}ssl.enabled.protocols"
            f" and {prefix}ssl.cipher.suites"
        )
    if "ALERT" in reason:
        return (
            f"the peer rejected pykraft's certificate ({reason}): check that its truststore has the CA, that the"
            " certificate names this host, and that it has not expired"
        )
    if reason == "WRONG_VERSION_NUMBER":
        setting = "zookeeper.ssl.client.enable=false" if of_zookeeper else "security.protocol=PLAINTEXT"
        return f"the server does not use TLS: connect with {setting}"
    return f"the TLS handshake failed ({reason or error or 'the connection was closed'})"
