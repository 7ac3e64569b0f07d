"""The ZooKeeper helper functions, when a request is denied or races with another client."""

import pytest

from pykraft.zookeeper.acls import ZkAcl
from pykraft.zookeeper.errors import RequestFailedError, ZkCode, ZooKeeperError
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.ops import MAKE_PATH_ATTEMPTS_MAX, ensure_paths, get_children
from pykraft.zookeeper.port import Create, OpResult, SessionState


@pytest.fixture
def port():
    return FakeZooKeeper(now_ms=lambda: 1).connect()


async def test_a_denied_znode_does_not_count_as_missing(port):
    await port.multi([Create("/private", acls=(ZkAcl("sasl", "kafka", 31),))])
    with pytest.raises(RequestFailedError, match="/private") as failed:
        await get_children(port, "/private")
    assert failed.value.code is ZkCode.NO_AUTH


@pytest.mark.parametrize(
    ("code", "attempts"),
    [(ZkCode.NODE_EXISTS, MAKE_PATH_ATTEMPTS_MAX), (ZkCode.NO_NODE, MAKE_PATH_ATTEMPTS_MAX), (ZkCode.NO_AUTH, 1)],
)
async def test_creating_paths_is_retried_only_after_a_race_and_not_for_ever(port, code, attempts):
    sent = []

    async def refuse(ops):
        sent.append(ops)
        return [OpResult(code)]

    port.multi = refuse
    with pytest.raises(RequestFailedError, match="/a") as failed:
        await ensure_paths(port, ["/a"])
    assert (failed.value.code, len(sent)) == (code, attempts)


async def test_waiting_for_a_connection_on_a_closed_session_raises(port):
    port.close()
    assert [status.state async for status in port.session.changes()] == [SessionState.CLOSED]
    with pytest.raises(ZooKeeperError, match="closed"):
        await port.session.wait_connected()


async def test_paths_are_created_despite_losing_a_race_for_each_one(port):
    wanted, multi = [f"/{n}" for n in range(2 * MAKE_PATH_ATTEMPTS_MAX)], port.multi

    async def after_another_client(ops):
        await multi(ops[:1])
        return await multi(ops)

    port.multi = after_another_client
    await ensure_paths(port, wanted)
    assert {f"/{name}" for name in await get_children(port, "/")} >= {*wanted}
