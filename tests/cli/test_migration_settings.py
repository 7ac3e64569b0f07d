"""`migration plan` and `run` consider dynamic configs and the controllers' release, which no properties file shows."""

import json
from contextlib import asynccontextmanager

import pytest

from pykraft.cli.main import main
from pykraft.client import zk_connection
from pykraft.testing import controller, small_zookeeper
from pykraft.zookeeper.port import ANY_VERSION, SetData
from tests.core.migration.migrating_controller import make

UNCLEAN = "unclean.leader.election.enable"
PLAN = """\
zookeeper = "zk:2181"
[controllers]
properties = "controller.properties"
restart = "false"
stop = "false"
check = "test -e running"
hosts = { 3000 = "c" }
[brokers]
properties = "broker-{id}.properties"
restart = "false"
check = "true"
hosts = { 0 = "b0", 1 = "b1" }
"""
CONTROLLER = """\
process.roles=controller
node.id=3000
controller.quorum.voters=3000@{0}
controller.listener.names=CONTROLLER
listeners=CONTROLLER://{0}
zookeeper.connect=zk:2181
zookeeper.metadata.migration.enable=true
"""
BROKER = (
    "broker.id={0}\nlisteners=PLAINTEXT://b{0}:9092\nzookeeper.connect=zk:2181\ninter.broker.protocol.version=3.8\n"
)


@pytest.fixture
def zookeeper(monkeypatch, tmp_path):
    """A ZooKeeper with two brokers, and their plan in the working directory."""
    server = small_zookeeper()
    for id_ in (0, 1):
        registration = {"version": 5, "endpoints": ["PLAINTEXT://127.0.0.1:1"]}
        server.tree.multi([SetData(f"/brokers/ids/{id_}", json.dumps(registration).encode(), ANY_VERSION)], 0, ())
        (tmp_path / f"broker-{id_}.properties").write_text(BROKER.format(id_))
    (tmp_path / "PLAN.toml").write_text(PLAN)
    (tmp_path / "controller.properties").write_text(CONTROLLER.format("127.0.0.1:1"))

    @asynccontextmanager
    async def connect(*_, **__):
        port = server.connect()
        try:
            yield port
        finally:
            port.close()

    monkeypatch.setattr(zk_connection, "zookeeper", connect)
    monkeypatch.chdir(tmp_path)
    return server


def set_dynamic(zookeeper, name, config):
    make(zookeeper, {f"/config/brokers/{name}": json.dumps({"version": 1, "config": config})})


def dry_run(capfd):
    code = main(["migration", "run", "PLAN.toml", "--until", "finalized", "--dry-run"])
    return code, "".join(capfd.readouterr())


@pytest.mark.parametrize(("release", "is_blocked"), [("3.8", True), ("3.9", False)])
def test_unclean_election_as_a_dynamic_default_blocks_the_dry_run_on_a_3_8_controller_but_not_3_9(
    zookeeper, tmp_path, capfd, release, is_blocked
):
    set_dynamic(zookeeper, "<default>", {UNCLEAN: "true"})
    code, printed = dry_run(capfd)
    assert (code, "WARNING controller-release" in printed) == (0, True), printed
    with controller(release=release, inter_broker_protocol_version="3.8", node_id=3000, zookeeper=zookeeper) as c:
        (tmp_path / "controller.properties").write_text(CONTROLLER.format(c.address))
        (tmp_path / "running").touch()
        code, printed = dry_run(capfd)
    assert (code, "BLOCKER controller-release" in printed) == (int(is_blocked), is_blocked), printed


@pytest.mark.parametrize("begun", ["", "zookeeper.metadata.migration.enable=true\n"])
def test_a_dynamically_added_listener_blocks_the_dry_run_before_and_during_the_migration(
    zookeeper, tmp_path, capfd, begun
):
    set_dynamic(
        zookeeper,
        1,
        {
            "listeners": "PLAINTEXT://b1:9092,APPS://b1:9094",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,APPS:PLAINTEXT",
        },
    )
    if begun:
        (tmp_path / "broker-0.properties.before-migration").write_text(BROKER.format(0))
        (tmp_path / "broker-0.properties").write_text(BROKER.format(0) + begun)
    code, printed = dry_run(capfd)
    assert code == 1
    assert "id: dynamic-hides:listener.security.protocol.map" in printed
    assert "id: dynamic-differs:listeners" in printed


def test_generated_controller_properties_inherit_a_dynamic_config_that_all_brokers_share(zookeeper, tmp_path):
    for id_ in (0, 1):
        set_dynamic(zookeeper, id_, {UNCLEAN: "true"})
    options = [
        "--zookeeper",
        "zk:2181",
        "--voters",
        "3000@c",
        "--properties",
        "broker-0.properties",
        "broker-1.properties",
    ]
    assert main(["migration", "plan", "NEW.toml", *options]) == 0
    assert f"{UNCLEAN}=true" in (tmp_path / "nodes/controller-3000.properties").read_text()


@pytest.mark.parametrize(
    ("key", "text"),
    [
        ("command_config", "security.protocol=SSL\nssl.truststore.location=absent.p12\n"),
        ("broker_command_config", "security.protocol=SSL\nssl.truststore.location=absent.p12\n"),
        ("zk_tls_config_file", "zookeeper.ssl.client.enable=true\nzookeeper.ssl.truststore.location=absent.p12\n"),
    ],
)
def test_a_client_config_error_reports_the_file_and_the_plan_key_that_refers_to_it(
    zookeeper, tmp_path, capfd, key, text
):
    (tmp_path / "mine.properties").write_text(text)
    (tmp_path / "PLAN.toml").write_text(f'{key} = "mine.properties"\n{PLAN}')
    code, printed = dry_run(capfd)
    assert code == 2
    assert all(word in printed for word in ("mine.properties", f"`{key}`", "truststore.location")), printed
