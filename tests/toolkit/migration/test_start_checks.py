"""The preflight's verdict on whether Kafka starts with a file that an operator has written."""

import re

import pytest

from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.properties import Properties
from pykraft.toolkit.migration.preflight.properties import check_properties
from pykraft.toolkit.migration.preflight.tree import SurveyedCluster
from pykraft.toolkit.migration.settings import start_checks

MAP = "listener.security.protocol.map"
FLAG = "zookeeper.metadata.migration.enable"
QUORUM = "controller.quorum.voters=3000@c:9093\ncontroller.listener.names=CONTROLLER\n"
MIGRATING = f"{QUORUM}zookeeper.connect=zk:2181\n{FLAG}=true\n"
BROKER = f"broker.id=1\ninter.broker.protocol.version=3.9\n{MIGRATING}"
KRAFT_BROKER = f"process.roles=broker\nnode.id=1\nlisteners=PLAINTEXT://b:9092\n{QUORUM}"
NAMED = "listeners=INTERNAL://b:9092,EXTERNAL://b:9094\ninter.broker.listener.name=INTERNAL\n"
MIGRATED = SurveyedCluster(is_migrated=True)


def verdict(text, facts=MIGRATED, connect=None):
    return [f"{each.severity} {each.id}" for each in check_properties({"f": Properties(text)}, facts, connect)]


@pytest.mark.parametrize(
    ("lines", "expected"),
    [
        (f"{NAMED}{MAP}=INTERNAL:PLAINTEXT,EXTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT\n", []),
        (f"{NAMED}{MAP}=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT\n", ["blocker listener-protocol-map:f"]),
        (f"listeners=PLAINTEXT://b:9092\n{MAP}=CONTROLLER:PLAINTEXT\n", ["blocker listener-protocol-map:f"]),
        (f"{MAP}=CONTROLLER:PLAINTEXT\n", ["warning listener-protocol-map:f"]),
        (f"{NAMED}config.providers=env\n{MAP}=${{env:MAP}}\n", ["warning unknown-value:f"]),
    ],
    ids=["whole", "replaced", "without the default", "without listeners", "from a provider"],
)
def test_a_broker_needs_a_security_protocol_for_each_of_its_listeners(lines, expected):
    assert verdict(BROKER + lines) == expected


def test_the_advice_for_a_broker_without_a_protocol_map_gives_a_file_that_passes():
    text = f"{BROKER}listeners=PLAINTEXT://b:9092,SSL://b:9094\n"
    (finding,) = check_properties({"f": Properties(text)})
    (advised,) = re.findall(r"(?:\w+:\w+,)*CONTROLLER:PLAINTEXT", finding.remedy)
    assert verdict(f"{text}{MAP}={advised}\n") == []


def test_a_controller_that_listens_on_every_address_gets_only_a_warning():
    text = f"process.roles=controller\nnode.id=3000\n{MIGRATING}listeners=CONTROLLER://0.0.0.0:9093\n"
    assert verdict(text) == ["warning rejected-by-kafka:f:listeners"]


@pytest.mark.parametrize(
    ("lines", "severity"),
    [
        (f"{FLAG}=False\n", "warning"),
        (f"{FLAG}=true\n", "blocker"),
        (f"{FLAG}=false\nzookeeper.connect=z\n", "blocker"),
    ],
)
def test_of_the_zookeeper_settings_in_a_kraft_brokers_file_only_the_default_flag_does_not_block(lines, severity):
    assert verdict(KRAFT_BROKER + lines) == [f"{severity} zookeeper-left:f"]


def test_a_kraft_broker_is_blocked_as_too_early_only_if_zookeeper_was_read():
    assert verdict(KRAFT_BROKER, None) == ["warning kraft-mode-too-early:f"]
    assert verdict(KRAFT_BROKER, SurveyedCluster(), "zk:2181") == ["blocker kraft-mode-too-early:f"]


def test_a_control_plane_listener_that_was_removed_from_listeners_blocks():
    lines = f"listeners=PLAINTEXT://b:9092\n{MAP}=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CONTROL:PLAINTEXT\n"
    found = verdict(f"{BROKER}{lines}control.plane.listener.name=CONTROL\n")
    assert "blocker control-plane-listener:f:control.plane.listener.name" in found


@pytest.mark.parametrize("key", ["listeners", "advertised.listeners"])
def test_the_blocker_about_a_brokers_controller_listener_names_the_setting_that_has_it(key):
    config = KafkaConfig.of({"controller.listener.names": "CONTROLLER", key: "PLAINTEXT://b:9092,CONTROLLER://b:9093"})
    (finding,) = start_checks.no_controller_listener("broker", config)
    assert (f" {key} " in finding.problem, finding.remedy.split()[-1]) == (True, key)
