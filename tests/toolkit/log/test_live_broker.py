"""A real KRaft broker loads a recorded metadata log, and returns matching Metadata responses."""

import shutil
import sys
from contextlib import closing

import pytest

from pykraft import open_log
from pykraft.lab.cluster import Lab
from pykraft.lab.process import EventProcess
from pykraft.lab.readiness import STARTED
from pykraft.protocol.messages.metadata_request import MetadataRequestData
from pykraft.protocol.messages.metadata_response import MetadataResponseData
from pykraft.testing.replays.replay_handle import Replay, replay
from tests.support.waiting import eventually
from tests.toolkit.log.following import follow
from tests.toolkit.log.samples import CONTROLLER_DATA, DATA
from tests.with_kafka.kafka.admin_sides import Connection

pytestmark = pytest.mark.kafka

TIMEOUT_S = 90.0
TOPICS = {"during-dual-write": 3, "orders": 8, "payments.v1": 3, "under_score": 3}
RECORDED_PORTS = {34817, 45303, 54419}


@pytest.mark.nightly
def test_a_real_broker_serves_metadata_from_a_recorded_log(lab: Lab) -> None:
    directory = lab.folder / "serve"
    directory.mkdir(parents=True)
    command = [
        sys.executable,
        "-m",
        "pykraft",
        "log",
        "serve",
        str(CONTROLLER_DATA),
        "--map-id",
        "2=7",
        "--map-host",
        "127.0.0.1:34817=127.0.0.1:19092",
    ]
    server = EventProcess("serve", command, directory)
    lab.own(server)
    server.start()
    ready = server.wait_event(lambda event: event["event"] == "ready", "said that it is ready", TIMEOUT_S)
    voters = f"{ready['node_id']}@{ready['listener']}"
    broker = lab.kraft_broker(100, str(ready["cluster_id"]), voters)
    response = _metadata(broker.port)
    assert {topic.name: len(topic.partitions) for topic in response.topics} == TOPICS
    ports = {one.node_id: one.port for one in response.brokers}
    assert (ports.keys(), ports[0]) == ({0, 1, 7}, 19092)
    assert not RECORDED_PORTS & set(ports.values()), "a replay isolates its brokers from the recorded cluster"
    partitions = [partition for topic in response.topics for partition in topic.partitions]
    assert {replica for partition in partitions for replica in partition.replica_nodes} == {0, 1, 7}
    broker.stop()
    server.stop()


def _metadata(port: int) -> MetadataResponseData:
    """Poll the broker's Metadata until it lists every expected topic, and return that response."""

    def complete() -> MetadataResponseData:
        with closing(Connection(port)) as connection:
            response = connection.ask(MetadataRequestData(topics=None), 12, MetadataResponseData)
        assert {topic.name for topic in response.topics} == set(TOPICS)
        return response

    return eventually(complete, deadline_s=TIMEOUT_S, retried=(OSError,))


@pytest.mark.nightly
def test_a_real_brokers_metadata_matches_the_log_after_each_step_of_a_replay(lab: Lab) -> None:
    """Tests broker 99, which is not in the log, and broker 11, which has replicas but no reachable peers."""
    log = open_log(DATA / "incident/follower")
    with replay(log) as r:
        ports = {each: _start(lab, r, each) for each in (99, 11)}
        for each in lab.nodes.values():
            each.process.wait_log(STARTED, TIMEOUT_S)
        assert len(follow(r, log, ports)) >= 20


def _start(lab: Lab, r: Replay, broker_id: int) -> int:
    """Start a Kafka broker that uses the log replay `r` as its controller, and return the broker's port."""
    properties = r.broker_properties(broker_id)
    shutil.copytree(properties.pop("log.dirs"), lab.folder / f"broker-{broker_id}/data")
    extra = properties | {"advertised.listeners": properties["listeners"]}
    lab.kraft_broker(broker_id, r.cluster_id, properties["controller.quorum.voters"], extra=extra, wait=False)
    return int(properties["listeners"].rpartition(":")[2])
