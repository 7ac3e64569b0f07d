"""Generates random znodes for a ZooKeeper-mode cluster, and random operations to run after the metadata copy.

An operation is a JSON list without random ids, so that it can be recorded under one controller and repeated under
another. Each operation is a single request, and thus a single log batch, because Kafka merges batches depending on
their timing.
"""

import json
from urllib.parse import quote

from pykraft.core.migration.passwords import password_encoder
from pykraft.protocol.api import api_name
from pykraft.protocol.messages import incremental_alter_configs_request as configs
from pykraft.protocol.uuids import random_uuid, uuid_to_text
from pykraft.simulator.admin_changes import ACL_NAMES, TOPICS, USERS, draw_change
from pykraft.zookeeper import paths
from pykraft.zookeeper.dump import ZnodeDump
from pykraft.zookeeper.fake.small_cluster import CLUSTER_ID, cluster_znodes

BROKERS = (1, 2, 3, 4)
MARKER = "marker"
"""The topic that is changed after each operation, to detect when the operation has propagated.

Its replicas are on brokers 1 and 2, which stay registered.
"""
SECRET = "secret-of-the-story"
FAILOVER_INTERVAL = 170
CLIENT_METRICS = 16
VERSIONS = {
    "CreateTopics": 7,
    "DeleteTopics": 6,
    "CreatePartitions": 3,
    "IncrementalAlterConfigs": 1,
    "AlterConfigs": 2,
    "AlterPartitionReassignments": 0,
    "ElectLeaders": 2,
    "AlterClientQuotas": 1,
    "AlterUserScramCredentials": 0,
    "CreateAcls": 3,
    "DeleteAcls": 3,
}
_ACL_TYPES = ("Topic", "Group", "Cluster", "TransactionalId", "DelegationToken", "User")
_YEAR_2100_MS = 4_102_444_800_000


def draw_znodes(rng):
    """Return a random znode tree with every kind of metadata, including ongoing reassignments and deletions."""
    values, versions = {}, {}
    for name in rng.sample(TOPICS, rng.randint(1, len(TOPICS))):
        _draw_topic(rng, name, values, versions)
    values |= {path: {"version": 1, "config": config} for path, config in _configs(rng).items() if rng.random() < 0.6}
    for root in (paths.ACLS_LITERAL, paths.ACLS_PREFIXED):
        values |= dict.fromkeys(f"{root}/{kind}" for kind in _ACL_TYPES)
        for name in rng.sample(ACL_NAMES, 2):
            entry = {"permissionType": rng.choice(["Allow", "Deny"]), "operation": "Read", "host": "*"}
            entries = [{"principal": f"User:{user}", **entry} for user in rng.sample(USERS, rng.randint(1, 3))]
            values[f"{root}/{rng.choice(_ACL_TYPES[:2])}/{name}"] = {"version": 1, "acls": entries}
    block = {"version": 1, "broker": 2, "block_start": "3000", "block_end": "3999"}
    values[paths.PRODUCER_ID_BLOCK] = rng.choice([None, block])
    token = uuid_to_text(random_uuid(rng))
    values[paths.delegation_token(token)] = {
        "version": 3,
        "tokenId": token,
        "owner": "User%3Aalice",
        "tokenRequester": "User%3Aalice",
        "renewers": rng.choice([[], ["User%3Acarol"]]),
        "issueTimestamp": 1,
        "expiryTimestamp": _YEAR_2100_MS,
        "maxTimestamp": _YEAR_2100_MS,
    }
    values |= dict.fromkeys([paths.ACL_CHANGES_LITERAL, paths.ACL_CHANGES_EXTENDED, paths.DELEGATION_TOKEN_CHANGES])
    data = dict.fromkeys(each for path in values for each in paths.ancestors(path))
    data |= cluster_znodes(CLUSTER_ID, [0, *BROKERS], {}) | cluster_znodes(CLUSTER_ID, BROKERS[:2], {MARKER: 1})
    data |= {path: value and json.dumps(value).encode() for path, value in values.items()}
    return {path: ZnodeDump(data[path], versions.get(path, 0), False) for path in sorted(data)}


def _draw_topic(rng, name, values, versions):
    topic = {"partitions": {}, "adding_replicas": {}, "removing_replicas": {}}
    width = rng.randint(1, 3)
    for number in range(rng.randint(1, 3)):
        replicas = rng.sample(BROKERS[:3], width)
        isr = rng.sample(replicas, rng.randint(1, width))
        if rng.random() < 0.1:
            topic["adding_replicas"][number], topic["removing_replicas"][number] = [4], replicas[-1:]
            replicas = [4, *replicas]
        topic["partitions"][number] = replicas
        path, epoch = paths.topic_partition_state(name, number), rng.randint(0, 3)
        leader = isr[0] if rng.random() < 0.9 else -1
        values[path] = {"version": 1, "leader": leader, "leader_epoch": epoch, "controller_epoch": 4, "isr": isr}
        versions[path] = epoch + rng.randint(0, 3)
    values[paths.topic(name)] = {"version": 3, "topic_id": uuid_to_text(random_uuid(rng)), **topic}
    config = rng.choice([{}, {"retention.ms": "1000", "cleanup.policy": "compact,delete"}])
    values[paths.topic_config(name)] = {"version": 1, "config": config}
    if rng.random() < 0.15:
        values[paths.delete_topic(name)] = None


def _configs(rng):
    rate, credential = {"producer_byte_rate": "1024"}, "salt=c2FsdA==,stored_key=YQ==,server_key=Yg==,iterations=4096"
    users = [f"/config/users/{quote(user, safe='')}" for user in USERS]
    return {
        "/config/brokers/<default>": rng.choice([{}, {"log.retention.ms": "5000000"}]),
        "/config/brokers/1": {"listener.name.other.ssl.key.password": password_encoder(SECRET).encode("hidden")},
        **{path: rng.choice([{}, rate]) | rng.choice([{}, {"SCRAM-SHA-256": credential}]) for path in users},
        "/config/users/<default>": {"request_percentage": "50"},
        f"{rng.choice(users)}/clients/<default>": rate,
        "/config/clients/c%2F1": rate,
        f"/config/ips/{rng.choice(['127.0.0.2', '<default>', '::1'])}": {"connection_creation_rate": "100000"},
    }


def draw_operation(rng, image, step, steps):
    """Return a random operation for the cluster in `image`, or a failover at regular intervals.

    `step` is the operation's position in a run of `steps` operations.
    """
    interval = min(FAILOVER_INTERVAL, steps * 2 // 3)
    if step % interval == 0:
        return ["failover"]
    if (step + 1) % interval == 0:  # With a subscription, Kafka's next controller would never reach dual write.
        return _subscription(None)
    kind = rng.choices(["admin", "broker", "partition", "token", "producer-ids", "metrics"], [58, 17, 18, 4, 2, 1])[0]
    partitions = [
        (name, number, state)
        for name, topic in sorted(image.topics_by_name.items())
        for number, state in sorted(topic.partitions.items())
        if name != MARKER and state.leader in image.brokers
    ]
    if kind == "broker":
        return _broker_operation(rng, image)
    if kind == "partition" and partitions:
        name, number, state = rng.choice(partitions)
        if not image.brokers[state.leader].is_migrating_zk_broker and rng.random() < 0.3:
            return ["directory", name, number]
        live = [each for each in state.replicas if each not in _away(image)]
        return ["isr", name, number, [each for each in live if each == state.leader or rng.random() < 0.8]]
    if kind == "token":
        return ["token", rng.choice(["create", "renew", "expire"]) if image.delegation_tokens else "create"]
    if kind == "metrics":
        return _subscription(rng.choice([None, "60000"]))
    return ["producer-ids"] if kind == "producer-ids" else admin_operation(draw_change(rng, image))


def _away(image):
    return [each for each in BROKERS if (b := image.brokers.get(each)) is None or b.fenced or b.in_controlled_shutdown]


def _broker_operation(rng, image):
    away = _away(image)
    broker_id = rng.choice(away if rng.random() < 0.6 * len(away) else BROKERS)
    register = ["register", broker_id, "kraft" if broker_id != 1 and rng.random() < 0.3 else "zookeeper"]
    if (broker := image.brokers.get(broker_id)) is None:
        return register
    if not broker.fenced:
        return ["shut-down" if broker.in_controlled_shutdown or rng.random() < 0.5 else "fence", broker_id]
    if broker_id == BROKERS[-1] and rng.random() < 0.2:
        return ["unregister", broker_id]
    return register if broker.in_controlled_shutdown or rng.random() < 0.3 else ["unfence", broker_id]


def _subscription(interval_ms):
    change = configs.AlterableConfig("interval.ms", int(interval_ms is None), interval_ms)
    resource = configs.AlterConfigsResource(CLIENT_METRICS, "all", [change])
    return admin_operation(configs.IncrementalAlterConfigsRequestData([resource]))


def admin_operation(request):
    version = VERSIONS[api_name(request.API_KEY)]
    return ["admin", int(request.API_KEY), version, request.encode(version).hex()]
