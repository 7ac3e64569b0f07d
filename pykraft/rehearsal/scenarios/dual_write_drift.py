"""ZooKeeper and the metadata log drift apart, and a rollback brings back old metadata."""

from pykraft.rehearsal.scenarios.scenario import Scenario, ScenarioRun
from pykraft.zookeeper import paths
from pykraft.zookeeper.port import ANY_VERSION, SetData


def run(stage: ScenarioRun) -> None:
    with stage.controller() as c, stage.brokers():
        stage.migrated(c)
        stage.expect_equal(c)
        changed = SetData(paths.topic_config("orders"), b'{"version":1,"config":{"retention.ms":"5"}}', ANY_VERSION)
        stage.change_zookeeper("changes the config of a topic in ZooKeeper, bypassing the controller", changed)
        differences = stage.differences(c)
        stage.expect(differences, "ZooKeeper differs from the metadata log")
        for each in differences:
            stage.tell("pykraft zk diff", each)
        c.restart()
        stage.tell("controller", "fails over, and compares all of ZooKeeper with its log")
        stage.migrated(c)
        stage.expect_equal(c)
        stage.tell("pykraft zk diff", "no differences")


SCENARIO = Scenario(
    title=__doc__,
    kafka="Configs, quotas, ACLs and users reached only one of the two, through a dozen bugs and tools that still"
    " write to ZooKeeper (KAFKA-15552, KAFKA-16411, KAFKA-14801).",
    ends="Run `pykraft zk diff` before a rollback, with any controller. A controller failover repairs ZooKeeper.",
    run=run,
)
