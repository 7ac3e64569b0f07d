"""Generates random migration procedures: the steps of Kafka's migration guide, with operator mistakes.

A step is a JSON list whose first item is the name of a `Cluster` method. The guide is a list of sections, each a list
of steps. A mistake skips a section, repeats it, runs it too early, or adds an incident.
"""

import json
from random import Random

from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.small_cluster import CLUSTER_ID, cluster_znodes

BROKERS = (1, 2, 3, 4)
SPARE = 4
"""A broker without replicas, which can be retired."""
PROBE = "probe"
"""The topic for testing leader elections. Its replicas are on brokers 1 and 2, and other topics are on broker 3."""
USERS = ("app1", "app2", "app3")
STAGES = ("quorum", "dual-write", "hybrid", "kraft-brokers")
CREDENTIAL = {"SCRAM-SHA-256": "salt=c2FsdA==,stored_key=YQ==,server_key=Yg==,iterations=4096"}


def config(values):
    return json.dumps({"version": 1, "config": values})


def first_znodes():
    znodes = cluster_znodes(CLUSTER_ID, BROKERS, {})
    znodes |= cluster_znodes(CLUSTER_ID, [3], {PROBE: 1, "orders": 2})
    znodes |= cluster_znodes(CLUSTER_ID, [1, 2], {PROBE: 1})
    return znodes | {f"{paths.CONFIG_USERS}/{user}": config(CREDENTIAL).encode() for user in USERS}


def draw_story(seed, voters=None):
    rng = Random(f"procedure {seed}")
    drawn = rng.choice([1, 1, 3])
    voters = voters or drawn
    sections = []
    if rng.random() < 0.7:
        stage = rng.choices(STAGES, [1, 5, 2, 2])[0]
        sections += [*_attempt(rng, stage), *_rollback(rng, stage)]
    stage = rng.choices(STAGES[1:], [1, 1, 3])[0]
    sections += _attempt(rng, stage)
    sections.append([["restart-controller", index, False] for index in rng.sample(range(voters), voters)])
    for _ in range(rng.choice([0, 1, 1, 2])):
        _make_mistake(rng, sections)
    steps = [step for section in sections for step in [*section, ["leader-dies"]]]
    return {"seed": seed, "voters": voters, "has_frequent_snapshots": rng.random() < 0.5, "steps": steps}


def _attempt(rng, stage):
    sections = [[["start-controllers", True]]]
    if rng.random() < 0.3:
        sections.append([["fail-elections", rng.choice([3, 10, 40])], ["start-controllers", True]])
    if rng.random() < 0.25:
        sections.append(rng.choice(INCIDENTS_BEFORE_THE_COPY))
    if stage != "quorum":
        sections += [_roll(rng, "migration"), [_change(rng)]]
        sections += rng.sample(INCIDENTS_IN_DUAL_WRITE, rng.randint(0, 2))
    if stage in ("hybrid", "kraft-brokers"):
        sections.append(_roll(rng, "kraft")[: 2 if stage == "hybrid" else None])
    return sections


def _rollback(rng, stage):
    """Return the steps of a rollback from `stage`, with some omitted at random.

    Kafka's guides before 3.9 do not delete /migration, and not every operator reads "deprovision" as erasing the disks.
    """
    sections = [_roll(rng, "migration")] if stage in ("hybrid", "kraft-brokers") else []
    sections.append([["stop-controllers"]])
    if rng.random() < 0.7:
        sections.append([["erase-disks"]])
    if stage != "quorum":
        if rng.random() < 0.9:
            sections.append([["delete", paths.CONTROLLER]])
        if rng.random() < 0.6:
            sections.append([["delete", paths.MIGRATION]])
        sections.append(_roll(rng, "zookeeper"))
    return [*sections, [["create-topic", "between"]]]


def _roll(rng, mode):
    return [["restart-broker", broker_id, mode] for broker_id in rng.sample(BROKERS, len(BROKERS))]


def _change(rng):
    return rng.choice([["create-topic", "fresh"], ["delete-topic", "orders"], ["delete-user", rng.choice(USERS)]])


def _make_mistake(rng, sections):
    index = rng.randrange(1, len(sections))
    match rng.choice(["leave out", "repeat", "too early"]):
        case "leave out":
            del sections[index]
        case "repeat":
            sections.insert(index + rng.randint(1, 3), sections[index])
        case "too early":
            section = sections.pop(index)
            sections.insert(max(0, index - rng.randint(1, 3)), section)


_FAILOVER = ["failover"]
TOPIC_WITHOUT_ID = json.dumps({"version": 1, "partitions": {"0": [3]}})
INCIDENTS_BEFORE_THE_COPY = [
    [["start-controllers", False], ["create-topic", "early", "at the quorum"], ["start-controllers", True]],
    [["erase-disks"], ["start-controllers", False], ["start-controllers", True]],
    [["stop-controllers"], ["write", paths.MIGRATION, None], ["start-controllers", True]],
    [["write", paths.CLUSTER_ID, json.dumps({"version": "1", "id": "A" * 21 + "w"})], ["start-controllers", True]],
    [["write", "/config/clients/tool", config({"producer_byte_rate": "fast"})]],
    [["write", paths.broker_config(9), config({"ssl.key.password": "not encrypted"})]],
    [["write", paths.topic_config("orders"), "retention.ms=-1"]],
    [["write", paths.topic_config("fresh"), config({})]],
    [["restart-broker", SPARE, "migration"], ["retire-broker"]],
]
INCIDENTS_IN_DUAL_WRITE = [
    [_FAILOVER],
    [["retire-broker"]],
    [["retire-broker"], ["unregister-broker"]],
    [["delete-user", "app2"], ["start-controllers", True]],
    [
        ["back-up-disks"],
        ["start-controllers", True],
        ["create-topic", "recent"],
        _FAILOVER,
        ["restore-disks"],
        ["start-controllers", True],
    ],
    [["delete", paths.CONTROLLER], ["create-topic", "meanwhile"], _FAILOVER],
    [["delete", paths.MIGRATION], ["leader-dies"], _FAILOVER],
    [["delete", paths.topic("orders")], _FAILOVER, ["leader-dies"], _FAILOVER],
    [["delete", paths.topic("orders")], ["delete", paths.topic_config("orders")], _FAILOVER],
    [["write", paths.topic_config(PROBE), config({"retention.ms": "-1"})], _FAILOVER],
    [["write", paths.topic_config("planned"), config({})], ["create-topic", "planned"]],
    [["write", paths.topic("by-tool"), TOPIC_WITHOUT_ID], _FAILOVER, ["delete", paths.topic("by-tool")]],
]

OTHER_CLUSTER_ID = "QW5vdGhlckNsdXN0ZXJJZA"
_BACKUP = [["back-up-disks"], ["start-controllers", True], ["create-topic", "recent"]]
_RESTORE = [["restore-disks"], ["start-controllers", True]]


def draw_misleading_story(seed):
    """Generate a migration procedure with an extra mistake after which the cluster can look healthy.

    `like_kafka` is chosen at random.
    """
    story = draw_story(seed, voters=3 if seed % 5 == 4 else None)
    rng = Random(f"misleading {seed}")
    steps = [step for step in story["steps"] if step != ["leader-dies"] or rng.random() < 0.2]

    def places(mode):
        return [index for index, step in enumerate(steps) if step[0] == "restart-broker" and step[2] == mode]

    in_dual_write = rng.choice(places("kraft")[:2] or [len(steps)])
    like_kafka = rng.random() < 0.4
    match seed % 5:
        case 0:
            steps.insert(1, ["set-cluster-id", OTHER_CLUSTER_ID])
        case 1 if places("kraft"):
            del steps[places("kraft")[-1]]
            like_kafka = rng.random() < 0.8
        case 2:
            steps[in_dual_write:in_dual_write] = [*_BACKUP, *_RESTORE]
        case 3:
            steps[in_dual_write:in_dual_write] = [
                ["retire-broker"],
                ["unregister-broker"],
                ["start-spare-broker", "zookeeper"],
            ]
        case 4:
            steps.insert(in_dual_write, ["restart-standby", False])
    for _ in range(2 * story["has_frequent_snapshots"]):
        steps.insert(rng.randrange(len(steps)), ["idle-until-a-snapshot"])
    deletes_segments = story["has_frequent_snapshots"] and rng.random() < 0.5
    return story | {"steps": steps, "like_kafka": like_kafka, "deletes_segments": deletes_segments}
