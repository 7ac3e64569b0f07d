"""The faults of the fake ZooKeeper: each affects the intended request, with the documented outcome."""

from concurrent.futures import ThreadPoolExecutor

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from pykraft.common.java.znode_paths import is_znode_path
from pykraft.zookeeper.errors import ConnectionLossError, NotConnectedError, SessionExpiredError, ZkCode, ZooKeeperError
from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind, On
from pykraft.zookeeper.ops import get_data
from pykraft.zookeeper.port import (
    ANY_VERSION,
    Create,
    Delete,
    GetData,
    Op,
    ReadError,
    SessionState,
    SetData,
    ZooKeeperPort,
)


async def _version(port: ZooKeeperPort, path: str) -> int:
    found = await get_data(port, path)
    assert found is not None
    return found.stat.version


async def test_a_connection_can_be_lost_before_or_after_the_request_is_applied() -> None:
    server = FakeZooKeeper()
    port = server.connect()
    await port.multi([Create("/c")])
    server.inject(Fault(FaultKind.LOSE_BEFORE_APPLY, On.WRITE, "/c"))
    with pytest.raises(ConnectionLossError):
        await port.multi([SetData("/c", b"x", 0)])
    assert port.session.connected
    assert port.session.status.connections == 2
    assert await _version(port, "/c") == 0
    server.inject(Fault(FaultKind.LOSE_AFTER_APPLY, On.WRITE, "/c"))
    with pytest.raises(ConnectionLossError):
        await port.multi([SetData("/c", b"x", 0)])
    assert await _version(port, "/c") == 1
    assert server.unused_faults == []


@pytest.mark.parametrize(("kind", "applied"), [(FaultKind.LOSE_BEFORE_APPLY, 10), (FaultKind.LOSE_AFTER_APPLY, 14)])
async def test_a_lost_connection_fails_requests_in_flight_and_sends_no_later_ones(
    kind: FaultKind, applied: int
) -> None:
    server = FakeZooKeeper()
    port = server.connect(in_flight_max=4)
    await port.multi([Create("/c")])
    server.inject(Fault(kind, On.WRITE, "/c", skip=10))
    outcomes = await port.multi_pipelined([[SetData("/c", b"", version)] for version in range(20)])
    kinds = [type(outcome) for outcome in outcomes]
    assert kinds == [list] * 10 + [ConnectionLossError] * 4 + [NotConnectedError] * 6
    assert await _version(port, "/c") == applied


async def test_a_fault_fires_only_for_its_path_request_kind_and_count() -> None:
    server = FakeZooKeeper()
    port = server.connect()
    fault = server.inject(Fault(FaultKind.NO_AUTH, On.READ, "/a/secret", skip=1, times=2))
    await port.multi([Create("/a"), Create("/a/secret"), Create("/a/plain")])
    reads = [GetData("/a/plain"), GetData("/a/secret")]
    refused = [isinstance((await port.read_many(reads))[1], ReadError) for _ in range(4)]
    assert refused == [False, True, True, False]
    assert not fault.times
    server.inject(Fault(FaultKind.NO_AUTH, On.WRITE, "/a"))
    ops: list[Op] = [Create("/b"), SetData("/a/plain", b"", 0), Create("/c")]
    codes = [result.code for result in await port.multi(ops)]
    assert codes == [ZkCode.OK, ZkCode.NO_AUTH, ZkCode.RUNTIME_INCONSISTENCY]


async def test_an_expired_session_loses_the_request_and_its_ephemeral_znodes() -> None:
    server = FakeZooKeeper()
    port = server.connect()
    await port.multi([Create("/e", ephemeral=True), Create("/c")])
    server.inject(Fault(FaultKind.EXPIRE, path="/c"))
    with pytest.raises(SessionExpiredError):
        await port.multi([SetData("/c", b"", 0)])
    assert port.session.status.sessions == 2
    assert await get_data(port, "/e") is None
    assert await _version(port, "/c") == 0


async def test_a_delayed_request_fails_with_connection_loss_if_the_server_stops_meanwhile(
    autojump_clock: trio.testing.MockClock,
) -> None:
    server = FakeZooKeeper()
    port = server.connect()
    server.inject(Fault(FaultKind.SLOW, delay_s=5.0))
    begun = trio.current_time()
    await port.multi([Create("/c")])
    assert trio.current_time() - begun == pytest.approx(5.0)

    server.inject(Fault(FaultKind.SLOW, delay_s=5.0))

    async def outage() -> None:
        await trio.sleep(1)
        server.stop()
        assert port.session.status.state is SessionState.SUSPENDED
        await trio.sleep(30)
        server.start(expire_sessions=True)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(outage)
        with pytest.raises(ConnectionLossError):
            await port.multi([SetData("/c", b"", 0)])
        status = await port.session.wait_connected()
    assert (status.sessions, status.connections) == (2, 2)
    assert await _version(port, "/c") == 0


async def test_a_client_created_while_the_server_is_down_connects_once_it_starts() -> None:
    server = FakeZooKeeper()
    server.stop()
    port = server.connect()
    assert port.session.status.state is SessionState.CONNECTING
    with pytest.raises(NotConnectedError):
        await port.read_many([GetData("/")])
    server.start()
    await port.session.wait_connected()
    assert await get_data(port, "/") is not None


@pytest.mark.parametrize("path", ["/", "/a", "/a/b.c", "/kafka-acl/Group/*", "/a/...", "/a/ö"])
def test_valid_znode_paths_are_accepted(path: str) -> None:
    assert is_znode_path(path)


@pytest.mark.parametrize("path", ["", "a", "/a/", "//", "/a//b", "/.", "/a/../b", "/a\x00", "/a\x7f", "/\ue000"])
def test_invalid_znode_paths_are_rejected(path: str) -> None:
    assert not is_znode_path(path)


@pytest.mark.parametrize(
    ("edit", "error"),
    [
        (lambda server: server.set("/missing", "x"), KeyError),
        (lambda server: server.create("/a/b", "x"), ValueError),
        (lambda server: server.delete("/a"), ValueError),
        (lambda server: (server.kill(), server.set("/a/b", "x")), NotConnectedError),
    ],
)
def test_an_invalid_znode_edit_raises_and_leaves_the_tree_unchanged(edit, error) -> None:
    server = FakeZooKeeper(now_ms=lambda: 1)
    server.create("/a/b", "kept")
    with pytest.raises(error):
        edit(server)
    assert server.tree.nodes["/a/b"].data == b"kept"


@pytest.mark.parametrize(
    ("op", "code"),
    [
        (Create("relative/child"), ZkCode.BAD_ARGUMENTS),
        (Create("/missing/a\0"), ZkCode.BAD_ARGUMENTS),
        (Create("/a", acls=()), ZkCode.INVALID_ACL),
        (Delete("/zookeeper", ANY_VERSION), ZkCode.BAD_ARGUMENTS),
    ],
)
async def test_an_illegal_operation_is_refused_and_changes_nothing(op: Op, code: ZkCode) -> None:
    server = FakeZooKeeper()
    before = set(server.tree.nodes)
    (result,) = await server.connect().multi([op])
    assert (result.code, set(server.tree.nodes)) == (code, before)


async def test_a_refused_edit_names_the_path_and_zookeepers_code() -> None:
    server = FakeZooKeeper()
    await server.connect().multi([Create("/a", ephemeral=True)])
    with pytest.raises(ZooKeeperError, match=r"/a/b .*NO_CHILDREN_FOR_EPHEMERALS"):
        server.create("/a/b")


def test_closing_a_client_that_never_connected_deletes_no_znodes() -> None:
    server = FakeZooKeeper()
    server.create("/a", b"kept")
    server.stop()
    server.connect().close()
    assert server.get("/a") == b"kept"


async def test_a_session_that_expires_during_an_outage_is_replaced_at_the_restart() -> None:
    server = FakeZooKeeper()
    port = server.connect()
    expired_id = port.session_id
    await port.multi([Create("/a", ephemeral=True)])
    server.stop()
    server.expire(port)
    assert (server.is_running, port.session.status.state) == (False, SessionState.EXPIRED)
    server.start()
    assert (server.is_running, await get_data(port, "/a")) == (True, None)
    assert port.session_id not in (0, expired_id)


async def test_a_restart_from_another_thread_wakes_a_task_that_waits_for_the_connection() -> None:
    server = FakeZooKeeper()
    port = server.connect()
    server.stop()
    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(port.session.wait_connected)
            await wait_all_tasks_blocked()
            await trio.to_thread.run_sync(server.start)
    assert port.session.status == (SessionState.CONNECTED, 1, 2)


@pytest.mark.integration
def test_sessions_can_end_while_another_thread_creates_znodes() -> None:
    server = FakeZooKeeper()
    for number in range(5_000):
        server.create(f"/old/{number}")

    def create_znodes() -> None:
        for number in range(20_000):
            server.create(f"/new/{number}")

    with ThreadPoolExecutor(1) as other_thread:
        creation = other_thread.submit(create_znodes)
        while not creation.done():
            server.connect().close()
    creation.result()
    assert len(server.get_children("/new")) == 20_000


async def test_the_end_of_a_session_deletes_exactly_the_ephemeral_znodes_that_it_still_has() -> None:
    server = FakeZooKeeper()
    port, other = server.connect(), server.connect()
    await port.multi([Create("/kept", ephemeral=True), Create("/replaced", ephemeral=True)])
    await other.multi([Delete("/replaced", ANY_VERSION), Create("/replaced"), Create("/other", ephemeral=True)])
    await port.multi([Delete("/kept", ANY_VERSION), Create("/undone", ephemeral=True), Create("/no/parent")])
    port.close()
    assert server.get_children("/") == ["other", "replaced", "zookeeper"]
