"""With `like_kafka`, pykraft reproduces the known problems of Kafka's controller. By default it reports them.

tests/with_kafka/kafka/test_known_problems.py runs the same steps under Kafka's controller.
"""

import subprocess
import sys
import textwrap

import pytest

from pykraft.cli.controller.quorum import quorum_of
from pykraft.cli.controller.settings import configure
from pykraft.cli.main import parse
from pykraft.core.controller.migration_differences import DifferencePolicy
from pykraft.core.migration.operations import repair
from pykraft.protocol.messages.create_delegation_token_request import CreateDelegationTokenRequestData
from pykraft.testing import avoided_problems, kafka_migration, quorum
from pykraft.testing.controllers.handle import group_of
from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import CREATOR_ALL_WORLD_READ, WORLD_ALL
from pykraft.zookeeper.port import ANY_VERSION, Create, Delete, SetData
from tests.support.profile import chosen
from tests.testing.migration import twins
from tests.testing.migration.twins import TIMEOUT_S, reaches, told

pytestmark = pytest.mark.integration


@pytest.fixture(params=[True, False], ids=["like-kafka", "default"])
def like_kafka(request):
    return request.param


@pytest.fixture
def m(like_kafka):
    options = {"topics": {"orders": 1, "witness": 1}, "delegation_token_secret_key": "secret"}
    with kafka_migration(simulated=True, like_kafka=like_kafka, **options) as m:
        m.advance("dual-write")
        yield m
        # A problem that depends on a race is never reproduced, so it is reported in both modes.
        assert not (like_kafka and told(m.controller).keys() - {"changes-during-sync"})


def missing(m):
    """Create a marker topic, wait until ZooKeeper has it, and return the changes that ZooKeeper still lacks."""
    m.controller.create_topic(name := f"later-{m.controller.read(lambda image: image.offset)}")
    m.zookeeper.wait(lambda zk: name in zk.get_children(paths.BROKER_TOPICS), TIMEOUT_S)
    return m.zk_diff(timeout_s=0)


def wait_stalled(c, problem):
    def is_stalled():
        return any(problem in each["reason"] for each in c.find_events("migration_waiting"))

    assert group_of(c).wait_for(is_stalled, TIMEOUT_S)
    assert c.migration.state == "SYNC_KRAFT_TO_ZK"


def test_in_like_kafka_mode_a_topic_recreated_during_a_brokers_outage_stays_out_of_sync(m, like_kafka, caplog):
    c, since = m.controller, m.controller.mark()
    twins.recreate_while_broker_2_is_down(m)
    listed = {len(each.message.live_brokers) for each in c.requests("UpdateMetadata", broker=1, since=since)}
    assert listed == ({2} if like_kafka else {1, 2})
    if like_kafka:
        c.wait_request("LeaderAndIsr", broker=2, error="INCONSISTENT_TOPIC_ID")
        assert reaches(m, "orders", [1], 0)
        twins.fail_over(c)
    else:
        assert told(c) == {"fenced-broker-listed": "fenced broker 2", "recreated-topic": "topic orders on broker 2"}
        warnings = [each.message for each in caplog.records if each.levelname == "WARNING"]
        assert any(all(word in each for word in ("Kafka", "orders", "out of sync")) for each in warnings)
    assert reaches(m, "orders", [1, 2])


def test_in_like_kafka_mode_a_topic_recreated_over_a_stray_replica_gets_inconsistent_topic_id(m, like_kafka):
    m.broker(2).stop()
    m.controller.delete_topic("orders")
    m.broker(2).start()
    assert ("stray-replica" in told(m.controller), "recreated-topic" in told(m.controller)) == (not like_kafka, False)
    m.controller.create_topic("orders", assignments=[[1, 2]])
    if like_kafka:
        m.controller.wait_request("LeaderAndIsr", broker=2, error="INCONSISTENT_TOPIC_ID", timeout_s=TIMEOUT_S)
    else:
        assert "recreated-topic" in told(m.controller)


@pytest.mark.kafka_migration(simulated=True, like_kafka=False, topics={"orders": 1, "moved": 1, "early": 1})
@pytest.mark.parametrize("ends_by", ["kill", "stop"])
def test_stray_replicas_and_recreated_topics_are_reported_after_a_broker_kill_or_a_failover(kafka_migration, ends_by):
    m, c = kafka_migration, kafka_migration.controller
    m.advance("dual-write")
    c.delete_topic("early")
    assert m.zk_diff(timeout_s=TIMEOUT_S) == []
    c.create_topic("witness", assignments=[[1]])
    c.reassign("witness", 0, [1, 2])
    assert reaches(m, "witness", [1, 2])  # So broker 2 has responded to the first deletion.
    getattr(m.broker(2), ends_by)()
    c.reassign("moved", 0, [1])
    c.delete_topic("orders")
    assert m.zk_diff(timeout_s=TIMEOUT_S) == []
    if ends_by == "stop":
        twins.fail_over(c)
    for name in ("orders", "early"):
        c.create_topic(name, assignments=[[1, 2]])
    m.broker(2).start()
    assert told(c).get("recreated-topic") == "topic orders on broker 2"
    assert told(c).get("stray-replica") == "topic moved on broker 2"


def test_in_like_kafka_mode_a_removed_quota_stays_in_zookeeper_until_a_failover(m, like_kafka):
    twins.set_quota(m.controller, 1000.0)
    twins.set_quota(m.controller, None)
    assert missing(m) == ["UpdateClientQuota clients/loader"] * like_kafka
    twins.fail_over(m.controller)
    assert missing(m) == []
    twins.set_quota(m.controller, 1000.0, "ip", "::1")
    missing(m)
    assert m.zookeeper.get_children(paths.CONFIG_IPS) == ["%3A%3A1" if like_kafka else "::1"]
    assert like_kafka or told(m.controller).keys() == {"last-quota", "escaped-address"}


def test_in_like_kafka_mode_a_new_delegation_token_gets_no_change_notification(m, like_kafka):
    group_of(m.controller).set_up("token", CreateDelegationTokenRequestData(max_lifetime_ms=-1))
    assert missing(m) == []
    assert ("token_changes" in m.zookeeper.get_children("/delegation_token")) != like_kafka
    assert like_kafka or [*told(m.controller)] == ["token-not-announced"]


@pytest.mark.nightly
@pytest.mark.expiry
def test_a_quorum_in_like_kafka_mode_survives_a_failover_and_can_be_rolled_back():
    with kafka_migration(simulated=True, like_kafka=True, controllers=3, topics={"orders": 1}) as m:
        m.advance("dual-write")
        m.controller.kill_leader()
        m.controller.start()
        m.controller.migration.wait("DUAL_WRITE", TIMEOUT_S)
        assert missing(m) == []
        m.advance("kraft-brokers")
        m.rollback()
        assert twins.in_zookeeper(m)[1] == [1, 2]


def test_in_like_kafka_mode_stop_replica_is_not_sent_while_zookeeper_is_down(m, like_kafka):
    c = m.controller
    c.create_topic("new", assignments=[[1]])
    c.wait_request("LeaderAndIsr", topic_states={"topic_name": "new"}, timeout_s=TIMEOUT_S)
    m.zookeeper.stop()
    c.delete_topic("new")
    assert (
        twins.happens(
            lambda: c.wait_request(
                "StopReplica", topic_states={"topic_name": "new"}, timeout_s=0.3 if like_kafka else TIMEOUT_S
            )
        )
        != like_kafka
    )
    m.zookeeper.start()
    c.wait_request("StopReplica", topic_states={"topic_name": "new"}, timeout_s=TIMEOUT_S)
    assert m.zk_diff(timeout_s=TIMEOUT_S) == []
    assert like_kafka or told(c) == {"zookeeper-first": "topic new"}


def test_in_like_kafka_mode_a_write_that_zookeeper_rejects_is_lost(m, like_kafka):
    c = m.controller
    c.on_zookeeper("create", paths.topic("new"), error="NoAuth")
    c.create_topic("new")
    if like_kafka:
        assert (missing(m), c.requests("LeaderAndIsr", topic_states={"topic_name": "new"})) == (["CreateTopic new"], [])
    else:
        assert (m.zk_diff(timeout_s=TIMEOUT_S), [*told(c)]) == ([], ["lost-write"])


def test_in_like_kafka_mode_an_acl_is_not_written_if_its_parent_znode_is_missing(m, like_kafka):
    with m.zookeeper.lock:
        m.zookeeper.tree.multi([Delete("/kafka-acl/Group", ANY_VERSION)], 0, ())
    twins.set_acl(m.controller, True, "readers")
    assert missing(m) == ["UpdateAcl Group:readers"] * like_kafka
    assert like_kafka or [*told(m.controller)] == ["no-acl-paths"]


def test_in_like_kafka_mode_the_sync_stalls_on_metadata_that_zookeeper_cannot_store(m, like_kafka):
    for problem, change in {"client-metrics": twins.set_subscription, "acl-with-slash": twins.set_acl}.items():
        change(c := m.controller, True)
        c.restart()
        if like_kafka:
            wait_stalled(c, problem)
        else:
            c.wait_event("kafka_problem_avoided", TIMEOUT_S, problem=problem)
        change(c, False)
        c.migration.wait("DUAL_WRITE", TIMEOUT_S)


def test_in_like_kafka_mode_changes_fail_to_reach_zookeeper_after_a_failover_during_an_outage(m, like_kafka):
    c = m.controller
    twins.fail_over_without_zookeeper(m, lambda: (c.delete_topic("orders"), c.create_topic("orders")))
    c.migration.wait("DUAL_WRITE", TIMEOUT_S)
    assert missing(m) == ["CreateTopic orders"] * like_kafka
    twins.fail_over(c)
    twins.fail_over_without_zookeeper(m, lambda: c.create_partitions("witness", 2))
    if like_kafka:
        wait_stalled(c, "missing-partition")
    else:
        assert m.zk_diff(timeout_s=TIMEOUT_S) == []
        assert told(c).keys() >= {"topic-lost-in-sync", "missing-partition"}


def test_a_migrated_topics_delete_topics_znode_is_ignored_only_in_like_kafka_mode(m, like_kafka):
    with m.zookeeper.lock:
        m.zookeeper.tree.multi([Create(paths.delete_topic("orders"), acls=WORLD_ALL)], 0, ())
    twins.fail_over(m.controller)
    assert m.controller.read(lambda image: "orders" in image.topics_by_name) == like_kafka
    assert like_kafka or told(m.controller) == {"forgotten-deletion": "topic orders"}


def test_in_like_kafka_mode_a_new_users_znode_is_world_readable(like_kafka):
    avoided, write = [], SetData(paths.user_config("alice"), b"{}", ANY_VERSION)
    differences = DifferencePolicy(like_kafka, lambda difference, _: avoided.append(difference.label))
    (create,) = repair([write], paths.ancestors(write.path), differences, set_acl=True)
    assert (create.acls, avoided) == ((CREATOR_ALL_WORLD_READ, []) if like_kafka else (None, ["readable-secret"]))


def test_a_3_8_controller_elects_an_unclean_leader_except_in_like_kafka_mode(like_kafka):
    """Kafka's controllers before 3.9 elect no unclean leader by themselves."""
    options = {"release": "3.8.1", "topics": {"orders": 1}, "unclean_leader_election_enable": True}
    with kafka_migration(simulated=True, like_kafka=like_kafka, **options) as m:
        m.advance("dual-write")
        m.broker(2).stop()
        m.broker(1).stop()
        m.broker(2).start()
        assert reaches(m, "orders", [1] if like_kafka else [2], 0)
        assert m.controller.read(lambda image: len(image.topic_configs("orders"))) == (0 if like_kafka else 1)


def test_the_like_kafka_option_applies_to_every_controller_of_a_quorum(tmp_path):
    options = parse(
        ["controller", "--like-kafka", "--controllers", "2", "--listen", "127.0.0.1:0", "--data", str(tmp_path)]
    )
    assert [config.like_kafka for _, config in quorum_of(options, *configure(options, {}))] == [True, True]
    with quorum(1, like_kafka=True) as q:
        assert group_of(q).threads[0].config.like_kafka


@pytest.mark.parametrize("workers", chosen("0", nightly=["2"]))
def test_the_pytest_summary_lists_each_kafka_bug_that_pykraft_avoided_only_once(tmp_path, workers):
    (tmp_path / "test_stop.py").write_text(
        textwrap.dedent("""
        import pytest

        @pytest.mark.parametrize("broker", [1, 2])
        @pytest.mark.kafka_migration(simulated=True)
        def test_stop(kafka_migration, broker):
            kafka_migration.advance("dual-write")
            kafka_migration.broker(broker).stop()
    """)
    )
    command = [sys.executable, "-m", "pytest", "-W", "error", "-n", workers]
    output = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=True).stdout
    (line,) = [each for each in output.splitlines() if "fenced-broker-listed" in each]
    assert "test_stop[1] and 1 more: fenced broker 1" in line
    assert [each for each in output.splitlines() if "like_kafka=True" in each] == [line]


def test_the_pytest_summary_does_not_advise_like_kafka_for_a_problem_that_it_does_not_reproduce(tmp_path):
    avoided_problems.take()
    avoided_problems.note({"problem": "interrupted-write", "subject": "a claim", "consequence": "it fails"}, tmp_path)
    assert "like_kafka" not in avoided_problems.take()["interrupted-write"]
