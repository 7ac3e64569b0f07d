"""Simulated brokers as targets of the conformance suite. A proxy applies mutants to their controller traffic."""

from collections.abc import Awaitable, Callable, Mapping
from contextlib import nullcontext, suppress
from pathlib import Path
from random import Random
from typing import Any

import trio

from pykraft.broker.broker import SimulatedBroker
from pykraft.broker.controller_client.lifecycle import BrokerLifecycle
from pykraft.config.kafka_config import KafkaConfig
from pykraft.conformance.broker.directories import stored_directory_id
from pykraft.conformance.broker.target import RESPONSE_TIMEOUT_S
from pykraft.conformance.case import Mutant
from pykraft.core.image.metadata_version import MetadataVersion
from pykraft.errors import root_causes
from pykraft.faults.kinds import ON
from pykraft.faults.requests import RequestFaults, request_rule
from pykraft.faults.rule import Rules
from pykraft.gate import Gate, NoResponseError
from pykraft.journal.request import Request
from pykraft.lab.ports import is_open
from pykraft.protocol.frame import encode_response
from pykraft.protocol.uuids import random_uuid
from pykraft.toolkit.proxy.relay import Route, run_proxy
from pykraft.zookeeper.fake.server import FakeZooKeeper
from tests.conformance.defects import Defect
from tests.conformance.simulated_zk import ZkModeApis, zookeeper_session


class SimulatedProcess:
    """Runs a simulated broker in `nursery` in place of the process under test.

    A restart reuses the broker object, unless the cluster id or the log directories have changed. The broker tolerates
    response delays of twice `quiet_s`. With `zookeeper` it runs in ZooKeeper mode, and the mutant also applies to
    incoming requests.
    """

    sees_end = True

    def __init__(
        self,
        nursery: trio.Nursery,
        release: str,
        mutant: Mutant | None = None,
        zookeeper: FakeZooKeeper | None = None,
        quiet_s: float = 0.1,
        response_timeout_s: float = RESPONSE_TIMEOUT_S,
    ) -> None:
        self._zookeeper = zookeeper
        self._quiet_s = quiet_s
        # B-FWD-06 waits for this timeout, so it is below Kafka's minute. But B-FLT-01 and B-FWD-03 make the broker use
        # seven connections for one request, and it must not give up before the suite does.
        self._forwarding_timeout_s = max(10 * quiet_s, response_timeout_s)
        self.rules = Rules(seed=1)
        self.ended: str | None = None
        self._nursery = nursery
        self._release = release
        self._mutant = _GivesUp(mutant) if mutant and "gives_up" in mutant else RequestFaults(self.rules)
        if mutant and "assumes" in mutant:
            self._mutant = _Assumes(mutant, nursery)
        if mutant and "defect" in mutant:
            self._mutant = Defect(mutant["defect"], quiet_s, self._exit)
        self._gate = Gate(self._mutant)
        self._has_mutant = mutant is not None
        self._broker: SimulatedBroker | None = None
        self._data = "", ""
        self._scope = trio.CancelScope()
        self._gone = trio.Event()
        self._gone.set()
        if mutant is None or not isinstance(self._mutant, RequestFaults):
            return
        if any(map(callable, mutant.values())):
            request_rule(self.rules, optional=True, **mutant)  # type: ignore[arg-type]  # its words are checked there
        else:
            ON.make(self.rules, {**mutant, "optional": True})

    @property
    def changes(self) -> int:
        """The number of times that the injected defect has taken effect."""
        if isinstance(self._mutant, _GivesUp | _Assumes | Defect):
            return self._mutant.changes
        return sum(each.applied for each in self.rules)

    async def start(self, values: Mapping[str, str]) -> None:
        if self._broker is None or self._data != (values["cluster_id"], values["data"]):
            self._data = values["cluster_id"], values["data"]
            voters = dict(each.split("@") for each in values["voters"].split(","))
            addresses = [address.rpartition(":") for address in voters.values()]
            routes = [Route(("127.0.0.1", 0), (host, int(port))) for host, _, port in addresses]
            reached = [route.controller for route in routes]
            if self._has_mutant:
                reached = await self._nursery.start(run_proxy, routes, self._gate)
            properties = KafkaConfig.read(Path(values["properties"]))
            self._broker = SimulatedBroker(
                broker_id=int(values["node_id"]),
                cluster_id=values["cluster_id"],
                controller=reached[0],
                controllers=() if is_open(routes[0].controller[1]) else reached,
                release=self._release,
                heartbeat_interval_s=self._quiet_s / 5,
                seed=self.rules.rng.randrange(2**32),  # Gives each broker its own incarnation ids.
                port=int(values["port"]),
                kind="kraft" if self._zookeeper is None else "zookeeper",
            )
            sasl = {key: properties[key] for key in properties if key.startswith(("listener", "sasl."))}
            clients = self._broker.serve_clients(sasl if "sasl.enabled.mechanisms" in sasl else None)
            if self._zookeeper is not None:
                configured = properties["inter.broker.protocol.version"]
                self._broker.inter_broker_protocol_level = next(
                    level for level in MetadataVersion if level.text == configured
                )
                ZkModeApis(self._broker, clients)
                clients.listener.gate = self._gate
            clients.metadata_fetcher.voters = dict(zip(map(int, voters), reached, strict=True))
            clients.channel.request_timeout_s = 3 * self._quiet_s
            clients.replicas.lag_time_max_s = 1.5 * self._quiet_s
            clients.forwarder.timeout_s = self._forwarding_timeout_s
            use_directories(clients.lifecycle, values["data"], self.rules.rng)
        if isinstance(self._mutant, Defect):
            self._mutant.begin_incarnation(self._broker, values["voters"])
        self.ended, self._scope, self._gone = None, trio.CancelScope(), trio.Event()
        self._nursery.start_soon(self._run, self._broker)

    async def _run(self, broker: SimulatedBroker) -> None:
        try:
            with self._scope:
                async with zookeeper_session(self._zookeeper, broker.broker_id) if self._zookeeper else nullcontext():
                    await broker.serve()
        except* Exception as errors:
            self.ended = ", ".join(map(repr, root_causes(errors)))
        finally:
            self.ended = self.ended or "it ended"
            self._gone.set()

    def _exit(self, reason: str) -> None:
        self.ended = reason
        self._scope.cancel()

    async def stop(self) -> None:
        assert self._broker is not None
        self._broker.begin_shutdown()

    async def kill(self) -> None:
        self._scope.cancel()
        await self._gone.wait()


def use_directories(lifecycle: BrokerLifecycle, log_dirs: str, rng: Random) -> None:
    """Give a broker these log directories, each with the id in its meta.properties if there is one."""
    paths = {stored_directory_id(path) or random_uuid(rng): path for path in map(Path, log_dirs.split(","))}
    lifecycle.directory = next(iter(paths))
    lifecycle.more_directories = {id_: path for id_, path in paths.items() if id_ != lifecycle.directory}


class _GivesUp:
    """A request interceptor that imitates a broker which stops retrying an API after an error or a lost response."""

    def __init__(self, mutant: Mutant) -> None:
        self._api, self._after = mutant["gives_up"], mutant["after"]
        self._waiting = 0
        self._has_failed = False
        self._suppressed = 0

    @property
    def changes(self) -> int:
        """The number of requests suppressed, plus one if the broker has given up or is stuck on a response."""
        return self._suppressed + (self._has_failed or (self._waiting > 0 and not self._after))

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        request = Request(message, 0)
        if request.api != self._api:
            return await deliver(message)
        if self._has_failed or (self._waiting and not self._after):
            self._has_failed = True
            self._suppressed += 1
            raise NoResponseError(closes=False)
        self._waiting += 1
        try:
            request.answer = await deliver(message)
            self._has_failed = self._after in request.errors
        except BaseException:
            self._has_failed = not self._after
            raise
        self._waiting -= 1
        return request.answer


class _Assumes:
    """A request interceptor that imitates a broker which does not wait for the responses to one API.

    It returns a made-up response to each request of that API, and forwards only the first request to the controller.
    """

    def __init__(self, mutant: Mutant, nursery: trio.Nursery) -> None:
        self._api, self._response = mutant["assumes"], mutant["response"]
        self._nursery = nursery
        self.changes = 0

    async def __call__(self, message: Any, /, deliver: Callable[[Any], Awaitable[Any]]) -> Any:
        async def deliver_unheard() -> None:
            with suppress(Exception):  # The connection may be gone by now.
                await deliver(message)

        request = Request(message, 0)
        if request.api != self._api:
            return await deliver(message)
        if not self.changes:
            self._nursery.start_soon(deliver_unheard)
        self.changes += 1
        await trio.sleep(0.05)  # A broker that retries at once must not keep the others from running.
        header = request.header
        return encode_response(header.request_api_key, request.version, header.correlation_id, self._response(request))
