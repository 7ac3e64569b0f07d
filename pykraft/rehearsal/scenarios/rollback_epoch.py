"""After a rollback the brokers ignore their new controller."""

from pykraft.rehearsal.scenarios.scenario import Scenario, ScenarioRun
from pykraft.zookeeper import paths


def run(stage: ScenarioRun) -> None:
    with stage.controller() as c, stage.brokers():
        stage.migrated(c)
        before = c.wait_request("UpdateMetadata", broker=0).message.controller_epoch
        c.restart()
        stage.tell("controller", "fails over: a new epoch")
        stage.migrated(c)
        sent = c.wait_request("UpdateMetadata", broker=0, when=lambda each: each.message.controller_epoch > before)
        seen = sent.message.controller_epoch
    stored = int(stage.data(paths.CONTROLLER_EPOCH))
    stage.tell("broker 0", f"has seen the controller epoch {seen}, and rejects requests with a lower epoch")
    stage.expect(stored >= seen, f"ZooKeeper has an epoch of at least {seen}, not {stored}")
    stage.tell("operator", "rolls back")
    stage.delete_znode(paths.CONTROLLER)
    stage.tell(
        "broker 1", f"becomes the controller in epoch {stored + 1}, after the {stored} in ZooKeeper: all accept it"
    )


SCENARIO = Scenario(
    title=__doc__,
    kafka="Brokers remember the epoch of the last controller. If the KRaft epoch has passed /controller_epoch, the"
    " next ZooKeeper-mode controller has a stale epoch, and partitions stay offline (KAFKA-16101, KAFKA-15311).",
    ends="pykraft keeps /controller_epoch ahead of the epochs that it sends. Delete /controller soon after stopping the"
    " controllers: until then the cluster has no controller.",
    run=run,
)
