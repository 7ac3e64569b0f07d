"""Reads Java's key store format JKS, which needs nothing but SHA-1.

A file is a header, the entries, and a digest of the password and all that precedes the digest. Numbers are big-endian.

    header  magic u32, version u32 (1 or 2), number of entries u32
    entry   tag u32, alias (u16 + bytes), date u64, and then
            tag 1: protected key (u32 + bytes), number of certificates u32, certificates
            tag 2: one trusted certificate
    certificate  in version 2 its type (u16 + bytes); DER (u32 + bytes)

Source: sun.security.provider.JavaKeyStore, sun.security.provider.KeyProtector.
"""

import hashlib
import hmac
from typing import Final, NamedTuple

from pykraft.security.der import split_der

MAGIC: Final = bytes.fromhex("feedfeed")
KEY_BYTES_MAX: Final = 64 * 1024
_DIGEST_BYTES: Final = 20
_DIGEST_SALT: Final = b"Mighty Aphrodite"
_KEY_PROTECTOR: Final = bytes.fromhex("2b060104012a02110101")
"""The object identifier 1.3.6.1.4.1.42.2.17.1.1."""
_PRIVATE_KEY, _TRUSTED_CERTIFICATE = 1, 2


class JksError(ValueError):
    """The file is damaged. The message says how."""


class WrongPasswordError(JksError):
    """A digest does not match: the password is wrong, or the file has been changed."""


class KeyEntry(NamedTuple):
    """A private key that is still encrypted, and its certificates in DER, the key's own first."""

    protected_key: bytes
    chain: list[bytes]


class Jks(NamedTuple):
    """The entries of a file; the trusted certificates are in DER."""

    keys: list[KeyEntry]
    trusted: list[bytes]


class _Reader:
    def __init__(self, data: bytes) -> None:
        self._data = data
        self.position = 0

    def take(self, size: int) -> bytes:
        if size > len(self._data) - self.position:
            raise JksError("the file is cut off")
        self.position += size
        return self._data[self.position - size : self.position]

    def number(self, size: int = 4) -> int:
        return int.from_bytes(self.take(size))

    def sized(self, size: int = 4) -> bytes:
        return self.take(self.number(size))

    def certificate(self, version: int) -> bytes:
        if version == 2 and self.sized(2).upper() not in (b"X.509", b"X509"):
            raise JksError("a certificate is not X.509")
        return self.sized()


def read_jks(data: bytes, password: str | None) -> Jks:
    """Parse a JKS key store, and return its private keys and trusted certificates. Raises JksError.

    As in Java, the file's integrity digest is not checked if `password` is None.
    """
    reader, store = _Reader(data), Jks([], [])
    if reader.take(4) != MAGIC or (version := reader.number()) not in (1, 2):
        raise JksError("the header is not that of JKS version 1 or 2")
    for _ in range(reader.number()):
        tag = reader.number()
        reader.sized(2)
        reader.take(8)
        if tag == _PRIVATE_KEY:
            key = reader.sized()
            store.keys.append(KeyEntry(key, [reader.certificate(version) for _ in range(reader.number())]))
        elif tag == _TRUSTED_CERTIFICATE:
            store.trusted.append(reader.certificate(version))
        else:
            raise JksError(f"an entry has the unknown tag {tag}")
    if password is not None:
        expected = _digest(password, _DIGEST_SALT + data[: reader.position])
        if not hmac.compare_digest(expected, reader.take(_DIGEST_BYTES)):
            raise WrongPasswordError("the digest of the file does not match")
    return store


def decrypt_key(entry: KeyEntry, password: str) -> bytes:
    """Return the private key in PKCS #8. Raises JksError."""
    try:
        algorithm, rest = split_der(split_der(entry.protected_key)[0])
        identifier, protected = split_der(algorithm)[0], split_der(rest)[0]
    except ValueError:
        raise JksError("a private key is cut off") from None
    if identifier != _KEY_PROTECTOR or not 2 * _DIGEST_BYTES < len(protected) <= KEY_BYTES_MAX:
        raise JksError("a private key is not protected as in JKS")
    block, encrypted = protected[:_DIGEST_BYTES], protected[_DIGEST_BYTES:-_DIGEST_BYTES]
    stream = bytearray()
    while len(stream) < len(encrypted):
        block = _digest(password, block)
        stream += block
    key = bytes(a ^ b for a, b in zip(encrypted, stream, strict=False))
    if not hmac.compare_digest(_digest(password, key), protected[-_DIGEST_BYTES:]):
        raise WrongPasswordError("the digest of a private key does not match")
    return key


def _digest(password: str, data: bytes) -> bytes:
    return hashlib.sha1(password.encode("utf-16-be", "surrogatepass") + data).digest()
