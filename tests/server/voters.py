"""Starts controllers and joins them to a dynamic quorum."""

from functools import partial
from pathlib import Path
from typing import Any, Final

import trio

from pykraft.core.log.meta_properties import MetaProperties, write_meta_properties
from pykraft.server.node import Node
from pykraft.server.quorum.driver import QuorumDriver
from pykraft.testing import serve_controller
from tests.support.timeouts import FAILOVER
from tests.support.waiting import async_until

CLUSTER: Final = "MkU3OEVBNTcwNTJENDM2Qg"
DEADLINE_S: Final = 20
until = partial(async_until, deadline_s=DEADLINE_S)
QUICK: Final[dict[str, Any]] = {"cluster_id": CLUSTER, **FAILOVER}
DIRECTORIES: Final = {node_id: bytes([node_id]) * 16 for node_id in range(1, 8)}


async def start(nursery: trio.Nursery, folder: Path, node_id: int, **options: Any) -> Node:
    directory = folder / str(node_id)
    directory.mkdir(exist_ok=True)
    write_meta_properties(directory, MetaProperties(CLUSTER, node_id, DIRECTORIES[node_id], version=1))
    return await serve_controller(nursery, node_id=node_id, data_directory=directory, **QUICK | options)


async def join(nursery: trio.Nursery, folder: Path, node_id: int, known: Node) -> Node:
    """Start an auto-joining controller with `known` as its bootstrap server, and wait until it is a voter.

    This includes the commit of the new voter set, before which the leader rejects another change.
    """
    options = {
        "controller_quorum_bootstrap_servers": known.address,
        "controller_quorum_auto_join_enable": True,
    }
    node = await start(nursery, folder, node_id, **options)
    await until(lambda: is_voter(node))
    end_offset = node.log.end_offset
    await until(lambda: (node.services.quorum.high_watermark or 0) >= end_offset)
    return node


def is_voter(node: Node) -> bool:
    quorum = node.services.quorum
    assert isinstance(quorum, QuorumDriver)
    return quorum.is_voter
