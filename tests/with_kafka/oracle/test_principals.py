"""Distinguished names and ssl.principal.mapping.rules give the same principals in pykraft as in Kafka."""

import subprocess
from itertools import product
from pathlib import Path
from typing import Final

from cryptography.x509 import Name, NameAttribute, RelativeDistinguishedName
from cryptography.x509.oid import NameOID, ObjectIdentifier

from pykraft.lab import jars
from pykraft.security.principals import distinguished_name, principal_rules
from pykraft.security.settings import SecurityError
from tests.support.jvm import quick_java

SOURCE: Final = Path(__file__).parent / "PrincipalOracle.java"
TIMEOUT_S: Final = 120
VALUES: Final = (
    "broker-1",
    "a b",
    " first",
    "last ",
    "  both  ",
    'a,b+c"d\\e<f>g;h',
    "#x",
    "x#=y",
    "Jürgen Łoś",
    "日本",
    "a/b",
    "a$1",
)
RULES: Final = (
    "DEFAULT",
    "RULE:^CN=(.*?),.*$/$1/",
    "RULE:^CN=(.*?),OU=(.*?),O=(.*?)$/$1@$2/L,DEFAULT",
    "RULE:CN=([^,]+).*/$1/U",
    "RULE:^.*CN=([a-z]+).*$/$12-$0-$3/,DEFAULT",
    "RULE:.*/x/",
    "RULE:^CN=(.*?)(,.*)?$/\\$1\\/$1/L , DEFAULT",
    "",
    "RULE:^no$/x/",
    "RULE:^CN=(.*)$/",
    "nonsense",
    "DEFAULT,nonsense",
    "RULE:CN/x/,",
    "RULE:.*/$1/",
)


def names() -> list[Name]:
    """Return certificate subjects with special characters, many attribute types, and a multi-valued RDN."""

    def at(kind: ObjectIdentifier, value: str) -> NameAttribute[str]:
        return NameAttribute(kind, value)

    found = [Name([at(NameOID.ORGANIZATION_NAME, "Org"), at(NameOID.COMMON_NAME, value)]) for value in VALUES]
    kinds = (
        NameOID.ORGANIZATIONAL_UNIT_NAME,
        NameOID.LOCALITY_NAME,
        NameOID.STATE_OR_PROVINCE_NAME,
        NameOID.STREET_ADDRESS,
        NameOID.DOMAIN_COMPONENT,
        NameOID.USER_ID,
        NameOID.EMAIL_ADDRESS,
        NameOID.SERIAL_NUMBER,
        NameOID.TITLE,
    )
    found += [Name([at(kind, "value"), at(NameOID.COMMON_NAME, "x")]) for kind in kinds]
    found.append(Name([at(NameOID.EMAIL_ADDRESS, "a" * 200 + "@example.org")]))
    two = RelativeDistinguishedName([at(NameOID.COMMON_NAME, "x"), at(NameOID.USER_ID, "7")])
    found.append(Name([RelativeDistinguishedName([at(NameOID.COUNTRY_NAME, "DE")]), two]))
    return found


def mapped(name: Name, rules: str) -> str:
    try:
        results = (rule(distinguished_name(name)) for rule in principal_rules(rules))
        return next((result for result in results if result is not None), "none")
    except SecurityError:
        return "refused"


def test_mapping_rules_turn_certificate_subjects_into_the_same_principals_as_in_kafka() -> None:
    cases = list(product(names(), RULES))
    done = subprocess.run(
        [*quick_java(), "-Dfile.encoding=UTF-8", "-cp", jars.ensure(), str(SOURCE)],
        input="".join(f"{name.public_bytes().hex()} {rules}\n" for name, rules in cases),
        capture_output=True,
        text=True,
        encoding="utf-8",
        timeout=TIMEOUT_S,
        check=True,
    )
    theirs = done.stdout.split("\n")[:-1]
    different = [
        (distinguished_name(name), rules, mapped(name, rules), their)
        for (name, rules), their in zip(cases, theirs, strict=True)
        if mapped(name, rules) != their
    ]
    assert different == []
