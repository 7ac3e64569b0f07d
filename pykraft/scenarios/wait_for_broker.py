"""The migration does not begin, and nothing says why."""

from __future__ import annotations

from pykraft.scenarios.scenario import TIMEOUT_S, Scenario, ScenarioRun


def run(stage: ScenarioRun) -> None:
    with stage.controller() as c, stage.brokers((0,)):
        c.wait(lambda image: 0 in image.brokers and not image.brokers[0].fenced, TIMEOUT_S)
        last = [event for event in c.events if event["event"] == "migration_waiting"][-1]
        stage.expect(str(last["reason"]).startswith("broker 1 "), f"only broker 1 is named in {last}")
        stage.tell("controller", f"waits: {last['reason']}")
        with stage.brokers((1,)):
            stage.migrated(c)


SCENARIO = Scenario(
    title=__doc__,
    kafka="One broker without the migration settings blocks the migration. The controller logs that it is"
    " waiting, but not always for which broker (KAFKA-14909, strimzi#12929).",
    ends="`pykraft migration status` names the broker and the settings that it lacks, with any controller.",
    run=run,
)
