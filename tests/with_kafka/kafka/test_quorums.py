"""Repeatedly kills the leader of a quorum of three pykraft and Apache Kafka controllers.

Meanwhile topics are created through a real broker, and a client produces with acks=all. The nightly run has more Kafka
releases and more kills.
"""

from pathlib import Path
from typing import Final

import pytest

from pykraft.cli.main import main
from pykraft.lab import jars, tools
from pykraft.lab.clients import Workload
from pykraft.lab.cluster import Lab
from pykraft.lab.quorum import PYKRAFT
from pykraft.protocol.uuids import ZERO_UUID
from tests.lab.helpers import require_whole
from tests.support.profile import MANY_EXAMPLES, NIGHTLY

from .quorum_cluster import DEADLINE_S, Cluster, facts_when, until

KILLS: Final = 25 if MANY_EXAMPLES else 3
RELEASES: Final = {"3.9.1": "3.9-IV0", **({"4.4.0": "3.9-IV0", "3.4.1": "3.4-IV0"} if NIGHTLY else {})}
"""Maps each tested Kafka release to the metadata.version of the quorum that includes its controllers."""
QUORUMS: Final = [(PYKRAFT, release, release) for release in RELEASES] + ([(PYKRAFT,) * 3] if NIGHTLY else [])
TOPIC: Final = "events"
DYNAMIC: Final = "4.4.0"
"""A Kafka release that can upgrade a static quorum to a dynamic one."""


@pytest.mark.parametrize("makes", QUORUMS, ids="-".join)
def test_repeatedly_killing_the_quorum_leader_loses_no_topic_or_message(
    makes: tuple[str, ...], tmp_path: Path, kafka_class_path: str
) -> None:
    version = "3.9.1" if makes[-1] == PYKRAFT else makes[-1]
    jars.ensure(version)
    with Lab(tmp_path, version) as lab:
        cluster = Cluster(lab, makes, RELEASES[version])
        cluster.create_topic(TOPIC)
        _, epoch = cluster.registrations()
        workload = Workload(tmp_path, cluster.broker.address, TOPIC, 2, rate=100, librdkafka=True)
        lab.own(workload.process)
        workload.start()
        with cluster.creating_topics() as created:
            for _ in range(KILLS):
                cluster.kill_leader()
        workload.wait_flowing(DEADLINE_S)
        require_whole(workload.finish())
        topics, epoch_after = cluster.registrations()
        assert created
        assert {TOPIC, *created} <= topics
        assert epoch_after == epoch, "the broker registered again"


@pytest.mark.parametrize("leader", (PYKRAFT, DYNAMIC) if NIGHTLY else (DYNAMIC,))
def test_a_mixed_quorum_is_upgraded_from_kraft_version_0_to_1(
    leader: str, tmp_path: Path, kafka_class_path: str
) -> None:
    """`leader` says whether pykraft or Kafka leads during the upgrade. Afterwards, each must be able to lead."""
    jars.ensure(DYNAMIC)
    with Lab(tmp_path, DYNAMIC) as lab:
        cluster = Cluster(lab, (PYKRAFT, DYNAMIC, DYNAMIC), "4.1")
        quorum = cluster.quorum
        cluster.elect(leader)
        upgrade = ("--bootstrap-controller", cluster.controllers[0], "upgrade", "--feature", "kraft.version=1")

        def is_upgraded() -> bool:
            return "was upgraded" in tools.run(tools.FEATURES, *upgrade, version=DYNAMIC, check=False)

        until(is_upgraded, "all voters have said that they support it")
        for make in (DYNAMIC, PYKRAFT, DYNAMIC):
            cluster.elect(make)
            facts = facts_when(cluster.controllers, "a controller leads")
            assert facts.voters.keys() == quorum.makes.keys()
            assert all(voter.replica_directory_id != ZERO_UUID for voter in facts.voters.values())


def test_dual_write_continues_when_leadership_moves_between_pykraft_and_kafka(
    tmp_path: Path, kafka_class_path: str
) -> None:
    """After the leader changes, ZooKeeper must match the log, and the broker must have kept its epoch."""
    with Lab(tmp_path, "3.9.1") as lab:
        zookeeper = lab.zookeeper().address
        cluster = Cluster(lab, (PYKRAFT, PYKRAFT, "3.9.1"), "3.9-IV0", zookeeper)
        cluster.create_topic(TOPIC)
        _, epoch = cluster.registrations()
        for make in (PYKRAFT, "3.9.1", PYKRAFT):
            cluster.elect(make)
        cluster.create_topic("last")
        topics, epoch_after = cluster.registrations()
        assert {TOPIC, "last"} <= topics
        assert epoch_after == epoch, "the broker registered again"
        controllers = ",".join(cluster.controllers)
        assert main(["zk", "diff", "--zookeeper", zookeeper, "--bootstrap-controller", controllers]) == 0
