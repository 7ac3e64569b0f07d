"""The fixture `kafka_migration` with real ZooKeeper and real brokers."""

import time

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from pykraft.lab.clients import Workload, require_whole
from tests.kafka.own_process import chosen


@pytest.mark.parametrize("release", chosen("3.9.1", nightly=["3.4.1"]))
def test_the_first_write_waits_for_leader_and_isr(kafka_migration_factory, release):
    m = kafka_migration_factory(release=release)
    m.advance("dual-write")
    m.controller.on("LeaderAndIsr", broker=2, delay_s=5)
    began, admin = time.monotonic(), AdminClient(servers := {"bootstrap.servers": m.bootstrap_servers})
    admin.create_topics([NewTopic("orders", 1, replica_assignment=[[2, 1]])])["orders"].result(60)
    (producer := Producer(servers)).produce("orders", b"x")
    assert producer.flush(60) == 0
    assert time.monotonic() - began >= 5
    m.stop()


@pytest.mark.parametrize("options", chosen(
    {},
    nightly=[{"release": ["3.6.2", "3.9.1"], "controllers": 3}, {"controller": "kafka"}],
), ids=str)  # fmt: skip
def test_no_message_is_lost_on_the_way_to_kraft_mode_and_back(kafka_migration_factory, options, request):
    m = kafka_migration_factory(topics={"orders": 4}, **options)
    request.addfinalizer(m.stop)
    workload = Workload(m.lab.folder, m.bootstrap_servers, "orders", 4, rate=20, librdkafka=True)
    m.lab.own(workload.process)
    workload.start()

    m.advance("kraft-brokers")
    workload.wait_flowing()
    assert ([broker.mode for broker in m.brokers], m.zk_diff(timeout_s=60)) == (["kraft", "kraft"], [])

    m.rollback()
    workload.wait_flowing()
    assert [broker.mode for broker in m.brokers] == ["zookeeper", "zookeeper"]
    require_whole(workload.finish())
