"""The fixture `kafka_migration` with real ZooKeeper and real brokers."""

import time

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from pykraft.lab.clients import Workload, require_whole
from pykraft.testing import ControllerError
from tests.profile import chosen


def start_clients(m):
    workload = Workload(m.lab.folder, m.bootstrap_servers, "orders", 4, rate=50, librdkafka=True)
    m.lab.own(workload.process)
    return workload.start()


@pytest.mark.nightly
@pytest.mark.parametrize("release", ["3.4.1", "3.7.2"])
def test_the_first_write_waits_for_leader_and_isr(kafka_migration_factory, release, request):
    """The example of docs/migration-testing.md, which every build runs with 3.9.1."""
    request.addfinalizer((m := kafka_migration_factory(release=release)).stop)
    m.advance("dual-write")
    m.controller.on("LeaderAndIsr", broker=2, delay_s=5)
    began, admin = time.monotonic(), AdminClient(servers := {"bootstrap.servers": m.bootstrap_servers})
    admin.create_topics([NewTopic("orders", 1, replica_assignment=[[2, 1]])])["orders"].result(60)
    (producer := Producer(servers)).produce("orders", b"x")
    assert producer.flush(60) == 0
    assert time.monotonic() - began > 4


@pytest.mark.parametrize("options", chosen(
    {},
    nightly=[{"release": ["3.6.2", "3.9.1"], "controllers": 3}, {"controller": "kafka"}],
), ids=str)  # fmt: skip
def test_no_message_is_lost_on_the_way_to_kraft_mode_and_back(kafka_migration_factory, options, request):
    m = kafka_migration_factory(topics={"orders": 4}, **options)
    request.addfinalizer(m.stop)
    workload = start_clients(m)

    m.advance("kraft-brokers")
    workload.wait_flowing()
    assert ([broker.mode for broker in m.brokers], m.zk_diff(timeout_s=60)) == (["kraft", "kraft"], [])

    m.rollback()
    workload.wait_flowing()
    assert [broker.mode for broker in m.brokers] == ["zookeeper", "zookeeper"]
    require_whole(workload.finish())


@pytest.mark.nightly
@pytest.mark.kafka_migration(topics={"orders": 4})
def test_a_rollback_is_refused_until_a_disk_that_was_formatted_for_kraft_is_repaired(kafka_migration):
    m, nodes = kafka_migration, kafka_migration._stages.nodes
    workload = start_clients(m)
    m.advance("dual-write")
    nodes.on_restart = nodes.brokers.format
    m.broker(2).restart("kraft")
    nodes.on_restart = lambda _: None

    with pytest.raises(ControllerError, match="formatted-for-kraft:2:"):
        m.rollback()
    assert m.broker(2).mode == "kraft"

    path = nodes.brokers[2].folder / "data/meta.properties"
    path.write_text(path.read_text().replace("version=1", "version=0").replace("node.id=", "broker.id="))
    m.rollback(accept=["formatted-for-kraft:2"])
    workload.wait_flowing()
    require_whole(workload.finish())
