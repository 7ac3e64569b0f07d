"""The migration waits for a broker, and the controller does not say which one."""

from pykraft.core.migration.preconditions import brokers_not_registered
from pykraft.rehearsal.scenarios.scenario import TIMEOUT_S, Scenario, ScenarioRun


def run(stage: ScenarioRun) -> None:
    with stage.controller() as c, stage.brokers((0,)):
        # The reason names both brokers until the driver's first poll after the registration of broker 0.
        c.wait(lambda image: 0 in image.brokers, TIMEOUT_S)
        in_zookeeper = stage.broker_addresses()
        reason = c.read(lambda image: brokers_not_registered(image, in_zookeeper))
        stage.event(c, "migration_waiting", "waits: {reason}", reason=reason)
        with stage.brokers((1,)):
            stage.migrated(c)


SCENARIO = Scenario(
    title=__doc__,
    kafka="One broker without the migration settings blocks the migration. The controller logs that it is"
    " waiting, but not always for which broker (KAFKA-14909, strimzi#12929).",
    ends="`pykraft migration status` names the broker and the settings that it lacks, with any controller.",
    run=run,
)
