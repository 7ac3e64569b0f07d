"""The IP addresses that java.net.InetAddress.getByName reads without looking up a name."""

import re
from ipaddress import IPv4Address, IPv6Address
from typing import Final, NamedTuple

from pykraft.common.java.numbers import is_integer

_IPV4_CHARACTERS_MAX: Final = 15
_DECIMAL_FIELDS: Final = re.compile(r"[0-9]+(?:\.[0-9]+){0,3}")
_C_NUMBER: Final = re.compile(r"0[xX](?P<hex>[0-9a-fA-F]+)|(?P<octal>0[0-7]*)|(?P<decimal>[1-9][0-9]{0,9})")
_BASES: Final = {"hex": 16, "octal": 8, "decimal": 10}
_LEADING_ZEROS: Final = re.compile(r"(?<![^:])0+(?=[0-9a-fA-F])")
_LITERAL_STARTS: Final = frozenset("0123456789abcdefABCDEF:")


class AddressLiteral(NamedTuple):
    """An IP address with an optional network interface, as in `fe80::1%eth0`.

    Java accepts an interface only if it exists on the host.
    """

    address: IPv4Address | IPv6Address
    interface: str | None = None


def parse_address(text: str) -> AddressLiteral | None:
    """Parse an IP address literal as Java does. Return None for a host name, and raise ValueError for invalid text."""
    if "\0" in text:
        raise ValueError(f"{text!r} has a NUL character")
    if text.startswith("["):
        if not text.endswith("]"):
            raise ValueError(f"{text!r} lacks the closing bracket")
        return _ipv6(text[1:-1])
    if text[:1] not in _LITERAL_STARTS:
        return None
    if ":" in text:
        return _ipv6(text)
    if (address := _ipv4(text)) is not None:
        return AddressLiteral(address)
    if _is_ipv4_in_c(text):
        raise ValueError(f"{text!r} is an address in a notation that Java rejects as ambiguous")
    return None


def _ipv4(text: str) -> IPv4Address | None:
    """Parse a decimal IPv4 literal as Java does, or return None. Leading zeros do not make a field octal."""
    if len(text) > _IPV4_CHARACTERS_MAX or not _DECIMAL_FIELDS.fullmatch(text):
        return None
    return _joined([int(field) for field in text.split(".")])


def _is_ipv4_in_c(text: str) -> bool:
    """Return whether inet_aton reads the text, whose fields may be hexadecimal or octal."""
    fields = []
    for field in text.split("."):
        found = _C_NUMBER.fullmatch(field)
        if found is None or found.lastgroup is None:
            return False
        fields.append(int(found[found.lastgroup], _BASES[found.lastgroup]))
    return _joined(fields) is not None


def _joined(fields: list[int]) -> IPv4Address | None:
    """Combine numeric fields into an IPv4 address, or return None. The last field fills all remaining bytes."""
    *leading, last = fields
    remaining_bytes = 4 - len(leading)
    if remaining_bytes < 1 or any(field > 0xFF for field in leading) or last >= 1 << 8 * remaining_bytes:
        return None
    return IPv4Address(bytes(leading) + last.to_bytes(remaining_bytes))


def _ipv6(text: str) -> AddressLiteral:
    written, has_scope, scope = text.partition("%")
    groups, colon, last = written.rpartition(":")
    if last.count(".") == 3 and (embedded := _ipv4(last)) is not None:
        written = f"{groups}{colon}{embedded}"
    address = IPv6Address(_LEADING_ZEROS.sub("", written))
    if has_scope and (not scope or address.ipv4_mapped is not None):
        raise ValueError(f"{text!r} has an invalid scope")
    is_numbered = scope.isascii() and scope.isdecimal() and is_integer(scope, 32)
    return AddressLiteral(address.ipv4_mapped or address, scope if has_scope and not is_numbered else None)
