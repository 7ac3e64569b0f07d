"""From a client's certificate to the name that the cluster's rules know.

Source: clients/.../security/ssl/SslPrincipalMapper.java, .../authenticator/DefaultKafkaPrincipalBuilder.java; the
name of the certificate is what Java's X500Principal.getName gives.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from pykraft.security.settings import ANONYMOUS, HandshakeError, SecurityError

if TYPE_CHECKING:
    from cryptography.x509 import Name, NameAttribute

KEY: Final = "ssl.principal.mapping.rules"

_PART: Final = r"(?:\\.|[^\\/])*"
_RULE: Final = re.compile(rf"\s*(?:(DEFAULT)|RULE:({_PART})/({_PART})/([LU]?))?\s*(?:,|$)")
_GROUP_OR_ESCAPED: Final = re.compile(r"\$(\d+)|\\(.)", re.DOTALL)
_NAMED: Final = {
    "2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.7": "L", "2.5.4.8": "ST", "2.5.4.9": "STREET", "2.5.4.10": "O",
    "2.5.4.11": "OU", "0.9.2342.19200300.100.1.1": "UID", "0.9.2342.19200300.100.1.25": "DC",
}  # fmt: skip
"""The types that RFC 2253 has words for, by their object identifiers."""

Rule: TypeAlias = Callable[[str], "str | None"]
"""The name that a rule makes of a distinguished name; None if it does not apply."""


def principal_rules(text: str) -> list[Rule]:
    """The rules of `ssl.principal.mapping.rules`, in their order. Raises SecurityError."""
    text = text.strip()
    rules: list[Rule] = []
    position = 0
    while position < len(text):
        found = _RULE.match(text, position)
        if found is None:
            raise SecurityError(
                f"{KEY}={text}: {text[position:]!r} is not a rule; write DEFAULT or RULE:pattern/replacement/, with L"
                " or U"
                " at the end for lower or upper case"
            )
        position = found.end()
        default, pattern, replacement, letters = found.groups()
        if default:
            rules.append(str)
        elif pattern is not None:
            rules.append(_rule(text, pattern, replacement, letters))
    return rules


def _rule(text: str, pattern: str, replacement: str, letters: str) -> Rule:
    try:
        compiled = re.compile(pattern)
    except re.error as error:
        raise SecurityError(f"{KEY}={text}: {pattern!r} is not a regular expression: {error}") from None

    if not compiled.groups and any(piece[1] for piece in _GROUP_OR_ESCAPED.finditer(replacement)):
        raise SecurityError(f"{KEY}={text}: {replacement!r} names a group, and {pattern!r} has none: use (…) there")

    def expand(found: re.Match[str]) -> str:
        def part(piece: re.Match[str]) -> str:
            if piece[1] is None:
                return piece[2]
            # Only as many digits belong to the number as there are groups; what names none stands for itself.
            digits = next((n for n in range(len(piece[1]), 0, -1) if int(piece[1][:n]) <= compiled.groups), 0)
            return (found[int(piece[1][:digits])] or "") + piece[1][digits:] if digits else piece[0]

        return _GROUP_OR_ESCAPED.sub(part, replacement)

    def apply(name: str) -> str | None:
        if compiled.fullmatch(name) is None:
            return None
        name = compiled.sub(expand, name)
        return name.lower() if letters == "L" else name.upper() if letters == "U" else name

    return apply


def principal_of(certificate: bytes | None, rules: list[Rule]) -> str:
    """The principal of a client that proved to have this certificate, in DER. Raises HandshakeError."""
    if certificate is None:
        return ANONYMOUS
    from cryptography.x509 import load_der_x509_certificate

    name = distinguished_name(load_der_x509_certificate(certificate).subject)
    for rule in rules:
        principal = rule(name)
        if principal is not None:
            return f"User:{principal}"
    raise HandshakeError(f"no rule of {KEY} applies to the client's certificate, {name}: add one, such as DEFAULT")


def distinguished_name(name: Name) -> str:
    """A name as Java writes it: the last part first, as in `CN=broker-1,O=example`."""
    return ",".join("+".join(map(_attribute, part)) for part in reversed(name.rdns))


def _attribute(attribute: NameAttribute[str | bytes]) -> str:
    word = _NAMED.get(attribute.oid.dotted_string)
    if word is None:
        return f"{attribute.oid.dotted_string}=#{_encoded_value(attribute).hex()}"
    value = re.sub(r'([,=+<>#;"\\])', r"\\\1", str(attribute.value))
    at_ends = re.sub(r"^ +| +$", lambda spaces: spaces[0].replace(" ", r"\ "), value)
    return f"{word}={at_ends}"


def _encoded_value(attribute: NameAttribute[str | bytes]) -> bytes:
    """The value in DER, which stands at the end of a name that has this attribute only."""
    from cryptography.x509 import Name

    data = Name([attribute]).public_bytes()
    for _ in range(3):  # Name, RelativeDistinguishedName, AttributeTypeAndValue (RFC 5280)
        data = data[_header_size(data) :]
    return data[2 + data[1] :]


def _header_size(data: bytes) -> int:
    """Of type and length before a value in DER."""
    return 2 + (data[1] & 0x7F if data[1] & 0x80 else 0)
