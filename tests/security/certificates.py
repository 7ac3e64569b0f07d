"""Certificates for tests: a CA and what it signs."""

from datetime import UTC, datetime
from functools import cache
from pathlib import Path

import trustme
from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
    pkcs12,
)
from cryptography.x509 import load_pem_x509_certificate

HOST = "127.0.0.1"
LONG_AGO = datetime(2001, 1, 1, tzinfo=UTC)
STORES = Path(__file__).parent / "stores"
"""The directory of key stores that stores/make.sh created with keytool. They use a different CA than `authority()`."""
STORE_PASSWORD, KEY_PASSWORD = "store-secret", "key-secret"


@cache
def authority() -> trustme.CA:
    """Return the CA that all tests share, because creating one is slow."""
    return trustme.CA()


def client_certificate(name: str, *, expired: bool = False) -> trustme.LeafCert:
    """Issue a client certificate with the subject `CN=name,OU=clients,O=trustme v…`."""
    return authority().issue_cert(
        f"{name}.example", common_name=name, organization_unit_name="clients", not_after=LONG_AGO if expired else None
    )


def key_file(folder: Path, *names: str) -> Path:
    """Write a PEM file for ssl.keystore.location with a new key and a certificate for `names`, and return its path."""
    path = folder / f"{'-'.join(names) or 'server'}.pem"
    issued = authority().issue_cert(*(names or (HOST, "localhost")))
    key = load_pem_private_key(issued.private_key_pem.bytes(), None)
    pkcs8 = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    path.write_bytes(b"".join([pkcs8, *(each.bytes() for each in issued.cert_chain_pems)]))
    return path


def trust_file(folder: Path) -> Path:
    """A PEM file with the CA, as ssl.truststore.location takes it."""
    path = folder / "ca.pem"
    authority().cert_pem.write_to_path(path)
    return path


def pkcs12_file(folder: Path, password: str) -> Path:
    """Write a PKCS12 file with a new private key and a certificate for localhost, and return its path."""
    issued = authority().issue_cert(HOST, "localhost")
    certificate = load_pem_x509_certificate(issued.cert_chain_pems[0].bytes())
    key = load_pem_private_key(issued.private_key_pem.bytes(), None)
    assert isinstance(key, EllipticCurvePrivateKey)
    encryption = BestAvailableEncryption(password.encode())
    path = folder / "server.p12"
    path.write_bytes(pkcs12.serialize_key_and_certificates(b"server", key, certificate, None, encryption))
    return path
