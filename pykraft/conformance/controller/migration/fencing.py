"""Only the latest controller writes to ZooKeeper, and a new controller continues the migration."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Final

from pykraft.common.address import HostPort
from pykraft.conformance.case import FailedError, Level, defect, require, setting_up
from pykraft.conformance.controller.migration.broker_requests import expect_informed
from pykraft.conformance.controller.migration.dual_writes import configured_topic
from pykraft.conformance.controller.migration.run import MigrationRun
from pykraft.conformance.controller.migration.steps import step
from pykraft.conformance.controller.timeouts import force_election
from pykraft.zookeeper import paths

RIVAL_ID: Final = 999_999
RIVAL_EPOCH: Final = 1_000_000
"""The node id and leader epoch of the later KRaft controller as which the cases write to ZooKeeper."""
CHANGE: Final = "CreateTopics, IncrementalAlterConfigs"
ELECTION: Final = "DescribeQuorum, Vote"


async def _elect(migration: MigrationRun) -> None:
    """Force a quorum election, and point the brokers at its winner. Raises FailedError."""
    controller = migration.controller
    for received in migration.received.values():
        received.clear()
    with setting_up("electing a controller"):
        await force_election(controller)
    for broker in migration.brokers:
        broker.controller = HostPort.parse(controller.address)


async def _fail_over(migration: MigrationRun) -> None:
    """Force an election, and wait until its winner has claimed ZooKeeper and told the brokers. Raises FailedError."""
    before = await migration.znodes.read(paths.CONTROLLER_EPOCH)
    await _elect(migration)

    async def epochs() -> object:
        sent = [max((each.controller_epoch for each in migration.received[id_]), default=-1) for id_ in migration.ids]
        return [await migration.znodes.read(paths.CONTROLLER_EPOCH), *sent]

    await migration.until(
        epochs, lambda found: all(each == found[0] for each in found) and found[0] > before,
        f"a higher {paths.CONTROLLER_EPOCH} after an election, and requests with it to every broker",
    )  # fmt: skip
    migration.has_lost_claim = False


@asynccontextmanager
async def _rival(migration: MigrationRun, path: str, **fields: int) -> AsyncIterator[None]:
    """Replace fields of a znode during the block. As in any claim, /controller_epoch rises with /controller."""
    znodes = migration.znodes
    own = await znodes.read(path)
    require(isinstance(own, dict), path, "a JSON object", own)
    values = {path: own | fields}
    if path == paths.CONTROLLER:
        values[paths.CONTROLLER_EPOCH] = await znodes.read(paths.CONTROLLER_EPOCH) + 1
    await znodes.write(values)
    migration.has_lost_claim = True
    try:
        yield
    finally:
        await znodes.write({path: own})


_rival_claim: Final = partial(_rival, path=paths.CONTROLLER, brokerid=RIVAL_ID, kraftControllerEpoch=RIVAL_EPOCH)


async def _written_topic(migration: MigrationRun) -> str:
    """Return a `configured_topic`, which shows that the controller writes to ZooKeeper. Raises FailedError."""
    if migration.has_lost_claim:
        with setting_up("electing a controller"):
            await _fail_over(migration)
    return await configured_topic(migration)


async def _expect_no_write(migration: MigrationRun, name: str) -> None:
    """Try to change a config of a `configured_topic`. Raises FailedError if the change reaches ZooKeeper."""
    with suppress(FailedError):  # A controller that knows of its rival may reject the change.
        await migration.configure(name, "retention.ms", "2000")
    await migration.pause()
    found = (await migration.znodes.configs(paths.topic_config(name))).get("retention.ms")
    require(found == "1000", f"retention.ms in {paths.topic_config(name)}", "still 1000", found)


@step(
    "C-MIG-52", Level.MUST, "a newly elected controller claims ZooKeeper again and sends all metadata to the brokers",
    rule="After a quorum election, the new controller must write its epoch to /controller, increase /controller_epoch, "
    "and send all partitions to the ZooKeeper-mode brokers with that ControllerEpoch.",
    sends=f"CreateTopics, {ELECTION}", source="KRaftMigrationDriver.BecomeZkControllerEvent; KIP-866",
    deposes=True, mutant=defect("keeps_earlier_claim"),
)  # fmt: skip
async def claims_again(migration: MigrationRun) -> None:
    partition = await migration.partition()
    await expect_informed(migration, partition)
    await _fail_over(migration)
    quorum = migration.controller.quorum
    await migration.holds(paths.CONTROLLER, brokerid=quorum.leader_id, kraftControllerEpoch=quorum.leader_epoch)
    await expect_informed(migration, partition)


@step(
    "C-MIG-53", Level.MUST, "nothing is written after another controller has increased /controller_epoch",
    rule="Each write to ZooKeeper must be conditional on the version of /controller_epoch from the controller's own "
    "claim, so that it fails once another controller has taken over.",
    sends=CHANGE, source="KafkaZkClient.retryMigrationRequestsUntilConnected; KIP-866",
    deposes=True, mutant=defect("ignores_controller_epoch"),
)  # fmt: skip
async def fenced_by_epoch(migration: MigrationRun) -> None:
    name = await _written_topic(migration)
    async with _rival_claim(migration):
        await _expect_no_write(migration, name)


@step(
    "C-MIG-54", Level.MUST, "a newly elected controller writes what ZooKeeper lacks, and does not copy it again",
    rule="After a quorum election, the new controller must write to ZooKeeper the committed changes that its "
    "predecessor had not written, and must not copy the older values into the log.",
    sends=f"{CHANGE}, {ELECTION}", source="KRaftMigrationDriver.SyncKRaftMetadataEvent; KAFKA-15010", since="3.5",
    deposes=True, mutant=defect("does_not_reconcile"),
)  # fmt: skip
async def catches_up(migration: MigrationRun) -> None:
    name = await _written_topic(migration)
    async with _rival_claim(migration):
        await migration.configure(name, "retention.ms", "2000")
        await migration.pause()
    await _fail_over(migration)
    await migration.holds_config(paths.topic_config(name), "retention.ms", "2000")
    found = (await migration.controller.image()).topic_configs(name).get("retention.ms")
    require(found == "2000", "retention.ms in the log", "2000", found)


@step(
    "C-MIG-55", Level.MUST, "nothing is written after a later controller has written /migration",
    rule="Each write to ZooKeeper must be conditional on the version of /migration, so that it fails once a controller "
    "of a later epoch has written that znode.",
    sends=f"{CHANGE}, {ELECTION}", source="KafkaZkClient.retryMigrationRequestsUntilConnected; KIP-866",
    deposes=True, mutant=defect("ignores_migration_version"),
)  # fmt: skip
async def fenced_by_migration(migration: MigrationRun) -> None:
    name = await _written_topic(migration)
    async with _rival(migration, paths.MIGRATION, kraft_controller_id=RIVAL_ID, kraft_controller_epoch=RIVAL_EPOCH):
        await _expect_no_write(migration, name)


@step(
    "C-MIG-56", Level.MUST, "a controller does not take /controller from one of a later epoch",
    rule="A newly elected controller must not claim the znode /controller while that has a higher kraftControllerEpoch "
    "than its own.",
    sends=ELECTION, source="KafkaZkClient.tryRegisterKRaftControllerAsActiveController; KIP-866",
    deposes=True, mutant=defect("claims_from_anyone"),
)  # fmt: skip
async def yields(migration: MigrationRun) -> None:
    async with _rival_claim(migration):
        await _elect(migration)
        await migration.pause()
        found = await migration.znodes.field(paths.CONTROLLER, "kraftControllerEpoch")
        require(found == RIVAL_EPOCH, f"kraftControllerEpoch in {paths.CONTROLLER}", RIVAL_EPOCH, found)
