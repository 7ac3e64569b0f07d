"""Simulated brokers to be judged; what a mutant changes, a proxy changes between them and their controller."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any

import trio

from pykraft.conformance.case import Mutant
from pykraft.errors import root_causes
from pykraft.fakes.broker.serving import ServingBroker
from pykraft.fakes.zookeeper.fake import FakeZooKeeper
from pykraft.faults.kinds import ON
from pykraft.faults.requests import RequestFaults, request_rule
from pykraft.faults.rule import Rules
from pykraft.gate import Gate, UnansweredError
from pykraft.journal.request import Request
from pykraft.lab.process import is_open
from pykraft.protocol.uuids import random_uuid
from pykraft.server.proxy.relay import Route, run_proxy
from tests.conformance.simulated_zk import ZkServingBroker


class SimulatedProcess:
    """Runs in `nursery`. It is another broker with each cluster, and the same one after a restart.

    It can wait for answers that are twice `silence_s` late, as the cases have them.
    With a `zookeeper` it is a broker in ZooKeeper mode, and the mutant also changes what comes to its listener.
    """

    sees_end = True

    def __init__(
        self,
        nursery: trio.Nursery,
        release: str,
        mutant: Mutant | None = None,
        zookeeper: FakeZooKeeper | None = None,
        silence_s: float = 0.1,
    ) -> None:
        self._zookeeper = zookeeper
        self._silence_s = silence_s
        self.rules = Rules(seed=1)
        self.ended: str | None = None
        self._nursery = nursery
        self._release = release
        self._mutant = _GivesUp(mutant) if mutant and "gives_up" in mutant else RequestFaults(self.rules)
        self._gate = Gate(self._mutant)
        self._broker: ServingBroker | None = None
        self._data = "", ""
        self._scope = trio.CancelScope()
        self._gone = trio.Event()
        self._gone.set()
        if mutant is None or "gives_up" in mutant:
            return
        if any(map(callable, mutant.values())):
            request_rule(self.rules, optional=True, **mutant)  # type: ignore[arg-type]  # its words are checked there
        else:
            ON.make(self.rules, {**mutant, "optional": True})

    @property
    def changes(self) -> int:
        """How often the mutant has changed something."""
        if isinstance(self._mutant, _GivesUp):
            return self._mutant.changes
        return sum(each.applied for each in self.rules)

    async def start(self, values: Mapping[str, str]) -> None:
        if self._broker is None or self._data != (values["cluster_id"], values["data"]):
            self._data = values["cluster_id"], values["data"]
            voters = dict(each.split("@") for each in values["voters"].split(","))
            addresses = [address.rpartition(":") for address in voters.values()]
            routes = [Route(("127.0.0.1", 0), (host, int(port))) for host, _, port in addresses]
            reached = await self._nursery.start(run_proxy, routes, self._gate)
            running = [at for at, (_, _, port) in zip(reached, addresses, strict=True) if is_open(int(port))]
            self._broker = (ServingBroker if self._zookeeper is None else ZkServingBroker)(
                broker_id=int(values["node_id"]),
                cluster_id=values["cluster_id"],
                controller=running[0],
                release=self._release,
                heartbeat_interval_s=0.02,
                seed=self.rules.rng.randrange(2**32),  # Another broker has other incarnations.
                port=int(values["port"]),
                kind="kraft" if self._zookeeper is None else "zookeeper",
            )
            if isinstance(self._broker, ZkServingBroker) and self._zookeeper is not None:
                self._broker.zookeeper, self._broker.gate = self._zookeeper, self._gate
            self._broker.voters = dict(zip(map(int, voters), reached, strict=True))
            self._broker.request_timeout_s, self._broker.replica_lag_s = 3 * self._silence_s, 1.5 * self._silence_s
            self._broker.forwarding_timeout_s = 10 * self._silence_s
            more = values["data"].split(",")[1:]
            self._broker.more_directories = {random_uuid(self.rules.rng): Path(each) for each in more}
        self.ended, self._scope, self._gone = None, trio.CancelScope(), trio.Event()
        self._nursery.start_soon(self._run, self._broker)

    async def _run(self, broker: ServingBroker) -> None:
        try:
            with self._scope:
                await broker.serve()
        except* Exception as errors:
            self.ended = ", ".join(map(repr, root_causes(errors)))
        finally:
            self.ended = self.ended or "it ended"
            self._gone.set()

    async def stop(self) -> None:
        assert self._broker is not None
        self._broker._begin_shutdown()

    async def kill(self) -> None:
        self._scope.cancel()
        await self._gone.wait()


class _GivesUp:
    """The interceptor for `pykraft.conformance.broker.mutants.gives_up`."""

    def __init__(self, mutant: Mutant) -> None:
        self._api, self._after = mutant["gives_up"], mutant["after"]
        self._waiting = 0
        self._has_failed = False
        self._unanswered = 0

    @property
    def changes(self) -> int:
        """How many requests it has not sent; it may also wait for an answer that does not come."""
        return self._unanswered + (self._has_failed or (self._waiting > 0 and not self._after))

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        request = Request(message, 0)
        if request.api != self._api:
            return await deliver(message)
        if self._has_failed or (self._waiting and not self._after):
            self._has_failed = True
            self._unanswered += 1
            raise UnansweredError(closes=False)
        self._waiting += 1
        try:
            request.answer = await deliver(message)
            self._has_failed = self._after in request.errors
        except BaseException:
            self._has_failed = not self._after
            raise
        self._waiting -= 1
        return request.answer
