"""Tests configuring a controller from the environment variables, mounted files and volumes of Kafka's container
images.
"""

import os
import socket
from pathlib import Path
from types import SimpleNamespace

import pytest

from pykraft.cli.container.environment import ROOT, read_environment
from pykraft.cli.controller import settings as controller_settings
from pykraft.cli.controller.settings import configure
from pykraft.cli.main import parse
from pykraft.common.address import HostPort
from pykraft.config.errors import ConfigError
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.server.node import run_node

ID = "MkU3OEVBNTcwNTJENDM2Qg"
COMMON = {
    "NODE_ID": "3",
    "PROCESS_ROLES": "controller",
    "LISTENERS": "QUORUM://:29093",
    "CONTROLLER_LISTENER_NAMES": "QUORUM",
    "CONTROLLER_QUORUM_VOTERS": "3@c3:29093",
}
APACHE = {f"KAFKA_{name}": value for name, value in COMMON.items()}
BITNAMI = {f"KAFKA_CFG_{name}": value for name, value in COMMON.items()}
SASL_SSL = BITNAMI | {
    "KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP": "QUORUM:SASL_SSL",
    "KAFKA_CFG_SASL_MECHANISM_CONTROLLER_PROTOCOL": "PLAIN",
}


@pytest.fixture
def start(tmp_path):
    """Return a function that builds a controller's config from container variables, with `tmp_path` as the root."""
    return lambda variables, *words: configure(
        parse(["controller", "--env", *words]), variables | {ROOT: str(tmp_path)}
    )


def mount(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


def format_directory(path):
    path.mkdir(parents=True)
    write_meta_properties(path, MetaProperties(ID, 3, bytes([3]) * 16, version=1))
    return path


@pytest.mark.parametrize(
    "variables",
    [
        APACHE | {"CLUSTER_ID": ID, "KAFKA_HEAP_OPTS": "-Xmx1G", "KAFKA_ADVERTISED_LISTENERS": ""},
        BITNAMI | {"KAFKA_KRAFT_CLUSTER_ID": ID, "KAFKA_JMX_PORT": "9999"},
        BITNAMI | {"KAFKA_CLUSTER_ID": ID, "KAFKA_CFG_NODE_ID": "9", "KAFKA_NODE_ID": "3"},
    ],
)
def test_container_variables_configure_a_controller_without_warnings(start, variables, caplog):
    config, settings = start(variables)
    assert (config.node_id, config.controller_listener_names, config.voter_ids) == (3, ("QUORUM",), (3,))
    assert (settings.host, settings.port, settings.cluster_id) == ("", 29093, ID)
    assert caplog.messages == []


def test_apache_variables_are_ignored_in_a_bitnami_environment_and_vice_versa(start, caplog):
    config, settings = start(APACHE | {"KAFKA_CFG_NUM_PARTITIONS": "5", "KAFKA_CLUSTER_ID": ID})
    assert (config.num_partitions, settings.cluster_id) == (1, "5L6g3nShT-eMCtK--X86sw")
    config, settings = start(
        BITNAMI | {"KAFKA_BROKER_SESSION_TIMEOUT_MS": "1234", "KAFKA_CFG_NUM_PARTITIONZ": "secret"}
    )
    assert (config.broker_session_timeout_ms, settings.cluster_id) == (9000, None)
    assert [each.rpartition(": ")[2] for each in caplog.messages] == [
        "KAFKA_CFG_NUM_PARTITIONS, KAFKA_CLUSTER_ID",
        "KAFKA_BROKER_SESSION_TIMEOUT_MS, KAFKA_CFG_NUM_PARTITIONZ",
    ]


def test_the_default_cluster_id_is_not_used_for_a_migration_or_a_formatted_directory(start, tmp_path):
    assert start({})[1].cluster_id is None
    assert start(APACHE, "--zookeeper=zookeeper:2181")[1].cluster_id is None
    format_directory(tmp_path / "data")
    assert start(APACHE)[1].cluster_id is None


def test_command_line_options_override_variables_which_override_the_properties_file(start, tmp_path):
    mount(tmp_path / "mnt/shared/config/server.properties", "num.partitions=2\nnode.id=2\nmax.connections=2\n")
    config, settings = start(
        {"KAFKA_NUM_PARTITIONS": "3", "KAFKA_NODE_ID": "3", "CLUSTER_ID": "a"}, "--node-id=4", "--cluster-id=b"
    )
    assert (config.max_connections, config.num_partitions, config.node_id, settings.cluster_id) == (2, 3, 4, "b")
    assert (settings.host, settings.port) == ("0.0.0.0", 9093)


def test_the_variables_for_bitnamis_formatting_get_a_warning(start, caplog):
    start(BITNAMI | {"KAFKA_KRAFT_VERSION": "1", "KAFKA_SKIP_KRAFT_STORAGE_INIT": "true"})
    assert "KAFKA_KRAFT_VERSION, KAFKA_SKIP_KRAFT_STORAGE_INIT" in caplog.text


def test_a_mounted_bitnami_server_properties_makes_kafka_cfg_variables_have_no_effect(start, tmp_path, caplog):
    store = mount(tmp_path / "bitnami/kafka/config/certs/a.jks", "")
    text = "node.id=2\nssl.keystore.location=/opt/bitnami/kafka/config/certs/a.jks\n"
    mount(tmp_path / "bitnami/kafka/config/server.properties", text)
    config, settings = start({"KAFKA_CFG_NODE_ID": "3", "KAFKA_KRAFT_CLUSTER_ID": ID})
    assert (config.node_id, settings.cluster_id, config.properties["ssl.keystore.location"]) == (2, ID, str(store))
    assert "no effect: KAFKA_CFG_NODE_ID" in caplog.text


def test_apache_variables_resolve_secret_files_and_the_jaas_file(tmp_path):
    mount(tmp_path / "etc/kafka/secrets/credentials", "pass word\n")
    variables = {
        "KAFKA_SSL_KEYSTORE_FILENAME": "c.jks",
        "KAFKA_SSL_KEYSTORE_CREDENTIALS": "credentials",
        "KAFKA_SSL_KEY_CREDENTIALS": "not-mounted",
        "KAFKA_OPTS": "-Xss1m -Djava.security.auth.login.config=/j.conf\n -Dother=1",
    }
    assert read_environment(variables | {ROOT: str(tmp_path)}).properties == {
        "ssl.keystore.location": str(tmp_path / "etc/kafka/secrets/c.jks"),
        "ssl.keystore.password": "pass word",
        "java.security.auth.login.config": "/j.conf",
    }


def test_bitnami_tls_and_sasl_variables_become_kafka_properties(tmp_path):
    trusted = mount(tmp_path / "opt/bitnami/kafka/config/certs/kafka.truststore.jks", "")
    variables = SASL_SSL | {
        "KAFKA_CONTROLLER_PASSWORD_FILE": str(mount(tmp_path / "password", "s3\n")),
        "KAFKA_CERTIFICATE_PASSWORD": "store",
        "KAFKA_CFG_SSL_KEY_PASSWORD": "key",
        "KAFKA_TLS_QUORUM_CLIENT_AUTH": "none",
        "KAFKA_CFG_LISTENER_NAME_SASL_SSL_SSL_CLIENT_AUTH": "requested",
    }
    expected = {
        "ssl.client.auth": "required",
        "listener.name.quorum.ssl.client.auth": "none",
        "listener.name.sasl_ssl.ssl.client.auth": "requested",
        "ssl.keystore.location": str(tmp_path / "bitnami/kafka/config/certs/kafka.keystore.jks"),
        "ssl.truststore.location": str(trusted),
        "ssl.keystore.password": "store",
        "ssl.key.password": "key",
        "listener.name.quorum.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.quorum.plain.sasl.jaas.config": "org.apache.kafka.common.security.plain.PlainLoginModule"
        ' required username="controller_user" password="s3" user_controller_user="s3";',
    }
    assert read_environment(variables | {ROOT: str(tmp_path)}).properties.items() >= expected.items()


def test_bitnami_initial_controllers_configure_a_dynamic_quorum(start):
    config, settings = start(BITNAMI | {"KAFKA_INITIAL_CONTROLLERS": f"3@c3:29093:{ID}"})
    assert (config.controller_quorum_voters, config.bootstrap_addresses) == ((), (("c3", 29093),))
    assert [each.id for each in settings.formation.initial_controllers] == [3]


@pytest.mark.parametrize(
    ("variables", "reason"),
    [
        (APACHE | {"KAFKA_PROCESS_ROLES": "broker,controller"}, "only a controller"),
        (BITNAMI | {"KAFKA_NODE_ID_COMMAND": "echo 1"}, "runs no commands"),
        (SASL_SSL, "set KAFKA_CONTROLLER_USER and KAFKA_CONTROLLER_PASSWORD"),
        (SASL_SSL | {"KAFKA_TLS_TYPE": "P12"}, "JKS or PEM"),
        (BITNAMI | {"KAFKA_CFG_ZOOKEEPER_CONNECT": "z:1", "KAFKA_ZOOKEEPER_PROTOCOL": "SSL"}, "ZOOKEEPER_SSL_"),
    ],
)
def test_unsupported_variable_values_are_a_config_error(start, variables, reason):
    with pytest.raises(ConfigError, match=reason):
        start(variables)


def test_the_data_directory_precedence_is_existing_data_then_log_dirs_then_a_mounted_volume(
    start, tmp_path, monkeypatch
):
    configured = {"KAFKA_LOG_DIRS": str(tmp_path / "logs")}
    assert start(configured)[1].data_directory == tmp_path / "logs"
    assert start({})[1].data_directory == tmp_path / "data"
    monkeypatch.setattr(os.path, "ismount", lambda path: path == tmp_path / "bitnami/kafka")
    assert start({})[1].data_directory == tmp_path / "bitnami/kafka/data"
    confluent = format_directory(tmp_path / "var/lib/kafka/data")
    assert start({})[1].data_directory == confluent
    earlier = format_directory(tmp_path / "data")
    assert start(configured)[1].data_directory == earlier
    with pytest.raises(ConfigError, match="both hold a cluster"):
        start({})
    monkeypatch.setattr(os, "access", lambda *_: False)
    monkeypatch.setattr(os, "getuid", lambda: earlier.stat().st_uid + 1)
    with pytest.raises(ConfigError, match=f'user: "{earlier.stat().st_uid}"'):
        start(configured)


@pytest.mark.parametrize(
    ("flags", "is_owner", "remedy"),
    [(os.ST_RDONLY, True, "writable volume"), (os.ST_RDONLY, False, "writable volume"), (0, True, "chmod u+w")],
)
def test_another_user_is_not_advised_where_that_would_not_make_the_data_directory_writable(
    start, tmp_path, monkeypatch, flags, is_owner, remedy
):
    monkeypatch.setattr(os, "access", lambda *_: False)
    monkeypatch.setattr(os, "getuid", lambda: tmp_path.stat().st_uid + (not is_owner))
    monkeypatch.setattr(os, "statvfs", lambda _: SimpleNamespace(f_flag=flags))
    with pytest.raises(ConfigError) as refused:
        start({})
    assert remedy in str(refused.value)
    assert "--user" not in str(refused.value)


async def test_a_busy_default_metrics_port_does_not_stop_the_controller(start, nursery, monkeypatch, caplog):
    with socket.create_server(("127.0.0.1", 0)) as first:
        monkeypatch.setattr(controller_settings, "CONTAINER_METRICS", HostPort(*first.getsockname()))
        node = await nursery.start(run_node, *start({}, "--listen=127.0.0.1:0"), lambda event, **fields: None)
    assert node.leader_id == 1
    assert "Running without metrics" in caplog.text
    assert not start({}, "--metrics=127.0.0.1:0")[1].metrics_are_optional


def test_the_containers_default_host_and_data_directory_are_not_used_outside_a_container():
    config, settings = configure(parse(["controller", "--env"]), {"KAFKA_NODE_ID": "3"})
    assert (config.node_id, settings.host, settings.data_directory) == (3, "127.0.0.1", Path("pykraft-data"))


def test_kafka_variables_without_the_env_flag_get_one_warning(tmp_path, caplog):
    words = ["controller", f"--data={tmp_path}", "--override=num.partitions=2"]
    others = {"KAFKA_HOME": "/opt/kafka", "KAFKA_HEAP_OPTS": "-Xmx1G", "KAFKA_OPTS": "-Da=b"}
    configure(parse([*words, f"--cluster-id={ID}"]), others | {"CLUSTER_ID": ID})
    assert caplog.messages == []
    config, settings = configure(parse(words), others | {"KAFKA_NODE_ID": "3", "CLUSTER_ID": ID})
    assert (config.node_id, settings.cluster_id) == (1, None)
    assert caplog.messages == ["These variables configure the controller only with --env: CLUSTER_ID, KAFKA_NODE_ID"]
