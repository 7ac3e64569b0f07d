"""Replicas of deleted topics stay on brokers, or live replicas are deleted."""

from pykraft.journal.request import Request
from pykraft.rehearsal.scenarios.scenario import TIMEOUT_S, Scenario, ScenarioRun


def run(stage: ScenarioRun) -> None:
    with stage.controller() as c, stage.brokers():
        stage.migrated(c)
        lost = c.on("StopReplica", broker=0, close=True)
        stage.delete_topic(c, "orders")
        lost.wait(TIMEOUT_S)
        stage.tell("broker 0", "loses its connection during the StopReplica request that deletes its replicas")
        c.wait_request("StopReplica", broker=0, when=_deleted, timeout_s=TIMEOUT_S)
        stage.tell("broker 0", "has deleted the replicas: the controller resent the request that got no response")


def _deleted(request: Request) -> bool:
    """Whether the broker has responded to a request that deletes replicas."""
    states = [state for topic in request.message.topic_states for state in topic.partition_states]
    return request.answer is not None and any(state.delete_partition for state in states)


SCENARIO = Scenario(
    title=__doc__,
    kafka="Brokers in ZooKeeper mode receive incremental updates. A deletion that an offline broker misses leaves"
    " stray replicas on its disk, or is applied later (KAFKA-15605, KAFKA-16180).",
    ends="The controller resends a request until it gets a response, and sends full metadata to a broker that returns.",
    run=run,
)
