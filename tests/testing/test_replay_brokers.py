"""Tests the settings for brokers that join a metadata log replay, and how the replay waits for those brokers.

None of these tests needs Java.
"""

import shutil
from pathlib import Path

import pytest

from pykraft import open_log
from pykraft.common import real_time
from pykraft.common.address import HostPort
from pykraft.config.errors import ConfigError
from pykraft.config.properties import Properties
from pykraft.core.log.meta_properties import MetaProperties, read_meta_properties, write_meta_properties
from pykraft.lab import jars
from pykraft.lab.cluster import Lab
from pykraft.lab.process import Process
from pykraft.protocol.api import response_class
from pykraft.protocol.messages import assign_replicas_to_dirs_request as assign
from pykraft.protocol.records.feature_level_record import FeatureLevelRecord
from pykraft.testing import FaultError, WaitTimeoutError, kafka_cluster, real_kafka, replay, simulated_brokers
from pykraft.toolkit.replay import followers
from pykraft.toolkit.replay.followers import SILENCE_S, Followers
from pykraft.transport import BlockingConnection
from tests.support.command import started
from tests.toolkit.log.following import WAIT_S, voter_sets
from tests.toolkit.log.logs import Log
from tests.toolkit.log.samples import DATA

pytestmark = pytest.mark.integration

SHAPES = DATA / "shapes"
INCIDENT = DATA / "incident/follower"


def directory_ids(log_dirs):
    return [read_meta_properties(Path(each)).directory_id for each in log_dirs.split(",")]


@pytest.fixture
def settings_of(tmp_path, monkeypatch):
    """Return a function that sets up a `kafka_cluster` broker for a replay without starting a JVM.

    The function returns the broker's node and its server.properties.
    """
    monkeypatch.setattr(real_kafka, "require_kafka", jars.patch_release)
    monkeypatch.setattr(Lab, "_jvm", lambda lab, version, main, config, *_: Process("broker", [], config.parent))
    monkeypatch.setattr(Process, "start", lambda process: process)
    monkeypatch.setattr(Process, "wait_log", lambda *_: "")

    def settings_of(r, **options):
        with kafka_cluster(tmp_path / "kafka", controller=r, **options) as kafka:
            [broker] = kafka.brokers
            return broker, dict(Properties.read(broker.folder / "server.properties"))

    return settings_of


def test_a_kafka_broker_that_joins_a_replay_gets_the_recorded_listener_and_directory_ids(settings_of):
    for shape, name, directories in (("sasl-listeners", "INTERNAL", 1), ("two-disks", "PLAINTEXT", 2)):
        with replay(SHAPES / shape) as r:
            broker, found = settings_of(r, node_id=directories)
            expected = r.broker_properties(directories)
        assert found["listeners"] == expected["listeners"] == f"{name}://{broker.address}"
        assert found["inter.broker.listener.name"] == name
        recorded = open_log(SHAPES / shape).image().brokers[directories].directories
        assert (directory_ids(found["log.dirs"]), len(recorded)) == ([*recorded], directories)
        assert "broker.heartbeat.interval.ms" not in found


def test_explicit_broker_settings_override_the_settings_derived_from_the_replayed_log(settings_of, tmp_path, caplog):
    with replay(SHAPES / "sasl-listeners") as r:
        own = {"log_dirs": tmp_path / "own", "listeners": "INTERNAL://127.0.0.1:7", "of_a_plugin": 1}
        broker, found = settings_of(r, node_id=1, authorizer_class_name=None, **own)
        assert {key: found[key.replace("_", ".")] for key in own} == {key: str(value) for key, value in own.items()}
        assert (broker.port, found["inter.broker.listener.name"]) == (7, "INTERNAL")
        assert ("authorizer.class.name" in found, (tmp_path / "own").exists(), caplog.text) == (False, False, "")

        for usual in ({"inter_broker_listener_name": None}, {"listener_security_protocol_map": "PLAINTEXT:PLAINTEXT"}):
            broker, found = settings_of(r, **usual)
            assert (found["node.id"], found["listeners"]) == ("101", f"PLAINTEXT://{broker.address}")
        assert "INTERNAL" in caplog.text


def test_a_broker_too_old_for_the_replayed_log_gets_a_warning(settings_of, caplog):
    with replay(SHAPES / "one-combined") as r:
        settings_of(r, release="4.4")
        assert not caplog.text
        settings_of(r)
        assert "release='4.4'" in caplog.text


def test_a_broker_too_old_for_a_replayed_metadata_version_upgrade_gets_a_warning(settings_of, tmp_path, caplog):
    (tmp_path / "log").mkdir()
    log = Log(tmp_path / "log")
    upgrade = log.add(FeatureLevelRecord("metadata.version", 25))
    with replay(log.path, until=upgrade - 1) as r:
        settings_of(r)
    assert not caplog.text
    with replay(log.path) as r:
        settings_of(r)
    assert "release='4.0'" in caplog.text


def test_broker_properties_uses_the_directory_ids_of_the_brokers_registration_in_the_replayed_log(tmp_path):
    log = open_log(DATA / "diagnosis/failed-directory")
    first = next(log.history(broker=1)).offset
    assert len(log.image().brokers[1].directories) == 1
    for start, at in ((None, first), (45, 45)):
        with replay(log, start=start) as r:
            assert directory_ids(r.broker_properties(1)["log.dirs"]) == [*log.image(at).brokers[1].directories]
            assert directory_ids(r.broker_properties(99)["log.dirs"]) == [None]


def test_broker_properties_gives_recorded_ids_neither_to_explicit_log_dirs_nor_to_formatted_ones(tmp_path):
    with replay(SHAPES / "two-disks") as r:
        own = r.broker_properties(1, log_dirs=tmp_path)["log.dirs"]
        log_dirs = r.broker_properties(1)["log.dirs"]
        (first, second), ids = map(Path, log_dirs.split(",")), directory_ids(log_dirs)
        assert (own, {*directory_ids(own)} & {*ids}) == (str(tmp_path), set())
        write_meta_properties(first, MetaProperties(r.cluster_id, 1, ids[1]))
        shutil.rmtree(second)
        assert directory_ids(r.broker_properties(1)["log.dirs"]) == ids[::-1]


def test_assign_replicas_to_dirs_succeeds_in_a_replay_without_writing_to_the_log():
    with replay(SHAPES / "two-disks", start=12) as r:
        topic_id = r.read(lambda image: image.topics_by_name["orders"].id)
        topics = [assign.TopicData(topic_id, [assign.PartitionData(0)])]
        request = assign.AssignReplicasToDirsRequestData(1, 6, [assign.DirectoryData(b"d" * 16, topics)])
        with BlockingConnection(*HostPort.parse(r.address), "test", WAIT_S) as connection:
            response = connection.ask(request, 0, response_class(request.API_KEY))
        [directory], offset = response.directories, r.offset
    [topic] = directory.topics
    assert (response.error_code, directory.id, topic.topic_id, offset) == (0, b"d" * 16, topic_id, 12)
    assert [(each.partition_index, each.error_code) for each in topic.partitions] == [(0, 0)]


def test_a_broker_cannot_join_the_replay_of_a_combined_nodes_log_if_both_have_the_same_node_id(settings_of):
    log, remedy = SHAPES / "one-combined", "combined node.*node_id=3000"
    with replay(log) as r:
        with pytest.raises(FaultError, match=remedy), simulated_brokers(r, [1]):
            pass
        with pytest.raises(FaultError, match=remedy):
            settings_of(r, node_id=1)
        with pytest.raises(FaultError, match=remedy):
            r.broker_properties(1)
    with replay(log, node_id=3000) as r, simulated_brokers(r, [1]):
        assert r.advance(wait_for=1, timeout_s=WAIT_S)
    with started("log", "serve", log, "--isolate") as server:
        assert server.ready["node_id"] == 1
    assert "--node-id 3000" in server.stderr


def test_the_node_id_option_is_rejected_if_several_brokers_are_requested(settings_of):
    with replay(INCIDENT) as r, pytest.raises(ValueError, match="node_id=11"):
        settings_of(r, brokers=2, node_id=11)


def test_a_zookeeper_mode_broker_cannot_join_a_replay(settings_of):
    with replay(INCIDENT) as r:
        with pytest.raises(ConfigError, match="a replay sends it no metadata"):
            r.broker_properties(11, mode="zookeeper")
        with pytest.raises(ValueError, match="a replay sends it no metadata"):
            settings_of(r, mode="zk")


@pytest.mark.parametrize(
    ("shape", "options"),
    [
        ("grown-quorum", {}),
        ("grown-quorum", {"start": 15}),  # From a snapshot of the time when 3000 was alone.
        ("three-combined-dynamic", {}),
        ("three-combined-dynamic", {"node_id": 3000, "isolate": False}),
    ],
)
def test_a_replay_rewrites_voters_records_to_contain_the_replaying_controllers_address(shape, options):
    log = open_log(SHAPES / shape)
    of_brokers = {each for broker in log.image().brokers.values() for each in broker.directories}
    with replay(log, **options) as r:
        r.advance()
        served = open_log(r.data_directory)
        assert len(served.reader.checkpoints) == ("start" in options)
        assert voter_sets(served)
        for voters in voter_sets(served):
            [own] = [each for each in voters if each.voter_id == r.node_id]
            assert {each.name: f"{each.host}:{each.port}" for each in own.endpoints}["CONTROLLER"] == r.address
            assert of_brokers.isdisjoint(each.voter_directory_id for each in voters)


def test_a_replay_times_out_waiting_for_a_broker_that_fetched_the_records_and_then_died(monkeypatch):
    monkeypatch.setattr(followers, "SILENCE_S", 0.1)
    with replay(INCIDENT) as r, simulated_brokers(r, [99]) as [broker]:
        r.step(wait_for=99, timeout_s=WAIT_S)
        r.on("BrokerHeartbeat", drop=True, times=None).wait(WAIT_S)
        r.step(wait_for=99, timeout_s=WAIT_S)  # It goes on fetching.
        broker.kill()
        with pytest.raises(WaitTimeoutError, match="broker 99 has fetched it"):
            r.advance(r.offset, wait_for=99, timeout_s=0.3)
        with pytest.raises(WaitTimeoutError, match="10: Controller 3002 registered"):
            r.step(wait_for=99, timeout_s=0.05)


@pytest.mark.parametrize(
    ("requests", "is_enough"),
    [
        ([("fetch", 6, 1)], True),
        ([("fetch", 5, 1)], False),
        ([("heartbeat", 5, 1), ("fetch", 6, 1)], True),
        ([("heartbeat", 4, -1), ("fetch", 6, 1), ("fetch", 6, 2)], False),
        ([("heartbeat", 4, -1), ("fetch", 6, 1), ("fetch", 6, SILENCE_S)], True),
        ([("heartbeat", 4, -99), ("fetch", 5, -1), ("fetch", 6, 1)], False),
        ([("heartbeat", 4, -99), ("fetch", 6, -2), ("fetch", 6, -1)], False),
        ([("heartbeat", 4, -99), ("fetch", 6, 1), ("fetch", 6, 2)], True),
    ],
)
def test_a_replay_counts_a_broker_without_heartbeats_as_caught_up_only_if_it_keeps_fetching(
    monkeypatch, requests, is_enough
):
    """`requests` lists the broker's requests as (kind, offset, seconds). The replay advances to offset 5 at time 0."""
    seen = Followers()
    with monkeypatch.context() as patch:
        for kind, offset, time_s in requests:
            patch.setattr(real_time, "monotonic", lambda time_s=time_s: time_s)
            (seen.fetched if kind == "fetch" else seen.applied)(1, offset)
    assert (seen.lack(1, 5, 5, 0) is None) == is_enough
