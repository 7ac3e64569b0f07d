"""Gives pykraft's existing znodes the ACL of /brokers, if they are open to everyone and /brokers is not.

They are open if an earlier release created them, or if ZooKeeper was secured later. An agent that could not write them
any more would halt the migration, so they stay open until every agent reports that it may change /brokers.
"""

from collections.abc import Collection
from typing import Final

from pykraft.toolkit.migration.behaviour import baseline
from pykraft.toolkit.migration.orchestrator.coordination.znodes import REPORTS, ROOT, AgentReport, decode, report_path
from pykraft.zookeeper import paths
from pykraft.zookeeper.acls import ZkAcls, is_protected
from pykraft.zookeeper.errors import ZkCode
from pykraft.zookeeper.kazoo_port import KazooPort
from pykraft.zookeeper.ops import get_children, get_data_many, protection_of_brokers
from pykraft.zookeeper.port import UNKNOWN_VERSION, DataResult, ReadError, SetData, ZooKeeperPort

_PARENTS: Final = (baseline.ROOT, REPORTS, ROOT)
"""The order of tightening. ROOT is last, so that an interrupted attempt is repeated."""


async def acls_of_state(port: ZooKeeperPort) -> ZkAcls | None:
    """Return the ACL of /pykraft-migration, with which every possible orchestrator can write a znode, or else None."""
    (found,) = await port.read_acls([ROOT])
    return None if isinstance(found, ReadError) else found


async def due_acls(port: ZooKeeperPort) -> ZkAcls | None:
    """Return the ACL that pykraft's open znodes should get; None if there are none, or if it excludes this client.

    Raises ZooKeeperError.
    """
    if not isinstance(port, KazooPort) or not port.protects_znodes:  # A simulated ZooKeeper has no other clients.
        return None
    present = await acls_of_state(port)
    if present is None or is_protected(present) or not (wanted := await protection_of_brokers(port)):
        return None
    # ZooKeeper checks the permission before the version, which no znode has. So this changes nothing.
    (outcome,) = await port.multi([SetData(paths.BROKERS, None, UNKNOWN_VERSION)])
    return wanted if outcome.code is ZkCode.BAD_VERSION else None


async def tighten(port: ZooKeeperPort, agents: Collection[int]) -> None:
    """Protect pykraft's open znodes, provided that this client and the `agents` can still write them afterwards.

    Raises FormatVersionError, ZnodeError, ZooKeeperError.
    """
    if (wanted := await due_acls(port)) is None:
        return
    assert isinstance(port, KazooPort)
    reports = [report_path(node_id) for node_id in agents]
    for path, found in zip(reports, await get_data_many(port, reports) if reports else (), strict=True):
        if not isinstance(found, DataResult) or not decode(path, found.data, AgentReport).may_write_protected:
            return
    for parent in _PARENTS:
        for path in [*(f"{parent}/{name}" for name in await get_children(port, parent) or ()), parent]:
            await port.set_acls(path, wanted)
