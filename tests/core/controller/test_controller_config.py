"""Parsing of the controller's configuration, compared with Kafka's config definitions."""

import pytest

from pykraft.config.errors import ConfigError
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.controller_config import SETTINGS, ControllerConfig, parse_setting

OWN_DEFAULTS = {
    "node.id": 1,
    "zookeeper.connection.timeout.ms": 18_000,
    "inter.broker.listener.name": "PLAINTEXT",
    "controller.listener.names": ("CONTROLLER",),
    "max.connections": 4_096,
}
KEYS_OF_THE_AUTHORIZER = {"super.users", "allow.everyone.if.no.acl.found"}
KEYS_AFTER_3_9 = {
    "controller.quorum.auto.join.enable",
    "controller.quorum.fetch.max.bytes",
    "controller.quorum.fetch.snapshot.max.bytes",
}


def test_defaults_are_kafkas_except_those_meant_to_differ() -> None:
    found = {}
    for key in SETTINGS.keys() - KEYS_OF_THE_AUTHORIZER - KEYS_AFTER_3_9:
        kafkas = BROKER_CONFIGS[key].default
        default = getattr(ControllerConfig(), SETTINGS[key])
        if default != ("" if kafkas is None else parse_setting(key, kafkas)):
            found[key] = default
    assert found == OWN_DEFAULTS


def test_defaults_have_the_types_of_their_fields() -> None:
    config = ControllerConfig()
    assert (config.zookeeper_set_acl, config.broker_session_timeout_ms, config.zookeeper_connect) == (False, 9_000, "")
    assert config == ControllerConfig.from_properties({})


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [
        ("alter.config.policy.class.name", "org.example.Policy", "a policy is a Java class"),
        ("create.topic.policy.class.name", "org.example.Policy", "a policy is a Java class"),
    ],
)
def test_an_unsupported_setting_is_a_config_error(key: str, value: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=f"^{key}={value}: {reason}"):
        ControllerConfig.from_properties({key: value})
    for harmless in ("", "false"):
        ControllerConfig.from_properties({key: harmless})


def test_a_setting_without_effect_gets_a_warning_that_has_no_secret(caplog) -> None:
    ControllerConfig.from_properties(
        {"password.encoder.iterations": "4096", "eligible.leader.replicas.enable": "FALSE"}
    )
    assert caplog.messages == []
    ControllerConfig.from_properties({"metric.reporters": "org.example.Reporter", "password.encoder.old.secret": "a"})
    assert [message.partition(" has no effect: ")[0] for message in caplog.messages] == [
        "metric.reporters=org.example.Reporter",
        "password.encoder.old.secret",
    ]


def test_per_ip_connection_overrides_are_parsed_as_host_and_limit() -> None:
    key = "max.connections.per.ip.overrides"
    config = ControllerConfig.from_properties({key: "127.0.0.1:5, ::1:6,kafka.example:0"})
    assert config.max_connections_per_ip_overrides == (("127.0.0.1", 5), ("::1", 6), ("kafka.example", 0))
    with pytest.raises(ConfigError, match=f"^{key}=127.0.0.1: '127.0.0.1' is no host with a number"):
        ControllerConfig.from_properties({key: "127.0.0.1"})


def test_max_connections_per_ip_0_requires_overrides() -> None:
    with pytest.raises(ConfigError, match="can be set to zero only if"):
        ControllerConfig.from_properties({"max.connections.per.ip": "0"})
    ControllerConfig.from_properties({"max.connections.per.ip": "0", "max.connections.per.ip.overrides": "::1:1"})


def test_the_inter_broker_listener_name_defaults_to_the_inter_broker_protocol() -> None:
    protocol = {"security.inter.broker.protocol": "SSL"}
    config = ControllerConfig.from_properties(protocol)
    assert (config.inter_broker_listener_name, config.inter_broker_protocol) == ("SSL", SecurityProtocol.SSL)
    named = ControllerConfig.from_properties({**protocol, "inter.broker.listener.name": "PLAINTEXT"})
    assert named.inter_broker_protocol is SecurityProtocol.PLAINTEXT
