"""Tests the metadata copy and the reconciliation when the log or ZooKeeper changes while they run."""

from random import Random

import pytest
import trio

from pykraft.core.controller.errors import ApiError
from pykraft.core.controller.migration_differences import DifferencePolicy
from pykraft.core.migration.effects import Reconcile
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.protocol.errors import ErrorCode
from pykraft.protocol.records.abort_transaction_record import AbortTransactionRecord
from pykraft.server.migration.fenced_writes import MigrationZooKeeper
from pykraft.server.migration.jobs import copy_metadata, read_ahead, reconcile
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import ConnectionLossError
from tests.core.migration.migrating_controller import migrating_controller
from tests.core.migration.small_tree import zookeeper


async def fail_copy(controller, before_failure):
    """Run `copy_metadata` with a ZooKeeper connection that fails at the first read, and expect ConnectionLossError.

    `before_failure` is awaited just before that read fails.
    """

    async def read_many(_requests):
        await before_failure()
        raise ConnectionLossError("lost")

    port = zookeeper().connect()
    port.read_many = read_many
    with pytest.raises(ConnectionLossError):
        await copy_metadata(port, controller.writer, PlainPasswords(), Random(0), 1)


async def test_a_failed_copy_does_not_abort_its_transaction_twice(autojump_clock, caplog):
    async with migrating_controller(zookeeper().connect()) as controller:
        await fail_copy(controller, lambda: controller.write(AbortTransactionRecord()))
    assert [type(record.message) for record in controller.log.decoded()].count(AbortTransactionRecord) == 1
    assert "stays open" not in caplog.text


async def test_a_failed_copy_raises_its_original_error_even_if_aborting_its_transaction_fails(
    autojump_clock, caplog, monkeypatch
):
    async def refuse(*_, **__):
        raise ApiError(ErrorCode.NOT_CONTROLLER, "node 3001 leads")

    async def lose_leadership():
        monkeypatch.setattr(controller.writer, "write", refuse)

    async with migrating_controller(zookeeper().connect()) as controller:
        await fail_copy(controller, lose_leadership)
        assert controller.image.in_transaction
    assert "node 3001 leads" in caplog.text


async def test_read_ahead_propagates_a_broken_resource_error_of_its_source():
    async def source():
        yield 0
        raise trio.BrokenResourceError

    with pytest.raises(trio.BrokenResourceError):
        await read_ahead(source(), trio.sleep)


@pytest.mark.parametrize("like_kafka", [False, True])
async def test_a_migrated_topic_marked_for_deletion_is_kept_only_in_like_kafka_mode(autojump_clock, like_kafka):
    server = zookeeper()
    async with migrating_controller(server.connect()) as controller:
        await controller.register_brokers(0, 1)
        await controller.until_written()
        controller.port.close()  # Leaves ZooKeeper to the job below.
        server.create(paths.delete_topic("old"))
        port, image = server.connect(), controller.image
        job = Reconcile(1, controller.runner.driver.leadership, image.offset, image.epoch)
        fenced = MigrationZooKeeper(port, lambda: 1)
        await reconcile(port, fenced, controller.writer, PlainPasswords(), job, DifferencePolicy(like_kafka))
        assert ("old" in image.topics_by_name) is like_kafka
        assert paths.delete_topic("old") not in server.tree.nodes
