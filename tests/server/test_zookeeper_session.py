"""Tests how a migrating node connects to ZooKeeper and gets its cluster id, with a fake ZooKeeper and virtual clock."""

import pytest
import trio

from pykraft.core.controller.configs.controller_config import ControllerConfig
from pykraft.core.controller.migration_differences import OWN_WAY
from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.server.migration.session import ZooKeeperSession, open_session
from pykraft.server.storage import StorageError
from pykraft.zookeeper import paths
from pykraft.zookeeper.errors import ConnectTimeoutError
from pykraft.zookeeper.fake.server import FakeZooKeeper, Fault, FaultKind
from pykraft.zookeeper.port import SessionState
from tests.core.migration.migrating_controller import make

CLUSTER = {paths.CLUSTER_ID: '{"version":"1","id":"middle"}'}


def session_of(server, failed_connects=0):
    async def first_connect():
        if next(attempts, None) is not None:
            raise ConnectTimeoutError

    port, attempts = server.connect(), iter(range(failed_connects))
    port.first_connect = first_connect
    return ZooKeeperSession(ControllerConfig(zookeeper_connect="zk:2181"), port)


@pytest.mark.parametrize(
    ("stored", "wanted", "nodes", "expected"),
    [
        ("stored", None, CLUSTER, "stored"),
        ("stored", "wanted", CLUSTER, "wanted"),
        (None, "wanted", {}, "wanted"),
        (None, "middle", CLUSTER, "middle"),
        (None, None, CLUSTER, "middle"),
    ],
)
async def test_zookeepers_cluster_id_is_used_only_for_a_new_directory(
    tmp_path, autojump_clock, stored, wanted, nodes, expected
):
    make(server := FakeZooKeeper(now_ms=lambda: 1), nodes)
    write_meta_properties(tmp_path, MetaProperties(stored, 1))
    with trio.fail_after(0.5):
        assert await session_of(server).cluster_id(tmp_path, wanted) == expected


@pytest.mark.parametrize("wanted", ["before", "past"])
async def test_the_zookeeper_of_another_cluster_is_refused(tmp_path, wanted):
    make(server := FakeZooKeeper(now_ms=lambda: 1), CLUSTER)
    with pytest.raises(StorageError):
        await session_of(server).cluster_id(tmp_path, wanted)


async def test_connect_retries_every_second_and_reports_each_reason_for_waiting_once(nursery, autojump_clock):
    async def start_broker():
        await trio.sleep(5.5)
        make(server, CLUSTER)

    server, reported_s = FakeZooKeeper(now_ms=lambda: 1), []
    session = session_of(server, failed_connects=2)
    session.on_wait = lambda awaited: reported_s.append(round(trio.current_time()))
    server.inject(Fault(FaultKind.NO_AUTH))
    nursery.start_soon(start_broker)
    assert (await session.connect(None), reported_s, round(trio.current_time())) == ("middle", [0, 3], 6)


async def test_leaving_the_context_manager_closes_the_session(autojump_clock):
    make(server := FakeZooKeeper(), CLUSTER)
    client = server.client()
    with trio.fail_after(1):
        async with open_session(ControllerConfig(zookeeper_connect="zk:2181"), lambda: client, OWN_WAY) as session:
            assert await session.connect(None) == "middle"
    assert client.session.status.state is SessionState.CLOSED
