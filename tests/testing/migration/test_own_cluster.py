"""Tests modelling a user's cluster with `kafka_migration`: ZooKeeper dumps, local builds and broker changes."""

import json
from pathlib import Path

import pytest

from pykraft.errors import PykraftError
from pykraft.lab import jars
from pykraft.lab.errors import LabError
from pykraft.testing import FaultError, kafka_migration
from pykraft.testing.controllers.handle import group_of
from pykraft.toolkit.migration.progress.next_steps import into_kraft_mode, with_replaced_disks
from pykraft.zookeeper.dump import ZnodeDump, tree_from_json, tree_to_json
from tests.testing.migration.twins import TIMEOUT_S, reaches

DUMP = Path(__file__).parents[2] / "data/zookeeper/zookeeper-before.json"


@pytest.mark.integration
def test_a_cluster_started_from_a_zookeeper_dump_has_its_metadata_but_not_its_addresses(tmp_path):
    tree = tree_from_json(DUMP.read_bytes(), "dump")
    config = {"advertised.listeners": "PLAINTEXT://production.invalid:9092", "log.cleaner.threads": "2"}
    tree["/config/brokers/0"] = ZnodeDump(json.dumps({"version": 1, "config": config}).encode(), 0, False)
    (path := tmp_path / "dump.json").write_bytes(tree_to_json(tree))
    with kafka_migration(simulated=True, from_dump=path) as m:
        assert not any(b"production" in (each.data or b"") for each in m.zookeeper.tree.nodes.values())
        m.advance("kraft-brokers")
        image = m.controller.read(lambda image: image)
        assert {each.id: each.rack for each in image.brokers.values()} == {0: "rack-0", 1: "rack-1", 2: "rack-0"}
        assert [len(each) for each in (image.topics_by_name, image.acls, image.delegation_tokens)] == [4, 5, 1]
        assert "bob@EXAMPLE.COM" in {each.user for each in image.scram}
        assert m.zk_diff(timeout_s=TIMEOUT_S) == []


@pytest.mark.integration
def test_a_broker_whose_disk_was_replaced_in_dual_write_restarts_first_so_that_the_migration_goes_on():
    with kafka_migration(simulated=True, like_kafka=False) as m:
        m.advance("dual-write")
        m.controller.create_topic("late", assignments=[[1, 2], [2, 1]])
        m.broker(2).replace()
        m.controller.wait(lambda image: with_replaced_disks(image) == {2}, timeout_s=TIMEOUT_S)
        assert "brokers 2 and 1," in "".join(m.controller.read(lambda image: into_kraft_mode(image, [1, 2])))
        before = m.controller.mark()
        m.advance("kraft-brokers")
        assert m.controller.wait_event("broker_registered", since=before)["broker_id"] == 2


@pytest.mark.sample("kraft-brokers-*")
@pytest.mark.integration
@pytest.mark.parametrize(
    ("stage", "mode"), [("quorum", "zookeeper"), ("kraft-brokers", "kraft"), ("finalized", "kraft")]
)
def test_brokers_can_be_added_replaced_and_upgraded_during_and_after_a_migration(stage, mode):
    with kafka_migration(simulated=True, release="3.8.1", topics={"orders": 1}) as m:
        m.advance(stage)
        assert m.add_broker(broker_rack="new").mode == mode
        m.broker(2).replace()
        m.broker(1).restart(release="3.9.1", broker_rack="moved")
        m.advance("finalized" if stage == "finalized" else "kraft-brokers")
        m.controller.reassign("orders", 0, [3, 2])
        assert reaches(m, "orders", [2, 3])
        assert m.controller.read(lambda image: [image.brokers[id_].rack for id_ in (1, 2, 3)]) == ["moved", None, "new"]
        assert [m.controller.requests("BrokerRegistration", broker=id_)[-1].version for id_ in (1, 2)] == [4, 3]
        if stage == "kraft-brokers":
            m.rollback()


@pytest.mark.integration
@pytest.mark.kafka_migration(simulated=True, controller_release="3.7")
def test_brokers_can_migrate_to_a_controller_of_an_older_release(kafka_migration):
    kafka_migration.advance("dual-write")
    assert str(group_of(kafka_migration.controller).threads[0].config.release) == "3.7"


@pytest.mark.kafka_migration(simulated=True)
def test_invalid_add_broker_or_restart_options_raise_and_leave_the_brokers_running(kafka_migration):
    m = kafka_migration
    for wrong in ({"release": "4.0"}, {"listeners": "x"}, {"ssl_keystore_location": "x"}, {"num_partition": 1}):
        for change in (m.add_broker, m.broker(1).restart):
            with pytest.raises(PykraftError):
                change(**wrong)
    with pytest.raises(FaultError, match="3000"):
        m.add_broker(3000)
    assert [each.is_running for each in m.brokers] == [True, True]


@pytest.mark.parametrize(
    ("build", "version"),
    [
        ("3.9.2-SNAPSHOT", "3.9.2"),
        ("7.9.0-ccs", "3.9.0"),
        ("3.9.0.redhat-00007", "3.9.0"),
    ],
)
def test_a_local_kafka_build_is_found_with_any_version_suffix(tmp_path, monkeypatch, build, version):
    (tmp_path / "libs").mkdir()
    for suffix in ("", "-test"):
        (tmp_path / f"libs/kafka_2.13-{build}{suffix}.jar").touch()
    monkeypatch.setenv("PYKRAFT_KAFKA_HOME", str(tmp_path))
    assert jars.patch_release("3.9") == jars.patch_release(build) == version
    assert jars.class_path(version) == f"{tmp_path}/libs/*"
    with pytest.raises(LabError, match="PYKRAFT_KAFKA_HOME"):
        jars.patch_release(f"{version}-other")
    with kafka_migration(simulated=True, release=build, like_kafka=True) as m:
        assert m.broker(1).is_running


def test_repr_of_a_migration_still_works_after_it_has_been_closed():
    with kafka_migration(simulated=True, brokers=1) as m:
        assert repr(m) == "<migration of <broker 1 in ZooKeeper mode>>"
    assert repr(m) == "<migration of <broker 1>>"


@pytest.mark.parametrize("options", [{"release": 3.8}, {"release": [3.8]}, {"controller_release": 3.8}])
def test_a_release_given_as_a_number_is_refused(options):
    with pytest.raises(FaultError, match="as text"), kafka_migration(simulated=True, **options):
        pass
