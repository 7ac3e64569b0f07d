"""Short migration procedures with operator mistakes, and how each ends under Kafka's controller and under pykraft."""

from typing import NamedTuple

from pykraft.zookeeper import paths
from tests.core.migration.procedures.comparison import NONE_RUNS, SYNCS, WAITS, active_state
from tests.core.migration.procedures.generator import BROKERS, TOPIC_WITHOUT_ID, config


class Ending(NamedTuple):
    """The cluster's condition at the end of a migration procedure.

    `state` is the active controller's migration driver state, `elects` is whether a partition that loses its leader
    gets a new one, and `topics` is the number of topics in ZooKeeper.
    """

    state: str
    elects: bool
    topics: int = 2


class Mistake(NamedTuple):
    steps: list
    kafka: Ending
    pykraft: Ending

    @property
    def story(self):
        return short_story([*self.steps, ["leader-dies"]])


def short_story(steps):
    return {"voters": 1, "has_frequent_snapshots": False, "steps": steps}


def ending(outcome):
    topics = [path for path in outcome["znodes"] if paths.parent(path) == paths.BROKER_TOPICS]
    return Ending(active_state(outcome), outcome["result"], len(topics))


START = ["start-controllers", True]
MIGRATE = [START, *(["restart-broker", broker_id, "migration"] for broker_id in BROKERS)]
STOP = ["stop-controllers"]
RELEASE = ["delete", paths.CONTROLLER]
FORGET = ["delete", paths.MIGRATION]
WORKS = Ending("DUAL_WRITE", elects=True)

MISTAKES = {
    "controller-epoch": Mistake(
        [START, ["fail-elections", 40], *MIGRATE, ["leader-dies"], STOP, RELEASE, FORGET],
        kafka=Ending(NONE_RUNS, elects=False),
        pykraft=Ending(NONE_RUNS, elects=True),
    ),
    "leftover-migration": Mistake(
        [*MIGRATE, ["erase-disks"], RELEASE, *MIGRATE],
        kafka=Ending("DUAL_WRITE", elects=False, topics=0),
        pykraft=Ending(WAITS, elects=True),
    ),
    "leftover-claim": Mistake(
        [*MIGRATE, ["erase-disks"], FORGET, *MIGRATE],
        kafka=Ending("BECOME_CONTROLLER", elects=False),
        pykraft=WORKS,
    ),
    "rolled-back": Mistake(
        [*MIGRATE, STOP, RELEASE, ["create-topic", "between"], START],
        kafka=WORKS,
        pykraft=Ending("BECOME_CONTROLLER", elects=True, topics=3),
    ),
    "older-log": Mistake(
        [*MIGRATE, ["back-up-disks"], START, START, ["restore-disks"], RELEASE, START],
        kafka=Ending(SYNCS, elects=False),
        pykraft=Ending(WAITS, elects=True),
    ),
    "early-finalization": Mistake(
        [*MIGRATE, ["start-controllers", False], START],
        kafka=Ending("INACTIVE", elects=False),
        pykraft=WORKS,
    ),
    "changed-migration": Mistake(
        [*MIGRATE, FORGET, ["create-topic", "later"]],
        kafka=Ending("DUAL_WRITE", elects=False),
        pykraft=Ending("DUAL_WRITE", elects=True, topics=3),
    ),
    "leftover-config": Mistake(
        [*MIGRATE, ["delete", paths.topic("orders")], START],
        kafka=Ending(SYNCS, elects=False),
        pykraft=WORKS,
    ),
    "topic-without-id": Mistake(
        [*MIGRATE, ["write", paths.topic("by-tool"), TOPIC_WITHOUT_ID], START],
        kafka=Ending(SYNCS, elects=False, topics=3),
        pykraft=WORKS,
    ),
    "unreadable-znode": Mistake(
        [*MIGRATE, ["write", paths.broker_config(9), config({"ssl.key.password": "not encrypted"})], START],
        kafka=Ending(SYNCS, elects=False),
        pykraft=WORKS,
    ),
    "failed-copy": Mistake(
        [["write", paths.broker_config(9), config({"ssl.key.password": "not encrypted"})], *MIGRATE],
        kafka=Ending(NONE_RUNS, elects=False),
        pykraft=Ending("WAIT_FOR_BROKERS", elects=True),
    ),
    "malformed-znode": Mistake(
        [["write", paths.topic_config("orders"), "retention.ms=-1"], *MIGRATE],
        kafka=WORKS,
        pykraft=Ending("WAIT_FOR_BROKERS", elects=True),
    ),
    "ambiguous-entity": Mistake(
        [
            ["write", "/config/clients/app:1", config({"producer_byte_rate": "1"})],
            ["write", "/config/clients/app%3A1", config({"producer_byte_rate": "2"})],
            *MIGRATE,
        ],
        kafka=WORKS,
        pykraft=Ending("WAIT_FOR_BROKERS", elects=True),
    ),
    "other-cluster": Mistake(
        [START, ["write", paths.CLUSTER_ID, '{"version":"1","id":"other"}'], *MIGRATE],
        kafka=WORKS,
        pykraft=Ending(NONE_RUNS, elects=True),
    ),
    "deleted-migration": Mistake(
        [*MIGRATE, STOP, RELEASE, FORGET, START],
        kafka=Ending("INACTIVE", elects=True),
        pykraft=Ending(WAITS, elects=True),
    ),
    "lost-claim": Mistake(
        [*MIGRATE, RELEASE, ["create-topic", "later", "at the quorum"]],
        kafka=WORKS,
        pykraft=Ending("INACTIVE", elects=True),
    ),
}
