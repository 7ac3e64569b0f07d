"""`log diagnose` names the changes of topics that destroyed messages or redundancy, and is quiet about routine work."""

import pytest

from pykraft.cli.main import main
from pykraft.core.image.model import ResourceType, ZkMigrationState
from pykraft.protocol.records.begin_transaction_record import BeginTransactionRecord
from pykraft.protocol.records.end_transaction_record import EndTransactionRecord
from pykraft.protocol.records.no_op_record import NoOpRecord
from pykraft.protocol.records.register_broker_record import BrokerFeature
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.toolkit.log.diagnosis import topic_health
from tests.toolkit.log.logs import Log, broker, change, config, objects, register, topic, topic_id

HOUR_S, WEEK_MS = 3600, "604800000"
LEDGER = {"cleanup.policy": "compact", "min.insync.replicas": "2"}


def create(log, name, *assignment, configs=None):
    first, *partitions = topic(name, *assignment)
    return log.add(first, *(config(ResourceType.TOPIC, name, *each) for each in (configs or {}).items()), *partitions)


def recreate(log, name, *assignment, configs=None):
    log.add(RemoveTopicRecord(topic_id=topic_id(name)))
    return create(log, name, *assignment, configs=configs)


def alter(log, name, key, value, after_s=HOUR_S):
    return log.add(config(ResourceType.TOPIC, name, key, value), after_s=after_s)


def reassign(log, name, replicas):
    return log.add(change(name, 0, replicas=replicas, isr=replicas, leader=replicas[0]))


def kill(log, name):
    log.add(change(name, 0, leader=-1), broker(1, fenced=1))


@pytest.fixture
def log(tmp_path):
    log = Log(tmp_path, brokers=())
    log.add(*(register(key, features=[BrokerFeature("metadata.version", 1, 21)]) for key in (1, 2, 3, 4)))
    create(log, "ledger", [1, 2, 3], [2, 3, 1], configs=LEDGER)
    create(log, "orders", [1, 2, 3])
    return log


@pytest.fixture
def found(log, capsys):
    """A function that returns the texts of the log's findings by kind, after it has checked the exit code."""

    def run(*options, code=0):
        return {
            each["kind"]: each["text"] for each in objects(capsys, "diagnose", log.path, "--risks", *options, code=code)
        }

    return run


@pytest.mark.parametrize(
    ("assignment", "configs", "words"),
    [
        ([[1, 2, 3]], LEDGER, "2 partitions with 3 replicas, and then 1 partition with 3"),
        ([[1, 2]] * 3, LEDGER, "and then 3 partitions with 2 replicas"),
        ([[1, 2, 3]] * 2, {"min.insync.replicas": "2"}, "without cleanup.policy"),
    ],
)
def test_a_topic_that_came_back_smaller_or_without_a_config_is_named(log, found, assignment, configs, words):
    recreate(log, "ledger", *assignment, configs=configs)
    assert words in found()["recreated-topic"]
    assert "recreated-topic" not in found("--topic", "orders")


def test_the_loss_is_still_named_after_the_topic_was_repaired(log, found):
    recreate(log, "ledger", [1])
    recreate(log, "ledger", [1, 2, 3], [2, 3, 1], configs=LEDGER)
    assert [*found()] == ["recreated-topic"]


@pytest.mark.parametrize(("after_s", "kinds"), [(1, []), (HOUR_S, ["recreated-topic"])])
def test_configs_that_follow_a_creation_at_once_belong_to_it(log, found, after_s, kinds):
    recreate(log, "ledger", [1, 2, 3], [2, 3, 1])
    for key, value in LEDGER.items():
        alter(log, "ledger", key, value, after_s)
    alter(log, "orders", "retention.ms", "1000" if after_s == 1 else WEEK_MS, after_s)
    assert [*found()] == kinds


@pytest.mark.parametrize(
    ("key", "values", "kind"),
    [
        ("retention.ms", [WEEK_MS, "604800", WEEK_MS], "shorter-retention"),
        ("retention.ms", ["1000"], "shorter-retention"),
        ("retention.ms", ["-1", None], "shorter-retention"),
        ("retention.ms", ["86400000", "-1"], None),
        ("retention.ms", ["soon", "1"], None),
        ("retention.bytes", ["1000000"], None),
        ("retention.bytes", ["1000000", "1000"], "shorter-retention"),
        ("cleanup.policy", ["compact", None], "compaction-to-deletion"),
        ("cleanup.policy", ["compact", "compact, delete"], "compaction-to-deletion"),
        ("cleanup.policy", ["compact,delete", "compact"], None),
    ],
)
def test_a_config_that_lets_brokers_delete_far_more_is_named(log, found, key, values, kind):
    for value in values:
        alter(log, "orders", key, value)
    assert [*found()] == ([kind] if kind else [])


def test_a_retention_is_told_with_its_values_and_its_effect(log, found):
    alter(log, "ledger", "retention.ms", "604800")
    alter(log, "ledger", "retention.ms", WEEK_MS)
    text = found()["shorter-retention"]
    assert all(words in text for words in ("assumed", "to 604800 (10 min)", "deletes nothing", "now 604800000"))


def test_the_clusters_default_retention_counts_too(log, found):
    log.add(config(ResourceType.BROKER, "", "log.retention.ms", "1000"), after_s=HOUR_S)
    assert found()["shorter-retention"].startswith("The cluster")
    alter(log, "orders", "retention.ms", "500")
    assert found()["shorter-retention"].startswith("The cluster")


def test_fewer_replicas_are_an_event_and_below_the_minimum_a_risk(log, found):
    offset = reassign(log, "ledger", [1])
    assert [*found()] == ["too-few-replicas", "fewer-replicas"]
    assert "from 3 to 1" in found()["fewer-replicas"]
    log.add(broker(4, fenced=-1), config(ResourceType.TOPIC, "orders", "segment.ms", "100000"))
    assert [*found("--from", offset + 1)] == ["too-few-replicas"]


@pytest.mark.parametrize(
    ("mistake", "words"),
    [(lambda log: reassign(log, "orders", [1]), "a reassignment"), (lambda log: recreate(log, "orders", [1]), "again")],
    ids=["reassigned", "recreated"],
)
def test_an_outage_names_the_change_that_made_it_possible(log, found, mistake, words):
    offset = mistake(log)
    kill(log, "orders")
    for options in (), ("--from", offset + 1):
        text = found(*options, code=1)["offline-partition"]
        assert all(each in text for each in ("no other replica", "has been 1 since 12:00:0", words))
    log.add(change("orders", 0, leader=1), broker(1, fenced=-1))
    assert words in found()["past-outage"]


def test_moves_and_cancelled_reassignments_are_routine(log, found):
    for final in [1, 2, 3], [1, 2, 4]:
        log.add(change("orders", 0, replicas=[1, 2, 4, 3], adding_replicas=[4], removing_replicas=[3]))
        log.add(change("orders", 0, replicas=final, isr=final, adding_replicas=[], removing_replicas=[]))
    reassign(log, "orders", [1, 2, 4, 3])
    reassign(log, "orders", [1, 2, 3])
    assert found() == {}
    reassign(log, "orders", [1, 2])
    assert [*found()] == ["fewer-replicas"]


def test_scratch_topics_get_one_line_at_most(log, found, capsys):
    for number in range(1, 6):
        create(log, f"scratch-{number}", *[[1, 2]] * (number + 1))
        recreate(log, f"scratch-{number}", [1])
    assert main(["log", "diagnose", str(log.path)]) == 0
    assert capsys.readouterr().out.count("came back") == 1
    for number in range(1, 6):
        log.add(RemoveTopicRecord(topic_id=topic_id(f"scratch-{number}")))
    assert found() == {}


def test_only_the_latest_deleted_topics_are_remembered(log, found, monkeypatch):
    monkeypatch.setattr(topic_health, "DELETED_TOPICS_MAX", 1)
    log.add(*(RemoveTopicRecord(topic_id=topic_id(name)) for name in ("ledger", "orders")))
    create(log, "ledger", [1])
    create(log, "orders", [1])
    assert found()["recreated-topic"].startswith("Topic orders")


@pytest.mark.parametrize("is_transaction", [True, False])
def test_the_copy_of_a_migration_neither_changes_nor_creates_a_topic(log, found, is_transaction):
    log.add(ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.PRE_MIGRATION), after_s=HOUR_S)
    log.add(BeginTransactionRecord() if is_transaction else NoOpRecord())
    create(log, "copied", [1, 2, 3])
    log.add(config(ResourceType.BROKER, "", "log.retention.ms", "3600000"))
    log.add(ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.MIGRATION))
    log.add(EndTransactionRecord() if is_transaction else NoOpRecord())
    assert "shorter-retention" not in found()
    alter(log, "copied", "retention.ms", "1", after_s=1)
    assert found()["shorter-retention"].startswith("Topic copied")


def test_a_first_default_retention_is_routine_while_all_topics_are_new(log, found):
    log.add(config(ResourceType.BROKER, "", "log.retention.ms", "3600000"))
    assert found() == {}
    log.add(config(ResourceType.BROKER, "", "log.retention.ms", "3600"))
    assert [*found()] == ["shorter-retention"]


def test_a_trimmed_log_does_not_take_an_unknown_policy_for_compaction(log, capsys, tmp_path_factory):
    log.roll()
    for key, value in ("retention.ms", WEEK_MS), ("retention.ms", "1000"), ("cleanup.policy", "delete"):
        alter(log, "orders", key, value)
    log.snapshot()
    log.idle(1)
    (finding,) = objects(capsys, "diagnose", log.trimmed(tmp_path_factory.mktemp("trimmed") / "log"), "--risks")
    assert finding["text"].endswith("to 1000 (1 s).")


def test_a_topic_with_two_shorter_retentions_is_counted_once(log, capsys):
    for name in "ledger", "orders":
        alter(log, name, "retention.ms", "1000")
    for value in "1000000", "1000":
        alter(log, "orders", "retention.bytes", value)
    assert main(["log", "diagnose", str(log.path)]) == 0
    assert "2 topics got a much shorter retention" in capsys.readouterr().out
