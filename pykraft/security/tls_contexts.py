"""Makes contexts of Python's ssl module from Kafka's `ssl.*` settings.

Source: clients/.../security/ssl/DefaultSslEngineFactory.java.
"""

import logging
import re
import ssl
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from pykraft.config.listeners import SecurityProtocol
from pykraft.errors import require_extra
from pykraft.security.certificate_names import certificate_names
from pykraft.security.key_stores import load_own_certificate, load_trusted_certificates
from pykraft.security.settings import SecurityError, SecuritySettings
from pykraft.security.support import Scope, refuse_unsupported

log = logging.getLogger(__name__)

_VERSIONS: Final[Mapping[str, ssl.TLSVersion]] = {"TLSv1.2": ssl.TLSVersion.TLSv1_2, "TLSv1.3": ssl.TLSVersion.TLSv1_3}
_OLD_VERSIONS: Final = ("SSLv2Hello", "SSLv3", "TLSv1", "TLSv1.1")
"""Obsolete protocol versions, whose names Java accepts although its default security policy disables them."""
_CONTEXT_VERSIONS: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(("", "TLS", "SSL", "TLSV1.3"), tuple(_VERSIONS)),
    "TLSV1.2": ("TLSv1.2",),
    **dict.fromkeys(("SSLV3", "TLSV1", "TLSV1.1"), ()),
}
"""Maps each upper-case value of `ssl.protocol` to the TLS versions that a Java client enables by default."""
_TLS13_SUITES: Final = ("TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256")
_CLIENT_AUTH: Final = {"none": ssl.CERT_NONE, "requested": ssl.CERT_OPTIONAL, "required": ssl.CERT_REQUIRED}


class ServerContext(NamedTuple):
    """The context of a listener, and the certificates in DER that it presents: one for each private key."""

    context: ssl.SSLContext
    certificates: list[bytes]


def client_context(settings: SecuritySettings) -> ssl.SSLContext:
    """Return the context for outbound connections. Raises SecurityError and ConfigError."""
    context = _context(ssl.PROTOCOL_TLS_CLIENT, settings)
    name = "ssl.endpoint.identification.algorithm"
    if (algorithm := settings.get(name, "https").lower()) not in ("", "https", "ldap", "ldaps"):
        raise SecurityError(f"{settings.shown(name)}: use https, or an empty value to skip the check of host names")
    context.check_hostname = bool(algorithm)
    load_trusted_certificates(context, settings)
    if any(settings.is_set(f"ssl.keystore.{part}") for part in ("location", "key", "certificate.chain")):
        load_own_certificate(context, settings)
    return context


def server_context(settings: SecuritySettings, protocol: SecurityProtocol) -> ServerContext:
    """Return the context for a listener with this protocol. Raises SecurityError and ConfigError."""
    context = _context(ssl.PROTOCOL_TLS_SERVER, settings)
    certificates = load_own_certificate(context, settings)
    name = "ssl.client.auth"
    if (client_auth := settings.get(name).lower() or "none") not in _CLIENT_AUTH:
        raise SecurityError(f"{settings.shown(name)}: use one of {', '.join(_CLIENT_AUTH)}")
    if protocol.has_sasl and client_auth != "none" and settings.key(name) == name:  # KIP-684
        log.warning("%s applies only to SSL listeners: for SASL_SSL, give it the listener's prefix", name)
    elif client_auth != "none":
        require_extra("cryptography", "tls", settings.shown(name))
        context.verify_mode = _CLIENT_AUTH[client_auth]
        load_trusted_certificates(context, settings)
    return ServerContext(context, certificates)


def check_rotation(settings: SecuritySettings, old: ServerContext, new: ServerContext) -> None:
    """Raise SecurityError if new certificates change their DN or drop a SAN, unless the settings allow that.

    Source: SslFactory.CertificateEntries.ensureCompatible.
    """
    before, after = ([*map(certificate_names, each.certificates)] for each in (old, new))
    dn, san = "ssl.allow.dn.changes", "ssl.allow.san.changes"
    if not settings.boolean(dn) and {each.subject for each in before} != {each.subject for each in after}:
        raise SecurityError(f"the new certificate has another distinguished name, which needs {settings.key(dn)}=true")
    kept = {name for each in after for name in each.alternatives}
    if not settings.boolean(san) and not all(each.alternatives <= kept for each in before):
        raise SecurityError(
            f"the new certificate lacks a subject alternative name, which needs {settings.key(san)}=true"
        )


def _context(side: int, settings: SecuritySettings) -> ssl.SSLContext:
    refuse_unsupported(settings, Scope.TLS)
    context = ssl.SSLContext(side)
    names = _enabled_versions(settings, is_client=side == ssl.PROTOCOL_TLS_CLIENT)
    if settings.choices("ssl.cipher.suites"):
        names = _restrict_suites(context, settings, names)
    versions = [_VERSIONS[name] for name in names]
    context.minimum_version, context.maximum_version = min(versions), max(versions)
    return context


def _enabled_versions(settings: SecuritySettings, *, is_client: bool) -> list[str]:
    defaults = _CONTEXT_VERSIONS.get(settings.get("ssl.protocol").upper())
    if defaults is None:
        raise SecurityError(f"{settings.shown('ssl.protocol')}: use TLSv1.3, TLSv1.2 or TLS")
    key = "ssl.enabled.protocols"
    names = settings.choices(key, ",".join(_VERSIONS))
    if unknown := [name for name in names if name not in (*_VERSIONS, *_OLD_VERSIONS)]:
        raise SecurityError(f"{settings.shown(key)}: {unknown[0]} is not one of {', '.join(_VERSIONS)}")
    enabled = [name for name in names or (defaults if is_client else _VERSIONS) if name in _VERSIONS]
    if not enabled:
        raise SecurityError(f"{settings.shown(key if names else 'ssl.protocol')} is too old: use TLSv1.2 or TLSv1.3")
    if old := [name for name in names if name in _OLD_VERSIONS]:
        log.warning("%s: %s will not be offered, as in current releases of Java", settings.shown(key), ", ".join(old))
    return enabled


def _restrict_suites(context: ssl.SSLContext, settings: SecuritySettings, versions: list[str]) -> list[str]:
    """Apply `ssl.cipher.suites` to `context`, and return the TLS `versions` that still have a usable suite."""
    shown, suites = settings.shown("ssl.cipher.suites"), settings.choices("ssl.cipher.suites")
    usable = set()
    if "TLSv1.3" in versions and any(name in _TLS13_SUITES for name in suites):
        missing = [name for name in _TLS13_SUITES if name not in suites]
        if missing and context.protocol == ssl.PROTOCOL_TLS_CLIENT:
            _reject_after_handshake(context, missing, settings.key("ssl.cipher.suites"))
        elif missing:
            raise SecurityError(
                f"{shown}: pykraft uses OpenSSL through Python, which cannot disable single suites of TLSv1.3 at a"
                f" listener: add {' and '.join(missing)}, or list only suites of TLSv1.2"
            )
        usable.add("TLSv1.3")
    older = {name: _openssl_name(name, shown) for name in suites if name not in _TLS13_SUITES}
    with suppress(ssl.SSLError):  # OpenSSL has none of them.
        context.set_ciphers(":".join(("@SECLEVEL=2", *older.values())))
        offered = {each["name"] for each in context.get_ciphers()}
        if lacking := [name for name, own in older.items() if own not in offered]:
            log.warning("%s: OpenSSL does not offer %s", settings.key("ssl.cipher.suites"), ", ".join(lacking))
        if offered & set(older.values()):
            usable.add("TLSv1.2")
    if usable.isdisjoint(versions):
        raise SecurityError(f"{shown}: OpenSSL has none of these suites for {' or '.join(versions)}")
    return [name for name in versions if name in usable]


def _reject_after_handshake(context: ssl.SSLContext, unlisted: list[str], key: str) -> None:
    """Make handshakes fail, before any data is sent, if they negotiate an `unlisted` cipher suite.

    Python cannot disable individual TLS 1.3 suites in advance.
    """

    def check(connection: ssl.SSLObject | ssl.SSLSocket) -> None:
        if (cipher := connection.cipher()) is not None and cipher[0] in unlisted:
            problem = f"the server chose {cipher[0]}, which is not in {key}: add it there, or disable it at the server"
            raise ssl.SSLError(ssl.SSL_ERROR_SSL, problem)

    class CheckedObject(ssl.SSLObject):
        def do_handshake(self) -> None:
            super().do_handshake()
            check(self)

    class CheckedSocket(ssl.SSLSocket):
        def do_handshake(self, block: bool = False) -> None:
            super().do_handshake(block)
            check(self)

    context.sslobject_class = CheckedObject
    context.sslsocket_class = CheckedSocket


def _openssl_name(suite: str, shown: str) -> str:
    """Return OpenSSL's name of a cipher suite of TLS 1.2, given its name in IANA's registry."""
    found = re.fullmatch(r"(?:TLS|SSL)_(?:(?:RSA_|(\w+_))WITH_(\w+)|EMPTY_RENEGOTIATION_INFO_SCSV)", suite, re.ASCII)
    if found is None:
        raise SecurityError(f"{shown}: {suite} is not the name of a cipher suite")
    cipher = (found[2] or suite).replace("AES_", "AES").replace("CBC_", "").replace("POLY1305_SHA256", "POLY1305")
    return f"{found[1] or ''}{cipher}".replace("_", "-")
