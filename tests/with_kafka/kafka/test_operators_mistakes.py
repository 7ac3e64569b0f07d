"""`log diagnose` names the harmful changes that an operator has made to a cluster of Apache Kafka."""

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource

from pykraft import open_log
from pykraft.testing import kafka_cluster
from tests.toolkit.log.plain_client import DEADLINE_S, PlainClient, until

WEEK_MS = 604_800_000


def test_each_mistake_is_named_and_an_outage_names_its_cause(tmp_path):
    with kafka_cluster(tmp_path, brokers=2, controller="kafka", broker_heartbeat_interval_ms=200) as kafka:
        brokers, data = dict(enumerate(kafka.brokers, 2)), kafka.controller.folder / "data"
        client = PlainClient({key: each.port for key, each in brokers.items()})
        admin = AdminClient({"bootstrap.servers": f"127.0.0.1:{brokers[2].port}"})

        def alter(topic, key, value):
            entry = ConfigEntry(key, str(value), incremental_operation=AlterConfigOpType.SET)
            resource = ConfigResource("topic", topic, incremental_configs=[entry])
            admin.incremental_alter_configs([resource])[resource].result(DEADLINE_S)

        def found():
            return {(each.kind, each.topic): each.text for each in open_log(data).diagnose(risks=True) if each.topic}

        for name in "ledger", "accounts", "states":
            client.create(2, name, [2, 3], 2, {"cleanup.policy": "compact"})
        client.create(2, "orders", [2, 3], configs={"retention.ms": WEEK_MS})
        client.wait_state(2, "orders", lambda state: state.leader_id == 2, "the topics exist")
        before = found()

        admin.delete_topics(["ledger"])["ledger"].result(DEADLINE_S)
        client.create(2, "ledger", [2])
        client.reassign(2, "accounts", [3])
        client.wait_state(2, "accounts", lambda state: state.replica_nodes == [3], "the reassignment is complete")
        alter("orders", "retention.ms", WEEK_MS // 1000)
        alter("orders", "retention.ms", WEEK_MS)
        alter("states", "cleanup.policy", "delete")
        assert found().keys() - before.keys() == {
            ("recreated-topic", "ledger"),
            ("fewer-replicas", "accounts"),
            ("too-few-replicas", "accounts"),
            ("shorter-retention", "orders"),
            ("compaction-to-deletion", "states"),
        }
        assert open_log(data).diagnose() == []

        brokers[3].stop()
        until(lambda: ("offline-partition", "accounts") in found(), "the only replica is gone")
        assert "when a reassignment lowered it from 2" in found()["offline-partition", "accounts"]
