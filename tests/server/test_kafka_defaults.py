"""Tests that unset properties get KafkaConfig's defaults when pykraft is launched in place of a Kafka controller."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from pykraft.cli import launched
from pykraft.cli.main import parse
from pykraft.config.errors import ConfigError
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.controller.configs.broker_definitions import BROKER_CONFIGS
from pykraft.core.controller.configs.controller_config import SETTINGS, parse_setting
from pykraft.core.controller.configs.release_definitions import broker_definitions
from pykraft.core.migration import passwords
from pykraft.protocol.api import releases
from pykraft.security import support
from pykraft.security.kerberos_settings import Renewal
from pykraft.security.oauth import TokenValidator
from pykraft.security.provider_keys import ProviderKeys
from pykraft.security.settings import SecurityError, SecuritySettings
from pykraft.security.tls_contexts import client_context, server_context
from pykraft.security.zookeeper import ZooKeeperSecurity
from pykraft.server import kafka_defaults
from tests.security.certificates import pkcs12_file, trust_file
from tests.security.identity_provider import IdentityProvider


@pytest.fixture(autouse=True)
def _directories(tmp_path, monkeypatch):
    assert str(kafka_defaults.KAFKA_DIRECTORY) == "/tmp/kafka-logs"
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(kafka_defaults, "KAFKA_DIRECTORY", Path("kafka-logs"))


def format_directory(name, node_id=7):
    Path(name).mkdir()
    Path(name, "meta.properties").write_text(f"version=1\nnode.id={node_id}\ncluster.id=MkU3OEVBNTcwNTJENDM2Qg\n")


def configure(*arguments, environment=None):
    return launched._configure(parse(["controller", "--node-id=7", *arguments]), environment or {})


@pytest.mark.parametrize("release", releases())
def test_each_setting_has_the_default_of_the_release(release):
    format_directory("kafka-logs")
    config, _ = configure("--release", release)
    definitions = broker_definitions(config.release)
    required = {"node.id", "controller.listener.names"}
    derived = {"inter.broker.listener.name", "zookeeper.connection.timeout.ms"}
    for key in (SETTINGS.keys() & definitions.keys()) - required - derived:
        own, kafkas = getattr(config, SETTINGS[key]), parse_setting(key, definitions[key].default or "")
        assert set(own) == set(kafkas) if isinstance(own, tuple) else own == kafkas, key


@pytest.mark.parametrize(
    ("node_in_pykraft_data", "arguments", "expected"),
    [
        (None, [], "kafka-logs"),
        (7, [], "pykraft-data"),
        (8, [], "kafka-logs"),
        (7, ["--override=log.dirs=kafka-logs"], "kafka-logs"),
    ],
)
def test_the_default_directory_is_kafka_logs_unless_pykraft_data_is_formatted_for_this_node(
    node_in_pykraft_data, arguments, expected
):
    format_directory("kafka-logs")
    if node_in_pykraft_data:
        format_directory("pykraft-data", node_in_pykraft_data)
    assert configure(*arguments)[1].data_directory == Path(expected)


@pytest.mark.parametrize("argument", ["--data=pykraft-data", "--override=log.dirs=pykraft-data"])
def test_a_configured_data_directory_does_not_fall_back_to_the_default(argument):
    format_directory("kafka-logs")
    with pytest.raises(ConfigError, match="pykraft-data"):
        configure(argument)


def test_a_configured_max_connections_overrides_the_default():
    format_directory("kafka-logs")
    assert configure("--override=max.connections=5")[0].max_connections == 5


def test_the_environment_variables_of_a_kafka_container_cause_no_warning(caplog):
    format_directory("kafka-logs")
    configure(environment={"CLUSTER_ID": "MkU3OEVBNTcwNTJENDM2Qg", "KAFKA_NODE_ID": "7"})
    assert caplog.records == []


def configured(settings, release="3.9"):
    return configure("--release", release, *(f"--override={key}={value}" for key, value in settings.items()))[0]


def tls_options(context):
    return context and (context.minimum_version, context.maximum_version, context.verify_mode, context.check_hostname)


def effects(config):
    """Yield the TLS and SASL options that each security component derives from `config`.

    For a component that rejects `config`, yield the class `SecurityError`.
    """
    listener = SecuritySettings(config.properties, "CONTROLLER")
    readers = [
        lambda: tls_options(client_context(listener)),
        lambda: tls_options(server_context(listener, SecurityProtocol.SSL).context),
        lambda: tls_options(ZooKeeperSecurity.of(config.properties).tls),
        lambda: Renewal.of(listener),
        lambda: vars(TokenValidator(listener, None)),
        lambda: [value for value in vars(ProviderKeys(listener, {})).values() if isinstance(value, float)],
    ]
    for read in readers:
        try:
            yield read()
        except SecurityError:
            yield SecurityError


@pytest.mark.sample("3.9-*")
@pytest.mark.integration
@pytest.mark.parametrize(
    ("release", "exceptions"),
    [
        ("3.9", {"zookeeper.ssl.protocol"}),
        ("4.4", {"sasl.oauthbearer.allow.unverified.audience", "sasl.oauthbearer.allow.unverified.issuer"}),
    ],
)
def test_explicitly_setting_a_security_config_to_kafkas_default_changes_nothing(tmp_path, release, exceptions):
    format_directory("kafka-logs")
    trusted = trust_file(tmp_path)
    given = {
        "ssl.keystore.location": pkcs12_file(tmp_path, "secret"),
        "ssl.keystore.password": "secret",
        "ssl.truststore.location": pkcs12_file(tmp_path, "secret"),
        "ssl.truststore.password": "secret",
        "zookeeper.ssl.client.enable": "true",
        "zookeeper.ssl.truststore.location": trusted,
        "sasl.oauthbearer.jwks.endpoint.url": IdentityProvider(tmp_path).url,
    }
    config = configured(given, release)
    omitted = list(effects(config))
    assert SecurityError not in omitted
    written_out = {
        key: replace(config, properties={key: definition.default} | config.properties)
        for key, definition in broker_definitions(config.release).items()
        if key in support.ALL - support.WITHOUT_EFFECT and definition.default is not None
    }
    assert {key for key, written in written_out.items() if list(effects(written)) != omitted} == exceptions


@pytest.mark.parametrize(
    ("key", "given", "expected"),
    [
        ("zookeeper.connection.timeout.ms", {}, 18_000),
        ("zookeeper.connection.timeout.ms", {"zookeeper.session.timeout.ms": 7_000}, 7_000),
        ("inter.broker.listener.name", {}, "PLAINTEXT"),
        ("inter.broker.listener.name", {"security.inter.broker.protocol": "SSL"}, "SSL"),
        ("delegation.token.secret.key", {"delegation.token.master.key": "older"}, "older"),
        ("super.users", {}, ()),
        ("allow.everyone.if.no.acl.found", {}, False),
    ],
)
def test_defaults_derived_from_other_settings_match_kafkas(key, given, expected):
    format_directory("kafka-logs")
    assert getattr(configured(given), SETTINGS[key]) == expected


def test_secrets_are_encrypted_with_kafkas_defaults():
    own = {
        "cipher.algorithm": passwords.SecretForm().cipher,
        "iterations": str(passwords.SecretForm().iterations),
        "key.length": str(passwords.SecretForm().key_length_bits),
    }
    assert own == {name: BROKER_CONFIGS[f"password.encoder.{name}"].default for name in own}
