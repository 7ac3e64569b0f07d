"""Keys and certificates from where Kafka's settings say: PEM or PKCS12, in files or in the settings themselves.

Source: clients/.../security/ssl/DefaultSslEngineFactory.java.
"""

from __future__ import annotations

import secrets
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import TYPE_CHECKING, Final

from pykraft.errors import require_extra
from pykraft.security.settings import SecurityError, SecuritySettings

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.serialization.pkcs12 import PKCS12KeyAndCertificates

JKS_BEGINS: Final = bytes.fromhex("feedfeed")


def load_own_certificate(context: ssl.SSLContext, settings: SecuritySettings) -> None:
    """Give a context the key and certificates of `ssl.keystore.*`. Raises SecurityError."""
    location = settings.get("ssl.keystore.location")
    source = f"ssl.keystore.location={location}" if location else "ssl.keystore.key with ssl.keystore.certificate.chain"
    with _key_file(settings) as (path, password):
        try:
            # Without a password ssl would ask on the terminal.
            context.load_cert_chain(path, password=password)
        except ssl.SSLError as error:
            raise SecurityError(
                f"{source} cannot be used ({error.reason or 'no key and certificate in it'}): it needs one private key"
                " and the certificates for it, and ssl.key.password if the key is encrypted"
            ) from None
        except OSError as error:
            raise SecurityError(f"{source} cannot be read: {error.strerror}") from None


@contextmanager
def _key_file(settings: SecuritySettings) -> Iterator[tuple[str, str]]:
    """A PEM file with the key and the certificates, and the key's password: ssl reads no other source."""
    type_, location = settings.get("ssl.keystore.type") or "JKS", settings.get("ssl.keystore.location")
    key, chain = settings.get("ssl.keystore.key"), settings.get("ssl.keystore.certificate.chain")
    password = settings.get("ssl.key.password")
    if bool(location) == bool(key and chain):
        raise SecurityError(
            "TLS needs ssl.keystore.location, or both ssl.keystore.key and ssl.keystore.certificate.chain: give one of"
            " the two"
        )
    if type_ == "PEM" and location:
        yield location, password
        return
    if type_ == "PEM":
        content = f"{key}\n{chain}\n".encode()
    elif location:
        password = secrets.token_hex()
        content = _as_pem(_read_pkcs12(settings, "ssl.keystore"), location, password)
    else:
        raise SecurityError(f"ssl.keystore.key is given, and ssl.keystore.type={type_}: set ssl.keystore.type=PEM")
    with NamedTemporaryFile(prefix="pykraft-", suffix=".pem") as file:
        file.write(content)
        file.flush()
        yield file.name, password


def load_trusted_certificates(context: ssl.SSLContext, settings: SecuritySettings) -> None:
    """Give a context the certificates of `ssl.truststore.*`, or those of the system. Raises SecurityError."""
    type_, location = settings.get("ssl.truststore.type") or "JKS", settings.get("ssl.truststore.location")
    given = settings.get("ssl.truststore.certificates")
    if not location and not given:
        context.load_default_certs()
        return
    if location and given:
        raise SecurityError("ssl.truststore.location and ssl.truststore.certificates are both given: remove one")
    if type_ == "PEM":
        trusted: str | bytes = given or _read(location, "ssl.truststore").decode("ascii", "ignore")
    elif location:
        from cryptography.hazmat.primitives.serialization import Encoding

        store = _read_pkcs12(settings, "ssl.truststore")
        trusted = b"".join(each.certificate.public_bytes(Encoding.DER) for each in store.additional_certs)
    else:
        raise SecurityError(
            f"ssl.truststore.certificates is given, and ssl.truststore.type={type_}: set ssl.truststore.type=PEM"
        )
    try:
        context.load_verify_locations(cadata=trusted)
    except (ssl.SSLError, ValueError):
        source = f"ssl.truststore.location={location}" if location else "ssl.truststore.certificates"
        raise SecurityError(f"{source} has no readable certificates: give the certificates of your CAs") from None
    # Java trusts what is in the store, be it the last certificate of a chain or not.
    context.verify_flags |= ssl.VerifyFlags.VERIFY_X509_PARTIAL_CHAIN


def _read(location: str, store: str) -> bytes:
    try:
        return Path(location).read_bytes()
    except OSError as error:
        raise SecurityError(f"{store}.location={location} cannot be read: {error.strerror}") from None


def _read_pkcs12(settings: SecuritySettings, store: str) -> PKCS12KeyAndCertificates:
    """The PKCS12 file of a store; Java makes and reads them under the type JKS, too. Raises SecurityError."""
    type_, location = settings.get(f"{store}.type") or "JKS", settings.get(f"{store}.location")
    if type_ not in ("JKS", "PKCS12"):
        raise SecurityError(f"{store}.type={type_}: pykraft reads PEM and PKCS12")
    data = _read(location, store)
    if data.startswith(JKS_BEGINS):
        raise SecurityError(
            f"{store}.location={location} is in Java's old format JKS. Convert it with: keytool -importkeystore"
            f" -srckeystore {location} -destkeystore {location}.p12 -deststoretype PKCS12"
        )
    require_extra("cryptography", "tls", f"{store}.type={type_}")
    from cryptography.hazmat.primitives.serialization import pkcs12

    try:
        return pkcs12.load_pkcs12(data, settings.get(f"{store}.password").encode() or None)
    except ValueError:
        raise SecurityError(
            f"{store}.location={location} cannot be opened: {store}.password is wrong, or the file is not PKCS12"
        ) from None


def _as_pem(store: PKCS12KeyAndCertificates, location: str, password: str) -> bytes:
    """The key, encrypted with `password`, and its certificates. Raises SecurityError."""
    from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, Encoding, PrivateFormat

    if store.key is None or store.cert is None:
        raise SecurityError(
            f"ssl.keystore.location={location} has no private key with a certificate: is it a truststore?"
        )
    key = store.key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, BestAvailableEncryption(password.encode()))
    certificates = [store.cert, *store.additional_certs]
    return key + b"".join(each.certificate.public_bytes(Encoding.PEM) for each in certificates)
