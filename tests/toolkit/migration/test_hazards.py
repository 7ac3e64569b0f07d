"""Tests the findings about deleted topics and users that Kafka's MetadataDelta cannot judge by itself."""

import shlex

import pytest

from pykraft.core.image.model import ResourceType, ZkMigrationState
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.config_record import ConfigRecord
from pykraft.protocol.records.partition_record import PartitionRecord
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.migration.findings import shortened
from pykraft.toolkit.migration.log_history.single_delta import SingleDelta
from pykraft.toolkit.migration.orchestrator.progress import Progress
from pykraft.toolkit.migration.progress.hazards import replay_hazards, stuck_replicas, unstorable_metadata
from tests.toolkit.migration.histories import History


def recreate(history, topic):
    history.create(topic)
    history.configure(topic, "retention.ms", "12345")
    history.delete(topic)
    history.create(topic)


def test_a_recreated_topic_is_only_a_warning_once_no_broker_is_in_zookeeper_mode():
    recreate(history := History(), "orders")
    assert history.findings() == {"replayed-log:topic:orders": "blocker"}
    history.add(RegisterBrokerRecord(broker_id=1))
    assert history.findings() == {"replayed-log:topic:orders": "warning"}


def test_the_repair_of_a_recreated_topic_leaves_the_value_to_the_topics_owner():
    recreate(history := History(), "orders")
    (finding,) = replay_hazards(history.image, history.delta)
    assert [word in finding.remedy for word in ("should have", "at once", "accept", "default")] == [1, 1, 1, 0]


def test_the_repair_of_a_subscription_is_a_quoted_command_for_the_controllers():
    history, name = History(), "team's $apps"
    for key in "metrics", "interval.ms":
        history.add(ConfigRecord(ResourceType.CLIENT_METRICS, name, key, "1"))
    (finding,) = unstorable_metadata(history.image, ["a:1", "b:1"])
    words = shlex.split(finding.remedy.split("`")[1])
    assert words[:3] == ["kafka-configs", "--bootstrap-controller", "a:1,b:1"]
    assert words[-3:] == [name, "--delete-config", "interval.ms,metrics"]


async def test_a_run_prints_no_further_lines_while_applications_keep_deleting_topics():
    history, lines = History(), []
    progress = Progress(lines.append)
    for topic in map(str, range(90, 60, -1)):
        recreate(history, topic)
        history.delete(topic)
        progress.warn(shortened(replay_hazards(history.image, history.delta)))
    assert len(lines) == 11


def test_users_that_a_snapshot_has_lost_block_until_their_passwords_are_set_again():
    history = History()
    history.add_user("alice")
    history.image.scram.clear()
    assert history.findings() == {"replayed-log:lost-user:SCRAM-SHA-256:alice": "blocker"}
    history.add_user("alice")
    assert history.findings() == {}


def test_a_config_that_a_snapshot_has_without_its_topic_blocks_when_the_topic_is_created():
    history = History()
    history.configure("orders", "retention.ms", "1")
    assert history.findings() == {"replayed-log:deleted-topic:orders": "warning"}
    history.create("orders")
    assert history.findings() == {"replayed-log:topic:orders": "blocker"}


def test_the_users_of_an_aborted_copy_are_not_reported_as_lost():
    history = History()
    history.add(BeginTransactionRecord())
    history.add_user("alice")
    history.add(AbortTransactionRecord())
    assert history.findings() == {}


@pytest.mark.parametrize(("copy_offset", "expected"), [(7, {"not-compared:replayed-log": "warning"}), (8, {})])
def test_deletions_count_as_not_checked_only_if_the_snapshot_includes_the_copy(copy_offset, expected):
    history = History()
    history.delta = SingleDelta(snapshot_offset=7)
    history.delta.add(ZkMigrationStateRecord(ZkMigrationState.MIGRATION), copy_offset)
    assert history.findings() == expected


def test_only_a_recreated_topic_with_a_running_replica_outside_its_isr_is_reported_as_stuck():
    history = History()
    history.create("first")
    for topic in "stuck", "healthy":
        recreate(history, topic)
    for topic, isr in ("first", [2]), ("stuck", [2]), ("healthy", [2, 1]):
        history.add(PartitionRecord(0, history.image.topics_by_name[topic].id, [2, 1], isr, leader=2))
    assert [each.id for each in stuck_replicas(history.image, history.delta)] == ["recreated-topic:stuck"]
    assert [*stuck_replicas(history.image, history.delta, restarting=[1])] == []
    history.add(RegisterBrokerRecord(1, is_migrating_zk_broker=True, fenced=False, in_controlled_shutdown=True))
    assert [*stuck_replicas(history.image, history.delta)] == []


def test_many_findings_are_shortened_and_none_shows_the_deleted_topics_value():
    history = History()
    for number in range(25):
        recreate(history, f"topic-{number}")
    texts = shortened(replay_hazards(history.image, history.delta))
    assert (len(texts), "15 further" in texts[-1], "12345" in str(texts)) == (11, True, False)
