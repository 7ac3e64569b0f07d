"""An empty znode, or a brief ZooKeeper outage, stops the migration permanently."""

from pykraft.core.controller.kafka_bugs import Bug
from pykraft.rehearsal.scenarios.scenario import TIMEOUT_S, Scenario, ScenarioRun
from pykraft.zookeeper import paths
from pykraft.zookeeper.port import Create


def run(stage: ScenarioRun) -> None:
    stage.change_zookeeper(
        "runs zookeeper-security-migration, which creates an empty /migration", Create(paths.MIGRATION)
    )
    with stage.controller() as c:
        stage.event(c, "kafka_problem_avoided", "fills {subject}", problem="empty-migration")
        lost = c.on_zookeeper("set", paths.CONTROLLER_EPOCH, error="ConnectionLoss", applied=True)
        with stage.brokers():
            lost.wait(TIMEOUT_S)
            stage.tell("ZooKeeper", "drops the connection after applying the controller's claim")
            stage.migrated(c)


SCENARIO = Scenario(
    title=__doc__,
    kafka="zookeeper-security-migration creates an empty /migration, on which the driver fails repeatedly"
    f" ({Bug.EMPTY_MIGRATION.value}). A controller that loses the response to its claim never goes on"
    f" ({Bug.LOST_CLAIM_RESPONSE.value}).",
    ends="pykraft fills the empty znode, and reads back the outcome after a lost response. With Kafka's controller,"
    " delete the znode, or cause an election.",
    run=run,
)
