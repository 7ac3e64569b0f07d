"""A tool that uses ZooKeeper sees the same in a simulated migration as with Apache Kafka."""

import json
from contextlib import closing
from queue import SimpleQueue

import pytest
from kazoo.client import KazooClient
from kazoo.security import READ_ACL_UNSAFE

from pykraft import testing
from pykraft.cli.main import main
from tests.support.waiting import until

WAIT_S = 60
REASSIGN, ELECT = "/admin/reassign_partitions", "/admin/preferred_replica_election"
QUICK = {"broker_heartbeat_interval_ms": 250, "replica_fetch_backoff_ms": 100}
both_ways = pytest.mark.parametrize(
    "m",
    [pytest.param(True, marks=pytest.mark.integration), pytest.param(False, marks=pytest.mark.kafka)],
    ids=["simulated", "real"],
    indirect=True,
)


@pytest.fixture
def m(request, tmp_path):
    # Kafka's controller would elect the preferred leaders 5 s after its own election, in the middle of a test.
    options = {**QUICK, "auto_leader_rebalance_enable": False}
    with testing.kafka_migration(tmp_path, simulated=request.param, topics={"orders": 1}, **options) as migration:
        yield migration


@pytest.fixture
def zk(m):
    with closing(KazooClient(m.zookeeper.address, timeout=WAIT_S)) as client:
        client.start(WAIT_S)
        yield client
        client.stop()


def read(zk, path):
    return json.loads(zk.get(path)[0]) if zk.exists(path) else None


def write(zk, path, content):
    (zk.set if zk.exists(path) else zk.create)(path, json.dumps(content).encode())


def wait_partition(zk, topic, number, leader, replicas, isr):
    def found():
        state = read(zk, f"/brokers/topics/{topic}/partitions/{number}/state")
        return state and (
            state["leader"],
            read(zk, f"/brokers/topics/{topic}")["partitions"][str(number)],
            {*state["isr"]},
        )

    until(lambda: found() == (leader, replicas, isr), f"{topic}-{number} is on {replicas}", deadline_s=WAIT_S)


def wait_gone(zk, *paths):
    until(lambda: not any(map(zk.exists, paths)), f"{paths} are deleted", deadline_s=WAIT_S)


def partitions(*entries):
    return {
        "version": 1,
        "partitions": [dict(zip(("topic", "partition", "replicas"), each, strict=False)) for each in entries],
    }


@both_ways
def test_zookeepers_controller_obeys_a_tool_before_a_migration_and_after_its_rollback(m, zk):
    data, stat = zk.get("/brokers/ids/1")
    assert (stat.ephemeralOwner != 0, json.loads(data)["host"]) == (True, "127.0.0.1")
    assert zk.exists("/controller").ephemeralOwner

    write(zk, "/config/topics/new", {"version": 1, "config": {}})
    write(zk, "/brokers/topics/new", {"version": 1, "partitions": {"0": [2]}})
    wait_partition(zk, "new", 0, 2, [2], {2})
    topic = read(zk, "/brokers/topics/new")
    assert len(topic["topic_id"]) == 22
    write(zk, "/brokers/topics/new", topic | {"partitions": {"0": [2], "1": [1, 2]}})
    wait_partition(zk, "new", 1, 1, [1, 2], {1, 2})

    write(zk, REASSIGN, partitions(("new", 0, [1]), ("new", 1, [2, 1]), ("new", 7, [1]), ("unknown", 0, [1])))
    wait_gone(zk, REASSIGN)
    wait_partition(zk, "new", 0, 1, [1], {1})
    wait_partition(zk, "new", 1, 1, [2, 1], {1, 2})
    zk.create(ELECT, b"{")
    wait_gone(zk, ELECT)
    write(zk, ELECT, partitions(("new", 1)))
    wait_partition(zk, "new", 1, 2, [2, 1], {1, 2})

    m.broker(2).stop()
    write(zk, REASSIGN, partitions(("new", 0, [2])))
    for name in "orders", "unknown":
        zk.create(f"/admin/delete_topics/{name}")
    wait_gone(zk, "/admin/delete_topics/unknown")
    wait_partition(zk, "new", 0, 1, [2, 1], {1})
    assert all(map(zk.exists, [REASSIGN, "/brokers/topics/orders"]))
    m.broker(2).start()
    wait_gone(zk, REASSIGN, "/brokers/topics/orders", "/config/topics/orders", "/admin/delete_topics/orders")
    wait_partition(zk, "new", 0, 2, [2], {2})

    controllers = SimpleQueue()
    zk.DataWatch("/controller", lambda data, _: controllers.put(data and json.loads(data)["brokerid"]))
    m.advance("dual-write", accept=["no-spare-replica"])
    until(lambda: controllers.get(timeout=WAIT_S) == 3000, "the watch shows the KRaft controller", deadline_s=WAIT_S)
    assert m.controller.read(lambda image: {*image.topics_by_name}) >= {"new"}
    m.rollback()
    until(lambda: controllers.get(timeout=WAIT_S) in (1, 2), "the watch shows a broker", deadline_s=WAIT_S)
    zk.create("/admin/delete_topics/new")
    wait_gone(zk, "/brokers/topics/new")


@pytest.mark.integration
@pytest.mark.parametrize("m", [True], indirect=True)
@pytest.mark.parametrize(
    "data", [b"", b"{", b"[]", b'{"partitions": 5}', b'{"partitions": {"0": []}}', b"[" * 100_000], ids=len
)
def test_no_damaged_znode_stops_zookeepers_controller(m, zk, data):
    for path in REASSIGN, ELECT, "/brokers/topics/damaged":
        zk.create(path, data)
    zk.create("/admin/delete_topics/orders")
    wait_gone(zk, ELECT, "/brokers/topics/orders")


@pytest.mark.integration
@pytest.mark.parametrize("m", [True], indirect=True)
def test_pykrafts_commands_read_the_simulated_zookeeper(m, capsys):
    zookeeper = "--zookeeper", m.zookeeper.address
    assert main(["zk", "dump", *zookeeper]) == 0
    assert "/brokers/topics/orders" in capsys.readouterr().out
    assert main(["migration", "preflight", *zookeeper, "--accept", "no-properties"]) == 0
    m.advance("dual-write")
    m.controller.create_topic("payments")
    controller = "--bootstrap-controller", m.controller.address
    assert main(["zk", "diff", *zookeeper, *controller]) == 0
    assert main(["migration", "wait", "--until", "dual-write", *zookeeper, *controller]) == 0


@pytest.mark.integration
@pytest.mark.parametrize("m", [True], indirect=True)
def test_the_cluster_goes_on_around_what_a_tool_has_damaged(m, zk):
    controller = zk.get("/controller")[0]
    zk.set("/controller", b"{")
    write(zk, "/brokers/topics/new", {"version": 1, "partitions": {"0": [2, 1], "1": [2, 1]}})
    assert m.broker(1).is_running
    zk.set("/controller", controller)
    wait_partition(zk, "new", 1, 2, [2, 1], {1, 2})

    zk.set("/brokers/topics/new/partitions/0/state", b"{")
    zk.set_acls("/brokers/ids", READ_ACL_UNSAFE)
    m.broker(2).stop()
    wait_partition(zk, "new", 1, 1, [2, 1], {1})
