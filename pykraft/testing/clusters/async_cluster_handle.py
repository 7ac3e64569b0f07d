"""The handle of a cluster for asyncio and trio."""

from collections.abc import AsyncIterator, Coroutine, Generator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, Final, NoReturn, Self

from pykraft.broker.broker import SimulatedBroker
from pykraft.faults.mistakes import ArgumentError
from pykraft.testing.blocks import explained_async_block
from pykraft.testing.clusters.cluster_handle import Cluster, cluster
from pykraft.testing.controllers.async_handle import (
    AsyncQuorum,
    Attribute,
    Calls,
    Front,
    asynchronous,
    awaitable,
    in_thread,
)
lazy from pykraft.testing.clusters.chaos.injector import InjectedFault
lazy from pykraft.testing.clusters.chaos.run import ChaosRun


class AsyncFault(Front):
    """A fault of an `AsyncCluster`: await its `end()`, or use `async with`. `sync` is the `InjectedFault`."""

    def __init__(self, fault: InjectedFault, calls: Calls) -> None:
        self.sync: InjectedFault = fault
        self._calls = calls

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.end()

    def end(self) -> Coroutine[Any, Any, None]:
        """End the fault unless it has ended."""
        return self._calls.make("end", self.sync.end)


class _Injection(Coroutine[Any, Any, AsyncFault]):
    """The result of `AsyncCluster.inject`: a coroutine that also works as an async context manager."""

    def __init__(self, begin: Coroutine[Any, Any, AsyncFault]) -> None:
        self._begin = begin

    def __await__(self) -> Generator[Any, None, AsyncFault]:
        return self._begin.__await__()

    def send(self, value: Any) -> Any:
        return self._begin.send(value)

    def throw(self, *error: Any) -> Any:
        return self._begin.throw(*error)

    def close(self) -> None:
        self._begin.close()

    async def __aenter__(self) -> AsyncFault:
        self._fault = await self._begin
        return self._fault

    async def __aexit__(self, *_: object) -> None:
        await self._fault.end()

    def __enter__(self) -> NoReturn:
        self.close()
        raise ArgumentError("this cluster is asynchronous: write `async with c.inject(…)`")

    def __exit__(self, *_: object) -> None:
        """Do nothing. This exists so that a mistaken plain `with` reaches `__enter__`, which raises a helpful error."""


class AsyncBroker(Front):
    """A broker of an `AsyncCluster`, whose faults and waits are awaitable. `sync` is the `SimulatedBroker`."""

    def __init__(self, broker: SimulatedBroker, calls: Calls) -> None:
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
    stop = awaitable(SimulatedBroker.stop)
    restart = awaitable(SimulatedBroker.restart)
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
    listeners = Attribute["Mapping[str, str]"]()
    faults = Attribute["list[InjectedFault]"]()
    left_out = Attribute[Sequence[str]]()
    produce = awaitable(Cluster.produce)
    records = awaitable(Cluster.records)
    wait_records = awaitable(Cluster.wait_records)
    wait_assigned = awaitable(Cluster.wait_assigned)
    wait_consumed = awaitable(Cluster.wait_consumed)
    reset = awaitable(Cluster.reset)
    compact = awaitable(Cluster.compact)
    apply_retention = awaitable(Cluster.apply_retention)
    end_faults = awaitable(Cluster.end_faults)
    run_schedule = awaitable(Cluster.run_schedule)

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self._fronts: dict[SimulatedBroker, AsyncBroker] = {}

    def client_settings(self, client: str) -> dict[str, Any]:
        """Return all that a client needs to connect, as in `AIOKafkaProducer(**c.client_settings("aiokafka"))`."""
        return self.sync.client_settings(client)

    def inject(self, fault: str, /, **options: object) -> _Injection:
        """Inject a fault by name. Await the result, or use it as in `async with c.inject("freeze", broker=2)`."""
        begin = self._calls.make("inject", lambda: AsyncFault(self.sync.inject(fault, **options), self._calls))
        return _Injection(begin)

    @explained_async_block
    @asynccontextmanager
    async def chaos(self, **options: Any) -> AsyncIterator[ChaosRun]:
        """`Cluster.chaos` for `async with`. Loop while `run.is_running`: `run.wait()` would block the event loop."""
        block = self.sync.chaos(**options)
        run = await in_thread(block.__enter__)
        try:
            yield run
        except BaseException as error:
            block.__exit__(type(error), error, error.__traceback__)  # A cancelled task cannot await.
            raise
        await in_thread(lambda: block.__exit__(None, None, None))

    @property
    def brokers(self) -> Mapping[int, AsyncBroker]:
        """The brokers by id."""
        brokers = self.sync.brokers.items()
        return {key: self._fronts.setdefault(each, AsyncBroker(each, self._calls)) for key, each in brokers}

    def broker(self, broker_id: int) -> AsyncBroker:
        """Return a broker, as in `await c.broker(1).kill()`. Raises FaultError."""
        return self.brokers[self.sync.broker(broker_id).broker_id]


async_cluster: Final = asynchronous(cluster, AsyncCluster)
"""`cluster` for asyncio and trio.

>>> async with pykraft.testing.async_cluster(brokers=3) as c:
...     await c.broker(1).kill()
"""
