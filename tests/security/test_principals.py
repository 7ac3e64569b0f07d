"""Tests of principal mapping rules, which use Java's regex syntax.

tests/with_kafka/oracle compares the results for generated rules with those of Java's regex engine.
"""

import pytest

from pykraft.security.principals import principal_rules
from pykraft.security.settings import SecurityError


@pytest.mark.parametrize(
    ("rule", "name", "principal"),
    [
        (r"^CN=(\p{Alnum}+),.*$/$1/", "CN=ann1,OU=ops", "ann1"),
        (r"^CN=(?<who>[^,]+),.*$/${who}-$1/U", "CN=ann,OU=ops", "ANN-ANN"),
        (r"^CN=(\w+),.*$/$1/", "CN=zoë,OU=ops", None),
        (r"^(?i)cn=([a-z&&[^x]]+).*/$1/", "CN=AnXy", "An"),
        (r"\QCN=a.b\E/$0!/", "CN=a.b", "CN=a.b!"),
        (r"CN=(.*)/$1$2/", "CN=a", "a$2"),
        (r"CN=(.*)/$1/", "CN=a\u2028b", None),
    ],
)
def test_a_mapping_rule_turns_a_distinguished_name_into_a_principal(rule, name, principal):
    assert principal_rules(f"RULE:{rule}")[0](name) == principal


@pytest.mark.parametrize(
    ("rule", "reason"),
    [
        (r"\bCN=(.*)/$1/", r"\b is not supported"),
        (r"(?U)CN=(\w+)/$1/", "the flag U is not supported"),
        (r"CN=(\p{IsGreek}+)/$1/", "only POSIX classes and general categories"),
        ("(?P<who>.*)/$1/", "nothing to repeat"),
        ("[[^b]&&&]/x/", "ampersand"),
        ("(.*)*/$1/", "can be empty"),
        ("(?:OU=(..),)*.*/$1/", "use (?:…)"),
        ("(" * 5000 + "/x/", "nested more than 50 deep"),
        ("(.*)/${who}/", "names no group"),
    ],
    ids=lambda text: text[:30],
)
def test_a_rule_with_unsupported_java_regex_syntax_is_refused(rule, reason):
    with pytest.raises(SecurityError) as refused:
        principal_rules(f"RULE:{rule}")
    assert reason in str(refused.value)
