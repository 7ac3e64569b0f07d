"""The handle of a cluster for asyncio and trio."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cached_property
from typing import Final

from pykraft.broker.broker import SimulatedBroker
from pykraft.testing.async_handle import AsyncQuorum, Attribute, _Calls, _Front, asynchronous, awaitable
from pykraft.testing.cluster_handle import Cluster, cluster


class AsyncBroker(_Front):
    """A broker of an `AsyncCluster`, whose faults and waits are awaitable. `sync` is the `SimulatedBroker`."""

    def __init__(self, broker: SimulatedBroker, calls: _Calls) -> None:
        self.sync: SimulatedBroker = broker
        self._calls = calls

    broker_id = Attribute[int]()
    address = Attribute[str]()
    rack = Attribute[str | None]()
    running = Attribute[bool]()
    fenced = Attribute[bool]()
    is_cut_off = Attribute[bool]()
    is_replication_paused = Attribute[bool]()

    kill = awaitable(SimulatedBroker.kill)
    shut_down = awaitable(SimulatedBroker.shut_down)
    start = awaitable(SimulatedBroker.start)
    pause_replication = awaitable(SimulatedBroker.pause_replication)
    resume_replication = awaitable(SimulatedBroker.resume_replication)
    cut_off = awaitable(SimulatedBroker.cut_off)
    reconnect = awaitable(SimulatedBroker.reconnect)
    wait = awaitable(SimulatedBroker.wait)
    wait_unfenced = awaitable(SimulatedBroker.wait_unfenced)


class AsyncCluster(AsyncQuorum):
    """A `Cluster` for asyncio and trio; `async_cluster` starts one."""

    sync: Cluster
    bootstrap_servers = Attribute[str]()

    @cached_property
    def brokers(self) -> Mapping[int, AsyncBroker]:
        """The brokers by id."""
        return {key: AsyncBroker(each, self._calls) for key, each in self.sync.brokers.items()}

    def broker(self, broker_id: int) -> AsyncBroker:
        """Return a broker, as in `await c.broker(1).kill()`. Raises FaultError."""
        return self.brokers[self.sync.broker(broker_id).broker_id]


async_cluster: Final = asynchronous(cluster, AsyncCluster)
"""`cluster` for asyncio and trio.

>>> async with pykraft.testing.async_cluster(brokers=3) as c:
...     await c.broker(1).kill()
"""
