"""Tests that real brokers and Kafka's tools can use a pykraft controller whose listener has TLS, SASL or both."""

import re
from pathlib import Path
from random import Random
from typing import Any, Final

import pytest

from pykraft.core.image.model import ZkMigrationState
from pykraft.lab import tools
from pykraft.lab.cluster import Lab
from pykraft.lab.jars import DEFAULT_VERSION, release
from pykraft.lab.ports import free_port
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.testing import controller
from pykraft.testing.real_kafka import kafka_cluster, require_kafka
from tests.security.certificates import key_file, pkcs12_file, trust_file
from tests.security.identity_provider import IdentityProvider
from tests.security.sasl_listeners import PLAIN, SCRAM
from tests.security.tls_listeners import AUTHORIZER
from tests.support.profile import NIGHTLY
from tests.support.waiting import until

PASSWORD: Final = "secret-of-broker"
CONTROLLER_ID: Final = 1
JAAS: Final = "listener.name.controller.{}.sasl.jaas.config"


def as_options(settings: dict[str, object]) -> dict[str, Any]:
    """Convert Kafka settings to keyword arguments for `controller` and `kafka_cluster`, with underscores for dots."""
    return {key.replace(".", "_"): value for key, value in settings.items()}


def trust(folder: Path) -> dict[str, object]:
    return {"ssl.truststore.type": "PEM", "ssl.truststore.location": trust_file(folder)}


def with_certificates(folder: Path) -> tuple[dict[str, object], dict[str, object]]:
    """Return the controller's and the broker's settings for mutual TLS."""
    own = {"ssl.keystore.type": "PKCS12", "ssl.keystore.password": PASSWORD}
    keys = {**own, "ssl.keystore.location": pkcs12_file(folder, PASSWORD), **trust(folder)}
    rules = {"ssl.client.auth": "required", "ssl.principal.mapping.rules": "RULE:^.*O=trustme.*$/broker/,DEFAULT"}
    return {**keys, **rules}, keys


def with_plain(folder: Path) -> tuple[dict[str, object], dict[str, object]]:
    line = JAAS.format("plain")
    return (
        {"sasl.enabled.mechanisms": "PLAIN", line: f'{PLAIN} required user_broker="{PASSWORD}";'},
        {
            "sasl.mechanism.controller.protocol": "PLAIN",
            line: f'{PLAIN} required username="broker" password="{PASSWORD}";',
        },
    )


def with_scram(folder: Path) -> tuple[dict[str, object], dict[str, object]]:
    mechanism = "SCRAM-SHA-512"
    keys = {"ssl.keystore.type": "PEM", "ssl.keystore.location": key_file(folder)}
    login = f'{SCRAM} required username="broker" password="{PASSWORD}";'
    return {"sasl.enabled.mechanisms": mechanism, **keys}, {
        "sasl.mechanism.controller.protocol": mechanism,
        JAAS.format(mechanism.lower()): login,
        **trust(folder),
    }


def with_tokens(folder: Path) -> tuple[dict[str, object], dict[str, object]]:
    """Return OAUTHBEARER settings for the controller and a broker, with the provider's keys and token in files."""
    provider, token = IdentityProvider(folder), folder / "token"
    token.write_text(provider.token("broker"))
    handlers = "org.apache.kafka.common.security.oauthbearer.OAuthBearer{}CallbackHandler"
    key = "listener.name.controller.oauthbearer.sasl.{}.callback.handler.class"
    return (
        {
            "sasl.enabled.mechanisms": "OAUTHBEARER",
            "sasl.oauthbearer.jwks.endpoint.url": provider.url,
            "sasl.oauthbearer.expected.audience": "kafka",
            key.format("server"): handlers.format("Validator"),
        },
        {
            "sasl.mechanism.controller.protocol": "OAUTHBEARER",
            "sasl.oauthbearer.token.endpoint.url": token.as_uri(),
            key.format("login"): handlers.format("Login"),
            JAAS.format("oauthbearer"): "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;",
        },
    )


def format_with_scram(folder: Path, cluster_id: str, version: str) -> Path:
    """Format a controller's data directory with kafka-storage, adding the SCRAM user `broker`, and return its path."""
    data = folder / "formatted"
    properties = folder / "controller.properties"
    properties.write_text(
        f"process.roles=controller\nnode.id={CONTROLLER_ID}\ncontroller.listener.names=CONTROLLER\n"
        f"listeners=CONTROLLER://:9093\ncontroller.quorum.voters={CONTROLLER_ID}@localhost:9093\nlog.dirs={data}\n"
    )
    user = f"SCRAM-SHA-512=[name=broker,password={PASSWORD}]"
    tools.run(tools.STORAGE, "format", "-t", cluster_id, "-c", str(properties), "--add-scram", user, version=version)
    return data


@pytest.mark.sample("*-SASL_SSL-*")
@pytest.mark.parametrize(
    ("version", "protocol", "settings"),
    [
        (version, protocol, settings)
        for version in (DEFAULT_VERSION, *(("3.4.1", "4.4.0") if NIGHTLY else ()))
        for protocol, settings in (
            ("SSL", with_certificates),
            *([("SASL_PLAINTEXT", with_plain)] if NIGHTLY else []),
            ("SASL_PLAINTEXT", with_tokens),
            ("SASL_SSL", with_scram),
        )
        if (version, settings) != ("3.4.1", with_scram)  # SCRAM came to KRaft with 3.5.
    ],
)
def test_a_real_broker_and_kafkas_quorum_tool_connect_to_a_secured_controller(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: str, protocol: str, settings: Any
) -> None:
    require_kafka(version)
    if settings is with_tokens:  # Since 4.0 a JVM has to allow where tokens come from.
        allowed = (f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.{what}" for what in ("urls", "files"))
        token = tmp_path / "token"
        options = " ".join(f"{name}={value}" for name, value in zip(allowed, (token.as_uri(), token), strict=True))
        monkeypatch.setenv("JAVA_TOOL_OPTIONS", options)
    own, brokers = settings(tmp_path)
    protocols: dict[str, object] = {"listener.security.protocol.map": f"PLAINTEXT:PLAINTEXT,CONTROLLER:{protocol}"}
    rights: dict[str, object] = {"authorizer.class.name": AUTHORIZER, "super.users": "User:broker"}
    cluster_id = uuid_to_text(random_uuid(Random()))
    data = format_with_scram(tmp_path, cluster_id, version) if settings is with_scram else tmp_path / "data"
    kafka = tmp_path / "kafka"
    with (
        controller(
            release=release(version),
            node_id=CONTROLLER_ID,
            cluster_id=cluster_id,
            data_directory=data,
            **as_options(own | protocols | rights),
        ) as c,
        # Its block begins when the broker serves, so its registration and heartbeats were accepted.
        kafka_cluster(kafka, release=version, controller=c, **as_options(brokers | protocols)),
    ):
        if version == "3.4.1":
            return  # Tools can ask controllers since 3.7 (KIP-919).
        client = tmp_path / "client.properties"
        client.write_text(command_config(protocol, brokers))
        shown = tools.run(
            tools.METADATA_QUORUM,
            "--bootstrap-controller",
            c.address,
            "--command-config",
            str(client),
            "describe",
            "--status",
        )
        assert re.search(rf"LeaderId: +{CONTROLLER_ID}\b", shown)


def command_config(protocol: str, broker: dict[str, object]) -> str:
    """The settings of a client that logs in as a broker does."""
    lines = {"security.protocol": protocol}
    for key, value in broker.items():
        name = re.sub(r"^listener\.name\.controller\.[\w-]+\.", "", key)
        lines[name.replace("mechanism.controller.protocol", "mechanism")] = str(value)
    return "".join(f"{key}={value}\n" for key, value in lines.items())


SECURE_ZOOKEEPER: Final = {
    "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
    "ssl.keyStore.password": PASSWORD,
}


def test_a_migration_works_with_tls_on_every_connection(lab: Lab, tmp_path: Path) -> None:
    """ZooKeeper requires client certificates. The broker's and the controller's listeners require passwords
    over TLS.
    """
    zookeeper_port, port = free_port(), free_port()
    store, ca = pkcs12_file(tmp_path, PASSWORD), trust_file(tmp_path)
    files = {"ssl.keyStore.location": store, "ssl.trustStore.location": ca}
    lab.zookeeper(extra={"secureClientPort": zookeeper_port, **SECURE_ZOOKEEPER, **files})
    connect = f"localhost:{zookeeper_port}"
    login = f'{PLAIN} required username="admin" password="{PASSWORD}" user_admin="{PASSWORD}";'
    settings: dict[str, object] = {
        "listener.security.protocol.map": "PLAINTEXT:SASL_SSL,CONTROLLER:SASL_SSL",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "listener.name.plaintext.plain.sasl.jaas.config": login,
        "listener.name.controller.plain.sasl.jaas.config": login,
        "super.users": "User:admin",
        "ssl.keystore.type": "PKCS12",
        "ssl.keystore.location": store,
        "ssl.keystore.password": PASSWORD,
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": ca,
        "zookeeper.clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
        "zookeeper.ssl.client.enable": "true",
        "zookeeper.ssl.keystore.location": store,
        "zookeeper.ssl.keystore.password": PASSWORD,
        "zookeeper.ssl.truststore.location": ca,
    }
    broker = lab.zk_broker(1, connect, controllers=f"3000@127.0.0.1:{port}", extra=settings)
    rights: dict[str, object] = {"authorizer.class.name": AUTHORIZER}
    with controller(node_id=3000, port=port, zookeeper=connect, **as_options(settings | rights)) as c:
        c.wait(lambda image: image.zk_migration_state is ZkMigrationState.MIGRATION, 60)
        client = tmp_path / "client.properties"
        client.write_text(
            f"security.protocol=SASL_SSL\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n"
            f"ssl.truststore.type=PEM\nssl.truststore.location={ca}\n"
        )
        own = ("--bootstrap-server", broker.address, "--command-config", str(client))
        tools.run(tools.TOPICS, *own, "--create", "--topic", "orders")
        # The broker knows who leads the partition from the controller's requests.
        c.wait_request("LeaderAndIsr", timeout_s=30)
        describe = (tools.TOPICS, *own, "--describe", "--topic", "orders")
        until(lambda: "Leader: 1" in tools.run(*describe, check=False), "the broker knows the leader", deadline_s=60)
