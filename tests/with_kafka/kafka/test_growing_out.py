"""Apache Kafka's controllers take a running cluster over from pykraft, with a producer and a consumer at work.

Then pykraft joins them, and takes the cluster back.
"""

import json
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from pykraft.client.handover import ClusterFacts
from pykraft.lab import jars, tools
from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab, Node, new_cluster_id
from pykraft.protocol.uuids import uuid_to_text
from tests.lab.helpers import require_whole
from tests.support.command import PYKRAFT
from tests.with_kafka.kafka.quorum_cluster import create_topic, facts_when

DEADLINE_S: Final = 90.0
OURS: Final = 1
OURS_AGAIN: Final = 7
THEIRS: Final = (11, 12, 13)
BROKER_ID: Final = 2
UPGRADES: Final = {"3.9.1": "3.9", "4.4.0": "4.4"}
"""Maps each tested Kafka release to the --release-version to which the cluster is finally upgraded from 3.9-IV0."""


@contextmanager
def undisturbed(lab: Lab, broker: Node, controllers: list[str], topic: str) -> Iterator[None]:
    """Assert that no message is lost and the broker keeps its epoch during the block, then create a topic."""
    create_topic(broker, topic)
    epoch = facts_when(controllers, "a controller leads").image.brokers[BROKER_ID].epoch
    workload = Workload(lab.folder / topic, broker.address, topic, 2, rate=100, group=topic, librdkafka=True)
    lab.own(workload.process)
    workload.start()
    yield
    create_topic(broker, f"after-{topic}")
    workload.wait_flowing(DEADLINE_S)
    require_whole(workload.finish())
    assert facts_when(controllers, "a controller leads").image.brokers[BROKER_ID].epoch == epoch, "it registered again"


@pytest.mark.parametrize("version", [pytest.param("3.9.1", marks=pytest.mark.nightly), "4.4.0"])
def test_kafkas_controllers_take_a_running_cluster_over(version: str, tmp_path: Path, kafka_class_path: str) -> None:
    jars.ensure(version)
    with Lab(tmp_path, version) as lab:
        cluster_id = new_cluster_id()
        pykraft = lab.pykraft(OURS, cluster_id=cluster_id, release="3.9-IV0", extra={"controller.quorum.voters": None})
        ours = pykraft.address
        extra = {"controller.quorum.voters": None, "controller.quorum.bootstrap.servers": ours}

        def start(node_id: int, servers: str = ours) -> Node:
            if node_id == BROKER_ID:
                return lab.kraft_broker(BROKER_ID, cluster_id, servers, release="3.9-IV0", dynamic_quorum=True)
            return lab.kraft_controller(node_id, cluster_id, extra=extra, wait=False)

        with ThreadPoolExecutor() as threads:
            broker, *started = threads.map(start, (BROKER_ID, *THEIRS))
        theirs = dict(zip(THEIRS, started, strict=True))
        others = [each.address for each in started]

        with undisturbed(lab, broker, [ours, *others], "out"):
            servers = hand_over(ours, started[0], version)
            # The broker has only pykraft's address, and must find the winner of the next election there.
            leader = theirs[facts_when(others, "one of Kafka's leads").quorum.leader_id]
            assert leader.stop() in (0, 143)
        leader.start()
        broker.stop()
        assert pykraft.stop() in (0, 143)
        broker = start(BROKER_ID, f"{servers},{ours}")  # Nothing listens at the last until pykraft is back.

        if version != "3.9.1":  # of which 3.9-IV0 is the highest level
            upgrade = ("upgrade", "--release-version", UPGRADES[version])
            tools.run(tools.FEATURES, "--bootstrap-controller", servers, *upgrade, version=version)
        after = facts_when(others, "the broker is back", lambda found: not found.image.brokers[BROKER_ID].fenced)
        assert after.voters.keys() == set(THEIRS)
        assert after.image.metadata_version.text.startswith(UPGRADES[version])

        with undisturbed(lab, broker, [ours, *others], "back"):
            joining = {"controller.quorum.bootstrap.servers": servers, "controller.quorum.auto.join.enable": "true"}
            lab.pykraft(
                OURS_AGAIN, cluster_id=cluster_id, release=UPGRADES[version], extra=extra | joining, port=pykraft.port
            )
            facts_when(others, "pykraft is a voter", lambda f: OURS_AGAIN in f.voters.keys() & f.image.controllers)
            assert all(each.is_running for each in started)
            for node_id, node in theirs.items():
                remove(node_id, ours, version)
                assert node.stop() in (0, 143)
        assert facts_when([ours], "pykraft leads").voters.keys() == {OURS_AGAIN}


def hand_over(ours: str, first: Node, version: str) -> str:
    """Move the quorum from pykraft to Kafka's controllers, and return the brokers' new bootstrap servers.

    kafka-metadata-quorum adds the first controller, and `pykraft outgrow` does the rest.
    """
    facts_when([ours], "Kafka's controllers follow", lambda found: found.observers.keys() == set(THEIRS))
    own_settings = ("--command-config", str(first.folder / "server.properties"))
    tools.run(tools.METADATA_QUORUM, "--bootstrap-controller", ours, *own_settings, "add-controller", version=version)
    arguments = ["outgrow", "--bootstrap-controller", ours, "--leaving", str(OURS), "--execute", "--json"]
    done = subprocess.run([*PYKRAFT, *arguments], capture_output=True, text=True, timeout=DEADLINE_S, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    (setting,) = json.loads(done.stdout)["commands"]
    return str(setting).removeprefix("controller.quorum.bootstrap.servers=")


def remove(node_id: int, controller: str, version: str) -> None:
    """Remove a voter with kafka-metadata-quorum, and wait until another node leads and the broker follows it."""
    directory = uuid_to_text(facts_when([controller], "a controller leads").voters[node_id].replica_directory_id)
    out = ("--controller-id", str(node_id), "--controller-directory-id", directory)
    tools.run(tools.METADATA_QUORUM, "--bootstrap-controller", controller, "remove-controller", *out, version=version)

    def is_gone(left: ClusterFacts) -> bool:
        following = [each.replica_id for each in left.quorum.observers]
        return node_id not in left.voters and node_id != left.quorum.leader_id and BROKER_ID in following

    facts_when([controller], f"the cluster goes on without controller {node_id}", is_gone)
