"""Connects to a test's ZooKeeper, in-memory or real, and compares it with the metadata log."""

from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager
from typing import Final

import trio

from pykraft.client import zk_connection
from pykraft.common.blocking import run_blocking
from pykraft.core.migration.operations import ZkOperation
from pykraft.core.migration.zk_contents import PlainPasswords
from pykraft.security.zookeeper import IN_PLAINTEXT, ZooKeeperSecurity
from pykraft.testing.controllers.controller_handle import Controller
from pykraft.testing.controllers.handle import copied_image_of
from pykraft.toolkit.migration.comparison.zk_comparison import Compare, missing_operations
from pykraft.zookeeper.dump import ZnodeDump, load_tree
from pykraft.zookeeper.fake.server import FakeZooKeeper
from pykraft.zookeeper.kazoo_port import ZooKeeperConfig, open_zookeeper
from pykraft.zookeeper.port import ZooKeeperPort

type ZooKeeper = FakeZooKeeper | str
"""An in-memory ZooKeeper, or the connect string of a real one."""
OWN: Final = "/zookeeper"
"""The path of ZooKeeper's internal znodes, which are not copied."""


@asynccontextmanager
async def connected(zookeeper: ZooKeeper) -> AsyncIterator[ZooKeeperPort]:
    """Open a session. Raises ZooKeeperError."""
    if isinstance(zookeeper, FakeZooKeeper):
        simulated = zookeeper.connect()
        try:
            yield simulated
        finally:
            simulated.close()
    else:
        async with zk_connection.zookeeper(zookeeper) as port:
            yield port


def copy_tree(
    simulated: FakeZooKeeper, connect: str, *, without: Collection[str] = (), security: ZooKeeperSecurity = IN_PLAINTEXT
) -> None:
    """Create the znodes of a simulated ZooKeeper in a real one, below its chroot. Raises ZooKeeperError."""
    nodes = {path: node for path, node in simulated.tree.nodes.items() if not path.startswith(OWN) and path != "/"}
    tree = {path: ZnodeDump(node.data, 0, ephemeral=False) for path, node in nodes.items() if path not in without}

    async def create() -> None:
        async with open_zookeeper(
            ZooKeeperConfig(connect=connect, security=security, set_acl=bool(security.sets_acl))
        ) as port:
            await load_tree(port, tree)

    run_blocking(create)


def differences(c: Controller, zookeeper: ZooKeeper, *, settle_s: float = 0.0) -> list[str]:
    """List the differences between ZooKeeper and the controller's metadata log, as `pykraft zk diff` names them.

    While they differ, they are compared again for up to `settle_s`: the controller may be writing.
    Raises ControllerError, ZooKeeperError.
    """

    async def read(compare: Compare) -> list[ZkOperation]:
        return await trio.to_thread.run_sync(lambda: compare(copied_image_of(c)))

    async def missing() -> list[ZkOperation]:
        async with connected(zookeeper) as port:
            return await missing_operations(port, read, PlainPasswords(), settle_s)

    return [f"{each.type.value} {each.subject}" for each in run_blocking(missing)]
