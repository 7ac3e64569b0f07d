"""`SimulatedBroker`: assembles a fake broker from its parts, and is the blocking handle that tests use.

Simulated brokers need no JVM, and hundreds of them run in one thread. Each sends the requests that a real broker of its
release sends. They work with pykraft and with Apache Kafka's controller.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NoReturn

import trio

from pykraft.broker.background import BackgroundLoop
from pykraft.broker.clients import ClientService
from pykraft.broker.controller_client.channel import (
    BACKOFF_S_MIN,
    REQUEST_TIMEOUT_S,
    ControllerChannel,
    is_from_standby,
)
from pykraft.broker.controller_client.lifecycle import BrokerLifecycle
from pykraft.broker.controller_client.metadata_fetcher import MetadataFetcher
from pykraft.broker.network.listener import BrokerListener
from pykraft.broker.replication.isr import expand_isrs
from pykraft.broker.state import BrokerState, known_release
from pykraft.broker.state import SimulatedBrokerError as SimulatedBrokerError
from pykraft.broker.switch_interval import short_switch_interval
from pykraft.common import real_time
from pykraft.common.descriptors import require_descriptors
from pykraft.controller.releases import Release
from pykraft.errors import root_causes
from pykraft.faults.requests import api_key, is_true
from pykraft.gate import Gate
from pykraft.protocol.api import ApiKey, response_class
from pykraft.protocol.errors import error_name
from pykraft.protocol.message import Message
from pykraft.protocol.messages.create_topics_request import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequestData,
)
from pykraft.server.running_clock import Stalls
from pykraft.transport import BlockingConnection

WAIT_TIMEOUT_S: Final = 10.0
DESCRIPTORS_PER_CONNECTION: Final = 2
"""Both ends, since the controller is usually in the same process. A broker has a listener and two connections."""

log = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class SimulatedBroker(BrokerState):
    """A broker without a JVM: it registers, sends heartbeats, fetches the metadata log and responds to the controller.

    `pykraft.testing.simulated_brokers` runs several in a thread; in trio, `serve` runs one.

    Settings: `controller` is the (host, port) that the broker connects to; with `controllers` it tries these in turn
    until it finds the active one. `release` is a Kafka release such as `3.9.1`. `kind` is `kraft`, or `zookeeper` (also
    `zk`) for a migrating broker in ZooKeeper mode. With `fetches=False` the broker does not fetch the metadata log.
    With a `tap` it passes what it receives to that function, undecoded. A `seed` other than 0 makes its incarnation ids
    repeatable.

    A test may change at any time: `silent`, which stops the heartbeats, and `answers`, which maps the name of an API
    (`LeaderAndIsr`) to a function that takes the request and the normal response and returns the response to send.

    State: `running`; `epoch`, the broker epoch, -1 before the registration; `fenced`, from the latest heartbeat
    response; `failure`, the reason if the broker has failed; `refusals`, the number of rejected registrations by error
    name; `requests`, the number of received requests by API name; `is_cut_off`; `is_replication_paused`;
    `is_metadata_stale`.
    """

    _channel: ControllerChannel = field(init=False, repr=False)
    _lifecycle: BrokerLifecycle = field(init=False, repr=False)
    _fetcher: MetadataFetcher = field(init=False, repr=False)
    _listener: BrokerListener = field(init=False, repr=False)
    _clients: ClientService | None = field(init=False, default=None, repr=False)
    _error: BaseException | None = field(init=False, default=None, repr=False)
    _last_failure: str | None = field(init=False, default=None, repr=False)
    """Outlasts a restart, and is raised at the end unless it is the `_raised_failure` of a `wait`."""
    _raised_failure: str | None = field(init=False, default=None, repr=False)
    _port_holder: ExitStack = field(init=False, default_factory=ExitStack, repr=False)
    _scope: trio.CancelScope = field(init=False, default_factory=trio.CancelScope, repr=False)
    _loop: BackgroundLoop | None = field(init=False, default=None, repr=False)
    _peers: list[SimulatedBroker] = field(init=False, default_factory=list, repr=False)
    """The brokers in the same thread, which share the list."""

    def __post_init__(self) -> None:
        release = Release.from_text(self.release)
        if self.is_zk_broker and not release.has_zookeeper:
            raise ValueError(f"Kafka {release} has no ZooKeeper mode: use one of 3.4 to 3.9")
        self.release = known_release(self.release)
        for api in self.answers:
            api_key(api)
        self._channel = ControllerChannel(self)
        self._lifecycle = BrokerLifecycle(self, self._channel)
        self._fetcher = MetadataFetcher(self, self._channel, self._lifecycle)
        self._listener = BrokerListener(self)

    def serve_clients(
        self,
        properties: Mapping[str, str] | None = None,
        *,
        gate: Gate | None = None,
        stored_bytes_max: int | None = None,
    ) -> ClientService:
        """Add the part that serves clients, before the broker starts, and return it. That part is not a stable API.

        `properties` are Kafka's settings. Requests to the broker pass `gate`. Past `stored_bytes_max` of records,
        producers get POLICY_VIOLATION. Raises ConfigError for a setting that the broker would not obey.
        """
        if self._clients is None:
            parts = self._channel, self._lifecycle, self._fetcher, self._listener
            self._clients = ClientService(self, *parts, properties or {})
        elif properties is not None:
            raise SimulatedBrokerError(f"broker {self.broker_id} has its settings already: give them in the first call")
        self._listener.gate = gate or self._listener.gate
        if stored_bytes_max is not None:
            self._clients.replicas.stored_bytes_max = stored_bytes_max
        return self._clients

    # -- in trio -------------------------------------------------------------------------------------------------

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the broker until it is cancelled or its controlled shutdown is complete.

        Reports started once the broker listens. Calling it again restarts the same broker. Raises SimulatedBrokerError
        when the controller rejects the registration with an error that no retry can fix.
        """
        self._lifecycle.reset()
        self.failure, self.running, self._scope = None, True, trio.CancelScope()
        try:
            with self._scope, ExitStack() as sockets:
                await self._listener.bind(sockets)
                async with trio.open_nursery() as nursery:
                    if self._clients is not None:
                        self._clients.start(nursery)
                    nursery.start_soon(self._listener.serve)
                    task_status.started()
                    if self.fetches:
                        nursery.start_soon(self._fetcher.run)
                    await self._lifecycle.run()
                    nursery.cancel_scope.cancel()
        finally:
            self.running = False
            self.notify()

    def begin_shutdown(self) -> None:
        """Begin a controlled shutdown, after which `serve` returns. From another thread, call `shut_down` instead."""
        self._lifecycle.begin_shutdown()

    async def _serve_in_group(self, task_status: trio.TaskStatus[None]) -> None:
        """Like `serve`, but an error goes to `failure` and leaves the other brokers of the thread running.

        The stopped broker keeps its port bound, without listening, so that no other socket gets it before a restart.
        """
        if self.port or self._listener_setup.additional:  # Otherwise it holds on, so that the free port is another.
            self._port_holder.close()
        try:
            await self.serve(task_status=task_status)
        except* Exception as errors:
            self._error = errors
            causes = ", ".join(map(repr, root_causes(errors)))
            self.failure = self._last_failure = self.failure or f"broker {self.broker_id} failed: {causes}"
            log.error("%s", self.failure)
            self.notify()
        self._port_holder.close()
        for each in self._listener_addresses():
            with suppress(OSError):
                holder = self._port_holder.enter_context(
                    socket.socket(socket.AF_INET6 if ":" in each.host else socket.AF_INET)
                )
                holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                holder.bind((each.host, each.port))

    # -- from any thread -----------------------------------------------------------------------------------------

    def start(self) -> None:
        """Restart the broker after `kill` or `shut_down`, with the same id, port, metadata log and records.

        Raises SimulatedBrokerError if the broker is running, or cannot listen.
        """
        if self.running:
            raise SimulatedBrokerError(f"broker {self.broker_id} is running: call kill() or shut_down() first")
        _start(self._in_thread(), [self])

    def kill(self) -> None:
        """Stop the broker as SIGKILL would: its connections close, and it is fenced when its session expires."""
        self._in_thread().call(self._scope.cancel)
        self.wait(lambda _: not self.running)

    def cut_off(self) -> None:
        """Cut the broker off from the controller until `reconnect`. Clients and other brokers still reach it.

        The broker is fenced when its session expires, but does not learn that, and goes on with outdated metadata.
        """
        self._in_thread().call(self._channel.cut_off)

    def reconnect(self) -> None:
        """Let the broker reach the controller again after `cut_off`."""
        self._in_thread().call(self._channel.reconnect)

    def pause_replication(self) -> None:
        """Stop fetching from leaders until `resume_replication`, as a follower that lags.

        The broker leaves an ISR once it has lacked a record for replica.lag.time.max.ms.
        """
        self._set_replication(is_enabled=False)

    def resume_replication(self) -> None:
        """Fetch from leaders again; the broker rejoins their ISRs when it has caught up.

        In a cluster from a log, this also releases the broker's replicas that were out of sync in the log.
        """
        self._set_replication(is_enabled=True)

    def _set_replication(self, *, is_enabled: bool) -> None:
        if self._clients is None:
            raise SimulatedBrokerError(f"broker {self.broker_id} has no records to replicate: use cluster() instead")
        self._in_thread().call(setattr, self._clients.replica_fetcher, "is_enabled", is_enabled)
        if is_enabled:
            self._in_thread().call(self._clients.replicas.release_held)

    def shut_down(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Stop the broker as SIGTERM would, with a controlled shutdown that moves its leaders to other brokers first.

        Raises SimulatedBrokerError when the shutdown is not complete after `timeout_s`.
        """
        self._in_thread().call(self.begin_shutdown)
        self.wait(lambda _: not self.running, timeout_s)

    def wait(self, condition: Callable[[SimulatedBroker], bool], timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until `condition(broker)` is true; a KeyError counts as not yet.

        Raises SimulatedBrokerError on a timeout or if the broker fails, and FaultError for a condition that returns a
        coroutine or an iterator.
        """
        is_met, missing = False, ""

        def is_over() -> bool:
            nonlocal is_met, missing
            try:
                is_met, missing = is_true(condition(self)), ""
            except KeyError as error:
                missing = f"; the condition raised {error!r}"
            return is_met or self.failure is not None

        with self.changed:
            self.changed.wait_for(is_over, timeout_s)
        if not is_met:
            self._raised_failure = self.failure or self._raised_failure
            raise SimulatedBrokerError(
                self.failure or f"timed out after {timeout_s} s waiting for {self._described()}{missing}"
            )

    def _raise_failure(self) -> NoReturn:
        """Raise the `failure` now, and not again at the end of `running`."""
        with self.changed:  # A rejected broker sets its `failure` before its tasks have ended.
            self.changed.wait_for(lambda: self._last_failure is self.failure, WAIT_TIMEOUT_S)
        self._raised_failure, self.failure = self.failure, None
        raise SimulatedBrokerError(self._raised_failure)

    def _described(self) -> str:
        """Return the id and the state that can explain a timeout."""
        facts = {
            "stopped": not self.running,
            "running and not registered": self.running and self.epoch < 0,
            f"running and {'fenced' if self.fenced else 'unfenced'}": self.running and self.epoch >= 0,
            "cut off from the controller": self.is_cut_off,
            "silent": self.silent,
            "stale metadata": self.is_metadata_stale,
            "replication paused": self.is_replication_paused,
            f"registrations rejected with {', '.join(self.refusals)}": self.refusals,
        }
        return f"broker {self.broker_id} ({'; '.join(fact for fact, holds in facts.items() if holds)})"

    def wait_unfenced(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until the controller has unfenced the broker. Raises SimulatedBrokerError."""
        self.wait(lambda _: not self.fenced, timeout_s)

    def ask(self, request: Message, timeout_s: float = REQUEST_TIMEOUT_S) -> Any:
        """Send a request, such as AlterPartition, to the controller as this broker, and return the response.

        The request has the highest version that both sides support. A broker with `controllers` tries them in turn
        until the active one responds. Raises OSError, ProtocolError.
        """
        if self.is_cut_off:
            raise ConnectionError(f"broker {self.broker_id} is cut off from the controller: call reconnect() first")
        version, deadline_s = self._channel.version(request.API_KEY), real_time.monotonic() + timeout_s
        while True:
            tried, is_last = self.controller, not self.controllers or real_time.monotonic() >= deadline_s
            with suppress(*() if is_last else (OSError,)):
                with BlockingConnection(*tried, str(self.broker_id), timeout_s) as connection:
                    response = connection.ask(request, version, response_class(request.API_KEY))
                if is_last or not is_from_standby(response):
                    return response
            self._channel.try_next_controller(tried)
            real_time.sleep(BACKOFF_S_MIN)

    def catch_up(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Have the partition leaders add this broker to their ISRs, as they do when it has caught up after a restart.

        Only simulated leaders of the same group do so, and only in KRaft mode; those that have records wait until this
        broker has them too. Raises SimulatedBrokerError when the broker is still missing from an ISR after `timeout_s`.
        """
        self.wait_unfenced(timeout_s)
        end_offset = self.fetched_offset
        for leader in self._peers:
            if leader is not self and leader.running and leader._clients is None:
                leader.wait(lambda each: each.fetched_offset >= end_offset, timeout_s)
                version = leader._channel.version(ApiKey.ALTER_PARTITION)
                request = leader.read(
                    partial(expand_isrs, leader_id=leader.broker_id, broker_id=self.broker_id, version=version)
                )
                if request is not None:
                    leader.ask(request)
        self.wait(lambda _: all(self.broker_id in each.isr for each in self.partitions.values()), timeout_s)

    def create_topic(
        self,
        name: str,
        partitions: int = 1,
        replication_factor: int = 1,
        *,
        configs: Mapping[str, object] | None = None,
        assignments: Sequence[Sequence[int]] | None = None,
    ) -> None:
        """Create a topic through this broker. Raises SimulatedBrokerError when the controller rejects the request.

        `assignments` has the replicas of each partition, and takes the place of the two numbers.
        """
        topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=replication_factor)
        topic.configs = [CreatableTopicConfig(key, str(value)) for key, value in (configs or {}).items()]
        if assignments is not None:
            if partitions not in (1, len(assignments)) or replication_factor not in (1, *map(len, assignments)):
                raise ValueError(f"topic {name}: the assignments contradict the numbers, so give only the assignments")
            topic.num_partitions = topic.replication_factor = -1
            topic.assignments = [CreatableReplicaAssignment(n, list(each)) for n, each in enumerate(assignments)]
        result = self.ask(CreateTopicsRequestData(topics=[topic], timeout_ms=int(WAIT_TIMEOUT_S * 1000))).topics[0]
        if result.error_code:
            raise SimulatedBrokerError(f"topic {name}: {error_name(result.error_code)}: {result.error_message}")

    def _in_thread(self) -> BackgroundLoop:
        if self._loop is None:
            raise SimulatedBrokerError(
                f"broker {self.broker_id} was not started by simulated_brokers(): start or cancel its serve() instead"
            )
        return self._loop


@contextmanager
def running(brokers: Iterable[SimulatedBroker], stalls: Stalls | None = None) -> Iterator[None]:
    """Run brokers in a thread until the end of the block, where a broker's failure raises SimulatedBrokerError.

    Raises the process's limit of open files if necessary; DescriptorLimitError says that the hard limit is too low.
    Python's thread switch interval is short during the block. The thread reports to `stalls`.
    """
    brokers = list(brokers)
    needed = sum(DESCRIPTORS_PER_CONNECTION * (1 + broker.fetches) + 1 for broker in brokers)
    require_descriptors(needed, f"{len(brokers)} simulated brokers")
    lifecycles = [broker._lifecycle for broker in brokers]
    with ExitStack() as stack:
        stack.enter_context(short_switch_interval())
        stack.callback(_release_ports, brokers)
        loop = BackgroundLoop("simulated-brokers", stalls)
        stack.callback(loop.close)
        for broker in brokers:
            broker._loop, broker._peers, broker._lifecycle.peers = loop, brokers, lifecycles
        _start(loop, brokers)
        yield
    for broker in brokers:
        if broker.failure is not None or broker._last_failure is not broker._raised_failure:
            raise SimulatedBrokerError(broker.failure or broker._last_failure) from broker._error


def join(broker: SimulatedBroker, peer: SimulatedBroker) -> None:
    """Start a broker in the thread of a `peer`, until the end of that one's block. Raises SimulatedBrokerError."""
    broker._loop, broker._peers, broker._lifecycle.peers = peer._in_thread(), peer._peers, peer._lifecycle.peers
    broker._peers.append(broker)
    broker._lifecycle.peers.append(broker._lifecycle)
    _start(broker._loop, [broker])


def _release_ports(brokers: Iterable[SimulatedBroker]) -> None:
    for broker in brokers:
        broker._port_holder.close()


def _start(loop: BackgroundLoop, brokers: Sequence[SimulatedBroker]) -> None:
    """Return when the brokers listen. Raises SimulatedBrokerError if one cannot."""
    try:
        loop.start(*(broker._serve_in_group for broker in brokers))
    except* RuntimeError as errors:  # A task has ended before it reported its start.
        failed = next((each for each in brokers if each.failure), None)
        if failed is None:
            raise
        raise SimulatedBrokerError(f"{failed.failure} (listening on {failed.host}:{failed.port})") from errors
