"""`SimulatedBroker`, the blocking handle through which tests use an in-memory broker.

Simulated brokers need no JVM, and hundreds of them run in one thread. Each sends the requests that a real broker of its
release sends. They work with pykraft and with Apache Kafka's controller.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, fields
from functools import partial, wraps
from operator import attrgetter
from typing import Any, Final

import trio

from pykraft.broker.background import BackgroundLoop
from pykraft.broker.clients import ClientService
from pykraft.broker.controller_client.channel import BACKOFF_S_MIN, REQUEST_TIMEOUT_S, is_from_standby
from pykraft.broker.replication.isr import expand_isrs
from pykraft.broker.server import WAIT_TIMEOUT_S, BrokerServer, start_servers
from pykraft.broker.state import HOST, BrokerFields, BrokerState, Partition, SimulatedBrokerError, known_release
from pykraft.broker.switch_interval import short_switch_interval
from pykraft.common import real_time
from pykraft.common.descriptors import require_descriptors
from pykraft.common.polling import is_true, wait_cancellably
from pykraft.core.controller.releases import Release
from pykraft.core.image.metadata_image import MetadataImage
from pykraft.faults.errors import FaultError
from pykraft.faults.mistakes import Explained
from pykraft.faults.requests import api_key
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

DESCRIPTORS_PER_CONNECTION: Final = 2
"""The file descriptors that one connection from a broker to the controller needs.

Both ends count, since the controller is usually in the same process.
"""
RESTART_TIMEOUT_S: Final = 30.0
"""The default timeout of a restart. It is long, since a killed broker registers only after its old session expires."""


def _fields_in_state(cls: type[SimulatedBroker]) -> type[SimulatedBroker]:
    """Give each object a `_state`, and make the fields of `BrokerFields` read and write those of that state."""
    set_fields = cls.__init__

    @wraps(set_fields)
    def initialize(broker: SimulatedBroker, *arguments: Any, **settings: Any) -> None:
        broker._state = BrokerState(-1, "", (HOST, 0))  # noqa: SLF001 - hidden from users, not from this module
        set_fields(broker, *arguments, **settings)

    def store(broker: SimulatedBroker, value: object, name: str) -> None:
        setattr(broker._state, name, value)  # noqa: SLF001 - hidden from users, not from this module

    setattr(cls, "__init__", initialize)  # noqa: B010 - mypy forbids the assignment to a method
    for name in (each.name for each in fields(BrokerFields)):
        setattr(cls, name, property(attrgetter(f"_state.{name}"), partial(store, name=name), doc=""))
    return cls


@_fields_in_state
@dataclass(slots=True, eq=False)
class SimulatedBroker(BrokerFields, Explained):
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

    _state: BrokerState = field(init=False, repr=False)
    _server: BrokerServer = field(init=False, repr=False)
    _peers: list[SimulatedBroker] = field(init=False, default_factory=list, repr=False)
    """The brokers that run in the same thread; all of them share this list object."""

    def __post_init__(self) -> None:
        release = Release.from_text(self.release)
        if self.is_zk_broker and not release.has_zookeeper:
            raise ValueError(f"Kafka {release} has no ZooKeeper mode: use one of 3.4 to 3.9")
        self.release = known_release(self.release)
        for api in self.answers:
            api_key(api)
        self._server = BrokerServer(self._state)

    @property
    def is_zk_broker(self) -> bool:
        """Whether the broker is in ZooKeeper mode."""
        return self._state.is_zk_broker

    @property
    def address(self) -> str:
        """The advertised listener as `host:port`."""
        return self._state.address

    def read[T](self, fn: Callable[[MetadataImage], T]) -> T:
        """Call `fn` with the metadata image that this broker has replayed from the log, and return its result.

        The result does not change when the broker replays more records.
        """
        return self._state.read(fn)

    @property
    def partitions(self) -> Mapping[tuple[str, int], Partition]:
        """The state of this broker's replicas by (topic, partition), according to its own metadata."""
        return self._state.partitions

    @property
    def leaders(self) -> Mapping[tuple[str, int], int]:
        """The leader of every partition in the cluster, according to this broker's metadata; -1 for no leader."""
        return self._state.leaders

    @property
    def live_brokers(self) -> frozenset[int]:
        """The ids of the unfenced brokers, according to this broker's metadata."""
        return self._state.live_brokers

    @property
    def fetched_offset(self) -> int:
        """The offset after the last committed metadata record that this broker has fetched."""
        return self._state.fetched_offset

    def notify(self) -> None:
        """Wake the threads that wait for a change of the state."""
        self._state.notify()

    def serve_clients(
        self,
        properties: Mapping[str, str] | None = None,
        *,
        gate: Gate | None = None,
        stored_bytes_max: int | None = None,
    ) -> ClientService:
        """Enable the client APIs, and return the `ClientService`, which is not a stable API.

        Call this before the broker starts. `properties` are Kafka's settings. Requests to the broker pass the fault
        injection `gate`. Beyond `stored_bytes_max` of records, producers get POLICY_VIOLATION. Raises ConfigError for a
        setting that the broker would not obey.
        """
        return self._server.serve_clients(properties, gate, stored_bytes_max)

    # -- in trio -------------------------------------------------------------------------------------------------

    async def serve(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Run the broker until it is cancelled or its controlled shutdown is complete.

        `task_status` is notified once the broker listens. Calling this again restarts the same broker. Raises
        SimulatedBrokerError when the controller rejects the registration with an error that no retry can fix.
        """
        await self._server.serve(task_status)

    def begin_shutdown(self) -> None:
        """Begin a controlled shutdown, after which `serve` returns. From another thread, call `shut_down` instead."""
        self._server.begin_shutdown()

    # -- from any thread -----------------------------------------------------------------------------------------

    def start(self) -> None:
        """Restart the broker after `kill` or `shut_down`, with the same id, port, metadata log and records.

        Raises SimulatedBrokerError if the broker is running, or cannot listen.
        """
        if self.running:
            raise SimulatedBrokerError(
                f"broker {self.broker_id} is running: call restart(), or kill() or shut_down() first"
            )
        if self._state.free_id is not None:
            self._state.free_id(self.broker_id, self._state.epoch)
        start_servers(self._server.in_thread(), [self._server])

    def kill(self) -> None:
        """Stop the broker as SIGKILL would: its connections close, and it is fenced when its session expires."""
        self._server.in_thread().call(self._server.scope.cancel)
        self.wait(lambda _: not self.running)

    def cut_off(self) -> None:
        """Cut the broker off from the controller until `reconnect`. Clients and other brokers still reach it.

        The broker is fenced when its session expires, but does not learn that, and goes on with outdated metadata.
        """
        self._server.in_thread().call(self._server.channel.cut_off)

    def reconnect(self) -> None:
        """Let the broker reach the controller again after `cut_off`."""
        self._server.in_thread().call(self._server.channel.reconnect)

    def pause_replication(self) -> None:
        """Simulate a lagging follower: stop fetching from partition leaders until `resume_replication`.

        The broker leaves a partition's ISR once it has been behind the leader for replica.lag.time.max.ms.
        """
        self._set_replication(is_enabled=False)

    def resume_replication(self) -> None:
        """Fetch from leaders again; the broker rejoins their ISRs when it has caught up.

        In a cluster that was started from a metadata log, this also resumes the replicas that were out of sync in that
        log.
        """
        self._set_replication(is_enabled=True)

    def _set_replication(self, *, is_enabled: bool) -> None:
        if self._server.clients is None:
            raise SimulatedBrokerError(f"broker {self.broker_id} has no records to replicate: use cluster() instead")
        self._server.in_thread().call(setattr, self._server.clients.replica_fetcher, "is_enabled", is_enabled)
        if is_enabled:
            self._server.in_thread().call(self._server.clients.replicas.release_held)

    def shut_down(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Stop the broker as SIGTERM would, with a controlled shutdown that moves its leaders to other brokers first.

        Raises SimulatedBrokerError when the shutdown is not complete after `timeout_s`.
        """
        self._server.in_thread().call(self.begin_shutdown)
        self.wait(lambda _: not self.running, timeout_s)

    def stop(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Stop the broker with a controlled shutdown, as `shut_down` does, if it runs."""
        if self.running:
            self.shut_down(timeout_s)

    def restart(self, *, wait: bool = True, timeout_s: float = RESTART_TIMEOUT_S) -> None:
        """Stop the broker if it runs, and start it again. With `wait`, the call returns when the broker is unfenced.

        Raises SimulatedBrokerError if the shutdown or that wait takes more than `timeout_s`.
        """
        self.stop(timeout_s)
        self.start()
        if wait:
            self.wait_unfenced(timeout_s)

    def wait(self, condition: Callable[[SimulatedBroker], bool], timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until `condition(broker)` is true; a KeyError counts as not yet.

        Raises SimulatedBrokerError on a timeout or if the broker fails, and FaultError for a condition that returns a
        coroutine or an iterator.
        """
        is_met, missing = False, ""

        def is_over() -> bool:
            nonlocal is_met, missing
            try:
                is_met, missing = is_true(condition(self), FaultError), ""
            except KeyError as error:
                missing = f"; the condition raised {error!r}"
            return is_met or self.failure is not None

        wait_cancellably(self.changed, is_over, timeout_s)
        if not is_met:
            self._server.raised_failure = self.failure or self._server.raised_failure
            raise SimulatedBrokerError(
                self.failure or f"timed out after {timeout_s} s waiting for {self._state.described()}{missing}"
            )

    def wait_unfenced(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until the broker runs, and the controller has unfenced it. Raises SimulatedBrokerError.

        If the broker may be fenced without knowing it yet, this waits for the response to a new heartbeat.
        """
        lifecycle, begun_s = self._server.lifecycle, real_time.monotonic()

        def is_fenced_in(image: MetadataImage) -> bool:
            return self.broker_id in image.brokers and image.brokers[self.broker_id].fenced

        is_outdated = not self.fenced and self._read_controller(is_fenced_in)
        if is_outdated is None:
            # Missed heartbeats are the only evidence, but heartbeats also get no response while no controller serves.
            may_be_fenced = self._state.has_been_away or self._state.read_controller is None
            is_outdated = may_be_fenced and begun_s - lifecycle.fenced_as_of_s > self.heartbeat_interval_s
        self.wait(
            lambda _: self.running and not self.fenced and (not is_outdated or lifecycle.fenced_as_of_s >= begun_s),
            timeout_s,
        )

    def ask(self, request: Message, timeout_s: float = REQUEST_TIMEOUT_S) -> Any:
        """Send a request, such as AlterPartition, to the controller as this broker, and return the response.

        The request has the highest version that both sides support. A broker with `controllers` tries them in turn
        until the active one responds. Raises OSError, ProtocolError.
        """
        if self.is_cut_off:
            raise ConnectionError(f"broker {self.broker_id} is cut off from the controller: call reconnect() first")
        version, deadline_s = self._server.channel.version(request.API_KEY), real_time.monotonic() + timeout_s
        while True:
            tried, is_last = self.controller, not self.controllers or real_time.monotonic() >= deadline_s
            try:
                with BlockingConnection(*tried, str(self.broker_id), timeout_s) as connection:
                    response = connection.ask(request, version, response_class(request.API_KEY))
            except OSError:
                if is_last:
                    raise
            else:
                if is_last or not is_from_standby(response):
                    return response
            self._server.channel.try_next_controller(tried)
            real_time.sleep(BACKOFF_S_MIN)

    def catch_up(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Have the partition leaders add this broker to their ISRs, as they do when it has caught up after a restart.

        This works only in KRaft mode, with simulated leaders that run in the same thread. Leaders that store records
        wait until this broker has replicated them. Raises SimulatedBrokerError if the broker is still missing from an
        ISR after `timeout_s`.
        """
        self.wait_unfenced(timeout_s)
        if self.fetches and not self.is_metadata_stale:  # Metadata from before its absence has it in every ISR.
            offset = self._read_controller(self._offset_if_out_of_sync)
            if offset is None:
                self.wait(lambda _: self.is_cut_off or not self._state.has_missed_metadata, timeout_s)
            else:
                self.wait(lambda _: self.fetched_offset > offset, timeout_s)
        end_offset = self.fetched_offset
        for leader in self._peers:
            if leader is not self and leader.running and server_of(leader).clients is None:
                leader.wait(lambda each: each.fetched_offset >= end_offset, timeout_s)
                version = server_of(leader).channel.version(ApiKey.ALTER_PARTITION)
                request = leader.read(
                    partial(expand_isrs, leader_id=leader.broker_id, broker_id=self.broker_id, version=version)
                )
                if request is not None:
                    leader.ask(request)
        self.wait(lambda _: all(self.broker_id in each.isr for each in self.partitions.values()), timeout_s)

    def _read_controller(self, function: Callable[[MetadataImage], int]) -> int | None:
        read = self._state.read_controller
        return None if read is None else read(function)

    def _offset_if_out_of_sync(self, image: MetadataImage) -> int:
        partitions = (each for topic in image.topics_by_name.values() for each in topic.partitions.values())
        is_out_of_sync = any(self.broker_id in each.replicas and self.broker_id not in each.isr for each in partitions)
        return image.offset if is_out_of_sync else -1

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

        `assignments` lists the replicas of each partition, and replaces `partitions` and `replication_factor`.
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


def server_of(broker: SimulatedBroker) -> BrokerServer:
    """Return the `BrokerServer` that implements a `SimulatedBroker`. For use inside pykraft only."""
    return broker._server  # noqa: SLF001 - hidden from users, not from this module


def clients_of(broker: SimulatedBroker) -> ClientService:
    """Return the broker's ClientService. `serve_clients` must have been called before."""
    clients = server_of(broker).clients
    assert clients is not None, f"broker {broker.broker_id} serves no clients"
    return clients


@contextmanager
def running(brokers: Iterable[SimulatedBroker], stalls: Stalls | None = None) -> Iterator[None]:
    """Run brokers in a thread for the duration of the block. At its end, raise SimulatedBrokerError if one failed.

    Increases the process's open file limit if necessary, and raises DescriptorLimitError if the hard limit is too low.
    Python's thread switch interval is shortened during the block. Pauses of the thread's event loop are added to
    `stalls`.
    """
    brokers = list(brokers)
    needed = sum(DESCRIPTORS_PER_CONNECTION * (1 + broker.fetches) + 1 for broker in brokers)
    require_descriptors(needed, f"{len(brokers)} simulated brokers")
    lifecycles = [server_of(broker).lifecycle for broker in brokers]
    with ExitStack() as stack:
        stack.enter_context(short_switch_interval())
        stack.callback(_release_ports, brokers)
        loop = BackgroundLoop("simulated-brokers", stalls)
        stack.callback(loop.close)
        for broker in brokers:
            server = server_of(broker)
            server.loop, server.lifecycle.peers, broker._peers = loop, lifecycles, brokers  # noqa: SLF001 - hidden from users, not from this module
        start_servers(loop, [server_of(each) for each in brokers])
        yield
    for broker in brokers:
        server_of(broker).check()


def join(broker: SimulatedBroker, peer: SimulatedBroker) -> None:
    """Start `broker` in the thread of the broker `peer`. Raises SimulatedBrokerError.

    The new broker stops at the end of the `with running(...)` block that started that thread. If it does not start,
    that block forgets it, so that the failure is raised only once.
    """
    server, other = server_of(broker), server_of(peer)
    server.loop, server.lifecycle.peers, broker._peers = other.in_thread(), other.lifecycle.peers, peer._peers  # noqa: SLF001 - hidden from users, not from this module
    broker._peers.append(broker)  # noqa: SLF001 - hidden from users, not from this module
    server.lifecycle.peers.append(server.lifecycle)
    try:
        start_servers(server.loop, [server])
    except SimulatedBrokerError:
        broker._peers.remove(broker)  # noqa: SLF001 - hidden from users, not from this module
        server.lifecycle.peers.remove(server.lifecycle)
        _release_ports([broker])
        raise


def _release_ports(brokers: Iterable[SimulatedBroker]) -> None:
    for broker in brokers:
        server_of(broker).port_holder.close()
