"""Tests that the migration orchestrator's benchmark notices invalid runs, such as those with an unhealthy broker."""

import pytest

from pykraft.config.kafka_config import KafkaConfig
from pykraft.config.listeners import SecurityProtocol
from pykraft.core.image.model import ZkMigrationState
from pykraft.lab.ports import HOST
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.migration.behaviour.listener import Listener
from pykraft.toolkit.migration.orchestrator.decisions.state import ClusterState, NodeState
from pykraft.toolkit.migration.orchestrator.following_check import FollowingCheck, LagLimits
from pykraft.toolkit.migration.orchestrator.observation.broker_views import ListeningBrokers
from pykraft.toolkit.migration.orchestrator.observation.following import SAMPLED_TOPICS_MAX
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Kind, Mode
from pykraft.toolkit.migration.progress.status import StatusFacts, ZooKeeperFacts
from pykraft.zookeeper.znodes import Controller
from tests.toolkit.migration.images import broker, image_of
from tools.benchmarks import orchestrator
from tools.benchmarks.commits import ROOT
from tools.benchmarks.large_listeners import Listeners

BROKERS = frozenset({1, 2, 3})


def in_dual_write(observers, in_zookeeper):
    image = image_of(ZkMigrationState.PRE_MIGRATION, *(broker(each, zk=True) for each in BROKERS))
    holder = Controller(broker_id=100, kraft_controller_epoch=1)
    zookeeper = ZooKeeperFacts(brokers=dict.fromkeys(in_zookeeper, ""), controller=holder)
    status = StatusFacts(image=image, leader_id=100, voters={}, zookeeper=zookeeper, observers=observers)
    records = []
    for number in range(2 * SAMPLED_TOPICS_MAX):
        id_, replicas = bytes([1, number] * 8), [1 + number % 3]
        records += TopicRecord(f"t{number}", id_), PartitionRecord(0, id_, replicas, replicas, leader=replicas[0])
    for record in *records, ZkMigrationStateRecord(ZkMigrationState.MIGRATION):
        image.apply(record, image.offset + 1, 1)
        status.history.add(record, image.offset)
    nodes = [NodeState(each, Kind.BROKER, Mode.MIGRATION) for each in BROKERS]
    return ClusterState(nodes=nodes, status=status, zookeeper=zookeeper)


@pytest.mark.parametrize(
    ("observers", "in_zookeeper", "expected"),
    [(BROKERS, BROKERS, []), (BROKERS - {2}, BROKERS, [2]), (BROKERS, BROKERS - {3}, [3])],
    ids=["healthy", "lagging", "passed over"],
)
async def test_the_benchmark_detects_which_brokers_the_orchestrator_treats_as_unhealthy(
    nursery, observers, in_zookeeper, expected
):
    state = in_dual_write(observers, in_zookeeper)
    listeners = Listeners(state.status.image)
    await nursery.start(listeners.serve)
    addresses = {
        broker_id: {"PLAINTEXT": Listener(f"{HOST}:{port}", SecurityProtocol.PLAINTEXT)}
        for broker_id, port in listeners.ports.items()
    }
    check = FollowingCheck(lambda _: ListeningBrokers(None, addresses), LagLimits(in_flight_s=0))
    await check.added_to(state, None, [], KafkaConfig.of({}), forward=False)
    assert listeners.not_treated_as_healthy() == expected


@pytest.mark.integration
def test_the_benchmark_exits_2_without_a_measurement_if_its_validity_check_fails(tmp_path):
    command = orchestrator.Command("help", {"pykraft": ROOT})
    with pytest.raises(SystemExit, match="2"):
        command.measure(tmp_path, ["--help"], lambda: "has a problem")
    command.measure(tmp_path, ["--help"])
    assert len(command.processor.values["pykraft"]) == 1
