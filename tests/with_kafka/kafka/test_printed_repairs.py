"""Makes the repairs that `pykraft migration status` prints during dual write, with Kafka's nodes and tools.

`test_trimmed_log.py` has the repairs of `not-compared` and `wrong-config`.
"""

import json
import re
import secrets
import shlex
from contextlib import suppress

import pytest

from pykraft.lab import tools
from pykraft.lab.facts import zookeeper_session
from pykraft.testing.migration.nodes import edit_config

from .dual_write_cluster import (
    DEADLINE_S,
    DEFAULT_RETENTION,
    FIRST_USER,
    MECHANISM,
    PASSWORD,
    SHORT_RETENTION,
    SNAPSHOTS,
    USERS,
    before_the_copy,
    pykraft,
    until,
)

pytestmark = pytest.mark.nightly
COMPACTED = {"cleanup.policy": "compact"}
DELETED_USER = f"replayed-log:deleted-user:{MECHANISM}:{FIRST_USER}"
MONTH_S = 30 * 86_400


@pytest.fixture
def cluster(tmp_path):
    with before_the_copy(tmp_path) as cluster:
        yield cluster


def advice(cluster, id_, pattern):
    """Return the match of `pattern` in a finding's repair, so that a test fails if it no longer follows the text."""
    remedy = cluster.finding(id_)["remedy"]
    match = re.search(pattern, remedy)
    assert match, remedy
    return match


def repair_deleted_user(cluster):
    user = advice(cluster, DELETED_USER, r"give (\S+) a \S+ credential with a random password")[1]
    cluster.set_password(user, secrets.token_hex())


def repair_deleted_topic(cluster, topic):
    steps = r"delete the znode (\S+) if it exists. Then create the topic with retention.ms set to the brokers' default"
    znode = advice(cluster, f"replayed-log:deleted-topic:{topic}", steps)[1]
    with suppress(KeyError):
        cluster.zookeeper.delete(znode)
    cluster.create(topic, DEFAULT_RETENTION)
    until(lambda: all(cluster.overrides(topic)), "the brokers show the config")
    cluster.delete_configs(topic, DEFAULT_RETENTION)
    cluster.delete(topic)


def test_the_repairs_of_deletions_protect_a_restarted_controller_and_the_brokers_in_kraft_mode(cluster):
    cluster.create("events", SHORT_RETENTION | {"segment.ms": "600000"})
    cluster.create("gone", SHORT_RETENTION)
    cluster.create("stuck")
    cluster.copy()
    cluster.delete("gone")
    cluster.delete("events")
    cluster.create("events")
    wanted = {"segment.ms": "600000"}
    cluster.fill("events", wanted)
    cluster.delete_first_user()
    cluster.brokers[2].stop()
    until(lambda: cluster.status()["metrics"]["FencedBrokerCount"], "broker 2 is fenced")
    cluster.delete("stuck")
    cluster.create("stuck")
    cluster.brokers[2].start()
    cluster.wait_in_sync()
    cluster.fill("stuck")

    advice(
        cluster, "replayed-log:topic:events", "set retention.ms and segment.ms .* should have.* delete only the keys"
    )
    cluster.set_configs("events", DEFAULT_RETENTION | wanted)
    cluster.delete_configs("events", DEFAULT_RETENTION)
    repair_deleted_topic(cluster, "gone")
    repair_deleted_user(cluster)
    advice(cluster, "recreated-topic:stuck", "restart the active controller")
    cluster.fail_over()
    assert cluster.require_on_track() == []

    assert (cluster.run()[0], cluster.restarts) == (0, {1: 1, 2: 1})
    cluster.create("gone")
    cluster.fill("gone")
    assert cluster.require_on_track() == []


def test_the_repairs_after_a_snapshot_with_the_bug_keep_a_compacted_topic_and_restore_the_logins(cluster):
    cluster.create("accounts", COMPACTED)
    cluster.create("gone", SHORT_RETENTION)
    cluster.copy()
    cluster.delete("accounts")
    cluster.delete("gone")
    cluster.delete_first_user()
    edit_config(cluster.controller.folder / "server.properties", {key: str(ms) for key, ms in SNAPSHOTS.items()})
    cluster.fail_over()
    cluster.next_snapshot()
    cluster.fail_over()

    repair_deleted_topic(cluster, "gone")
    repair_deleted_user(cluster)
    advice(cluster, f"replayed-log:lost-user:{MECHANISM}:{','.join(USERS)}", "set each of these passwords again")
    for user in USERS:
        cluster.set_password(user, PASSWORD)

    # The controller still holds the config, so it writes no ConfigRecord, and only its next sync tells ZooKeeper.
    cluster.zookeeper.delete("/config/topics/accounts")
    cluster.create("accounts", COMPACTED)
    cluster.fail_over()
    until(lambda: [*cluster.overrides("accounts")] == [COMPACTED] * 2, "the topic is compacted")
    cluster.fill("accounts", COMPACTED, age_s=MONTH_S)
    id_ = "replayed-log:topic:accounts"
    advice(cluster, id_, "set cleanup.policy on this topic to the value that the topic should have")
    cluster.set_configs("accounts", COMPACTED)
    advice(cluster, id_, "should have the old value.* accept its id")
    assert cluster.require_on_track("--accept", id_) == [id_]

    cluster.add_to_plan(f'accept = ["{id_}"]')
    assert cluster.run()[0] == 0
    cluster.create("gone")
    cluster.fill("gone")
    cluster.require_on_track()


def test_the_repairs_of_what_zookeeper_cannot_store_end_a_failing_sync_and_let_a_broker_restart(cluster):
    def kafka_acls(*words):
        right = "--allow-principal", "User:alice", "--operation", "Read"
        cluster.admin.tool(tools.ACLS, "--bootstrap-server", cluster.bootstrap, *right, *words)

    cluster.copy()
    subscription = "--name", "team's apps", "--metrics", "org.apache.kafka.", "--interval", "30000"
    cluster.admin.tool(
        "org.apache.kafka.tools.ClientMetricsCommand", "--bootstrap-server", cluster.bootstrap, "--alter", *subscription
    )
    cluster.admin.call("create_acls", acls=[["group", "team/app", "LITERAL", "User:alice", "*", "read", "allow"]])
    cluster.controller.stop()
    cluster.controller.start()
    cluster.controller.process.wait_log("to SYNC_KRAFT_TO_ZK state", DEADLINE_S)

    remedies = {each["code"]: each["remedy"] for each in cluster.status()["findings"]}
    assert not cluster.controller.process.has_logged("to DUAL_WRITE state")
    tool, *arguments = shlex.split(remedies["client-metrics"].split("`")[1])
    assert tool == "kafka-configs"
    cluster.admin.tool(tools.CONFIGS, *arguments)
    assert re.search("delete these ACLs with kafka-acls.* first add ACLs for a prefix", remedies["acl-with-slash"])
    kafka_acls("--add", "--group", "team", "--resource-pattern-type", "prefixed")
    kafka_acls("--remove", "--force", "--group", "team/app")
    cluster.wait_synced()
    cluster.create("later")
    cluster.fill("later")
    assert cluster.require_on_track() == []

    cluster.kafka_configs("ips", "::1", "--add-config", "connection_creation_rate=50")
    advice(cluster, "escaped-address:::1", "make the writes that `pykraft zk diff` lists")
    for write in json.loads(pykraft("zk", "diff", *cluster.addresses, "--json")[1])["writes"]:
        write_by_hand(cluster.zookeeper, write)
    cluster.brokers[2].stop()
    cluster.wait_in_sync(brokers=[1])
    cluster.brokers[2].start()
    cluster.wait_in_sync()
    assert "::1" in str(
        cluster.admin.tool(tools.CONFIGS, "--bootstrap-server", cluster.bootstrap, "--describe", "--entity-type", "ips")
    )
    cluster.require_on_track()


def write_by_hand(zookeeper, write):
    with zookeeper_session(zookeeper.address) as client:
        if write["op"] == "Delete":
            client.delete(write["path"])
        elif client.exists(write["path"]):
            client.set(write["path"], write["data"].encode())
        else:
            client.create(write["path"], write["data"].encode(), sequence=write["path"].endswith("_"))
