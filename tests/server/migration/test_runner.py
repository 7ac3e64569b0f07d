"""How the migration runner handles and reports errors, backlogs and ZooKeeper outages."""

from contextlib import nullcontext

import pytest
import trio

from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.migration_differences import Difference, ReproducedError
from pykraft.core.migration import refused_logs
from pykraft.core.migration.events import LeaderChanged
from pykraft.core.migration.operations import UnrepairableError
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.records.broker_registration_change_record import BrokerRegistrationChangeRecord
from pykraft.protocol.records.partition_change_record import PartitionChangeRecord
from pykraft.protocol.records.remove_topic_record import RemoveTopicRecord
from pykraft.protocol.records.topic_record import TopicRecord
from pykraft.server.migration import runner
from pykraft.server.migration.fenced_writes import FencedError
from pykraft.server.migration.jobs import read_ahead
from pykraft.zookeeper import errors, paths
from pykraft.zookeeper.errors import RequestFailedError, ZkCode
from pykraft.zookeeper.fake.server import Fault, FaultKind, On
from pykraft.zookeeper.ops import set_data
from pykraft.zookeeper.port import ANY_VERSION
from pykraft.zookeeper.znodes import ZnodeError
from tests.core.migration.migrating_controller import NODE_ID, make, migrating_controller
from tests.core.migration.small_tree import GROWN, OLD, zookeeper
from tests.core.migration.zk_sides import BROKER, config

SHRINK = PartitionChangeRecord(topic_id=OLD, partition_id=0, isr=[0])
SET = config(BROKER, "0", "k", "v")


@pytest.fixture
def server():
    return zookeeper()


@pytest.fixture
async def c(server):
    """A controller in dual write."""
    async with migrating_controller(server.connect()) as made:
        await made.register_brokers(0, 1)
        await made.until_written()
        yield made


def emitted(c, name, field):
    return [each[field] for each in c.events if each["event"] == name]


@pytest.mark.parametrize(
    ("error", "failure", "is_lost_by_kafka"),
    [
        (ReproducedError(Difference.LOST_WRITE, "t"), "REPRODUCED", True),
        (FencedError("x"), "FENCED", False),
        (errors.AuthError("x"), "AUTH", True),
        (RequestFailedError(ZkCode.NO_AUTH, "x"), "AUTH", True),
        (RequestFailedError(ZkCode.BAD_VERSION, "x"), "REFUSED", True),
        (UnrepairableError("x"), "REFUSED", True),
        (errors.SessionExpiredError("x"), "CONNECTION", False),
        (ZnodeError("/x", "is broken", "repair it"), "ZNODE", False),
        (ApiError(ErrorCode.POLICY_VIOLATION, "x"), "METADATA", False),
        pytest.param(KeyError("x"), "DEFECT", False, marks=pytest.mark.defect("KeyError: 'x'")),
    ],
)
async def test_each_write_error_is_classified_and_shown_as_the_waiting_reason(
    autojump_clock, c, monkeypatch, error, failure, is_lost_by_kafka
):
    async def fail(*_, **__):
        raise error

    step, seen = c.runner.driver.step, []
    monkeypatch.setattr(c.runner.driver, "step", lambda event, *rest: seen.append(event) or step(event, *rest))
    monkeypatch.setattr(runner.MigrationZooKeeper, "write", fail)
    await c.write(SET)
    await trio.sleep(0.15)
    assert ({each.failure.name for each in seen if hasattr(each, "failure")}, str(error) in c.waiting()) == (
        {failure},
        True,
    )
    assert emitted(c, "kafka_problem_avoided", "problem") == ["lost-write"] * is_lost_by_kafka


async def test_isr_changes_during_a_zookeeper_outage_emit_one_kafka_problem_avoided_event_per_outage(
    autojump_clock, c, server
):
    for outages in (1, 2):
        await c.write(SHRINK)
        await c.until_written()
        server.stop()
        await c.write(SET)
        assert len(emitted(c, "kafka_problem_avoided", "problem")) == outages - 1
        await c.write(SHRINK), await c.write(SHRINK)
        server.start()
        await c.until_written()
        assert emitted(c, "kafka_problem_avoided", "subject") == ["topic old"] * outages


async def test_fencing_a_broker_emits_a_kafka_problem_avoided_event(autojump_clock, c):
    await c.write(BrokerRegistrationChangeRecord(broker_id=1, broker_epoch=c.image.brokers[1].epoch, fenced=1))
    assert emitted(c, "kafka_problem_avoided", "problem") == ["fenced-broker-listed"]


async def test_each_delta_is_passed_to_the_broker_channels_immediately_and_unmerged(autojump_clock, c):
    """Merging deltas could lose a replica move, because its topic may be deleted in the later image."""
    deltas = []
    c.writer.subscribe(lambda image, delta: deltas.append(delta))
    await c.write(SHRINK)
    await c.until_written()
    c.channels.sent.clear()
    for count in 1, 2, 3:
        c.runner.publish(c.image, deltas[0])
        assert (c.channels.sent, c.runner.is_writing) == (["delta 5"] * count, True)
    await c.until_written()
    assert c.channels.sent == ["delta 5"] * 3


async def test_the_duration_of_a_write_and_of_a_reconcile_have_their_own_gauges(autojump_clock, c, server):
    server.inject(Fault(FaultKind.SLOW, On.WRITE, "/config/brokers", delay_s=2))
    offset, snapshot_ms = await c.write(SET), c.runner.metrics.zk_write_snapshot_time_ms
    await c.until_written()
    assert c.runner.metrics == runner.MigrationMetrics(0, snapshot_ms, pytest.approx(2000, abs=1))
    assert (emitted(c, "zk_writes", "snapshot"), emitted(c, "zk_writes", "offset")[-1]) == ([True, False], offset)


async def test_the_migration_copied_event_has_the_total_duration_and_the_zookeeper_read_time(server, autojump_clock):
    await trio.sleep(7)
    async with migrating_controller(server.connect()) as c:
        c.log.commit_s = 1
        server.inject(Fault(FaultKind.SLOW, On.READ, "/config/users/u", times=99, delay_s=0.25))
        await c.register_brokers(0, 1)
        await c.until_written()
    [read_ms], [duration_ms] = (emitted(c, "migration_copied", each) for each in ("read_ms", "duration_ms"))
    assert (read_ms > 0, read_ms % 250, duration_ms - read_ms) == (True, 0, 3000)


async def test_a_reconcile_deletes_a_topic_that_is_marked_for_deletion_in_zookeeper(autojump_clock, c, server):
    await c.write(RemoveTopicRecord(topic_id=GROWN))
    await c.until_written()
    server.stop()
    make(server, dict.fromkeys(map(paths.delete_topic, ["grown", "old"])))
    await c.write(SET)
    await trio.sleep(1)
    server.start()
    await c.until_written()
    assert (c.image.topics_by_name, server.get_children(paths.BROKER_TOPICS)) == ({}, [])
    assert emitted(c, "kafka_problem_avoided", "subject") == [], "Kafka does not reconcile in dual write"


async def test_a_write_is_tried_100_ms_after_zookeeper_is_back_however_long_the_backoff_is(autojump_clock, c, server):
    server.stop()
    await c.write(SET)
    await trio.sleep(30)
    server.start()
    for time_s, is_writing in (0.0995, True), (0.001, False):
        await trio.sleep(time_s)
        assert c.runner.is_writing is is_writing


async def test_a_recreated_topic_survives_if_the_old_topic_is_marked_for_deletion_in_zookeeper(
    autojump_clock, c, server
):
    server.stop()
    await c.write(RemoveTopicRecord(topic_id=OLD), RemoveTopicRecord(topic_id=GROWN))
    for name, topic_id in ("old", bytes(15) + b"\xfe"), ("grown", b"\xfa" * 16):
        await c.write(TopicRecord(name, topic_id))
    make(server, dict.fromkeys(map(paths.delete_topic, ["grown", "old"])))
    await trio.sleep(1)
    server.start()
    await c.until_written()
    assert sorted(c.image.topics_by_name) == sorted(server.get_children(paths.BROKER_TOPICS)) == ["grown", "old"]


async def test_read_ahead_reads_at_most_one_item_ahead(autojump_clock):
    read_s = []

    async def source():
        for _ in range(4):
            await trio.sleep(0.25)
            read_s.append(trio.current_time())
            yield 10

    assert (await read_ahead(source(), trio.sleep), read_s) == (1000, [0.25, 0.5, 10.5, 20.5])


@pytest.mark.parametrize("code", [ErrorCode.NOT_CONTROLLER, ErrorCode.POLICY_VIOLATION, ErrorCode.REQUEST_TIMED_OUT])
async def test_the_runner_stops_on_not_controller_and_propagates_other_api_errors(autojump_clock, c, code):
    async def task():
        raise ApiError(code, "x")

    with nullcontext() if code is ErrorCode.NOT_CONTROLLER else pytest.raises(ApiError):
        await c.runner._until_writer_stops(task, scope := trio.CancelScope())
    assert scope.cancel_called is (code is ErrorCode.NOT_CONTROLLER)


@pytest.mark.defect("SendDeltaRpcs of the migration failed")
async def test_zookeeper_is_written_although_sending_to_brokers_fails(autojump_clock, c):
    c.channels.on_send = lambda: 1 / 0
    await c.write(SHRINK)
    await c.until_written()
    assert await c.differences() == []


@pytest.mark.defect("(?s)please report this bug.*ZeroDivisionError")
async def test_an_exception_while_planning_zookeeper_writes_is_logged_and_triggers_a_reconcile(
    autojump_clock, c, monkeypatch
):
    monkeypatch.setattr("pykraft.core.migration.zk_planner.ZkPlanner.delta", lambda *_: 1 / 0)
    await c.write(SHRINK)
    await c.until_written()
    assert await c.differences() == []


async def test_recreating_a_topic_in_one_commit_emits_a_kafka_problem_avoided_event(autojump_clock, c):
    name = c.image.topics_by_id[OLD].name
    await c.write(RemoveTopicRecord(topic_id=OLD), TopicRecord(name=name, topic_id=b"n" * 16))
    assert "merged-changes" in emitted(c, "kafka_problem_avoided", "problem")


async def test_no_zookeeper_request_is_sent_if_leadership_is_lost_immediately_after_the_election(
    autojump_clock, c, server
):
    def win_and_lose(image):
        c.runner._step(LeaderChanged(NODE_ID, 2), image)
        c.runner._step(LeaderChanged(NODE_ID + 1, 3), image)

    any_request = server.inject(Fault(FaultKind.SLOW))
    await c.writer.read(win_and_lose)
    await trio.sleep(1)
    assert (c.state.name, server.unused_faults) == ("INACTIVE", [any_request])
    c.runner.leader_changed(NODE_ID, 4)
    await c.until_written()


@pytest.mark.parametrize(
    ("znodes", "problem", "subject"),
    [
        ({paths.delete_topic("old"): None}, "forgotten-deletion", "topic old"),
        ({paths.topic("by-tool"): '{"version":1,"partitions":{"0":[0]}}'}, "topic-without-id", "topic by-tool"),
        ({"/kafka-acl/Topic/t": '{"version":2,"acls":[]}'}, "unreadable-znode", "the znode /kafka-acl/Topic/t"),
    ],
)
async def test_a_new_leader_reports_znodes_that_kafkas_zookeeper_sync_would_mishandle(
    autojump_clock, server, znodes, problem, subject
):
    async with migrating_controller(server.connect()) as first:
        await first.register_brokers(0, 1)
        await first.until_written()
    make(server, znodes)
    async with migrating_controller(server.connect(), log=first.log, epoch=2) as second:
        await second.until_written()
    assert emitted(second, "kafka_problem_avoided", "problem") == [problem]
    assert emitted(second, "kafka_problem_avoided", "subject") == [subject]


@pytest.mark.parametrize("can_commit", [True, False], ids=["restored", "deposed"])
async def test_a_leader_marks_its_log_as_outdated_in_zookeeper_only_if_it_has_not_been_deposed(
    c, server, can_commit, autojump_clock
):
    """A later epoch in /migration can mean that the log was restored from a backup, or that the leader was deposed.

    A deposed leader cannot commit. Its log is valid, because its successor continues it.
    """
    epoch = c.runner.driver.leadership.kraft_controller_epoch
    successor = c.runner.driver.leadership.with_leader(NODE_ID + 1, epoch + 2)
    await set_data(c.port, paths.MIGRATION, successor.encode(), ANY_VERSION)
    c.log.commit_s = 0 if can_commit else 3600
    await c.lead_again(epoch + 1, [(epoch, 0), (epoch + 1, 1000)], {epoch: 1, epoch + 1: 2})
    await trio.sleep(60)
    assert (refused_logs.PATH in server.tree.nodes) == can_commit
