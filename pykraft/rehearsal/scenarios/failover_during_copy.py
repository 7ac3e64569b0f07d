"""The controller fails while it copies the metadata."""

from typing import Literal

from pykraft.rehearsal.scenarios.scenario import TIMEOUT_S, Scenario, ScenarioRun

type Point = Literal["fsync", "zookeeper-write"]


def run(stage: ScenarioRun) -> None:
    with stage.controller() as c, stage.brokers():
        points: tuple[tuple[str, Point], ...] = (("ZK_MIGRATION", "fsync"), ("SYNC_KRAFT_TO_ZK", "zookeeper-write"))
        for state, point in points:
            c.migration.hold(before=state)
            c.migration.wait_held(TIMEOUT_S)
            c.crash(at=point)
            stage.tell("controller", f"is killed in {state}, after the first {point}")
            c.migration.go()
            c.wait_end(TIMEOUT_S)
            c.restart()
            stage.tell("controller", "restarts with its metadata log")
        stage.migrated(c)
        stage.expect_equal(c)


SCENARIO = Scenario(
    title=__doc__,
    kafka="The next controller reads a stale /migration, or the old controller is still writing: the driver stays"
    " inactive, or changes are lost (KAFKA-16171, KAFKA-16667, KAFKA-17506).",
    ends="The copy is a transaction, which the next active controller aborts and repeats. Every write to ZooKeeper"
    " checks the controller epoch, which fences the old controller.",
    run=run,
)
