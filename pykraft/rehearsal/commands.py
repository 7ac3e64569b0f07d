"""The plan of a lab. Its commands, such as `restart 3`, are executed by a function instead of a shell."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TypeAlias

import trio

from pykraft.lab.cluster import HOST
from pykraft.migration_tools.orchestrator.plan import Controllers, Nodes, Plan

Operate: TypeAlias = Callable[[str, int], bool]
"""Applies `restart`, `stop`, `check` or `format` to a node id. Returns False if `check` finds the node stopped."""


def lab_plan(zookeeper: str, path: str, brokers: Iterable[int], controllers: Iterable[int], settle_s: float) -> Plan:
    """Return the plan of a lab. `path` is the path of a server.properties, with the placeholders {kind} and {id}."""
    common = {"restart": "restart {id}", "check": "check {id}"}
    return Plan(
        zookeeper=zookeeper,
        settle_s=settle_s,
        brokers=Nodes(properties=path.replace("{kind}", "broker"), hosts=dict.fromkeys(brokers, HOST), **common),
        controllers=Controllers(
            properties=path.replace("{kind}", "controller"),
            hosts=dict.fromkeys(controllers, HOST),
            stop="stop {id}",
            format="format {id}",
            **common,
        ),
    )


async def execute(operate: Operate, command: str) -> int:
    """Execute a command of a `lab_plan` in a thread, and return its exit code."""
    action, _, node_id = command.partition(" ")
    return 0 if await trio.to_thread.run_sync(operate, action, int(node_id)) else 1
