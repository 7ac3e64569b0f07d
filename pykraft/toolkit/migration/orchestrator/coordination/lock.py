"""The lock that admits one orchestrator at a time, and the shared state in which it records the change in progress.

The lock is an ephemeral znode. A process that acquires the lock also writes ROOT, which fences the previous owner:
every change is first recorded in ROOT, on condition of the znode version that the owner last saw.
"""

import os
import secrets
import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Final

import msgspec

from pykraft.common import real_time
from pykraft.errors import PykraftError
from pykraft.toolkit.migration.orchestrator.coordination.tightening import tighten
from pykraft.toolkit.migration.orchestrator.coordination.znodes import (
    LOCK,
    REPORTS,
    ROOT,
    LastChange,
    LockOwner,
    SharedState,
    decode,
    encode,
)
from pykraft.toolkit.migration.orchestrator.plans.node_properties import Mode
from pykraft.zookeeper.errors import RequestFailedError, ZkCode, ZooKeeperError
from pykraft.zookeeper.ops import ensure_paths, get_data, require_applied, set_data
from pykraft.zookeeper.port import (
    ANY_VERSION,
    UNKNOWN_VERSION,
    Check,
    Create,
    Delete,
    Op,
    SetData,
    ZooKeeperPort,
    failed_index,
)

UPDATE_ATTEMPTS_MAX: Final = 10


class DeniedError(PykraftError):
    """ZooKeeper does not let this process write the znodes that coordinate a migration. A retry cannot help."""


@contextmanager
def explaining_denial() -> Iterator[None]:
    """Turn ZooKeeper's refusal of this client within the block into a DeniedError that names the remedy."""
    try:
        yield
    except RequestFailedError as error:
        if error.code not in (ZkCode.NO_AUTH, ZkCode.INVALID_ACL):
            raise
        raise DeniedError(
            f"{error}. {ROOT} is as well protected as /brokers: put the brokers' ZooKeeper login into the plan's"
            " zk_tls_config_file"
        ) from error


async def _read_root(port: ZooKeeperPort) -> tuple[SharedState, int]:
    """Read /pykraft-migration, and return (shared state, znode version). A missing znode has UNKNOWN_VERSION."""
    root = await get_data(port, ROOT)
    return (
        (SharedState(), UNKNOWN_VERSION) if root is None else (decode(ROOT, root.data, SharedState), root.stat.version)
    )


async def read_state(port: ZooKeeperPort) -> SharedState:
    """Read the orchestrator's shared state from ZooKeeper. Raises FormatVersionError, ZnodeError, ZooKeeperError."""
    return (await _read_root(port))[0]


async def update_state(port: ZooKeeperPort, **changes: str) -> None:
    """Update fields of the agents' shared state in ZooKeeper, such as `goal`, retrying on version conflicts.

    Raises the same errors as `read_state`.
    """
    await read_state(port)  # Rejects a newer format before anything is created.
    with explaining_denial():
        await ensure_paths(port, [REPORTS])
        for _attempt in range(UPDATE_ATTEMPTS_MAX):
            state, version = await _read_root(port)
            (result,) = await port.multi([SetData(ROOT, encode(msgspec.structs.replace(state, **changes)), version)])
            if result.code is ZkCode.OK:
                return
            if result.code is ZkCode.NO_AUTH:
                raise RequestFailedError(result.code, "writing", ROOT)
    raise ZooKeeperError(f"another process keeps changing the znode {ROOT}: try again")


class MigrationLock:
    """The ZooKeeper lock that admits one orchestrator.

    `state` is the shared state as last read. Methods raise FormatVersionError, ZnodeError, ZooKeeperError.
    """

    def __init__(self) -> None:
        self.state = SharedState()
        self._version = UNKNOWN_VERSION
        self.owner = LockOwner(f"{socket.gethostname()}, process {os.getpid()}", secrets.token_hex(8))

    async def acquire(self, port: ZooKeeperPort) -> str | None:
        """Acquire or keep the lock. Return None if this process holds the lock, otherwise the name of the owner."""
        (self.state, version), held = await _read_root(port), await get_data(port, LOCK)
        if held is not None:
            owner = decode(LOCK, held.data, LockOwner)
            if owner != self.owner:
                return owner.who
            self._version = version
            return None
        content = encode(self.state)
        ops: list[Op] = [
            Create(ROOT, content) if version == UNKNOWN_VERSION else SetData(ROOT, content, version),
            Create(LOCK, encode(self.owner), ephemeral=True),
        ]
        results = await port.multi(ops)
        if (failed := failed_index(results)) is not None:
            if results[failed].code in (ZkCode.NODE_EXISTS, ZkCode.BAD_VERSION, ZkCode.NO_NODE):
                return "a process that has just started"
            with explaining_denial():
                require_applied("writing", ops, results)
        stat = results[0].stat
        self._version = 0 if stat is None else stat.version
        if stat is not None and await get_data(port, REPORTS) is None:  # Agents do this themselves.
            await tighten(port, agents=())
        return None

    async def begin_change(
        self,
        port: ZooKeeperPort,
        node_id: int,
        mode: Mode,
        controller: Mapping[str, str],
        *,
        is_new: bool,
        is_repeat: bool = False,
        last: LastChange | None = None,
    ) -> None:
        """Record which node is being changed, and how. Fails if another process has acquired the lock since."""
        goal, request = self.state.goal, self.state.request
        await self._write(
            port, SharedState(node_id, mode, is_new, controller, real_time.time(), goal, "", request, is_repeat, last)
        )

    async def end_change(self, port: ZooKeeperPort) -> None:
        """Record in ZooKeeper that the commands to restart or stop a node have finished."""
        state = self.state
        await self._write(
            port, SharedState(changed_s=real_time.time(), goal=state.goal, request=state.request, last=state.last)
        )

    async def record_seen(self, port: ZooKeeperPort, last: LastChange) -> None:
        """Store the updated record of the last change, once its node has been seen in the new mode."""
        await self._write(port, msgspec.structs.replace(self.state, node_id=None, is_repeat=False, last=last))

    async def _write(self, port: ZooKeeperPort, state: SharedState) -> None:
        try:
            self._version = await set_data(port, ROOT, encode(state), self._version)
        except RequestFailedError as error:
            if error.code is ZkCode.BAD_VERSION:
                raise ZooKeeperError("another orchestrator has taken over this migration") from error
            raise
        self.state = state

    async def delete(self, port: ZooKeeperPort) -> None:
        """Delete the lock and the shared state, after a rollback."""
        ops: list[Op] = [Check(ROOT, self._version), Delete(LOCK, ANY_VERSION), Delete(ROOT, ANY_VERSION)]
        require_applied("deleting", ops, await port.multi(ops))
