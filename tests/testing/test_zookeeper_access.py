"""Tests the `connected` context manager, which opens a ZooKeeper session for a test or scenario."""

from pykraft.testing.controllers.zookeeper_access import connected
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.port import SessionState


async def test_leaving_the_context_manager_closes_the_zookeeper_session() -> None:
    async with connected(FakeZooKeeper()) as port:
        during = port.session.status.state
    assert (during, port.session.status.state) == (SessionState.CONNECTED, SessionState.CLOSED)
