"""The controller, the commands, the preflight and the orchestrator all read a file as Kafka does."""

import codecs
import json
from pathlib import Path

import pytest

from pykraft import testing
from pykraft.cli.controller.settings import configure as configure_controller
from pykraft.cli.main import main, parse
from pykraft.config.errors import ConfigError
from pykraft.config.properties import Properties, properties_text
from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.configs.effective import static_configs
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.toolkit.migration.findings import Severity
from pykraft.toolkit.migration.orchestrator.plans.node_files import NodeFile
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode, SettingsError, differences
from pykraft.toolkit.migration.orchestrator.plans.plan import PlanError
from pykraft.toolkit.migration.preflight.properties import check_properties
from pykraft.toolkit.migration.settings.setting_readers import ACL_AUTHORIZER, STANDARD_AUTHORIZER
from tests.config.providers import PROVIDERS

QUORUM = {"controller.quorum.voters": "7@127.0.0.1:19093", "controller.listener.names": "CONTROLLER"}
CONTROLLER = {"process.roles": "controller", "node.id": "7", "listeners": "CONTROLLER://127.0.0.1:19093", **QUORUM}
MIGRATING = {"zookeeper.connect": "zk:2181", "zookeeper.metadata.migration.enable": "true"}
BROKER = {
    "broker.id": "4",
    "inter.broker.protocol.version": "3.9",
    "listeners": "plaintext://:9092",
    "listener.security.protocol.map": "plaintext:plaintext,controller:plaintext",
    **QUORUM,
    **MIGRATING,
}
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DATA", "data")


def configure(settings, *arguments, encoding="ascii"):
    Path("controller.properties").write_text(properties_text(settings), encoding)
    return configure_controller(parse(["controller", "controller.properties", *arguments]), {})


def format_directory(name, node_id):
    Path(name).mkdir()
    write_meta_properties(Path(name), MetaProperties("MkU3OEVBNTcwNTJENDM2Qg", node_id))


# -- the controller ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("settings", "encoding", "earlier", "node_id"),
    [
        ({"log.dir": "data"}, "ascii", "pykraft-data", 7),
        ({"log.dirs": "data , other"}, "ascii", "data ", 7),
        ({"metadata.log.dir": "${env:DATA}", **PROVIDERS}, "ascii", "${env:DATA}", 7),
        ({"log.dirs": "data"}, "utf-8-sig", "pykraft-data", 7),
        ({"log.dirs": "data"}, "utf-16", "pykraft-data", 1),
    ],
)
def test_the_data_directory_is_chosen_as_in_kafka_and_data_in_a_legacy_location_is_detected(
    settings, encoding, earlier, node_id, caplog
):
    settings |= CONTROLLER
    assert configure(settings, encoding=encoding)[1].data_directory == Path("data")
    format_directory(earlier, node_id)
    with pytest.raises(ConfigError, match=r"holds a cluster, where earlier releases .* now means 'data'"):
        configure(settings, encoding=encoding)
    assert configure(settings, "--data", earlier, encoding=encoding)[1].data_directory == Path(earlier)
    format_directory("data", 7)
    assert configure(settings, encoding=encoding)[1].data_directory == Path("data")
    assert "the controller now uses 'data'" in caplog.text


def test_the_default_data_directory_is_ignored_if_it_belongs_to_another_node():
    format_directory("pykraft-data", 1)
    assert configure({"log.dir": "data", **CONTROLLER})[1].data_directory == Path("data")


def test_the_controller_accepts_lowercase_listeners_synonyms_and_overrides(caplog):
    settings = {
        **CONTROLLER,
        "listeners": "controller://:1",
        "listener.security.protocol.map": "controller:ssl",
        "zookeeper.session.timeout.ms": "5000",
        "delegation.token.master.key": "key ",
    }
    settings["broker.id"] = settings.pop("node.id")
    overrides = [f"--override={key}={value}" for key, value in (PROVIDERS | {"log.dir": "${env:DATA}"}).items()]
    config, node = configure(settings, *overrides)
    assert (config.node_id, config.controller_protocol.name, node.port, node.data_directory.name) == (
        7,
        "SSL",
        1,
        "data",
    )
    assert (config.zookeeper_connection_timeout_ms, config.delegation_token_secret_key) == (5000, "key")
    assert caplog.messages == []
    assert configure({"broker.id": "2"}, "--node-id", "3")[0].node_id == 3


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [
        ("num.partitions", "0", "give at least 1"),
        ("request.timeout.ms", "3000000000", "fits 32 bits"),
        ("min.insync.replicas", "two", "give a whole number"),
        ("broker.id", "8", "differ"),
    ],
)
def test_an_invalid_value_is_an_error_in_a_properties_file_but_only_a_warning_in_the_python_api(
    key, value, reason, caplog
):
    with pytest.raises(ConfigError, match=f"{key}={value}.*{reason}"):
        configure(CONTROLLER | {key: value})
    ControllerConfig.from_properties(CONTROLLER | {key: value})
    assert "Kafka 3.9 would reject this configuration: " in caplog.text
    assert reason in caplog.text


def test_a_listener_missing_from_controller_listener_names_gets_a_warning(caplog):
    configure(CONTROLLER | {"listeners": "CONTROLLER://:1,PLAINTEXT://:2"})
    assert "listeners has PLAINTEXT, which is not in controller.listener.names" in caplog.text


@pytest.mark.parametrize("key", ["num.partitions", "log.dirs", "log.retention.ms", "super.users", "listeners"])
def test_an_unsupported_config_provider_is_an_error_only_if_the_value_is_needed(key):
    unneeded = CONTROLLER | PROVIDERS | {"broker.rack": "${vault:a:b}"}
    assert static_configs(configure(unneeded)[0])["broker.rack"] == "${vault:a:b}"
    with pytest.raises(ConfigError, match=rf"^{key}: \$\{{vault:a:b\}} cannot be resolved"):
        configure(unneeded | {key: "${vault:a:b}"})


@pytest.mark.integration
def test_a_password_from_a_config_provider_authenticates_and_its_literal_placeholder_does_not():
    Path("secrets").write_text("admin=tulip\n")
    placeholder = "${file:secrets:admin}"
    login = f'{PLAIN} username="admin" password="{placeholder}"'
    server = PROVIDERS | {
        "listener.security.protocol.map": "CONTROLLER:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "listener.name.controller.plain.sasl.jaas.config": f'{login} user_admin="{placeholder}";',
        "broker.rack": "${vault:a:b}",
    }
    client = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": f"{login};"}
    clients = [client | {"sasl.jaas.config": f"{login};".replace(placeholder, "tulip")}, client | PROVIDERS, client]
    logs_in = []
    with testing.controller(**{key.replace(".", "_"): value for key, value in server.items()}) as controller:
        for settings in clients:
            Path("client").write_text(properties_text(settings))
            code = main(
                ["migration", "status", "--bootstrap-controller", controller.address, "--command-config", "client"]
            )
            logs_in.append(code != 2)
    assert logs_in == [True, True, False]


@pytest.mark.integration
def test_passing_log_dir_to_a_test_controller_logs_advice_to_use_data_directory(caplog):
    with testing.controller(log_dir="data"):
        assert "log_dir has no effect on a controller in a test: give data_directory" in caplog.messages


# -- the preflight -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("node", ["broker", "controller"])
def test_an_unresolved_placeholder_is_only_a_preflight_warning(node):
    files = {"broker": BROKER | PROVIDERS, "controller": CONTROLLER | MIGRATING | PROVIDERS}
    assert check_properties(files, connect="zk:2181") == []
    for key in files[node].keys() - PROVIDERS.keys():
        found = check_properties(files | {node: files[node] | {key: "${env:DATA}"}}, connect="zk:2181")
        assert [(each.code, each.severity, key in each.problem) for each in found] == [
            ("unknown-value", Severity.WARNING, True)
        ], key


def test_an_unresolved_placeholder_does_not_hide_other_preflight_findings():
    changes = {"broker.id": "${env:ID}", "inter.broker.protocol.version": "3.3 ", "listeners": "PLAINTEXT:9092"}
    found = check_properties({"broker": BROKER | PROVIDERS | changes})
    assert [each.code for each in found] == ["invalid-setting", "inter-broker-protocol", "unknown-value"]


def test_the_preflight_parses_a_utf_16_properties_file_but_warns_about_its_encoding(capsys):
    Path("broker").write_text(properties_text(BROKER), "utf-16")
    assert main(["migration", "preflight", "--properties", "broker", "--json"]) == 1
    codes = [each["code"] for each in json.loads(capsys.readouterr().out)["findings"]]
    assert codes == ["encoding", "not-compared", "no-properties"]


# -- the files of nodes --------------------------------------------------------------------------------------------


def move(data, *modes):
    """Rewrite a broker's properties file for each migration mode in turn, and return its bytes after each."""
    node, found = NodeFile(Path("server.properties"), Kind.BROKER), []
    node.path.write_bytes(data)
    for mode in modes:
        node.begin(node.read().text_for(mode, QUORUM, "zk:2181"))
        node.end(mode)
        found.append(node.path.read_bytes())
        assert mode is Mode.ZOOKEEPER or Path("server.properties.before-migration").read_bytes() == data
    return found


@pytest.mark.parametrize("mark", [b"", codecs.BOM_UTF8])
def test_a_migration_preserves_unrelated_properties_and_a_rollback_restores_the_exact_bytes(mark):
    kept = mark + "# Köln\r\nlisteners = A://:1,\\\r\n   B://:2\r\n".encode()
    data = kept + f"broker.id=4 \r\nzookeeper.connect=zk:2181\r\nauthorizer.class.name={ACL_AUTHORIZER} ".encode()
    _, kraft, _, back = move(data, Mode.MIGRATION, Mode.KRAFT, Mode.MIGRATION, Mode.ZOOKEEPER)
    assert kraft.startswith(kept + f"authorizer.class.name={STANDARD_AUTHORIZER}\r\n".encode())
    assert kraft.endswith(b"process.roles=broker\r\nnode.id=4\r\n")
    assert kraft.count(b"\n") == kraft.count(b"\r\n")
    assert back == data


@pytest.mark.parametrize(
    ("protocols", "expected"),
    [
        ("a:SSL, controller:SSL", "a:SSL, controller:SSL"),
        ("A:SSL, ", "A:SSL,CONTROLLER:PLAINTEXT"),
        ("${env:MAP}", "${env:MAP},CONTROLLER:PLAINTEXT"),
    ],
)
def test_the_controller_listener_is_added_to_the_protocol_map_unless_already_present(protocols, expected):
    text = properties_text(PROVIDERS | {"broker.id": "${env:ID}", "listener.security.protocol.map": protocols})
    kraft = Properties(move(text.encode(), Mode.KRAFT)[0].decode())
    assert (kraft["listener.security.protocol.map"], kraft["node.id"]) == (expected, "${env:ID}")


def test_a_migration_refuses_to_edit_a_file_with_a_byte_order_mark_or_an_authorizer_placeholder():
    with pytest.raises(SettingsError, match=r"^authorizer\.class\.name: .* only the node itself"):
        move(properties_text(PROVIDERS | {"broker.id": "4", "authorizer.class.name": "${env:A}"}).encode(), Mode.KRAFT)
    for encoding in ("utf-16", "utf-8-sig"):
        with pytest.raises(PlanError, match="save it as UTF-8 without a byte-order mark"):
            move("broker.id=4\n".encode(encoding), Mode.MIGRATION)


def test_a_password_placeholder_is_not_redacted_in_a_diff():
    assert differences("zookeeper.ssl.keystore.password=${env:A}", "") == ["- zookeeper.ssl.keystore.password=${env:A}"]
