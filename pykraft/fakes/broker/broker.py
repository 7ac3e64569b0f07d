"""`SimulatedBroker`: assembles a fake broker from its parts, and is the blocking handle that tests use.

Simulated brokers need no JVM, and hundreds of them run in one thread. Each sends the requests that a real broker of its
release sends. They work with pykraft and with Apache Kafka's controller.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import trio

from pykraft.controller.releases import Release
from pykraft.descriptors import require_descriptors
from pykraft.errors import root_causes
from pykraft.fakes.background import BackgroundLoop
from pykraft.fakes.broker.channel import REQUEST_TIMEOUT_S, ControllerChannel
from pykraft.fakes.broker.isr import expand_isrs
from pykraft.fakes.broker.lifecycle import BrokerLifecycle
from pykraft.fakes.broker.listener import BrokerListener
from pykraft.fakes.broker.metadata_fetcher import MetadataFetcher
from pykraft.fakes.broker.state import HOST, BrokerState
from pykraft.fakes.broker.state import SimulatedBrokerError as SimulatedBrokerError
from pykraft.protocol.api import ApiKey, releases, response_class
from pykraft.protocol.errors import error_name
from pykraft.protocol.message import Message
from pykraft.protocol.messages.create_topics_request import CreatableTopic, CreateTopicsRequestData
from pykraft.transport import BlockingConnection

if TYPE_CHECKING:
    from pykraft.fakes.broker.clients import ClientService

WAIT_TIMEOUT_S: Final = 10.0
DESCRIPTORS_PER_CONNECTION: Final = 2
"""Both ends, since the controller is usually in the same process. A broker has a listener and two connections."""
SWITCH_INTERVAL_S: Final = 0.0001
"""Python's thread switch interval while brokers run in a thread. They exchange requests with a controller in the same
process all the time; with the default of 5 ms both would mostly wait for the GIL."""


@dataclass(slots=True, eq=False)
class SimulatedBroker(BrokerState):
    """A broker without a JVM: it registers, sends heartbeats, fetches the metadata log and responds to the controller.

    `pykraft.testing.simulated_brokers` runs several in a thread; in trio, `serve` runs one.

    Settings: `controller` is the (host, port) that the broker connects to; with `controllers` it tries these in turn
    until it finds the active one. `release` is a Kafka release such as `3.9.1`. `kind` is `kraft`, or `zookeeper` (also
    `zk`) for a migrating broker in ZooKeeper mode. With `fetches=False` the broker does not fetch the metadata log.
    With a `tap` it passes what it receives to that function, undecoded.

    A test may change at any time: `silent`, which stops the heartbeats, and `answers`, which maps the name of an API
    (`LeaderAndIsr`) to a function that takes the request and the normal response and returns the response to send.

    State: `running`; `epoch`, the broker epoch, -1 before the registration; `fenced`, from the latest heartbeat
    response; `failure`, the reason if the broker has failed; `refusals`, the number of rejected registrations by error
    name; `requests`, the number of received requests by API name.
    """

    _channel: ControllerChannel = field(init=False, repr=False)
    _lifecycle: BrokerLifecycle = field(init=False, repr=False)
    _fetcher: MetadataFetcher = field(init=False, repr=False)
    _listener: BrokerListener = field(init=False, repr=False)
    _clients: ClientService | None = field(init=False, default=None, repr=False)
    _error: BaseException | None = field(init=False, default=None, repr=False)
    _scope: trio.CancelScope = field(init=False, default_factory=trio.CancelScope, repr=False)
    _loop: BackgroundLoop | None = field(init=False, default=None, repr=False)
    _peers: Sequence[SimulatedBroker] = field(init=False, default=(), repr=False)
    """The brokers in the same thread."""

    def __post_init__(self) -> None:
        release = Release.from_text(self.release)
        if self.is_zk_broker and not release.has_zookeeper:
            raise ValueError(f"Kafka {release} has no ZooKeeper mode: use one of 3.4 to 3.9")
        if self.release not in releases():
            self.release = next(known for known in releases() if known.startswith(f"{release}."))
        self._channel = ControllerChannel(self)
        self._lifecycle = BrokerLifecycle(self, self._channel)
        self._fetcher = MetadataFetcher(self, self._channel, self._lifecycle)
        self._listener = BrokerListener(self)

    def serve_clients(self) -> ClientService:
        """Add the part that serves clients, before the broker starts, and return it. That part is not a stable API."""
        from pykraft.fakes.broker.clients import ClientService  # Most brokers do without its imports.

        if self._clients is None:
            self._clients = ClientService(self, self._channel, self._lifecycle, self._fetcher, self._listener)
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
            with self._scope:
                async with trio.open_nursery() as nursery:
                    listen = partial(trio.serve_tcp, self._listener.serve_connection, self.port, host=HOST)
                    listeners: list[trio.SocketListener] = await nursery.start(listen)
                    self.port = listeners[0].socket.getsockname()[1]
                    task_status.started()
                    if self.fetches:
                        nursery.start_soon(self._fetcher.run)
                    if self._clients is not None:
                        self._clients.start(nursery)
                    await self._lifecycle.run()
                    nursery.cancel_scope.cancel()
        finally:
            self.running = False
            self.notify()

    def begin_shutdown(self) -> None:
        """Begin a controlled shutdown, after which `serve` returns. From another thread, call `shut_down` instead."""
        self._lifecycle.begin_shutdown()

    async def _serve_in_group(self, task_status: trio.TaskStatus[None]) -> None:
        """Like `serve`, but an error goes to `failure` and leaves the other brokers of the thread running."""
        try:
            await self.serve(task_status=task_status)
        except* Exception as errors:
            if self.failure is None:
                self._error = errors
                self.failure = f"broker {self.broker_id} failed: {', '.join(map(repr, root_causes(errors)))}"
                self.notify()

    # -- from any thread -----------------------------------------------------------------------------------------

    def start(self) -> None:
        """Restart the broker after `kill` or `shut_down`, with the same id, port and metadata log."""
        self._in_thread().start(self._serve_in_group)

    def kill(self) -> None:
        """Stop the broker as SIGKILL would: its connections close, and it is fenced when its session expires."""
        self._in_thread().call(self._scope.cancel)
        self.wait(lambda _: not self.running)

    def shut_down(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Stop the broker as SIGTERM would, with a controlled shutdown that moves its leaders to other brokers first.

        Raises SimulatedBrokerError when the shutdown is not complete after `timeout_s`.
        """
        self._in_thread().call(self.begin_shutdown)
        self.wait(lambda _: not self.running, timeout_s)

    def wait(self, condition: Callable[[SimulatedBroker], bool], timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until `condition(broker)` is true. Raises SimulatedBrokerError on a timeout or if the broker fails."""
        with self.changed:
            reached = self.changed.wait_for(lambda: self.failure is not None or condition(self), timeout_s)
        if not reached or not condition(self):
            raise SimulatedBrokerError(self.failure or f"timed out after {timeout_s} s waiting for {self}")

    def wait_unfenced(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until the controller has unfenced the broker. Raises SimulatedBrokerError."""
        self.wait(lambda _: not self.fenced, timeout_s)

    def ask(self, request: Message, timeout_s: float = REQUEST_TIMEOUT_S) -> Any:
        """Send a request, such as AlterPartition, to the controller as this broker, and return the response.

        The request has the highest version that both sides support. Raises OSError, ProtocolError.
        """
        version = self._channel.version(request.API_KEY)
        with BlockingConnection(*self.controller, str(self.broker_id), timeout_s) as connection:
            return connection.ask(request, version, response_class(request.API_KEY))

    def catch_up(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Have the partition leaders add this broker to their ISRs, as they do when it has caught up after a restart.

        Only simulated leaders of the same group do so, and only in KRaft mode. Raises SimulatedBrokerError when the
        broker is still missing from an ISR after `timeout_s`.
        """
        self.wait_unfenced(timeout_s)
        end_offset = self.fetched_offset
        for leader in self._peers:
            if leader is not self and leader.running:
                leader.wait(lambda each: each.fetched_offset >= end_offset, timeout_s)
                version = leader._channel.version(ApiKey.ALTER_PARTITION)
                request = leader.read(
                    partial(expand_isrs, leader_id=leader.broker_id, broker_id=self.broker_id, version=version)
                )
                if request is not None:
                    leader.ask(request)
        self.wait(lambda _: all(self.broker_id in each.isr for each in self.partitions.values()), timeout_s)

    def create_topic(self, name: str, partitions: int = 1, replication_factor: int = 1) -> None:
        """Create a topic through this broker. Raises SimulatedBrokerError when the controller rejects the request."""
        topic = CreatableTopic(name=name, num_partitions=partitions, replication_factor=replication_factor)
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
def running(brokers: Iterable[SimulatedBroker]) -> Iterator[None]:
    """Run brokers in a thread until the end of the block, where a broker's failure raises SimulatedBrokerError.

    Raises the process's limit of open files if necessary; DescriptorLimitError says that the hard limit is too low.
    """
    brokers = tuple(brokers)
    needed = sum(DESCRIPTORS_PER_CONNECTION * (1 + broker.fetches) + 1 for broker in brokers)
    require_descriptors(needed, f"{len(brokers)} simulated brokers")
    lifecycles = [broker._lifecycle for broker in brokers]
    switch_interval_s = sys.getswitchinterval()
    sys.setswitchinterval(SWITCH_INTERVAL_S)
    loop = BackgroundLoop("simulated-brokers")
    try:
        for broker in brokers:
            broker._loop, broker._peers, broker._lifecycle.peers = loop, brokers, lifecycles
        loop.start(*(broker._serve_in_group for broker in brokers))
        yield
    finally:
        loop.close()
        sys.setswitchinterval(switch_interval_s)
    for broker in brokers:
        if broker.failure is not None:
            raise SimulatedBrokerError(broker.failure) from broker._error
