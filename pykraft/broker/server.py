"""Assembles an in-memory broker from its components, and runs its incarnations."""

import logging
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import Final, NoReturn

import trio

from pykraft.broker.background import BackgroundLoop
from pykraft.broker.clients import ClientService
from pykraft.broker.controller_client.channel import ControllerChannel
from pykraft.broker.controller_client.lifecycle import BrokerLifecycle
from pykraft.broker.controller_client.metadata_fetcher import MetadataFetcher
from pykraft.broker.network.listener import BrokerListener
from pykraft.broker.state import BrokerState, SimulatedBrokerError
from pykraft.common.ports import HeldPort
from pykraft.errors import root_causes
from pykraft.gate import Gate

WAIT_TIMEOUT_S: Final = 10.0

log = logging.getLogger(__name__)


class BrokerServer:
    """The components behind a `SimulatedBroker`, which share its `state`."""

    def __init__(self, state: BrokerState) -> None:
        self.state = state
        self.channel = ControllerChannel(state)
        self.lifecycle = BrokerLifecycle(state, self.channel)
        self.clients: ClientService | None = None
        self.scope = trio.CancelScope()
        """Cancelling this scope kills the running incarnation."""
        self.loop: BackgroundLoop | None = None
        self.port_holder = ExitStack()
        self.raised_failure: str | None = None
        """The message of the last broker failure that `raise_failure` or `SimulatedBroker.wait` has raised."""
        self._fetcher = MetadataFetcher(state, self.channel, self.lifecycle)
        self.listener = BrokerListener(state)
        self._error: BaseException | None = None
        self._last_failure: str | None = None

    def serve_clients(
        self, properties: Mapping[str, str] | None, gate: Gate | None, stored_bytes_max: int | None
    ) -> ClientService:
        """Add the component that serves clients, unless the broker has it, and return it.

        Raises ConfigError, or SimulatedBrokerError if `properties` are given when the component already exists.
        """
        if self.clients is None:
            parts = self.channel, self.lifecycle, self._fetcher, self.listener
            self.clients = ClientService(self.state, *parts, properties or {})
        elif properties is not None:
            raise SimulatedBrokerError(
                f"broker {self.state.broker_id} has its settings already: give them in the first call"
            )
        self.listener.gate = gate or self.listener.gate
        if stored_bytes_max is not None:
            self.clients.replicas.stored_bytes_max = stored_bytes_max
        return self.clients

    async def serve(self, task_status: trio.TaskStatus[None]) -> None:
        """Run one incarnation until it is cancelled or has shut down. `task_status` is notified once it listens."""
        self.lifecycle.reset()
        self.state.failure, self.state.running, self.scope = None, True, trio.CancelScope()
        try:
            with self.scope, ExitStack() as sockets:
                keeps_port = bool(self.state.port)
                await self.listener.bind(sockets)
                if keeps_port:  # Not earlier: another process could take the port before the broker listens.
                    self.port_holder.close()
                async with trio.open_nursery() as nursery:
                    if self.clients is not None:
                        self.clients.start(nursery)
                    nursery.start_soon(self.listener.serve)
                    task_status.started()
                    if not self.state.knows_quorum:
                        await trio.sleep_forever()
                    if self.state.fetches:
                        nursery.start_soon(self._fetcher.run)
                    await self.lifecycle.run()
                    nursery.cancel_scope.cancel()
        finally:
            self.state.running = False
            self.state.notify()

    def begin_shutdown(self) -> None:
        """Begin a controlled shutdown. Under ZooKeeper's controller the broker and its session end at once."""
        state = self.state
        if state.zk_image is not None and not (state.knows_quorum and state.zk_replicas.metadata.has_kraft_controller):
            self.scope.cancel()
        else:
            self.lifecycle.begin_shutdown()

    async def serve_in_group(self, task_status: trio.TaskStatus[None]) -> None:
        """Like `serve`, but an error goes to `failure` and leaves the other brokers of the thread running.

        The stopped broker keeps its port bound, without listening, so that no other socket gets it before a restart.
        """
        try:
            await self.serve(task_status=task_status)
        except* Exception as errors:
            self._error = errors
            causes = ", ".join(map(repr, root_causes(errors)))
            self.state.failure = self._last_failure = (
                self.state.failure or f"broker {self.state.broker_id} failed: {causes}"
            )
            log.error("%s", self.state.failure)
            self.state.notify()
        self.port_holder.close()
        for each in self.state.listener_addresses():
            with suppress(OSError):
                self.port_holder.callback(HeldPort(each.host, each.port).close)

    def raise_failure(self) -> NoReturn:
        """Raise the broker's failure as SimulatedBrokerError, and clear it so that `running` does not repeat it."""
        with self.state.changed:  # A rejected broker sets its `failure` before its tasks have ended.
            self.state.changed.wait_for(lambda: self._last_failure is self.state.failure, WAIT_TIMEOUT_S)
        self.raised_failure, self.state.failure = self.state.failure, None
        raise SimulatedBrokerError(self.raised_failure)

    def in_thread(self) -> BackgroundLoop:
        """Return the loop of the broker's thread. Raises SimulatedBrokerError."""
        if self.loop is None:
            raise SimulatedBrokerError(
                f"broker {self.state.broker_id} was not started by simulated_brokers():"
                " start or cancel its serve() instead"
            )
        return self.loop

    def check(self) -> None:
        """Raise SimulatedBrokerError if the broker has failed, or had an earlier failure that was never raised."""
        if self.state.failure is not None or self._last_failure is not self.raised_failure:
            raise SimulatedBrokerError(self.state.failure or self._last_failure) from self._error


def start_servers(loop: BackgroundLoop, brokers: Sequence[BrokerServer]) -> None:
    """Start the brokers in `loop`, and wait until they listen. Raises SimulatedBrokerError if one cannot."""
    try:
        loop.start(*(broker.serve_in_group for broker in brokers))
    except ExceptionGroup as errors:
        ended_before_start = all(isinstance(cause, RuntimeError) for cause in root_causes(errors))
        failed = next((each.state for each in brokers if each.state.failure), None)
        if failed is None or not ended_before_start:
            raise
        raise SimulatedBrokerError(f"{failed.failure} (listening on {failed.host}:{failed.port})") from errors
