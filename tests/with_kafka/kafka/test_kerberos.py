"""Tests that pykraft can connect to a ZooKeeper, a broker and a Kafka controller that accept only Kerberos."""

import json
from functools import partial

import pytest
import trio

from pykraft.cli.main import main
from pykraft.client import zk_connection
from pykraft.client.quorum import connected
from pykraft.common.polling import async_poll
from pykraft.lab.cluster import Lab
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.protocol.messages.create_topics_response import CreateTopicsResponseData
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.metadata_response import MetadataResponseData
from pykraft.security.client import ClientSecurity
from pykraft.security.settings import KRB5_FILE, LOGIN_FILE
from pykraft.security.zookeeper import ZooKeeperSecurity
from pykraft.zookeeper.errors import AuthError
from pykraft.zookeeper.port import ReadError
from tests.security.kdc import REALM, needs_kdc, running_kdc, with_keytab
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, needs_kdc]

BROKER = "kafka/localhost"
DEADLINE_S = 120
OF_NODES = {"sasl.kerberos.service.name": "kafka", "super.users": "User:kafka;User:ANONYMOUS"}


@pytest.fixture(scope="module")
def kerberos(tmp_path_factory):
    """Run a KDC, and yield the JVM properties for Kerberos. JAVA_TOOL_OPTIONS passes them to every JVM."""
    with running_kdc(tmp_path_factory.mktemp("kdc")) as kdc, pytest.MonkeyPatch.context() as patch:
        broker = with_keytab(f"{BROKER}@{REALM}", kdc.add(BROKER))
        sections = {
            "Server": with_keytab("zk/localhost", kdc.add("zk/localhost")),
            "KafkaServer": broker,
            "Client": broker,
            "KafkaClient": with_keytab("admin", kdc.add("admin"), "serviceName=kafka"),
        }
        kdc.add("other/localhost")
        jaas = kdc.directory / "jaas.conf"
        jaas.write_text("".join(f"{name} {{\n  {module}\n}};\n" for name, module in sections.items()))
        properties = {LOGIN_FILE: str(jaas), KRB5_FILE: str(kdc.krb5), "zookeeper.sasl.client.username": "zk"}
        patch.setenv("JAVA_TOOL_OPTIONS", " ".join(f"-D{key}={value}" for key, value in properties.items()))
        yield properties


def written(path, settings):
    path.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return str(path)


def test_a_cluster_whose_zookeeper_and_broker_require_kerberos_reaches_dual_write(
    tmp_path, kafka_class_path, kerberos, capsys
):
    provider = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
    settings = {
        **OF_NODES,
        "listener.security.protocol.map": "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "zookeeper.set.acl": "true",
    }
    with Lab(tmp_path) as lab:
        zookeeper = lab.zookeeper(extra={"authProvider.sasl": provider, "sessionRequireClientSASLAuth": "true"}).connect
        port = free_port()
        broker = lab.zk_broker(1, zookeeper, controllers=f"3000@{HOST}:{port}", extra=settings)
        broker.process.wait_log("Registered broker 1", DEADLINE_S)

        file = written(tmp_path / "zookeeper.properties", kerberos)
        main(["migration", "preflight", "--json", "--zookeeper", zookeeper, "--zk-tls-config-file", file])
        report = capsys.readouterr().out
        assert json.loads(report)
        assert "set.acl" not in report

        controller = lab.pykraft(zookeeper=zookeeper, port=port, extra=settings | kerberos)
        status = ["migration", "status", "--json", "--bootstrap-controller", controller.address]
        until(
            lambda: main(status) is not None and '"MIGRATION"' in capsys.readouterr().out,
            "dual write",
            deadline_s=DEADLINE_S,
        )
        trio.run(create_topics, controller.address, broker.address, kerberos)
        trio.run(check_zookeeper, zookeeper, kerberos)


async def create_topics(controller, broker, kerberos):
    """Create a topic at the controller, which must then reach the broker, and a second one through the broker.

    The order matters. At its first UpdateMetadata from a KRaft controller, a broker drops the requests that it is
    forwarding to the former one, without a response. Source: NodeToControllerRequestThread.maybeResetNetworkClient.
    """
    security = ClientSecurity.of_client({"security.protocol": "SASL_PLAINTEXT", **kerberos})
    async with connected(controller, DEADLINE_S) as direct, connected(broker, DEADLINE_S, security) as node:
        await create_topic(direct, "first")
        await wait_topics(node, {"first"})
        await create_topic(node, "orders")
        await wait_topics(node, {"first", "orders"})


async def create_topic(node, name):
    request = CreateTopicsRequestData([CreatableTopic(name, 1, 1)], timeout_ms=DEADLINE_S * 1000)
    create = partial(node.ask, request, CreateTopicsResponseData)
    response = await async_poll(create, DEADLINE_S, until=lambda response: not response.topics[0].error_code)
    assert not response.topics[0].error_code


async def wait_topics(broker, names):
    async def known():
        response = await broker.ask(MetadataRequestData(topics=None), MetadataResponseData)
        return {topic.name for topic in response.topics}

    assert await async_poll(known, DEADLINE_S, until=lambda found: found == names) == names


async def check_zookeeper(connect, kerberos):
    async with zk_connection.zookeeper(connect, ZooKeeperSecurity.of(kerberos)) as port:
        await port.break_connection(expires=False)
        await port.session.wait_connected()
        read = partial(port.read_acls, ["/brokers/topics/orders"])
        (acls,) = await async_poll(read, DEADLINE_S, until=lambda found: not isinstance(found[0], ReadError))
        assert [each.id for each in acls if each.scheme == "sasl"] == [f"{BROKER}@{REALM}"]
    for name, advice in (("other", "rejected.*runs as other/localhost"), ("absent", "check the service name")):
        wrong = ZooKeeperSecurity.of(kerberos | {"zookeeper.sasl.client.username": name})
        with pytest.raises(AuthError, match=advice):
            async with zk_connection.zookeeper(connect, wrong):
                pass


def test_migration_status_authenticates_to_kafkas_controller_with_kerberos(
    tmp_path, kafka_class_path, kerberos, capsys
):
    settings = {**OF_NODES, "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"}
    client = {"security.protocol": "SASL_PLAINTEXT", **kerberos}
    with Lab(tmp_path) as lab:
        controller = lab.kraft_controller(3000, "a2VyYmVyb3MtY2x1c3Rlcg", extra=settings)
        controller.process.wait_log("Kafka Server started", DEADLINE_S)
        status = ["migration", "status", "--json", "--bootstrap-controller", controller.address, "--command-config"]
        file = written(tmp_path / "client.properties", client)
        main([*status, file])
        shown = capsys.readouterr()
        assert shown.out, shown.err
        assert json.loads(shown.out)["leader_id"] == 3000

        line = with_keytab("admin", kerberos[KRB5_FILE].replace("krb5.conf", "admin.keytab"), "serviceName=other")
        assert main([*status, written(tmp_path / "wrong.properties", client | {"sasl.jaas.config": line})]) != 0
        assert f"check that the server runs as other/localhost@{REALM}" in capsys.readouterr().err
