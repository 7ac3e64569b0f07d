"""The migration's safety checks (guards) are enabled and reported by default, and disabled by `like_kafka`."""

from contextlib import nullcontext

import pytest
import trio

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.heartbeats import SessionStarted
from pykraft.core.controller.migration_differences import Difference, DifferencePolicy, ReproducedError
from pykraft.core.controller.result import ControllerResult
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.core.image.model import ZkMigrationState
from pykraft.core.migration.avoided_problems import wrongly_replayed
from pykraft.core.migration.states import EMPTY, MigrationDriverState
from pykraft.lab.cluster import Lab
from pykraft.lab.jars import DEFAULT_VERSION
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.records.register_broker_record import RegisterBrokerRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.remove_user_scram_credential_record import RemoveUserScramCredentialRecord
from pykraft.protocol.records.zk_migration_state_record import ZkMigrationStateRecord
from pykraft.server.maintenance import run_maintenance
from pykraft.server.migration.fenced_writes import MigrationZooKeeper
from pykraft.server.migration.session import ZooKeeperSession
from pykraft.zookeeper.errors import ConnectionLossError
from pykraft.zookeeper.fake.small_cluster import small_zookeeper
from tests.core.migration.driver_harness import DriverHarness
from tests.core.migration.migrating_controller import migrating_controller
from tests.core.migration.procedures.mistakes import MIGRATE, MISTAKES, START, ending, short_story
from tests.core.migration.procedures.recording import under_pykraft
from tests.core.migration.zk_sides import TOPIC, config, scram, topic, topic_id

pytestmark = pytest.mark.integration
GUARDS = {difference.label for difference in Difference if difference.value.is_guard}


@pytest.mark.sample(every=3)
@pytest.mark.parametrize("name", MISTAKES)
def test_like_kafka_mode_reacts_to_each_operator_mistake_as_kafkas_controller_does(name):
    outcome, reported = under_pykraft(MISTAKES[name].story, DEFAULT_VERSION, like_kafka=True)
    assert (ending(outcome), reported) == (MISTAKES[name].kafka, [])


@pytest.mark.parametrize("name", MISTAKES)
def test_each_operator_mistake_triggers_its_safety_check_once_by_default(name):
    outcome, reported = under_pykraft(MISTAKES[name].story, DEFAULT_VERSION, like_kafka=False)
    assert ending(outcome) == MISTAKES[name].pykraft
    assert [problem for problem in reported if problem in GUARDS] == list(GUARDS & {name})


@pytest.mark.parametrize("like_kafka", [False, True])
@pytest.mark.parametrize("deletion", [["delete-user", "app2"], ["delete-topic", "orders"]], ids=["user", "topic"])
def test_kafkas_log_replay_bug_is_reported_only_on_a_restart_after_a_user_or_topic_deletion(deletion, like_kafka):
    story = short_story([*MIGRATE, START, deletion, START])
    _, reported = under_pykraft(story, DEFAULT_VERSION, like_kafka=like_kafka)
    assert reported.count("replayed-log") == 1


@pytest.mark.parametrize(
    ("has_migration", "change", "kafkas", "own"),
    [
        (True, "delete-topic", ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NOT_CONTROLLER),
        (False, "create-topic", ErrorCode.NOT_CONTROLLER, ErrorCode.INVALID_REPLICA_ASSIGNMENT),
    ],
)
def test_topic_requests_in_pre_migration_get_kafkas_error_codes_only_in_like_kafka_mode(
    has_migration, change, kafkas, own
):
    story = short_story([*MIGRATE, ["erase-disks"], START, ["start-controllers", has_migration], [change, "orders"]])
    for like_kafka, error in (True, kafkas), (False, own):
        outcome, _ = under_pykraft(story, DEFAULT_VERSION, like_kafka=like_kafka)
        assert outcome["result"] == [error]


@pytest.fixture
def told():
    return []


@pytest.fixture(params=[False, True], ids=["default", "like-kafka"])
def way(request, told):
    return DifferencePolicy(request.param, lambda difference, _: told.append(difference.label))


def driver_at(state, way, **log):
    harness = DriverHarness()
    harness.start(**log)
    harness.driver._differences = way
    harness.reach(MigrationDriverState[state])
    return harness


@pytest.mark.parametrize(
    ("name", "protocol", "tokens"), [("unreachable-broker", 3, []), ("unsupported-record", 0, ["t"])]
)
def test_an_unreachable_broker_or_unsupported_record_blocks_migration_except_in_like_kafka_mode(
    way, told, name, protocol, tokens
):
    harness = driver_at("WAIT_FOR_BROKERS", way, metadata_version=13)
    harness.zookeeper(tokens=tokens)
    harness.register_brokers([0, 1], security_protocol=protocol)
    harness.done()
    harness.done()
    expected = ("BECOME_CONTROLLER", []) if way.like_kafka else ("WAIT_FOR_BROKERS", [name])
    assert (harness.driver.state.name, told) == expected


@pytest.mark.parametrize(("kraft_epochs", "reports"), [([6], 0), ([7], 1), ([6, 7], 0), ([6, 8], 1), ([1, 7], 0)])
async def test_a_problem_is_reported_only_if_kafka_would_leave_controller_epoch_too_low_for_a_rollback(
    way, told, kraft_epochs, reports
):
    zookeeper = MigrationZooKeeper(small_zookeeper().connect(), lambda: 1, way)  # /controller_epoch is 4.
    await zookeeper.read_migration_state()
    for epoch in kraft_epochs:
        claimed = await zookeeper.claim(EMPTY.with_leader(3000, epoch))
    expected = (4 + len(kraft_epochs), 0) if way.like_kafka else (kraft_epochs[-1] + 1, reports)
    assert (claimed.zk_controller_epoch, len(told)) == expected


async def test_a_start_without_zookeeper_waits_by_default_and_fails_in_like_kafka_mode(way, told, autojump_clock):
    port = small_zookeeper().connect()
    port.first_connect = lambda: trio.sleep_until(30)
    session = ZooKeeperSession(ControllerConfig(zookeeper_connect="zk:2181"), port, way)
    if way.like_kafka:
        with pytest.raises(ReproducedError):
            await session.connect(None)
    else:
        await session.connect(None)
        assert told == ["start-without-zookeeper"]


async def test_dead_brokers_are_fenced_in_pre_migration_except_in_like_kafka_mode(way, told, nursery, autojump_clock):
    async with migrating_controller(small_zookeeper().connect(), register_controller=False) as c:
        await c.write(RegisterBrokerRecord(broker_id=0, fenced=True), RegisterBrokerRecord(broker_id=2, fenced=False))
        for session in SessionStarted(0, fenced=True), SessionStarted(2, fenced=False):
            await c.writer.write(lambda _, s=session: ControllerResult(None, session=s), runs_in_premigration=True)
        nursery.start_soon(run_maintenance, c.writer, ControllerConfig(zookeeper_metadata_migration_enable=True), way)
        await trio.sleep(20)
        assert c.image.brokers[2].fenced is not way.like_kafka

        await c.write(*topic(5, "t"), ZkMigrationStateRecord(zk_migration_state=ZkMigrationState.MIGRATION))
        await trio.sleep(5)
        assert c.image.brokers[2].fenced
        leader = c.image.topics_by_name["t"].partitions[0].leader
        assert (leader == 0, told) == ((True, []) if way.like_kafka else (False, ["silent-leader"]))


def test_creating_a_topic_during_the_zookeeper_sync_is_reported_as_a_known_kafka_problem(way, told):
    harness = driver_at("SYNC_KRAFT_TO_ZK", way)
    harness.create_topic("meanwhile")
    harness.done()
    assert told == ["changes-during-sync"]


@pytest.mark.parametrize("is_applied", [False, True])
async def test_a_lost_response_to_an_applied_write_is_reported_or_reproduced(way, told, monkeypatch, is_applied):
    async def lose_connection(ops):
        monkeypatch.undo()
        if is_applied:
            await port.multi(ops)
        raise ConnectionLossError("lost")

    port = small_zookeeper().connect()
    zookeeper = MigrationZooKeeper(port, lambda: 1, way)
    state = await zookeeper.claim((await zookeeper.read_migration_state()).with_leader(3000, 1))
    monkeypatch.setattr(port, "multi", lose_connection)
    with pytest.raises(ConnectionLossError):
        await zookeeper.write([], state, store=True)
    with pytest.raises(ReproducedError, match="lost-response") if is_applied and way.like_kafka else nullcontext():
        await zookeeper.learn_version(state)
    assert told == (["lost-response"] if is_applied and not way.like_kafka else [])


async def test_deleting_and_recreating_a_topic_in_one_commit_is_reported_as_a_known_kafka_problem(autojump_clock):
    async with migrating_controller(small_zookeeper().connect()) as c:
        await c.register_brokers(0, 1)
        await c.until_written()
        await c.write(RemoveTopicRecord(topic_id=c.image.topics_by_name["orders"].id), *topic(9, "orders"))
        assert [event["problem"] for event in c.events if "problem" in event] == ["merged-changes"]


REMOVE_A = RemoveUserScramCredentialRecord(name="a", mechanism=1)
REMOVE_T = RemoveTopicRecord(topic_id=topic_id(5))


@pytest.mark.parametrize(
    ("snapshot", "log", "is_at_risk"),
    [
        ([], [scram("a"), scram("b"), REMOVE_A], True),
        ([scram("a")], [scram("b"), REMOVE_A], True),
        ([scram("b")], [scram("a"), scram("b"), scram("c"), REMOVE_A], False),
        ([], [scram("a"), scram("b", mechanism=2), REMOVE_A], False),
        (topic(5, "t"), [config(TOPIC, "t", "k", "v"), REMOVE_T], True),
        ([*topic(5, "t"), config(TOPIC, "t", "k", "v")], [REMOVE_T], False),
        ([], [scram("a"), *topic(5, "t"), REMOVE_T], False),
    ],
)
def test_deletions_that_kafka_would_replay_incorrectly_on_top_of_a_snapshot_are_detected(snapshot, log, is_at_risk):
    image = MetadataImage()
    for records in snapshot, log:
        for record in records:
            image.apply(record, image.offset + 1, 1)
        delta = image.take_delta()
    assert any(wrongly_replayed(image, delta)) is is_at_risk


@pytest.mark.parametrize("key", ["like.kafka", "like_kafka", "pykraft.like.kafka"])
def test_like_kafka_mode_cannot_be_enabled_through_controller_properties(key):
    assert not ControllerConfig.from_properties({"node.id": "1", key: "true"}).like_kafka


@pytest.mark.parametrize("arguments", [(), ("--like-kafka",)])
def test_the_like_kafka_flag_logs_a_data_loss_warning_at_startup(tmp_path, arguments):
    with Lab(tmp_path) as lab:
        node = lab.pykraft(arguments=arguments)
        node.stop()
        assert node.process.has_logged("delete every topic") is bool(arguments)
