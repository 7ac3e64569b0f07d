"""Tests how a KRaft controller claims the controller role in ZooKeeper, and how its later writes are fenced."""

import json
from collections.abc import Sequence
from contextlib import nullcontext

import pytest

from pykraft.core.migration.claim import AlreadyClaimed, ClaimAttempt, ClaimRefusal, claim_result, plan_claim
from pykraft.core.migration.operations import (
    Applied,
    LostClaim,
    MigrationChanged,
    Rejected,
    UnrepairableError,
    ZkOperation,
    ZkOperationType,
    delete_descendants,
    fenced,
    paths_to_check,
    repair,
    split,
    transaction_result,
)
from pykraft.core.migration.states import EMPTY, ZkMigrationLeadershipState
from pykraft.server.migration import fenced_writes
from pykraft.server.migration.fenced_writes import FencedError, MigrationChangedError, MigrationZooKeeper
from pykraft.server.migration.skipped_znodes import without_znodes
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import ConnectionLossError, RequestFailedError, RequestTooLargeError, ZkCode
from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind, On
from pykraft.zookeeper.port import (
    ANY_VERSION,
    Check,
    Create,
    DataResult,
    Delete,
    Op,
    OpResult,
    SetData,
    Stat,
    request_bytes,
)
from pykraft.zookeeper.znodes import ZnodeError

from .migrating_controller import make, text

KRAFT_ID, KRAFT_EPOCH = 3000, 42
LEADER = EMPTY.with_leader(KRAFT_ID, KRAFT_EPOCH).with_offset(100, KRAFT_EPOCH)


def controller(broker: int, kraft_epoch: int | None = -1) -> str:
    if kraft_epoch is None:
        return json.dumps({"version": 1, "brokerid": broker, "timestamp": "1"})
    return json.dumps({"version": 2, "brokerid": broker, "timestamp": "1", "kraftControllerEpoch": kraft_epoch})


@pytest.fixture
def server() -> FakeZooKeeper:
    made = FakeZooKeeper(now_ms=lambda: 1)
    make(made, {paths.CONTROLLER_EPOCH: "50"})
    return made


@pytest.fixture
def zookeeper(server: FakeZooKeeper) -> MigrationZooKeeper:
    return MigrationZooKeeper(server.connect(), lambda: 1_700_000_000_000)


async def claimed(
    zookeeper: MigrationZooKeeper, state: ZkMigrationLeadershipState = LEADER
) -> ZkMigrationLeadershipState:
    outcome = await zookeeper.claim(state)
    assert isinstance(outcome, ZkMigrationLeadershipState), outcome
    return outcome


def operation(*ops: Op) -> list[ZkOperation]:
    return [ZkOperation(ZkOperationType.UPDATE_CONFIG, "x", ops)]


# -- the state in /migration -------------------------------------------------------------------------------------


async def test_a_missing_migration_znode_is_created_with_minus_1_for_its_id_epochs_and_offset(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    first = await zookeeper.read_migration_state()
    assert (first.kraft_metadata_offset, first.migration_zk_version) == (-1, 0)
    assert json.loads(text(server, paths.MIGRATION)) == {
        "version": 0,
        "kraft_controller_id": -1,
        "kraft_controller_epoch": -1,
        "kraft_metadata_offset": -1,
        "kraft_metadata_epoch": -1,
    }
    assert set(paths.PERSISTENT_PATHS) <= server.tree.nodes.keys()
    state = await claimed(zookeeper)
    assert await zookeeper.read_migration_state() == ZkMigrationLeadershipState(
        kraft_controller_id=KRAFT_ID,
        kraft_controller_epoch=KRAFT_EPOCH,
        kraft_metadata_offset=100,
        kraft_metadata_epoch=KRAFT_EPOCH,
        last_updated_time_ms=1,
        migration_zk_version=state.migration_zk_version,
    )


@pytest.mark.parametrize("content", ["", "{", '{"version":1}', '{"version":0,"kraft_controller_id":1}'])
async def test_a_malformed_migration_znode_raises_an_error_with_its_path_and_advice(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper, content: str
) -> None:
    make(server, {paths.MIGRATION: content})
    with pytest.raises(ZnodeError, match=r"znode /migration .*delete it if no migration was under way"):
        await zookeeper.read_migration_state()


# -- the claim ---------------------------------------------------------------------------------------------------


async def test_c56_taking_over_zookeeper_writes_a_persistent_controller_znode_with_the_kraft_epoch(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    state = await claimed(zookeeper)
    assert (state.zk_controller_epoch, state.controller_epoch_zk_version) == (51, 1)
    assert text(server, paths.CONTROLLER_EPOCH) == "51"
    assert json.loads(text(server, paths.CONTROLLER)) == {
        "version": 2,
        "brokerid": KRAFT_ID,
        "timestamp": "1700000000000",
        "kraftControllerEpoch": KRAFT_EPOCH,
    }
    assert server.tree.nodes[paths.CONTROLLER].ephemeral_owner == 0


@pytest.mark.parametrize("kraft_epoch", [None, -1, KRAFT_EPOCH - 1])
async def test_the_kraft_leader_takes_over_from_a_zookeeper_controller_or_an_older_kraft_controller(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper, kraft_epoch: int | None
) -> None:
    make(server, {paths.CONTROLLER: controller(1, kraft_epoch)})
    assert (await claimed(zookeeper)).zk_controller_epoch == 51
    assert json.loads(text(server, paths.CONTROLLER))["brokerid"] == KRAFT_ID


@pytest.mark.parametrize("kraft_epoch", [KRAFT_EPOCH, KRAFT_EPOCH + 1])
async def test_taking_over_zookeeper_is_refused_if_another_kraft_controller_has_an_equal_or_later_epoch(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper, kraft_epoch: int
) -> None:
    make(server, {paths.CONTROLLER: controller(3001, kraft_epoch)})
    outcome = await zookeeper.claim(LEADER)
    assert isinstance(outcome, ClaimRefusal)
    assert f"held by KRaft controller 3001 of epoch {kraft_epoch}" in outcome.reason
    assert text(server, paths.CONTROLLER_EPOCH) == "50"


async def test_taking_over_zookeeper_is_refused_if_the_controller_epoch_znode_is_missing(
    zookeeper: MigrationZooKeeper, server: FakeZooKeeper
) -> None:
    server.tree.multi([Delete(paths.CONTROLLER_EPOCH, ANY_VERSION)], 0, ())
    outcome = await zookeeper.claim(LEADER)
    assert isinstance(outcome, ClaimRefusal)
    assert "ZooKeeper has no /controller_epoch" in outcome.reason
    assert "start the ZooKeeper-mode brokers first" in outcome.reason


@pytest.mark.parametrize(("path", "content"), [(paths.CONTROLLER_EPOCH, "four"), (paths.CONTROLLER, "{")])
async def test_taking_over_zookeeper_fails_with_the_znode_path_if_a_controller_znode_is_malformed(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper, path: str, content: str
) -> None:
    if path not in server.tree.nodes:
        make(server, {path: ""})
    server.tree.multi([SetData(path, content.encode(), ANY_VERSION)], 0, ())
    with pytest.raises(ZnodeError, match=f"znode {path} "):
        await zookeeper.claim(LEADER)


async def test_l21_a_controller_can_take_over_zookeeper_twice_in_one_quorum_epoch(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    first = await claimed(zookeeper)
    again = await claimed(zookeeper)
    assert (again.zk_controller_epoch, again.controller_epoch_zk_version) == (51, 1)
    assert again.migration_zk_version == first.migration_zk_version + 1
    assert text(server, paths.CONTROLLER_EPOCH) == "51"


async def test_l21_the_epoch_is_bumped_once_if_taking_over_zookeeper_is_retried_after_a_lost_response(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    server.inject(Fault(FaultKind.LOSE_AFTER_APPLY, On.WRITE, paths.CONTROLLER_EPOCH))
    with pytest.raises(ConnectionLossError):
        await zookeeper.claim(LEADER)
    assert (await claimed(zookeeper)).zk_controller_epoch == 51
    assert text(server, paths.CONTROLLER_EPOCH) == "51"


def found(data: str, version: int) -> DataResult:
    return DataResult(data.encode(), Stat(1, 1, 1, version, 0, 0))


def test_taking_over_zookeeper_again_is_refused_if_the_controller_epoch_changes_between_reads() -> None:
    plan = plan_claim(found("4", 4), found(controller(KRAFT_ID, KRAFT_EPOCH), 0), found("5", 5), LEADER, 1)
    assert isinstance(plan, ClaimRefusal)
    plan = plan_claim(found("5", 5), found(controller(KRAFT_ID, KRAFT_EPOCH), 0), found("5", 5), LEADER, 1)
    assert plan == AlreadyClaimed(LEADER.with_zk_controller(5, 5))


def test_taking_over_zookeeper_bumps_the_epoch_and_then_recreates_the_controller_znode() -> None:
    plan = plan_claim(found("54", 9), found(controller(1), 3), found("54", 9), LEADER, 1)
    assert isinstance(plan, ClaimAttempt)
    assert [(type(op), op.path) for op in plan.ops] == [
        (SetData, paths.CONTROLLER_EPOCH),
        (Delete, paths.CONTROLLER),
        (Create, paths.CONTROLLER),
    ]
    assert isinstance(plan.ops[0], SetData)
    assert isinstance(plan.ops[1], Delete)
    assert (plan.ops[0].version, plan.ops[0].data, plan.ops[1].version) == (9, b"55", 3)


def test_taking_over_zookeeper_sets_the_controller_epoch_znode_above_the_kraft_epoch() -> None:
    """The claim must set /controller_epoch above the KRaft epoch, which dual write puts into partition states.

    After a rollback, a ZooKeeper-mode controller elects no leader for a partition with a higher epoch than its own.
    """
    plan = plan_claim(found("4", 9), None, found("4", 9), LEADER, 1)
    assert isinstance(plan, ClaimAttempt)
    assert plan.zk_controller_epoch == KRAFT_EPOCH + 1


async def elect_in_zookeeper(server: FakeZooKeeper, broker: int, epoch: str) -> None:
    """Simulate the election of a broker as controller after an operator has deleted /controller."""
    server.tree.multi(
        [
            Delete(paths.CONTROLLER, ANY_VERSION),
            SetData(paths.CONTROLLER_EPOCH, epoch.encode(), ANY_VERSION),
            Create(paths.CONTROLLER, controller(broker).encode()),
        ],
        0,
        (),
    )


@pytest.mark.parametrize("still_there", [True, False])
async def test_c67_taking_over_zookeeper_is_refused_if_the_migration_was_rolled_back(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper, still_there: bool
) -> None:
    """The reverse of KAFKA-17146: the log has migrated metadata, but a ZooKeeper controller has taken over since."""
    await claimed(zookeeper)
    next_term = LEADER.with_leader(KRAFT_ID, KRAFT_EPOCH + 1)
    next_term = await claimed(zookeeper, next_term)
    await elect_in_zookeeper(server, 1, "60")
    if not still_there:
        server.tree.multi([Delete(paths.CONTROLLER, ANY_VERSION)], 0, ())
    outcome = await zookeeper.claim(LEADER.with_leader(KRAFT_ID, KRAFT_EPOCH + 2))
    assert isinstance(outcome, ClaimRefusal)
    assert "the migration was rolled back" in outcome.reason
    assert "delete /migration and start with an empty data directory" in outcome.reason
    assert text(server, paths.CONTROLLER_EPOCH) == "60"
    server.tree.multi([SetData(paths.MIGRATION, next_term.encode(), ANY_VERSION)], 0, ())
    await claimed(zookeeper, LEADER.with_leader(KRAFT_ID, KRAFT_EPOCH + 2))


async def test_a_deleted_controller_znode_is_not_mistaken_for_a_rollback(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    await claimed(zookeeper)
    server.tree.multi([Delete(paths.CONTROLLER, ANY_VERSION)], 0, ())
    await claimed(zookeeper, LEADER.with_leader(KRAFT_ID, KRAFT_EPOCH + 1))


async def test_a_first_migration_takes_over_from_any_zookeeper_controller(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    await zookeeper.read_migration_state()
    make(server, {paths.CONTROLLER: controller(0)})
    await elect_in_zookeeper(server, 1, "60")
    await claimed(zookeeper, EMPTY.with_leader(KRAFT_ID, KRAFT_EPOCH))


@pytest.mark.parametrize(
    ("codes", "expected"),
    [
        ([ZkCode.BAD_VERSION], "another controller was elected"),
        ([ZkCode.OK, ZkCode.NO_NODE], "/controller was deleted"),
        ([ZkCode.OK, ZkCode.OK, ZkCode.NODE_EXISTS], "another controller created /controller"),
    ],
)
def test_taking_over_zookeeper_is_refused_if_the_controller_znodes_change_concurrently(
    codes: Sequence[ZkCode], expected: str
) -> None:
    plan = plan_claim(found("4", 9), found(controller(1), 3), found("4", 9), LEADER, 1)
    assert isinstance(plan, ClaimAttempt)
    outcome = claim_result(plan, [OpResult(code) for code in codes], LEADER)
    assert isinstance(outcome, ClaimRefusal)
    assert expected in outcome.reason
    with pytest.raises(RequestFailedError, match="claiming /controller"):
        claim_result(plan, [OpResult(ZkCode.OK), OpResult(ZkCode.NO_AUTH)], LEADER)


# -- the fence ---------------------------------------------------------------------------------------------------


async def test_c3_only_the_last_transaction_of_a_write_updates_the_migration_znode(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    state = await claimed(zookeeper)
    make(server, {"/a": None})
    many = operation(*(Create(f"/a/{n}") for n in range(1_200)))
    before = server.tree.zxid
    after = await zookeeper.write(many, state.with_offset(555, 7), store=True)
    assert server.tree.zxid - before == 3
    assert after.migration_zk_version == state.migration_zk_version + 1
    assert json.loads(text(server, paths.MIGRATION))["kraft_metadata_offset"] == 555
    same = await zookeeper.write(operation(SetData("/a", b"x", ANY_VERSION)), after, store=False)
    assert same.migration_zk_version == after.migration_zk_version
    assert await zookeeper.write([], same, store=False) == same


def test_c3_a_transaction_first_checks_the_versions_of_the_controller_epoch_and_migration_znodes() -> None:
    state = LEADER.with_zk_controller(2, 5).with_migration_version(8)
    op = Create("/x")
    assert fenced([op], state, store=False) == [Check(paths.CONTROLLER_EPOCH, 5), Check(paths.MIGRATION, 8), op]
    assert fenced([op], state, store=True) == [
        Check(paths.CONTROLLER_EPOCH, 5),
        SetData(paths.MIGRATION, state.encode(), 8),
        op,
    ]


@pytest.mark.parametrize(
    ("codes", "expected"),
    [
        ([ZkCode.OK, ZkCode.OK, ZkCode.OK], Applied(None)),
        ([ZkCode.BAD_VERSION], LostClaim()),
        ([ZkCode.NO_NODE], LostClaim()),
        ([ZkCode.OK, ZkCode.BAD_VERSION], MigrationChanged()),
        ([ZkCode.OK, ZkCode.NO_NODE], MigrationChanged()),
        ([ZkCode.OK, ZkCode.OK, ZkCode.OK, ZkCode.NO_NODE], Rejected(1, ZkCode.NO_NODE)),
        ([ZkCode.NO_AUTH], Rejected(-2, ZkCode.NO_AUTH)),
        ([ZkCode.OK, ZkCode.NO_AUTH], Rejected(-1, ZkCode.NO_AUTH)),
    ],
)
def test_zookeeper_result_codes_map_to_the_expected_transaction_outcome(
    codes: Sequence[ZkCode], expected: object
) -> None:
    assert transaction_result([OpResult(code) for code in codes]) == expected


async def test_writing_to_zookeeper_before_claiming_the_controller_role_raises_fenced_error(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    await zookeeper.read_migration_state()
    with pytest.raises(FencedError):
        await zookeeper.write(operation(Create("/x")), LEADER, store=True)
    assert "/x" not in server.tree.nodes


async def test_a_write_raises_fenced_error_if_another_controller_has_taken_over_zookeeper(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    state = await claimed(zookeeper)
    successor = MigrationZooKeeper(server.connect(), lambda: 1)
    await claimed(successor, EMPTY.with_leader(3001, KRAFT_EPOCH + 1))
    with pytest.raises(FencedError, match="KRaft controller 3001 is in /controller now"):
        await zookeeper.write(operation(Create("/x")), state, store=True)
    with pytest.raises(FencedError, match="3001 of the later epoch 43"):
        await zookeeper.learn_version(state)
    assert "/x" not in server.tree.nodes


async def test_c49_a_late_write_of_the_previous_leader_to_the_migration_znode_is_overwritten(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    state = await claimed(zookeeper)
    stale = EMPTY.with_leader(2999, KRAFT_EPOCH - 1).with_offset(3, 1)
    server.tree.multi([SetData(paths.MIGRATION, stale.encode(), ANY_VERSION)], 0, ())
    with pytest.raises(MigrationChangedError):
        await zookeeper.write(operation(Create("/x")), state, store=True)
    assert "/x" not in server.tree.nodes
    learnt = await zookeeper.learn_version(state)
    await zookeeper.write(operation(Create("/x")), learnt, store=True)
    assert json.loads(text(server, paths.MIGRATION))["kraft_controller_id"] == KRAFT_ID


async def test_l14_a_write_can_be_retried_after_a_lost_response(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    state = await claimed(zookeeper)
    server.inject(Fault(FaultKind.LOSE_AFTER_APPLY, On.WRITE, "/x"))
    with pytest.raises(ConnectionLossError):
        await zookeeper.write(operation(Create("/x", b"1")), state, store=True)
    again = await zookeeper.write(operation(Create("/x", b"2")), state.with_migration_version(-2), store=True)
    assert text(server, "/x") == "2"
    assert again.migration_zk_version == server.tree.nodes[paths.MIGRATION].version


async def test_a_manually_deleted_migration_znode_is_recreated(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    state = await claimed(zookeeper)
    server.tree.multi([Delete(paths.MIGRATION, ANY_VERSION)], 0, ())
    with pytest.raises(MigrationChangedError):
        await zookeeper.write([], state, store=True)
    assert (await zookeeper.learn_version(state)).migration_zk_version == 0


# -- operations that do not fit ----------------------------------------------------------------------------------


async def test_a_write_succeeds_even_if_znodes_unexpectedly_exist_or_are_missing(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    state = await claimed(zookeeper)
    make(server, {"/there": "old", "/box": None, "/full/a/b": None, "/full/c": None})
    await zookeeper.write(
        operation(
            Create("/there", b"new"),
            Create("/box"),
            SetData("/far/away", b"made", ANY_VERSION),
            Create("/deep/er/still", b"made"),
            Delete("/gone", ANY_VERSION),
            Delete("/full", ANY_VERSION),
            Create("/changes/change_", b"n", sequential=True),
            SetData("/there", b"newer", ANY_VERSION),
        ),
        state,
        store=True,
    )
    nodes = server.tree.nodes
    assert (nodes["/there"].data, nodes["/there"].version) == (b"newer", 2)
    assert (nodes["/far/away"].data, nodes["/deep/er/still"].data) == (b"made", b"made")
    assert nodes["/changes/change_0000000000"].data == b"n"
    assert "/full" not in nodes
    assert nodes["/box"].version == 0


async def test_l3_the_migration_znode_version_is_tracked_after_node_exists_errors(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    """Kafka keeps a stale /migration version after NODEEXISTS, even if the topic's last transaction was applied."""
    state = await claimed(zookeeper)
    make(server, {paths.topic("t"): "{}", paths.topic_partition_state("t", 0): "old"})
    create = operation(
        Create(paths.topic("t"), b"{}"),
        Create(paths.topic_partitions("t")),
        *(Create(f"{paths.topic_partitions('t')}/{n}{rest}", b"new") for n in range(400) for rest in ("", "/state")),
    )
    for _ in range(3):
        state = await zookeeper.write(create, state, store=True)
        assert state.migration_zk_version == server.tree.nodes[paths.MIGRATION].version
    assert text(server, paths.topic_partition_state("t", 0)) == "new"


async def test_repeated_deletes_and_creates_that_span_several_transactions_are_applied_in_order(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    state = await claimed(zookeeper)
    make(server, {"/t": None, **{f"/t/{n}": "old" for n in range(700)}})
    ops: list[Op] = [Delete(f"/t/{n}", ANY_VERSION) for n in range(700)]
    ops += [Create(f"/t/{n}", b"new") for n in range(600)]
    await zookeeper.write(operation(*ops, *ops), state, store=True)
    assert len(server.tree.nodes["/t"].children) == 600
    assert text(server, "/t/599") == "new"


async def test_a_partition_write_fails_instead_of_creating_a_missing_topic_znode(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    state = await claimed(zookeeper)
    make(server, {paths.BROKER_TOPICS: None})
    with pytest.raises(UnrepairableError, match="/brokers/topics/t is gone"):
        await zookeeper.write(operation(SetData(paths.topic_partition_state("t", 0), b"{}", -1)), state, store=True)
    assert paths.topic("t") not in server.tree.nodes


async def test_l5_a_no_auth_error_is_raised_instead_of_retried(
    server: FakeZooKeeper, zookeeper: MigrationZooKeeper
) -> None:
    state = await claimed(zookeeper)
    server.inject(Fault(FaultKind.NO_AUTH, On.WRITE, "/x"))
    with pytest.raises(RequestFailedError, match=r"writing /x: ZooKeeper returned NO_AUTH"):
        await zookeeper.write(operation(Create("/x")), state, store=True)


async def test_an_oversized_znode_raises_request_too_large_with_its_path_and_the_limit(server: FakeZooKeeper) -> None:
    zookeeper = MigrationZooKeeper(server.connect(request_bytes_max=4_000), lambda: 1)
    state = await claimed(zookeeper)
    with pytest.raises(
        RequestTooLargeError, match=r"largest part is /(?!controller_epoch)\S+, exceeds the limit of 4000 bytes"
    ):
        await zookeeper.write(operation(Create("/x", bytes(5_000))), state, store=True)


def test_operations_are_split_into_transactions_within_the_count_and_size_limits() -> None:
    ops: list[Op] = [Create(f"/{n}", bytes(100)) for n in range(1_001)]
    parts = list(split(ops, 1_000_000))
    assert [len(part) for part in parts] == [500, 500, 1]
    assert [op for part in parts for op in part] == ops
    assert max(len(part) for part in split(ops, 10_000)) < 60


def test_repairing_a_zookeeper_transaction_creates_the_missing_parent_znodes() -> None:
    ops: list[Op] = [
        Delete("/a/b", -1),
        Create("/a/b", b"1"),
        SetData("/c/d", b"2", -1),
        Create("/e/n_", b"", sequential=True),
    ]
    assert paths_to_check(ops) == ["/a", "/a/b", "/c", "/c/d", "/e"]
    assert repair(ops, {"/a", "/a/b"}) == [
        Delete("/a/b", -1),
        Create("/a/b", b"1"),
        Create("/c"),
        Create("/c/d", b"2"),
        Create("/e"),
        Create("/e/n_", b"", sequential=True),
    ]


def test_descendants_are_deleted_once_and_before_their_parents() -> None:
    ops: list[Op] = [Delete("/t/p/0/state", -1), Delete("/t", -1)]
    repaired = delete_descendants(ops, 1, ["/t/p", "/t/p/0", "/t/p/0/state", "/t/p/1"])
    assert [op.path for op in repaired] == ["/t/p/0/state", "/t/p/0", "/t/p/1", "/t/p", "/t"]


def test_splitting_a_zookeeper_write_leaves_1024_bytes_per_transaction_for_the_version_checks():
    ops = [Create("/a", bytes(100))] * 7
    limit = 1024 + 3 * request_bytes(ops[:1])
    assert [[len(part) for part in split(ops, each)] for each in (limit, limit - 1, 0)] == [
        [3, 3, 1],
        [2, 2, 2, 1],
        [1] * 7,
    ]


@pytest.mark.parametrize("broker", [KRAFT_ID - 1, KRAFT_ID, KRAFT_ID + 1])
@pytest.mark.parametrize("epoch", [KRAFT_EPOCH - 1, KRAFT_EPOCH, KRAFT_EPOCH + 1])
def test_taking_over_zookeeper_is_skipped_if_the_controller_znode_has_the_leaders_id_and_epoch(broker, epoch):
    plan = plan_claim(found("5", 900), found(controller(broker, epoch), 0), found("5", int("900")), LEADER, 1)
    is_own = (broker, epoch) == (KRAFT_ID, KRAFT_EPOCH)
    assert isinstance(plan, AlreadyClaimed if is_own else ClaimAttempt if epoch < KRAFT_EPOCH else ClaimRefusal)


class Refusing:
    """A ZooKeeper client wrapper that returns `codes` for every multi request, and counts these requests."""

    def __init__(self, port, codes):
        self._port, self._results, self.count = port, [OpResult(each) for each in codes], 0

    def __getattr__(self, name):
        return getattr(self._port, name)

    async def multi(self, ops):
        self.count += 1
        return self._results


@pytest.mark.parametrize(
    ("codes", "knows_version", "count", "path"),
    [
        ([ZkCode.OK, ZkCode.OK, ZkCode.NODE_EXISTS], True, 11, "/x"),
        ([ZkCode.OK, ZkCode.OK, ZkCode.BAD_VERSION], True, 1, "/x"),
        ([ZkCode.OK, ZkCode.NO_AUTH], True, 1, paths.CONTROLLER_EPOCH),
        ([ZkCode.NO_AUTH], True, 1, paths.CONTROLLER_EPOCH),
        ([ZkCode.OK, ZkCode.NO_AUTH], False, 1, paths.MIGRATION),
        ([ZkCode.OK, ZkCode.BAD_VERSION], False, 10, None),
    ],
)
async def test_a_zookeeper_write_is_retried_up_to_ten_times_if_the_error_is_recoverable(
    server, codes, knows_version, count, path
):
    port, state = Refusing(server.connect(), codes), LEADER.with_migration_version(0) if knows_version else LEADER
    with pytest.raises(RequestFailedError if path else MigrationChangedError) as raised:
        await MigrationZooKeeper(port, lambda: 1).write(operation(Create("/x")), state, store=True)
    assert (port.count, getattr(raised.value, "path", None)) == (count, path)


@pytest.mark.parametrize(
    ("holder", "named"),
    [
        (controller(1), "ZooKeeper broker 1"),
        (controller(1, None), "ZooKeeper broker 1"),
        (controller(1, 1), "KRaft controller 1"),
        ("{", "cannot be read"),
    ],
)
async def test_the_fenced_error_says_whether_a_zookeeper_broker_or_a_kraft_controller_took_over(
    server, zookeeper, holder, named
):
    state = await claimed(zookeeper)
    server.tree.multi(
        [SetData(paths.CONTROLLER_EPOCH, b"60", -1), SetData(paths.CONTROLLER, holder.encode(), -1)], 0, ()
    )
    with pytest.raises(FencedError, match=named):
        await zookeeper.write([], state, store=True)


@pytest.mark.parametrize("code", [ZkCode.NODE_EXISTS, ZkCode.NO_AUTH, ZkCode.INVALID_ACL])
async def test_creating_the_migration_znode_is_retried_only_after_node_exists(server, zookeeper, monkeypatch, code):
    async def lose_race(port, path, data):
        make(server, {path: LEADER.encode()})
        raise RequestFailedError(code, "creating", path)

    monkeypatch.setattr(fenced_writes, "make_path", lose_race)
    with nullcontext() if code is ZkCode.NODE_EXISTS else pytest.raises(RequestFailedError):
        assert (await zookeeper.read_migration_state()).kraft_controller_id == KRAFT_ID


@pytest.mark.parametrize(("held", "claimed_epoch"), [(41, 43), (42, 43), (43, 44), (1001, 1002)])
def test_the_new_controller_epoch_is_the_maximum_of_the_zookeeper_and_kraft_epochs_plus_one(held, claimed_epoch):
    assert plan_claim(found(str(held), 9), None, found(str(held), 9), LEADER, 1).zk_controller_epoch == claimed_epoch


def test_taking_over_zookeeper_is_refused_if_the_epoch_znode_is_missing_in_either_of_two_reads():
    for before, after in (None, found("4", 9)), (found("4", 9), None):
        assert isinstance(plan_claim(before, None, after, LEADER, 1), ClaimRefusal)


@pytest.mark.parametrize("kraft_epoch", [None, -1])
def test_a_kraft_controller_with_epoch_0_can_replace_a_zookeeper_controller(kraft_epoch):
    holder, first = found(controller(1, kraft_epoch), 0), EMPTY.with_leader(KRAFT_ID, 0)
    assert isinstance(plan_claim(found("4", 9), holder, found("4", 9), first, 1), ClaimAttempt)


@pytest.mark.parametrize("kraft_epoch", [None, -1, 1])
async def test_a_rollback_is_detected_only_if_the_controller_znode_names_a_zookeeper_controller(
    server, zookeeper, kraft_epoch
):
    await claimed(zookeeper)
    await elect_in_zookeeper(server, 1, "60")
    server.tree.multi([SetData(paths.CONTROLLER, controller(1, kraft_epoch).encode(), ANY_VERSION)], 0, ())
    outcome = await zookeeper.claim(LEADER.with_leader(KRAFT_ID, KRAFT_EPOCH + 1))
    assert isinstance(outcome, ClaimRefusal) is (kraft_epoch != 1)


def test_a_controller_recognizes_its_own_controller_znode_even_if_the_epoch_is_large():
    state, (before, after) = LEADER.with_leader(KRAFT_ID, 500), (found("501", int("300")) for _ in range(2))
    assert isinstance(plan_claim(before, found(controller(KRAFT_ID, 500), 0), after, state, 1), AlreadyClaimed)


async def test_taking_over_zookeeper_writes_nothing_if_another_controller_is_elected_first(
    server: FakeZooKeeper,
) -> None:
    port = server.connect()
    multi = port.multi

    async def elect_first(ops):
        server.set(paths.CONTROLLER_EPOCH, "51")
        return await multi(ops)

    port.multi = elect_first
    refusal = await MigrationZooKeeper(port, lambda: 1).claim(LEADER)
    assert "lost a race" in refusal.reason
    assert server.tree.nodes.keys().isdisjoint([paths.CONTROLLER, paths.MIGRATION])


async def test_reading_the_migration_znode_gives_up_if_it_can_be_neither_found_nor_created(
    server: FakeZooKeeper,
) -> None:
    port = without_znodes(server.connect(), lambda path, _data: path == paths.MIGRATION)
    with pytest.raises(RequestFailedError, match=paths.MIGRATION) as failed:
        await MigrationZooKeeper(port, lambda: 1).read_migration_state()
    assert failed.value.code is ZkCode.NODE_EXISTS
    assert server.get(paths.MIGRATION) == EMPTY.encode()
