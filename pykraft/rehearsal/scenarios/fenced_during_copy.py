"""All brokers are fenced while a large cluster is copied."""

from pykraft.rehearsal.scenarios.scenario import TIMEOUT_S, Scenario, ScenarioRun

SESSION_TIMEOUT_MS = 1_000


def run(stage: ScenarioRun) -> None:
    with stage.controller(broker_session_timeout_ms=SESSION_TIMEOUT_MS) as c, stage.brokers():
        c.wait_event("broker_unfenced", TIMEOUT_S)  # Only an unfenced broker can be fenced.
        stalled = c.on("BrokerHeartbeat", hold=True, times=None, optional=True)
        stage.event(c, "broker_fenced", "fences broker {broker_id}: its heartbeats get no response")
        stalled.release()
        stage.tell("controller", "responds to heartbeats again")
        c.wait(lambda image: image.brokers and not any(broker.fenced for broker in image.brokers.values()), TIMEOUT_S)
        stage.tell("controller", "has unfenced both brokers")
        stage.migrated(c)


SCENARIO = Scenario(
    title=__doc__,
    kafka="Heartbeats wait for the offset that the copy holds back. With thousands of topics that takes longer than the"
    " session timeout, and every broker is fenced at once (KAFKA-15441, KAFKA-16007).",
    ends="pykraft responds to heartbeats between the batches of a copy; here a fault rule injects the delay. With"
    " Kafka's controller, raise broker.session.timeout.ms for the migration.",
    run=run,
)
