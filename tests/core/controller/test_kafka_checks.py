"""A controller configuration that Kafka would reject gets a warning that names the setting.

The tests in `tests/with_kafka/oracle` compare these checks with Kafka's own.
"""

import pytest

from pykraft.config.errors import ConfigError, UnknownValueError
from pykraft.config.kafka_config import KafkaConfig
from pykraft.core.controller.configs.broker_definitions import dynamic_config_problem
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.kafka_checks import invalid_values, kafka_rejection_reasons
from pykraft.core.controller.configs.validators import validator
from pykraft.core.controller.known_keys import check_keys
from pykraft.core.controller.releases import DEFAULT_RELEASE

VALID = {
    "process.roles": "controller",
    "node.id": "1",
    "controller.quorum.voters": "1@host:9093",
    "controller.listener.names": "CONTROLLER",
    "listeners": "CONTROLLER://host:9093",
    "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT",
}


@pytest.mark.parametrize(
    ("release", "key", "value", "is_rejected"),
    [
        ("3.9", "log.retention.ms", "0", True),
        ("3.9", "log.retention.ms", "-1", False),
        ("3.9", "log.roll.ms", "0", True),
        ("3.9", "log.roll.ms", "1", False),
        ("4.0", "controller.quorum.voters", "1@text host:9093", True),
        ("3.9", "controller.quorum.voters", "1@text host:9093", False),
        ("3.9", "remote.log.manager.copier.thread.pool.size", "0", True),
        ("3.9", "remote.log.storage.manager.class.name", "", True),
        ("3.9", "broker.id", "2", True),
        ("3.9", "broker.id", "1", False),
        ("4.2", "log.dirs", "/a,,/b", True),
        ("4.1", "log.dirs", "/a,,/b", False),
        ("3.9", "log.dirs", "", True),
        ("3.9", "control.plane.listener.name", "INTERNAL", True),
        ("4.0", "control.plane.listener.name", "INTERNAL", False),
        ("3.9", "connections.max.idle.ms", "100", True),
        ("3.9", "connections.max.idle.ms", "101", False),
        ("3.9", "controller.listener.names", "controller", True),
        ("3.9", "controller.listener.names", "CONTROLLER,INTERNAL", True),
        ("3.9", "listeners", "CONTROLLER://host:9093,INTERNAL://host:9092", True),
        ("3.9", "advertised.listeners", "CONTROLLER://0.0.0.0:9093", True),
        ("3.9", "inter.broker.listener.name", "UNMAPPED", True),
        ("4.1", "inter.broker.listener.name", "CONTROLLER", True),
        ("4.0", "inter.broker.listener.name", "CONTROLLER", False),
    ],
)
def test_a_setting_that_kafka_would_reject_is_named_in_a_warning(caplog, release, key, value, is_rejected):
    ControllerConfig.from_properties(VALID | {key: value}, release)
    warnings = [message for message in caplog.messages if "would reject" in message]
    assert [key in warning for warning in warnings] == ([True] if is_rejected else [])


def test_strict_mode_rejects_an_invalid_value():
    with pytest.raises(ConfigError, match=r"log\.retention\.ms"):
        ControllerConfig.from_properties(VALID | {"log.retention.ms": "0"}, strict=True)


SASL = {"security.inter.broker.protocol": "SASL_PLAINTEXT", "sasl.mechanism.inter.broker.protocol": "PLAIN"}


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({"advertised.listeners": "UNMAPPED://host:1"}, "UNMAPPED"),
        ({"inter.broker.listener.name": "INTERNAL", "security.inter.broker.protocol": "PLAINTEXT"}, "both"),
        (SASL, "sasl.enabled.mechanisms"),
        (SASL | {"sasl.enabled.mechanisms": "GSSAPI,PLAIN"}, None),
    ],
)
def test_conflicting_settings_get_a_warning_unless_warnings_are_off(caplog, changes, named):
    ControllerConfig.from_properties(VALID | changes, warn=False)
    ControllerConfig.from_properties(VALID | changes)
    assert [named in message for message in caplog.messages if "would reject" in message] == ([True] if named else [])


def test_empty_controller_listener_names_is_a_config_error():
    with pytest.raises(ConfigError, match=r"controller\.listener\.names"):
        ControllerConfig.from_properties({"controller.listener.names": ""})


def test_a_group_setting_of_a_later_release_is_known_but_a_misspelt_one_is_not():
    with pytest.raises(ConfigError, match=r"^group\.consumer\.misspelt"):
        check_keys(["group.consumer.regex.refresh.interval.ms", "group.consumer.misspelt"])


def test_one_error_names_all_read_only_configs_in_a_dynamic_update():
    dynamic = {"log.cleaner.threads": "2"}
    assert dynamic_config_problem(dynamic, per_broker=True) is None
    problem = dynamic_config_problem(dynamic | {"node.id": "1", "log.dirs": "/a"}, per_broker=True)
    assert problem.endswith("Set(node.id, log.dirs)")


@pytest.mark.parametrize("key", ["group.consumer.session.timeout.ms", "remote.log.storage.system.enable"])
def test_an_unresolvable_config_provider_reference_fails_startup_only_for_a_needed_setting(tmp_path, key):
    unresolved = f"${{file:{tmp_path}/missing:key}}"
    properties = VALID | {
        "config.providers": "file",
        "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
        "plugin.password": unresolved,
    }
    assert ControllerConfig.from_properties(properties).node_id == 1
    with pytest.raises(UnknownValueError, match=key):
        ControllerConfig.from_properties(properties | {key: unresolved})


@pytest.mark.parametrize(("protocol", "is_invalid"), [("SSL", False), ("TLS", True)])
def test_the_inter_broker_protocol_must_be_a_security_protocol(protocol, is_invalid):
    key = "security.inter.broker.protocol"
    reasons = invalid_values(KafkaConfig.of(VALID | {key: protocol}), [], DEFAULT_RELEASE)
    assert [key in reason for reason in reasons] == ([True] if is_invalid else [])


def test_missing_listeners_get_no_warning_because_they_have_a_default():
    config = KafkaConfig.of({key: value for key, value in VALID.items() if key != "listeners"})
    assert list(kafka_rejection_reasons(config, DEFAULT_RELEASE)) == []


def test_an_unknown_config_validator_raises_not_implemented_error():
    with pytest.raises(NotImplementedError, match="PowerOfTwo"):
        validator("PowerOfTwo", DEFAULT_RELEASE)
