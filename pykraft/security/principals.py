"""Maps a client's TLS certificate to its principal, using ssl.principal.mapping.rules.

Distinguished names are formatted as by Java's X500Principal.getName.
Source: clients/.../security/ssl/SslPrincipalMapper.java, .../authenticator/DefaultKafkaPrincipalBuilder.java.
"""

import re
from collections.abc import Callable
from itertools import islice
from typing import Final

lazy from cryptography.x509 import Name, NameAttribute, load_der_x509_certificate

from pykraft.config.java_regex import JavaRegexError, compile_java, find_all
from pykraft.security.der import split_der
from pykraft.security.settings import ANONYMOUS, HandshakeError, SecurityError

RULES_KEY: Final = "ssl.principal.mapping.rules"

_PART: Final = r"(?:\\.|[^\\/])*"
_RULE: Final = re.compile(rf"\s*(?:(DEFAULT)|RULE:({_PART})/({_PART})/([LU]?))?\s*(?:,|\Z)", re.ASCII)
_PIECE: Final = re.compile(r"\$([0-9]{1,9})|\$\{([a-zA-Z0-9]+)\}|\\(.)|([^$\\]+)|.", re.DOTALL)
_KEYWORDS: Final = {
    "2.5.4.3": "CN",
    "2.5.4.6": "C",
    "2.5.4.7": "L",
    "2.5.4.8": "ST",
    "2.5.4.9": "STREET",
    "2.5.4.10": "O",
    "2.5.4.11": "OU",
    "0.9.2342.19200300.100.1.1": "UID",
    "0.9.2342.19200300.100.1.25": "DC",
}
"""The keywords that RFC 2253 defines for attribute types, by object identifier."""

type Rule = Callable[[str], "str | None"]
"""A mapping rule: returns the user name for a distinguished name, or None if it does not apply."""


def principal_rules(text: str) -> list[Rule]:
    """Parse `ssl.principal.mapping.rules` into a list of rules. Raises SecurityError."""
    text = text.strip()
    rules: list[Rule] = []
    position = 0
    while position < len(text):
        found = _RULE.match(text, position)
        if found is None:
            raise SecurityError(
                f"{RULES_KEY}: the text from character {position + 1} is not a rule; write DEFAULT or"
                " RULE:pattern/replacement/, with L or U at the end for lower or upper case"
            )
        position = found.end()
        default, pattern, replacement, letters = found.groups()
        if default:
            rules.append(str)
        elif pattern is not None:
            rules.append(_rule(pattern, replacement, letters))
    return rules


def _rule(pattern: str, replacement: str, letters: str) -> Rule:
    try:
        compiled = compile_java(pattern)
    except JavaRegexError as error:
        raise SecurityError(
            f"{RULES_KEY}: {pattern!r} is not a regular expression that pykraft can apply as Java does: {error}"
        ) from None
    try:
        substitute = substitution(compiled, _escape_missing_groups(replacement, compiled.groups))
    except JavaRegexError as error:
        raise SecurityError(f"{RULES_KEY}: the replacement {replacement!r} {error}") from None

    def apply(name: str) -> str | None:
        if compiled.fullmatch(name) is None:
            return None
        result = substitute(name)
        return result.lower() if letters == "L" else result.upper() if letters == "U" else result

    return apply


def substitution(pattern: re.Pattern[str], replacement: str, count: int | None = None) -> Callable[[str], str]:
    """Return a function that replaces all matches, or the first `count`, as Java does. Raises JavaRegexError."""
    pieces = _pieces(replacement, pattern)

    def apply(name: str) -> str:
        result, done = "", 0
        for found in islice(find_all(pattern, name), count):
            result += name[done : found.start()]
            result += "".join(each if isinstance(each, str) else found[each] or "" for each in pieces)
            done = found.end()
        return result + name[done:]

    return apply


def _escape_missing_groups(replacement: str, groups: int) -> str:
    """Escape references such as `$4` to groups that the pattern lacks, so that they become literal text.

    Nothing is escaped if the pattern has no groups. As in Kafka, each backslash is inserted at the reference's original
    index, so backslashes after the first are misplaced, which usually makes the replacement invalid.
    """
    escaped = replacement
    if groups:
        for found in re.finditer(r"\$([1-9])", replacement):
            if int(found[1]) > groups:
                escaped = f"{escaped[: found.start()]}\\{escaped[found.start() :]}"
    return escaped


def _pieces(replacement: str, pattern: re.Pattern[str]) -> list[str | int]:
    """Split a replacement into texts and group numbers, as Java's Matcher does. Raises JavaRegexError."""
    pieces: list[str | int] = []
    for found in _PIECE.finditer(replacement):
        digits, name, escaped, plain = found.groups()
        if digits and int(digits[0]) <= pattern.groups:
            size = 1  # A digit belongs to the number only while such a group exists.
            while size < len(digits) and int(digits[: size + 1]) <= pattern.groups:
                size += 1
            pieces += int(digits[:size]), digits[size:]
        elif name in pattern.groupindex:
            pieces.append(pattern.groupindex[name])
        elif escaped or plain:
            pieces.append(escaped or plain)
        else:
            raise JavaRegexError(rf"has {found[0]}, which names no group of the pattern: add (…) there, or write \$")
    return pieces


def principal_of(certificate: bytes | None, rules: list[Rule]) -> str:
    """Return the principal for a client's verified DER certificate, or ANONYMOUS for None. Raises HandshakeError."""
    if certificate is None:
        return ANONYMOUS
    name = distinguished_name(load_der_x509_certificate(certificate).subject)
    for rule in rules:
        principal = rule(name)
        if principal is not None:
            return f"User:{principal}"
    raise HandshakeError(
        f"no rule of {RULES_KEY} applies to the client's certificate, {name}: add one, such as DEFAULT"
    )


def distinguished_name(name: Name) -> str:
    """Format a distinguished name as Java does, with the last part first, as in `CN=broker-1,O=example`."""
    return ",".join("+".join(map(_attribute, part)) for part in reversed(name.rdns))


def _attribute(attribute: NameAttribute[str | bytes]) -> str:
    keyword = _KEYWORDS.get(attribute.oid.dotted_string)
    if keyword is None:
        return f"{attribute.oid.dotted_string}=#{_encoded_value(attribute).hex()}"
    value = re.sub(r'([,=+<>#;"\\])', r"\\\1", str(attribute.value))
    escaped = re.sub(r"^ +| +$", lambda spaces: spaces[0].replace(" ", r"\ "), value)
    return f"{keyword}={escaped}"


def _encoded_value(attribute: NameAttribute[str | bytes]) -> bytes:
    """Return the DER encoding of an attribute's value, by encoding a name with only that attribute."""
    data = Name([attribute]).public_bytes()
    for _ in range(3):  # Name, RelativeDistinguishedName, AttributeTypeAndValue (RFC 5280)
        data = split_der(data)[0]
    return split_der(data)[1]
