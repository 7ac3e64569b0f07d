"""Reads the names in an X.509 certificate (RFC 5280), so that a listener needs no extra to compare certificates."""

from typing import Final, NamedTuple

from pykraft.security.der import der_values, split_der

_VERSION_TAG: Final = 0xA0
_EXTENSIONS_TAG: Final = 0xA3
_SUBJECT_INDEX: Final = 4
_ALTERNATIVE_NAMES_OID: Final = bytes((0x55, 0x1D, 0x11))


class CertificateNames(NamedTuple):
    """A certificate's distinguished name and its subject alternative names, in forms that serve only to be compared.

    As in Java's X500Principal, letter case, runs of spaces and the type of a string do not count in the `subject`.
    """

    subject: tuple[frozenset[tuple[bytes, bytes]], ...]
    alternatives: frozenset[tuple[int, bytes]]


def certificate_names(der: bytes) -> CertificateNames:
    """Return the names in a certificate that OpenSSL has accepted."""
    signed, _ = split_der(split_der(der)[0])
    fields = [(tag, content) for tag, content in der_values(signed) if tag != _VERSION_TAG]
    subject = tuple(frozenset(map(_attribute, _contents(part))) for part in _contents(fields[_SUBJECT_INDEX][1]))
    extensions = (each for tag, found in fields if tag == _EXTENSIONS_TAG for each in _contents(split_der(found)[0]))
    values = {oid: value for oid, *_, value in map(_contents, extensions)}
    names = split_der(values[_ALTERNATIVE_NAMES_OID])[0] if _ALTERNATIVE_NAMES_OID in values else b""
    return CertificateNames(subject, frozenset(der_values(names)))


def _contents(data: bytes) -> list[bytes]:
    return [content for _, content in der_values(data)]


def _attribute(data: bytes) -> tuple[bytes, bytes]:
    oid, value = _contents(data)
    return oid, b" ".join(value.lower().split())
