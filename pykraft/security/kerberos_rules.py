"""Maps a Kerberos principal to a user name, as a Kafka broker does; no IO.

Source: clients/.../security/kerberos/KerberosShortNamer.java and KerberosRule.java.
"""

import re
from collections.abc import Iterable, Sequence
from typing import Final

from pykraft.config.java_regex import JavaRegexError, compile_java
from pykraft.security.principals import substitution

LOCAL_RULES_KEY: Final = "sasl.kerberos.principal.to.local.rules"

_PRINCIPAL: Final = re.compile(r"([^/@]+)(?:/([^/@]+))?@([^/@]+)")
_RULE: Final = re.compile(
    r"RULE:\[(?P<count>[0-9]):(?P<format>[^\]]*)\](?:\((?P<filter>[^)]*)\))?"
    r"(?:s/(?P<pattern>[^/]*)/(?P<replacement>[^/]*)/(?P<all>g)?)?/?(?P<case>[LU])?"
)


def is_rule(text: str) -> bool:
    """Whether a text is a valid entry of `sasl.kerberos.principal.to.local.rules`."""
    rule = _RULE.fullmatch(text)
    if rule is None:
        return text == "DEFAULT"
    try:
        for pattern in filter(None, rule.group("filter", "pattern")):
            compile_java(pattern)
    except JavaRegexError:
        return False
    return True


def short_name(principal: str, rules: Iterable[str], default_realm: str) -> str | None:
    """Map a Kerberos principal to a local name by the first matching rule.

    Returns None if no rule matches, or if a rule cannot be applied.
    """
    parts = _PRINCIPAL.fullmatch(principal)
    if parts is None or "${" in principal:  # The value of a placeholder is not known.
        return None
    service, host, realm = parts.groups()
    parameters = [realm, service] if host is None else [realm, service, host]
    for text in rules:
        if text == "DEFAULT":
            if realm == default_realm:
                return service
            continue
        if (rule := _RULE.fullmatch(text)) is None:
            return None
        try:
            name = _apply(rule, parameters)
        except IndexError, JavaRegexError:
            return None
        if name is not None:
            return None if "/" in name or "@" in name else name
    return None


def _apply(rule: re.Match[str], parameters: Sequence[str]) -> str | None:
    if int(rule["count"]) != len(parameters) - 1:
        return None
    name = re.sub(r"\$([0-9]{1,9})", lambda number: parameters[int(number[1])], rule["format"])
    if rule["filter"] is not None and compile_java(rule["filter"]).fullmatch(name) is None:
        return None
    if rule["pattern"] is not None:
        name = substitution(compile_java(rule["pattern"]), rule["replacement"], None if rule["all"] else 1)(name)
    if rule["case"]:
        return name.lower() if rule["case"] == "L" else name.upper()
    return name
