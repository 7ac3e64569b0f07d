"""Who conducts a migration, and the change that is under way: in ZooKeeper, where every process sees it.

The znode of the process that conducts ends with its session. Whoever takes its place writes to ROOT first, so nothing
that the one before begins from then on is accepted: each change is written there, on condition of the version.
"""

from __future__ import annotations

import os
import secrets
import socket
import time
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Final

import msgspec
import trio

from pykraft.ops.orchestrator.node_properties import Mode
from pykraft.zookeeper.errors import RequestFailedError, ZkCode, ZooKeeperError
from pykraft.zookeeper.ops import ensure_paths, get_data, require_applied, set_data
from pykraft.zookeeper.port import (
    ANY_VERSION,
    UNKNOWN_VERSION,
    Check,
    Create,
    DataResult,
    Delete,
    Op,
    SetData,
    ZooKeeperPort,
    failed_index,
)

ROOT: Final = "/pykraft-migration"
CONDUCTOR: Final = f"{ROOT}/conductor"
NODES: Final = f"{ROOT}/nodes"
UPDATE_ATTEMPTS_MAX: Final = 10
ALONE_S_MAX: Final = 4.0
"""How long a change goes on without a connection. A third of the session is left when a silent one is noticed."""


class Shared(msgspec.Struct, frozen=True):
    """The content of ROOT. While a node is changed, `node_id` is its id, `mode` the one that it gets, `is_new` says
    that it is formatted first, and `controller` are settings of a controller that brokers need. `changed_s` is when the
    last change was begun or over, in s since 1970. `goal` is what agents work for, `reached` the last one that they
    have reached."""

    node_id: int | None = None
    mode: Mode = Mode.ZOOKEEPER
    is_new: bool = False
    controller: Mapping[str, str] = {}
    changed_s: float = 0.0
    goal: str = ""
    reached: str = ""


def _decode(root: DataResult | None) -> Shared:
    return Shared() if root is None or not root.data else msgspec.json.decode(root.data, type=Shared)


async def read_shared(port: ZooKeeperPort) -> Shared:
    """The content of ROOT. Raises ZooKeeperError."""
    return _decode(await get_data(port, ROOT))


async def update_shared(port: ZooKeeperPort, **changes: str) -> None:
    """Give the agents another `goal`, or say that it is `reached`. Raises ZooKeeperError."""
    await ensure_paths(port, [NODES])
    for _attempt in range(UPDATE_ATTEMPTS_MAX):
        root = await get_data(port, ROOT)
        content = msgspec.json.encode(msgspec.structs.replace(_decode(root), **changes))
        results = await port.multi([SetData(ROOT, content, UNKNOWN_VERSION if root is None else root.stat.version)])
        if failed_index(results) is None:
            return
    raise ZooKeeperError(f"{ROOT} changes all the time: try again")


class _Name(msgspec.Struct, frozen=True):
    who: str
    token: str


class Seat:
    """The place of the process that conducts. Methods raise ZooKeeperError."""

    def __init__(self) -> None:
        self.shared = Shared()
        self._version = UNKNOWN_VERSION
        self.token = secrets.token_hex(8)
        self._name = _Name(f"{socket.gethostname()}, process {os.getpid()}", self.token)

    async def read(self, port: ZooKeeperPort) -> None:
        """Read what is under way, and leave the place to others."""
        self.shared = await read_shared(port)

    async def take(self, port: ZooKeeperPort) -> str | None:
        """Be the one that conducts; otherwise who does."""
        root, held = await get_data(port, ROOT), await get_data(port, CONDUCTOR)
        self.shared = _decode(root)
        if held is not None:
            name = msgspec.json.decode(held.data or b"{}", type=_Name)
            if name != self._name:
                return name.who
            assert root is not None
            self._version = root.stat.version
            return None
        content = msgspec.json.encode(self.shared)
        ops: list[Op] = [
            Create(ROOT, content) if root is None else SetData(ROOT, content, root.stat.version),
            Create(CONDUCTOR, msgspec.json.encode(self._name), ephemeral=True),
        ]
        results = await port.multi(ops)
        if (failed := failed_index(results)) is not None:
            if results[failed].code in (ZkCode.NODE_EXISTS, ZkCode.BAD_VERSION, ZkCode.NO_NODE):
                return "another process, since this moment"
            require_applied("writing", ops, results)
        stat = results[0].stat
        self._version = 0 if stat is None else stat.version
        return None

    async def begin(
        self, port: ZooKeeperPort, node_id: int, mode: Mode, controller: Mapping[str, str], *, is_new: bool
    ) -> None:
        """Write which node is changed, and how. Fails when another process conducts now."""
        await self._write(port, Shared(node_id, mode, is_new, controller, time.time(), self.shared.goal))

    async def end(self, port: ZooKeeperPort) -> None:
        """Write that the change is over."""
        await self._write(port, Shared(changed_s=time.time(), goal=self.shared.goal))

    async def _write(self, port: ZooKeeperPort, shared: Shared) -> None:
        try:
            self._version = await set_data(port, ROOT, msgspec.json.encode(shared), self._version)
        except RequestFailedError as error:
            if error.code is ZkCode.BAD_VERSION:
                raise ZooKeeperError("another process has begun to conduct this migration") from error
            raise
        self.shared = shared

    async def clear(self, port: ZooKeeperPort) -> None:
        """Leave nothing behind: the migration was rolled back."""
        ops: list[Op] = [Check(ROOT, self._version), Delete(CONDUCTOR, ANY_VERSION), Delete(ROOT, ANY_VERSION)]
        require_applied("deleting", ops, await port.multi(ops))


@asynccontextmanager
async def while_connected(port: ZooKeeperPort) -> AsyncIterator[None]:
    """Ends the block with ZooKeeperError when there was no connection for ALONE_S_MAX."""
    failure: Exception | None = None
    async with trio.open_nursery() as nursery:
        scope = nursery.cancel_scope

        async def watch() -> None:
            nonlocal failure
            await _lost(port)
            failure = ZooKeeperError(
                "ZooKeeper cannot be reached, and another process may conduct: stopped in the middle"
            )
            scope.cancel()

        nursery.start_soon(watch)
        try:
            yield
        except Exception as error:
            failure = error  # raised outside of the nursery, which would wrap it in a group
        scope.cancel()
    if failure is not None:
        raise failure


async def _lost(port: ZooKeeperPort) -> None:
    while True:
        if port.session.connected:
            await port.session.wait_change(port.session.status)
            continue
        with trio.move_on_after(ALONE_S_MAX) as scope:
            await port.session.wait_connected()
        if scope.cancelled_caught:
            return
