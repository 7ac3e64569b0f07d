"""The fixture `kafka_migration` with simulated brokers.

tests/with_kafka/kafka/test_migration_fixture.py has real ones.
"""

import pytest
import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.errors import PykraftError
from pykraft.testing import (
    ControllerError,
    FaultError,
    UnmetRuleError,
    WaitTimeoutError,
    controller,
    kafka_cluster,
    kafka_migration,
)
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.start import node_of
from pykraft.toolkit.migration.orchestrator.observation import checks
from pykraft.zookeeper import paths
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.support.waiting import until

simulated = pytest.mark.kafka_migration.with_args(simulated=True, topics={"orders": 3})


def state(m):
    return m.controller.read(lambda image: image.zk_migration_state.name)


def modes(m):
    return [broker.mode for broker in m.brokers]


@pytest.mark.sample("*-1")
@pytest.mark.integration
@pytest.mark.parametrize(("release", "controllers"), [(["3.4.1", "3.8.1"], 1), ("3.9.1", 3)], ids=str)
def test_a_cluster_rolls_back_and_then_migrates_fully_with_one_handle(release, controllers):
    with kafka_migration(simulated=True, release=release, controllers=controllers, topics={"orders": 3}) as m:
        c = m.controller
        rule = c.on("BrokerRegistration", broker=2, error="NOT_CONTROLLER")
        m.advance("quorum")
        assert (state(m), modes(m), rule.requests) == ("PRE_MIGRATION", ["zookeeper"] * 2, [])
        m.advance("kraft-brokers")
        assert (state(m), modes(m), len(rule.requests)) == ("MIGRATION", ["kraft"] * 2, 1)
        c.create_topic("payments")
        assert m.zk_diff(timeout_s=60) == []

        m.rollback()
        assert (c.is_running, modes(m)) == (False, ["zookeeper"] * 2)
        assert m.zookeeper.get_children(paths.BROKER_TOPICS) == ["orders", "payments"]
        with pytest.raises(ControllerError, match="nothing to compare"):
            m.zk_diff()

        since = c.mark()
        m.advance("finalized")
        assert (m.controller, state(m)) == (c, "POST_MIGRATION")
        assert c.read(lambda image: sorted(image.topics_by_name)) == ["orders", "payments"]
        c.wait_event("broker_registered", broker=1, since=since)
        with pytest.raises(ControllerError, match="finalized"):
            m.rollback()


@pytest.mark.integration
@simulated
def test_a_test_can_restart_single_brokers_between_stages(kafka_migration):
    m = kafka_migration
    with pytest.raises(FaultError, match="quorum"):
        m.broker(1).restart("migration")
    m.controller.migration.hold(before="SYNC_KRAFT_TO_ZK")
    m.advance("quorum")
    m.broker(2).restart("migration")
    m.controller.migration.wait("WAIT_FOR_BROKERS", 60)
    assert modes(m) == ["zookeeper", "migration"]
    with pytest.raises(ControllerError, match="not been copied"):
        m.zk_diff()
    m.broker(1).restart("migration", wait=False)
    assert m.controller.migration.wait_held(60) == "SYNC_KRAFT_TO_ZK"
    m.controller.migration.go()
    m.advance("dual-write")
    m.broker(1).restart("kraft")
    assert m.controller.read(lambda image: [image.brokers[id_].is_migrating_zk_broker for id_ in (1, 2)]) == [
        False,
        True,
    ]


@pytest.mark.integration
@simulated
def test_zk_diff_reports_a_topic_until_its_held_zookeeper_write_is_released(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    held = m.controller.on_zookeeper("create", "/brokers/topics/payments", hold=True)
    m.controller.create_topic("payments")
    held.wait(60)
    assert "payments" in m.zk_diff(timeout_s=0)[0]
    held.release()
    assert m.zk_diff(timeout_s=60) == []


@pytest.mark.integration
@simulated
def test_an_advance_timeout_says_why_the_stage_was_not_reached(kafka_migration):
    m = kafka_migration
    m.advance("dual-write")
    m.broker(2).kill()
    with pytest.raises(WaitTimeoutError, match="broker 2 is not running"):
        m.advance("kraft-brokers", timeout_s=0)
    m.broker(2).start()
    m.advance("dual-write")


@pytest.mark.integration
@simulated
def test_advancing_a_migration_raises_the_error_of_a_broker_that_fails_to_register(kafka_migration, monkeypatch):
    """The error is raised only by `advance`, even if the broker is still shutting down at that time."""

    async def stop_slowly(broker, serve=SimulatedBroker.serve, **options):
        try:
            await serve(broker, **options)
        except ExceptionGroup:
            await trio.sleep(0.5)
            raise

    monkeypatch.setattr(SimulatedBroker, "serve", stop_slowly)
    kafka_migration.controller.on("BrokerRegistration", error="INCONSISTENT_CLUSTER_ID")
    with pytest.raises(PykraftError, match="INCONSISTENT_CLUSTER_ID"):
        kafka_migration.advance("dual-write", timeout_s=3600)


def test_the_controller_settings_option_is_merged_with_the_settings_inherited_from_brokers(kafka_migration_factory):
    m = kafka_migration_factory(simulated=True, num_partitions=5, controller_settings={"default_replication_factor": 2})
    m.advance("quorum")
    properties = m.controller._threads[0].config.properties
    assert (properties["num.partitions"], properties["default.replication.factor"]) == ("5", "2")
    m.stop()
    assert not m.controller.is_running


def test_leaving_kafka_migration_with_an_unused_rule_raises_unmet_rule_error():
    with pytest.raises(UnmetRuleError), kafka_migration(simulated=True) as m:
        m.controller.on("LeaderAndIsr", delay_s=1)


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"mode": "kraft"}, "mode"),
        ({"brokers": 0}, "brokers"),
        ({"controller": "kafka"}, "without Java"),
        ({"controller": object()}, "controller="),
        ({"release": "4.0.2"}, "4.0.2"),
        ({"release": ["3.7.2", "3.8.1", "3.9.1"]}, "release="),
        ({"log_dirs": "/data"}, "log.dirs"),
        ({"ssl_keystore_location": "/store"}, "ssl.keystore.location"),
        ({"controller_settings": {"node_id": 5}}, "node.id"),
        ({"controller_settings": {"release": "3.7"}}, "controller_release"),
        ({"controller_release": "4.0"}, "4.0"),
        ({"log_dirs": 2, "release": "3.6"}, "log_dirs"),
        ({"security": "ssl"}, "without Java"),
        ({"security": "sasl_sl"}, "sasl_ssl"),
        ({"like_kafka": "no"}, "like_kafka"),
        ({"from_dump": "dump.json", "brokers": 2}, "leave out"),
        ({"from_dump": "missing.json"}, "missing.json"),
        ({"simulate": True}, "did you mean simulated"),
        ({"topics": {"orders": 0}}, "orders"),
    ],
)
def test_kafka_migration_rejects_an_unsupported_option(options, named):
    with pytest.raises((PykraftError, ValueError), match=named), kafka_migration(simulated=True, **options):
        pass


@simulated
def test_unknown_stages_brokers_and_modes_raise_fault_error(kafka_migration):
    m = kafka_migration
    for wrong, named in [
        (lambda: m.advance("dual_write"), "dual-write"),
        (lambda: m.broker(3), r"\[1, 2\]"),
        (lambda: m.broker(1).restart("migrating"), "migration"),
        (m.broker(1).start, "is running"),
        (lambda: m.broker(1).process, "simulated"),
    ]:
        with pytest.raises(FaultError, match=named):
            wrong()


def test_a_zookeeper_mode_kafka_cluster_rejects_the_controller_argument(tmp_path):
    with controller() as c, pytest.raises(ValueError, match="kafka_migration"):
        kafka_cluster(tmp_path, mode="zookeeper", controller=c).__enter__()


def test_a_controller_start_timeout_mentions_the_missing_cluster_id_znode(tmp_path):
    c = Controller(*node_of(tmp_path, zookeeper=FakeZooKeeper()))

    def error():
        with pytest.raises(ControllerError) as raised:
            c.start(timeout_s=0.01)
        return str(raised.value)

    try:
        until(lambda: paths.CLUSTER_ID in error(), "the error names the znode", deadline_s=60)
    finally:
        c.stop()


@pytest.mark.integration
@simulated()
def test_zk_diff_raises_a_controller_error_if_the_controller_ends_between_two_reads(kafka_migration, monkeypatch):
    m, compare = kafka_migration, checks.missing_writes

    async def compare_after_a_kill(*arguments):
        await trio.to_thread.run_sync(m.controller.kill)
        return await compare(*arguments)

    m.advance("dual-write")
    monkeypatch.setattr(checks, "missing_writes", compare_after_a_kill)
    with pytest.raises(ControllerError, match="no metadata log to compare"):
        m.zk_diff()
