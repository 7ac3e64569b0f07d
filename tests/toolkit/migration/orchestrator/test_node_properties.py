"""Tests how a node's server.properties is rewritten for each mode, leaving unrelated settings unchanged."""

import pytest

from pykraft.toolkit.migration.orchestrator.plans.node_properties import (
    Kind,
    Mode,
    NodeProperties,
    SettingsError,
    controller_addresses,
    differences,
    in_mode,
    mode_of,
    parse,
)

ZOOKEEPER = "zk:2181/kafka"
CONTROLLER_TEXT = """\
process.roles=controller
node.id=3000
controller.quorum.voters=3000@c1:9093,3001@c2:9093
controller.listener.names=CONTROLLER
listeners=CONTROLLER://c1:9093
listener.security.protocol.map=CONTROLLER:SSL,INTERNAL:SSL
"""
CONTROLLER = parse(CONTROLLER_TEXT)
BROKER_TEXT = """\
# broker 1, rack b
broker.id=1
listeners=INTERNAL://b1:9092
listener.security.protocol.map=INTERNAL:SSL
zookeeper.connect=zk:2181/kafka
zookeeper.ssl.truststore.password=hush
inter.broker.protocol.version=3.9
authorizer.class.name=kafka.security.authorizer.AclAuthorizer

# bytes
log.segment.bytes = 1000000
"""


def broker(mode: Mode, now: str = BROKER_TEXT, before: str = BROKER_TEXT) -> str:
    return in_mode(mode, Kind.BROKER, now, before, CONTROLLER, ZOOKEEPER)


def controller(mode: Mode, now: str = CONTROLLER_TEXT) -> str:
    return in_mode(mode, Kind.CONTROLLER, now, CONTROLLER_TEXT, CONTROLLER, ZOOKEEPER)


def test_migration_mode_adds_the_controller_quorum_settings_to_a_brokers_properties() -> None:
    assert differences(BROKER_TEXT, broker(Mode.MIGRATION)) == [
        "+ controller.listener.names=CONTROLLER",
        "+ controller.quorum.voters=3000@c1:9093,3001@c2:9093",
        "- listener.security.protocol.map=INTERNAL:SSL",
        "+ listener.security.protocol.map=INTERNAL:SSL,CONTROLLER:SSL",
        "+ zookeeper.metadata.migration.enable=true",
    ]


def test_kraft_mode_removes_a_brokers_zookeeper_settings() -> None:
    text = broker(Mode.KRAFT, broker(Mode.MIGRATION))
    assert differences(broker(Mode.MIGRATION), text) == [
        "- authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
        "+ authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "- broker.id=1",
        "- inter.broker.protocol.version=3.9",
        "+ node.id=1",
        "+ process.roles=broker",
        "- zookeeper.connect=zk:2181/kafka",
        "- zookeeper.metadata.migration.enable=true",
        "- zookeeper.ssl.truststore.password=[hidden]",
    ]
    assert "# broker 1, rack b\n" in text
    assert "log.segment.bytes = 1000000\n" in text


def test_a_controller_has_zookeeper_settings_only_in_migration_mode() -> None:
    migrating = controller(Mode.MIGRATION)
    assert differences(CONTROLLER_TEXT, migrating) == [
        "+ zookeeper.connect=zk:2181/kafka",
        "+ zookeeper.metadata.migration.enable=true",
    ]
    assert controller(Mode.KRAFT, migrating) == CONTROLLER_TEXT
    assert controller(Mode.ZOOKEEPER, migrating) == CONTROLLER_TEXT


@pytest.mark.parametrize("mode", Mode)
def test_the_properties_for_a_mode_do_not_depend_on_the_previous_mode(mode: Mode) -> None:
    """The result does not depend on the previous mode, so an interrupted step can be repeated."""
    assert {broker(mode, broker(through)) for through in Mode} == {broker(mode)}
    assert mode_of(parse(broker(mode))) is mode


def test_a_rollback_keeps_settings_that_were_edited_during_the_migration() -> None:
    changed = broker(Mode.KRAFT).replace("1000000", "2000000") + "num.io.threads=16\n"
    back = broker(Mode.ZOOKEEPER, changed)
    assert differences(BROKER_TEXT, back) == [
        "- log.segment.bytes=1000000",
        "+ log.segment.bytes=2000000",
        "+ num.io.threads=16",
    ]


def test_a_broker_without_a_protocol_map_gets_kafkas_default_plus_the_controller_listener() -> None:
    text = broker(Mode.MIGRATION, "broker.id=1\n", "broker.id=1\n")
    protocols = parse(text)["listener.security.protocol.map"].split(",")
    assert protocols == [
        "PLAINTEXT:PLAINTEXT",
        "SSL:SSL",
        "SASL_PLAINTEXT:SASL_PLAINTEXT",
        "SASL_SSL:SASL_SSL",
        "CONTROLLER:SSL",
    ]


def test_a_missing_broker_id_or_settings_backup_or_quorum_address_raises_settings_error() -> None:
    with pytest.raises(
        SettingsError, match=r"broker\.id is not set: set it to the id in the broker's meta\.properties"
    ):
        broker(Mode.KRAFT, "log.dirs=/a\n", "log.dirs=/a\n")
    by_hand = broker(Mode.MIGRATION)
    with pytest.raises(SettingsError, match="no backup of the broker's ZooKeeper-mode settings"):
        broker(Mode.ZOOKEEPER, by_hand, by_hand)
    by_hand = broker(Mode.KRAFT)
    with pytest.raises(SettingsError, match="no backup of the broker's ZooKeeper-mode settings"):
        broker(Mode.MIGRATION, by_hand, by_hand)
    with pytest.raises(SettingsError, match=r"name no quorum: set controller\.quorum\.voters"):
        controller_addresses({})


def test_controller_addresses_are_read_from_quorum_voters_or_bootstrap_servers() -> None:
    assert controller_addresses(CONTROLLER) == ["c1:9093", "c2:9093"]
    assert controller_addresses({"controller.quorum.bootstrap.servers": "c1:1, c2:2"}) == ["c1:1", "c2:2"]


FLAG = "zookeeper.metadata.migration.enable"
PASSWORD = "zookeeper.ssl.truststore.password"


@pytest.mark.parametrize(
    ("text", "mode"),
    [
        (f"process.roles=broker\n{FLAG}=true\n", Mode.KRAFT),
        (f"process.roles=broker\nconfig.providers=env\n{FLAG}=${{env:FLAG}}\n", Mode.KRAFT),
        (f"process.roles=\n{FLAG}=true\n", Mode.MIGRATION),
        (f"process.roles=controller\n{FLAG}=TRUE\n", Mode.MIGRATION),
        (f"process.roles=controller\n{FLAG}=false\n", Mode.KRAFT),
    ],
)
def test_the_migration_flag_decides_the_mode_of_every_node_but_a_kraft_broker(text, mode):
    assert mode_of(parse(text)) is mode


def test_a_broker_that_leaves_kraft_mode_keeps_the_zookeeper_values_of_its_file():
    edited = f"{broker(Mode.KRAFT)}{FLAG}=false\nzookeeper.connect=new:2181\n{PASSWORD}=\n"
    back = parse(broker(Mode.ZOOKEEPER, edited))
    assert (back["zookeeper.connect"], back[PASSWORD], back.get(FLAG)) == ("new:2181", "", None)


def test_a_zookeeper_setting_that_was_removed_in_migration_mode_stays_removed_but_the_backup_keeps_the_address():
    edited = "".join(line for line in broker(Mode.MIGRATION).splitlines(True) if ZOOKEEPER not in line)
    edited = edited.replace(f"{PASSWORD}=hush\n", "")
    assert not {"zookeeper.connect", PASSWORD} & parse(broker(Mode.ZOOKEEPER, edited)).keys()
    backup = parse(NodeProperties(Kind.BROKER, edited, BROKER_TEXT).original())
    assert (backup.get("zookeeper.connect"), backup.get(PASSWORD)) == (ZOOKEEPER, None)


def test_a_controller_with_an_empty_address_gets_that_of_the_plan_in_migration_mode():
    text = controller(Mode.MIGRATION, f"{CONTROLLER_TEXT}zookeeper.connect=\n")
    assert parse(text)["zookeeper.connect"] == ZOOKEEPER
    by_hand = f"{CONTROLLER_TEXT}zookeeper.connect=\n{FLAG}=false\n"
    text = in_mode(Mode.MIGRATION, Kind.CONTROLLER, by_hand, by_hand, CONTROLLER, ZOOKEEPER)
    assert parse(text)["zookeeper.connect"] == ZOOKEEPER
