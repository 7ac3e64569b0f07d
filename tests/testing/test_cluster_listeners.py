"""Tests a cluster's listener and security options: the ports that brokers get, and which options are rejected."""

import pytest

from pykraft.errors import PykraftError
from pykraft.faults.errors import FaultError
from pykraft.testing import cluster
from pykraft.testing.clusters.cluster_handle import Cluster
from pykraft.testing.clusters.cluster_layout import dotted_settings


@pytest.mark.parametrize(
    ("settings", "options", "wanted"),
    [
        (
            {"listeners": "A://:9092,B://:19092"},
            {},
            ["127.0.0.1:9092,127.0.0.1:9093", "127.0.0.1:19092,127.0.0.1:19093"],
        ),
        (
            {"listeners": "A://:0,B://:19092"},
            {"port": [19093, 29093], "advertised_host": "localhost"},
            ["localhost:19093,localhost:29093", "localhost:19092,localhost:29092"],
        ),
        (
            {"listeners": "A://0.0.0.0:9092,B://:9192", "advertised.listeners": "A://kafka:29092"},
            {},
            ["kafka:29092,kafka:29093", "127.0.0.1:9192,127.0.0.1:9193"],
        ),
    ],
)
def test_listener_ports_of_later_brokers_are_derived_from_the_first_brokers_ports(tmp_path, settings, options, wanted):
    protocols = {"listener.security.protocol.map": "A:PLAINTEXT,B:PLAINTEXT"}
    assert Cluster(tmp_path, settings | protocols, brokers=2, **options).listeners == dict(
        zip("AB", wanted, strict=True)
    )


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"security": "tls"}, "sasl_ssl, ssl"),
        ({"security": "ssl", "listeners": "PLAINTEXT://:0,SSL://:0"}, "first listener"),
        ({"security": "ssl", "ssl_keystore_location": "keys"}, "ssl.keystore.location contradicts"),
        ({"security": "ssl", "sasl_enabled_mechanisms": "PLAIN"}, "needs a listener with SASL"),
        ({"security": "sasl_plaintext", "sasl_enabled_mechanisms": "OAUTHBEARER"}, "needs PLAIN"),
        ({"security": "sasl_plaintext", "sasl_enabled_mechanisms": "PLAIN,GSSAPI"}, "GSSAPI is not supported"),
        ({"security": "sasl_plaintext", "security_inter_broker_protocol": "SASL_PLAINTEXT"}, "inter.broker.protocol"),
        ({"security": "sasl_plaintext", "listener_name_other_sasl_enabled_mechanisms": "PLAIN"}, "no listener"),
        ({"security": "sasl_ssl", "listener_name_sasl_ssl_ssl_client_aut": "none"}, "sasl_ssl.ssl.client.auth?"),
        ({"security": "sasl_plaintext", "sasl_kerberos_service_name": "kafka"}, "do not support"),
        ({"listeners": ""}, "listeners is empty"),
        ({"listeners": "SSL://:0"}, "ssl.keystore.location"),
        ({"listeners": "OTHER://:0"}, "lacks the listener OTHER"),
        ({"listeners": "PLAINTEXT://:0,CONTROLLER://:0"}, "sets up itself"),
        ({"listeners": "PLAINTEXT://0.0.0.0:0"}, "advertised host"),
        ({"listeners": "PLAINTEXT://:9092,SSL://:9093"}, "port 9093"),
        ({"listeners": "PLAINTEXT://:65535"}, "65536"),
        ({"listeners": "PLAINTEXT://:9092", "port": 9192}, "contradicts the port"),
        ({"listeners": "PLAINTEXT://:0", "inter_broker_listener_name": "SSL"}, "not one of the listeners"),
        ({"advertised_listeners": "PLAINTEXT://kafka:9092"}, "needs the setting listeners"),
        ({"controller_listener_names": "C"}, "cannot be set"),
    ],
)
def test_invalid_listener_or_security_options_raise_an_error_with_the_reason(options, named):
    with pytest.raises(PykraftError) as raised, cluster(**options):
        pass
    assert named in str(raised.value)


def test_converting_keywords_to_dotted_config_keys_preserves_listener_and_sasl_mechanism_names():
    given = {"listeners": "MY_OWN://:0", "listener_name_my_own_scram_sha_256_sasl_jaas_config": "x", "a_b": True}
    assert dotted_settings(given) == {
        "listeners": "MY_OWN://:0",
        "listener.name.my_own.scram-sha-256.sasl.jaas.config": "x",
        "a.b": "true",
    }


def test_connections_max_reauth_ms_logs_a_warning_without_a_sasl_listener(tmp_path, caplog):
    Cluster(tmp_path, {"connections.max.reauth.ms": "5"}, security="sasl_plaintext")
    assert caplog.messages == []
    Cluster(tmp_path, {"connections.max.reauth.ms": "5"})
    assert len(caplog.messages) == 1


def test_client_settings_raises_for_an_unknown_client_or_manually_configured_security(tmp_path):
    plain = Cluster(tmp_path, {}, brokers=1, port=9092)
    assert plain.client_settings("java") == {"bootstrap.servers": "127.0.0.1:9092", "security.protocol": "PLAINTEXT"}
    with pytest.raises(FaultError, match="librdkafka"):
        plain.client_settings("rdkafka")
    own = Cluster(tmp_path, {"listeners": "SASL_PLAINTEXT://:0", "sasl.enabled.mechanisms": "SCRAM-SHA-256"})
    with pytest.raises(FaultError, match="security="):
        own.client_settings("java")
