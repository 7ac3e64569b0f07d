"""An empty znode, or a brief ZooKeeper outage, stops the migration permanently."""

from __future__ import annotations

from pykraft.rehearsal.scenarios.scenario import TIMEOUT_S, Scenario, ScenarioRun
from pykraft.zookeeper import paths
from pykraft.zookeeper.port import Create


def run(stage: ScenarioRun) -> None:
    stage.change_zookeeper(
        "runs zookeeper-security-migration, which creates an empty /migration", Create(paths.MIGRATION)
    )
    with stage.controller() as c, stage.brokers():
        stage.event(c, "migration_waiting", "waits: {reason}")
        lost = c.on_zookeeper("set", paths.CONTROLLER_EPOCH, error="ConnectionLoss", applied=True)
        stage.delete_znode(paths.MIGRATION)
        lost.wait(TIMEOUT_S)
        stage.tell("ZooKeeper", "drops the connection after applying the controller's claim")
        stage.migrated(c)


SCENARIO = Scenario(
    title=__doc__,
    kafka="zookeeper-security-migration creates an empty /migration, on which the driver fails repeatedly. Transient"
    " errors were treated as fatal (KAFKA-19480, KAFKA-16563).",
    ends="Delete the empty znode, with any controller. After a lost response, pykraft reads back the outcome and"
    " retries if needed.",
    run=run,
)
