"""A broker that is misconfigured for the migration fails minutes later, with an unrelated error."""

from pykraft.rehearsal.scenarios.scenario import Scenario, ScenarioRun
from pykraft.testing import SimulatedBrokerError, simulated_brokers


def run(stage: ScenarioRun) -> None:
    with stage.controller() as c:
        stage.tell("operator", "restarts broker 0 with process.roles=broker, which belongs to a later stage")
        try:
            with simulated_brokers(c, (0,), mode="kraft", wait=False):
                stage.event(c, "broker_refused", "rejects broker {broker_id}: {reason}")
        except SimulatedBrokerError:
            pass  # The broker gave up, as a real broker does after a minute.
        with stage.brokers():
            stage.migrated(c)


SCENARIO = Scenario(
    title=__doc__,
    kafka="Each side checks its own configuration only. A broker that is restarted in KRaft mode too soon, or without"
    " the migration settings, fails minutes later with an unrelated error (KAFKA-16468, KAFKA-17790).",
    ends="`pykraft migration preflight` compares the files of all nodes before the first restart.",
    run=run,
    only_simulated="a real broker takes a minute to fail",
)
