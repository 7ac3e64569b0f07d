"""A second migration, after a rollback, loses all topics."""

from pykraft.rehearsal.scenarios.scenario import Scenario, ScenarioRun


def run(stage: ScenarioRun) -> None:
    with stage.controller() as c, stage.brokers():
        stage.migrated(c)
    stage.tell("operator", "rolls back: stops the controller, and returns the brokers to ZooKeeper mode")
    stage.delete_znode("/controller")
    with stage.controller() as c, stage.brokers():
        stage.event(c, "migration_waiting", "waits and copies nothing: {reason}")
        stage.expect(not c.read(lambda image: image.topics_by_name), "the log has no topic yet")
        stage.expect(len(stage.topics()) == 2, "ZooKeeper still has its topics")
        stage.delete_znode("/migration")
        stage.migrated(c)


SCENARIO = Scenario(
    title=__doc__,
    kafka="The znode /migration remains from the first attempt. A new controller trusts it, skips the copy, and"
    " deletes from ZooKeeper everything that its empty log lacks (KAFKA-17146, strimzi#11262).",
    ends="After a rollback delete /migration, and give the controller an empty data directory.",
    run=run,
)
