"""A configuration that Kafka would reject gets a warning that names the setting. `tests/oracle` compares with Kafka."""

import pytest

from pykraft.controller.configs.controller_config import ConfigError, ControllerConfig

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
def test_the_warning_names_the_setting(caplog, release, key, value, is_rejected):
    ControllerConfig.from_properties(VALID | {key: value}, release)
    warnings = [message for message in caplog.messages if "would reject" in message]
    assert [key in warning for warning in warnings] == ([True] if is_rejected else [])


def test_a_strict_reading_refuses_an_invalid_value():
    with pytest.raises(ConfigError, match=r"log\.retention\.ms"):
        ControllerConfig.from_properties(VALID | {"log.retention.ms": "0"}, strict=True)
