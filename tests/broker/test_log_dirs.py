"""Tests of a broker's log directories: replica placement, directory failures, and reports to the controller."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from pykraft.broker.replication.log_dirs import LogDirs
from pykraft.core.image.model import TopicPartition
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.records.partition_record import PartitionRecord
from tests.broker.replicas import TOPIC_ID, Broker, error_of, write

A, B, C = (bytes([each]) * 16 for each in (1, 2, 3))


@pytest.mark.parametrize(
    ("failed", "path", "expected"), [("", None, "ab"), ("a", None, "bb"), ("", "watched", "aa"), ("ab", None, "ab")]
)
def test_replica_placement_prefers_the_healthy_default_log_directory_and_stays_stable(failed, path, expected):
    broker = Broker()
    lifecycle = SimpleNamespace(directory="a", more_directories={"b": path}, failed_directories=set(failed))
    directories = LogDirs(broker.state, None, lifecycle, broker.replicas)
    assert "".join(directories.placement().values()) == expected
    lifecycle.failed_directories = {"b"}
    assert "".join(directories.placement().values()) == expected, "a replica stays where it is"


def directories_of(broker, channel=None, more=(B, C)):
    lifecycle = Mock(directory=A, more_directories=dict.fromkeys(more), failed_directories=set())
    lifecycle.wait_unfenced, lifecycle.fail_directory = AsyncMock(), lifecycle.failed_directories.add
    return LogDirs(broker.state, channel, lifecycle, broker.replicas)


@pytest.mark.parametrize("failed", [A, B, C])
def test_a_replica_goes_offline_only_when_its_assigned_directory_fails(failed):
    broker = Broker()
    broker.change(0, directories=[B, A, A])
    directories = directories_of(broker)
    assert list(directories.placement().values()) == [B, A]
    directories.fail(failed)
    errors = [error_of(broker.replicas.find, "t", each) for each in range(2)]
    assert (errors, directories.offline) == (
        ["KAFKA_STORAGE_ERROR" if each == failed else None for each in (B, A)],
        {failed},
    )


def test_a_replaced_disk_is_empty_and_makes_the_broker_report_directory_assignments():
    broker = Broker()
    directories = directories_of(broker, more=())
    write(broker[0])
    assert (directories.needs_assignments, directories_of(broker).needs_assignments) == (False, True)
    directories.replace()
    assert (directories.needs_assignments, directories.placement(), broker.replicas.storage.used_bytes) == (True, {}, 0)


async def test_a_directory_assignment_is_sent_to_the_controller_until_the_metadata_reflects_it(autojump_clock, nursery):
    broker, channel = Broker(), AsyncMock()
    broker.state.epoch = 0
    for index in range(2):
        broker.change(index, directories=[B, A, A])
    directories = directories_of(broker, channel)
    nursery.start_soon(directories.assign, None)
    for count, target in enumerate((A, C)):
        await trio.sleep(1)
        assert channel.send.await_count == 2 * count
        directories.move({TopicPartition(TOPIC_ID, 1): target})
        await trio.sleep(0.07)
        request = channel.send.await_args.args[1]
        [(reported, [topic])] = [(each.id, each.topics) for each in request.directories]
        assert (request.broker_id, request.broker_epoch, reported) == (1, 0, target)
        assert (topic.topic_id, [each.partition_index for each in topic.partitions]) == (TOPIC_ID, [1])
        broker.change(1, directories=[target, A, A])


@pytest.mark.parametrize(("epoch", "failed", "is_sent"), [(7, C, True), (-1, C, False), (7, B, False)])
async def test_a_directory_assignment_is_sent_only_if_the_broker_is_registered_and_the_directory_online(
    autojump_clock, epoch, failed, is_sent
):
    broker, channel = Broker(), AsyncMock()
    broker.state.epoch, channel.send.return_value.error_code = epoch, ErrorCode.NOT_CONTROLLER
    broker.change(0, directories=[A, A, A])
    directories = directories_of(broker, channel)
    directories.move({TopicPartition(TOPIC_ID, 0): B})
    directories.offline.add(failed)
    with pytest.raises(ConnectionError if is_sent else trio.TooSlowError), trio.fail_after(1):
        await directories.assign(None)


@pytest.mark.parametrize("case", ["same directory", "no directories", "stopped"])
async def test_no_directory_assignment_is_sent_unless_the_metadata_names_a_different_directory(autojump_clock, case):
    broker, channel = Broker(), AsyncMock()
    broker.state.epoch = 7
    for index in range(2) if case != "no directories" else ():
        broker.change(index, directories=[B, A, A])
    directories = directories_of(broker, channel)
    directories.move(dict.fromkeys(broker.replicas.partitions, bytes(bytearray(B)) if case == "same directory" else C))
    if case == "stopped":
        broker.replicas.stop()
    with trio.move_on_after(1):
        await directories.assign(None)
    assert channel.send.await_count == 0


async def test_a_broker_forgets_a_removed_replicas_directory_and_reports_that_of_a_new_replica(autojump_clock):
    broker, channel = Broker(), AsyncMock()
    broker.state.epoch, directories = 7, directories_of(broker, channel)
    directories.placement()
    broker.change(0, replicas=[0], isr=[0], leader=0)
    broker.apply(PartitionRecord(2, TOPIC_ID, [1], [1], leader=1, leader_epoch=0, directories=[bytes(16)]))
    with trio.move_on_after(0.01):
        await directories.assign(None)
    assert ([each.partition for each in directories.placement()], channel.send.await_count) == ([1, 2], 1)
