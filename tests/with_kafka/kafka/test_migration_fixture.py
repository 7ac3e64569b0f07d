"""The fixture `kafka_migration` with real ZooKeeper and real brokers."""

import time
from functools import partial
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from pykraft import testing
from pykraft.lab.clients import Workload
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.testing import ControllerError, small_zookeeper
from pykraft.testing.controllers.zookeeper_access import copy_tree
from tests.lab.helpers import require_whole
from tests.support.profile import chosen
from tests.testing.migration import backups, procedures, twins
from tests.testing.migration.rollback_by_hand import finish_a_rollback_by_hand


def start_clients(m):
    workload = Workload(m.lab.folder, m.bootstrap_servers, "orders", 4, rate=50, librdkafka=True)
    m.lab.own(workload.process)
    return workload.start()


@pytest.mark.nightly
@pytest.mark.parametrize("release", ["3.4.1", "3.7.2"])
def test_a_delayed_leader_and_isr_request_delays_the_first_produce_to_a_new_topic(
    kafka_migration_factory, release, request
):
    """Run the example of docs/migration-testing.md on older Kafka releases. Every build runs it on 3.9.1."""
    request.addfinalizer((m := kafka_migration_factory(release=release)).stop)
    m.advance("dual-write")
    m.controller.on("LeaderAndIsr", broker=2, delay_s=5)
    began, admin = time.monotonic(), AdminClient(servers := {"bootstrap.servers": m.bootstrap_servers})
    admin.create_topics([NewTopic("orders", 1, replica_assignment=[[2, 1]])])["orders"].result(60)
    (producer := Producer(servers)).produce("orders", b"x")
    assert producer.flush(60) == 0
    assert time.monotonic() - began > 4


@pytest.mark.nightly
@pytest.mark.parametrize(
    "options",
    chosen(
        {},
        nightly=[{"release": ["3.6.2", "3.9.1"], "controllers": 3}, {"controller": "kafka"}],
    ),
    ids=str,
)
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


@pytest.mark.nightly
@pytest.mark.parametrize("controller", ["pykraft", "kafka"])
def test_a_secured_cluster_built_from_a_zookeeper_dump_reaches_dual_write(tmp_path, controller):
    dump = Path(__file__).parents[2] / "data/zookeeper/zookeeper-before.json"
    with testing.kafka_migration(
        tmp_path, from_dump=dump, security="sasl_ssl", controller=controller, **twins.QUICK
    ) as m:
        m.advance("dual-write")
        m.controller.create_topic("later")
        assert m.zk_diff(timeout_s=60) == []
        assert b"SCRAM-SHA-256" in m.zookeeper.get("/config/users/bob%40EXAMPLE.COM")
        assert m.controller.read(lambda image: image.brokers[1].listener("INTERNAL").security_protocol) == 3


@pytest.mark.nightly
def test_a_broker_can_be_added_and_upgraded_in_dual_write_and_replaced_after_finalizing(tmp_path):
    with testing.kafka_migration(
        tmp_path, brokers=1, release="3.8.1", log_dirs=2, topics={"orders": 1}, **twins.QUICK
    ) as m:
        m.advance("dual-write")
        new = m.add_broker()
        m.controller.reassign("orders", 0, [1, 2])
        assert twins.reaches(m, "orders", [1, 2])
        new.restart("kraft", release="3.9.1", broker_rack="moved")
        new.process.wait_log("Kafka version: 3.9.1")
        m.advance("finalized")
        (leftover := new.log_dirs[1] / "leftover").touch()
        new.replace()
        assert twins.reaches(m, "orders", [1, 2])
        registered = m.controller.read(lambda image: image.brokers[2])
        assert (registered.rack, len(registered.directories), leftover.exists()) == ("moved", 2, False)


@pytest.mark.kafka_migration(topics={"orders": 1}, brokers=1, like_kafka=False)
def test_a_metadata_log_restored_from_a_stale_backup_is_still_refused_after_a_restart(kafka_migration, tmp_path):
    backups.refuse_then_bring_the_newest_directories(kafka_migration, tmp_path)


def test_copy_tree_loads_more_znodes_than_fit_in_one_zookeeper_transaction(lab):
    copy_tree(small_zookeeper(topics={"big": 5000}), (server := lab.zookeeper()).address)
    assert len(server.get_children("/brokers/topics/big/partitions")) == 5000
    with pytest.raises(KeyError):
        server.get("/brokers/topics/small")


def test_a_test_can_edit_the_znodes_of_a_real_zookeeper(lab):
    procedures.edit_znodes(lab.zookeeper())


WAYS = {"kafka": {"controller": "kafka", "like_kafka": True}, "like-kafka": {"like_kafka": True}, "default": {}}


@pytest.mark.nightly
@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("procedure", procedures.PROCEDURES)
def test_a_migration_procedure_with_an_operator_mistake_has_the_expected_outcome(tmp_path, procedure, way):
    procedure(partial(testing.kafka_migration, tmp_path, **WAYS[way], **twins.QUICK), way == "default")


def assert_first_call_succeeds(cluster, topic):
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap_servers})
    admin.create_topics([NewTopic(topic, 1, 1)])[topic].result(60)


@pytest.mark.kafka_migration(brokers=1, topics={"orders": 1}, **twins.QUICK)
def test_starting_a_stopped_broker_blocks_until_it_serves_topic_metadata(kafka_migration):
    m = kafka_migration
    assert_first_call_succeeds(m, "first")
    procedures.to_dual_write(m)
    m.broker(1).stop()
    m.controller.on("UpdateMetadata", delay_s=3, times=None)
    m.broker(1).start()
    metadata = twins.ask(m.bootstrap_servers, MetadataRequestData(topics=None), 9)
    assert sorted(topic.name for topic in metadata.topics) == ["first", "orders"]


@pytest.mark.nightly
@pytest.mark.parametrize("options", [{"mode": "zookeeper"}, {}, {"controller": "kafka"}], ids=str)
def test_the_first_client_call_succeeds_right_after_a_start_or_a_broker_restart(tmp_path, options):
    with testing.kafka_cluster(tmp_path, **options) as cluster:
        assert_first_call_succeeds(cluster, "first")
        cluster.brokers[0].stop()
        cluster.brokers[0].start()
        assert_first_call_succeeds(cluster, "second")


@pytest.mark.nightly
@pytest.mark.parametrize("way", ["kafka", "like-kafka"])
def test_the_rollback_in_the_manual_works_with_real_brokers(tmp_path, way):
    page = (Path(__file__).parents[3] / "docs/migration-testing.md").read_text()
    example = {}
    exec(page.partition("## Your own procedure")[2].partition("```python")[2].partition("```")[0], example)
    with testing.kafka_migration(tmp_path, topics={"orders": 1}, **WAYS[way], **twins.QUICK) as m:
        example["test_the_documented_rollback"](m)
        procedures.assert_write(m, "orders", succeeds=True)


@pytest.mark.nightly
@pytest.mark.parametrize("controller", ["pykraft", "kafka"])
def test_dual_write_and_rollback_succeed_despite_injected_errors_and_a_killed_controller(
    kafka_migration_factory, request, controller
):
    m = kafka_migration_factory(brokers=1, controller=controller, topics={"orders": 1})
    request.addfinalizer(m.stop)
    if controller == "pykraft":
        m.controller.on("UpdateMetadata", broker=1, error="STALE_CONTROLLER_EPOCH", times=None)
    m.advance("dual-write")
    assert m.zk_diff(timeout_s=60) == []
    m.controller.kill()
    m.rollback()
    assert m.broker(1).mode == "zookeeper"


@pytest.mark.nightly
def test_a_killed_brokers_partition_gets_a_leader_after_a_rollback_that_was_begun_by_hand(tmp_path):
    with testing.kafka_migration(tmp_path, release="3.9.2", controller="kafka") as m:
        finish_a_rollback_by_hand(m, also_deleted=[])
