"""Loads the keys and certificates that Kafka's settings name: JKS, PKCS12 or PEM files, or PEM in the settings.

Source: clients/.../security/ssl/DefaultSslEngineFactory.java; sun.security.validator.TrustStoreUtil.
"""

import logging
import os
import ssl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final, NamedTuple

lazy from cryptography.exceptions import UnsupportedAlgorithm
lazy from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
lazy from cryptography.hazmat.primitives.serialization.pkcs12 import (
    PKCS12Certificate,
    PKCS12KeyAndCertificates,
    load_pkcs12,
)

from pykraft.common.user_files import UserFileError, decode
from pykraft.errors import require_extra
from pykraft.security import jks
from pykraft.security.pem import PemBlock, pem_blocks
from pykraft.security.settings import SecurityError, SecuritySettings

log = logging.getLogger(__name__)

STRONGER_CERTIFICATE: Final = (
    "have it issued again, signed with SHA-256 or better, and with RSA keys of at least 2048 bits in its whole chain"
)
_WEAKNESSES: Final = {
    "EE_KEY_TOO_SMALL": "its key is too short",
    "CA_KEY_TOO_SMALL": "the key of its CA is too short",
    "CA_MD_TOO_WEAK": "it is signed with SHA-1 or MD5",
}
_JCEKS_MAGIC: Final = bytes.fromhex("cececece")
_KEYS, _TRUSTED = "ssl.keystore", "ssl.truststore"
_KEY, _CHAIN, _KEY_PASSWORD = "ssl.keystore.key", "ssl.keystore.certificate.chain", "ssl.key.password"
_CERTIFICATES: Final = "ssl.truststore.certificates"


class OwnKey(NamedTuple):
    """A private key and its certificate chain in DER, leaf first."""

    key: PemBlock
    chain: list[bytes]


def load_own_certificate(context: ssl.SSLContext, settings: SecuritySettings) -> list[bytes]:
    """Load the private keys and certificate chains of `ssl.keystore.*` into `context`. Raises SecurityError.

    Returns the leaf certificate of each key, in DER.
    """
    keys = own_keys(settings)
    source = _source(settings, _KEYS, _KEY)
    if len(keys) > 1:
        log.warning("%s has %d private keys: of each algorithm, only the first is used", source, len(keys))
    for key, chain in reversed(keys):
        certificates = b"".join(bytes(PemBlock("CERTIFICATE", each)) for each in chain)
        try:
            with _temporary_file(certificates) as chain_path, _secret_file(bytes(key)) as key_path:
                # Without a password, OpenSSL would prompt on the terminal.
                context.load_cert_chain(chain_path, key_path, settings.get(_KEY_PASSWORD) if key.is_encrypted else "")
        except (OSError, ValueError) as error:
            reason = getattr(error, "reason", None) or "the key or a certificate is not readable"
            if reason in _WEAKNESSES:
                raise SecurityError(
                    f"the certificate in {source} is too weak ({_WEAKNESSES[reason]}): {STRONGER_CERTIFICATE}"
                ) from None
            raise SecurityError(
                f"{source} cannot be used ({reason}): it needs one private key and the certificates for it, and the"
                f" right {settings.key(_KEY_PASSWORD)} if the key is encrypted"
            ) from None
    return [chain[0] for _, chain in keys]


def load_trusted_certificates(context: ssl.SSLContext, settings: SecuritySettings) -> None:
    """Give a context the certificates of `ssl.truststore.*`, or else those of the system. Raises SecurityError."""
    if not settings.is_set(f"{_TRUSTED}.location") and not settings.is_set(_CERTIFICATES):
        context.load_default_certs()
        return
    trusted = b"".join(bytes(PemBlock("CERTIFICATE", each)) for each in trusted_certificates(settings))
    try:
        context.load_verify_locations(cadata=trusted.decode())
    except ssl.SSLError, ValueError:
        source = _source(settings, _TRUSTED, _CERTIFICATES)
        raise SecurityError(f"{source} has no readable certificates: give the certificates of your CAs") from None
    # Java trusts every certificate in the store, whether it is a root or not.
    context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN


def own_keys(settings: SecuritySettings) -> list[OwnKey]:
    """Return the private keys and certificate chains configured by `ssl.keystore.*`.

    Raises SecurityError if they cannot be read or there are none.
    """
    inline = [settings.is_set(_KEY), settings.is_set(_CHAIN)]
    if any(inline) if settings.is_set(f"{_KEYS}.location") else not all(inline):
        raise SecurityError(
            f"TLS needs {settings.key(f'{_KEYS}.location')}, or both {settings.key(_KEY)} and {settings.key(_CHAIN)}:"
            " give one of the two"
        )
    if _is_pem(settings, _KEYS, _KEY):
        return [_pem_key(settings)]
    data = _read_store(settings, _KEYS)
    keys = _jks_keys(settings, data) if data.startswith(jks.MAGIC) else _pkcs12_keys(settings, data)
    if not keys:
        location = settings.shown(f"{_KEYS}.location")
        raise SecurityError(f"{location} has no private key with a certificate: is it a truststore?")
    return keys


def trusted_certificates(settings: SecuritySettings) -> list[bytes]:
    """Return the certificates of `ssl.truststore.*`, in DER. Raises SecurityError.

    As in Java, these include the own certificate of each private key in the store, but not the rest of its chain.
    """
    if settings.is_set(f"{_TRUSTED}.location") and settings.is_set(_CERTIFICATES):
        keys = f"{settings.key(f'{_TRUSTED}.location')} and {settings.key(_CERTIFICATES)}"
        raise SecurityError(f"{keys} are both given: remove one")
    if _is_pem(settings, _TRUSTED, _CERTIFICATES):
        return [block.der for block in _read_pem(settings, _TRUSTED, _CERTIFICATES, "CERTIFICATE")]
    data = _read_store(settings, _TRUSTED)
    if data.startswith(jks.MAGIC):
        entries = _open_jks(settings, _TRUSTED, data)
        return [*entries.trusted, *(entry.chain[0] for entry in entries.keys if entry.chain)]
    store = _open_pkcs12(settings, _TRUSTED, data)
    if store.cert is None:
        return [_der(each) for each in store.additional_certs]
    # Java names the certificates of a chain after their subjects, and OpenSSL does not name them. Entries have aliases.
    named = [each for each in store.additional_certs if b"=" not in (each.friendly_name or b"=")]
    return [_der(each) for each in (store.cert, *named)]


def _source(settings: SecuritySettings, store: str, inline: str) -> str:
    return settings.key(inline) if settings.is_set(inline) else settings.shown(f"{store}.location")


def _is_pem(settings: SecuritySettings, store: str, inline: str) -> bool:
    """Validate a store's type, and return whether it is PEM.

    Raises SecurityError. JKS and PKCS12 each accept both formats, as in Java's compatibility mode.
    """
    type_ = settings.get(f"{store}.type").upper() or "JKS"
    if type_ not in ("JKS", "PKCS12", "PEM"):
        raise SecurityError(f"{settings.shown(f'{store}.type')}: pykraft reads JKS, PKCS12 and PEM")
    if type_ != "PEM" and settings.is_set(inline):
        raise SecurityError(f"{settings.key(inline)} is given: set {settings.key(f'{store}.type')}=PEM")
    if type_ == "PEM" and settings.is_set(f"{store}.password"):
        advice = f"; for an encrypted key, set {_KEY_PASSWORD}" if store == _KEYS else ""
        raise SecurityError(f"{settings.key(f'{store}.password')} cannot be given with PEM: remove it{advice}")
    return type_ == "PEM"


def _read_pem(settings: SecuritySettings, store: str, inline: str, kind: str) -> list[PemBlock]:
    source = _source(settings, store, inline)
    data = None if settings.is_set(inline) else settings.read_file(f"{store}.location")
    try:
        return pem_blocks(settings.get(inline) if data is None else decode(data, source, "latin-1"), kind)
    except ValueError, UserFileError:
        raise SecurityError(f"{source} is not PEM: check the type of the store, and that no line is missing") from None


def _pem_key(settings: SecuritySettings) -> OwnKey:
    source = _source(settings, _KEYS, _KEY)
    keys, chain = _read_pem(settings, _KEYS, _KEY, "PRIVATE KEY"), _read_pem(settings, _KEYS, _CHAIN, "CERTIFICATE")
    if len(keys) != 1 or not chain:
        raise SecurityError(
            f"{source} has {len(keys)} private keys and {len(chain)} certificates: it needs one private key and the"
            " certificates for it"
        )
    if keys[0].is_encrypted != settings.is_set(_KEY_PASSWORD):
        state, advice = ("encrypted", "set") if keys[0].is_encrypted else ("not encrypted", "remove")
        raise SecurityError(f"the key in {source} is {state}: {advice} {settings.key(_KEY_PASSWORD)}")
    if keys[0].label not in ("PRIVATE KEY", "ENCRYPTED PRIVATE KEY"):
        log.warning("Kafka could not read the key in %s: convert it to PKCS#8 with `openssl pkcs8 -topk8`", source)
    return OwnKey(keys[0], [block.der for block in chain])


def _read_store(settings: SecuritySettings, store: str) -> bytes:
    data, location = settings.read_file(f"{store}.location"), settings.shown(f"{store}.location")
    if data.startswith(_JCEKS_MAGIC):
        raise SecurityError(f"{location} is a JCEKS store: convert it to PKCS12 with keytool -importkeystore")
    if not data.startswith(jks.MAGIC) and b"-----BEGIN" in data:
        raise SecurityError(f"{location} is PEM: set {settings.key(f'{store}.type')}=PEM")
    return data


def _cannot_open(settings: SecuritySettings, store: str, reason: str) -> SecurityError:
    return SecurityError(f"{settings.shown(f'{store}.location')} cannot be opened: {reason}")


def _open_jks(settings: SecuritySettings, store: str, data: bytes) -> jks.Jks:
    try:
        return jks.read_jks(data, settings.get(f"{store}.password") or None)
    except jks.WrongPasswordError:
        reason = f"{settings.key(f'{store}.password')} is wrong, or the file is damaged"
    except jks.JksError as error:
        reason = str(error)
    raise _cannot_open(settings, store, reason)


def _jks_keys(settings: SecuritySettings, data: bytes) -> list[OwnKey]:
    entries = [entry for entry in _open_jks(settings, _KEYS, data).keys if entry.chain]
    password = settings.get(_KEY_PASSWORD) or settings.get(f"{_KEYS}.password")
    try:
        return [OwnKey(PemBlock("PRIVATE KEY", jks.decrypt_key(entry, password)), entry.chain) for entry in entries]
    except jks.WrongPasswordError:
        reason = f"{settings.key(_KEY_PASSWORD)} is {'wrong' if settings.is_set(_KEY_PASSWORD) else 'missing'}"
    except jks.JksError as error:
        reason = str(error)
    raise _cannot_open(settings, _KEYS, reason)


def _open_pkcs12(settings: SecuritySettings, store: str, data: bytes) -> PKCS12KeyAndCertificates:
    require_extra("cryptography", "tls", f"the PKCS12 file {settings.shown(f'{store}.location')}")
    try:
        return load_pkcs12(data, settings.get(f"{store}.password").encode() or None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        reason = f"{settings.key(f'{store}.password')} is wrong, or the file is neither JKS nor PKCS12"
        raise _cannot_open(settings, store, reason) from None


def _pkcs12_keys(settings: SecuritySettings, data: bytes) -> list[OwnKey]:
    store = _open_pkcs12(settings, _KEYS, data)
    if settings.get(_KEY_PASSWORD) not in ("", settings.get(f"{_KEYS}.password")):
        reason = f"{settings.key(_KEY_PASSWORD)} is wrong: in a PKCS12 file the key has the password of the store"
        raise _cannot_open(settings, _KEYS, reason)
    if store.key is None or store.cert is None:
        return []
    # The other certificates are in no order, and include the trusted entries.
    others = {each.certificate.subject: each for each in store.additional_certs}
    chain = [store.cert]
    while (last := chain[-1].certificate).issuer != last.subject and last.issuer in others:
        chain.append(others.pop(last.issuer))
    key = store.key.private_bytes(Encoding.DER, PrivateFormat.PKCS8, NoEncryption())
    return [OwnKey(PemBlock("PRIVATE KEY", key), [_der(each) for each in chain])]


def _der(entry: PKCS12Certificate) -> bytes:
    return entry.certificate.public_bytes(Encoding.DER)


@contextmanager
def _temporary_file(content: bytes) -> Iterator[str]:
    with NamedTemporaryFile(prefix="pykraft-", suffix=".pem") as file:  # mode 600
        file.write(content)
        file.flush()
        yield file.name


@contextmanager
def _secret_file(content: bytes) -> Iterator[str]:
    """Yield a path from which `content` can be read, since `ssl` loads keys only from paths.

    The path is a pipe, which keeps a decrypted key off the disk. A temporary file is used if there is no /dev/fd, or if
    the content does not fit into the pipe.
    """
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb"):
        written = 0
        with os.fdopen(writer, "wb"), suppress(BlockingIOError):
            os.set_blocking(writer, False)
            written = os.write(writer, content)
        if written == len(content) and Path(f"/dev/fd/{reader}").exists():
            yield f"/dev/fd/{reader}"
        else:
            with _temporary_file(content) as path:
                yield path
