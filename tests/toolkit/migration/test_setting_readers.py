"""Tests the table of which nodes read each setting. tests/with_kafka/oracle compares its keys with Kafka's."""

from fnmatch import fnmatchcase

import pytest

from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.toolkit.migration.settings.setting_readers import ALLOW_EVERYONE, GROUPS, SUPER_USERS, group_of, is_secret

KEYS = [*BROKER_CONFIGS, SUPER_USERS, ALLOW_EVERYONE]


def test_every_config_key_belongs_to_a_group_and_every_group_pattern_matches_a_key():
    assert [key for key in KEYS if group_of(key) is None] == []
    for group in GROUPS:
        keys = [key for key in KEYS if group_of(key) is group]
        assert [each for each in group.patterns.split() if not any(fnmatchcase(key, each) for key in keys)] == []


@pytest.mark.parametrize(
    ("key", "value", "expected"),
    [
        ("super.users", "User:CN=a,O=b", False),
        ("ssl.key.password", "${env:PASSWORD}", False),
        ("ldap.java.naming.security.credentials", "x", True),
        ("ssl.keystore.location", "/a.jksssl.keystore.password=x", True),
        ("sasl.oauthbearer.token.endpoint.url", "https://user:x@idp.example/token", True),
        ("listeners", "A://a:1,B://[::1]:2", False),
    ],
)
def test_settings_are_classified_as_secret_by_key_and_value(key, value, expected):
    assert is_secret(key, value) is expected
