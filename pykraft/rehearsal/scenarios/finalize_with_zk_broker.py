"""The migration is finalized while a broker still needs ZooKeeper."""

from pykraft.rehearsal.scenarios.scenario import Scenario, ScenarioRun
from pykraft.toolkit.migration.progress.status import finalize_gates


def run(stage: ScenarioRun) -> None:
    with stage.controller() as c, stage.brokers():
        stage.migrated(c)
        gates = c.read(finalize_gates)
        stage.expect(gates, "finalizing is refused")
        for gate in gates:
            stage.tell("pykraft migration finalize", f"refuses: {gate}")


SCENARIO = Scenario(
    title=__doc__,
    kafka="Nothing stops an operator from finalizing too early, which cannot be rolled back. Brokers that are still in"
    " ZooKeeper mode are cut off from the cluster (KAFKA-20960, strimzi#12785).",
    ends="Restart the named brokers in KRaft mode, then finalize.",
    run=run,
)
