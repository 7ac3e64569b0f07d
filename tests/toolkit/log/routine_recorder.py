"""Records tests/data/diagnosis/routine with Apache Kafka 3.9.1: `python -m tests.toolkit.log.routine_recorder`.

Three nodes with both roles get a rolling restart, an upgrade of metadata.version, a reassignment and a failover.
"""

import shutil
import tempfile
from pathlib import Path

import pykraft
from pykraft.core.log.quorum_state import read_quorum_state
from pykraft.lab.cluster import Lab, new_cluster_id
from pykraft.lab.ports import HOST, free_port
from pykraft.protocol.messages.update_features_request import FeatureUpdateKey, UpdateFeaturesRequestData
from pykraft.protocol.metadata_topic import METADATA_DIRECTORY
from tests.toolkit.log.plain_client import PlainClient, until

TARGET = Path(__file__).parents[2] / "data/diagnosis/routine"
TOPICS = {"orders": [1, 2, 3], "payments": [2, 3, 1], "views": [3, 1]}
SETTINGS = {"broker.session.timeout.ms": 6000, "broker.heartbeat.interval.ms": 500, "metadata.max.idle.interval.ms": 0}


def record(lab):
    cluster_id, ports = new_cluster_id(), {each: (free_port(), free_port()) for each in (1, 2, 3)}
    client = PlainClient({each: port for each, (port, _) in ports.items()})
    voters, nodes = ",".join(f"{each}@{HOST}:{port}" for each, (_, port) in ports.items()), {}
    for node_id, (port, controller_port) in ports.items():
        extra = SETTINGS | {
            "process.roles": "broker,controller",
            "listeners": f"PLAINTEXT://{HOST}:{port},CONTROLLER://{HOST}:{controller_port}",
            "advertised.listeners": f"PLAINTEXT://{HOST}:{port}",
        }
        nodes[node_id] = lab.kraft_broker(node_id, cluster_id, voters, release="3.6", extra=extra, wait=False)

    def settle(via):
        client.wait_brokers(via, 3)
        for topic in TOPICS:
            client.write(via, topic, b"message")
            client.wait_state(via, topic, lambda state: {*state.isr_nodes} == {*state.replica_nodes}, "all are in sync")

    def restart(node_id):
        nodes[node_id].stop()
        nodes[node_id].process.start()
        settle(node_id)

    client.wait_brokers(1, 3)
    for topic, replicas in TOPICS.items():
        client.create(1, topic, replicas, len(replicas) - 1)
    settle(1)
    upgrade = UpdateFeaturesRequestData(feature_updates=[FeatureUpdateKey("metadata.version", 21)])
    assert not any(each.error_code for each in client.send(1, upgrade, 1).results)
    for node_id in nodes:
        restart(node_id)
    client.reassign(1, "views", [2, 3])
    client.wait_state(1, "views", lambda state: state.replica_nodes == [2, 3], "the reassignment ends")
    log = nodes[1].folder / "data" / METADATA_DIRECTORY
    restart(read_quorum_state(log).leader_id)
    until(lambda: not pykraft.open_log(log).diagnose(), "node 1 has the last records")
    (TARGET / METADATA_DIRECTORY).mkdir(parents=True, exist_ok=True)
    for path in (log.parent / "meta.properties", log / "quorum-state", *log.glob("*.log")):
        shutil.copy(path, TARGET / path.relative_to(log.parent))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as directory, Lab(directory, "3.9.1") as lab:
        record(lab)
