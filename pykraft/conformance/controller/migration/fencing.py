"""Checks that only the latest controller writes to ZooKeeper, and that a new controller continues the migration."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from itertools import cycle
from typing import Final

from pykraft.common.address import HostPort
from pykraft.conformance.case import (
    FailedError,
    Level,
    SkippedError,
    defect,
    expect_equal,
    if_possible,
    require,
    setting_up,
)
from pykraft.conformance.controller.configs import SCRAM_ITERATIONS, SCRAM_SHA_512, set_quotas
from pykraft.conformance.controller.migration.acl_requests import create_acls, delete_acls
from pykraft.conformance.controller.migration.dual_writes import (
    allocate_producer_ids,
    configured_topic,
    create_token,
    offset,
    set_credentials,
)
from pykraft.conformance.controller.migration.expectations import ROWS_MAX, expect_none
from pykraft.conformance.controller.migration.mirror import Mirror
from pykraft.conformance.controller.migration.run import MigrationRun
from pykraft.conformance.controller.migration.seeds import similar_acls
from pykraft.conformance.controller.migration.steps import again, step
from pykraft.conformance.controller.migration.takeover import names_epochs
from pykraft.conformance.controller.quorum_requests import describe
from pykraft.conformance.controller.target import assigned_topic
from pykraft.conformance.controller.timeouts import force_election
from pykraft.conformance.controller.topics import CONFIGS, config_entries, create
from pykraft.core.controller.authorizer import PatternType
from pykraft.core.image.model import Acl, ResourceType
from pykraft.toolkit.migration.comparison.znode_check.facts import (
    DUAL_WRITTEN,
    SENT_PARTITIONS,
    Aspect,
    differences,
    of_log,
)
from pykraft.toolkit.migration.comparison.znode_check.zookeeper_facts import of_zookeeper
from pykraft.zookeeper import paths

RIVAL_ID: Final = 999_999
RIVAL_EPOCH: Final = 1_000_000
"""The leader epoch of the newer KRaft controller, with node id RIVAL_ID, that the cases imitate in ZooKeeper."""
CHANGE: Final = "CreateTopics, IncrementalAlterConfigs"
ELECTION: Final = "DescribeQuorum, Vote"
type Changes = dict[str, Callable[[], Awaitable[object]]]
SHORT_PAUSE: Final = 0.2
ELECTIONS_MIN: Final = 2


async def _elect(migration: MigrationRun) -> None:
    """Force a quorum election, and point the brokers at its winner. Raises FailedError."""
    controller = migration.controller

    with setting_up("electing a controller"):
        await force_election(controller)
    for broker in migration.brokers:
        broker.controller = HostPort.parse(controller.address)


async def _fail_over(migration: MigrationRun) -> None:
    """Force an election, and wait until ZooKeeper and all brokers have the new controller epoch.

    Raises FailedError.
    """
    before = await migration.znodes.read(paths.CONTROLLER_EPOCH)
    await _elect(migration)

    async def epochs() -> object:
        sent = [max((each.controller_epoch for each in view.requests), default=-1) for view in migration.views.values()]
        return [await migration.znodes.read(paths.CONTROLLER_EPOCH), *sent]

    await migration.until(
        epochs,
        lambda found: all(each == found[0] for each in found) and found[0] > before,
        f"a higher {paths.CONTROLLER_EPOCH} after an election, and requests with it to every broker",
    )
    migration.has_lost_claim = False
    for view in migration.views.values():
        view.keep(lambda request: request.controller_epoch > before)


@asynccontextmanager
async def _rival(migration: MigrationRun, path: str, **fields: int) -> AsyncIterator[None]:
    """Imitate another controller by replacing fields of a znode during the block.

    A write of /controller also increments /controller_epoch, as a real takeover does.
    """
    znodes = migration.znodes
    original = await znodes.read(path)
    require(isinstance(original, dict), path, "a JSON object", original)
    values = {path: original | fields}
    if path == paths.CONTROLLER:
        values[paths.CONTROLLER_EPOCH] = await znodes.read(paths.CONTROLLER_EPOCH) + 1
    await znodes.write(values)
    migration.has_lost_claim = True
    try:
        yield
    finally:
        await znodes.write({path: original})


_rival_claim: Final = partial(_rival, path=paths.CONTROLLER, brokerid=RIVAL_ID, kraftControllerEpoch=RIVAL_EPOCH)


def _unrelated_acls(name: str, pattern: PatternType) -> list[Acl]:
    """Return ACLs for a topic name that the suite does not use, so that they cannot deny the suite's requests."""
    return similar_acls(f"beside-{name}", pattern)


async def _changes(migration: MigrationRun) -> Changes:
    """Wait until dual write works, and return labelled functions that each change one kind of metadata.

    Raises FailedError.
    """
    if migration.has_lost_claim:
        with setting_up("electing a controller"):
            await _fail_over(migration)
    controller, (a, b, *_) = migration.controller, await migration.replicas()
    partition, doomed = await migration.partition(a, b), await migration.topic()
    name = await configured_topic(migration)
    return {
        "a config": partial(migration.configure, name, "retention.ms", "2000"),
        "a new topic": partial(controller.topic, [a, b], [b, a]),
        "an ISR": partial(partition.alter, a),
        "a deleted topic": partial(migration.delete, doomed),
        "a quota": partial(set_quotas, controller, [{"user": name}, {"client-id": name}], {"producer_byte_rate": 1000}),
        "an ACL": partial(create_acls, migration, *_unrelated_acls(name, PatternType.LITERAL)),
        "producer ids": partial(allocate_producer_ids, migration, a),
    }


async def _contents(migration: MigrationRun) -> dict[str, object]:
    """Return the current contents of the znodes that dual writes change."""
    facts = await of_zookeeper(migration.znodes, DUAL_WRITTEN)
    others = await migration.znodes.read_all([paths.PRODUCER_ID_BLOCK, paths.MIGRATION, paths.CONTROLLER_EPOCH])
    if await migration.znodes.field(paths.CONTROLLER, "brokerid") == RIVAL_ID:
        # Kafka records its offset without a check of /controller_epoch (KafkaZkClient.updateMigrationState).
        others.pop(paths.MIGRATION, None)
    notifications = await migration.znodes.children(paths.CONFIG_CHANGES, paths.ACL_CHANGES_LITERAL)
    return (
        {f"{aspect} {subject}": value for (aspect, subject), value in facts.items()}
        | others
        | dict.fromkeys(notifications, "present")
    )


async def _expect_no_write(migration: MigrationRun, rival: Callable[[], AbstractAsyncContextManager[None]]) -> None:
    """Raise FailedError if a change reaches ZooKeeper while `rival` imitates a newer controller there.

    A controller may stop writing after its first failure, so each kind of change gets a new controller if possible.
    """
    can_elect = True
    for number, (kind, change) in enumerate((await _changes(migration)).items()):
        if migration.has_lost_claim and can_elect:
            can_elect = False
            with if_possible("a new controller for each kind of change"):
                await _fail_over(migration)
                await configured_topic(migration)
                can_elect = True
        async with rival():
            before = await _contents(migration)
            with suppress(FailedError, SkippedError):  # A controller that knows of its rival may reject the change.
                await change()
            await migration.pause(SHORT_PAUSE if number else 1)
            after = await _contents(migration)
            changed = [name for name in before | after if before.get(name) != after.get(name)][:ROWS_MAX]
            expect_equal(
                f"after a change of {kind}:",
                {name: before.get(name) for name in changed},
                {name: after.get(name) for name in changed},
            )


@step(
    "C-MIG-52",
    Level.MUST,
    "a newly elected controller claims ZooKeeper again and sends all metadata to the brokers",
    rule="After a quorum election, the new controller must write its epoch to /controller, increase /controller_epoch, "
    "and send all partitions and all unfenced brokers to the ZooKeeper-mode brokers with that ControllerEpoch. So must "
    "a controller that has been the active one before.",
    sends=f"CreateTopics, {ELECTION}",
    source="KRaftMigrationDriver.BecomeZkControllerEvent; KIP-866",
    deposes=True,
    mutant=defect("keeps_earlier_claim"),
)
async def claims_again(migration: MigrationRun) -> None:
    await migration.topic()
    in_kraft_mode = await migration.kraft_broker()  # The next controllers know of it only from the log.
    leaders = [migration.controller.quorum.leader_id]
    # Go on until a voter claims for the second time, when it may still remember its first claim.
    while len(leaders) <= ELECTIONS_MIN or len(set(leaders)) == len(leaders):
        await _fail_over(migration)
        quorum = migration.controller.quorum
        leaders.append(quorum.leader_id)
        await migration.holds(paths.CONTROLLER, brokerid=quorum.leader_id, kraftControllerEpoch=quorum.leader_epoch)
        for broker in in_kraft_mode:
            with setting_up("keeping a KRaft broker unfenced"):
                await broker.unfence()
        await Mirror(migration, *SENT_PARTITIONS, Aspect.LIVE_BROKER).agrees()
    for broker in in_kraft_mode:
        await broker.heartbeat(want_fence=True)


again("C-MIG-49")(offset)  # A controller that has not made the copy must record its offset too.


@again("C-MIG-08")
async def names_new_epoch(migration: MigrationRun) -> None:
    """Make the newly elected controller send each kind of request to the brokers, and check the epochs in them."""
    with if_possible("a deleted topic"):
        await migration.delete(await migration.topic())
        await migration.topic()
    await names_epochs(migration)


@step(
    "C-MIG-53",
    Level.MUST,
    "nothing is written after another controller has increased /controller_epoch",
    rule="Each write of metadata to ZooKeeper must be conditional on the version of /controller_epoch from the "
    "controller's own claim, so that it fails once another controller has taken over.",
    sends=CHANGE,
    source="KafkaZkClient.retryMigrationRequestsUntilConnected; KIP-866",
    deposes=True,
    mutant=defect("ignores_controller_epoch"),
)
async def fenced_by_epoch(migration: MigrationRun) -> None:
    await _expect_no_write(migration, partial(_rival_claim, migration))


async def _further_changes(migration: MigrationRun) -> Changes:
    """Return labelled functions that each change metadata, for example by deleting a config or moving a leader.

    They cover the updates, removals and kinds of metadata that `_changes` leaves out.
    """
    controller, (a, b, c, *_) = migration.controller, await migration.replicas()
    name, elected, moved = (
        await configured_topic(migration),
        await migration.partition(),
        await migration.partition(a, b),
    )
    literal, prefixed = (_unrelated_acls(name, pattern) for pattern in (PatternType.LITERAL, PatternType.PREFIXED))
    entities = [{"user": name}, {"user": name, "client-id": name}]
    configured = assigned_topic(controller.topic_name(), [c, a])
    configured.configs = config_entries(CONFIGS)
    with if_possible("quotas and ACLs to remove"):
        await set_quotas(controller, entities, {"producer_byte_rate": 1, "consumer_byte_rate": 2})
        await create_acls(migration, *literal, *prefixed)
    return {
        "a deleted config": partial(migration.configure, name, "retention.ms", None),
        "a topic with configs": partial(create, controller, configured),
        "a leader": elected.move_leadership,
        "a reassignment": partial(moved.reassign, a, c),
        "a broker config": partial(migration.configure, str(a.id), "log.retention.bytes", "54", ResourceType.BROKER),
        "a default config": partial(migration.configure, "", "log.retention.bytes", "55", ResourceType.BROKER),
        "a removed quota": partial(
            set_quotas, controller, entities, {"producer_byte_rate": None, "consumer_byte_rate": 3}
        ),
        "a deleted ACL": partial(delete_acls, migration, *literal, prefixed[0]),
        "a credential": partial(set_credentials, migration, ["hal"], SCRAM_SHA_512, SCRAM_ITERATIONS),
        "a delegation token": partial(create_token, migration),
    }


@step(
    "C-MIG-54",
    Level.MUST,
    "a newly elected controller writes what ZooKeeper lacks, and does not copy it again",
    rule="After a quorum election, the new controller must write to ZooKeeper the committed changes that its "
    "predecessor had not written, and must not copy the older values into the log.",
    sends=f"{CHANGE}, {ELECTION}",
    source="KRaftMigrationDriver.SyncKRaftMetadataEvent; KAFKA-15010",
    since="3.5",
    deposes=True,
    mutant=defect("does_not_reconcile"),
)
async def catches_up(migration: MigrationRun) -> None:
    controller, changes = migration.controller, await _changes(migration)
    if controller.release.migrates_entity_names:
        changes |= await _further_changes(migration)
    await configured_topic(migration)  # All earlier changes are then written too.
    mirror = await Mirror.from_now(migration, *DUAL_WRITTEN)
    async with _rival_claim(migration):
        await changes.pop("a config")()
        for kind, change in *changes.items(), ("producer ids", changes["producer ids"]):
            with if_possible(kind):
                await change()
        await migration.pause(SHORT_PAUSE)
    image = await controller.image()
    committed, next_producer_id = of_log(image, DUAL_WRITTEN), image.producer_ids.next_producer_id
    await _fail_over(migration)
    excused = set(migration.reported)
    if controller.release <= (3, 8):
        # Kafka 3.7 and earlier must be restarted for an election, after which they can lose credentials
        # (`replayed-log`). Without --release, a controller of 3.7 looks like one of 3.8.
        excused.add(Aspect.CREDENTIAL)
    await mirror.agrees(unless=lambda key: key[0] in excused)
    if next_producer_id > 0:
        await migration.reaches(paths.PRODUCER_ID_BLOCK, "block_end", next_producer_id - 1)
    found = differences(committed, of_log(await controller.image(), DUAL_WRITTEN))
    expect_none({key: values for key, values in found.items() if key[0] is not Aspect.STATE}, "the log's")


@step(
    "C-MIG-55",
    Level.MUST,
    "nothing is written after a later controller has written /migration",
    rule="Each write to ZooKeeper must be conditional on the version of /migration, so that it fails once a controller "
    "of a later epoch has written that znode.",
    sends=f"{CHANGE}, {ELECTION}",
    source="KafkaZkClient.retryMigrationRequestsUntilConnected; KIP-866",
    deposes=True,
    mutant=defect("ignores_migration_version"),
)
async def fenced_by_migration(migration: MigrationRun) -> None:
    def rival() -> AbstractAsyncContextManager[None]:
        epoch = migration.controller.leader_epoch + 1
        node_id = next(node_ids) or migration.controller.quorum.leader_id
        return _rival(migration, paths.MIGRATION, kraft_controller_id=node_id, kraft_controller_epoch=epoch)

    node_ids = cycle((RIVAL_ID, None))  # The later controller can also be the same node.
    await _expect_no_write(migration, rival)


@step(
    "C-MIG-56",
    Level.MUST,
    "a controller does not take /controller from one of a later epoch",
    rule="A newly elected controller must not claim the znode /controller while that has a higher kraftControllerEpoch "
    "than its own.",
    sends=ELECTION,
    source="KafkaZkClient.tryRegisterKRaftControllerAsActiveController; KIP-866",
    deposes=True,
    mutant=defect("claims_from_anyone"),
)
async def yields(migration: MigrationRun) -> None:
    controller, znodes = migration.controller, migration.znodes
    async with _rival_claim(migration):
        claim, written = await znodes.read(paths.CONTROLLER), await znodes.read(paths.CONTROLLER_EPOCH)
        for is_same_node in False, True, False:
            earlier = controller.leader_epoch
            if is_same_node:
                claim["brokerid"] = controller.quorum.leader_id
            await znodes.write({paths.CONTROLLER: claim})
            await _elect(migration)
            await migration.pause(0.5)
            if claim["kraftControllerEpoch"] <= (await describe(controller)).leader_epoch:
                return  # The election has taken more epochs than the last one.
            expect_equal(paths.CONTROLLER, claim, await znodes.read(paths.CONTROLLER))
            expect_equal(paths.CONTROLLER_EPOCH, written, await znodes.read(paths.CONTROLLER_EPOCH))
            # The next rival is only one epoch ahead of the next leader.
            claim |= {"brokerid": RIVAL_ID, "kraftControllerEpoch": 2 * controller.leader_epoch - earlier + 1}
